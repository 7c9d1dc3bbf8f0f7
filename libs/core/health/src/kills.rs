//! The policy for killing MySQL sessions: which ones, when, and whether administrators' sessions are included
//! (X-KILL-01).
//!
//! An administrator is an account with `SYSTEM_USER`, such as `root`. Its sessions are killed only for a lock that was
//! taken on a replica and now keeps the group without a writer. Such a session has no write to lose.

use std::time::Duration;

use bloodraven_group::names::format_name_list;
use bloodraven_group::{history, primary};
use bloodraven_gtid::GtidSet;
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::session::NamedSession;
use bloodraven_types::{Group, SiteName, Timestamp};

/// If a lock's holder is unknown, administrators are killed only if the lock outlives the other sessions by this long.
pub const ESCALATION_DELAY: Duration = Duration::from_secs(1);

/// How long after a promotion a new process still begins to watch for locks. Later, a lock of a pooled session that
/// predates the promotion is far more likely to be new.
const WATCH_RESUME_LIMIT: Duration = Duration::from_secs(300);
/// The time of a promotion and a server's uptime are both rounded to seconds.
const ROUNDING_ALLOWANCE: Duration = Duration::from_secs(2);

/// The users of replication threads, the event scheduler and the guard.
const SERVER_USERS: [&str; 3] = ["system user", "event_scheduler", "bloodraven_guard"];

/// Why sessions are killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillReason {
    /// The server was fenced, and connection pools must find the new primary.
    Drain,
    /// The sessions block a fence.
    BlocksFence,
    /// The sessions hold locks on the only site that can replace a terminating primary.
    BlocksHandover,
    /// The sessions block an applier that an emergency failover waits for.
    BlocksApplier,
    /// A backup lock keeps an emergency failover from stopping an applier.
    BlocksPromotion,
    /// The sessions took locks on a replica that block writes now that it is the primary.
    BlocksNewPrimary,
}

/// The sessions that may be in the way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspects {
    /// The sessions.
    pub sessions: Vec<NamedSession>,
    /// Whether each of them is known to be. Without the Performance Schema, any session may be a lock's holder.
    pub is_proven: bool,
}

/// Sessions to kill now. Only this module creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KillOrder {
    /// Why they are killed.
    pub reason: KillReason,
    /// The sessions.
    pub sessions: Vec<NamedSession>,
    /// Whether those of administrators are killed too.
    pub includes_administrators: bool,
}

/// One obstacle on one server, from the time at which it appeared. Times are monotonic.
#[derive(Clone, Debug)]
pub struct Obstacle {
    reason: KillReason,
    grace_end: Duration,
    first_kill: Option<Duration>,
}

/// A new primary's state at the moment when it was made writable.
#[derive(Clone, Debug)]
pub struct ReplicaReaders {
    /// The connection IDs of its application sessions.
    pub sessions: Vec<u64>,
    /// Its `gtid_executed`, if that is recorded.
    executed: Option<GtidSet>,
}

impl KillReason {
    /// What the sessions did, to complete "sessions that …". `None` for a drain, which is routine and is only counted.
    pub const fn offence(self) -> Option<&'static str> {
        match self {
            Self::Drain => None,
            Self::BlocksFence => Some("blocked the fence"),
            Self::BlocksHandover => Some("kept the site from replacing a terminating primary"),
            Self::BlocksApplier => Some("blocked the replication applier"),
            Self::BlocksPromotion => Some("blocked the promotion with a backup lock"),
            Self::BlocksNewPrimary => Some("blocked writes on the new primary"),
        }
    }

    const fn applies_to_administrators(self) -> bool {
        match self {
            // A fenced server's administrators cannot write, and a planned failover can roll back instead.
            Self::Drain | Self::BlocksFence => false,
            Self::BlocksHandover | Self::BlocksApplier | Self::BlocksPromotion | Self::BlocksNewPrimary => true,
        }
    }
}

impl Suspects {
    /// Sessions that are known to be in the way.
    pub fn proven(sessions: impl IntoIterator<Item = NamedSession>) -> Self {
        Self {
            sessions: sessions.into_iter().collect(),
            is_proven: true,
        }
    }
}

impl KillOrder {
    /// The order for the application sessions of a fenced server.
    pub const fn drain(sessions: Vec<NamedSession>) -> Self {
        Self {
            reason: KillReason::Drain,
            sessions,
            includes_administrators: KillReason::Drain.applies_to_administrators(),
        }
    }
}

impl Obstacle {
    /// An obstacle whose sessions may finish on their own until `grace_end`.
    pub const fn new(reason: KillReason, grace_end: Duration) -> Self {
        Self {
            reason,
            grace_end,
            first_kill: None,
        }
    }

    /// The end of the grace period.
    pub const fn grace_end(&self) -> Duration {
        self.grace_end
    }

    /// Decides which sessions to kill, given that the obstacle is still there at `now`.
    pub fn decide(&mut self, suspects: Suspects, now: Duration) -> Option<KillOrder> {
        let mut sessions = suspects.sessions;
        let may_escalate = self.reason.applies_to_administrators();
        if may_escalate {
            sessions.retain(|session| !SERVER_USERS.contains(&session.user.as_str()));
        }
        if now < self.grace_end || sessions.is_empty() {
            return None;
        }
        let has_outlived_others = now >= *self.first_kill.get_or_insert(now) + ESCALATION_DELAY;
        Some(KillOrder {
            reason: self.reason,
            sessions,
            includes_administrators: may_escalate && (suspects.is_proven || has_outlived_others),
        })
    }
}

/// The last failover, if sessions that predate it may be blocking writes on the primary.
pub fn promotion_to_watch(group: &Group, now: Timestamp) -> Option<FailoverRecord> {
    history::failover_record(group).ok()?.filter(|record| {
        record.last_replica_session.is_some()
            && primary::observed(group) == Some(&record.target)
            && now.since(record.time) < WATCH_RESUME_LIMIT
    })
}

impl ReplicaReaders {
    /// Those of a server's `connected` sessions that predate its promotion. None does if it has restarted since.
    pub fn new(
        record: &FailoverRecord,
        connected: impl Iterator<Item = u64>,
        uptime: Duration,
        now: Timestamp,
    ) -> Self {
        let last = record
            .last_replica_session
            .filter(|_| uptime + ROUNDING_ALLOWANCE >= now.since(record.time));
        Self {
            sessions: connected.filter(|id| Some(*id) <= last).collect(),
            executed: record
                .promotion_gtid_executed
                .as_deref()
                .and_then(|set| set.parse().ok()),
        }
    }

    /// Spares the applications of the new primary, which may take any lock: every session that connected after the
    /// promotion, and the holder of a global read lock that was taken after it. A commit since the promotion proves the
    /// latter, because that lock allows none.
    pub fn narrow(&self, mut suspects: Suspects, is_global_lock: bool, gtid_executed: &str) -> Suspects {
        let sets = self.executed.as_ref().zip(gtid_executed.parse().ok());
        let is_new_lock = is_global_lock && sets.is_some_and(|(then, now)| !then.contains(&now));
        suspects
            .sessions
            .retain(|session| !is_new_lock && self.sessions.contains(&session.id));
        suspects
    }
}

/// The message of the Event `SessionsKilled`, if these kills call for one.
pub fn event_message(reason: KillReason, site: &SiteName, killed: &[NamedSession]) -> Option<String> {
    let offence = reason.offence().filter(|_| !killed.is_empty())?;
    let names: Vec<String> = killed.iter().map(ToString::to_string).collect();
    Some(format!(
        "killed sessions on \"{site}\" that {offence}: {}",
        format_name_list(&names)
    ))
}

/// The problem and its fix, if an order that included administrators left these sessions alive.
pub fn describe_protected(protected: &[NamedSession]) -> Option<String> {
    let first = protected.first()?;
    let kills: Vec<String> = protected.iter().map(|session| format!("KILL {}", session.id)).collect();
    Some(format!(
        "the controllers' account may not kill session {} of {} (SYSTEM_USER) without the role that kubectl bloodraven prepare grants; run on that site: {}",
        first.id,
        first.user,
        kills.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE_END: Duration = Duration::from_secs(2);

    const BEFORE: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1";
    const AFTER: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-2";

    fn readers_after_a_minute(uptime: Duration) -> ReplicaReaders {
        let record = FailoverRecord {
            time: "2026-01-01T00:00:00Z".parse().unwrap(),
            target: "pdx".into(),
            promotion_gtid_executed: Some(BEFORE.to_owned()),
            last_replica_session: Some(1),
        };
        ReplicaReaders::new(&record, 1..=2, uptime, record.time.after(Duration::from_secs(60)))
    }

    fn suspects(users: &[&str], is_proven: bool) -> Suspects {
        let sessions = users.iter().zip(1..).map(|(user, id)| NamedSession {
            id,
            user: (*user).to_owned(),
            what: String::new(),
        });
        Suspects {
            sessions: sessions.collect(),
            is_proven,
        }
    }

    /// Whether the orders at these seconds include administrators.
    fn orders(reason: KillReason, is_proven: bool, seconds: [u64; 3]) -> [Option<bool>; 3] {
        let mut obstacle = Obstacle::new(reason, GRACE_END);
        seconds.map(|now| {
            let order = obstacle.decide(suspects(&["root"], is_proven), Duration::from_secs(now));
            order.map(|order| order.includes_administrators)
        })
    }

    /// A lock's known holder is killed after the grace period, whatever its account. spec: X-KILL-01
    #[test]
    fn a_known_holder_gets_only_the_grace_period() {
        assert_eq!(
            orders(KillReason::BlocksApplier, true, [1, 2, 3]),
            [None, Some(true), Some(true)]
        );
    }

    /// An administrator that is only suspected is killed last, however late the first kill is. spec: X-KILL-01
    #[test]
    fn a_suspected_administrator_is_killed_last() {
        assert_eq!(
            orders(KillReason::BlocksApplier, false, [1, 9, 10]),
            [None, Some(false), Some(true)]
        );
    }

    /// A fence never kills an administrator's write. spec: X-KILL-01
    #[test]
    fn a_fence_spares_administrators() {
        assert_eq!(
            orders(KillReason::BlocksFence, true, [1, 2, 60]),
            [None, Some(false), Some(false)]
        );
    }

    /// The server's own threads are not treated as administrators. spec: X-KILL-01
    #[test]
    fn server_threads_are_spared() {
        let mut obstacle = Obstacle::new(KillReason::BlocksHandover, GRACE_END);
        assert_eq!(obstacle.decide(suspects(&SERVER_USERS, true), GRACE_END), None);
    }

    /// Connection IDs that a restarted server has reused are spared. spec: X-KILL-01
    #[test]
    fn a_restart_ends_the_watch() {
        assert!(readers_after_a_minute(Duration::from_secs(30)).sessions.is_empty());
    }

    /// Sessions and global read locks that are newer than the promotion are spared. spec: X-KILL-01
    #[test]
    fn the_new_primary_keeps_its_applications() {
        let readers = readers_after_a_minute(Duration::from_secs(3600));
        let narrow = |is_global, executed| readers.narrow(suspects(&["dump", "app"], true), is_global, executed);
        assert_eq!(narrow(true, BEFORE), suspects(&["dump"], true));
        assert_eq!(narrow(false, AFTER), suspects(&["dump"], true));
        assert_eq!(narrow(true, AFTER), suspects(&[], true));
    }
}
