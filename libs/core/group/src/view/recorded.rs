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

/// How many transactions a set holds, as the record counts them.
pub fn count_transactions(set: &GtidSet) -> u64 {
    u64::try_from(set.count()).unwrap_or(u64::MAX)
}

/// The `SOURCE_DELAY` that the site had when the latest emergency failover surveyed it.
pub fn delay_before_failover(group: &Group, site: &SiteName) -> Option<u64> {
    let candidates = &group.status.emergency.as_deref()?.candidates;
    candidates
        .iter()
        .find(|candidate| candidate.name == *site)?
        .source_delay_seconds
}
