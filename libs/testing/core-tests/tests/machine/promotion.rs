//! The promotion, its record and its publication.

use bloodraven_group::history;
use bloodraven_group::ownership::claim;
use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::Effect;
use bloodraven_types::annotation::{CONFIRMED, LAST_FAILOVER, LAST_FAILOVER_TARGET, LAST_FAILOVER_WATERMARK};
use bloodraven_types::fact::PromotionReach::{MayBeWritable, NothingWritten, Writable};
use bloodraven_types::fact::{Fact, PromotionFailed};
use bloodraven_types::group::DnsSpec;
use bloodraven_types::{Command, EventReason, Outcome, Phase, Reason, StepState, Warning};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, server, site};

/// The final steps happen in order (record, publish, release the claim, `Publishing`, `Succeeded`), and once the
/// promotion is recorded it is never commanded again. spec: PF-PUB-01, PF-CLM-06, PF-PRO-06
#[test]
fn the_final_steps_run_in_order() {
    let mut world = World::at_phase(Phase::Promoting);
    let run_id = world.run().run_id;
    let follows = world.apply_first_write(world.input_of(facts::promoted_at(9))).unwrap();
    assert_eq!(world.group.annotation(LAST_FAILOVER), Some(at(9).to_string().as_str()));
    assert_eq!(world.group.annotation(LAST_FAILOVER_TARGET), Some(PDX));
    assert_eq!(
        world.group.annotation(LAST_FAILOVER_WATERMARK),
        Some(facts::fenced_set().as_str())
    );
    assert_eq!(
        promotion_stage(&world.group, world.run()),
        PromotionStage::Recorded { at: at(9) }
    );
    assert_eq!(claim::holder(&world.group), claim::Claim::Planned { run_id });
    let Command::Publish(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!((command.target, command.source), (site(PDX), site(IAD)));
    let writes = world.writes;
    assert_eq!(world.apply_first_write(follows.unwrap()).unwrap(), None);
    assert_eq!(world.writes, writes, "recorded once");

    world.advance_clock(2);
    let follows = world.apply_first_write(world.input_of(facts::published_dns(Some(StepState::Applied))));
    let confirmed = format!("{run_id}:since={}", at(9).to_compact_string());
    assert_eq!(world.group.annotation(CONFIRMED), Some(confirmed.as_str()));
    assert_eq!(claim::holder(&world.group), claim::Claim::Free);
    let released = Effect::Released {
        why: "promotionConfirmed",
    };
    assert_eq!(world.effects.iter().filter(|effect| **effect == released).count(), 1);
    assert_eq!(world.phase(), Phase::Promoting);

    let follows = world.apply_first_write(follows.unwrap().unwrap()).unwrap();
    assert_eq!(world.phase(), Phase::Publishing);
    let promotion = world.run().promotion.as_ref().unwrap();
    assert_eq!(
        (promotion.state, promotion.confirmation_time),
        (StepState::Confirmed, Some(at(9)))
    );
    assert_eq!(world.run().dns.as_ref().unwrap().state, StepState::Applied);
    assert!(world.group.status.last_failover.is_none());
    assert_eq!(world.commands(), []);

    world.input(follows.unwrap()).unwrap();
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
    assert_eq!(world.run().message, "promoted \"pdx\"");
    let record = world.group.status.last_failover.as_ref().unwrap();
    assert_eq!((record.time, record.target.clone()), (at(9), site(PDX)));
    assert_eq!(record.promotion_gtid_executed, Some(facts::fenced_set()));
    assert_eq!(
        world.group.annotation(CONFIRMED),
        None,
        "the run's own annotations are tidied"
    );
    assert_eq!(world.count_events(EventReason::PlannedFailoverSucceeded), 1);
    let duration = std::time::Duration::from_secs(2);
    assert!(world.effects.contains(&Effect::Ended {
        target: site(PDX),
        outcome: Outcome::Succeeded,
        duration: Some(duration),
    }));
}

/// A failed DNS update is recorded with its error as a warning on a successful run; a group without DNS gets no DNS
/// status. spec: PF-PUB-01, PF-PUB-02, PF-OBS-04
#[test]
fn a_failed_dns_update_is_a_warning() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted());
    world.deliver(facts::published_dns(Some(StepState::Failed)));
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
    assert_eq!(world.warnings(), [Warning::DNSUpdateFailed]);
    assert_eq!(World::at_phase(Phase::Succeeded).run().dns, None);
    let dns = world.run().dns.as_ref().unwrap();
    assert_eq!(dns.state, StepState::Failed);
    assert_eq!(dns.last_error.as_deref(), Some("the zone answers 503"));
    assert_eq!(world.count_events(EventReason::PlannedFailoverDNSUpdateFailed), 1);
    assert!(
        world
            .last_event_message(EventReason::PlannedFailoverSucceeded)
            .contains("DNSUpdateFailed")
    );
}

/// Role labels that could not be updated are reported in the final record and Event, because clients may still be
/// routed to the source. spec: PF-PUB-01, PF-PUB-02
#[test]
fn failed_label_updates_are_reported_at_the_end() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted());
    world.deliver(facts::published_with_change(|published| {
        published.label_error = Some("pods of \"pdx\": 403".to_owned());
    }));
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
    let message = "promoted \"pdx\"; the role labels have not been updated yet: pods of \"pdx\": 403";
    assert_eq!(world.run().message, message);
    assert_eq!(world.last_event_message(EventReason::PlannedFailoverSucceeded), message);
}

/// A peer that is unreachable at the confirmation produces a warning on a successful run. spec: PF-ADM-13
#[test]
fn a_peer_unresponsive_at_the_confirmation_is_a_warning() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted_with_change(|promotion| {
        promotion.unreachable_peers = vec![site(AMS)]
    }));
    assert_eq!(
        world.run().promotion.as_ref().unwrap().warnings,
        [Warning::UnreachablePeers]
    );
    world.deliver(facts::published());
    assert_eq!(world.warnings(), [Warning::UnreachablePeers]);
    assert!(
        world
            .last_event_message(EventReason::PlannedFailoverSucceeded)
            .contains("UnreachablePeers")
    );
}

/// A failover record is never dated before the promotion intent and never replaces a newer record. spec: PF-PUB-03
#[test]
fn the_failover_record_never_moves_back() {
    let mut world = World::orders();
    world.annotate(PDX);
    world.advance_clock(20);
    world.deliver_all([
        facts::granted(),
        facts::fenced(),
        facts::drained(),
        facts::caught_up(),
        facts::promoted_at(3),
    ]);
    assert_eq!(world.group.annotation(LAST_FAILOVER), Some(at(20).to_string().as_str()));

    let mut world = World::at_phase(Phase::Publishing);
    groups::record_failover(&mut world.group, FRA, 30);
    world.tick();
    assert_eq!(world.ending().0, Outcome::Succeeded);
    assert_eq!(world.group.status.last_failover.as_ref().unwrap().target, site(FRA));
    let mut world = World::at_phase(Phase::Publishing);
    groups::annotate_failover(&mut world.group, &at(30).to_string(), FRA);
    world.tick();
    assert_eq!(world.group.status.last_failover, None);
}

/// A failover in the same second as the previous one is recorded as the later of the two. spec: PF-PUB-03
#[test]
fn two_failovers_in_a_second_are_distinguished() {
    let mut world = World::at_phase(Phase::Promoting);
    groups::record_failover(&mut world.group, IAD, 9);
    let baseline = history::baseline(&world.group).unwrap();
    world.run_mut().claim_baseline = Some(baseline);
    world.deliver(facts::promoted_at(9));
    assert_eq!(world.group.annotation(LAST_FAILOVER), Some(at(10).to_string().as_str()));
    world.deliver(facts::published());
    assert_eq!(world.phase(), Phase::Succeeded);
    assert_eq!(world.group.status.last_failover.as_ref().unwrap().target, site(PDX));
}

/// After a possible write to the target, an unobservable result is `PromotedUnconfirmed` and an unexplainable one
/// causes a hold, each with a documented reason. spec: PF-PRO-03, PF-PRO-04, PF-PRO-08, PF-PRO-09, PF-OBS-01
#[test]
fn after_a_possible_write_nothing_is_guessed() {
    use Outcome::{ManualRecoveryRequired, PromotedUnconfirmed};
    use Reason::*;
    let pairs = [
        (TargetLost, PromotedUnconfirmed, TargetLost),
        (SourceLost, PromotedUnconfirmed, SourceLost),
        (PeerUnreadable, PromotedUnconfirmed, PeerUnreadable),
        (PromotionUnconfirmed, PromotedUnconfirmed, PromotionUnconfirmed),
        (TargetNotPromotable, PromotedUnconfirmed, PromotionUnconfirmed),
        (ForeignWritable, ManualRecoveryRequired, ForeignWritable),
        (SourceUnfenced, ManualRecoveryRequired, ForeignWritable),
        (ExecuteFailed, ManualRecoveryRequired, ExecuteFailed),
        (DivergentTarget, ManualRecoveryRequired, ExecuteFailed),
        (TargetChanged, ManualRecoveryRequired, ExecuteFailed),
        (AuthorityChanged, ManualRecoveryRequired, AuthorityChanged),
    ];
    for reached in [MayBeWritable, Writable] {
        for (fact, outcome, reason) in pairs {
            let mut world = World::at_phase(Phase::Promoting);
            world.deliver(facts::promotion_failed(fact, reached));
            assert_eq!(world.ending(), (outcome, Some(reason)), "{fact}");
            assert_eq!(
                world.group.status.planned_failover_hold.is_some(),
                outcome == ManualRecoveryRequired
            );
            assert!(world.group.status.last_failover.is_none(), "no cooldown begins");
            assert!(world.group.annotation(LAST_FAILOVER).is_none());
        }
    }
}

/// A promotion reported by a server other than the intended one requires manual recovery. spec: PF-PRO-09
#[test]
fn a_promotion_of_another_server_causes_a_hold() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted_with_change(|promotion| {
        promotion.target_server_uuid = server("other")
    }));
    assert_eq!(world.ending().0, Outcome::ManualRecoveryRequired);
    assert_eq!(world.group.annotation(LAST_FAILOVER), None);
}

/// If the promoter does not report within two minutes plus a grace period, the promotion is unconfirmed, not assumed to
/// have failed. spec: PF-PRO-08
#[test]
fn an_unresponsive_promoter_may_have_written() {
    let mut world = World::at_phase(Phase::Promoting);
    world.tick_after(132);
    assert_eq!(world.phase(), Phase::Promoting);
    world.tick_after(1);
    world.assert_ended(Outcome::PromotedUnconfirmed, Reason::PromotionUnconfirmed);
    assert_eq!(
        world.count_events(EventReason::PlannedFailoverPromotionConfirmationFailed),
        1
    );
    assert_eq!(world.count_events(EventReason::PlannedFailoverFailed), 1);
}

/// Once the promotion is recorded, neither another attempt's failure nor a deadline undoes it. spec: PF-CLM-06
#[test]
fn a_recorded_promotion_is_final() {
    for reached in [NothingWritten, MayBeWritable] {
        let mut world = World::at_phase(Phase::Promoting);
        world.deliver(facts::promoted());
        world.deliver(facts::promotion_failed(Reason::ForeignWritable, reached));
        world.tick_after(5000);
        assert_eq!(world.ending().0, Outcome::Succeeded);
    }
}

/// With all publishers down, the claim is released 45 s after the confirmation, with a DNS warning, so that it cannot
/// block a failover from the new primary. spec: X-NOW-01, PF-PUB-02
#[test]
fn the_claim_is_released_if_publication_times_out() {
    let mut world = World::at_phase(Phase::Promoting);
    let hostname = "orders.example.org".to_owned();
    world.group.spec.dns = Some(DnsSpec {
        hostname,
        ttl: 60,
        rfc2136: None,
    });
    let run_id = world.run().run_id;
    world.deliver(facts::promoted());
    world.tick_after(40);
    assert_eq!(claim::holder(&world.group), claim::Claim::Planned { run_id });
    world.tick_after(15);
    assert_eq!(claim::holder(&world.group), claim::Claim::Free);
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
    assert_eq!(world.warnings(), [Warning::DNSUpdateFailed]);
}

/// A run that released its claim but lost the following status write still succeeds without a publisher.
/// spec: PF-DUR-05
#[test]
fn a_run_that_released_its_claim_ends_without_a_publisher() {
    let mut world = World::at_phase(Phase::Promoting);
    world.apply_first_write(world.input_of(facts::promoted())).unwrap();
    world.apply_first_write(world.input_of(facts::published())).unwrap();
    assert_eq!(claim::holder(&world.group), claim::Claim::Free);
    assert_eq!(world.run().phase, Phase::Promoting);
    world.tick_after(60);
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
}

/// A publication report for an unrecorded promotion is ignored.
#[test]
fn an_unrecorded_promotion_is_not_published() {
    let mut world = World::at_phase(Phase::Promoting);
    let before = world.group.clone();
    world.deliver(facts::published());
    assert_eq!(world.group, before);
}

/// The hold lists the ambiguous sites that the failing step reported. spec: PF-HLD-01
#[test]
fn the_hold_lists_the_ambiguous_sites() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(Fact::PromotionFailed(PromotionFailed {
        reason: Reason::ForeignWritable,
        detail: "another site answers writable: fra".to_owned(),
        reached: MayBeWritable,
        ambiguous_sites: vec![site(FRA), site(PDX)],
    }));
    let hold = world.hold();
    assert_eq!(hold.ambiguous_sites, [site(IAD), site(PDX), site(FRA)]);
}

/// A fenced set over the annotation's size limit is recorded without a watermark, and the record is still recognized as
/// the run's own. spec: PF-PUB-01 report: B07
#[test]
fn a_huge_fenced_set_is_recorded_without_a_watermark() {
    let huge = (0..6000)
        .map(|number| format!(":{}", 2 * number + 1_000_000))
        .collect::<String>();
    let huge = format!("{}{huge}", server(IAD));
    assert!(huge.len() > history::MAX_WATERMARK_BYTES / 2);
    let huge = format!("{huge},{}", huge.replace(":1", ":21"));
    assert!(huge.len() > history::MAX_WATERMARK_BYTES);
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fenced_with(&huge));
    world.deliver(facts::drained());
    world.deliver(facts::caught_up_with(&huge));
    world.deliver(facts::promoted());
    assert_eq!(world.group.annotation(LAST_FAILOVER_TARGET), Some(PDX));
    assert_eq!(world.group.annotation(LAST_FAILOVER_WATERMARK), None);
    assert_eq!(
        promotion_stage(&world.group, world.run()),
        PromotionStage::Recorded { at: at(9) }
    );
    world.deliver(facts::published());
    let record = world.group.status.last_failover.as_ref().unwrap();
    assert_eq!(record.promotion_gtid_executed.as_ref(), Some(&huge));
}
