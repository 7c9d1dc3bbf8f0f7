//! Repairs: making a fenced primary writable again and fencing a forbidden writer, but only on complete evidence.

use std::assert_matches;
use std::time::Duration;

use bloodraven_controllers::topology_manager::repair::{
    Blocked, FenceResult, fence_foreign, fence_second_writer, reassert,
};
use bloodraven_group::claimant::{ClaimRefusal, ClaimWatch, take};
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::run::step::Input;
use bloodraven_lease::change;
use bloodraven_ports::LeaseStore as _;
use bloodraven_reconcile::repair::reassert::ReassertObstacle;
use bloodraven_reconcile::repair::{IdentifiedPrimary, KeepReason, Resolution};
use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::processes::CrashAfter;
use bloodraven_sim::server::{Link, Server};
use bloodraven_sim::{Fault, Kind, World, WorldBuilder, WorldState};
use bloodraven_types::annotation::RECOVERY_CLAIM;
use bloodraven_types::group::{ClaimKind, ClaimStatus, FailoverRecord, SidecarSpec};
use bloodraven_types::{
    ConfigDuration, EventReason, Group, HolderIdentity, LeaseDuration, LeaseEpoch, Phase, SiteName, SiteRole,
    StepState, Timestamp,
};

use crate::common::{after, application, hang_server, make_target_writable};
use crate::deployments::updater;

const OWNER: &str = "topology-manager 1";
const OTHERS: [&str; 3] = [TARGET, PEER, READER];

/// A world in which `iad` was promoted last and is now fenced, and every other site replicates from it.
fn fenced_world() -> World {
    let world = WorldBuilder::new(1).with_reader().build();
    record_promotion(&world, SOURCE);
    world.state().change(SOURCE, Server::fence);
    world
}

fn record_promotion(world: &World, site: &str) {
    // Long ago, so that no cooldown blocks a planned failover.
    let time = Timestamp::from_unix_seconds(1_000);
    world.state().edit(|group| {
        group.status.last_failover = Some(FailoverRecord {
            time,
            target: SiteName::new(site),
            promotion_gtid_executed: None,
            last_replica_session: None,
        });
    });
}

fn try_reassert(world: &World) -> Result<IdentifiedPrimary, Blocked> {
    reassert_as(world, OWNER, u64::MAX).unwrap()
}

/// Runs a re-assert in a process that is killed at await point number `awaits`, if it gets that far.
fn reassert_as(world: &World, owner: &str, awaits: u64) -> Option<Result<IdentifiedPrimary, Blocked>> {
    let (ctx, sidecars, key) = (world.step_context(), world.sidecars(), world.key());
    let repair = reassert(&ctx, &sidecars, &key, owner);
    world.run(CrashAfter::after(awaits, repair)).unwrap()
}

/// Asserts that no site was made writable, the claim is free, and no re-assert is recorded.
fn assert_unchanged(world: &World) {
    let openings = [SOURCE, TARGET, PEER, READER].map(|site| world.journal().count_applied(site, Kind::OpenForWrites));
    assert_eq!(openings, [0; 4]);
    let group = world.group();
    assert_eq!((holder(&group), group.status.reassert), (Claim::Free, None));
}

/// The named primary is made writable on live evidence, under the claim and the role lock, and the claim is released
/// with a record of the re-assert, which delays the next one. spec: PF-HEA-02
#[test]
fn the_named_primary_is_made_writable() {
    let world = fenced_world();
    let epoch = world.group().epoch();
    let named = try_reassert(&world).unwrap();
    assert_eq!(named.site, SiteName::new(SOURCE));
    let group = world.group();
    assert_eq!((holder(&group), group.epoch()), (Claim::Free, epoch.next()));
    let done = group.status.reassert.unwrap();
    assert_eq!(
        (done.state, done.server_uuid, done.run_id),
        (StepState::Applied, uuid_of(SOURCE), None)
    );
    assert!(world.state().server(SOURCE).unwrap().accepts_writes());
    assert_eq!(world.journal().role_changes(SOURCE), [Kind::OpenForWrites]);
    for site in OTHERS {
        assert!(world.journal().role_changes(site).is_empty(), "{site}");
    }
    assert!(
        world
            .journal()
            .emitted_events()
            .contains(&EventReason::PrimaryReasserted)
    );
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// While the status cannot be written, the repair takes the claim through an annotation, which excludes other
/// claimants, is removed when the repair ends, and expires if left behind. spec: PF-HEA-01, PF-HEA-02, PF-CLM-01
#[test]
fn an_unwritable_status_does_not_block_the_reassert() {
    let world = fenced_world();
    world.state().api.forbids_status = Some(403);
    world.at(after(SOURCE, Kind::AcquireRoleLock), |state| {
        let group = state.api.group();
        let owner = Claim::Other {
            kind: ClaimKind::Recovery,
            holder: OWNER.to_owned(),
        };
        assert_eq!(holder(group), owner);
        let now = Timestamp::from_unix_seconds(2_000_000_000);
        assert_matches!(take(group, &updater(), now), Err(ClaimRefusal::Other { .. }));
    });
    assert_eq!(try_reassert(&world).unwrap().site, SiteName::new(SOURCE));
    assert!(world.state().server(SOURCE).unwrap().accepts_writes());
    let group = world.group();
    assert_eq!((holder(&group), group.annotation(RECOVERY_CLAIM)), (Claim::Free, None));
    assert_eq!(world.violations(), Vec::<String>::new());

    let left = ClaimStatus {
        kind: Some(ClaimKind::Recovery),
        holder: Some("another life".to_owned()),
        ttl: Some(ConfigDuration::seconds(30)),
        ..ClaimStatus::default()
    };
    let world = fenced_world();
    world.state().api.forbids_status = Some(403);
    let (key, value) = (RECOVERY_CLAIM.to_owned(), left.to_annotation().unwrap());
    world.state().edit(|group| _ = group.annotations.insert(key, value));
    assert_matches!(try_reassert(&world), Err(Blocked::Owned(_)));
    let mut writer = world.writer();
    let scenario = async {
        writer.handle_input(Input::Tick).await;
        for _ in 0..29 {
            writer.expire_claim().await;
            world.time.sleep(Duration::from_secs(1)).await;
        }
        assert!(world.group().annotation(RECOVERY_CLAIM).is_some(), "it has its time");
        world.time.sleep(Duration::from_secs(2)).await;
        writer.expire_claim().await;
    };
    world.run(scenario).unwrap();
    try_reassert(&world).unwrap();
}

/// If any site is unresponsive, writable or ahead of the primary, nothing is made writable and nothing is recorded.
/// spec: PF-HEA-02
#[test]
fn incomplete_evidence_prevents_the_reassert() {
    type Change = fn(&mut WorldState, &str);
    type Expected = fn(&ReassertObstacle) -> bool;
    let cases: [(&str, Change, Expected); 3] = [
        (
            "silent",
            |state, site| state.change(site, hang_server),
            |why| matches!(why, ReassertObstacle::Unreachable { .. }),
        ),
        (
            "open",
            |state, site| state.change(site, Server::open),
            |why| matches!(why, ReassertObstacle::Writable { .. }),
        ),
        (
            "ahead",
            |state, site| _ = state.commit(site),
            |why| matches!(why, ReassertObstacle::Incomplete { .. }),
        ),
    ];
    for (name, change, is_expected) in cases {
        for site in OTHERS {
            let world = fenced_world();
            let epoch = world.group().epoch();
            world.state().expected_writers = 2;
            change(&mut world.state(), site);
            let refused = try_reassert(&world).unwrap_err();
            let expected = matches!(&refused, Blocked::Evidence(why) if is_expected(why));
            assert!(expected, "{site} is {name}: {refused}");
            assert_unchanged(&world);
            assert_eq!(world.group().epoch(), epoch, "the claim was not taken");
        }
    }
}

/// The second probe, under the role lock, detects a site that became writable, unreachable or ahead, or a replaced
/// server, and the claim is released without a change. spec: PF-HEA-02, X-AUTH-01
#[test]
fn a_change_before_the_role_lock_is_detected() {
    type Change = fn(&mut WorldState);
    let changes: [Change; 4] = [
        |state| {
            state.expected_writers = 2;
            state.change(TARGET, Server::open);
        },
        |state| state.change(PEER, |server| server.link = Link::Refusing),
        |state| _ = state.commit(TARGET),
        |state| state.change(SOURCE, |server| server.uuid = uuid_of("elsewhere")),
    ];
    for change in changes {
        let world = fenced_world();
        world.at(after(SOURCE, Kind::AcquireRoleLock), change);
        try_reassert(&world).unwrap_err();
        assert_unchanged(&world);
    }
}

/// If another actor takes the claim while evidence is being gathered, the repair does not make the site writable.
/// spec: PF-HEA-02, PF-CLM-04
#[test]
fn a_lost_claim_stops_the_repair() {
    for point in [Kind::AcquireRoleLock, Kind::Observe] {
        let world = fenced_world();
        // Skip the first probe of the source, which comes before the claim is taken.
        let skip = u32::from(point == Kind::Observe);
        world.at_occurrence(after(SOURCE, point), skip, |state| {
            state.edit(|group| {
                let claim = group.status.claim.as_mut().unwrap();
                claim.epoch = claim.epoch.next();
                claim.kind = Some(ClaimKind::Emergency);
                claim.holder = Some("another".to_owned());
            });
        });
        let refused = try_reassert(&world).unwrap_err();
        assert_matches!(refused, Blocked::Owned(Claim::Other { .. }), "{refused}");
        assert_eq!(
            world.journal().count_applied(SOURCE, Kind::OpenForWrites),
            0,
            "{point:?}"
        );
        let kind = world.group().status.claim.unwrap().kind;
        assert_eq!(kind, Some(ClaimKind::Emergency));
    }
    let world = fenced_world();
    world.advance_to_phase(Phase::Fencing);
    let refused = try_reassert(&world);
    assert_matches!(refused, Err(Blocked::Owned(Claim::Planned { .. })));
    assert_eq!(world.journal().count_applied(SOURCE, Kind::OpenForWrites), 0);
}

/// A statement that was sent and failed stays recorded as an intent, so that the delay before the next re-assert counts
/// from it. spec: PF-HEA-02
#[test]
fn a_failed_reassert_counts_toward_the_rate_limit() {
    let world = fenced_world();
    world.inject_fault(SOURCE, Kind::OpenForWrites, Fault::Refuse(1227));
    assert_matches!(try_reassert(&world), Err(Blocked::Server(_)));
    let group = world.group();
    assert_eq!(holder(&group), Claim::Free);
    assert_eq!(group.status.reassert.unwrap().state, StepState::Intended);
    assert!(
        !world
            .journal()
            .emitted_events()
            .contains(&EventReason::PrimaryReasserted)
    );
}

/// A writable non-promotable site is fenced and its application sessions are killed, so that connection pools notice.
/// spec: PF-TOP-06; report: B68
#[test]
fn a_writable_reader_is_fenced() {
    for (site, phase) in [
        (PEER, None),
        (READER, None),
        (PEER, Some(Phase::Draining)),
        (READER, Some(Phase::Fencing)),
    ] {
        let world = WorldBuilder::new(9).with_reader().build();
        world.state().expected_writers = 2;
        if let Some(phase) = phase {
            world.advance_to_phase(phase);
        }
        world.state().change(site, |server| {
            server.open();
            server.applications = (1_001..=1_003).map(|id| application(id, true)).collect();
        });
        let done = fence_foreign_site(&world, site).unwrap();
        assert_eq!(done, FenceResult { killed_sessions: 3 });
        let changes = world.journal().role_changes(site);
        assert_eq!(changes, [Kind::SetSuperReadOnly], "{site}");
        let fenced = world.state().server(site).unwrap().clone();
        assert!(fenced.super_read_only && fenced.applications.is_empty());
        assert!(world.journal().emitted_events().contains(&EventReason::SiteFenced));
        assert_eq!(world.violations(), Vec::<String>::new());
        assert_matches!(
            fence_foreign_site(&world, site),
            Err(Blocked::Other(_)),
            "once is enough"
        );
        assert_eq!(world.journal().role_changes(site), changes);
    }
}

/// A site that became a candidate at the last moment is not fenced, nor is an unknown site. spec: PF-TOP-06
#[test]
fn a_promotable_site_is_not_fenced_as_a_reader() {
    let world = WorldBuilder::new(10).build();
    world.state().expected_writers = 2;
    world.state().change(PEER, Server::open);
    world.at(after(PEER, Kind::AcquireRoleLock), |state| {
        state.edit(|group| {
            let mut sites = group.spec.sites.iter_mut();
            sites.find(|site| site.name.as_str() == PEER).unwrap().role = SiteRole::PrimaryCandidate;
        });
    });
    assert!(fence_foreign_site(&world, PEER).is_err());
    assert!(world.journal().role_changes(PEER).is_empty());
    assert!(fence_foreign_site(&world, SOURCE).is_err());
    assert!(fence_foreign_site(&world, "nowhere").is_err());
}

/// When Services with overlapping selectors lead to one server, the primary is not fenced under another site's name,
/// whether it is recognized by its address, by the write lease, or as the second writer of a pair.
/// spec: PF-TOP-02, PF-TOP-06; report: B73
#[test]
fn the_primary_is_not_fenced_under_another_name() {
    let one_server = |refused: Result<FenceResult, Blocked>| {
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("server UUID"), "{refused}");
    };
    let overlapping = |world: &World| {
        world.state().expected_writers = 2;
        world.state().change(READER, |server| {
            server.uuid = uuid_of(SOURCE);
            server.open();
        });
    };
    let world = WorldBuilder::new(12).with_reader().build();
    overlapping(&world);
    one_server(fence_foreign_site(&world, READER));
    assert!(world.journal().role_changes(READER).is_empty());

    let world = WorldBuilder::new(13)
        .with_reader()
        .with_lease(SidecarSpec::default())
        .build();
    overlapping(&world);
    let holder = HolderIdentity::new(SiteName::new(SOURCE), uuid_of(SOURCE));
    let content = change::initial_lease(&holder, LeaseDuration::seconds(10), LeaseEpoch::default());
    let store = world.store();
    let written = world.run(store.write_lease(&world.key(), None, &content)).unwrap();
    written.unwrap();
    // This connection reaches the other of the two servers.
    world.state().change(SOURCE, |server| server.uuid = uuid_of(READER));
    one_server(fence_foreign_site(&world, READER));
    assert!(world.journal().role_changes(READER).is_empty());

    let world = split_brain_world();
    world.state().change(SOURCE, |server| server.uuid = uuid_of(TARGET));
    one_server(resolve(&world));
    assert!(world.journal().role_changes(SOURCE).is_empty());
}

fn fence_foreign_site(world: &World, site: &str) -> Result<FenceResult, Blocked> {
    let (ctx, key, site) = (world.step_context(), world.key(), SiteName::new(site));
    world.run(fence_foreign(&ctx, &key, &site)).unwrap()
}

/// A world in which `iad` and `pdx` are both writable, and `pdx` was promoted last.
fn split_brain_world() -> World {
    let world = WorldBuilder::new(11).build();
    world.state().expected_writers = 2;
    make_target_writable(&world);
    record_promotion(&world, TARGET);
    world.state().change(SOURCE, |server| {
        server.applications = (1_001..=1_002).map(|id| application(id, true)).collect()
    });
    world
}

fn resolve(world: &World) -> Result<FenceResult, Blocked> {
    resolve_as(world, OWNER, u64::MAX).unwrap()
}

/// Fences the second writer in a process that is killed at await point number `awaits`, if it gets that far.
fn resolve_as(world: &World, owner: &str, awaits: u64) -> Option<Result<FenceResult, Blocked>> {
    let (ctx, key, site) = (world.step_context(), world.key(), SiteName::new(SOURCE));
    let resolution = Resolution {
        keep: SiteName::new(TARGET),
        reason: KeepReason::LastPromoted,
        fence: vec![site.clone()],
    };
    let repair = fence_second_writer(&ctx, &key, owner, &resolution, &site);
    world.run(CrashAfter::after(awaits, repair)).unwrap()
}

/// The second writer is fenced under the claim and its sessions are killed, and the kept writer is untouched.
/// spec: PF-TOP-02, report: B68
#[test]
fn the_second_writer_is_fenced() {
    let world = split_brain_world();
    assert_eq!(resolve(&world).unwrap(), FenceResult { killed_sessions: 2 });
    assert_eq!(world.journal().role_changes(SOURCE), [Kind::SetSuperReadOnly]);
    assert!(world.journal().role_changes(TARGET).is_empty());
    assert_eq!(holder(&world.group()), Claim::Free);
    assert!(world.journal().emitted_events().contains(&EventReason::SiteFenced));
}

/// No site is fenced if the kept one is no longer writable or is unresponsive, the record now names another site, or
/// another actor holds the claim. spec: PF-TOP-02
#[test]
fn the_last_writer_is_never_fenced() {
    type Change = fn(&mut WorldState);
    let changes: [Change; 4] = [
        |state| state.change(TARGET, Server::fence),
        |state| state.change(TARGET, hang_server),
        |state| state.edit(|group| group.status.last_failover.as_mut().unwrap().target = SOURCE.into()),
        |state| state.edit(|group| group.status.claim.as_mut().unwrap().holder = Some("another".to_owned())),
    ];
    for change in changes {
        let world = split_brain_world();
        world.at(after(SOURCE, Kind::AcquireRoleLock), change);
        resolve(&world).unwrap_err();
        assert!(world.journal().role_changes(SOURCE).is_empty());
    }
    let world = split_brain_world();
    world.advance_to_phase(Phase::Fencing);
    world.state().change(SOURCE, Server::open);
    assert_matches!(resolve(&world), Err(Blocked::Owned(Claim::Planned { .. })));
    assert!(world.journal().role_changes(SOURCE).is_empty());
}

/// If a re-assert or a split-brain repair is killed at any await point, the next process completes it once the dead
/// process's claim has expired. spec: PF-HEA-02, PF-TOP-02, PF-CLM-01, PF-DUR-12
#[test]
fn a_repair_survives_every_crash() {
    crash_at_every_await(
        fenced_world,
        |world, owner, awaits| reassert_as(world, owner, awaits).map(|done| done.map(drop)),
        |world| world.state().server(SOURCE).unwrap().accepts_writes(),
    );
    crash_at_every_await(
        split_brain_world,
        |world, owner, awaits| resolve_as(world, owner, awaits).map(|done| done.map(drop)),
        |world| {
            assert!(world.state().server(TARGET).unwrap().accepts_writes());
            world.state().server(SOURCE).unwrap().super_read_only
        },
    );
}

/// A repair run by the given owner. Returns `None` if its process was killed at the given await point.
type Repair = fn(&World, &str, u64) -> Option<Result<(), Blocked>>;

fn crash_at_every_await(prepare: fn() -> World, repair: Repair, is_done: fn(&World) -> bool) {
    for awaits in 0..200 {
        let world = prepare();
        if repair(&world, "topology-manager 0", awaits).is_some() {
            assert!(awaits > 20, "it has {awaits} awaits only");
            return;
        }
        let again = || repair(&world, OWNER, u64::MAX).unwrap();
        world.run(world.time.sleep(Duration::from_secs(5))).unwrap();
        if matches!(holder(&world.group()), Claim::Other { .. }) {
            assert_matches!(again(), Err(Blocked::Owned(_)), "{awaits}: the claim keeps others out");
            world.state().edit(expire_claim);
        }
        let was_done = is_done(&world);
        assert_eq!(again().is_err(), was_done, "{awaits}");
        assert!(is_done(&world), "{awaits}");
        assert_eq!(holder(&world.group()), Claim::Free, "{awaits}");
        assert_eq!(world.violations(), Vec::<String>::new(), "{awaits}");
    }
    panic!("a repair with more awaits than expected");
}

/// Expires the claim, as the record writer does once it has not been renewed within its time to live.
fn expire_claim(group: &mut Group) {
    let (ttl, mut watch) = (group.status.claim.as_ref().unwrap().ttl, ClaimWatch::default());
    assert_eq!(watch.expire_if_due(group, Duration::ZERO), None);
    group.status = watch.expire_if_due(group, ttl.unwrap().get()).unwrap();
}
