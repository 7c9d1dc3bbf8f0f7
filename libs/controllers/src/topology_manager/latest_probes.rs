//! This process's own latest view of each group's primary and write lease.
//!
//! A loss reported in a message is verified against this view before the primary's lease is revoked, because the
//! message may be stale or come from a sender that probes no site (X-SEC-03). The view also records how long the lease
//! has been unchanged, so that this time is not waited out again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bloodraven_failover::health::detection::PrimaryState;
use bloodraven_types::{GroupKey, MonotonicTime, ResourceVersion, SiteName};

/// The latest observations of each group that this process probes.
#[derive(Clone, Debug, Default)]
pub struct LatestProbes(Arc<Mutex<BTreeMap<GroupKey, GroupObservation>>>);

#[derive(Debug, Default)]
struct GroupObservation {
    primary: Option<PrimaryState>,
    /// The lease's version, and when this process first read it.
    lease: Option<(ResourceVersion, MonotonicTime)>,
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
    /// Records the primary's observed state. Call this before reporting a loss, so that the lease revocation finds it.
    pub fn record_primary_state(&self, group: &GroupKey, sight: &PrimaryState) {
        let mut latest_probes = self.lock();
        let seen = latest_probes.entry(group.clone()).or_default();
        if seen.primary.as_ref() != Some(sight) {
            seen.primary = Some(sight.clone());
        }
    }

    /// Records the lease's current version and when it was first read, or `None` while the primary is healthy.
    pub fn record_lease(&self, group: &GroupKey, lease: Option<(ResourceVersion, MonotonicTime)>) {
        self.lock().entry(group.clone()).or_default().lease = lease;
    }

    /// A time by which this version of the lease already existed, if this process has seen it.
    pub fn lease_read_at(&self, group: &GroupKey, version: &ResourceVersion) -> Option<MonotonicTime> {
        let latest_probes = self.lock();
        let (seen, at) = latest_probes.get(group)?.lease.as_ref()?;
        (seen == version).then_some(*at)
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
