//! The inputs of one decision about the caches.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::cache::{CacheObservation, CacheReport, CacheSiteStatus, DragonflyStatus, StaleReason};
use bloodraven_types::{Group, SiteName, SiteRole, Timestamp};

use super::plan::{CacheProbe, CacheProbes};

/// Start times closer than this belong to the same process: the uptime is in whole seconds, and the reply has latency.
const START_TIME_TOLERANCE: Duration = Duration::from_secs(3);

/// The sites whose data is not current.
pub(super) type StaleSites = BTreeMap<SiteName, StaleReason>;

/// The recorded status and one poll of the caches.
pub(super) struct View<'a> {
    pub(super) group: &'a Group,
    pub(super) recorded_status: DragonflyStatus,
    pub(super) probes: &'a CacheProbes,
    pub(super) stale: StaleSites,
    /// The master when it last served, if this process has polled it.
    pub(super) previous_master: Option<CacheObservation>,
    pub(super) now: Timestamp,
}

impl<'a> View<'a> {
    pub(super) fn new(group: &'a Group, probes: &'a CacheProbes, now: Timestamp) -> Self {
        let mut view = Self {
            group,
            recorded_status: group.status.dragonfly.as_deref().cloned().unwrap_or_default(),
            probes,
            stale: StaleSites::new(),
            previous_master: None,
            now,
        };
        let reason = |site: &SiteName| {
            let is_restarted_replica =
                view.recorded_status.active_site.as_ref() != Some(site) && view.has_restarted(site);
            let recorded = view.recorded_site(site).and_then(|recorded| recorded.stale_reason);
            recorded.or(is_restarted_replica.then_some(StaleReason::Restarted))
        };
        let sites = group.spec.sites.iter().map(|site| &site.name);
        view.stale = sites.filter_map(|site| Some((site.clone(), reason(site)?))).collect();
        view
    }

    /// The site's recorded status.
    pub(super) fn recorded_site(&self, site: &SiteName) -> Option<&CacheSiteStatus> {
        self.recorded_status.sites.iter().find(|one| one.name == site.as_str())
    }

    /// The report of the site's cache, if it responded.
    pub(super) fn report(&self, site: &SiteName) -> Option<&'a CacheReport> {
        self.probes.get(site)?.report()
    }

    /// The caches that responded.
    pub(super) fn responding_caches(&self) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> + use<'a> {
        self.probes
            .iter()
            .filter_map(|(site, probe)| Some((site, probe.report()?)))
    }

    /// The caches that accept writes.
    pub(super) fn masters(&self) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> + use<'a> {
        self.responding_caches().filter(|(_, seen)| seen.is_master())
    }

    /// Whether the site's cache process has exited.
    pub(super) fn is_gone(&self, site: &SiteName) -> bool {
        self.probes.get(site) == Some(&CacheProbe::Gone)
    }

    /// Whether the site's cache was not keeping up when the master last responded.
    pub(super) fn was_behind(&self, site: &SiteName) -> bool {
        self.recorded_site(site).is_some_and(|site| site.behind)
    }

    /// Whether the site's cache was made the master only to pass its data to a candidate. It gets no clients.
    pub(super) fn is_donor(&self, site: &SiteName) -> bool {
        let status = &self.recorded_status;
        let intended = status.promotion.as_ref().map(|promotion| &promotion.target);
        !self.is_promotable(site) && (intended == Some(site) || status.last_promotion_target.as_ref() == Some(site))
    }

    /// Whether the site's cache may be promoted to serve clients.
    pub(super) fn is_promotable(&self, site: &SiteName) -> bool {
        let spec = self.group.site(site);
        spec.is_some_and(|spec| spec.role == SiteRole::PrimaryCandidate)
    }

    /// Whether the site's process started after the recorded one.
    pub(super) fn has_restarted(&self, site: &SiteName) -> bool {
        let recorded = self.recorded_site(site).and_then(|recorded| recorded.start_time);
        let seen = self.report(site).and_then(|seen| seen.start_time);
        recorded
            .zip(seen)
            .is_some_and(|(recorded, seen)| seen.since(recorded) > START_TIME_TOLERANCE)
    }

    /// The start time to record. It changes only on a restart, so that an idle group causes no status writes.
    pub(super) fn start_time(&self, site: &SiteName) -> Option<Timestamp> {
        let recorded = self.recorded_site(site).and_then(|recorded| recorded.start_time);
        let Some(seen) = self.report(site).and_then(|seen| seen.start_time) else {
            return recorded;
        };
        let is_same = |recorded: &Timestamp| seen.since(*recorded).max(recorded.since(seen)) <= START_TIME_TOLERANCE;
        Some(recorded.filter(is_same).unwrap_or(seen.whole_seconds()))
    }
}
