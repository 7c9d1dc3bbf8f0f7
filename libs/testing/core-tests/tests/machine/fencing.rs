//! Taking the claim, fencing and draining.

use bloodraven_types::annotation::LAST_FAILOVER;
use bloodraven_types::fact::{Drained, Fact};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Command, EventReason, Outcome, Phase, Reason, StepState, Warning};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, gtids, server, site};

/// One write takes the claim and records the fence intent, and the fence command derived from that record names the
/// server. spec: PF-FEN-01, PF-CLM-01, PF-DUR-01
#[test]
fn one_write_takes_the_claim_and_announces_the_fence() {
    let mut world = World::orders();
    groups::record_failover(&mut world.group, IAD, -5000);
    world.annotate(PDX);
    let (writes, revision) = (world.writes, world.run().revision);
    world.advance_clock(4);
    world.deliver(facts::granted());
    assert_eq!(world.writes, writes + 1);
    let run = world.run();
    assert_eq!(run.revision, revision.next());
    assert_eq!(run.phase, Phase::Fencing);
    assert_eq!(run.source_site, Some(site(IAD)));
    assert_eq!(run.claim_time, Some(at(4)));
    let baseline = run.claim_baseline.as_ref().unwrap();
    assert_eq!(
        (baseline.time, baseline.target.clone()),
        (Some(at(-5000)), Some(site(IAD)))
    );
    let fence = run.fence.as_ref().unwrap();
    assert_eq!(fence.state, StepState::Intended);
    assert_eq!(fence.intent_time, at(4));
    assert_eq!(fence.source_server_uuid, server(IAD));
    assert_eq!((fence.apply_time, fence.gtid_set.as_deref()), (None, None));
    assert_eq!(run.admission.wait_reason, None);
    assert_eq!(run.admission.deadline_time, Some(at(120)));
    let claim = world.group.status.claim.as_ref().unwrap();
    assert_eq!((claim.epoch.get(), claim.kind), (1, Some(ClaimKind::PlannedFailover)));
    assert_eq!(claim.holder, Some(run.run_id.to_string()));
    let Command::Fence(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!((command.source, command.target), (site(IAD), site(PDX)));
    assert_eq!(command.source_server_uuid, server(IAD));
    assert_eq!(command.deadline, at(34));
    let granted = world.last_event_message(EventReason::PlannedFailoverClaimGranted);
    for name in [&world.run().run_id.to_string(), IAD, PDX] {
        assert!(granted.contains(name), "{granted}");
    }
}

/// The fenced GTID set is recorded before any command that depends on it is issued. spec: PF-FEN-04, PF-DRN-01
#[test]
fn the_fenced_set_is_recorded_before_it_is_used() {
    let mut world = World::at_phase(Phase::Fencing);
    world.advance_clock(2);
    world.deliver(facts::fenced());
    let fence = world.run().fence.as_ref().unwrap();
    assert_eq!(fence.state, StepState::Applied);
    assert_eq!(fence.apply_time, Some(at(1)));
    assert_eq!(fence.gtid_set, Some(facts::fenced_set()));
    assert_eq!(world.phase(), Phase::Draining);
    assert_eq!(world.run().drain.as_ref().unwrap().start_time, at(2));
    assert_eq!(world.count_events(EventReason::PlannedFailoverDrainStarted), 1);
    let commands = world.commands();
    let [Command::Drain(command), Command::AwaitCatchUp(catch_up)] = commands.as_slice() else {
        panic!("{commands:?}")
    };
    assert_eq!(command.deadline, at(32));
    assert_eq!(command.source_server_uuid, server(IAD));
    assert_eq!(catch_up.gtid_set, facts::fenced_set());
}

/// An empty fenced set is valid: a target with an empty set has caught up, and one with any transaction has diverged.
/// spec: PF-FEN-04, PF-LAG-02 report: B06
#[test]
fn an_empty_fenced_set_is_valid() {
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fenced_with(""));
    world.deliver(facts::drained());
    assert_eq!(world.run().fence.as_ref().unwrap().gtid_set.as_deref(), Some(""));
    let mut diverged = world.clone();
    world.deliver(facts::caught_up_with(""));
    assert_eq!(world.phase(), Phase::Promoting);
    diverged.deliver(facts::caught_up_with(&gtids(PDX, "1")));
    assert_eq!(diverged.rollback_reason(), Reason::DivergentTarget);
}

/// A fence reported by a server other than the intended one does not count as the run's fence. spec: PF-FEN-05
#[test]
fn a_fence_of_another_server_does_not_count() {
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fenced_with_change(|fence| {
        fence.source_server_uuid = server("other")
    }));
    assert_eq!(world.rollback_reason(), Reason::AuthorityChanged);
    assert_eq!(world.run().fence.as_ref().unwrap().state, StepState::Intended);
}

/// A source found replaced or read-only before the fence rolls the run back, and the run may not make that source
/// writable. spec: PF-FEN-05, PF-RBK-06
#[test]
fn another_failover_before_the_fence_leaves_the_source_alone() {
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fence_failed(Reason::AuthorityChanged));
    assert_eq!(world.phase(), Phase::RollingBack);
    let command = world.unfence_command();
    assert!(!command.attributable);
    assert_eq!(command.target_server_uuid, None);
}

/// The fence times out 30 seconds after its intent, plus a short grace period for the fencer to report. spec: PF-FEN-03
#[test]
fn a_fence_that_is_not_proven_fails() {
    let mut world = World::at_phase(Phase::Fencing);
    world.tick_after(32);
    assert_eq!(world.phase(), Phase::Fencing);
    world.tick_after(1);
    assert_eq!(world.rollback_reason(), Reason::FenceFailed);
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fence_failed(Reason::FenceFailed));
    assert_eq!(world.rollback_reason(), Reason::FenceFailed);
    let command = world.unfence_command();
    assert!(command.attributable, "its own fence may have been applied");
    assert_eq!(command.gtid_set, None);
}

/// The drain completes whether or not connections remain and records their count; an unreadable count is left unset and
/// reported. spec: PF-DRN-01, PF-DRN-02
#[test]
fn the_drain_completes_even_if_sessions_remain() {
    let ways = [
        (Some(0), None, "apply the fenced GTID set"),
        (Some(4), None, "4 connections remain on \"iad\""),
        (
            None,
            Some("no privilege"),
            "the connections remaining on \"iad\" are unknown (no privilege)",
        ),
    ];
    for (remaining_connections, error, message) in ways {
        let mut world = World::at_phase(Phase::Draining);
        world.advance_clock(8);
        world.deliver(Fact::Drained(Drained {
            remaining_connections,
            killed: 2,
            error: error.map(str::to_owned),
            protected_sessions: Vec::new(),
        }));
        assert_eq!(world.phase(), Phase::WaitingForLag);
        let drain = world.run().drain.as_ref().unwrap();
        assert_eq!(drain.completion_time, Some(at(8)));
        assert_eq!(drain.remaining_connections, remaining_connections);
        assert!(world.run().message.contains(message), "{}", world.run().message);
    }
}

/// If the fencer never reports, the run proceeds after the drain timeout plus the time needed to detect a lost source.
/// spec: PF-DRN-02, PF-LOS-01
#[test]
fn an_unreported_drain_does_not_block_the_run() {
    let mut world = World::at_phase(Phase::Draining);
    world.tick_after(42);
    assert_eq!(world.phase(), Phase::Draining);
    world.tick_after(1);
    assert_eq!(world.phase(), Phase::WaitingForLag);
    assert_eq!(world.run().drain.as_ref().unwrap().remaining_connections, None);
    assert!(world.run().message.contains("are unknown"));
}

/// Peers that were unreachable at the grant or right after the fence produce a warning in every outcome.
/// spec: PF-ADM-13
#[test]
fn unresponsive_peers_are_a_warning_in_every_outcome() {
    let mut fenced = World::at_phase(Phase::Fencing);
    fenced.deliver(facts::fenced_with_change(|fence| {
        fence.unreachable_peers = vec![site(FRA)]
    }));
    let mut granted = World::at_phase(Phase::Admitting);
    granted.deliver(facts::granted_with_change(|grant| {
        grant.unreachable_readers = vec![site(AMS)]
    }));
    granted.deliver(facts::fenced());
    for begin in [fenced, granted] {
        let mut drained = begin.clone();
        drained.deliver(facts::drained());
        let mut promoting = drained.clone();
        promoting.deliver(facts::caught_up());

        let mut succeeded = promoting.clone();
        succeeded.deliver_all([facts::promoted(), facts::published()]);
        let mut rolled_back = begin.clone();
        rolled_back.deliver_all([facts::drain_failed(Reason::SourceUnfenced), facts::unfenced()]);
        let mut left_fenced = begin.clone();
        left_fenced.deliver(facts::drain_failed(Reason::SourceLost));
        left_fenced.tick_after(60);
        let mut removed = drained.clone();
        removed.drop_site(IAD);
        removed.tick();
        let mut unconfirmed = promoting.clone();
        unconfirmed.tick_after(600);
        let mut held = promoting.clone();
        groups::annotate_failover(&mut held.group, &at(5).to_string(), FRA);
        held.tick();
        let outcomes = [
            (succeeded, Outcome::Succeeded),
            (rolled_back, Outcome::RolledBack),
            (left_fenced, Outcome::SourceLeftFenced),
            (removed, Outcome::SourceLeftFenced),
            (unconfirmed, Outcome::PromotedUnconfirmed),
            (held, Outcome::ManualRecoveryRequired),
        ];
        for (world, outcome) in outcomes {
            assert_eq!(world.ending().0, outcome);
            assert_eq!(world.warnings(), [Warning::UnreachablePeers], "{outcome}");
        }
    }
}

/// A failover record that is unreadable when the claim is taken rejects the run, because there is no baseline.
/// spec: PF-ADM-02
#[test]
fn no_claim_is_taken_on_an_unreadable_baseline() {
    let mut world = World::at_phase(Phase::Admitting);
    world
        .group
        .annotations
        .insert(LAST_FAILOVER.to_owned(), "junk".to_owned());
    world.deliver(facts::granted());
    world.assert_ended(Outcome::NotStarted, Reason::InvalidFailoverState);
}
