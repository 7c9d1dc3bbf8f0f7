//! Who may change roles, as determined from one read of the object.

use std::assert_matches;

use bloodraven_group::ownership::claim::{self, Claim, NotLive, check_claimed, check_live, holder};
use bloodraven_types::annotation::CONFIRMED;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{Epoch, Group, ObjectUid, Phase, Reason, Revision, RunId, RunRef};
use uuid::Uuid;

use crate::kit::{FRA, IAD, PDX, World, at, facts, groups};

/// A run holds the claim from `Fencing` until the promotion is confirmed or the run ends, and not while it waits for
/// admission. spec: PF-CLM-01, PF-CLM-03
#[test]
fn a_run_owns_the_claim_from_the_fence_to_the_confirmation() {
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        let run_id = world.run().run_id;
        let expected = match phase {
            Phase::Fencing
            | Phase::Draining
            | Phase::WaitingForLag
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::Promoting
            | Phase::RollingBack => Claim::Planned { run_id },
            Phase::Admitting | Phase::Deferred | Phase::Publishing | Phase::Succeeded | Phase::Failed => Claim::Free,
        };
        assert_eq!(holder(&world.group), expected, "{phase}");
    }
    assert_eq!(holder(&groups::orders()), Claim::Free);
}

/// The confirmed annotation frees the claim even in `Promoting`, unless it names another run or cannot be parsed.
/// spec: PF-CLM-06
#[test]
fn the_confirmed_annotation_frees_the_claim() {
    let mut world = World::at_phase(Phase::Promoting);
    let run_id = world.run().run_id;
    let mut annotated = |value: String| {
        world.group.annotations.insert(CONFIRMED.to_owned(), value);
        holder(&world.group)
    };
    let since = at(9).to_compact_string();
    let other = Uuid::from_u128(77);
    assert_eq!(annotated(format!("{other}:since={since}")), Claim::Planned { run_id });
    assert_eq!(annotated(format!("{run_id}:since=lately")), Claim::Planned { run_id });
    assert_eq!(annotated(format!("{run_id}:since={since}")), Claim::Free);
    assert_eq!(claim::confirmed_at(&world.group, run_id), Some(at(9)));
}

/// A released run that never wrote `Publishing` completes without the claim, even after a later failover replaced its
/// record. spec: PF-CLM-06
#[test]
fn a_released_run_publishes_without_the_claim() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted());
    world.apply_first_write(world.input_of(facts::published())).unwrap();
    assert_eq!(world.phase(), Phase::Promoting);
    let emergency = groups::other_claim(ClaimKind::Emergency);
    world.group.status.claim = Some(emergency.clone());
    groups::annotate_failover(&mut world.group, &at(20).to_string(), FRA);
    world.tick_after(20);
    assert_eq!(world.phase(), Phase::Promoting);
    world.deliver(facts::published());
    assert_eq!(world.phase(), Phase::Succeeded);
    assert_eq!(world.run().promotion.as_ref().unwrap().confirmation_time, Some(at(9)));
    assert_eq!(
        world.group.status.claim,
        Some(emergency),
        "the claim is the emergency's by now"
    );
}

/// Removing the source or target from the spec ends the run on the next input, without a command, as `SourceLeftFenced`
/// or `PromotedUnconfirmed`. spec: PF-CLM-07
#[test]
fn a_removed_site_ends_the_run_immediately() {
    use bloodraven_types::Outcome::{PromotedUnconfirmed, SourceLeftFenced};
    for phase in Phase::ALL.iter().copied().filter(|phase| phase.needs_claim()) {
        for name in [IAD, PDX] {
            let mut world = World::at_phase(phase);
            world.drop_site(name);
            let late = world.input_of(facts::granted());
            world.input(late).unwrap();
            let outcome = if phase == Phase::Promoting {
                PromotedUnconfirmed
            } else {
                SourceLeftFenced
            };
            assert_eq!(world.ending(), (outcome, Some(Reason::UnknownSite)), "{phase} {name}");
            assert_eq!(world.commands(), []);
            assert_eq!(holder(&world.group), Claim::Free);
            assert!(world.run().message.contains(name));
        }
        let mut world = World::at_phase(phase);
        world.drop_site(FRA);
        world.tick();
        assert_eq!(world.phase(), phase, "a site that the run does not use");
    }
}

/// A hold owns the claim regardless of the latest run's phase. spec: PF-HLD-01, PF-HLD-02
#[test]
fn a_hold_owns_the_claim() {
    let run_id = RunId::new(Uuid::from_u128(5));
    for phase in Phase::ALL.iter().copied() {
        let mut world = World::at_phase(phase);
        world.group.status.planned_failover_hold = Some(groups::hold(run_id));
        assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) }, "{phase}");
    }
}

/// A leftover planned-failover claim in the slot counts as free; another actor's claim does not, even without a holder
/// name. spec: PF-CLM-01
#[test]
fn the_claim_slot_shows_other_actors() {
    let mut group = groups::orders();
    let mut slot = |kind: Option<ClaimKind>, named: bool| {
        group.status.claim = Some(ClaimStatus {
            epoch: Epoch::new(3),
            kind,
            holder: named.then(|| "another-program".to_owned()),
            since: None,
            ..ClaimStatus::default()
        });
        holder(&group)
    };
    assert_eq!(slot(None, false), Claim::Free);
    assert_eq!(slot(Some(ClaimKind::PlannedFailover), true), Claim::Free);
    for named in [false, true] {
        let expected = Claim::Other {
            kind: ClaimKind::Emergency,
            holder: if named { "another-program" } else { "" }.to_owned(),
        };
        assert_eq!(slot(Some(ClaimKind::Emergency), named), expected);
    }
}

/// A command is valid only for its own object, run, revision and epoch, and only until its deadline.
/// spec: PF-CLM-04, PF-CLM-08 report: B52
#[test]
fn a_command_is_valid_only_for_its_record() {
    let world = World::at_phase(Phase::Draining);
    let about = world.run_ref();
    let check = |group: &Group, about: &RunRef| check_claimed(group, about, Some(at(30)), at(29));
    assert_eq!(check(&world.group, &about), Ok(()));
    assert_matches!(check_live(&world.group, &about, Some(at(30)), at(30)),
        Err(NotLive::DeadlinePassed { deadline }) if deadline == at(30));
    assert_eq!(check_live(&world.group, &about, None, at(9000)), Ok(()));

    let mut recreated = world.group.clone();
    recreated.uid = ObjectUid::new("uid-2");
    assert_matches!(check(&recreated, &about), Err(NotLive::Recreated { .. }));
    let other = RunRef {
        run_id: RunId::new(Uuid::from_u128(5)),
        ..about.clone()
    };
    assert_matches!(check(&world.group, &other), Err(NotLive::OtherRun { .. }));
    for revision in [about.revision.get() - 1, about.revision.get() + 1] {
        let other = RunRef {
            revision: Revision::new(revision),
            ..about.clone()
        };
        assert_matches!(check(&world.group, &other), Err(NotLive::OtherRevision { .. }));
    }
    let other = RunRef {
        epoch: about.epoch.next(),
        ..about.clone()
    };
    assert_matches!(check(&world.group, &other), Err(NotLive::OtherEpoch { .. }));
    assert_matches!(
        check(&groups::orders(), &about),
        Err(NotLive::OtherRun { found: None, .. })
    );
}

/// No command of a finished run is valid, and a run without the claim may not change roles. spec: PF-CLM-04 report: B52
#[test]
fn a_run_without_the_claim_changes_no_role() {
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        let checked = check_claimed(&world.group, &world.run_ref(), None, at(0));
        assert_eq!(checked.is_ok(), phase.needs_claim(), "{phase}: {checked:?}");
        let live = check_live(&world.group, &world.run_ref(), None, at(0));
        assert_eq!(live.is_ok(), !phase.is_terminal(), "{phase}: {live:?}");
    }
    let mut world = World::at_phase(Phase::Promoting);
    world.group.status.planned_failover_hold = Some(groups::hold(world.run().run_id));
    assert_matches!(
        check_claimed(&world.group, &world.run_ref(), None, at(0)),
        Err(NotLive::NotClaimed { .. })
    );
}

/// A group recreated under the same name inherits no run, claim or epoch, and rejects the old object's commands.
/// spec: PF-CLM-08
#[test]
fn a_recreated_group_inherits_nothing() {
    let old = World::at_phase(Phase::Promoting);
    let mut group = groups::orders();
    group.uid = ObjectUid::new("uid-2");
    assert_eq!(holder(&group), Claim::Free);
    assert_eq!(group.epoch(), Epoch::default());
    assert!(check_live(&group, &old.run_ref(), None, at(0)).is_err());
    group.status = old.group.status.clone();
    assert_matches!(
        check_live(&group, &old.run_ref(), None, at(0)),
        Err(NotLive::Recreated { .. }),
        "even with the old status restored into it"
    );
}
