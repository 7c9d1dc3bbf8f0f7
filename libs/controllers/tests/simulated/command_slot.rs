//! The command slot: the newest command is carried out once, an older one stops, and only what no process can have begun is first-hand.

use bloodraven_controllers::common::command_slot::{CommandSlot, Decision};
use bloodraven_controllers::{CancelFlag, GivenCommand};
use bloodraven_sim::Setting;
use bloodraven_sim::setting::run_id;
use bloodraven_types::fact::{Lagging, StepFailed};
use bloodraven_types::{Command, Fact, Phase, Reason, RunRef};

/// A state of a run and what its record asks for.
fn fencing() -> (RunRef, Command) {
    let world = Setting::new(1).build();
    world.bring_to(Phase::Fencing);
    world.command().unwrap()
}

fn later(about: &RunRef) -> RunRef {
    RunRef {
        revision: about.revision.next(),
        ..about.clone()
    }
}

fn started(take: Decision) -> (GivenCommand<Command>, CancelFlag) {
    match take {
        Decision::Start(given, cancel) => (*given, cancel),
        other => panic!("{other:?}"),
    }
}

/// A command is first-hand only in a process that watched its run before, for a copy that is no repetition.
/// spec: PF-FEN-05
#[test]
fn only_a_watched_runs_first_copy_is_first_hand() {
    let (about, command) = fencing();
    for (watched, repeated, expected) in [(true, false, true), (false, false, false), (true, true, false)] {
        let mut slot = CommandSlot::default();
        if watched {
            slot.record(&about, true);
        }
        let (given, _) = started(slot.command(&about, command.clone(), repeated));
        assert_eq!(given.first_hand, expected, "{watched} {repeated}");
    }
    // A run that has ended is watched no longer.
    let mut slot = CommandSlot::default();
    slot.record(&about, true);
    slot.record(&about, false);
    assert!(!started(slot.command(&about, command, false)).0.first_hand);
}

/// A second copy is not carried out beside the first one; once that was refused, another copy is carried out, and it is not
/// first-hand in a process that has taken the command before. report: B50
#[test]
fn a_copy_is_not_carried_out_twice_at_a_time() {
    let (about, command) = fencing();
    let mut slot = CommandSlot::default();
    slot.record(&about, true);
    assert!(started(slot.command(&about, command.clone(), false)).0.first_hand);
    assert!(matches!(slot.command(&about, command.clone(), true), Decision::Copy));
    slot.finished(&about, command.name(), None);
    assert!(!started(slot.command(&about, command, false)).0.first_hand);
}

/// What came of a command that changes a role is told again to a copy of it, not tried again: the record may be about to
/// conclude from what was told first. A command that only looks is carried out anew. spec: PF-PRO-04; report: B26
#[test]
fn what_was_told_is_told_again() {
    let (about, command) = fencing();
    let told = Fact::FenceFailed(StepFailed {
        reason: Reason::FenceFailed,
        detail: "as the test wants it".to_owned(),
        sent: false,
    });
    let mut slot = CommandSlot::default();
    started(slot.command(&about, command.clone(), false));
    slot.finished(&about, command.name(), Some(told.clone()));
    match slot.command(&about, command.clone(), true) {
        Decision::Told(fact) => assert_eq!(*fact, told),
        other => panic!("{other:?}"),
    }
    started(slot.command(&later(&about), command.clone(), false));

    let looked = Fact::Lagging(Lagging {
        missing_transactions: 3,
    });
    let mut slot = CommandSlot::default();
    started(slot.command(&about, command.clone(), false));
    slot.finished(&about, command.name(), Some(looked));
    started(slot.command(&about, command, true));
}

/// A command that the record has left behind is not begun, and the one that is carried out stops once the record moves on, by a record
/// or by a command of a later state. report: B30
#[test]
fn the_record_leaves_commands_behind() {
    let (about, command) = fencing();
    let mut slot = CommandSlot::default();
    let (_, cancel) = started(slot.command(&about, command.clone(), false));
    slot.record(&later(&about), true);
    assert!(cancel.is_set());
    assert!(matches!(slot.command(&about, command.clone(), true), Decision::Stale));

    let mut slot = CommandSlot::default();
    let (_, cancel) = started(slot.command(&about, command.clone(), false));
    started(slot.command(&later(&about), command.clone(), false));
    assert!(cancel.is_set());

    let mut slot = CommandSlot::default();
    let (_, cancel) = started(slot.command(&about, command, false));
    slot.record(&about, false);
    assert!(cancel.is_set(), "the run has ended");
}

/// A record of the same state, or an older one that comes late, stops nothing; the record of a new run stops everything.
#[test]
fn only_news_stops_a_command() {
    let (about, command) = fencing();
    let current = later(&about);
    let mut slot = CommandSlot::default();
    let (_, cancel) = started(slot.command(&current, command, false));
    slot.record(&current, true);
    slot.record(&about, true);
    assert!(!cancel.is_set());
    let other = RunRef {
        run_id: run_id(2),
        ..current
    };
    slot.record(&other, true);
    assert!(cancel.is_set());
    slot.close();
}

/// What is still said of an ended run stops nothing of the next one, in a process that has served both and in one that has just
/// started: neither its last record, nor a live one from before, nor a command. spec: X-ORD-01
#[test]
fn an_ended_runs_last_words_do_not_stop_the_next_run() {
    let (before, command) = fencing();
    let next = RunRef {
        run_id: run_id(2),
        ..before.clone()
    };
    let mut slot = CommandSlot::default();
    started(slot.command(&before, command.clone(), false));
    slot.finished(&before, command.name(), None);
    slot.record(&later(&before), false);
    slot.record(&next, true);
    let (given, cancel) = started(slot.command(&next, command.clone(), false));
    assert!(given.first_hand);
    slot.record(&later(&before), false);
    slot.record(&before, true);
    assert!(matches!(slot.command(&before, command.clone(), true), Decision::Stale));
    assert!(!cancel.is_set());

    let mut slot = CommandSlot::default();
    let (_, cancel) = started(slot.command(&next, command, false));
    slot.record(&later(&before), false);
    assert!(!cancel.is_set());
}

/// A command of an earlier run that comes late, to a process that has heard of the live one alone, is refused and stops nothing; one of a later
/// run is begun, whatever the clock says that its id was made by. spec: X-ORD-01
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
            slot.record(&about, true);
        }
        let (_, cancel) = started(slot.command(&about, command.clone(), false));
        assert!(matches!(slot.command(&late, command.clone(), true), Decision::Stale));
        assert!(!cancel.is_set());
        let next = RunRef {
            epoch: late.epoch.next(),
            ..late.clone()
        };
        started(slot.command(&next, command.clone(), false));
        assert!(cancel.is_set());
    }
}
