//! The emergency failover state machine: step order, waits, crash recovery, and no promotion without proof.

use bloodraven_failover::emergency::{Input, can_handle_loss, check_claimed, commands, should_report_loss};
use bloodraven_failover::ownership::claim::{self, Claim};
use bloodraven_types::annotation::{EMERGENCY_CHOICE, EMERGENCY_WITHOUT_LEASE};
use bloodraven_types::emergency::{
    LeaseRevoked, LeaseSight, PrimaryBack, PrimaryLost, StopProof, Surveyed, WriterStopped,
};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, Unpromotable};
use bloodraven_types::group::{ClaimKind, FailoverRecord};
use bloodraven_types::{
    Command, ConfigDuration, Epoch, EventReason, Group, HolderIdentity, LeaseEpoch, RunId, RunRef, StepState,
};
use uuid::Uuid;

use crate::kit::dice::TestRng;
use crate::kit::scene::{
    EmergencyFixture, drained, every_input, loss, loss_input, lost, not_drained, not_promoted, promoted, published,
    revocation, revoked, set_hold, stopped, surveyed,
};
use crate::kit::{IAD, PDX, at, groups, gtids, server, servers, site};

/// PF-TOP-01: the steps are claim, revocation, proof, choice, relay log, promotion, record and publication, with
/// Events; the write that releases the claim also records the failover's time, target and watermark.
#[test]
fn an_emergency_goes_its_way_in_the_order_of_the_architecture() {
    let mut scene = EmergencyFixture::new();
    let before = scene.group.epoch();
    scene.deliver(lost());
    assert_eq!(scene.phase(), EmergencyPhase::Revoking);
    assert_eq!(scene.run().epoch, before.next());
    assert!(matches!(
        claim::holder(&scene.group),
        Claim::Other {
            kind: ClaimKind::Emergency,
            ..
        }
    ));
    assert!(matches!(scene.command(), Command::EndLease(_)));
    scene.deliver(revoked());
    assert_eq!(scene.run().wait_reason, Some(EmergencyWaitReason::LeaseNotEnded));
    scene.now = 11;
    scene.deliver(stopped(StopProof::LeaseEnded {
        waited: ConfigDuration::seconds(10),
    }));
    assert_eq!(scene.run().wait_reason, None);
    let Command::SurveyCandidates(survey) = scene.command() else {
        panic!("{:?}", scene.command())
    };
    assert_eq!((survey.lease_epoch, survey.stopped), (LeaseEpoch::new(9), false));
    scene.deliver(surveyed(&gtids(IAD, "1-90")));
    let Command::DrainRelay(drain) = scene.command() else {
        panic!("{:?}", scene.command())
    };
    assert_eq!(drain.gtid_set, gtids(IAD, "1-100"));
    scene.deliver(drained());
    assert_eq!(scene.run().promotion.as_ref().unwrap().state, StepState::Intended);
    assert!(matches!(scene.command(), Command::PromoteCandidate(_)));
    scene.now = 12;
    scene.deliver(promoted());
    let record = scene.group.status.last_failover.clone().unwrap();
    assert_eq!((record.time, record.target), (at(12), site(PDX)));
    assert_eq!(record.promotion_gtid_executed, Some(gtids(IAD, "1-100")));
    assert_eq!(scene.group.status.topology_generation, 1);
    assert_eq!(claim::holder(&scene.group), Claim::Free);
    assert!(matches!(scene.command(), Command::PublishEmergency(_)));
    scene.deliver(published());
    assert_eq!(scene.outcome(), EmergencyOutcome::Promoted);
    assert!(commands(&scene.group).is_empty());
    assert_eq!(
        scene.events(),
        [
            EventReason::EmergencyFailoverStarted,
            EventReason::EmergencyFailoverWaiting,
            EventReason::FailoverExecuted,
        ]
    );
}

/// If the loss report names no site, the holder of the revoked lease is taken as the source, which determines whose
/// acknowledgements count. spec: X-ACK-01
#[test]
fn the_lease_names_the_primary_that_the_loss_did_not_name() {
    let mut scene = EmergencyFixture::new();
    let lost = PrimaryLost {
        source: None,
        source_server_uuid: None,
        ..loss(IAD, EmergencyCause::PrimaryUnreachable, LeaseSight::Renewed)
    };
    scene.deliver(loss_input(500, lost));
    scene.deliver(Input::Stopped(WriterStopped {
        revoked: LeaseRevoked {
            holder: Some(HolderIdentity::new(site(IAD), server(IAD))),
            ..revocation()
        },
        proof: StopProof::LeaseReleased,
    }));
    let run = scene.run();
    assert_eq!(
        (run.source_site.clone(), run.source_server_uuid),
        (Some(site(IAD)), Some(server(IAD)))
    );
}

/// If the new primary is lost before it is published, the emergency failover ends and the next loss report starts
/// another. spec: X-NOW-01
#[test]
fn a_loss_while_publishing_is_not_kept_waiting() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    let of = |name| loss(name, EmergencyCause::PrimaryUnreachable, LeaseSight::Lapsed);
    assert!(!should_report_loss(&scene.group, &of(IAD)) && should_report_loss(&scene.group, &of(PDX)));
    scene.deliver(loss_input(501, of(IAD)));
    assert_eq!(scene.phase(), EmergencyPhase::Publishing, "an old word");
    scene.deliver(loss_input(502, of(PDX)));
    assert_eq!(scene.outcome(), EmergencyOutcome::Promoted);
    scene.deliver(loss_input(503, of(PDX)));
    let source = scene.run().source_site.clone();
    assert_eq!((scene.phase(), source), (EmergencyPhase::Revoking, Some(site(PDX))));
}

/// X-LEASE-01: in 20,000 random input sequences, a promotion command is derived only under the run's own claim and from
/// a record that proves the old writer has stopped.
#[test]
fn nothing_is_promoted_without_proof() {
    let inputs = every_input();
    let mut promotions = 0;
    for seed in 0..20_000 {
        let mut dice = TestRng::from_seed(seed);
        let mut scene = EmergencyFixture::new();
        let mut proven = false;
        for _ in 0..dice.next_below(24) {
            scene.now += i64::try_from(dice.next_below(3)).unwrap();
            let input = inputs[dice.next_below(inputs.len())].clone();
            let phase = |scene: &EmergencyFixture| scene.group.status.emergency.as_ref().map(|run| run.phase);
            let waits = matches!(
                phase(&scene),
                Some(EmergencyPhase::Revoking | EmergencyPhase::WaitingForLease)
            );
            proven |= waits && matches!(input, Input::Stopped(_));
            let _ = scene.input(input);
            proven &= phase(&scene) != Some(EmergencyPhase::Revoking);
            for command in commands(&scene.group) {
                let about = RunRef::of_emergency(&scene.group).unwrap();
                if matches!(command, Command::PromoteCandidate(_) | Command::DrainRelay(_)) {
                    promotions += 1;
                    assert!(proven, "seed {seed}: {:?}", scene.run());
                    assert!(scene.run().lease.as_ref().unwrap().proof.is_some());
                    check_claimed(&scene.group, &about).unwrap();
                }
            }
        }
    }
    assert!(promotions > 1000, "{promotions}: the walks reach what they are about");
}

/// Recovery is replay: in each phase, a reread record yields the same commands, and a tick changes nothing.
#[test]
fn a_restart_gives_the_same_commands() {
    for phase in EmergencyPhase::ALL {
        let scene = EmergencyFixture::at_phase(*phase);
        let again: Group = Group {
            status: serde_json::from_value(serde_json::to_value(&scene.group.status).unwrap()).unwrap(),
            ..scene.group.clone()
        };
        assert_eq!(commands(&again), commands(&scene.group), "{phase}");
        let mut ticked = EmergencyFixture::at_phase(*phase);
        let _ = ticked.input(Input::Tick);
        assert_eq!(ticked.group, scene.group, "{phase}");
    }
}

/// Each phase accepts an input or rejects it with the phase's name, without panicking, and every write increments the
/// revision by one.
#[test]
fn every_input_meets_every_phase() {
    for phase in EmergencyPhase::ALL {
        for input in every_input() {
            let mut scene = EmergencyFixture::at_phase(*phase);
            let (before, name) = (scene.run().clone(), input.name());
            match scene.input(input) {
                Ok(()) if scene.run().run_id == before.run_id && *scene.run() != before => {
                    assert_eq!(scene.run().revision, before.revision.next(), "{phase} {name}");
                }
                Ok(()) => {}
                Err(illegal) => assert_eq!(illegal.phase, Some(*phase), "{name}"),
            }
        }
    }
}

/// X-BUS-01: a loss report redelivered after its emergency failover ended starts no second run, but a report with a new
/// ID does.
#[test]
fn a_repeated_loss_begins_nothing() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Ended);
    let ended = scene.run().clone();
    scene.deliver(lost());
    assert_eq!(*scene.run(), ended);
    scene.deliver(loss_input(
        501,
        loss(IAD, EmergencyCause::PrimaryUnreachable, LeaseSight::Released),
    ));
    assert_ne!(scene.run().run_id, ended.run_id);
    assert_eq!(scene.phase(), EmergencyPhase::Revoking);
}

/// PF-HLD-01, PF-CLM-02: a hold blocks an emergency failover and is reported, and the failover starts automatically
/// once the hold is gone.
#[test]
fn a_hold_is_waited_for_and_the_emergency_starts_when_it_goes() {
    let mut scene = EmergencyFixture::new();
    set_hold(&mut scene.group);
    scene.deliver(lost());
    scene.deliver(lost());
    assert_eq!(scene.run().wait_reason, Some(EmergencyWaitReason::AutomationHeld));
    assert_eq!(scene.run().epoch, Epoch::default(), "it owns nothing");
    assert_eq!(scene.events(), [EventReason::EmergencyFailoverWaiting], "told once");
    scene.group.status.planned_failover_hold = None;
    scene.deliver(lost());
    assert_eq!(scene.phase(), EmergencyPhase::Revoking);
}

/// If the primary returns before anything was changed, the emergency failover ends as `NotNeeded`.
#[test]
fn a_primary_that_is_back_ends_an_emergency_that_has_changed_nothing() {
    for phase in [EmergencyPhase::Detected, EmergencyPhase::Revoking] {
        let mut scene = EmergencyFixture::at_phase(phase);
        scene.deliver(Input::PrimaryRecovered(PrimaryBack { site: site(IAD) }));
        assert_eq!(scene.outcome(), EmergencyOutcome::NotNeeded);
        scene.group.status.planned_failover_hold = None;
        assert_eq!(claim::holder(&scene.group), Claim::Free);
    }
}

/// PF-TOP-01, X-NOW-01: the cooldown blocks an emergency failover only while the lost primary may still accept writes.
/// It does not apply if the lease expired or was released, or the primary was seen gone or read-only, so a real outage
/// never waits five minutes.
#[test]
fn the_cooldown_holds_only_while_the_lost_primary_may_live() {
    use EmergencyCause::{NoWriter, PrimaryGone, PrimaryUnreachable};
    for (cause, lease, waits) in [
        (PrimaryUnreachable, LeaseSight::Unknown, true),
        (PrimaryUnreachable, LeaseSight::Renewed, true),
        (PrimaryUnreachable, LeaseSight::None, true),
        (PrimaryUnreachable, LeaseSight::Lapsed, false),
        (PrimaryUnreachable, LeaseSight::Released, false),
        (PrimaryGone, LeaseSight::Unknown, false),
        (NoWriter, LeaseSight::Unknown, false),
    ] {
        let mut scene = EmergencyFixture::new();
        groups::record_failover(&mut scene.group, IAD, -100);
        scene.deliver(loss_input(500, loss(IAD, cause, lease)));
        let waiting = scene.run().wait_reason == Some(EmergencyWaitReason::CooldownActive);
        assert_eq!(waiting, waits, "{cause} {lease:?}");
        scene.now = 200;
        if waits {
            scene.deliver(loss_input(500, loss(IAD, cause, lease)));
        }
        assert_eq!(scene.phase(), EmergencyPhase::Revoking, "{cause} {lease:?}");
    }
}

/// SB-04: without a write lease, a lost primary is left to an administrator. It is replaced without proof only if the
/// lease is disabled and an annotation opts in, which exists to demonstrate why the lease is needed.
#[test]
fn only_a_group_that_asks_for_it_does_without_proof() {
    let mut group = EmergencyFixture::new().group;
    let loss = |lease| loss(IAD, EmergencyCause::PrimaryUnreachable, lease);
    for (enabled, says_so, expected) in [(false, false, false), (false, true, true)] {
        group.spec.write_lease.enabled = enabled;
        group.annotations.clear();
        if says_so {
            let key = EMERGENCY_WITHOUT_LEASE.to_owned();
            group.annotations.insert(key, "true".to_owned());
        }
        assert_eq!(
            can_handle_loss(&group, &loss(LeaseSight::None)),
            expected,
            "{enabled} {says_so}"
        );
        assert!(can_handle_loss(&group, &loss(LeaseSight::Lapsed)));
    }
    // If the lease is enabled but missing, the run is recorded but takes no claim, regardless of the annotation.
    group.spec.write_lease.enabled = true;
    let input = bloodraven_failover::emergency::Input::PrimaryLost {
        run_id: bloodraven_types::RunId::UNKNOWN,
        lost: loss(LeaseSight::None),
    };
    let verdict = bloodraven_failover::emergency::step(&group, input, "2026-01-01T00:00:00Z".parse().unwrap()).unwrap();
    let bloodraven_failover::Verdict::Write(bloodraven_failover::Step {
        write: bloodraven_failover::Write::Status(status),
        ..
    }) = verdict
    else {
        panic!("{verdict:?}")
    };
    let run = status.emergency.unwrap();
    assert_eq!(
        (run.phase, run.wait_reason),
        (EmergencyPhase::Detected, Some(EmergencyWaitReason::LeaseUnreachable))
    );
}

/// A relay log that cannot be applied is reported once, with the transactions at risk, and retried after the next
/// survey.
#[test]
fn a_relay_log_that_cannot_be_applied_is_named_and_tried_again() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::DrainingRelay);
    for _ in 0..3 {
        scene.deliver(not_drained());
        assert_eq!(
            scene.phase(),
            EmergencyPhase::Surveying,
            "another candidate may be there by then"
        );
        assert_eq!(scene.run().wait_reason, Some(EmergencyWaitReason::RelayNotApplied));
        assert!(
            scene
                .run()
                .wait_detail
                .as_ref()
                .unwrap()
                .contains(&gtids(IAD, "91-100"))
        );
        scene.deliver(surveyed(&gtids(IAD, "1-90")));
        assert_eq!(scene.phase(), EmergencyPhase::DrainingRelay);
    }
    let waits = scene
        .events()
        .into_iter()
        .filter(|reason| *reason == EventReason::EmergencyFailoverWaiting);
    assert_eq!(waits.count(), 2, "the lease and the relay log");
    scene.deliver(drained());
    assert_eq!(scene.run().wait_reason, None);
}

/// An administrator can choose another promotable site while the target is still applying its backlog; choosing a
/// non-promotable site does not restart the survey.
#[test]
fn another_site_is_chosen_while_the_target_applies() {
    for (reason, phase) in [
        (Unpromotable::LessPreferred, EmergencyPhase::Surveying),
        (Unpromotable::Silent, EmergencyPhase::DrainingRelay),
    ] {
        let mut scene = EmergencyFixture::at_phase(EmergencyPhase::DrainingRelay);
        let run_id = scene.run().run_id;
        let run = scene.group.status.emergency.as_mut().unwrap();
        let mut other = run.candidates[0].clone();
        (other.name, other.reason) = (site("sea"), Some(reason));
        run.candidates.push(other);
        let choice = format!("{run_id}:site=sea");
        scene.group.annotations.insert(EMERGENCY_CHOICE.to_owned(), choice);
        scene.deliver(Input::Tick);
        assert_eq!(scene.phase(), phase, "{reason}");
    }
}

/// If a promoted site is lost before confirmation, its own lease is revoked before another site is chosen; a lease that
/// another controller wrote is also revoked again.
#[test]
fn a_lost_target_is_the_next_primary_to_be_lost() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    scene.deliver(not_promoted(EmergencyWaitReason::TargetUnreachable, true));
    assert_eq!(scene.phase(), EmergencyPhase::Revoking);
    assert_eq!(scene.run().source_site, Some(site(PDX)));
    assert_eq!(scene.run().cause, EmergencyCause::PromotedSiteLost);
    assert!(
        scene.run().lease.is_none(),
        "what was proven of the first one counts no more"
    );

    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    scene.deliver(not_promoted(EmergencyWaitReason::LeaseNotGranted, false));
    assert_eq!(scene.phase(), EmergencyPhase::Revoking);
    assert_eq!(scene.run().source_site, Some(site(IAD)));
    assert!(scene.run().lease.is_none());
}

/// A promoted site that turns out to be writable after the promoter lost contact is recorded and published, so that
/// later decisions do not use the previous failover record. spec: PF-TOP-01
#[test]
fn a_promoted_site_that_is_back_is_recorded() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    scene.deliver(not_promoted(EmergencyWaitReason::TargetUnreachable, true));
    scene.deliver(Input::PrimaryRecovered(PrimaryBack { site: site(PDX) }));
    assert_eq!(scene.phase(), EmergencyPhase::Publishing);
    let record = scene.group.status.last_failover.clone().unwrap();
    assert_eq!((record.target, record.promotion_gtid_executed), (site(PDX), None));
    assert_eq!(claim::holder(&scene.group), Claim::Free);
    scene.deliver(published());
    assert_eq!(scene.outcome(), EmergencyOutcome::Promoted);
}

/// A failover record that names a removed site does not block a later emergency failover. spec: X-NOW-01
#[test]
fn a_record_of_a_site_that_left_is_no_obstacle() {
    let mut scene = EmergencyFixture::new();
    scene.group.status.last_failover = Some(FailoverRecord {
        time: at(0),
        target: site("gone"),
        promotion_gtid_executed: None,
    });
    scene.deliver(lost());
    assert_eq!(scene.phase(), EmergencyPhase::Revoking);
}

/// B11: with diverged histories, a site is promoted only by an administrator's choice that names this run.
#[test]
fn diverged_histories_need_an_administrator() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Surveying);
    let own = format!("{},{}:1-3", gtids(IAD, "1-100"), server(PDX));
    let parted = Input::Surveyed(Surveyed {
        sites: vec![
            servers::surveyed(IAD, &gtids(IAD, "1-105"), ""),
            servers::surveyed(PDX, &own, ""),
        ],
    });
    scene.deliver(parted.clone());
    assert_eq!(
        scene.run().wait_reason,
        Some(EmergencyWaitReason::IncomparableCandidates)
    );
    let detail = scene.run().wait_detail.clone().unwrap();
    assert!(
        detail.contains(&format!("only \"pdx\" has 3 transactions ({}:1-3)", server(PDX))),
        "{detail}"
    );
    assert!(
        detail.contains(&format!("only \"iad\" has 5 transactions ({})", gtids(IAD, "101-105"))),
        "{detail}"
    );
    let choice = |run: RunId| Some((EMERGENCY_CHOICE.to_owned(), format!("{run}:site=pdx")));
    scene.group.annotations.extend(choice(RunId::new(Uuid::from_u128(1))));
    scene.deliver(parted.clone());
    assert_eq!(scene.phase(), EmergencyPhase::Surveying);
    let own_run = scene.run().run_id;
    scene.group.annotations.extend(choice(own_run));
    scene.deliver(parted);
    assert_eq!(scene.run().target_site, Some(site(PDX)));
    assert_eq!(scene.run().left_behind, Some(gtids(IAD, "101-105")));
    assert!(scene.events().contains(&EventReason::DataLossDetected));
}

/// If another controller takes the claim, the emergency failover ends without further commands and leaves that claim in
/// place.
#[test]
fn another_claim_ends_the_emergency() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    let claim = scene.group.status.claim.as_mut().unwrap();
    claim.epoch = claim.epoch.next();
    claim.holder = Some("another-program".to_owned());
    assert!(commands(&scene.group).is_empty());
    let about = RunRef::of_emergency(&scene.group).unwrap();
    check_claimed(&scene.group, &about).unwrap_err();
    scene.deliver(Input::Tick);
    assert_eq!(scene.outcome(), EmergencyOutcome::Superseded);
    assert_eq!(
        scene.group.status.claim.as_ref().unwrap().holder.as_deref(),
        Some("another-program")
    );
}

/// Role labels that could not be updated are reported in the final message. spec: PF-PUB-02
#[test]
fn labels_that_are_left_are_named_at_the_end() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    let Input::Published(mut published) = published() else {
        panic!("not published")
    };
    published.label_error = Some("pods of \"pdx\": 403".to_owned());
    scene.deliver(Input::Published(published));
    assert_eq!(scene.outcome(), EmergencyOutcome::Promoted);
    assert_eq!(
        scene.run().message,
        "promoted \"pdx\"; the role labels have not been updated yet: pods of \"pdx\": 403"
    );
}

/// If no controller publishes the new primary, the run times out and ends with a warning.
#[test]
fn an_unpublished_emergency_ends_with_a_warning() {
    let mut scene = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    scene.now += 20;
    scene.deliver(Input::Tick);
    let result = scene.run().result.clone().unwrap();
    assert_eq!(result.outcome, EmergencyOutcome::Promoted);
    assert_eq!(result.warnings, [bloodraven_types::Warning::DNSUpdateFailed]);
}
