//! Which sites of a standby can be its head, and how a new head is recorded.

use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::{FailoverRecord, GroupStatus};
use bloodraven_types::source::WritesStopped;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState, Timestamp};

use crate::view::work;
use crate::{fitness, history, standby};

/// Why a site cannot be the head, as a phrase that follows its name.
pub fn find_obstacle(group: &Group, site: &SiteName) -> Option<&'static str> {
    let Some(status) = fitness::status_of(group, site) else {
        return Some("has not been probed yet");
    };
    let obstacles = [
        (
            group
                .site(site)
                .is_none_or(|site| site.role != SiteRole::PrimaryCandidate),
            "is not a PrimaryCandidate",
        ),
        (
            ![SiteState::ReadOnly, SiteState::Writable].contains(&status.state),
            "does not respond",
        ),
        (status.divergent_gtid.is_some(), "has errant transactions"),
        (
            work::active_reclone(group).is_some_and(|reclone| reclone.site == *site),
            "is being recloned",
        ),
        (status.source_delay_seconds > 0, "is a delayed replica"),
        (
            fitness::is_paused(group, site) || !fitness::is_fit(group, site, SiteJob::Target),
            "is paused or unfit",
        ),
    ];
    obstacles
        .into_iter()
        .find_map(|(applies, text)| applies.then_some(text))
}

/// The end of the group's own history, while no source has taken over from it. Its last transactions may have been acknowledged,
/// and no other site need have them.
pub fn own_history(group: &Group) -> Option<&WritesStopped> {
    let stopped = standby::status(group)?.writes_stopped.as_ref();
    stopped.filter(|stopped| !stopped.superseded && stopped.former_primary.is_some())
}

/// Whether a site with these transactions has all of that history.
pub fn has_history(own: &WritesStopped, site: &SiteName, executed: &GtidSet) -> bool {
    match own.gtid_executed.as_deref().map(str::parse::<GtidSet>) {
        Some(last) => last.is_ok_and(|last| executed.contains(&last)),
        None => own.former_primary.as_ref() == Some(site) && !executed.is_empty(),
    }
}

/// Makes a site the head or, in a cutover, the primary with these transactions.
pub fn record(group: &Group, status: &mut GroupStatus, site: &SiteName, executed: Option<&str>, now: Timestamp) {
    // The newest record wins, and another host's clock may have dated the previous one.
    let previous = history::failover_record(group).ok().flatten();
    let record = FailoverRecord {
        time: previous.map_or(now.whole_seconds(), |previous| previous.time.max(now.whole_seconds())),
        target: site.clone(),
        promotion_gtid_executed: executed.and_then(history::watermark),
        last_replica_session: None,
    };
    status.last_failover = None;
    history::store_failover_record(status, record);
    status.active_site = Some(site.clone());
}
