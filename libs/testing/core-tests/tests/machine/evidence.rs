//! The evidence that automatic repairs and the failover of a live primary need.

use std::time::Duration;

use bloodraven_health::blocked_primary::detect_loss;
use bloodraven_health::detection::{ProbeOutcome, SiteDetector};
use bloodraven_health::fitness::{Inspection, Tracker};
use bloodraven_reconcile::repair::evidence::is_binary_log_evidence;
use bloodraven_types::ProblemCode;
use bloodraven_types::enums::Durability;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::inspection::{CommitActivity, CommitWait, WaitingCommit};
use bloodraven_types::observation::Channel;
use bloodraven_types::reclone::GIVEN_UP;

use crate::kit::{FRA, IAD, PDX, at, groups, gtids, servers, site};

/// A binary log proves nothing about the transactions that a filter may have emptied, or about the marker of a clone.
#[test]
fn a_filtered_binary_log_is_no_evidence() {
    for (problem, transactions, expected) in [
        (None, gtids(IAD, "9"), true),
        (None, format!("{GIVEN_UP}:1"), false),
        (Some(ProblemCode::ReplicationFilter), gtids(FRA, "1"), true),
        (Some(ProblemCode::ReplicationFilter), gtids(IAD, "9"), false),
        (Some(ProblemCode::DataMayDiffer), gtids(IAD, "9"), false),
        (Some(ProblemCode::BinlogFilter), gtids(FRA, "1"), false),
    ] {
        let mut group = groups::orders();
        let problems = &mut groups::status_of(&mut group, FRA).problems;
        problems.extend(
            problem
                .clone()
                .map(|code| SiteProblem::new(code, &[SiteJob::Donor], "")),
        );
        let is_evidence =
            is_binary_log_evidence(&group, &site(FRA), groups::server(FRA), &transactions.parse().unwrap());
        assert_eq!(is_evidence, expected, "{problem:?} {transactions}");
    }
}

/// Whether a `SemiSync` primary whose disk hangs is failed over, after a change to one replica's channel.
fn is_failed_over(replica: &str, change: impl Fn(&mut Channel)) -> bool {
    let mut group = groups::orders();
    (group.spec.durability, group.spec.write_lease.enabled) = (Some(Durability::SemiSync), true);
    groups::set_in_sync(&mut group, IAD, &[PDX, FRA]);
    let mut tracker = Tracker::new(&group);
    for time in [0, 10].map(Duration::from_secs) {
        let commits = CommitActivity {
            waiting: Some(WaitingCommit::new(7, CommitWait::Storage)),
            ..CommitActivity::default()
        };
        tracker.record_probe(&group, &site(IAD), &servers::primary(IAD), at(0), time);
        tracker.record_inspection(
            &group,
            &site(IAD),
            Inspection {
                commits,
                settings: None,
            },
            at(0),
            time,
        );
    }
    let detectors = group.spec.sites.iter().map(|spec| {
        let mut seen = servers::replica(spec.name.as_str());
        seen.channels[0].source_heard_milliseconds = Some(0);
        if spec.name.as_str() == replica {
            change(&mut seen.channels[0]);
        }
        let mut detector = SiteDetector::new(spec);
        detector.record_probe(
            &group.spec,
            spec,
            &ProbeOutcome::Responded(Box::new(seen)),
            at(0),
            Duration::ZERO,
        );
        (spec.name.clone(), detector)
    });
    let (primary, stall) = tracker.stalled_primary().unwrap();
    detect_loss(&group, &detectors.collect(), primary, stall, at(10)).is_some()
}

/// A live primary is not fenced if the failover would then wait for a restarted acknowledger or a failing applier.
#[test]
fn a_live_primary_is_kept_unless_the_failover_can_finish() {
    assert!(is_failed_over(PDX, |_| {}));
    assert!(!is_failed_over(PDX, |channel| channel.sql_error = Some("1062: duplicate".to_owned())));
    assert!(!is_failed_over(FRA, |channel| *channel = Channel::default()));
}
