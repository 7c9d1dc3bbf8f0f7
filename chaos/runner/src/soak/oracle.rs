//! The oracles, and the checks of the clients' records and the status. `survey` has the checks that compare sites.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::workload::{Commit, Row};

/// A guarantee that an oracle checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) enum Oracle {
    /// Two sites never acknowledge writes at the same time.
    OneWriter,
    /// Acknowledged rows exist, or their loss was permitted and reported.
    RowsSurvive,
    /// A site's tables are the result of one order of transactions, and equal GTID sets mean equal tables.
    OneHistory,
    /// Writes resume in time, unless a second fault prevents that and the status reports it.
    WriterReturns,
    /// Once every site and link is back, writes resume without a command if a candidate could accept them safely.
    NoAdministrator,
    /// While the primary is sound, heavy work and passing faults of replicas cost no data and no reclone.
    NoHarm,
    /// No suggested command loses acknowledged writes that another choice would keep.
    SafeAdvice,
    /// `Ready=True` implies that a commit succeeds.
    ReadyMeansWritable,
    /// A steady `FailoverReady=True` implies that writes resume in time after the primary is killed.
    ReadyMeansFailover,
    /// Every point since the first base backup can be restored, and has exactly the surviving writes up to it.
    Restorable,
    /// A reader that follows the primary by GTID gets every acknowledged row, or an error. No GTID of it is assigned again.
    ReaderSkipsNothing,
    /// With `rejoin: Automatic`, a tail that the status calls never acknowledged needs no administrator.
    TailRejoins,
    /// Once a replica is back, commits wait for it again, and a waiver of the floor ends.
    ProtectionReturns,
}

/// A violated guarantee, with the evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Violation {
    pub(super) oracle: Oracle,
    pub(super) evidence: String,
}

impl Oracle {
    pub(super) const fn violation(self, evidence: String) -> Violation {
        Violation { oracle: self, evidence }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {}", self.oracle, self.evidence)
    }
}

/// Checks that no site acknowledged a write while another site is known to have been writable.
///
/// A client disconnects at its first error. So its site was writable from the reply to a session's first commit until its last
/// commit was sent. Both ends are chosen so that a late reply is not mistaken for a second writer.
pub(super) fn check_one_writer(commits: &[Commit]) -> Result<(), Violation> {
    let mut sessions: BTreeMap<u64, (&Commit, &Commit)> = BTreeMap::new();
    for commit in commits {
        sessions.entry(commit.session).or_insert((commit, commit)).1 = commit;
    }
    for (first, last) in sessions.into_values() {
        let is_concurrent = |other: &&Commit| {
            other.site != first.site && first.acknowledged < other.sent && other.acknowledged < last.sent
        };
        let mut concurrent = commits.iter().filter(is_concurrent);
        if let Some(other) = concurrent.next() {
            return Err(Oracle::OneWriter.violation(format!(
                "{} acknowledged {} writes while {} accepted writes too, for {:.1?}",
                other.site,
                1 + concurrent.count(),
                first.site,
                last.sent - other.acknowledged
            )));
        }
    }
    Ok(())
}

/// The commits whose row is absent from `stored`, or has other content there. `stored` maps a table and an id to the payload.
pub(super) fn lost_commits(commits: &[Commit], stored: &HashMap<(&'static str, u64), String>) -> Vec<Commit> {
    let is_stored = |row: &Row| stored.get(&(row.table(), row.id)) == Some(&row.payload());
    commits
        .iter()
        .filter(|commit| !is_stored(&commit.row))
        .cloned()
        .collect()
}

/// Whether a lost row is followed by a stored one of the same session, which replication lag does not explain.
pub(super) fn has_gap(commits: &[Commit], lost: &[Commit]) -> bool {
    let lost: BTreeSet<u64> = lost.iter().map(|commit| commit.row.id).collect();
    let mut sessions_with_loss = BTreeSet::new();
    commits.iter().any(|commit| {
        let is_lost = lost.contains(&commit.row.id);
        if is_lost {
            sessions_with_loss.insert(commit.session);
        }
        !is_lost && sessions_with_loss.contains(&commit.session)
    })
}

/// The availability of writes through the Service at one point in time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Availability {
    pub(super) now: Instant,
    pub(super) last_commit: Instant,
    /// When the test last began or ended a fault. Each of those may cause a failover of its own.
    pub(super) last_disturbance: Instant,
    /// Since when `Ready` has been `True` while all controllers were able to change it.
    pub(super) ready_since: Option<Instant>,
}

impl Availability {
    /// Whether the write outage has lasted longer than guaranteed.
    pub(super) fn is_writer_overdue(&self, limit: Duration) -> bool {
        self.now - self.last_commit.max(self.last_disturbance) > limit
    }

    /// Checks that `Ready` has not stayed `True` for longer than `allowance` without a commit.
    pub(super) fn check_ready_means_writable(&self, allowance: Duration) -> Result<(), Violation> {
        let stalled = self.ready_since.map(|since| self.now - since.max(self.last_commit));
        match stalled.filter(|stalled| *stalled > allowance) {
            None => Ok(()),
            Some(stalled) => Err(Oracle::ReadyMeansWritable
                .violation(format!("Ready was True for {stalled:.0?} in which no commit succeeded"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);

    fn at(seconds: u64) -> Instant {
        *START + Duration::from_secs(seconds)
    }

    /// The row's id is the second in which it was sent.
    fn commit(site: &str, session: u64, sent: u64, acknowledged: u64) -> Commit {
        Commit {
            row: Row { id: sent },
            site: site.into(),
            session,
            sent: at(sent),
            acknowledged: at(acknowledged),
        }
    }

    fn session_of_three() -> [Commit; 3] {
        [0, 2, 4].map(|sent| commit("iad", 1, sent, sent + 1))
    }

    /// A commit at one site between two commits of a session at another site shows two writers.
    #[test]
    fn interleaved_commits_are_two_writers() {
        let commits = [commit("iad", 1, 0, 1), commit("pdx", 2, 2, 3), commit("iad", 1, 4, 5)];
        assert_eq!(check_one_writer(&commits).unwrap_err().oracle, Oracle::OneWriter);
    }

    /// A failover and a failback are not two writers.
    #[test]
    fn a_failback_is_one_writer() {
        let commits = [commit("iad", 1, 0, 1), commit("pdx", 2, 2, 3), commit("iad", 3, 4, 5)];
        assert_eq!(check_one_writer(&commits), Ok(()));
    }

    /// A reply of the old primary that arrives after the promotion is not a second writer.
    #[test]
    fn a_late_reply_is_one_writer() {
        let commits = [commit("iad", 1, 0, 1), commit("pdx", 2, 4, 5), commit("iad", 1, 2, 9)];
        assert_eq!(check_one_writer(&commits), Ok(()));
    }

    /// A row counts as lost if it is absent, and also if its content differs.
    #[test]
    fn rows_are_compared_by_content() {
        let commits = session_of_three();
        let key = |index: usize| (commits[index].row.table(), commits[index].row.id);
        let stored = HashMap::from([(key(0), commits[0].row.payload()), (key(1), "other".to_owned())]);
        assert_eq!(lost_commits(&commits, &stored), commits[1..]);
    }

    /// A row that is missing between two others is a gap, and the last rows of a session are not.
    #[test]
    fn a_lost_tail_is_no_gap() {
        let commits = session_of_three();
        assert!(has_gap(&commits, &commits[1..2]));
        assert!(!has_gap(&commits, &commits[1..]));
    }

    fn at_60(last_commit: u64, last_disturbance: u64, ready_since: Option<u64>) -> Availability {
        Availability {
            now: at(60),
            last_commit: at(last_commit),
            last_disturbance: at(last_disturbance),
            ready_since: ready_since.map(at),
        }
    }

    /// The time limit for a writer counts from the last commit or the last disturbance, whichever is later.
    #[test]
    fn a_writer_is_overdue_after_the_limit() {
        let limit = Duration::from_secs(30);
        assert!(at_60(10, 20, None).is_writer_overdue(limit));
        assert!(!at_60(10, 40, None).is_writer_overdue(limit));
        assert!(!at_60(40, 20, None).is_writer_overdue(limit));
    }

    /// `Ready=True` without commits is a violation only after the detection allowance.
    #[test]
    fn ready_needs_commits() {
        let allowance = Duration::from_secs(30);
        assert!(at_60(10, 0, Some(0)).check_ready_means_writable(allowance).is_err());
        assert!(at_60(40, 0, Some(0)).check_ready_means_writable(allowance).is_ok());
        assert!(at_60(10, 0, Some(40)).check_ready_means_writable(allowance).is_ok());
        assert!(at_60(10, 0, None).check_ready_means_writable(allowance).is_ok());
    }
}
