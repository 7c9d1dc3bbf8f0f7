//! Decides which blocking sessions on the source a planned failover waits for, and for how long (X-BUSY-01).
//!
//! The fencer gives blocking sessions a grace period and then kills them. Statements shorter than the grace period are
//! no reason to wait, and a busy server always has some longer one. The run therefore waits for each session only once,
//! until the first long statement seen in that session completes.
//!
//! The run always waits for schema changes, however recently they started (X-DDL-01), and for locks, because a session
//! that holds a lock is expected to continue. If a session issues short ones continuously, only the long-running ones
//! count.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::observation::{BlockerKind, BlockingSession, ServerExamination};

/// The server reports whole seconds, so two probes of one statement yield start times that differ by less than this.
const START_TIME_TOLERANCE: Duration = Duration::from_secs(1);
/// A lock or schema change of at least this age is long-running.
const LONG_RUNNING_THRESHOLD: Duration = Duration::from_secs(2);
/// The maximum number of sessions with a recent lock or schema change to wait for. Without a limit, an application that
/// reconnects for each statement would block the run forever.
const MAX_RECENT_SESSIONS: usize = 32;

/// The blockers that one run has waited for.
#[derive(Clone, Debug, Default)]
pub struct BlockerWait {
    /// When each session's first long statement or long-held lock began, on the caller's monotonic clock.
    statements: BTreeMap<u64, Duration>,
    /// When each session was first seen with a lock or schema change that may turn out to be short.
    young: BTreeMap<u64, Duration>,
    /// When each XA transaction was first seen prepared, or `None` if it was already prepared at the first probe.
    prepared: Option<BTreeMap<String, Option<Duration>>>,
}

impl BlockerWait {
    /// Filters the blockers found on the source at `now`, keeping only those to wait for.
    pub fn filter_source_blockers(&mut self, now: Duration, grace: Duration, source: &mut ServerExamination) {
        source
            .blockers
            .retain(|blocker| self.should_wait_for(now, grace, blocker));
        if let Some(prepared) = &mut source.prepared {
            self.filter_prepared_xa(now, grace, prepared);
        }
    }

    /// Filters the blockers on the target. The fencer kills no sessions there, so the run waits for every long-running
    /// one.
    pub fn filter_target_blockers(&mut self, now: Duration, target: &mut ServerExamination) {
        target.blockers.retain(|blocker| match blocker.kind {
            BlockerKind::TableLock => is_long_running(blocker) || self.may_become_long_running(now, blocker),
            BlockerKind::Statement | BlockerKind::SchemaChange | BlockerKind::SemiSyncAck | BlockerKind::BackupLock => {
                true
            }
        });
    }

    fn should_wait_for(&mut self, now: Duration, grace: Duration, blocker: &BlockingSession) -> bool {
        let is_long = Duration::from_secs(blocker.seconds) >= grace;
        match blocker.kind {
            BlockerKind::Statement => is_long && self.is_first_in_session(now, blocker),
            BlockerKind::SemiSyncAck => is_long,
            BlockerKind::TableLock if is_long_running(blocker) => self.is_first_in_session(now, blocker),
            // The target starts a schema change only after it completes on the source, and would replay all of it with
            // the source fenced.
            BlockerKind::SchemaChange if is_long_running(blocker) => true,
            BlockerKind::TableLock | BlockerKind::SchemaChange => self.may_become_long_running(now, blocker),
            BlockerKind::BackupLock => true,
        }
    }

    /// Whether the blocker is the first statement or lock seen in its session.
    fn is_first_in_session(&mut self, now: Duration, blocker: &BlockingSession) -> bool {
        let began = now.saturating_sub(Duration::from_secs(blocker.seconds));
        let first = *self.statements.entry(blocker.id).or_insert(began);
        began.saturating_sub(first) < START_TIME_TOLERANCE
    }

    /// Whether a recent lock or schema change may still turn out to be long-running. That becomes clear within seconds.
    /// If the session's blocker is still recent after that, it is a new one and presumably as short as the earlier
    /// ones.
    fn may_become_long_running(&mut self, now: Duration, blocker: &BlockingSession) -> bool {
        let is_new = !self.young.contains_key(&blocker.id);
        if is_new && self.young.len() >= MAX_RECENT_SESSIONS {
            return false;
        }
        let first = *self.young.entry(blocker.id).or_insert(now);
        now.saturating_sub(first) < LONG_RUNNING_THRESHOLD + START_TIME_TOLERANCE
    }

    /// Keeps only the XA transactions that stay prepared. A working coordinator commits each one within moments.
    fn filter_prepared_xa(&mut self, now: Duration, grace: Duration, prepared: &mut Vec<String>) {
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

fn is_long_running(blocker: &BlockingSession) -> bool {
    Duration::from_secs(blocker.seconds) >= LONG_RUNNING_THRESHOLD
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(milliseconds: u64) -> Duration {
        Duration::from_millis(100_000 + milliseconds)
    }

    /// Returns the processlist entry at `now` for a statement that started at `began`.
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

    /// Five staggered workers run 2.5-second `DELETE` statements back to back, so some statement always exceeds the
    /// grace period, or soon will. The run waits for each worker once and then proceeds.
    /// spec: X-BUSY-01
    #[test]
    fn a_busy_source_gets_its_turn() {
        let (mut wait, mut waited) = (BlockerWait::default(), 0);
        for now in (2_500..60_000).step_by(250) {
            for worker in 0..5 {
                let began = now - (now - worker * 500) % 2_500;
                if wait.should_wait_for(at(now), SECOND * 2, &statement(worker, began, now)) {
                    waited = now;
                }
            }
        }
        assert!((2_500..10_000).contains(&waited), "still waited after {waited} ms");
    }

    /// The run waits until a statement completes, even with irregular probe times. It does not wait for the same
    /// session's next statement, but does for another session's. Statements shorter than the grace period never count.
    /// spec: X-BUSY-01
    #[test]
    fn each_session_is_waited_for_once() {
        let mut wait = BlockerWait::default();
        let mut blocks = |id, began, now| wait.should_wait_for(at(now), SECOND * 2, &statement(id, began, now));
        assert!(!blocks(7, 900, 1_900));
        for now in (3_000..90_000).step_by(333) {
            assert!(blocks(7, 900, now), "{now}");
        }
        assert!(!blocks(7, 90_000, 93_000));
        assert!(blocks(8, 90_000, 93_000));
    }

    /// A session that holds a lock or changes the schema blocks the run at every probe, starting with the first.
    /// spec: X-PRE-01, X-DDL-01
    #[test]
    fn locks_and_schema_changes_are_waited_for_to_their_end() {
        for kind in [BlockerKind::TableLock, BlockerKind::SchemaChange] {
            let mut wait = BlockerWait::default();
            let mut waits = (700..90_000).step_by(333).map(|now| {
                let held = BlockingSession {
                    kind,
                    ..statement(9, 700, now)
                };
                wait.should_wait_for(at(now), SECOND * 2, &held)
            });
            assert!(waits.all(|waits| waits), "{kind:?}");
        }
    }

    /// Five workers lock tables, or create and drop them, for milliseconds at a time, and every probe sees all of them.
    /// The run still proceeds, on the source and on the target, even if each statement uses a new session. The run does
    /// wait for a long schema change: immediately in a new session, and in a worker's session as soon as it proves to
    /// be long.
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
                    if pooled.should_wait_for(at(now), SECOND * 2, &of(worker, now, now)) {
                        waited = now;
                    }
                    if anew.should_wait_for(at(now), SECOND * 2, &of(now * 5 + worker, now, now)) {
                        waited_anew = now;
                    }
                }
            }
            assert!(
                waited < 5_000 && waited_anew < 20_000,
                "{kind:?}: {waited} {waited_anew} ms"
            );
            assert!(
                pooled.should_wait_for(at(60_000), SECOND * 2, &of(9, 60_000, 60_000)),
                "{kind:?}"
            );
            let mut lasting = (62_000..99_000).step_by(500);
            assert!(
                lasting.all(|now| pooled.should_wait_for(at(now), SECOND * 2, &of(3, 60_000, now))),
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
            wait.filter_target_blockers(at(now), &mut target);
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

    /// The run waits for an XA transaction that was prepared at the first probe. A later one blocks the run only once
    /// it has stayed prepared for the grace period.
    /// spec: X-FEN-04, X-BUSY-01
    #[test]
    fn transactions_that_stay_prepared_are_waited_for() {
        let mut wait = BlockerWait::default();
        let mut left = |now, ids: &[&str]| {
            let mut prepared: Vec<String> = ids.iter().map(ToString::to_string).collect();
            wait.filter_prepared_xa(at(now), SECOND * 2, &mut prepared);
            prepared
        };
        assert_eq!(left(0, &["old"]), ["old"]);
        assert_eq!(left(500, &["old", "a"]), ["old"]);
        assert!(left(1_000, &["a", "b"]).is_empty());
        assert_eq!(left(2_600, &["a", "c"]), ["a"]);
    }
}
