//! What the group said of itself while it was broken, for the picture.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_stack::GroupObject;
use bloodraven_types::emergency::StopProof;
use bloodraven_types::words::EmergencyOutcome;
use bloodraven_types::{Group, RunId};
use jiff::Timestamp;
use mysql_async::Opts;
use tokio::task::JoinHandle;

use crate::playground::{LeaseTerm, WriteLease};
use crate::writable::{self, Looks};

/// Pause between two looks at the lease.
const INTERVAL: Duration = Duration::from_millis(400);
/// How long one watch of the group lasts. One that has lost its API server would pause for longer.
const WATCH: Duration = Duration::from_secs(5);

/// Something that changed.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Change {
    /// When it was seen.
    pub(crate) at: Timestamp,
    /// What it is since then.
    pub(crate) what: String,
}

/// A time in which a site had the write lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) site: String,
    pub(crate) from: Timestamp,
    /// When it ran out, or was given back.
    pub(crate) to: Timestamp,
}

/// All that was seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) changes: Vec<Change>,
    pub(crate) leases: Vec<Held>,
    /// Whether each site's server would have taken writes.
    pub(crate) looks: Looks,
    /// Emergencies that have ended: the group itself remembers the latest only.
    emergencies: BTreeMap<RunId, Ended>,
}

/// The end of an emergency.
#[derive(Clone, Copy, Debug)]
struct Ended {
    /// When it was seen first.
    at: Timestamp,
    outcome: EmergencyOutcome,
    /// Whether the lease of the former primary was not waited for, since no site acknowledged its writes any more.
    before_the_lease: bool,
}

/// Looks at the group until it is stopped.
pub(crate) struct Observer {
    seen: Arc<Mutex<Seen>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Observer {
    /// `logins` says how the clients of each site reach its server.
    pub(crate) fn start(object: GroupObject, lease: WriteLease, logins: Vec<(&'static str, Opts)>) -> Self {
        let seen: Arc<Mutex<Seen>> = Arc::default();
        let watch = |(site, login)| {
            let all = Arc::clone(&seen);
            let note = move |look| locked(&all).looks.entry(site).or_default().push(look);
            tokio::spawn(writable::watch(login, note))
        };
        let mut tasks: Vec<_> = logins.into_iter().map(watch).collect();
        let all = Arc::clone(&seen);
        tasks.push(tokio::spawn(async move {
            loop {
                let note = |group: &Group| {
                    let mut seen = locked(&all);
                    seen.note_emergency(group, now());
                    seen.note(describe(group));
                    false
                };
                // It ends by its limit. While the API server is away nothing is seen, and nothing changes.
                let _ = object.wait_until("nothing", WATCH, note).await;
            }
        }));
        let all = Arc::clone(&seen);
        tasks.push(tokio::spawn(async move {
            loop {
                if let Ok(term) = lease.read().await {
                    locked(&all).note_lease(term, now());
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }));
        Self { seen, tasks }
    }

    /// Adds what was done to the group.
    pub(crate) fn add(&self, what: impl Into<String>) {
        let what = what.into();
        println!("  {what}");
        locked(&self.seen).note(vec![what]);
    }

    /// Where the role was seen last.
    pub(crate) fn primary(&self) -> Option<String> {
        let seen = locked(&self.seen);
        let mut latest = seen
            .changes
            .iter()
            .rev()
            .filter_map(|change| change.what.strip_prefix("primary: "));
        latest.next().map(str::to_owned)
    }

    /// Whether an emergency after that one had ended at this moment.
    pub(crate) fn was_over(&self, known: Option<RunId>, moment: Timestamp) -> bool {
        let seen = locked(&self.seen);
        let mut later = seen.emergencies.iter().filter(|(run, _)| Some(**run) != known);
        later.any(|(_, ended)| ended.at < moment)
    }

    pub(crate) fn stop(self) -> Seen {
        std::mem::take(&mut *locked(&self.seen))
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

fn locked(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// This moment, on the clock that the containers share.
#[expect(clippy::disallowed_methods, reason = "there is no virtual world here")]
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}

impl Seen {
    fn note_emergency(&mut self, group: &Group, now: Timestamp) {
        let run = group.status.emergency.as_ref();
        if let Some((run, result)) = run.and_then(|run| Some((run, run.result.as_ref()?))) {
            let proof = run.lease.as_ref().and_then(|lease| lease.proof.as_ref());
            self.emergencies.entry(run.run_id).or_insert(Ended {
                at: now,
                outcome: result.outcome,
                before_the_lease: matches!(proof, Some(StopProof::AckersStopped { .. })),
            });
        }
    }

    /// Whether an emergency has promoted a site that the group did not know of then.
    pub(crate) fn has_promoted_since(&self, before: &Group) -> bool {
        self.since(before)
            .any(|ended| ended.outcome == EmergencyOutcome::Promoted)
    }

    /// Whether one has done so while the former primary still had its lease: that one may be open until its lease runs out.
    pub(crate) fn has_promoted_before_the_lease(&self, before: &Group) -> bool {
        self.since(before)
            .any(|ended| ended.outcome == EmergencyOutcome::Promoted && ended.before_the_lease)
    }

    /// The emergencies that the group did not know of then.
    fn since(&self, before: &Group) -> impl Iterator<Item = &Ended> {
        let known = before.status.emergency.as_ref().map(|run| run.run_id);
        let later = self.emergencies.iter().filter(move |(run, _)| Some(**run) != known);
        later.map(|(_, ended)| ended)
    }

    /// Remembers what was not so before. Each word begins with what it is about.
    fn note(&mut self, now_true: Vec<String>) {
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

    /// Remembers who has the lease. A term that is renewed goes on, and one that is given back ends at once.
    fn note_lease(&mut self, term: Option<LeaseTerm>, now: Timestamp) {
        let latest = self.leases.last_mut().filter(|held| held.to > now);
        match (latest, term) {
            (Some(held), Some(term)) if held.site == term.site => held.to = term.until,
            (held, term) => {
                held.into_iter().for_each(|held| held.to = now);
                let begun = term.filter(|term| term.until > now);
                self.leases.extend(begun.map(|term| Held {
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

    use super::Seen;
    use crate::playground::LeaseTerm;

    /// A lease is one stretch for as long as it is renewed, ends when it is given back, and begins anew at another site.
    #[test]
    fn terms_of_the_lease_are_told_apart() {
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        let term = |site: &str, until| {
            Some(LeaseTerm {
                site: site.to_owned(),
                until: at(until),
            })
        };
        let mut seen = Seen::default();
        let looks = [
            (0, term("iad", 10)),
            (3, term("iad", 13)),
            (5, None),
            (6, term("pdx", 16)),
            (20, term("pdx", 16)),
        ];
        for (now, term) in looks {
            seen.note_lease(term, at(now));
        }
        let held = seen.leases.iter().map(|held| (held.site.as_str(), held.from, held.to));
        assert!(held.eq([("iad", at(0), at(5)), ("pdx", at(6), at(16))]), "{seen:?}");
    }
}
