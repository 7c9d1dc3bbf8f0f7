//! The cache phases of a run, as decided from the record.

use std::assert_matches;
use std::time::Duration;

use bloodraven_types::enums::OnSyncTimeout::{Fail, Proceed};
use bloodraven_types::record::{OffsetState, Sessions, TakeoverMethod};
use bloodraven_types::{Command, ConfigDuration, Outcome, Phase, Reason, StepState, Warning};

use crate::kit::{World, at, facts, server};

fn world_syncing_cache(policy: bloodraven_types::enums::OnSyncTimeout) -> World {
    let mut world = World::with_cache(policy);
    world.annotate("pdx");
    world.deliver_all([facts::granted(), facts::fenced(), facts::drained(), facts::caught_up()]);
    assert_eq!(world.phase(), Phase::WaitingForDragonflySync);
    world
}

fn world_taking_over_cache(policy: bloodraven_types::enums::OnSyncTimeout) -> World {
    let mut world = world_syncing_cache(policy);
    world.deliver(facts::cache_offset(Some(81_723)));
    world.deliver(facts::cache_synced(81_723));
    assert_eq!(world.phase(), Phase::PromotingDragonfly);
    world
}

/// The source offset is recorded before the wait for the target, and the takeover intent before the takeover command.
/// spec: PF-DFY-01, PF-DFY-03
#[test]
fn a_synced_cache_is_taken_over() {
    let mut world = world_syncing_cache(Proceed);
    let offset_of = |world: &World| {
        let Command::SyncCache(command) = world.command() else {
            panic!("{:?}", world.command())
        };
        (command.source_offset, command.deadline)
    };
    assert_eq!(offset_of(&world), (None, at(30)));
    world.deliver(facts::cache_offset(Some(81_723)));
    assert_eq!(offset_of(&world), (Some(81_723), at(30)));
    world.advance_clock(3);
    world.deliver(facts::cache_synced(81_800));
    let dragonfly = world.run().dragonfly.clone().unwrap();
    assert_eq!(dragonfly.source_offset_state, Some(OffsetState::Captured));
    assert_eq!(dragonfly.sync_wait_seconds, Some(3));
    let takeover = dragonfly.takeover.unwrap();
    assert_eq!((takeover.state, takeover.intent_time), (StepState::Intended, at(3)));
    assert_eq!(takeover.method, Some(TakeoverMethod::ReplTakeover));
    let Command::TakeOverCache(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!(
        (command.timeout_seconds, command.deadline),
        (1 + 3, at(3 + 40 + 30 + 12))
    );
    world.deliver(facts::cache_taken_over());
    let run = world.run();
    assert_eq!(run.phase, Phase::Promoting);
    let dragonfly = run.dragonfly.as_ref().unwrap();
    assert_eq!(dragonfly.sessions, Some(Sessions::Preserved));
    assert_eq!(dragonfly.takeover.as_ref().unwrap().state, StepState::Succeeded);
    assert_eq!(dragonfly.takeover.as_ref().unwrap().target_offset, Some(81_723));
    assert_eq!(run.promotion.as_ref().unwrap().target_server_uuid, server("pdx"));
}

/// The takeover's timeout is one second more than the target needed to catch up, up to `maxSyncWait` rounded up.
/// spec: PF-DFY-03
#[test]
fn the_takeovers_timeout_is_rounded_up() {
    for (milliseconds, waited, seconds) in [
        (30_000, 0, 1),
        (1000, 5, 1),
        (1001, 5, 2),
        (29_999, 5, 6),
        (29_999, 29, 30),
    ] {
        let mut world = World::at_phase(Phase::PromotingDragonfly);
        world.run_mut().dragonfly.as_mut().unwrap().sync_wait_seconds = Some(waited);
        let settings = &mut world.run_mut().settings;
        settings.dragonfly.as_mut().unwrap().max_sync_wait = ConfigDuration::new(Duration::from_millis(milliseconds));
        let Command::TakeOverCache(command) = world.command() else {
            panic!("{:?}", world.command())
        };
        assert_eq!(command.timeout_seconds, seconds, "{milliseconds} ms");
    }
}

/// A run admitted with its cache skipped has no cache phases and reports no session loss. spec: X-CCH-02
#[test]
fn a_skipped_cache_is_not_waited_for() {
    let mut world = World::with_cache(Proceed);
    world.annotate("pdx");
    let granted = facts::granted_with_change(|grant| grant.cache_skip_reason = Some("it is not running".to_owned()));
    world.deliver_all([granted, facts::fenced()]);
    assert!(
        !world
            .commands()
            .iter()
            .any(|command| matches!(command, Command::SyncCache(_)))
    );
    world.deliver_all([facts::drained(), facts::caught_up()]);
    assert_eq!(world.phase(), Phase::Promoting);
    let cache = world.run().dragonfly.as_ref().unwrap();
    assert_eq!(
        (cache.sessions, cache.reason),
        (None, Some(Reason::DragonflySyncTimeout))
    );
    assert_eq!(
        world.count_events(bloodraven_types::EventReason::DragonflySyncTimedOut),
        1
    );
}

/// A group without a cache at acceptance has no cache phases. spec: PF-DFY-01
#[test]
fn without_a_cache_there_are_no_cache_phases() {
    let world = World::at_phase(Phase::Promoting);
    assert_eq!(world.run().dragonfly, None);
    assert_eq!(world.run().settings.dragonfly, None);
}

/// An unreadable source offset counts as a failed sync, and is no evidence of lost sessions. spec: PF-DFY-02, PF-DFY-08
#[test]
fn an_unreadable_offset_fails_the_sync() {
    let mut world = world_syncing_cache(Proceed);
    world.deliver(facts::cache_offset(None));
    assert_eq!(world.phase(), Phase::Promoting);
    let dragonfly = world.run().dragonfly.as_ref().unwrap();
    assert_eq!(dragonfly.source_offset_state, Some(OffsetState::Unavailable));
    assert_eq!(
        (dragonfly.sessions, dragonfly.reason),
        (None, Some(Reason::DragonflySyncTimeout))
    );
    let mut world = world_syncing_cache(Fail);
    world.deliver(facts::cache_offset(None));
    assert_eq!(world.rollback_reason(), Reason::DragonflySyncTimeout);
}

/// The cache is synced only once the target reaches the recorded offset.
#[test]
fn a_sync_requires_the_recorded_offset() {
    let mut world = world_syncing_cache(Proceed);
    world.deliver(facts::cache_synced(81_723));
    assert_eq!(world.phase(), Phase::WaitingForDragonflySync, "no offset on the record");
    world.deliver(facts::cache_offset(Some(81_723)));
    world.deliver(facts::cache_synced(81_722));
    assert_eq!(world.phase(), Phase::WaitingForDragonflySync, "short of it");
    world.deliver(facts::cache_offset(Some(1)));
    let dragonfly = world.run().dragonfly.as_ref().unwrap();
    assert_eq!(dragonfly.source_offset, Some(81_723), "the first one stays");
}

/// On any cache failure, `Proceed` promotes MySQL and reports the sessions as lost, while `Fail` rolls back.
/// spec: PF-DFY-08
#[test]
fn the_policy_decides_when_the_cache_fails() {
    type Cause = fn(&mut World);
    let reported: Cause = |world| {
        let syncs = world.phase() == Phase::WaitingForDragonflySync;
        world.deliver(facts::cache_failed(if syncs {
            Reason::DragonflySyncTimeout
        } else {
            Reason::DragonflyPromotionFailed
        }));
    };
    let late: Cause = |world| world.tick_after(200);
    for cause in [reported, late] {
        for (begin, reason) in [
            (
                world_syncing_cache as fn(bloodraven_types::enums::OnSyncTimeout) -> World,
                Reason::DragonflySyncTimeout,
            ),
            (world_taking_over_cache, Reason::DragonflyPromotionFailed),
        ] {
            let mut world = begin(Proceed);
            cause(&mut world);
            assert_eq!(world.phase(), Phase::Promoting);
            let dragonfly = world.run().dragonfly.as_ref().unwrap();
            assert_eq!(
                (dragonfly.sessions, dragonfly.reason),
                (Some(Sessions::Lost), Some(reason))
            );
            if let Some(takeover) = &dragonfly.takeover {
                assert_eq!(takeover.state, StepState::Failed);
            }
            assert_eq!(world.run().promotion.as_ref().unwrap().intent_time, at(world.now));

            let active = world.group.status.active_site.clone();
            let mut world = begin(Fail);
            cause(&mut world);
            assert_eq!(world.rollback_reason(), reason);
            assert!(world.run().promotion.is_none(), "nothing was intended for the target");
            assert_matches!(world.command(), Command::Unfence(_));
            world.deliver(facts::unfenced());
            assert_eq!(world.ending(), (Outcome::RolledBack, Some(reason)));
            assert_eq!(world.group.status.active_site, active);
        }
    }
}

/// The takeover phase times out no earlier than 40 seconds, plus the budget, plus 12 seconds for the reply, after its
/// intent. spec: PF-DFY-07
#[test]
fn the_takeover_phase_does_not_time_out_early() {
    let mut world = world_taking_over_cache(Proceed);
    world.tick_after(84);
    assert_eq!(world.phase(), Phase::PromotingDragonfly);
    world.tick_after(1);
    assert_eq!(world.phase(), Phase::Promoting);
    assert_eq!(
        world.run().dragonfly.as_ref().unwrap().reason,
        Some(Reason::DragonflyPromotionFailed)
    );
}

/// A takeover recorded as successful is never repeated or turned into a failure, so a process killed right after that
/// write continues with the promotion. spec: PF-DFY-04, PF-DUR-12
#[test]
fn a_recorded_takeover_is_final() {
    for late in [
        facts::cache_taken_over(),
        facts::cache_failed(Reason::DragonflyPromotionFailed),
    ] {
        let mut world = world_taking_over_cache(Fail);
        let input = world.input_of(facts::cache_taken_over());
        world.apply_first_write(input).unwrap();
        assert_eq!(world.phase(), Phase::PromotingDragonfly);
        assert_eq!(world.commands(), []);
        world.deliver(late);
        assert_eq!(world.phase(), Phase::Promoting);
        let dragonfly = world.run().dragonfly.as_ref().unwrap();
        assert_eq!(dragonfly.takeover.as_ref().unwrap().state, StepState::Succeeded);
        assert_eq!(dragonfly.sessions, Some(Sessions::Preserved));
    }
}

/// A run that moved the cache but not MySQL ends with a warning; a successful run has none. spec: PF-DFY-09
#[test]
fn a_cache_that_moved_without_mysql_is_a_warning() {
    use bloodraven_types::fact::PromotionReach::{MayBeWritable, NothingWritten};
    let promoting = || {
        let mut world = world_taking_over_cache(Proceed);
        world.deliver(facts::cache_taken_over());
        world
    };
    let mut world = promoting();
    world.deliver(facts::promotion_failed(Reason::PeerUnreadable, NothingWritten));
    world.deliver(facts::restored());
    world.deliver(facts::unfenced());
    assert_eq!(world.ending().0, Outcome::RolledBack);
    assert_eq!(world.warnings(), [Warning::DragonflySessionsLost]);

    let mut world = promoting();
    world.deliver(facts::promotion_failed(Reason::TargetLost, MayBeWritable));
    assert_eq!(world.warnings(), [Warning::DragonflySessionsLost]);

    let mut world = promoting();
    world.deliver(facts::promoted());
    world.deliver(facts::published());
    assert_eq!(world.ending().0, Outcome::Succeeded);
    assert_eq!(world.warnings(), []);
}

/// Each outcome of the cache phases emits its Event and one metric sample. spec: PF-DFY-10
#[test]
fn the_cache_result_is_reported_once() {
    use bloodraven_group::run::step::Effect;
    use bloodraven_types::EventReason::{
        DragonflyPromotionDeferred, DragonflyPromotionFailed, DragonflyPromotionStarted, DragonflyPromotionSucceeded,
        DragonflySyncTimedOut,
    };
    use bloodraven_types::cache::CachePromotionResult::{self, Failed, Skipped, Success};
    let samples = |world: &World| -> Vec<CachePromotionResult> {
        let samples = world.effects.iter().filter_map(|effect| {
            let Effect::CachePromoted { target, result } = effect else {
                return None;
            };
            (target.as_str() == "pdx").then_some(*result)
        });
        samples.collect()
    };
    let mut world = world_taking_over_cache(Proceed);
    assert_eq!(world.count_events(DragonflyPromotionStarted), 1);
    world.deliver(facts::cache_taken_over());
    assert_eq!(world.count_events(DragonflyPromotionSucceeded), 1);
    assert_eq!(samples(&world), [Success]);

    let mut world = world_syncing_cache(Proceed);
    world.deliver(facts::cache_failed(Reason::DragonflySyncTimeout));
    assert_eq!(world.count_events(DragonflySyncTimedOut), 1);
    assert_eq!(samples(&world), [Skipped]);

    for deferred in [false, true] {
        let mut world = world_taking_over_cache(Proceed);
        let mut failed = facts::cache_failed(Reason::DragonflyPromotionFailed);
        if let bloodraven_types::Fact::CacheFailed(failed) = &mut failed {
            failed.deferred = deferred;
        }
        world.deliver(failed);
        assert_eq!(world.count_events(DragonflyPromotionFailed), 1);
        assert_eq!(world.count_events(DragonflyPromotionDeferred), usize::from(deferred));
        assert_eq!(samples(&world), [Failed]);
    }
}

/// If the target already has the source's offset at the first probe, one write records the offset, the sync and the
/// takeover method. spec: PF-DFY-01, X-VK-01
#[test]
fn an_already_synced_target_needs_one_write() {
    use bloodraven_types::Fact;
    use bloodraven_types::fact::CacheSynced;
    let mut world = world_syncing_cache(Proceed);
    let before = world.run().revision;
    world.deliver(Fact::CacheSynced(CacheSynced {
        target_offset: 12,
        source_offset: Some(12),
        method: Some(TakeoverMethod::Failover),
    }));
    assert_eq!(world.run().revision, before.next());
    let dragonfly = world.run().dragonfly.clone().unwrap();
    assert_eq!(
        (dragonfly.source_offset_state, dragonfly.source_offset),
        (Some(OffsetState::Captured), Some(12))
    );
    assert_eq!(dragonfly.takeover.unwrap().method, Some(TakeoverMethod::Failover));
    let Command::TakeOverCache(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!(command.source_offset, Some(12));
}
