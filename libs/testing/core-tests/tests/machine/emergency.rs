//! The emergency failover state machine: step order, waits, crash recovery, and no promotion without proof.

use std::assert_matches;

use bloodraven_failover::emergency::{Input, can_handle_loss, commands, should_report_loss};
use bloodraven_group::ownership::claim::{self, Claim, check_claimed_emergency as check_claimed};
use bloodraven_group::run::step::{Step, Verdict, Write};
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

use crate::kit::emergency::{
    EmergencyFixture, drained, every_input, loss, loss_input, lost, not_drained, not_promoted, promoted, published,
    revocation, revoked, set_hold, stopped, surveyed,
};
use crate::kit::rng::TestRng;
use crate::kit::{IAD, PDX, at, groups, gtids, server, servers, site};

/// PF-TOP-01: the steps are claim, revocation, proof, choice, relay log, promotion, record and publication, with
/// Events; the write that releases the claim also records the failover's time, target and watermark.
#[test]
fn an_emergency_failover_runs_its_steps_in_order() {
    let mut fixture = EmergencyFixture::new();
    let before = fixture.group.epoch();
    fixture.deliver(lost());
    assert_eq!(fixture.phase(), EmergencyPhase::Revoking);
    assert_eq!(fixture.run().epoch, before.next());
    assert_matches!(
        claim::holder(&fixture.group),
        Claim::Other {
            kind: ClaimKind::Emergency,
            ..
        }
    );
    assert_matches!(fixture.command(), Command::EndLease(_));
    fixture.deliver(revoked());
    assert_eq!(fixture.run().wait_reason, Some(EmergencyWaitReason::LeaseNotEnded));
    fixture.now = 11;
    fixture.deliver(stopped(StopProof::LeaseEnded {
        waited: ConfigDuration::seconds(10),
    }));
    assert_eq!(fixture.run().wait_reason, None);
    let Command::SurveyCandidates(survey) = fixture.command() else {
        panic!("{:?}", fixture.command())
    };
    assert_eq!((survey.lease_epoch, survey.stopped), (LeaseEpoch::new(9), false));
    fixture.deliver(surveyed(&gtids(IAD, "1-90")));
    let Command::DrainRelay(drain) = fixture.command() else {
        panic!("{:?}", fixture.command())
    };
    assert_eq!(drain.gtid_set, gtids(IAD, "1-100"));
    fixture.deliver(drained());
    assert_eq!(fixture.run().promotion.as_ref().unwrap().state, StepState::Intended);
    assert_matches!(fixture.command(), Command::PromoteCandidate(_));
    fixture.now = 12;
    fixture.deliver(promoted());
    let record = fixture.group.status.last_failover.clone().unwrap();
    assert_eq!((record.time, record.target), (at(12), site(PDX)));
    assert_eq!(record.promotion_gtid_executed, Some(gtids(IAD, "1-100")));
    assert_eq!(fixture.group.status.topology_generation, 1);
    assert_eq!(claim::holder(&fixture.group), Claim::Free);
    assert_matches!(fixture.command(), Command::PublishEmergency(_));
    fixture.deliver(published());
    assert_eq!(fixture.outcome(), EmergencyOutcome::Promoted);
    assert!(commands(&fixture.group).is_empty());
    assert_eq!(
        fixture.events(),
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
fn the_source_defaults_to_the_lease_holder() {
    let mut fixture = EmergencyFixture::new();
    let lost = PrimaryLost {
        source: None,
        source_server_uuid: None,
        ..loss(IAD, EmergencyCause::PrimaryUnreachable, LeaseSight::Renewed)
    };
    fixture.deliver(loss_input(500, lost));
    fixture.deliver(Input::Stopped(WriterStopped {
        revoked: LeaseRevoked {
            holder: Some(HolderIdentity::new(site(IAD), server(IAD))),
            ..revocation()
        },
        proof: StopProof::LeaseReleased,
    }));
    let run = fixture.run();
    assert_eq!(
        (run.source_site.clone(), run.source_server_uuid),
        (Some(site(IAD)), Some(server(IAD)))
    );
}

/// If the new primary is lost before it is published, the emergency failover ends and the next loss report starts
/// another. spec: X-NOW-01
#[test]
fn a_loss_while_publishing_ends_the_run() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    let of = |name| loss(name, EmergencyCause::PrimaryUnreachable, LeaseSight::Lapsed);
    assert!(!should_report_loss(&fixture.group, &of(IAD)) && should_report_loss(&fixture.group, &of(PDX)));
    fixture.deliver(loss_input(501, of(IAD)));
    assert_eq!(fixture.phase(), EmergencyPhase::Publishing, "an old word");
    fixture.deliver(loss_input(502, of(PDX)));
    assert_eq!(fixture.outcome(), EmergencyOutcome::Promoted);
    fixture.deliver(loss_input(503, of(PDX)));
    let source = fixture.run().source_site.clone();
    assert_eq!((fixture.phase(), source), (EmergencyPhase::Revoking, Some(site(PDX))));
}

/// X-LEASE-01: in 20,000 random input sequences, a promotion command is derived only under the run's own claim and from
/// a record that proves the old writer has stopped.
#[test]
fn nothing_is_promoted_without_proof() {
    let inputs = every_input();
    let mut promotions = 0;
    for seed in 0..20_000 {
        let mut rng = TestRng::from_seed(seed);
        let mut fixture = EmergencyFixture::new();
        let mut proven = false;
        for _ in 0..rng.next_below(24) {
            fixture.now += i64::try_from(rng.next_below(3)).unwrap();
            let input = inputs[rng.next_below(inputs.len())].clone();
            let phase = |fixture: &EmergencyFixture| fixture.group.status.emergency.as_ref().map(|run| run.phase);
            let waits = matches!(
                phase(&fixture),
                Some(EmergencyPhase::Revoking | EmergencyPhase::WaitingForLease)
            );
            proven |= waits && matches!(input, Input::Stopped(_));
            let _ = fixture.input(input);
            proven &= phase(&fixture) != Some(EmergencyPhase::Revoking);
            for command in commands(&fixture.group) {
                let about = RunRef::of_emergency(&fixture.group).unwrap();
                if matches!(command, Command::PromoteCandidate(_) | Command::DrainRelay(_)) {
                    promotions += 1;
                    assert!(proven, "seed {seed}: {:?}", fixture.run());
                    assert!(fixture.run().lease.as_ref().unwrap().proof.is_some());
                    check_claimed(&fixture.group, &about).unwrap();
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
        let fixture = EmergencyFixture::at_phase(*phase);
        let again: Group = fixture
            .group
            .with_status(serde_json::from_value(serde_json::to_value(&fixture.group.status).unwrap()).unwrap());
        assert_eq!(commands(&again), commands(&fixture.group), "{phase}");
        let mut ticked = EmergencyFixture::at_phase(*phase);
        let _ = ticked.input(Input::Tick);
        assert_eq!(ticked.group, fixture.group, "{phase}");
    }
}

/// Each phase accepts an input or rejects it with the phase's name, without panicking, and every write increments the
/// revision by one.
#[test]
fn every_phase_handles_every_input() {
    for phase in EmergencyPhase::ALL {
        for input in every_input() {
            let mut fixture = EmergencyFixture::at_phase(*phase);
            let (before, name) = (fixture.run().clone(), input.name());
            match fixture.input(input) {
                Ok(()) if fixture.run().run_id == before.run_id && *fixture.run() != before => {
                    assert_eq!(fixture.run().revision, before.revision.next(), "{phase} {name}");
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
fn a_redelivered_loss_starts_no_run() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Ended);
    let ended = fixture.run().clone();
    fixture.deliver(lost());
    assert_eq!(*fixture.run(), ended);
    fixture.deliver(loss_input(
        501,
        loss(IAD, EmergencyCause::PrimaryUnreachable, LeaseSight::Released),
    ));
    assert_ne!(fixture.run().run_id, ended.run_id);
    assert_eq!(fixture.phase(), EmergencyPhase::Revoking);
}

/// PF-HLD-01, PF-CLM-02: a hold blocks an emergency failover and is reported, and the failover starts automatically
/// once the hold is gone.
#[test]
fn a_hold_blocks_the_failover_until_it_is_cleared() {
    let mut fixture = EmergencyFixture::new();
    set_hold(&mut fixture.group);
    fixture.deliver(lost());
    fixture.deliver(lost());
    assert_eq!(fixture.run().wait_reason, Some(EmergencyWaitReason::AutomationHeld));
    assert_eq!(fixture.run().epoch, Epoch::default(), "it owns nothing");
    assert_eq!(
        fixture.events(),
        [EventReason::EmergencyFailoverWaiting],
        "reported once"
    );
    fixture.group.status.planned_failover_hold = None;
    fixture.deliver(lost());
    assert_eq!(fixture.phase(), EmergencyPhase::Revoking);
}

/// A promotion that waits after it may have opened its target says so in its next command, which a promoter takes for a new one.
#[test]
fn a_repeated_promotion_remembers_that_its_target_may_be_writable() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    let may_be_writable = |fixture: &EmergencyFixture| matches!(fixture.command(), Command::PromoteCandidate(command) if command.may_be_writable);
    assert!(!may_be_writable(&fixture));
    fixture.deliver(not_promoted(EmergencyWaitReason::LeaseNotGranted, true));
    assert!(may_be_writable(&fixture));
}

/// If the primary returns before anything was changed, the emergency failover ends as `NotNeeded`.
#[test]
fn a_primary_that_returns_before_any_change_ends_the_run() {
    for phase in [EmergencyPhase::Detected, EmergencyPhase::Revoking] {
        let mut fixture = EmergencyFixture::at_phase(phase);
        fixture.deliver(Input::PrimaryRecovered(PrimaryBack { site: site(IAD) }));
        assert_eq!(fixture.outcome(), EmergencyOutcome::NotNeeded);
        fixture.group.status.planned_failover_hold = None;
        assert_eq!(claim::holder(&fixture.group), Claim::Free);
    }
}

/// PF-TOP-01, X-NOW-01: the cooldown blocks an emergency failover only while the lost primary may still accept writes.
/// It does not apply if the lease expired or was released, or the primary was seen gone or read-only, so a real outage
/// never waits five minutes.
#[test]
fn the_cooldown_applies_only_while_the_lost_primary_may_be_writable() {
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
        let mut fixture = EmergencyFixture::new();
        groups::record_failover(&mut fixture.group, IAD, -100);
        fixture.deliver(loss_input(500, loss(IAD, cause, lease)));
        let waiting = fixture.run().wait_reason == Some(EmergencyWaitReason::CooldownActive);
        assert_eq!(waiting, waits, "{cause} {lease:?}");
        fixture.now = 200;
        if waits {
            fixture.deliver(loss_input(500, loss(IAD, cause, lease)));
        }
        assert_eq!(fixture.phase(), EmergencyPhase::Revoking, "{cause} {lease:?}");
    }
}

/// SB-04: without a write lease, a lost primary is left to an administrator. It is replaced without proof only if the
/// lease is disabled and an annotation opts in, which exists to demonstrate why the lease is needed.
#[test]
fn promotion_without_proof_requires_opting_in() {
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
    let Verdict::Write(Step {
        write: Write::Status(status),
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
fn a_relay_log_that_cannot_be_applied_is_reported_and_retried() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::DrainingRelay);
    for _ in 0..3 {
        fixture.deliver(not_drained());
        assert_eq!(
            fixture.phase(),
            EmergencyPhase::Surveying,
            "another candidate may be there by then"
        );
        assert_eq!(fixture.run().wait_reason, Some(EmergencyWaitReason::RelayNotApplied));
        assert!(
            fixture
                .run()
                .wait_detail
                .as_ref()
                .unwrap()
                .contains(&gtids(IAD, "91-100"))
        );
        fixture.deliver(surveyed(&gtids(IAD, "1-90")));
        assert_eq!(fixture.phase(), EmergencyPhase::DrainingRelay);
    }
    let waits = fixture
        .events()
        .into_iter()
        .filter(|reason| *reason == EventReason::EmergencyFailoverWaiting);
    assert_eq!(waits.count(), 2, "the lease and the relay log");
    fixture.deliver(drained());
    assert_eq!(fixture.run().wait_reason, None);
}

/// An administrator can choose another promotable site while the target is still applying its backlog; choosing a
/// non-promotable site does not restart the survey.
#[test]
fn another_site_is_chosen_while_the_target_applies() {
    for (reason, phase) in [
        (Unpromotable::LessPreferred, EmergencyPhase::Surveying),
        (Unpromotable::Silent, EmergencyPhase::DrainingRelay),
    ] {
        let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::DrainingRelay);
        let run_id = fixture.run().run_id;
        let run = fixture.group.status.emergency.as_mut().unwrap();
        let mut other = run.candidates[0].clone();
        (other.name, other.reason) = (site("sea"), Some(reason));
        run.candidates.push(other);
        let choice = format!("{run_id}:site=sea");
        fixture.group.annotations.insert(EMERGENCY_CHOICE.to_owned(), choice);
        fixture.deliver(Input::Tick);
        assert_eq!(fixture.phase(), phase, "{reason}");
    }
}

/// If a promoted site is lost before confirmation, its own lease is revoked before another site is chosen; a lease that
/// another controller wrote is also revoked again.
#[test]
fn a_lost_target_has_its_lease_revoked() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    fixture.deliver(not_promoted(EmergencyWaitReason::TargetUnreachable, true));
    assert_eq!(fixture.phase(), EmergencyPhase::Revoking);
    assert_eq!(fixture.run().source_site, Some(site(PDX)));
    assert_eq!(fixture.run().cause, EmergencyCause::PromotedSiteLost);
    assert!(
        fixture.run().lease.is_none(),
        "what was proven of the first one counts no more"
    );

    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    fixture.deliver(not_promoted(EmergencyWaitReason::LeaseNotGranted, false));
    assert_eq!(fixture.phase(), EmergencyPhase::Revoking);
    assert_eq!(fixture.run().source_site, Some(site(IAD)));
    assert!(fixture.run().lease.is_none());
}

/// A promoted site that turns out to be writable after the promoter lost contact is recorded and published, so that
/// later decisions do not use the previous failover record. spec: PF-TOP-01
#[test]
fn a_promoted_site_that_returns_is_recorded() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    fixture.deliver(not_promoted(EmergencyWaitReason::TargetUnreachable, true));
    fixture.deliver(Input::PrimaryRecovered(PrimaryBack { site: site(PDX) }));
    assert_eq!(fixture.phase(), EmergencyPhase::Publishing);
    let record = fixture.group.status.last_failover.clone().unwrap();
    assert_eq!((record.target, record.promotion_gtid_executed), (site(PDX), None));
    assert_eq!(claim::holder(&fixture.group), Claim::Free);
    fixture.deliver(published());
    assert_eq!(fixture.outcome(), EmergencyOutcome::Promoted);
}

/// A failover record that names a removed site does not block a later emergency failover. spec: X-NOW-01
#[test]
fn a_record_of_a_removed_site_does_not_block() {
    let mut fixture = EmergencyFixture::new();
    fixture.group.status.last_failover = Some(FailoverRecord {
        time: at(0),
        target: site("gone"),
        promotion_gtid_executed: None,
        last_replica_session: None,
    });
    fixture.deliver(lost());
    assert_eq!(fixture.phase(), EmergencyPhase::Revoking);
}

/// B11: with diverged histories, a site is promoted only by an administrator's choice that names this run.
#[test]
fn diverged_histories_need_an_administrator() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Surveying);
    let own = format!("{},{}:1-3", gtids(IAD, "1-100"), server(PDX));
    let diverged = Input::Surveyed(Surveyed {
        sites: vec![
            servers::surveyed(IAD, &gtids(IAD, "1-105"), ""),
            servers::surveyed(PDX, &own, ""),
        ],
    });
    fixture.deliver(diverged.clone());
    assert_eq!(
        fixture.run().wait_reason,
        Some(EmergencyWaitReason::IncomparableCandidates)
    );
    let detail = fixture.run().wait_detail.clone().unwrap();
    assert!(
        detail.contains(&format!("only \"pdx\" has 3 transactions ({}:1-3)", server(PDX))),
        "{detail}"
    );
    assert!(
        detail.contains(&format!("only \"iad\" has 5 transactions ({})", gtids(IAD, "101-105"))),
        "{detail}"
    );
    let choice = |run: RunId| Some((EMERGENCY_CHOICE.to_owned(), format!("{run}:site=pdx")));
    fixture.group.annotations.extend(choice(RunId::new(Uuid::from_u128(1))));
    fixture.deliver(diverged.clone());
    assert_eq!(fixture.phase(), EmergencyPhase::Surveying);
    let own_run = fixture.run().run_id;
    fixture.group.annotations.extend(choice(own_run));
    fixture.deliver(diverged);
    assert_eq!(fixture.run().target_site, Some(site(PDX)));
    assert_eq!(fixture.run().left_behind, Some(gtids(IAD, "101-105")));
    assert!(fixture.events().contains(&EventReason::DataLossDetected));
}

/// If another controller takes the claim, the emergency failover ends without further commands and leaves that claim in
/// place.
#[test]
fn another_claim_ends_the_emergency_failover() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    let claim = fixture.group.status.claim.as_mut().unwrap();
    claim.epoch = claim.epoch.next();
    claim.holder = Some("another-program".to_owned());
    assert!(commands(&fixture.group).is_empty());
    let about = RunRef::of_emergency(&fixture.group).unwrap();
    check_claimed(&fixture.group, &about).unwrap_err();
    fixture.deliver(Input::Tick);
    assert_eq!(fixture.outcome(), EmergencyOutcome::Superseded);
    assert_eq!(
        fixture.group.status.claim.as_ref().unwrap().holder.as_deref(),
        Some("another-program")
    );
}

/// Role labels that could not be updated are reported in the final message. spec: PF-PUB-02
#[test]
fn failed_label_updates_are_reported_at_the_end() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    let Input::Published(mut published) = published() else {
        panic!("not published")
    };
    published.label_error = Some("pods of \"pdx\": 403".to_owned());
    fixture.deliver(Input::Published(published));
    assert_eq!(fixture.outcome(), EmergencyOutcome::Promoted);
    assert_eq!(
        fixture.run().message,
        "promoted \"pdx\"; the role labels have not been updated yet: pods of \"pdx\": 403"
    );
}

/// If no controller publishes the new primary, the run times out and ends with a warning.
#[test]
fn an_unpublished_emergency_failover_ends_with_a_warning() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    fixture.now += 20;
    fixture.deliver(Input::Tick);
    let result = fixture.run().result.clone().unwrap();
    assert_eq!(result.outcome, EmergencyOutcome::Promoted);
    assert_eq!(result.warnings, [bloodraven_types::Warning::DNSUpdateFailed]);
}
