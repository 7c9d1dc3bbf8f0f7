//! The rollback, decision by decision: restore the target, then make the source writable or report why not.

use bloodraven_group::run::step::{CatchUpFact, FenceFact, Input, PromotionFact};
use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::server::{Replica, Server};
use bloodraven_sim::{Fault, Kind, World};
use bloodraven_types::Outcome::{self, ManualRecoveryRequired, RolledBack, SourceLeftFenced};
use bloodraven_types::Reason::{
    self, AuthorityChanged, DivergentTarget, ExecuteFailed, ForeignWritable, LagTimeout, PeerUnreadable,
    PromotionAborted, SourceLost, SourceUnfenced, TargetChanged, TargetLost, TargetNotPromotable,
};
use bloodraven_types::fact::{PromotionFailed, PromotionReach, StepFailed};
use bloodraven_types::{Phase, SiteName, Warning};

use crate::common::{
    InjectFault, assert_took, commit_on_target, make_source_writable, make_unresponsive, replace_source,
    replace_target, run_to_completion, timed, world_in_phase,
};

const NO_CHANNEL: Warning = Warning::TargetReplicationNotRestored;
const NOT_OURS: Warning = Warning::FenceNotAttributable;
const REPLACED: Warning = Warning::SourceReplaced;

fn step_failed(reason: Reason) -> StepFailed {
    StepFailed {
        reason,
        detail: "as the test wants it".to_owned(),
        sent: false,
    }
}

/// A run that rolls back from the lag wait, before any promotion intent.
pub(crate) fn rollback_from_lag_wait(reason: Reason) -> World {
    let world = world_in_phase(Phase::WaitingForLag);
    world.feed(Input::CatchUp(CatchUpFact::Failed(step_failed(reason))));
    world
}

/// A run that rolls back from the gate, after the promoter removed the target's channel but before any write.
pub(crate) fn rollback_from_gate(reason: Reason) -> World {
    let world = world_in_phase(Phase::Promoting);
    world.state().change(TARGET, |server| server.channels.clear());
    world.feed(Input::Promotion(PromotionFact::Failed(PromotionFailed {
        reason,
        detail: "as the test wants it".to_owned(),
        reached: PromotionReach::NothingWritten,
        ambiguous_sites: Vec::new(),
    })));
    world
}

/// Asserts that the rollback ends with `end` and `warnings`, sends `to_target` to the target, and touches neither a
/// peer nor a source that must stay fenced.
#[track_caller]
fn assert_ends(world: &World, outcome: Outcome, reason: Reason, warnings: &[Warning], to_target: &[Kind]) {
    let writable = is_writable(world, SOURCE);
    let result = run_to_completion(world);
    assert_eq!((result.outcome, result.reason.unwrap()), (outcome, reason));
    assert_eq!(result.warnings, warnings);
    let journal = world.journal();
    assert_eq!(journal.role_changes(TARGET), to_target);
    let opened = outcome == RolledBack && !writable;
    assert_eq!(
        journal.role_changes(SOURCE),
        vec![Kind::OpenForWrites; usize::from(opened)]
    );
    assert_eq!(is_writable(world, SOURCE), opened || writable);
    for site in [PEER, READER] {
        assert!(journal.role_changes(site).is_empty(), "{site}");
    }
}

fn is_writable(world: &World, site: &str) -> bool {
    world.state().server(site).unwrap().accepts_writes()
}

fn clear_target_super_read_only(world: &World) {
    world.state().change(TARGET, |server| server.super_read_only = false);
}

fn make_target_writable(world: &World) {
    world.state().change(TARGET, Server::open);
}

/// Makes every attempt to fence the target fail.
fn refuse_to_fence(world: &World) {
    world.inject_faults(TARGET, Some(Kind::SetSuperReadOnly), 0, u32::MAX, Fault::Refuse(1205));
}

/// A rollback makes the source writable and verifies it. The target is untouched if no promotion was intended;
/// otherwise its channel to the verified source is restored and started first. A diverged but read-only target does not
/// keep the source fenced. spec: PF-RBK-02, PF-RBK-07, PF-RBK-09, PF-LAG-02; report: B29
#[test]
fn a_rollback_makes_the_source_writable() {
    let made_again = &[Kind::ChangeSource, Kind::StartReplica];
    type Start = fn(Reason) -> World;
    let cases: [(Start, InjectFault, Reason, &[Kind]); 6] = [
        (rollback_from_lag_wait, |_| {}, LagTimeout, &[]),
        (rollback_from_gate, |_| {}, PromotionAborted, made_again),
        (rollback_from_gate, |_| {}, PeerUnreadable, made_again),
        (rollback_from_gate, |_| {}, TargetNotPromotable, made_again),
        (rollback_from_gate, commit_on_target, DivergentTarget, made_again),
        (
            rollback_from_gate,
            restore_stopped_channel,
            PromotionAborted,
            &[Kind::StartReplica],
        ),
    ];
    for (back, fault, reason, to_target) in cases {
        let world = back(reason);
        fault(&world);
        assert_ends(&world, RolledBack, reason, &[], to_target);
        let target = world.state().server(TARGET).unwrap().clone();
        let runs = |channel: &Replica| channel.io_started && channel.sql_started;
        assert!(target.super_read_only && target.channels.iter().any(runs), "{reason}");
        assert_eq!(world.violations(), Vec::<String>::new(), "{reason}");
    }
}

fn restore_stopped_channel(world: &World) {
    let channels = world.state().server(PEER).unwrap().channels.clone();
    world.state().change(TARGET, |server| {
        server.channels = channels;
        server.channels.iter_mut().for_each(Replica::stop);
    });
}

/// Decision 1: a writable target with transactions outside the fenced set cannot be explained and causes a hold.
/// spec: PF-RBK-02
#[test]
fn a_writable_target_with_errant_transactions_causes_a_hold() {
    let world = rollback_from_gate(PromotionAborted);
    make_target_writable(&world);
    commit_on_target(&world);
    assert_ends(&world, ManualRecoveryRequired, ExecuteFailed, &[], &[]);
    assert!(world.group().status.planned_failover_hold.is_some());
}

/// Decision 2: an already writable source is not unfenced, and a target at `super_read_only=OFF` is fenced first. A
/// target that cannot be fenced or read produces warnings, but no hold, and gets no channel. spec: PF-RBK-03
#[test]
fn a_writable_source_is_not_unfenced() {
    let world = rollback_from_gate(SourceUnfenced);
    make_source_writable(&world);
    clear_target_super_read_only(&world);
    let set_back = [Kind::SetSuperReadOnly, Kind::ChangeSource, Kind::StartReplica];
    assert_ends(&world, RolledBack, SourceUnfenced, &[], &set_back);

    let faults: [InjectFault; 2] = [refuse_to_fence, |world| make_unresponsive(world, TARGET)];
    for fault in faults {
        let world = rollback_from_gate(SourceUnfenced);
        make_source_writable(&world);
        clear_target_super_read_only(&world);
        fault(&world);
        let result = run_to_completion(&world);
        assert_eq!((result.outcome, result.reason), (RolledBack, Some(SourceUnfenced)));
        assert_eq!(result.warnings, [NO_CHANNEL, Warning::TargetSuperReadOnlyNotRestored]);
        assert!(world.group().status.planned_failover_hold.is_none());
        assert!(!world.journal().role_changes(TARGET).contains(&Kind::ChangeSource));
    }
}

/// Decision 2: a writable target beside a writable source causes a hold, but a writable site that the run never touched
/// does not. spec: PF-RBK-04, PF-RBK-09
#[test]
fn two_writers_cause_a_hold() {
    let world = rollback_from_gate(SourceUnfenced);
    make_source_writable(&world);
    make_target_writable(&world);
    assert_ends(&world, ManualRecoveryRequired, ForeignWritable, &[], &[]);
    let hold = world.group().status.planned_failover_hold.unwrap();
    assert_eq!(hold.ambiguous_sites, [SiteName::new(SOURCE), SiteName::new(TARGET)]);

    let world = rollback_from_lag_wait(SourceUnfenced);
    make_source_writable(&world);
    world.state().change(PEER, Server::open);
    assert_ends(&world, RolledBack, SourceUnfenced, &[], &[]);
}

/// Decision 3: any other writable site keeps the source fenced and is not fenced itself, while a merely unresponsive
/// site does not block the rollback. A stopped target channel is reported, whoever stopped it.
/// spec: PF-RBK-02, PF-RBK-05, PF-OBS-01, PF-OBS-02
#[test]
fn a_writable_site_keeps_the_source_fenced() {
    for site in [PEER, READER, TARGET] {
        let world = rollback_from_lag_wait(LagTimeout);
        world.state().change(site, Server::open);
        assert_ends(&world, SourceLeftFenced, ForeignWritable, &[], &[]);
        assert_eq!(world.violations(), Vec::<String>::new());

        let world = rollback_from_lag_wait(LagTimeout);
        make_unresponsive(&world, site);
        assert_ends(&world, RolledBack, LagTimeout, &[], &[]);
    }
    let world = rollback_from_gate(PromotionAborted);
    make_target_writable(&world);
    assert_ends(&world, SourceLeftFenced, ForeignWritable, &[NO_CHANNEL], &[]);

    let world = rollback_from_lag_wait(LagTimeout);
    let stop = |server: &mut Server| server.channels.iter_mut().for_each(Replica::stop);
    world.state().change(TARGET, stop);
    world.state().change(PEER, Server::open);
    assert_ends(&world, SourceLeftFenced, ForeignWritable, &[NO_CHANNEL], &[]);
}

/// A source that lost its last commits in a crash stays fenced while another site has them, because new transactions
/// would reuse their GTIDs. spec: PF-RBK-02
#[test]
fn a_source_that_lost_commits_stays_fenced() {
    let world = rollback_from_lag_wait(LagTimeout);
    world
        .state()
        .change(PEER, |server| server.preload(uuid_of(SOURCE), 1000));
    let result = run_to_completion(&world);
    assert_eq!(result.outcome, SourceLeftFenced);
    assert!(!is_writable(&world, SOURCE));
    assert!(world.journal().role_changes(SOURCE).is_empty());
}

/// Decision 4: a lost source is probed once and left fenced unless it responds as writable; in a rollback for any other
/// reason, an unresponsive source is retried. spec: PF-LOS-01, PF-RBK-02
#[test]
fn a_lost_source_is_left_fenced_immediately() {
    let world = rollback_from_lag_wait(SourceLost);
    make_unresponsive(&world, SOURCE);
    let ((), took) = timed(&world, || assert_ends(&world, SourceLeftFenced, SourceLost, &[], &[]));
    assert_took(took, 0.0..=6.0, "one probe");

    let world = rollback_from_lag_wait(SourceLost);
    make_source_writable(&world);
    assert_ends(&world, RolledBack, SourceLost, &[], &[]);

    let world = rollback_from_lag_wait(LagTimeout);
    world.inject_faults(SOURCE, None, 0, 2, Fault::Unreachable);
    assert_ends(&world, RolledBack, LagTimeout, &[], &[]);
}

/// Decision 5: a fence that is not provably the run's, because authority changed first or the server was replaced, is
/// never lifted. The target is not pointed at a replaced source, and if that source is writable the run ends as
/// `RolledBack` with a warning. spec: PF-RBK-06, PF-RBK-07, PF-RBK-08, PF-FEN-05
#[test]
fn a_foreign_fence_is_never_lifted() {
    let world = world_in_phase(Phase::Fencing);
    world.state().change(SOURCE, Server::fence);
    world.feed(Input::Fence(FenceFact::Failed(step_failed(AuthorityChanged))));
    assert_ends(&world, SourceLeftFenced, AuthorityChanged, &[NOT_OURS], &[]);

    let world = rollback_from_lag_wait(LagTimeout);
    replace_source(&world);
    assert_ends(&world, SourceLeftFenced, LagTimeout, &[NOT_OURS, REPLACED], &[]);

    let world = rollback_from_gate(AuthorityChanged);
    replace_source(&world);
    assert_ends(
        &world,
        SourceLeftFenced,
        AuthorityChanged,
        &[NO_CHANNEL, NOT_OURS, REPLACED],
        &[],
    );

    let world = rollback_from_gate(AuthorityChanged);
    replace_source(&world);
    make_source_writable(&world);
    assert_ends(&world, RolledBack, AuthorityChanged, &[NO_CHANNEL, REPLACED], &[]);
}

/// Decision 6: a target at `super_read_only=OFF` is fenced before the source is made writable; if either statement
/// keeps failing, the source is left fenced at the 30-second deadline. spec: PF-RBK-01, PF-RBK-02; report: B21, B22
#[test]
fn a_rollback_times_out_after_thirty_seconds() {
    let world = rollback_from_gate(PromotionAborted);
    clear_target_super_read_only(&world);
    let set_back = [Kind::SetSuperReadOnly, Kind::ChangeSource, Kind::StartReplica];
    assert_ends(&world, RolledBack, PromotionAborted, &[], &set_back);
    assert_eq!(world.violations(), Vec::<String>::new());

    let shut = rollback_from_gate(PromotionAborted);
    clear_target_super_read_only(&shut);
    refuse_to_fence(&shut);
    let fenced = rollback_from_lag_wait(LagTimeout);
    fenced.inject_faults(SOURCE, Some(Kind::OpenForWrites), 0, u32::MAX, Fault::Refuse(1205));
    for (world, reason) in [(shut, PromotionAborted), (fenced, LagTimeout)] {
        let (result, took) = timed(&world, || run_to_completion(&world));
        assert_eq!((result.outcome, result.reason), (SourceLeftFenced, Some(reason)));
        assert_eq!(result.warnings.contains(&NO_CHANNEL), reason == PromotionAborted);
        assert_took(took, 28.0..=31.0, "until the deadline");
        assert_eq!(world.violations(), Vec::<String>::new());
    }
}

/// A target that was replaced, or stays unresponsive for its loss window, is left alone and the source is unfenced,
/// because nothing was written to the target. An unfence whose response was lost is still recognized as this process's
/// own. spec: PF-RBK-02, PF-RBK-03, PF-LOS-02, PF-PRO-10
#[test]
fn a_lost_target_does_not_keep_the_source_fenced() {
    let cases: [(InjectFault, Reason); 3] = [
        (replace_target, TargetChanged),
        (|world| make_unresponsive(world, TARGET), TargetLost),
        (lose_unfence_response, TargetLost),
    ];
    for (fault, reason) in cases {
        let world = rollback_from_gate(reason);
        fault(&world);
        assert_ends(&world, RolledBack, reason, &[NO_CHANNEL], &[]);
    }
}

/// If the target's channel cannot be restored, the record shows its last observed state: fenced and not replicating.
/// spec: PF-RBK-03
#[test]
fn a_target_is_reported_as_last_read() {
    let world = rollback_from_gate(PromotionAborted);
    world.inject_faults(TARGET, Some(Kind::ChangeSource), 0, u32::MAX, Fault::Refuse(1205));
    run_to_completion(&world);
    let group = world.group();
    let rollback = group.run().and_then(|run| run.rollback.as_ref());
    let target = rollback.and_then(|rollback| rollback.target.as_ref()).unwrap();
    assert!(target.super_read_only && !target.replicating, "{target:?}");
}

fn lose_unfence_response(world: &World) {
    make_unresponsive(world, TARGET);
    world.inject_fault(SOURCE, Kind::OpenForWrites, Fault::Killed { applied: true });
}
