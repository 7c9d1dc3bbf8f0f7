//! The command slot: the newest command runs once, older ones are canceled, and a command is first-hand only if no
//! process can have started it.

use std::assert_matches;

use bloodraven_controllers::common::command_slot::{CommandSlot, Decision};
use bloodraven_controllers::{CancelFlag, ReceivedCommand};
use bloodraven_sim::WorldBuilder;
use bloodraven_sim::fixture::run_id;
use bloodraven_types::fact::{Lagging, StepFailed};
use bloodraven_types::{Command, Fact, Phase, Reason, RunRef};

/// A run in `Fencing` and its command.
fn fencing() -> (RunRef, Command) {
    let world = WorldBuilder::new(1).build();
    world.advance_to_phase(Phase::Fencing);
    world.command().unwrap()
}

fn next_revision(about: &RunRef) -> RunRef {
    RunRef {
        revision: about.revision.next(),
        ..about.clone()
    }
}

fn expect_started(take: Decision) -> (ReceivedCommand<Command>, CancelFlag) {
    match take {
        Decision::Start(given, cancel) => (*given, cancel),
        other => panic!("{other:?}"),
    }
}

/// A command is first-hand only if the process was already watching its run and the copy is not a redelivery.
/// spec: PF-FEN-05
#[test]
fn only_the_first_delivery_in_a_watched_run_is_first_hand() {
    let (about, command) = fencing();
    for (watched, repeated, expected) in [(true, false, true), (false, false, false), (true, true, false)] {
        let mut slot = CommandSlot::default();
        if watched {
            slot.handle_record(&about, true);
        }
        let (given, _) = expect_started(slot.handle_command(&about, command.clone(), repeated));
        assert_eq!(given.first_hand, expected, "{watched} {repeated}");
    }
    // A finished run is no longer watched.
    let mut slot = CommandSlot::default();
    slot.handle_record(&about, true);
    slot.handle_record(&about, false);
    assert!(!expect_started(slot.handle_command(&about, command, false)).0.first_hand);
}

/// A second copy does not run concurrently with the first; after the first was refused, another copy runs, but not as
/// first-hand. report: B50
#[test]
fn a_duplicate_is_not_executed_concurrently() {
    let (about, command) = fencing();
    let mut slot = CommandSlot::default();
    slot.handle_record(&about, true);
    assert!(
        expect_started(slot.handle_command(&about, command.clone(), false))
            .0
            .first_hand
    );
    assert_matches!(slot.handle_command(&about, command.clone(), true), Decision::Duplicate);
    slot.record_result(&about, command.name(), None);
    assert!(!expect_started(slot.handle_command(&about, command, false)).0.first_hand);
}

/// A copy of a role-changing command gets the earlier result instead of a retry, because the record may be about to act
/// on that result; a read-only command runs again. spec: PF-PRO-04; report: B26
#[test]
fn a_completed_command_reports_its_result_again() {
    let (about, command) = fencing();
    let result = Fact::FenceFailed(StepFailed {
        reason: Reason::FenceFailed,
        detail: "as the test wants it".to_owned(),
        sent: false,
    });
    let mut slot = CommandSlot::default();
    expect_started(slot.handle_command(&about, command.clone(), false));
    slot.record_result(&about, command.name(), Some(result.clone()));
    match slot.handle_command(&about, command.clone(), true) {
        Decision::Completed(fact) => assert_eq!(*fact, result),
        other => panic!("{other:?}"),
    }
    expect_started(slot.handle_command(&next_revision(&about), command.clone(), false));

    let probed = Fact::Lagging(Lagging {
        missing_transactions: 3,
    });
    let mut slot = CommandSlot::default();
    expect_started(slot.handle_command(&about, command.clone(), false));
    slot.record_result(&about, command.name(), Some(probed));
    expect_started(slot.handle_command(&about, command, true));
}

/// A stale command is not started, and a running one is canceled when a newer record or command arrives or the run
/// ends. report: B30
#[test]
fn a_newer_record_supersedes_commands() {
    let (about, command) = fencing();
    let mut slot = CommandSlot::default();
    let (_, cancel) = expect_started(slot.handle_command(&about, command.clone(), false));
    slot.handle_record(&next_revision(&about), true);
    assert!(cancel.is_set());
    assert_matches!(slot.handle_command(&about, command.clone(), true), Decision::Stale);

    let mut slot = CommandSlot::default();
    let (_, cancel) = expect_started(slot.handle_command(&about, command.clone(), false));
    expect_started(slot.handle_command(&next_revision(&about), command.clone(), false));
    assert!(cancel.is_set());

    let mut slot = CommandSlot::default();
    let (_, cancel) = expect_started(slot.handle_command(&about, command, false));
    slot.handle_record(&about, false);
    assert!(cancel.is_set(), "the run has ended");
}

/// A record of the same or an older revision cancels nothing, but a new run's record cancels the running command.
#[test]
fn only_a_newer_record_cancels_a_command() {
    let (about, command) = fencing();
    let current = next_revision(&about);
    let mut slot = CommandSlot::default();
    let (_, cancel) = expect_started(slot.handle_command(&current, command, false));
    slot.handle_record(&current, true);
    slot.handle_record(&about, true);
    assert!(!cancel.is_set());
    let other = RunRef {
        run_id: run_id(2),
        ..current
    };
    slot.handle_record(&other, true);
    assert!(cancel.is_set());
    slot.close();
}

/// Late records and commands of a finished run do not cancel the next run's command, in a long-running or a newly
/// started process. spec: X-ORD-01
#[test]
fn late_messages_of_a_finished_run_do_not_cancel_the_next() {
    let (before, command) = fencing();
    let next = RunRef {
        run_id: run_id(2),
        ..before.clone()
    };
    let mut slot = CommandSlot::default();
    expect_started(slot.handle_command(&before, command.clone(), false));
    slot.record_result(&before, command.name(), None);
    slot.handle_record(&next_revision(&before), false);
    slot.handle_record(&next, true);
    let (given, cancel) = expect_started(slot.handle_command(&next, command.clone(), false));
    assert!(given.first_hand);
    slot.handle_record(&next_revision(&before), false);
    slot.handle_record(&before, true);
    assert_matches!(slot.handle_command(&before, command.clone(), true), Decision::Stale);
    assert!(!cancel.is_set());

    let mut slot = CommandSlot::default();
    let (_, cancel) = expect_started(slot.handle_command(&next, command, false));
    slot.handle_record(&next_revision(&before), false);
    assert!(!cancel.is_set());
}

/// A late command of an earlier run is refused and cancels nothing, even in a process that knows only the active run; a
/// later run's command starts regardless of the clock that generated its ID. spec: X-ORD-01
#[test]
fn a_late_command_of_an_earlier_run_stops_nothing() {
    let (late, command) = fencing();
    let about = RunRef {
        run_id: run_id(3),
        ..late.clone()
    };
    assert!(about.run_id > late.run_id);
    for watched in [true, false] {
        let mut slot = CommandSlot::default();
        if watched {
            slot.handle_record(&about, true);
        }
        let (_, cancel) = expect_started(slot.handle_command(&about, command.clone(), false));
        assert_matches!(slot.handle_command(&late, command.clone(), true), Decision::Stale);
        assert!(!cancel.is_set());
        let next = RunRef {
            epoch: late.epoch.next(),
            ..late.clone()
        };
        expect_started(slot.handle_command(&next, command.clone(), false));
        assert!(cancel.is_set());
    }
}
