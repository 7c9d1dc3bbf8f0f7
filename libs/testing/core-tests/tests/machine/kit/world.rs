//! The test world: one group, a clock and all emitted effects. Steps are applied as the status writer applies them.

use bloodraven_failover::planned::absence::{ManagerLiveness, handle_manager_liveness};
use bloodraven_failover::planned::stall;
use bloodraven_failover::{commands, needs_holds, step};
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::run::step::{Effect, IllegalInput, Input, LogLine, Step, Verdict, Write};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::command::UnfenceSource;
use bloodraven_types::enums::{OnCooldown, OnSyncTimeout};
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::group::PlannedFailoverHold;
use bloodraven_types::{
    Command, EventReason, Fact, Group, Outcome, Phase, PlannedFailover, Reason, ResourceVersion, RunId, RunRef,
    SiteName, Warning,
};
use uuid::Uuid;

use super::groups::{self, PDX, at};
use super::{Ending, facts};

/// One group and the effects of the steps applied to it.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) group: Group,
    /// Seconds since the start of the test.
    pub(crate) now: i64,
    pub(crate) effects: Vec<Effect>,
    /// The number of conditional writes so far.
    pub(crate) writes: u32,
    ids: u128,
}

impl World {
    pub(crate) fn of(group: Group) -> Self {
        Self {
            group,
            now: 0,
            effects: Vec::new(),
            writes: 0,
            ids: 0,
        }
    }

    /// A group without a cache.
    pub(crate) fn orders() -> Self {
        Self::of(groups::orders())
    }

    /// A group with a cache.
    pub(crate) fn with_cache(on_sync_timeout: OnSyncTimeout) -> Self {
        let mut group = groups::orders();
        groups::with_cache(&mut group, on_sync_timeout);
        Self::of(group)
    }

    /// A run to `pdx` advanced to `phase` along the success path. `RollingBack` is reached through `TargetLost`.
    pub(crate) fn at_phase(phase: Phase) -> Self {
        let cached = matches!(phase, Phase::WaitingForDragonflySync | Phase::PromotingDragonfly);
        let mut world = if cached {
            Self::with_cache(OnSyncTimeout::Proceed)
        } else {
            Self::orders()
        };
        if phase == Phase::Deferred {
            world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
            groups::record_failover(&mut world.group, groups::IAD, -100);
        }
        world.annotate(PDX);
        world.advance_to(phase);
        world
    }

    /// A run that left its source fenced because of `obstacle`.
    pub(crate) fn left_fenced(obstacle: UnfenceObstacle) -> Self {
        let mut world = Self::at_phase(Phase::RollingBack);
        world.deliver(facts::unfence_failed(obstacle));
        assert_eq!(world.ending().0, Outcome::SourceLeftFenced);
        world
    }

    fn advance_to(&mut self, phase: Phase) {
        for _ in 0..20 {
            if self.phase() == phase {
                return;
            }
            let next = match self.phase() {
                Phase::Admitting if phase == Phase::Failed => facts::refused(Reason::TargetUnhealthy),
                Phase::Admitting => facts::granted(),
                Phase::Fencing => facts::fenced(),
                Phase::Draining => facts::drained(),
                Phase::WaitingForLag if phase == Phase::RollingBack => facts::catch_up_failed(Reason::TargetLost),
                Phase::WaitingForLag => facts::caught_up(),
                Phase::WaitingForDragonflySync => {
                    self.deliver(facts::cache_offset(Some(81_723)));
                    facts::cache_synced(81_723)
                }
                Phase::PromotingDragonfly => facts::cache_taken_over(),
                Phase::Promoting if phase == Phase::Publishing => {
                    self.deliver(facts::promoted());
                    return self.stop_at_publishing();
                }
                Phase::Promoting => {
                    self.deliver(facts::promoted());
                    facts::published()
                }
                other @ (Phase::Deferred
                | Phase::Publishing
                | Phase::RollingBack
                | Phase::Succeeded
                | Phase::Failed) => panic!("{other} does not lead to {phase}"),
            };
            self.deliver(next);
        }
        panic!("{phase} was not reached");
    }

    /// Stops write by write at `Publishing`. A run leaves that phase in the same pass, so only a crash makes it last.
    fn stop_at_publishing(&mut self) {
        let mut input = self.input_of(facts::published());
        while self.phase() != Phase::Publishing {
            input = self.apply_first_write(input).unwrap().unwrap();
        }
    }

    pub(crate) fn run(&self) -> &PlannedFailover {
        self.group.run().expect("there is a run")
    }

    pub(crate) fn run_mut(&mut self) -> &mut PlannedFailover {
        self.group.status.planned_failover.as_mut().expect("there is a run")
    }

    pub(crate) fn phase(&self) -> Phase {
        self.run().phase
    }

    pub(crate) fn ending(&self) -> Ending {
        let result = self.run().result.as_ref().expect("the run has ended");
        (result.outcome, result.reason)
    }

    pub(crate) fn hold(&self) -> &PlannedFailoverHold {
        let hold = self.group.status.planned_failover_hold.as_ref();
        hold.expect("a hold is in effect")
    }

    pub(crate) fn warnings(&self) -> Vec<Warning> {
        self.run().result.as_ref().expect("the run has ended").warnings.clone()
    }

    pub(crate) fn has_request(&self) -> bool {
        self.group.annotation(PLANNED_FAILOVER).is_some()
    }

    pub(crate) fn run_ref(&self) -> RunRef {
        RunRef::of(&self.group).expect("there is a run")
    }

    pub(crate) fn commands(&self) -> Vec<Command> {
        commands(&self.group)
    }

    /// The record's only command.
    pub(crate) fn command(&self) -> Command {
        let commands = self.commands();
        assert_eq!(commands.len(), 1, "{commands:?}");
        commands[0].clone()
    }

    /// The record's only command, which must be an unfence.
    pub(crate) fn unfence_command(&self) -> UnfenceSource {
        let Command::Unfence(unfence) = self.command() else {
            panic!("{:?}", self.command())
        };
        unfence
    }

    /// The reason for the rollback.
    pub(crate) fn rollback_reason(&self) -> Reason {
        let rollback = self.run().rollback.as_ref();
        rollback.expect("the run is rolling back").reason
    }

    #[track_caller]
    pub(crate) fn assert_ended(&self, outcome: Outcome, reason: Reason) {
        assert_eq!(self.ending(), (outcome, Some(reason)));
    }

    /// The Events so far, with their messages.
    pub(crate) fn events(&self) -> Vec<(EventReason, &str)> {
        let events = self.effects.iter().filter_map(|effect| {
            let Effect::Event { reason, message } = effect else {
                return None;
            };
            Some((*reason, message.as_str()))
        });
        events.collect()
    }

    /// The named log lines so far.
    pub(crate) fn log_lines(&self) -> Vec<&LogLine> {
        let lines = self.effects.iter().filter_map(|effect| {
            let Effect::Log(line) = effect else { return None };
            Some(line)
        });
        lines.collect()
    }

    /// The reason for each release of the claim.
    pub(crate) fn release_reasons(&self) -> Vec<&'static str> {
        let released = self.effects.iter().filter_map(|effect| {
            let Effect::Released { why } = effect else { return None };
            Some(*why)
        });
        released.collect()
    }

    /// The finished runs, as the metric counts them.
    pub(crate) fn counted_outcomes(&self) -> Vec<(&str, Outcome)> {
        let ends = self.effects.iter().filter_map(|effect| {
            let Effect::Ended { target, outcome, .. } = effect else {
                return None;
            };
            Some((target.as_str(), *outcome))
        });
        ends.collect()
    }

    /// Sets an annotation manually.
    pub(crate) fn set_annotation(&mut self, key: &str, value: &str) {
        self.group.annotations.insert(key.to_owned(), value.to_owned());
        self.bump_resource_version();
    }

    /// Removes an annotation manually.
    pub(crate) fn remove_annotation(&mut self, key: &str) {
        self.group.annotations.remove(key);
        self.bump_resource_version();
    }

    /// Handles an input as the status writer does when status writes fail.
    pub(crate) fn input_without_status(&mut self, input: Input) {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let Ok(Verdict::Write(step)) = step(&self.group, input.clone(), at(self.now)) else {
                return;
            };
            match &step.write {
                Write::Annotations(_) => {
                    self.commit(&step);
                    self.effects.extend(step.effects);
                    next = step.next_input;
                }
                Write::Status(failed) => {
                    match stall::handle_status_write_failure(&self.group, failed, &input, at(self.now)) {
                        Verdict::Nothing(effects) => self.effects.extend(effects),
                        Verdict::Write(step) => {
                            self.commit(&step);
                            self.effects.extend(step.effects);
                        }
                    }
                    return;
                }
            }
        }
    }

    /// Redelivers `fact` once per second for `seconds` while status writes fail.
    pub(crate) fn stall_for(&mut self, fact: &Fact, seconds: i64) {
        let end = self.now + seconds;
        while self.now <= end {
            self.input_without_status(self.input_of(fact.clone()));
            self.advance_clock(1);
        }
    }

    /// Reports the topology manager's state once per second for `seconds`.
    pub(crate) fn report_manager_for(&mut self, manager: ManagerLiveness, seconds: i64) {
        for _ in 0..=seconds {
            match handle_manager_liveness(&self.group, manager, at(self.now)) {
                Verdict::Nothing(effects) => self.effects.extend(effects),
                Verdict::Write(step) => self.apply_step(step),
            }
            self.advance_clock(1);
        }
    }

    /// The message of the last Event with this reason.
    pub(crate) fn last_event_message(&self, wanted: EventReason) -> &str {
        let found = self.events().into_iter().rev().find(|(reason, _)| *reason == wanted);
        found
            .unwrap_or_else(|| panic!("no {wanted} among {:?}", self.events()))
            .1
    }

    pub(crate) fn count_events(&self, wanted: EventReason) -> usize {
        self.events().iter().filter(|(reason, _)| *reason == wanted).count()
    }

    /// Advances the clock.
    pub(crate) fn advance_clock(&mut self, seconds: i64) {
        self.now += seconds;
    }

    /// Advances the clock and delivers a tick.
    pub(crate) fn tick_after(&mut self, seconds: i64) {
        self.advance_clock(seconds);
        self.tick();
    }

    pub(crate) fn tick(&mut self) {
        self.input(Input::Tick).expect("a tick has a place everywhere");
    }

    /// Annotates the group as an administrator would, and delivers the request.
    pub(crate) fn annotate(&mut self, value: &str) {
        self.write_request(value);
        self.input(self.request()).expect("a request has a place everywhere");
    }

    /// Annotates the group without delivering the request yet.
    pub(crate) fn write_request(&mut self, value: &str) {
        self.group
            .annotations
            .insert(PLANNED_FAILOVER.to_owned(), value.to_owned());
        self.ids += 1;
        self.bump_resource_version();
    }

    /// Removes the request annotation manually.
    pub(crate) fn remove_request(&mut self) {
        self.group.annotations.remove(PLANNED_FAILOVER);
        self.bump_resource_version();
    }

    /// The input that admission sends for the current annotation.
    pub(crate) fn request(&self) -> Input {
        Input::Requested {
            run_id: RunId::new(Uuid::from_u128(0xA000 + self.ids)),
            value: self.group.annotation(PLANNED_FAILOVER).unwrap().to_owned(),
        }
    }

    /// Delivers a fact about the current run.
    pub(crate) fn deliver(&mut self, fact: Fact) {
        let name = fact.name();
        let input = self.input_of(fact);
        if let Err(illegal) = self.input(input) {
            panic!("{name}: {illegal}");
        }
    }

    /// Delivers the facts in order.
    pub(crate) fn deliver_all<const N: usize>(&mut self, facts: [Fact; N]) {
        for fact in facts {
            self.deliver(fact);
        }
    }

    /// Asserts that the fact is rejected and changes nothing.
    pub(crate) fn assert_rejected(&mut self, fact: Fact) {
        let before = (self.group.clone(), self.effects.len());
        let input = self.input_of(fact);
        self.input(input).unwrap_err();
        assert_eq!(before, (self.group.clone(), self.effects.len()));
    }

    pub(crate) fn input_of(&self, fact: Fact) -> Input {
        let run_id = self.group.run().map_or(RunId::new(Uuid::nil()), |run| run.run_id);
        Input::from_fact(run_id, fact).unwrap()
    }

    /// Handles an input and all its follow-up inputs.
    pub(crate) fn input(&mut self, input: Input) -> Result<(), IllegalInput> {
        let (mut next, mut writes) = (Some(input), 0);
        while let Some(input) = next.take() {
            next = self.apply_first_write(input)?;
            writes += 1;
            assert!(writes < 12, "a pass does not end");
        }
        Ok(())
    }

    /// Handles an input up to its first write, like a process that is killed right afterwards, and returns the
    /// follow-up input.
    pub(crate) fn apply_first_write(&mut self, input: Input) -> Result<Option<Input>, IllegalInput> {
        let now = at(self.now);
        let mut read = self.group.clone();
        if !needs_holds(&read, &input, now) {
            // The status writer lists the holds only for an input that asks for them.
            read.holds.clear();
        }
        match step(&read, input, now)? {
            Verdict::Nothing(effects) => {
                self.effects.extend(effects);
                Ok(None)
            }
            Verdict::Write(step) => {
                self.commit(&step);
                self.effects.extend(step.effects);
                Ok(step.next_input)
            }
        }
    }

    /// Applies a step that was not produced by an input.
    pub(crate) fn apply_step(&mut self, step: Step) {
        self.commit(&step);
        self.effects.extend(step.effects);
        if let Some(next) = step.next_input {
            self.input(next).expect("what follows has a place");
        }
    }

    /// Applies the conditional write after checking the invariants of every write.
    pub(crate) fn commit(&mut self, step: &Step) {
        if let Write::Status(status) = &step.write {
            assert_changes_only_own_fields(&self.group, status);
        }
        groups::apply(&mut self.group, step.write.clone());
        self.writes += 1;
        self.bump_resource_version();
    }

    pub(crate) fn bump_resource_version(&mut self) {
        let version: u64 = self.group.resource_version.as_str().parse().unwrap();
        self.group.resource_version = ResourceVersion::new((version + 1).to_string());
    }

    /// Removes a site from the spec.
    pub(crate) fn drop_site(&mut self, name: &str) {
        self.group.spec.sites.retain(|site| site.name != SiteName::new(name));
        self.bump_resource_version();
    }
}

/// Asserts that a status write increments the run's revision by one and changes no field owned by others. Acknowledging
/// a hold leaves the run unchanged.
fn assert_changes_only_own_fields(before: &Group, after: &bloodraven_types::GroupStatus) {
    assert_eq!(after.sites, before.status.sites);
    assert_eq!(after.active_site, before.status.active_site);
    let owned = holder(before);
    if matches!(owned, Claim::Other { .. }) {
        assert_eq!(after.claim, before.status.claim, "another actor holds the claim");
    }
    assert!(after.legacy_run.is_none() || after.legacy_run == before.status.legacy_run);
    if after.planned_failover == before.status.planned_failover {
        assert!(after.planned_failover_hold.is_none());
        assert_eq!(
            after.claim.as_ref().map(|claim| claim.epoch),
            before.status.claim.as_ref().map(|claim| claim.epoch)
        );
        return;
    }
    let run = after.planned_failover.as_ref().expect("a status write keeps the run");
    let known = before.run().filter(|known| known.run_id == run.run_id);
    let revision = known.map_or(0, |known| known.revision.get());
    assert_eq!(run.revision.get(), revision + 1, "one revision a write");
    if let Some(known) = known {
        assert!(!known.phase.is_terminal(), "a terminal record is never rewritten");
    }
    let epoch = after.claim.as_ref().map_or(0, |claim| claim.epoch.get());
    let taken = known.is_some_and(|known| known.phase == Phase::Admitting) && run.phase == Phase::Fencing;
    assert!(!taken || owned == Claim::Free, "a claim is taken that is not free");
    assert_eq!(
        epoch,
        before.epoch().get() + u64::from(taken),
        "the epoch grows with the claim's taking alone"
    );
}
