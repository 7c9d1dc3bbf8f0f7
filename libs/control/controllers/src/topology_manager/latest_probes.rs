//! This process's own latest view of each group's primary and write lease.
//!
//! A loss reported in a message is verified against this view before the primary's lease is revoked, because the
//! message may be stale or come from a sender that probes no site (X-SEC-03). The view also records how long the lease
//! has been unchanged, so that this time is not waited out again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_health::detection::PrimaryState;
use bloodraven_ports::{Clock, LeaseChange};
use bloodraven_types::{GroupKey, MonotonicTime, ResourceVersion, SiteName};
use futures::{Stream, StreamExt};
use tokio::sync::Notify;

/// For this long, a check that found a host silent replaces a probe of its server.
const HOST_CHECK_MAX_AGE: Duration = Duration::from_millis(500);

/// The latest observations of each group that this process probes.
#[derive(Clone, Debug, Default)]
pub struct LatestProbes(Arc<Mutex<BTreeMap<GroupKey, GroupObservation>>>);

#[derive(Debug, Default)]
struct GroupObservation {
    primary: Option<PrimaryState>,
    /// The site whose host was last found silent, and when.
    silent_host: Option<(SiteName, Duration)>,
    /// The lease's version, and when this process first read it.
    lease: Option<(ResourceVersion, MonotonicTime)>,
    /// The last version that the watch delivered, and when.
    watched_lease: Option<(ResourceVersion, MonotonicTime)>,
    /// When this process last failed to reach the API server before it became the leader.
    api_failed_at: Option<MonotonicTime>,
    /// Whether the watch has delivered a release that the loss detector has not read yet.
    has_unread_release: bool,
    /// Wakes each site's prober.
    probers: BTreeMap<SiteName, Arc<Notify>>,
}

/// How the latest probes bear on a reported primary loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossEvidence {
    /// Nothing contradicts the loss.
    Credible,
    /// This site accepts writes, or its replicas still hear from it.
    Alive(SiteName),
    /// There have not been enough probes to decide.
    Undecided,
}

impl LatestProbes {
    /// Forgets the probes of an earlier term of leadership. What the watch has delivered stays true.
    pub fn begin_term(&self, api_failed_at: Option<Duration>) {
        for group in self.lock().values_mut() {
            *group = GroupObservation {
                watched_lease: group.watched_lease.take(),
                api_failed_at: api_failed_at.map(MonotonicTime::new),
                ..GroupObservation::default()
            };
        }
    }

    /// Records the primary's observed state. Call this before reporting a loss, so that the lease revocation finds it.
    pub fn record_primary_state(&self, group: &GroupKey, sight: &PrimaryState) {
        let mut latest_probes = self.lock();
        let seen = latest_probes.entry(group.clone()).or_default();
        if seen.primary.as_ref() != Some(sight) {
            seen.primary = Some(sight.clone());
        }
    }

    /// Records that the site's host did not respond to a TCP connection.
    pub(super) fn record_silent_host(&self, group: &GroupKey, site: &SiteName, now: Duration) {
        self.lock().entry(group.clone()).or_default().silent_host = Some((site.clone(), now));
    }

    /// The site whose host was found silent just now.
    pub(super) fn silent_host(&self, group: &GroupKey, now: Duration) -> Option<SiteName> {
        let (site, at) = self.lock().get(group)?.silent_host.clone()?;
        (now.saturating_sub(at) <= HOST_CHECK_MAX_AGE).then_some(site)
    }

    /// Records the lease's current version and when it was first read, or `None` while the primary is healthy.
    pub fn record_lease(&self, group: &GroupKey, lease: Option<(ResourceVersion, MonotonicTime)>) {
        self.lock().entry(group.clone()).or_default().lease = lease;
    }

    /// A time by which this version of the lease already existed, if this process has seen it.
    pub fn lease_read_at(&self, group: &GroupKey, version: &ResourceVersion) -> Option<MonotonicTime> {
        let latest_probes = self.lock();
        let group = latest_probes.get(group)?;
        let sightings = group.lease.iter().chain(&group.watched_lease);
        sightings.filter(|(seen, _)| seen == version).map(|(_, at)| *at).min()
    }

    /// Since when the holder has left this version of the lease unrenewed, although it could have renewed it. During an
    /// outage of the API server, a healthy primary relies on its peers' promises instead.
    pub(super) fn lease_unrenewed_since(&self, group: &GroupKey, version: &ResourceVersion) -> Option<MonotonicTime> {
        let read_at = self.lease_read_at(group, version)?;
        self.lock().get(group)?.api_failed_at.max(Some(read_at))
    }

    /// Records the changes of the write leases until the stream ends. They only save time: a release is noticed before
    /// the next probe, and the wait for an expiry starts at the last renewal instead of the first failed probe.
    pub async fn follow_leases(&self, changes: impl Stream<Item = LeaseChange>, clock: &impl Clock) {
        let mut changes = std::pin::pin!(changes);
        while let Some(change) = changes.next().await {
            self.record_lease_change(change, MonotonicTime::new(clock.monotonic()));
        }
    }

    fn record_lease_change(&self, change: LeaseChange, now: MonotonicTime) {
        let mut latest_probes = self.lock();
        let group = latest_probes.entry(change.group).or_default();
        if group
            .watched_lease
            .as_ref()
            .is_some_and(|(known, _)| *known == change.version)
        {
            return;
        }
        group.watched_lease = Some((change.version, now));
        if let Some(prober) = change.released_by.and_then(|site| group.probers.get(&site)) {
            group.has_unread_release = true;
            prober.notify_one();
        }
    }

    /// Whether the watch has delivered any version of the group's write lease.
    pub(super) fn has_seen_lease(&self, group: &GroupKey) -> bool {
        self.lock()
            .get(group)
            .is_some_and(|group| group.watched_lease.is_some())
    }

    /// Asks for an immediate probe of each of the group's sites.
    pub(super) fn wake_probers(&self, group: &GroupKey) {
        if let Some(group) = self.lock().get(group) {
            group.probers.values().for_each(|prober| prober.notify_one());
        }
    }

    /// A notification for each time that the site must be probed ahead of time, as when its sidecar releases the write
    /// lease.
    pub(super) fn subscribe_prober(&self, group: &GroupKey, site: &SiteName) -> Arc<Notify> {
        let (mut latest_probes, prober) = (self.lock(), Arc::default());
        let group = latest_probes.entry(group.clone()).or_default();
        group.probers.insert(site.clone(), Arc::clone(&prober));
        prober
    }

    /// Whether the lease was released since the last call.
    pub(super) fn take_release(&self, group: &GroupKey) -> bool {
        let mut latest_probes = self.lock();
        let group = latest_probes.get_mut(group);
        group.is_some_and(|group| std::mem::take(&mut group.has_unread_release))
    }

    /// Forgets a group that this process no longer probes.
    pub fn forget(&self, group: &GroupKey) {
        self.lock().remove(group);
    }

    /// Evaluates a reported loss of the group's primary. If this process does not probe the group, the loss is
    /// credible.
    pub fn evaluate_loss(&self, group: &GroupKey) -> LossEvidence {
        let latest_probes = self.lock();
        match latest_probes.get(group).and_then(|seen| seen.primary.as_ref()) {
            Some(PrimaryState::Present(site) | PrimaryState::Alive { site, .. }) => LossEvidence::Alive(site.clone()),
            Some(PrimaryState::SplitBrain(sites) | PrimaryState::ForeignWritable(sites)) => match sites.first() {
                Some(site) => LossEvidence::Alive(site.clone()),
                None => LossEvidence::Credible,
            },
            Some(PrimaryState::Undecided) => LossEvidence::Undecided,
            None | Some(PrimaryState::Lost(_) | PrimaryState::NoPrimary | PrimaryState::TotalLoss) => {
                LossEvidence::Credible
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupKey, GroupObservation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An outage of the API server counts towards the expiry of a lease, but not as renewals that its holder has missed.
    #[test]
    fn renewals_are_not_missed_during_an_api_outage() {
        let (probes, group) = (LatestProbes::default(), GroupKey::new("default", "orders"));
        let (version, at) = (ResourceVersion::new("7"), |seconds| {
            MonotonicTime::new(Duration::from_secs(seconds))
        });
        let change = LeaseChange {
            group: group.clone(),
            version: version.clone(),
            released_by: None,
        };
        probes.record_lease_change(change, at(10));
        for (failed_at, expected) in [(None, 10), (Some(5), 10), (Some(40), 40)] {
            probes.begin_term(failed_at.map(Duration::from_secs));
            assert_eq!(probes.lease_unrenewed_since(&group, &version), Some(at(expected)));
            assert_eq!(probes.lease_read_at(&group, &version), Some(at(10)));
        }
    }
}
