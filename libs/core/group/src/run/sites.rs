//! The source and the target of a run.

use bloodraven_types::SiteName;

/// The two sites of a planned failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SitePair<'a> {
    /// The site that is demoted.
    pub source: &'a SiteName,
    /// The site that is promoted.
    pub target: &'a SiteName,
}

impl<'a> SitePair<'a> {
    /// Creates the pair for a failover from `source` to `target`.
    pub const fn new(source: &'a SiteName, target: &'a SiteName) -> Self {
        Self { source, target }
    }
}
