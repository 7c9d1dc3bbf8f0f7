//! The site names used in every simulation.

use bloodraven_types::SiteName;

/// The initial primary.
pub const SOURCE: &str = "iad";
/// The site to promote.
pub const TARGET: &str = "pdx";
/// The peer that must respond during a failover.
pub const PEER: &str = "ord";
/// The reader, where there is one.
pub const READER: &str = "lax";
/// The server outside the group that a standby follows, where there is one.
pub(crate) const OUTSIDE: &str = "outside";

/// The static name of a site, if it is one of the simulated sites.
pub(crate) fn known_site(site: &SiteName) -> Option<&'static str> {
    [SOURCE, TARGET, PEER, READER]
        .into_iter()
        .find(|known| *known == site.as_str())
}
