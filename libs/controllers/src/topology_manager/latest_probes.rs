//! What this process itself sees of each group's primary. A loss that a message tells is held against it before anything is taken from the
//! primary: the message may be old, or of a sender that looks at no site (X-SEC-03). And since when its write lease is the same: what is known
//! to be old already is not waited for again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bloodraven_failover::detection::PrimarySight;
use bloodraven_types::{GroupKey, MonotonicTime, ResourceVersion, SiteName};

/// What was seen last of each group that this process looks at.
#[derive(Clone, Debug, Default)]
pub struct LatestProbes(Arc<Mutex<BTreeMap<GroupKey, Seen>>>);

#[derive(Debug, Default)]
struct Seen {
    primary: Option<PrimarySight>,
    /// The lease's version, and when this process had read it first.
    lease: Option<(ResourceVersion, MonotonicTime)>,
}

/// What the latest sight says of a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossEvidence {
    /// Nothing speaks against it.
    Credible,
    /// This site takes writes, or is heard of by its replicas.
    Alive(SiteName),
    /// The sites have not been looked at often enough to tell.
    NotYet,
}

impl LatestProbes {
    /// What the sites say now. Said before a loss is told, so that the procedure that ends the lease finds it here.
    pub fn saw(&self, group: &GroupKey, sight: &PrimarySight) {
        let mut latest_probes = self.lock();
        let seen = latest_probes.entry(group.clone()).or_default();
        if seen.primary.as_ref() != Some(sight) {
            seen.primary = Some(sight.clone());
        }
    }

    /// The lease's present version, and when it had been read first; none while the primary is seen well.
    pub fn saw_lease(&self, group: &GroupKey, lease: Option<(ResourceVersion, MonotonicTime)>) {
        self.lock().entry(group.clone()).or_default().lease = lease;
    }

    /// When this version of the lease was there at the latest, if this process has seen it.
    pub fn lease_read_at(&self, group: &GroupKey, version: &ResourceVersion) -> Option<MonotonicTime> {
        let latest_probes = self.lock();
        let (seen, at) = latest_probes.get(group)?.lease.as_ref()?;
        (seen == version).then_some(*at)
    }

    /// This process no longer looks at the group.
    pub fn forget(&self, group: &GroupKey) {
        self.lock().remove(group);
    }

    /// What is to be believed of a loss of the group's primary. A process that does not look at the group has nothing against it.
    pub fn of_loss(&self, group: &GroupKey) -> LossEvidence {
        let latest_probes = self.lock();
        match latest_probes.get(group).and_then(|seen| seen.primary.as_ref()) {
            Some(PrimarySight::Present(site) | PrimarySight::Alive { site, .. }) => LossEvidence::Alive(site.clone()),
            Some(PrimarySight::SplitBrain(sites) | PrimarySight::ForeignWritable(sites)) => match sites.first() {
                Some(site) => LossEvidence::Alive(site.clone()),
                None => LossEvidence::Credible,
            },
            Some(PrimarySight::Undecided) => LossEvidence::NotYet,
            None | Some(PrimarySight::Lost(_) | PrimarySight::NoPrimary | PrimarySight::TotalLoss) => {
                LossEvidence::Credible
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupKey, Seen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
