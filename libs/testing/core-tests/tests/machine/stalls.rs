//! Commits that hang: when they are reported, what is blamed, and when they lead to a failover.

use std::assert_matches;
use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_reconcile::repair::reclone::{self, RequestDecision};
use bloodraven_types::fitness::{FullCopy, SiteProblem};
use bloodraven_types::inspection::{CommitWait, ServerSettings};
use bloodraven_types::{ProblemCode, RecloneRequest};

use crate::kit::monitor::Monitor;
use crate::kit::{AMS, FRA, IAD, PDX, groups, site};

/// A waiting commit leads to a failover only if no commit completes for the whole limit, and only if it waits for
/// storage.
#[test]
fn only_a_persistent_stall_leads_to_a_failover() {
    for (cause, progress, is_due) in [
        (CommitWait::Storage, 0, true),
        (CommitWait::Acknowledgement, 0, false),
        (CommitWait::Storage, 1, false),
        (CommitWait::GlobalLock, 0, false),
    ] {
        let mut monitor = Monitor::new();
        for seconds in 0..=10 {
            assert!(!monitor.is_failover_due(), "{cause:?} before {seconds} s");
            monitor.seconds = seconds;
            monitor.poll(IAD, 5 + seconds * progress, ServerSettings::default(), Some(cause));
        }
        assert_eq!(monitor.is_failover_due(), is_due, "{cause:?}");
        assert_eq!(
            monitor.problem_codes(IAD) == [ProblemCode::CommitsBlocked],
            progress == 0,
            "{cause:?}"
        );
    }
}

/// The problem of a primary whose commits have waited 2 s for acknowledgements, with `fault` applied before each poll.
fn describe_missing_acknowledgements(fault: impl Fn(&mut Monitor)) -> String {
    let mut monitor = Monitor::new();
    for seconds in 0..=2 {
        monitor.seconds = seconds;
        fault(&mut monitor);
        monitor.poll(IAD, 9, ServerSettings::default(), Some(CommitWait::Acknowledgement));
    }
    let problem = fitness::find_problem(
        &groups::status_of(&mut monitor.group, IAD).problems,
        ProblemCode::CommitsBlocked,
    );
    problem.unwrap().message.clone()
}

/// A primary that waits for a replica with a full disk names that disk, and does not advise writes without a second copy.
#[test]
fn a_full_replica_is_named_by_the_primary() {
    fn hang(monitor: &mut Monitor) {
        monitor.poll(PDX, 5, ServerSettings::default(), Some(CommitWait::Storage));
    }
    let abort = |monitor: &mut Monitor| match monitor.seconds {
        0 | 1 => hang(monitor),
        _ => monitor.tracker.record_failed_probe(&site(PDX), Duration::from_secs(2)),
    };
    let stop_receiver = |monitor: &mut Monitor| {
        let status = groups::status_of(&mut monitor.group, PDX);
        status.replicating = false;
        status.problems = vec![SiteProblem::new(ProblemCode::BinaryLogsAtRisk, &[], "")];
    };
    for message in [hang, abort, stop_receiver].map(describe_missing_acknowledgements) {
        assert!(
            message.contains("the disk is full or does not respond at \"pdx\";"),
            "{message}"
        );
        assert!(!message.contains("do not arrive"), "{message}");
    }
}

/// The disk of a replica that is merely slow, or that never acknowledges, is not blamed for missing acknowledgements.
#[test]
fn a_slow_replica_is_not_called_full() {
    for (name, progress) in [(PDX, 1), (AMS, 0)] {
        let message = describe_missing_acknowledgements(|monitor| {
            let count = 5 + monitor.seconds * progress;
            monitor.poll(name, count, ServerSettings::default(), Some(CommitWait::Storage));
        });
        assert!(
            message.contains("do not arrive") && !message.contains("disk"),
            "{message}"
        );
    }
}

/// The time that a commit has waited for an acknowledgement or a lock does not count as a wait for the disk.
#[test]
fn a_new_cause_restarts_the_stall_limit() {
    for first in [CommitWait::Acknowledgement, CommitWait::GlobalLock] {
        let mut monitor = Monitor::new();
        for seconds in 0..=40 {
            monitor.seconds = seconds;
            let cause = if seconds < 30 { first } else { CommitWait::Storage };
            monitor.poll(IAD, 5, ServerSettings::default(), Some(cause));
            assert_eq!(monitor.is_failover_due(), seconds == 40, "{first:?} at {seconds} s");
        }
    }
}

/// A reclone is refused when its only donor is a primary whose commits hang, since the clone would wait for them.
#[test]
fn a_blocked_primary_cannot_be_a_donor() {
    let mut monitor = Monitor::new();
    for seconds in [0, 2] {
        monitor.seconds = seconds;
        monitor.poll(IAD, 5, ServerSettings::default(), Some(CommitWait::Acknowledgement));
    }
    groups::status_of(&mut monitor.group, FRA).full_copy = Some(FullCopy::Replicated);
    let request = RecloneRequest::parse("pdx:confirm=orders").unwrap();
    let mut ask = |has_replica: bool| {
        groups::status_of(&mut monitor.group, AMS).replicating = false;
        groups::status_of(&mut monitor.group, FRA).replicating = has_replica;
        reclone::evaluate_request(&monitor.group, &request, "topology-manager 1")
    };
    assert_matches!(ask(false), RequestDecision::Refuse(cause) if cause.contains("only donor"));
    assert_matches!(ask(true), RequestDecision::Begin);
}
