//! Points in a simulation at which a test can inject an action.

use bloodraven_types::SiteName;

use crate::statement::Kind;

/// A point at which a test can inject an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultPoint {
    /// Just before a statement takes effect on a site.
    Before(SiteName, Kind),
    /// Just after a statement takes effect on a site.
    After(SiteName, Kind),
    /// Just before a write of the record writer reaches the object.
    BeforeWrite,
    /// Just after a write by the record writer is committed.
    AfterWrite,
}
