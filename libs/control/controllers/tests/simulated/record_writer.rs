//! The record writer persists before it publishes, settles ambiguous writes, and drops facts about other records.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bloodraven_controllers::ReceivedCommand;
use bloodraven_controllers::status_writer::record_writer::{InputResult, PendingFacts};
use bloodraven_group::run::step::Input;
use bloodraven_sim::api::WriteFault;
use bloodraven_sim::fixture::{SOURCE, TARGET, run_id, uuid_of};
use bloodraven_sim::{Event, Fault, FaultPoint, Journal, Kind, World, WorldBuilder, Writer};
use bloodraven_types::fact::{CaughtUp, Drained, Fenced, Requested};
use bloodraven_types::{
    Command, Epoch, EventReason, Fact, Group, ObjectUid, Outcome, Phase, Reason, Revision, RunRef, SiteName, SiteState,
    Timestamp, annotation,
};
use futures::FutureExt as _;

use crate::common::{assert_took, commit_on_target, ending, execute, execute_command, run_to_completion, timed};
use crate::durability::annotation_writes;
use crate::rollback::rollback_from_lag_wait;
use crate::scenario::{run_planned_failover, run_scenario, wait_until_cleaned_up};

/// Asserts that the run succeeded, each step ran once, and nothing was done before it was recorded.
fn assert_succeeded_once(world: &World, group: &Group, case: &str) {
    let journal = world.journal();
    assert_eq!(ending(group), (Outcome::Succeeded, None), "{case}\n{}", journal.text());
    assert_eq!(journal.role_changes(SOURCE), [Kind::SetSuperReadOnly], "{case}");
    let steps = [Kind::StopReplica, Kind::ResetReplicaAll, Kind::OpenForWrites];
    assert_eq!(journal.role_changes(TARGET), steps, "{case}");
    assert_eq!(world.violations(), Vec::<String>::new(), "{case}");
    assert_sent_after_commit(&journal, case);
    let emitted = journal.emitted_events();
    for reason in [
        EventReason::PlannedFailoverStarted,
        EventReason::PlannedFailoverClaimGranted,
        EventReason::PlannedFailoverDrainStarted,
        EventReason::PlannedFailoverTargetCaughtUp,
        EventReason::PlannedFailoverSucceeded,
    ] {
        let times = emitted.iter().filter(|one| **one == reason).count();
        assert_eq!(times, 1, "{case}: {reason}\n{}", journal.text());
    }
}

/// Asserts that each command, announcement and Event comes after the write that it refers to.
fn assert_sent_after_commit(journal: &Journal, case: &str) {
    let mut committed = 0;
    for entry in journal.entries() {
        match &entry.event {
            Event::Wrote { revision, .. } => committed = *revision,
            Event::CommandSent { about, .. } | Event::Announced(about, _) => {
                assert!(about.revision.get() <= committed, "{case}: {entry:?} before its commit");
            }
            _ => {}
        }
    }
    let first_event = journal.position(|event| matches!(event, Event::Emitted(..)));
    let first_write = journal.position(|event| {
        matches!(
            event,
            Event::Wrote {
                by: Writer::RecordWriter,
                ..
            }
        )
    });
    assert!(first_event > first_write, "{case}: an Event before the first commit");
}

/// The tokens of the status fence, in order.
fn tokens(journal: &Journal) -> Vec<i128> {
    let written = annotation_writes(journal, annotation::STATUS_FENCE).into_iter();
    written.filter_map(|(_, token)| token?.parse().ok()).collect()
}

/// The number of commands, announcements and Events so far.
fn count_messages(world: &World) -> usize {
    let is_emitted = |event: &Event| {
        matches!(
            event,
            Event::CommandSent { .. } | Event::Announced(..) | Event::Emitted(..)
        )
    };
    let journal = world.journal();
    journal
        .entries()
        .iter()
        .filter(|entry| is_emitted(&entry.event))
        .count()
}

/// The commands issued so far, each with its attempt number.
fn issued_commands(journal: &Journal) -> Vec<(RunRef, u64, Command)> {
    let ordered = journal.entries().iter().filter_map(|entry| match &entry.event {
        Event::CommandSent {
            about,
            attempt,
            command,
        } => Some((about.clone(), *attempt, command.clone())),
        _ => None,
    });
    ordered.collect()
}

/// The number of durable writes in a run.
fn writes_of_a_run() -> u32 {
    let world = WorldBuilder::new(1).build();
    let group = run_planned_failover(&world);
    assert_succeeded_once(&world, &group, "nothing goes wrong");
    let writes = world.state().api.writes();
    assert!(writes >= 9, "{writes}");
    writes
}

/// A write that the API server refuses is followed by no command, announcement or Event. spec: PF-DUR-01
#[test]
fn nothing_is_sent_without_a_commit() {
    let world = WorldBuilder::new(2).build();
    world.advance_to_phase(Phase::Fencing);
    world.state().api.forbids_status = Some(403);
    let about = world.command().unwrap().0;
    let mut writer = world.writer();
    let handled = world.run(writer.handle_fact(&about, fenced())).unwrap();
    assert_matches!(handled, InputResult::Retry(_));
    assert_eq!(count_messages(&world), 0);
    world.state().api.forbids_status = None;
    assert_eq!(
        world.run(writer.handle_fact(&about, fenced())).unwrap(),
        InputResult::Done
    );
    assert!(
        count_messages(&world) >= 3,
        "the command, the announcement and the Event"
    );
    assert_sent_after_commit(&world.journal(), "after the permission came back");
}

/// A drain that left no session.
fn drained() -> Fact {
    Fact::Drained(Drained {
        remaining_connections: Some(0),
        killed: 0,
        error: None,
        protected_sessions: Vec::new(),
    })
}

fn fenced() -> Fact {
    Fact::Fenced(Fenced {
        source_server_uuid: uuid_of(SOURCE),
        gtid_set: format!("{}:1-100", uuid_of(SOURCE)),
        apply_time: Timestamp::from_unix_seconds(1_776_000_010),
        unreachable_peers: Vec::new(),
        ended_sessions: Vec::new(),
        target_caught_up: None,
    })
}

/// The run succeeds, with no step repeated or unrecorded, if any durable write has a lost request, a lost reply, a
/// reply 20 s late, or a late commit before, between or after the record writer's reads and fences.
/// spec: PF-DUR-01, PF-DUR-02; report: B60
#[test]
fn every_ambiguous_write_is_settled() {
    let millis = Duration::from_millis;
    let mut faults = vec![
        WriteFault::LostRequest,
        WriteFault::LostReply,
        WriteFault::LateReply(Duration::from_secs(20)),
    ];
    // The record writer's second read and its fence take a few milliseconds each, so these delays cover every point in
    // between.
    faults.extend((1..=14).map(|late| WriteFault::LateCommit(millis(late))));
    faults.extend([90, 110, 5_000].map(|late| WriteFault::LateCommit(millis(late))));
    for number in 0..writes_of_a_run() {
        for fault in &faults {
            let world = WorldBuilder::new(3).build();
            world.state().api.faults.insert(number, *fault);
            let group = run_planned_failover(&world);
            let case = format!("write {number}, {fault:?}");
            assert_succeeded_once(&world, &group, &case);
            let tokens = tokens(&world.journal());
            assert!(
                tokens.is_sorted_by(|earlier, later| earlier < later),
                "{case}: {tokens:?}"
            );
        }
    }
}

/// The status fence token always advances past the stored one, by one if the clock is behind it. spec: PF-DUR-02
#[test]
fn the_token_moves_past_the_stored_one() {
    let stored = i128::from(u64::MAX);
    let world = WorldBuilder::new(4).build();
    let (key, value) = (annotation::STATUS_FENCE.to_owned(), stored.to_string());
    world.state().edit(|group| _ = group.annotations.insert(key, value));
    for number in [3, 6] {
        world.state().api.faults.insert(number, WriteFault::LostRequest);
    }
    let group = run_planned_failover(&world);
    assert_succeeded_once(&world, &group, "a clock that is behind");
    assert_eq!(
        tokens(&world.journal()),
        [stored, stored + 1, stored + 2],
        "{}",
        world.journal().text()
    );
}

/// A competing write before any or every write of a run neither breaks the run nor is overwritten.
/// spec: PF-DUR-01; report: B56
#[test]
fn competing_writes_do_not_break_a_run() {
    let intrude = |world: &World, number: u32| {
        world.at_occurrence(FaultPoint::BeforeWrite, number, move |state| {
            state.edit(|group| _ = group.annotations.insert(format!("example.org/{number}"), String::new()));
        });
    };
    let writes = writes_of_a_run();
    for number in 0..writes {
        let world = WorldBuilder::new(5).build();
        intrude(&world, number);
        let group = run_planned_failover(&world);
        assert_succeeded_once(&world, &group, &format!("another writer before write {number}"));
    }
    let world = WorldBuilder::new(6).build();
    // Each write now takes two attempts.
    (0..writes).for_each(|number| intrude(&world, number * 2));
    let group = run_planned_failover(&world);
    assert_succeeded_once(&world, &group, "another writer before every write");
    let theirs = group
        .annotations
        .keys()
        .filter(|key| key.starts_with("example.org/"))
        .count();
    let begun = world.state().api.writes();
    let met = (0..writes).filter(|number| number * 2 < begun).count();
    assert!(met >= 9, "{met}");
    assert_eq!(theirs, met);
}

/// A fact about another object of the same name, another run, another claim epoch or a future revision is dropped; a
/// fact from an earlier revision is evaluated against the current phase. spec: PF-CLM-08; report: B49
#[test]
fn unrelated_facts_are_dropped() {
    let world = WorldBuilder::new(7).build();
    world.advance_to_phase(Phase::Fencing);
    let about = world.command().unwrap().0;
    let changes: [fn(&mut RunRef); 5] = [
        |about| about.uid = ObjectUid::new("uid-0"),
        |about| about.run_id = run_id(2),
        |about| about.epoch = about.epoch.next(),
        |about| about.epoch = Epoch::default(),
        |about| about.revision = about.revision.next(),
    ];
    let before = world.group();
    let mut writer = world.writer();
    for change in changes {
        let mut other = about.clone();
        change(&mut other);
        assert_eq!(
            world.run(writer.handle_fact(&other, fenced())).unwrap(),
            InputResult::Done
        );
        assert_eq!(world.group(), before, "{other:?}");
    }
    assert_eq!(
        world.run(writer.handle_fact(&about, fenced())).unwrap(),
        InputResult::Done
    );
    let draining = world.group();
    assert_eq!(draining.run().unwrap().phase, Phase::Draining);
    // The same fact is ignored when it is redelivered in the next phase.
    assert_eq!(
        world.run(writer.handle_fact(&about, fenced())).unwrap(),
        InputResult::Done
    );
    assert_eq!(world.group(), draining);
}

/// Replaying every command of a finished run in new processes, in order and in reverse, sends no statement and does not
/// change the object. spec: PF-CLM-04; report: B52, B30
#[test]
fn a_finished_run_cannot_be_replayed() {
    let world = WorldBuilder::new(8).build();
    run_planned_failover(&world);
    // Requests that the stopped processes had already sent still arrive.
    world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
    let orders = issued_commands(&world.journal());
    assert!(orders.len() >= 6, "{orders:?}");
    let before = (world.group(), world.journal().entries().len());
    for (about, _, command) in orders.iter().chain(orders.iter().rev()) {
        for first_hand in [true, false] {
            let given = ReceivedCommand {
                about: about.clone(),
                command: command.clone(),
                first_hand,
            };
            execute_command(&world, given).unwrap_err();
        }
    }
    assert_eq!(world.group(), before.0);
    let entries = world.journal().entries().len();
    assert_eq!(entries, before.1, "not one statement of any kind");
}

/// Unanswered commands are reissued no earlier than the interval, each time with a higher attempt number.
#[test]
fn a_reminder_has_a_higher_attempt() {
    let world = WorldBuilder::new(9).build();
    world.advance_to_phase(Phase::Fencing);
    let about = world.command().unwrap().0;
    let mut writer = world.writer();
    world.run(writer.handle_fact(&about, fenced())).unwrap();
    let interval = Duration::from_secs(2);
    world
        .run(async {
            for _ in 0..3 {
                writer.resend_commands(interval).await;
                world.time.sleep(Duration::from_millis(1_900)).await;
                writer.resend_commands(interval).await;
                world.time.sleep(Duration::from_millis(200)).await;
            }
        })
        .unwrap();
    let orders = issued_commands(&world.journal());
    let names: Vec<_> = orders.iter().map(|(_, _, command)| command.name()).collect();
    assert_eq!(names, ["drain", "await-catch-up"].repeat(3));
    let numbers: Vec<_> = orders.iter().step_by(2).map(|(_, attempt, _)| *attempt).collect();
    assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "{numbers:?}");
    assert_eq!(numbers[0], 1);
}

/// Successive status writers reissue a command under unused attempt numbers, because duplicates of an earlier message
/// would be dropped, and never as the first attempt, because a predecessor may have issued it.
/// spec: PF-DUR-12, PF-FEN-05
#[test]
fn a_successor_uses_new_attempt_numbers() {
    let world = WorldBuilder::new(13).build();
    world.advance_to_phase(Phase::Fencing);
    let interval = Duration::from_secs(2);
    for _ in 0..3 {
        let mut writer = world.writer();
        world
            .run(async {
                writer.handle_input(Input::Tick).await;
                for _ in 0..3 {
                    writer.resend_commands(interval).await;
                    world.time.sleep(interval).await;
                }
            })
            .unwrap();
    }
    let mut given = BTreeSet::new();
    for (about, attempt, command) in issued_commands(&world.journal()) {
        let id = (about.revision, command.name(), attempt);
        assert!(attempt > 1 && given.insert(id), "{id:?} was used before");
    }
    assert!(given.len() >= 9, "{given:?}");
}

/// A fact that arrived during the previous write is used without issuing its command again, and changes nothing when it
/// is later delivered normally.
#[test]
fn a_prefetched_result_is_not_requested() {
    let world = WorldBuilder::new(12).build();
    let draining = world.advance_to_phase(Phase::Draining);
    let about = world.command().unwrap().0;
    let fence = draining.run().and_then(|run| run.fence.clone()).unwrap();
    let caught_up = Fact::CaughtUp(CaughtUp {
        target_server_uuid: uuid_of(TARGET),
        gtid_executed: fence.gtid_set.unwrap(),
    });
    let pending = PendingFacts::default();
    pending.push(&about, &caught_up, world.time.now());
    let mut writer = world.writer().with_pending_facts(pending);
    world.run(writer.handle_fact(&about, drained())).unwrap();
    let promoting = world.group();
    assert_eq!(promoting.run().unwrap().phase, Phase::Promoting);
    let orders = issued_commands(&world.journal());
    let asked = |name| orders.iter().filter(|(_, _, command)| command.name() == name).count();
    assert_eq!((asked("await-catch-up"), asked("promote")), (0, 1));
    assert_eq!(
        world.run(writer.handle_fact(&about, caught_up)).unwrap(),
        InputResult::Done
    );
    assert_eq!(world.group(), promoting);
}

/// A record writer with a stale view fails the precondition of every write, so it neither replays nor overwrites a
/// finished run, and sends no command or Event. report: B58
#[test]
fn a_stale_view_repeats_nothing() {
    let world = WorldBuilder::new(11).build();
    world.advance_to_phase(Phase::Fencing);
    let (old, about) = (world.group(), world.command().unwrap().0);
    let mut late = world.writer();
    world.run(late.handle_input(Input::Tick)).unwrap();
    let ended = run_scenario(&world, wait_until_cleaned_up(&world, Duration::from_secs(300)));
    assert_eq!(ended.run().unwrap().phase, Phase::Succeeded);
    let before = world.group();
    let message_counts = count_messages(&world);
    world
        .run(async {
            for _ in 0..2 {
                assert_eq!(late.handle_fact(&about, fenced()).await, InputResult::Done);
                late.handle_change(&old.clone().into());
                assert_eq!(late.handle_input(Input::Tick).await, InputResult::Done);
                late.resend_commands(Duration::ZERO).await;
            }
        })
        .unwrap();
    assert_eq!(world.group(), before);
    assert_eq!(count_messages(&world), message_counts, "{}", world.journal().text());
}

/// A live probe, not the status, decides whether an earlier run's fence has healed: a read-only source rejects the
/// request and keeps the old run, a writable one admits it, and an unresponsive one makes it wait. spec: PF-ADM-16
#[test]
fn a_fence_counts_as_lifted_when_a_probe_shows_it() {
    for (reported, found, begins) in [
        (SiteState::Writable, SiteState::ReadOnly, false),
        (SiteState::Writable, SiteState::Unknown, false),
        (SiteState::ReadOnly, SiteState::Writable, true),
    ] {
        let world = rollback_from_lag_wait(Reason::LagTimeout);
        world.inject_faults(SOURCE, Some(Kind::OpenForWrites), 0, u32::MAX, Fault::Refuse(1205));
        assert_eq!(run_to_completion(&world).outcome, Outcome::SourceLeftFenced);
        let ended = world.group().run().unwrap().run_id;
        world.state().edit(|group| {
            let source = group.status.sites.iter_mut().find(|site| site.name == SOURCE);
            source.unwrap().state = reported;
        });
        world.state().annotate(Some(TARGET));
        let asked = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&asked);
        let mut writer = world.writer().with_site_prober(Arc::new(move |site| {
            seen.lock().unwrap().push(site);
            futures::future::ready(found).boxed()
        }));
        let input = Input::Requested {
            run_id: run_id(2),
            value: TARGET.to_owned(),
        };
        world.run(writer.handle_input(input)).unwrap();
        assert_eq!(*asked.lock().unwrap(), [SiteName::new(SOURCE)]);
        let group = world.group();
        assert_eq!(group.run().unwrap().run_id != ended, begins, "{found}");
        let known = group.status.sites.iter().find(|site| site.name == SOURCE).unwrap();
        assert_eq!(known.state, reported, "the sites are the topology manager's to write");
        let emitted = world.journal().emitted_events();
        let refused = emitted.contains(&EventReason::PlannedFailoverRejected);
        assert_eq!(refused, found == SiteState::ReadOnly, "{found}");
    }
}

/// A request is evaluated against the current object, because admission may see the annotation before the record
/// writer's cached copy has it. spec: PF-ADM-03, PF-REQ-07
#[test]
fn a_request_is_evaluated_against_the_current_object() {
    let world = WorldBuilder::new(14).build();
    let mut writer = world.writer();
    world.run(writer.handle_input(Input::Tick)).unwrap();
    assert!(writer.cached_group().is_some());
    world.state().annotate(Some(TARGET));
    let group = world.group();
    let about = RunRef {
        group: group.key.clone(),
        uid: group.uid.clone(),
        run_id: run_id(1),
        revision: Revision::default(),
        epoch: group.epoch(),
    };
    let requested = Fact::Requested(Requested {
        value: TARGET.to_owned(),
    });
    world.run(writer.handle_fact(&about, requested)).unwrap();
    let phase = world.group().run().map(|run| run.phase);
    assert_eq!(phase, Some(Phase::Admitting), "{}", world.journal().text());
}

/// An unresponsive API server blocks the record writer for at most one pass, one write and its settlement, and the same
/// fact is recorded once it responds again. spec: PF-DUR-11
#[test]
fn a_pass_ends_although_the_api_server_is_unresponsive() {
    let world = WorldBuilder::new(15).build();
    world.advance_to_phase(Phase::Draining);
    let about = world.command().unwrap().0;
    let next = world.state().api.writes();
    world.state().api.faults.insert(next, WriteFault::LostReply);
    world.at(FaultPoint::AfterWrite, |state| state.api.is_reachable = false);
    let mut writer = world.writer();
    let (handled, took) = timed(&world, || world.run(writer.handle_fact(&about, drained())).unwrap());
    assert_matches!(handled, InputResult::Retry(_));
    assert_took(took, 0.0..=50.0, "a pass, a write and its settling");
    world.state().api.is_reachable = true;
    assert_eq!(
        world.run(writer.handle_fact(&about, drained())).unwrap(),
        InputResult::Done
    );
    assert_eq!(world.group().run().unwrap().phase, Phase::WaitingForLag);
}

/// A target that the fencer's probe finds caught up is not waited for again, and a target with any other GTID set is.
#[test]
fn the_fence_can_answer_the_catch_up() {
    for (differs, expected) in [(false, Phase::Promoting), (true, Phase::WaitingForLag)] {
        let world = WorldBuilder::new(2).build();
        world.advance_to_phase(Phase::Fencing);
        if differs {
            commit_on_target(&world);
        }
        let mut writer = world.writer();
        for _ in [Phase::Fencing, Phase::Draining] {
            let (about, fact) = (world.command().unwrap().0, execute(&world));
            world.run(writer.handle_fact(&about, fact)).unwrap();
        }
        assert_eq!(world.group().run().unwrap().phase, expected);
    }
}

/// The watched version of an idle group is used without a read. It never replaces the record of a live run, which may
/// be newer.
#[test]
fn only_an_idle_group_is_taken_from_the_watch() {
    let world = WorldBuilder::new(2).build();
    let mut predecessor = world.writer();
    world.run(predecessor.handle_input(Input::Tick)).unwrap();
    world.run(predecessor.update_summary()).unwrap();
    let (idle, mut writer) = (Arc::new(world.group()), world.writer());
    writer.handle_change(&idle);
    assert_eq!(writer.cached_group(), Some(&*idle));

    world.advance_to_phase(Phase::Fencing);
    world.run(writer.handle_input_uncached(Input::Tick)).unwrap();
    for _ in 0..2 {
        writer.handle_change(&idle);
        assert_eq!(writer.cached_group(), None);
    }
}
