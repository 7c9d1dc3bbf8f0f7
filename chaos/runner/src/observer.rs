//! Records the group's status during a scenario, for the timeline chart.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_stack::GroupObject;
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::EmergencyOutcome;
use bloodraven_types::{Group, RunId};
use jiff::Timestamp;
use mysql_async::Opts;
use tokio::task::JoinHandle;

use crate::clock::now;
use crate::environment::{LeaseTerm, WriteLease};
use crate::writable::{self, Probes};

/// The interval between reads of the lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The length of one watch of the group. A longer watch would stall for longer after losing the API server.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// An observed change.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Change {
    /// When the change was observed.
    pub(crate) at: Timestamp,
    /// The new state.
    pub(crate) what: String,
}

/// An interval in which a site held the write lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseInterval {
    pub(crate) site: String,
    pub(crate) from: Timestamp,
    /// When the lease expired or was released.
    pub(crate) to: Timestamp,
}

/// All observations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observations {
    pub(crate) changes: Vec<Change>,
    pub(crate) leases: Vec<LeaseInterval>,
    /// The probes of whether each site's server was writable.
    pub(crate) probes: Probes,
    /// Completed emergency failovers. The group's status keeps only the latest.
    emergencies: BTreeMap<RunId, CompletedEmergency>,
}

/// A completed emergency failover.
#[derive(Clone, Copy, Debug)]
struct CompletedEmergency {
    /// When the completion was first observed.
    at: Timestamp,
    outcome: EmergencyOutcome,
    /// Whether the failover skipped waiting for the former primary's lease, because no site acknowledged that primary's
    /// writes any longer.
    before_the_lease: bool,
}

/// Observes the group until stopped.
pub(crate) struct Observer {
    seen: Arc<Mutex<Observations>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Observer {
    /// Starts observing. `site_opts` holds the connection options of each site's local clients.
    pub(crate) fn start(object: GroupObject, lease: WriteLease, site_opts: Vec<(&'static str, Opts)>) -> Self {
        let seen: Arc<Mutex<Observations>> = Arc::default();
        let watch = |(site, conn_opts)| {
            let all = Arc::clone(&seen);
            let note = move |probe| lock(&all).probes.entry(site).or_default().push(probe);
            tokio::spawn(writable::watch(conn_opts, note))
        };
        let mut tasks: Vec<_> = site_opts.into_iter().map(watch).collect();
        let all = Arc::clone(&seen);
        tasks.push(tokio::spawn(async move {
            loop {
                let note = |group: &Group| {
                    let mut seen = lock(&all);
                    seen.record_emergency(group, now());
                    seen.record_changes(describe(group));
                    false
                };
                // The watch ends at its timeout. While the API server is down, the status can be neither observed nor
                // changed.
                let _ = object.wait_until("nothing", WATCH_TIMEOUT, note).await;
            }
        }));
        let all = Arc::clone(&seen);
        tasks.push(tokio::spawn(async move {
            loop {
                if let Ok(term) = lease.read().await {
                    lock(&all).record_lease(term, now());
                }
                tokio::time::sleep(LEASE_POLL_INTERVAL).await;
            }
        }));
        Self { seen, tasks }
    }

    /// Records an action of the suite.
    pub(crate) fn add(&self, what: impl Into<String>) {
        let what = what.into();
        println!("  {what}");
        lock(&self.seen).record_changes(vec![what]);
    }

    /// Returns the last observed primary site.
    pub(crate) fn primary(&self) -> Option<String> {
        let seen = lock(&self.seen);
        let mut latest = seen
            .changes
            .iter()
            .rev()
            .filter_map(|change| change.what.strip_prefix("primary: "));
        latest.next().map(str::to_owned)
    }

    /// Whether an emergency failover later than `known` had completed by `moment`.
    pub(crate) fn had_emergency_completed(&self, known: Option<RunId>, moment: Timestamp) -> bool {
        let seen = lock(&self.seen);
        let mut later = seen.emergencies.iter().filter(|(run, _)| Some(**run) != known);
        later.any(|(_, ended)| ended.at < moment)
    }

    pub(crate) fn stop(self) -> Observations {
        std::mem::take(&mut *lock(&self.seen))
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

fn lock(seen: &Mutex<Observations>) -> MutexGuard<'_, Observations> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Observations {
    fn record_emergency(&mut self, group: &Group, now: Timestamp) {
        let run = group.status.emergency.as_ref();
        if let Some((run, result)) = run.and_then(|run| Some((run, run.result.as_ref()?))) {
            let proof = run.lease.as_ref().and_then(|lease| lease.proof.as_ref());
            self.emergencies.entry(run.run_id).or_insert(CompletedEmergency {
                at: now,
                outcome: result.outcome,
                before_the_lease: matches!(proof, Some(StopProof::AckersStopped { .. })),
            });
        }
    }

    /// Whether an emergency failover has promoted a site since `before`.
    pub(crate) fn has_promoted_since(&self, before: &Group) -> bool {
        self.emergencies_since(before)
            .any(|ended| ended.outcome == EmergencyOutcome::Promoted)
    }

    /// Whether such a promotion happened while the former primary held its lease. That primary may stay writable until
    /// the lease expires.
    pub(crate) fn has_promoted_before_the_lease(&self, before: &Group) -> bool {
        self.emergencies_since(before)
            .any(|ended| ended.outcome == EmergencyOutcome::Promoted && ended.before_the_lease)
    }

    /// Returns the emergency failovers since `before`.
    fn emergencies_since(&self, before: &Group) -> impl Iterator<Item = &CompletedEmergency> {
        let known = before.status.emergency.as_ref().map(|run| run.run_id);
        let later = self.emergencies.iter().filter(move |(run, _)| Some(**run) != known);
        later.map(|(_, ended)| ended)
    }

    /// Records the facts that have changed. Each fact starts with its subject.
    fn record_changes(&mut self, now_true: Vec<String>) {
        for what in now_true {
            let about = what.split(':').next().map(str::to_owned);
            let before = self
                .changes
                .iter()
                .rev()
                .find(|change| change.what.split(':').next() == about.as_deref());
            if before.is_none_or(|before| before.what != what) {
                self.changes.push(Change { at: now(), what });
            }
        }
    }

    /// Records the lease holder. A renewal extends the current term, and a release ends it immediately.
    fn record_lease(&mut self, term: Option<LeaseTerm>, now: Timestamp) {
        let latest = self.leases.last_mut().filter(|held| held.to > now);
        match (latest, term) {
            (Some(held), Some(term)) if held.site == term.site => held.to = term.until,
            (held, term) => {
                held.into_iter().for_each(|held| held.to = now);
                let begun = term.filter(|term| term.until > now);
                self.leases.extend(begun.map(|term| LeaseInterval {
                    site: term.site,
                    from: now,
                    to: term.until,
                }));
            }
        }
    }
}

fn describe(group: &Group) -> Vec<String> {
    let status = &group.status;
    let primary = status.active_site.as_ref().map(|site| format!("primary: {site}"));
    let planned = status
        .planned_failover
        .as_ref()
        .map(|run| format!("planned failover: {}", run.phase));
    let emergency = status.emergency.as_ref().map(|run| format!("emergency: {}", run.phase));
    [primary, planned, emergency].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::Observations;
    use crate::environment::LeaseTerm;

    /// A lease term lasts while the lease is renewed and ends on release. Another site's lease starts a new term.
    #[test]
    fn lease_terms_are_distinguished() {
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        let term = |site: &str, until| {
            Some(LeaseTerm {
                site: site.to_owned(),
                until: at(until),
            })
        };
        let mut seen = Observations::default();
        let probes = [
            (0, term("iad", 10)),
            (3, term("iad", 13)),
            (5, None),
            (6, term("pdx", 16)),
            (20, term("pdx", 16)),
        ];
        for (now, term) in probes {
            seen.record_lease(term, at(now));
        }
        let held = seen.leases.iter().map(|held| (held.site.as_str(), held.from, held.to));
        assert!(held.eq([("iad", at(0), at(5)), ("pdx", at(6), at(16))]), "{seen:?}");
    }
}
