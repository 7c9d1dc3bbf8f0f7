//! What a planned failover waits for on its source, and for how long (X-BUSY-01).
//!
//! A fence leaves whatever holds it up alone for its grace, and ends it then. What is shorter than that is no reason to wait, and on a busy
//! server there is always something longer. So each session is waited for once: until the long statement that it was first seen with
//! is over. Schema changes are always waited for, however young they are (X-DDL-01), and so are locks: the session that holds one is expected to go on.
//! Where a session makes short ones all the time, only those count that have lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::observation::{BlockerKind, BlockingSession, ServerExamination};

/// The server counts whole seconds, so that two looks at one statement tell beginnings that are less than this apart.
const SAME: Duration = Duration::from_secs(1);
/// A lock or a schema change that is older than this lasts.
const LASTS: Duration = Duration::from_secs(2);
/// How many sessions with a younger one are waited for: there would be no end to applications that connect anew for each statement.
const MOST_YOUNG: usize = 32;

/// What one run has waited for.
#[derive(Clone, Debug, Default)]
pub struct BlockerWait {
    /// When the first long statement of each session began, or its first lock that lasted, on the looker's monotonic clock.
    statements: BTreeMap<u64, Duration>,
    /// When each session was first seen with a lock or a schema change that might not last.
    young: BTreeMap<u64, Duration>,
    /// Since when each XA transaction is known to be prepared; nothing for one that was there at the first look.
    prepared: Option<BTreeMap<String, Option<Duration>>>,
}

impl BlockerWait {
    /// Leaves of what was found on the source at `now` only what is to be waited for.
    pub fn judge(&mut self, now: Duration, grace: Duration, source: &mut ServerExamination) {
        source.blockers.retain(|blocker| self.waits_for(now, grace, blocker));
        if let Some(prepared) = &mut source.prepared {
            self.judge_prepared(now, grace, prepared);
        }
    }

    /// The same for the target, where the fencer ends nothing that is in the way: all that lasts is waited for.
    pub fn judge_target(&mut self, now: Duration, target: &mut ServerExamination) {
        target.blockers.retain(|blocker| match blocker.kind {
            BlockerKind::TableLock => lasts(blocker) || self.may_last(now, blocker),
            BlockerKind::Statement | BlockerKind::SchemaChange | BlockerKind::SemiSyncAck | BlockerKind::BackupLock => {
                true
            }
        });
    }

    fn waits_for(&mut self, now: Duration, grace: Duration, blocker: &BlockingSession) -> bool {
        let is_long = Duration::from_secs(blocker.seconds) >= grace;
        match blocker.kind {
            BlockerKind::Statement => is_long && self.is_first(now, blocker),
            BlockerKind::SemiSyncAck => is_long,
            BlockerKind::TableLock if lasts(blocker) => self.is_first(now, blocker),
            // The target begins a schema change when it is over on the source, and would repeat all of it with the source fenced.
            BlockerKind::SchemaChange if lasts(blocker) => true,
            BlockerKind::TableLock | BlockerKind::SchemaChange => self.may_last(now, blocker),
            BlockerKind::BackupLock => true,
        }
    }

    /// Whether it is what the session was first seen with.
    fn is_first(&mut self, now: Duration, blocker: &BlockingSession) -> bool {
        let began = now.saturating_sub(Duration::from_secs(blocker.seconds));
        let first = *self.statements.entry(blocker.id).or_insert(began);
        began.saturating_sub(first) < SAME
    }

    /// Whether something young may turn out to last. It shows soon; what the session is then still young with is another one, and short as
    /// those before.
    fn may_last(&mut self, now: Duration, blocker: &BlockingSession) -> bool {
        let is_new = !self.young.contains_key(&blocker.id);
        if is_new && self.young.len() >= MOST_YOUNG {
            return false;
        }
        let first = *self.young.entry(blocker.id).or_insert(now);
        now.saturating_sub(first) < LASTS + SAME
    }

    /// A coordinator commits what it has prepared within moments, and prepares the next: only what stays is in the way.
    fn judge_prepared(&mut self, now: Duration, grace: Duration, prepared: &mut Vec<String>) {
        let since = |id: &String| match &self.prepared {
            Some(known) => known.get(id).copied().unwrap_or(Some(now)),
            None => None,
        };
        let known: BTreeMap<String, Option<Duration>> = prepared.iter().map(|id| (id.clone(), since(id))).collect();
        prepared.retain(|id| {
            let since = known.get(id).copied().flatten();
            since.is_none_or(|since| now.saturating_sub(since) >= grace)
        });
        self.prepared = Some(known);
    }
}

fn lasts(blocker: &BlockingSession) -> bool {
    Duration::from_secs(blocker.seconds) >= LASTS
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(milliseconds: u64) -> Duration {
        Duration::from_millis(100_000 + milliseconds)
    }

    /// What the processlist says at that time of a statement that began at `began`.
    fn statement(id: u64, began: u64, now: u64) -> BlockingSession {
        BlockingSession {
            id,
            user: "app".to_owned(),
            kind: BlockerKind::Statement,
            holds_up_fence: true,
            what: "DELETE".to_owned(),
            seconds: now / 1000 - began / 1000,
        }
    }

    /// Five workers that run one DELETE of 2.5 seconds after the other, staggered: at every moment some statement has run for longer
    /// than the grace, or will have, and yet the run waits for each worker once and goes on. spec: X-BUSY-01
    #[test]
    fn a_busy_source_gets_its_turn() {
        let (mut wait, mut waited) = (BlockerWait::default(), 0);
        for now in (2_500..60_000).step_by(250) {
            for worker in 0..5 {
                let began = now - (now - worker * 500) % 2_500;
                if wait.waits_for(at(now), SECOND * 2, &statement(worker, began, now)) {
                    waited = now;
                }
            }
        }
        assert!((2_500..10_000).contains(&waited), "still waited after {waited} ms");
    }

    /// One statement is waited for to its end, also by looks at odd moments; the session's next one is not, and another session's is.
    /// What is shorter than the grace never counts. spec: X-BUSY-01
    #[test]
    fn each_session_is_waited_for_once() {
        let mut wait = BlockerWait::default();
        let mut blocks = |id, began, now| wait.waits_for(at(now), SECOND * 2, &statement(id, began, now));
        assert!(!blocks(7, 900, 1_900));
        for now in (3_000..90_000).step_by(333) {
            assert!(blocks(7, 900, now), "{now}");
        }
        assert!(!blocks(7, 90_000, 93_000));
        assert!(blocks(8, 90_000, 93_000));
    }

    /// A session that holds a lock or changes the schema is waited for at each look, from the first moment on. spec: X-PRE-01, X-DDL-01
    #[test]
    fn locks_and_schema_changes_are_waited_for_to_their_end() {
        for kind in [BlockerKind::TableLock, BlockerKind::SchemaChange] {
            let mut wait = BlockerWait::default();
            let mut waits = (700..90_000).step_by(333).map(|now| {
                let held = BlockingSession {
                    kind,
                    ..statement(9, 700, now)
                };
                wait.waits_for(at(now), SECOND * 2, &held)
            });
            assert!(waits.all(|waits| waits), "{kind:?}");
        }
    }

    /// Five workers that lock tables, or create and drop them, for milliseconds at a time: every look finds each of them at it, and the run
    /// goes on all the same, on the source and on the target; so it does when each statement comes in a session of its own. A schema change that
    /// lasts is waited for beside them, from its first moment in another session and as soon as it shows in one of theirs.
    /// spec: X-BUSY-01, X-DDL-01
    #[test]
    fn short_locks_and_schema_changes_hold_nothing_up() {
        for kind in [BlockerKind::TableLock, BlockerKind::SchemaChange] {
            let of = |id, began, now| BlockingSession {
                kind,
                ..statement(id, began, now)
            };
            let (mut pooled, mut anew) = (BlockerWait::default(), BlockerWait::default());
            let (mut waited, mut waited_anew) = (0, 0);
            for now in (0..60_000).step_by(500) {
                for worker in 0..5 {
                    if pooled.waits_for(at(now), SECOND * 2, &of(worker, now, now)) {
                        waited = now;
                    }
                    if anew.waits_for(at(now), SECOND * 2, &of(now * 5 + worker, now, now)) {
                        waited_anew = now;
                    }
                }
            }
            assert!(
                waited < 5_000 && waited_anew < 20_000,
                "{kind:?}: {waited} {waited_anew} ms"
            );
            assert!(
                pooled.waits_for(at(60_000), SECOND * 2, &of(9, 60_000, 60_000)),
                "{kind:?}"
            );
            let mut lasting = (62_000..99_000).step_by(500);
            assert!(
                lasting.all(|now| pooled.waits_for(at(now), SECOND * 2, &of(3, 60_000, now))),
                "{kind:?}"
            );
        }
        let lock = |now| BlockingSession {
            kind: BlockerKind::TableLock,
            ..statement(1, now, now)
        };
        let mut wait = BlockerWait::default();
        let mut left = |now, blocker| {
            let mut target = ServerExamination {
                blockers: vec![blocker],
                ..examination()
            };
            wait.judge_target(at(now), &mut target);
            target.blockers.len()
        };
        assert_eq!((left(0, lock(0)), left(5_000, lock(5_000))), (1, 0));
        let lasting = BlockingSession {
            seconds: 3,
            ..lock(9_000)
        };
        assert_eq!(left(9_000, lasting), 1);
    }

    fn examination() -> ServerExamination {
        ServerExamination {
            uptime_seconds: 86_400,
            blockers: Vec::new(),
            sees_locks: true,
            transactions: Vec::new(),
            prepared: None,
            semi_sync: None,
            gtid_purged: String::new(),
            log_bin: true,
            log_replica_updates: true,
            event_scheduler: true,
            events: Vec::new(),
            grants: Vec::new(),
        }
    }

    /// An XA transaction that was there at the first look is waited for; one that came later only once it has stayed for the grace.
    /// spec: X-FEN-04, X-BUSY-01
    #[test]
    fn transactions_that_stay_prepared_are_waited_for() {
        let mut wait = BlockerWait::default();
        let mut left = |now, ids: &[&str]| {
            let mut prepared: Vec<String> = ids.iter().map(ToString::to_string).collect();
            wait.judge_prepared(at(now), SECOND * 2, &mut prepared);
            prepared
        };
        assert_eq!(left(0, &["old"]), ["old"]);
        assert_eq!(left(500, &["old", "a"]), ["old"]);
        assert!(left(1_000, &["a", "b"]).is_empty());
        assert_eq!(left(2_600, &["a", "c"]), ["a"]);
    }
}
