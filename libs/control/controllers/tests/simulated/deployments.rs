//! How the record writer handles deployment holds and other claimants: it lists them when needed, waits for them and
//! never overlooks one.

use std::time::Duration;

use bloodraven_group::claimant::{self, Claimant};
use bloodraven_group::run::step::Input;
use bloodraven_ports::GroupStore as _;
use bloodraven_sim::fixture::TARGET;
use bloodraven_sim::random::Random;
use bloodraven_sim::scenario::deployment_hold as hold;
use bloodraven_sim::{FaultPoint, World, WorldBuilder};
use bloodraven_types::enums::DeferReason;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, EventReason, Group, Outcome, Phase, Reason, WaitReason};

use crate::common::ending;
use crate::scenario::{WRITES_AT_START, run_scenario, wait_until_cleaned_up};

fn deferral(world: &World) -> Option<DeferReason> {
    let group = world.group();
    let run = group.run().filter(|run| run.phase == Phase::Deferred)?;
    run.admission.defer_reason
}

/// A request waits during a hold, including its renewals, and succeeds without being repeated once the hold is lifted.
/// spec: PF-ADM-07, PF-ADM-03
#[test]
fn a_held_request_succeeds_once_the_hold_is_lifted() {
    let world = WorldBuilder::new(41).build();
    let group = world.group();
    world.state().api.holds = vec![hold(&group, "1")];
    let group = run_scenario(&world, async {
        world.state().annotate(Some(TARGET));
        world.time.sleep(Duration::from_secs(20)).await;
        assert_eq!(deferral(&world), Some(DeferReason::DeploymentHold));
        let retry = |group: Group| group.run().unwrap().admission.retry_time.unwrap();
        let first = retry(world.group());
        world.state().api.holds = vec![hold(&group, "2")];
        world.time.sleep(Duration::from_secs(15)).await;
        assert_eq!(deferral(&world), Some(DeferReason::DeploymentHold));
        let renewed = retry(world.group()).since(first);
        assert!(renewed >= Duration::from_secs(19), "{renewed:?}");
        let writes = world.state().api.writes();
        world.time.sleep(Duration::from_secs(60)).await;
        assert_eq!(
            world.state().api.writes(),
            writes,
            "a hold that stays is not written about"
        );
        world.state().api.holds.clear();
        let lifted = world.time.now();
        let group = wait_until_cleaned_up(&world, Duration::from_secs(60)).await;
        let took = world.time.now() - lifted;
        assert!(took < Duration::from_secs(10), "{took:?}");
        group
    });
    assert_eq!(ending(&group), (Outcome::Succeeded, None));
    assert_eq!(world.violations(), Vec::<String>::new());
    let emitted = world.journal().emitted_events();
    let count = |reason| emitted.iter().filter(|one| **one == reason).count();
    assert_eq!(count(EventReason::PlannedFailoverDeferred), 1);
    assert_eq!(count(EventReason::PlannedFailoverStarted), 1);
}

/// A hold that appears at any write during admission ends the run without a fence, unless the run already has the
/// claim. spec: PF-ADM-03, PF-ADM-07
#[test]
fn no_claim_is_granted_under_a_hold() {
    for number in 0..4 {
        for point in [FaultPoint::BeforeWrite, FaultPoint::AfterWrite] {
            let case = format!("{point:?} {number}");
            let world = WorldBuilder::new(43).build();
            let group = world.group();
            world.at_occurrence(point, WRITES_AT_START + number, move |state| {
                state.api.holds = vec![hold(&group, "1")]
            });
            let group = run_scenario(&world, async {
                world.state().annotate(Some(TARGET));
                world.time.sleep(Duration::from_secs(60)).await;
                world.group()
            });
            let run = group.run().unwrap();
            match ending(&group) {
                (Outcome::NotStarted, Some(Reason::ConcurrentOperation)) => {
                    assert!(run.fence.is_none() && run.claim_time.is_none(), "{case}");
                    assert_eq!(group.epoch().get(), 0, "{case}");
                }
                // The claim was taken first, so the hold must yield, and its holder sees the run.
                (Outcome::Succeeded, None) => assert!(number >= 2, "{case}"),
                other => panic!("{case}: {other:?}"),
            }
        }
    }
}

/// A run does not start until the holds can be listed. spec: PF-ADM-03
#[test]
fn a_run_waits_until_holds_can_be_listed() {
    let world = WorldBuilder::new(47).build();
    world.state().api.lists_holds = false;
    let group = run_scenario(&world, async {
        world.state().annotate(Some(TARGET));
        world.time.sleep(Duration::from_secs(30)).await;
        assert!(world.group().run().is_none(), "nothing is judged without the holds");
        world.state().api.lists_holds = true;
        wait_until_cleaned_up(&world, Duration::from_secs(60)).await
    });
    assert_eq!(ending(&group), (Outcome::Succeeded, None));
}

/// If another actor competes for the claim at any write during admission, only one of the two gets it, and the run
/// waits for the other's release. spec: PF-CLM-01, PF-ADM-12
#[test]
fn another_claimant_and_a_run_never_both_hold_the_claim() {
    for number in 0..5 {
        for point in [FaultPoint::BeforeWrite, FaultPoint::AfterWrite] {
            let case = format!("{point:?} {number}");
            let world = WorldBuilder::new(53).build();
            let now = world.wall_clock();
            world.at_occurrence(point, WRITES_AT_START + number, move |state| {
                state.edit(|group| {
                    if let Ok(taken) = claimant::take(group, &updater(), now) {
                        group.status = taken.status;
                    }
                });
            });
            let group = run_scenario(&world, async {
                world.state().annotate(Some(TARGET));
                world.time.sleep(Duration::from_secs(20)).await;
                let waiting = world.group();
                if waiting.run().is_some_and(|run| run.phase == Phase::Admitting) {
                    let admission = &waiting.run().unwrap().admission;
                    assert_eq!(admission.wait_reason, Some(WaitReason::UpdateInFlight), "{case}");
                    world.state().edit(|group| {
                        group.status = claimant::release(group, ClaimKind::Update, "updater").unwrap();
                    });
                }
                wait_until_cleaned_up(&world, Duration::from_secs(60)).await
            });
            assert_eq!(ending(&group), (Outcome::Succeeded, None), "{case}");
            assert_eq!(world.violations(), Vec::<String>::new(), "{case}");
        }
    }
}

/// A claim with a time to live lasts while it is renewed and then expires without any other activity, which lets the
/// waiting run proceed; a renewal that races with the expiry wins. spec: PF-CLM-01; report: B42
#[test]
fn a_claim_that_is_not_renewed_expires() {
    let world = WorldBuilder::new(59).build();
    let lasting = Claimant {
        ttl: Some(ConfigDuration::seconds(10)),
        ..updater()
    };
    let take = |world: &World| {
        let now = world.wall_clock();
        world
            .state()
            .edit(|group| group.status = claimant::take(group, &lasting, now).unwrap().status);
    };
    let kind = |world: &World| world.group().status.claim.and_then(|claim| claim.kind);
    let group = run_scenario(&world, async {
        take(&world);
        for _ in 0..4 {
            world.time.sleep(Duration::from_secs(9)).await;
            assert_eq!(kind(&world), Some(ClaimKind::Update), "{:?}", world.time.now());
            take(&world);
        }
        world.state().annotate(Some(TARGET));
        world.time.sleep(Duration::from_secs(9)).await;
        assert_eq!(kind(&world), Some(ClaimKind::Update));
        let run = world.group().run().cloned().unwrap();
        assert_eq!(run.admission.wait_reason, Some(WaitReason::UpdateInFlight));
        wait_until_cleaned_up(&world, Duration::from_secs(60)).await
    });
    assert_eq!(ending(&group), (Outcome::Succeeded, None));
    assert_eq!(group.epoch().get(), 2, "one taking each; renewals are none");

    let world = WorldBuilder::new(61).build();
    let mut writer = world.writer();
    take(&world);
    // The record writer has seen the claim expire, but the renewal arrives while its write is in flight.
    let late = lasting.clone();
    let now = world.wall_clock();
    world.at_occurrence(FaultPoint::BeforeWrite, 0, move |state| {
        state.edit(|group| group.status = claimant::take(group, &late, now).unwrap().status);
    });
    world
        .run(async {
            writer.handle_input_uncached(Input::Tick).await;
            writer.expire_claim().await;
            world.time.sleep(Duration::from_secs(11)).await;
            writer.expire_claim().await;
        })
        .unwrap();
    assert_eq!(kind(&world), Some(ClaimKind::Update));
}

/// An updater whose claim has no time to live.
pub(crate) fn updater() -> Claimant {
    Claimant {
        kind: ClaimKind::Update,
        owner: "updater".to_owned(),
        site: None,
        ttl: None,
    }
}

/// When four tools pass the claim a thousand times, with lost and late API server responses, their work never overlaps
/// and each acquisition has its own epoch. report: B46; spec: PF-CLM-01
#[test]
fn claim_holders_never_overlap() {
    let world = WorldBuilder::new(67).build();
    world.state().api.failure_per_mille = 100;
    let worked = std::cell::RefCell::new(Vec::<(u64, usize, Duration)>::new());
    let tool = |number: usize| {
        let (world, worked) = (&world, &worked);
        let mut random = Random::new(900 + u64::try_from(number).unwrap());
        async move {
            let claimant = Claimant {
                owner: format!("tool-{number}"),
                ..updater()
            };
            while count_handovers(&worked.borrow()) < 1_000 {
                let Some(epoch) = try_take_claim(world, &claimant).await else {
                    world
                        .time
                        .sleep(random.duration(&(Duration::ZERO..=Duration::from_millis(20))))
                        .await;
                    continue;
                };
                for _ in 0..2 {
                    worked.borrow_mut().push((epoch, number, world.time.now()));
                    world
                        .time
                        .sleep(random.duration(&(Duration::ZERO..=Duration::from_millis(30))))
                        .await;
                }
                while !try_release_claim(world, &claimant).await {}
                // Give the waiting tools a chance to take the claim.
                world.time.sleep(Duration::from_millis(30)).await;
            }
        }
    };
    world.run(futures::future::join_all((0..4).map(tool))).unwrap();
    let worked = worked.into_inner();
    let epochs: Vec<u64> = worked.iter().map(|(epoch, _, _)| *epoch).collect();
    assert!(epochs.is_sorted(), "the work of two holders is mixed");
    for pair in worked.windows(2) {
        let same_epoch = pair[0].0 == pair[1].0;
        assert!(
            !same_epoch || pair[0].1 == pair[1].1,
            "two holders of one epoch: {pair:?}"
        );
    }
    assert!(count_handovers(&worked) >= 1_000);
}

/// How often the claim passed from one tool to another.
fn count_handovers(worked: &[(u64, usize, Duration)]) -> usize {
    worked.windows(2).filter(|pair| pair[0].1 != pair[1].1).count()
}

/// Tries once to take the claim and returns its epoch on success. After a lost response, the next attempt reads the
/// result instead of guessing it.
async fn try_take_claim(world: &World, claimant: &Claimant) -> Option<u64> {
    let store = world.store();
    let group = store.get(&world.key()).await.ok()?;
    let taken = claimant::take(&group, claimant, world.wall_clock()).ok()?;
    let written = store.write_status(&group, &taken.status).await.ok()?;
    Some(written.epoch().get())
}

/// Tries once to release the claim, and returns whether this claimant no longer holds it.
async fn try_release_claim(world: &World, claimant: &Claimant) -> bool {
    let store = world.store();
    let Ok(group) = store.get(&world.key()).await else {
        return false;
    };
    let Ok(status) = claimant::release(&group, claimant.kind, &claimant.owner) else {
        return true;
    };
    store.write_status(&group, &status).await.is_ok()
}
