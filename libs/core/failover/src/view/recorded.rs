//! What the status records about a site.

use bloodraven_gtid::GtidSet;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, SiteName};

use super::server::{InvalidGtidSet, parse};

/// The site's entry in `status.sites`.
pub fn status_of<'a>(group: &'a Group, site: &SiteName) -> Option<&'a SiteStatus> {
    group.status.sites.iter().find(|status| status.name == site.as_str())
}

/// The transactions that the site had at its last probe. An invalid set says no more than a missing one.
pub fn executed(site: &SiteStatus) -> Option<GtidSet> {
    parse(site.gtid_executed.as_deref()?).ok()
}

/// The errant transactions of a diverged site. An invalid set still shows that the site has diverged.
pub fn divergent(site: &SiteStatus) -> Option<Result<GtidSet, InvalidGtidSet>> {
    site.divergent_gtid.as_deref().map(parse)
}
