//! The checks of live servers that decide whether a failover may start or continue.

pub mod blocker_wait;
pub mod channel_tls;
pub mod emergency_gate;
pub mod gtids;
pub mod judge;
pub mod lag;
pub mod preflight;
pub(crate) mod probe_results;
pub mod promotion_writes;
pub mod rollback_gate;
pub mod waits;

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
