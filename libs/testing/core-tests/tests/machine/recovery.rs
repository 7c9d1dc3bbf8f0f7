//! The return of a former primary: how its divergent tail is classified and reported.

use bloodraven_group::tail::classify;
use bloodraven_gtid::GtidSet;
use bloodraven_reconcile::repair::rejoin::{derive_recovery_state, recovery_event};
use bloodraven_types::emergency::AckersHeard;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, DivergentTail, RecoveryState};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EmergencyFailover, EventReason, Group};

use crate::kit::{FRA, IAD, PDX, at, groups, gtids, server, site};

/// A group in which an emergency failover replaced `iad` with `pdx`, heard from the ackers in `responding`, and left
/// `left_behind` behind.
pub(crate) fn group_after_emergency(responding: &[&str], left_behind: &str) -> Group {
    let mut group = groups::orders();
    let text = serde_json::json!({
        "runID": uuid::Uuid::from_u128(9), "revision": 9, "epoch": 2, "phase": "Ended", "cause": "PrimaryUnreachable",
        "sourceSite": IAD, "sourceServerUUID": server(IAD), "startTime": at(0), "targetSite": PDX,
        "lease": {
            "epoch": 3, "duration": 10, "revocationTime": at(1),
            "proof": { "kind": "AckersStopped", "stopped": [PDX, FRA], "ackers": 2, "waitCount": 1 },
        },
        "leftBehind": left_behind,
        "result": { "outcome": "Promoted", "completionTime": at(9) },
    });
    let mut run: EmergencyFailover = serde_json::from_value(text).unwrap();
    run.ackers_heard = (!responding.is_empty()).then(|| AckersHeard {
        heard: responding.iter().map(|name| site(name)).collect(),
        ackers: 2,
        wait_count: 1,
    });
    group.status.emergency = Some(Box::new(run));
    groups::record_failover(&mut group, PDX, 9);
    group
}

const RESPONDING_ACKERS: [&str; 2] = [PDX, FRA];

fn gtid_set(text: &str) -> GtidSet {
    text.parse().unwrap()
}

/// A tail is `NeverAcknowledged` only if it belongs to the primary that was replaced after its ackers were heard,
/// consists of that server's transactions, and includes none that the ackers had. spec: PF-TOP-03; report: B12
#[test]
fn a_tail_that_no_acker_had_was_never_acknowledged() {
    let own = gtid_set(&gtids(IAD, "101-103"));
    let group = group_after_emergency(&RESPONDING_ACKERS, "");
    assert_eq!(classify(&group, &site(IAD), &own), DivergentTail::NeverAcknowledged);

    let possible = DivergentTail::AcknowledgedPossible;
    assert_eq!(classify(&group, &site(FRA), &own), possible, "another site");
    let others = gtid_set(&format!("{}:101-103,{}:1", server(IAD), server(FRA)));
    assert_eq!(
        classify(&group, &site(IAD), &others),
        possible,
        "another server's transaction is in it"
    );
    let seen = group_after_emergency(&RESPONDING_ACKERS, &gtids(IAD, "102"));
    assert_eq!(classify(&seen, &site(IAD), &own), possible, "an acker had one of them");
    let unknown = group_after_emergency(&RESPONDING_ACKERS, "junk");
    assert_eq!(
        classify(&unknown, &site(IAD), &own),
        possible,
        "what the ackers had is unknown"
    );
    assert_eq!(
        classify(&group_after_emergency(&[], ""), &site(IAD), &own),
        possible,
        "stopped ackers alone say nothing of what they had: one may have lost it at a restart"
    );
    let mut later = group_after_emergency(&RESPONDING_ACKERS, "");
    groups::record_failover(&mut later, FRA, 50);
    assert_eq!(
        classify(&later, &site(IAD), &own),
        possible,
        "another site was promoted since"
    );
    let mut live = group_after_emergency(&RESPONDING_ACKERS, "");
    live.status.emergency.as_mut().unwrap().result = None;
    assert_eq!(classify(&live, &site(IAD), &own), possible, "it has not ended");
    assert_eq!(
        classify(&groups::orders(), &site(IAD), &own),
        possible,
        "no emergency at all"
    );
}

/// Divergence maps to `RecoveryBlocked`, repointing or recloning to `RecoveryInProgress`, purged transactions or a
/// failed reclone to `NeedsReclone`, and anything else to no state. spec: PF-TOP-03. report: B74
#[test]
fn the_state_follows_from_the_convergence() {
    for convergence in ConvergenceState::ALL.iter().copied() {
        for reason in ConvergenceReason::ALL.iter().copied() {
            let expected = match (convergence, reason) {
                (ConvergenceState::Blocked, ConvergenceReason::GTIDDiverged) => Some(RecoveryState::RecoveryBlocked),
                (ConvergenceState::Pending, ConvergenceReason::SourceMismatch | ConvergenceReason::Recloning) => {
                    Some(RecoveryState::RecoveryInProgress)
                }
                (
                    ConvergenceState::Blocked,
                    ConvergenceReason::TransactionsPurged | ConvergenceReason::RecloneFailed,
                ) => Some(RecoveryState::NeedsReclone),
                _ => None,
            };
            assert_eq!(
                derive_recovery_state(convergence, reason),
                expected,
                "{convergence} {reason}"
            );
        }
    }
}

/// Each divergent set and each completed recovery is reported once, and a state already in the object is not reported
/// again. spec: PF-TOP-03
#[test]
fn a_recovery_is_reported_once() {
    let diverged = |text: &str| SiteStatus {
        name: IAD.to_owned(),
        recovery_state: Some(RecoveryState::RecoveryBlocked),
        divergent_gtid: Some(text.to_owned()),
        divergent_transaction_count: Some(3),
        divergent_tail: Some(DivergentTail::NeverAcknowledged),
        ..SiteStatus::default()
    };
    let in_progress = SiteStatus {
        name: IAD.to_owned(),
        recovery_state: Some(RecoveryState::RecoveryInProgress),
        ..SiteStatus::default()
    };
    let converged = SiteStatus {
        name: IAD.to_owned(),
        source_convergence_state: Some(ConvergenceState::Converged),
        ..SiteStatus::default()
    };
    let event_for = |before: Option<&SiteStatus>, now: &SiteStatus| recovery_event(before, now, &site(PDX));
    for before in [None, Some(&in_progress), Some(&converged), Some(&diverged("a:1-2"))] {
        let (reason, message) = event_for(before, &diverged("a:1-3")).unwrap();
        assert_eq!(reason, EventReason::DataLossDetected);
        assert!(
            message.contains("3 transactions")
                && message.contains("a:1-3; no client saw them commit (never-acknowledged)"),
            "{message}"
        );
    }
    assert_eq!(event_for(Some(&diverged("a:1-3")), &diverged("a:1-3")), None);
    let doubted = SiteStatus {
        divergent_tail: Some(DivergentTail::AcknowledgedPossible),
        ..diverged("a:1-3")
    };
    let (_, correction) = event_for(Some(&diverged("a:1-3")), &doubted).unwrap();
    assert!(correction.contains("acknowledged-possible"), "{correction}");
    assert_eq!(event_for(Some(&doubted), &doubted), None);
    for before in [&in_progress, &diverged("a:1-3")] {
        assert_eq!(
            event_for(Some(before), &converged).unwrap().0,
            EventReason::RecoveryComplete
        );
    }
    assert_eq!(event_for(Some(&converged), &converged), None);
    assert_eq!(event_for(None, &converged), None);
    assert_eq!(event_for(Some(&converged), &in_progress), None);
    let unseen = SiteStatus {
        name: IAD.to_owned(),
        ..SiteStatus::default()
    };
    assert_eq!(
        event_for(Some(&in_progress), &unseen),
        None,
        "a site that was not probed has not recovered"
    );
}
