//! Everything that one decision about the caches rests on.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::cache::{CacheReport, CacheSiteStatus, DragonflyStatus, StaleReason};
use bloodraven_types::{Group, SiteName, SiteRole, Timestamp};

use super::plan::{CacheLook, CacheLooks};

/// Two start times closer than this belong to one process: the uptime is in whole seconds, and the answer takes time.
const START_TIME_TOLERANCE: Duration = Duration::from_secs(3);

/// The sites whose data is not current.
pub(super) type StaleSites = BTreeMap<SiteName, StaleReason>;

/// The recorded status and one look at the caches.
pub(super) struct View<'a> {
    pub(super) group: &'a Group,
    pub(super) known: DragonflyStatus,
    pub(super) looks: &'a CacheLooks,
    pub(super) stale: StaleSites,
    pub(super) now: Timestamp,
}

impl<'a> View<'a> {
    pub(super) fn new(group: &'a Group, looks: &'a CacheLooks, now: Timestamp) -> Self {
        let mut view = Self {
            group,
            known: group.status.dragonfly.as_deref().cloned().unwrap_or_default(),
            looks,
            stale: StaleSites::new(),
            now,
        };
        let reason = |site: &SiteName| {
            let is_restarted_replica = view.known.active_site.as_ref() != Some(site) && view.has_restarted(site);
            let recorded = view.recorded(site).and_then(|recorded| recorded.stale_reason);
            recorded.or(is_restarted_replica.then_some(StaleReason::Restarted))
        };
        let sites = group.spec.sites.iter().map(|site| &site.name);
        view.stale = sites.filter_map(|site| Some((site.clone(), reason(site)?))).collect();
        view
    }

    /// The site's recorded status.
    pub(super) fn recorded(&self, site: &SiteName) -> Option<&CacheSiteStatus> {
        self.known.sites.iter().find(|one| one.name == site.as_str())
    }

    /// What the site's cache answered.
    pub(super) fn report(&self, site: &SiteName) -> Option<&'a CacheReport> {
        self.looks.get(site)?.report()
    }

    /// The caches that answered.
    pub(super) fn seen(&self) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> + use<'a> {
        self.looks
            .iter()
            .filter_map(|(site, look)| Some((site, look.report()?)))
    }

    /// The caches that accept writes.
    pub(super) fn masters(&self) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> + use<'a> {
        self.seen().filter(|(_, seen)| seen.is_master())
    }

    /// Whether the site's process has ended.
    pub(super) fn is_gone(&self, site: &SiteName) -> bool {
        self.looks.get(site) == Some(&CacheLook::Gone)
    }

    /// Whether the site's cache may become the master.
    pub(super) fn is_promotable(&self, site: &SiteName) -> bool {
        let spec = self.group.site(site);
        spec.is_some_and(|spec| spec.role == SiteRole::PrimaryCandidate)
    }

    /// Whether the site's process started after the recorded one.
    pub(super) fn has_restarted(&self, site: &SiteName) -> bool {
        let recorded = self.recorded(site).and_then(|recorded| recorded.start_time);
        let seen = self.report(site).and_then(|seen| seen.start_time);
        recorded
            .zip(seen)
            .is_some_and(|(recorded, seen)| seen.since(recorded) > START_TIME_TOLERANCE)
    }

    /// The start time to record. It changes only with the process, so that the status of a group at rest is not written.
    pub(super) fn start_time(&self, site: &SiteName) -> Option<Timestamp> {
        let recorded = self.recorded(site).and_then(|recorded| recorded.start_time);
        let Some(seen) = self.report(site).and_then(|seen| seen.start_time) else {
            return recorded;
        };
        let is_same = |recorded: &Timestamp| seen.since(*recorded).max(recorded.since(seen)) <= START_TIME_TOLERANCE;
        Some(recorded.filter(is_same).unwrap_or(seen.whole_seconds()))
    }
}
