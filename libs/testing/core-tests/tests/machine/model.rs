//! A model check of every trace of the state machine and its two actors, one on the source and one on the target.
//!
//! A state consists of the object, the two servers' write state, and every fact reported so far. Facts may be lost,
//! duplicated or reordered; processes may be killed after any write, or between a statement and its report; timers may
//! fire late; another controller may record a failover; a site may leave the spec. As in production, actors send no
//! statement without `check_claimed` on the current object. Each actor reads only its own server, so the proof rests on
//! the record alone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bloodraven_failover::{commands, step};
use bloodraven_group::ownership::claim::check_claimed;
use bloodraven_group::run::step::{Input, Verdict};
use bloodraven_types::enums::OnSyncTimeout::{self, Fail, Proceed};
use bloodraven_types::fact::PromotionReach::{MayBeWritable, NothingWritten};
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::{Command, Fact, Group, Outcome, Phase, Reason, RunRef, StepState};

use crate::kit::{World, at, facts, groups};

/// Seconds that exceed every phase's deadline.
const PAST_DEADLINE_SECONDS: i64 = 1000;
/// A run has no more phases than this, so more late timers change nothing.
const MAX_LATE_TIMERS: i64 = 4;

/// One state of the whole system.
#[derive(Clone, PartialEq)]
struct State {
    group: Group,
    now: i64,
    source_fenced: bool,
    target_open: bool,
    pending_facts: BTreeMap<String, (RunRef, Fact)>,
}

/// An actor's step: the new state of the source's fence, the new write state of the target, and the reported fact.
struct ActorStep(Option<bool>, Option<bool>, Option<Fact>);

impl ActorStep {
    fn report(fact: Fact) -> Self {
        Self(None, None, Some(fact))
    }

    fn set_fenced(fenced: bool, tells: Option<Fact>) -> Self {
        Self(Some(fenced), None, tells)
    }

    fn set_writable(open: bool, tells: Option<Fact>) -> Self {
        Self(None, Some(open), tells)
    }
}

/// Every step that an actor may take, and truthfully report, for a command.
fn possible_steps(state: &State, command: &Command) -> Vec<ActorStep> {
    match command {
        Command::ProbeGrant(_) => vec![ActorStep::report(facts::granted())],
        Command::Fence(_) => vec![
            ActorStep::set_fenced(true, Some(facts::fenced())),
            ActorStep::set_fenced(true, Some(facts::fenced_with("mysqlsh"))),
            ActorStep::set_fenced(true, Some(facts::fence_failed(Reason::FenceFailed))),
            ActorStep::set_fenced(true, None),
            ActorStep::report(facts::fence_failed(Reason::AuthorityChanged)),
        ],
        Command::Drain(_) => vec![
            ActorStep::report(facts::drained()),
            ActorStep::report(facts::drain_failed(Reason::SourceLost)),
            ActorStep::report(facts::drain_failed(Reason::AuthorityChanged)),
        ],
        Command::AwaitCatchUp(_) => vec![
            ActorStep::report(facts::caught_up()),
            ActorStep::report(facts::caught_up_with("")),
            ActorStep::report(facts::catch_up_failed(Reason::TargetLost)),
        ],
        Command::SyncCache(command) if command.source_offset.is_none() => {
            vec![
                ActorStep::report(facts::cache_offset(Some(7))),
                ActorStep::report(facts::cache_offset(None)),
            ]
        }
        Command::SyncCache(_) => vec![ActorStep::report(facts::cache_synced(7))],
        Command::TakeOverCache(_) => vec![
            ActorStep::report(facts::cache_taken_over()),
            ActorStep::report(facts::cache_failed(Reason::DragonflyPromotionFailed)),
        ],
        Command::Promote(_) => {
            let mut acts = vec![
                ActorStep::set_writable(true, Some(facts::promoted())),
                ActorStep::set_writable(true, Some(facts::promotion_failed(Reason::TargetLost, MayBeWritable))),
                ActorStep::set_writable(true, None),
            ];
            if !state.target_open {
                // Reported by a process that has not made the target writable; another process may still do so before
                // the report arrives.
                acts.push(ActorStep::report(facts::promotion_failed(
                    Reason::PeerUnreadable,
                    NothingWritten,
                )));
            }
            acts
        }
        Command::RestoreTarget(_) => vec![
            ActorStep::set_writable(false, Some(facts::restored())),
            ActorStep::set_writable(false, None),
        ],
        Command::Unfence(command) if !command.attributable => {
            vec![ActorStep::report(facts::unfence_failed(
                UnfenceObstacle::FenceNotAttributable,
            ))]
        }
        Command::Unfence(command) => {
            let mut acts = vec![
                ActorStep::set_fenced(false, Some(facts::unfenced())),
                ActorStep::set_fenced(false, None),
                ActorStep::report(facts::unfence_failed(UnfenceObstacle::StatementsFailed)),
            ];
            if command.target_server_uuid.is_some() {
                acts.push(ActorStep::report(facts::unfence_failed(UnfenceObstacle::BothWritable)));
            }
            acts
        }
        Command::Publish(_) => vec![ActorStep::report(facts::published())],
        other @ (Command::EndLease(_)
        | Command::SurveyCandidates(_)
        | Command::DrainRelay(_)
        | Command::PromoteCandidate(_)
        | Command::PublishEmergency(_)) => panic!("{} is no command of a planned run", other.name()),
    }
}

impl State {
    fn group_key(&self) -> String {
        // No decision reads the history, and its times would multiply the states.
        let mut status = self.group.status.clone();
        status.history.clear();
        let status = serde_json::to_string(&status).unwrap();
        format!("{status} {:?} {}", self.group.annotations, self.group.spec.sites.len())
    }

    fn key(&self, group_key: String) -> (String, i64, bool, bool, Vec<String>) {
        let pending_facts = self.pending_facts.keys().cloned().collect();
        (group_key, self.now, self.source_fenced, self.target_open, pending_facts)
    }

    /// Drops facts that the current phase rejects. A run never returns to an earlier phase, so they can never apply
    /// again.
    fn without_stale_facts(mut self) -> Self {
        let (group, now) = (self.group.clone(), at(self.now));
        self.pending_facts.retain(|_, (about, fact)| {
            step(&group, Input::from_fact(about.run_id, fact.clone()).unwrap(), now).is_ok()
        });
        self
    }

    /// All possible next states.
    fn successors(&self) -> Vec<Self> {
        let mut next: Vec<Self> = self.after_actor_steps().into_iter().map(|(state, _)| state).collect();
        for (about, fact) in self.pending_facts.values() {
            let record = RunRef::of(&self.group);
            let belongs = record.is_some_and(|record| record.epoch == about.epoch && about.revision <= record.revision);
            if belongs {
                next.extend(self.after_each_write(Input::from_fact(about.run_id, fact.clone()).unwrap()));
            }
        }
        next.extend(self.after_each_write(Input::Tick));
        next.extend(self.external_changes());
        if self.now < PAST_DEADLINE_SECONDS * MAX_LATE_TIMERS {
            let mut late = self.clone();
            late.now += PAST_DEADLINE_SECONDS;
            next.extend(late.after_each_write(Input::Tick));
        }
        next
    }

    /// The changes that others may make to the object, each at most once.
    fn external_changes(&self) -> Vec<Self> {
        let mut recorded = self.clone();
        groups::record_failover(&mut recorded.group, "fra", 5);
        let mut removed = self.clone();
        removed.group.spec.sites.retain(|site| site.name.as_str() != "pdx");
        vec![recorded, removed]
    }

    /// The state after each possible actor step on the current record, with the reported fact.
    fn after_actor_steps(&self) -> Vec<(Self, Option<Fact>)> {
        let about = RunRef::of(&self.group).unwrap();
        let mut next = Vec::new();
        for command in commands(&self.group) {
            let changes_a_role = matches!(
                command,
                Command::Fence(_) | Command::Promote(_) | Command::RestoreTarget(_) | Command::Unfence(_)
            );
            if changes_a_role && check_claimed(&self.group, &about, None, at(self.now)).is_err() {
                continue;
            }
            for ActorStep(source_fenced, target_open, tells) in possible_steps(self, &command) {
                let mut state = self.clone();
                state.source_fenced = source_fenced.unwrap_or(self.source_fenced);
                state.target_open = target_open.unwrap_or(self.target_open);
                if let Some(fact) = tells.clone() {
                    let name = format!("{} {} {fact:?}", about.revision, fact.name());
                    state.pending_facts.insert(name, (about.clone(), fact));
                }
                next.push((state, tells));
            }
        }
        next
    }

    /// The state after each write for an input, because the status writer may be killed after any of them.
    fn after_each_write(&self, input: Input) -> Vec<Self> {
        let mut states = Vec::new();
        let mut state = self.clone();
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let Ok(Verdict::Write(step)) = step(&state.group, input, at(state.now)) else {
                break;
            };
            groups::apply(&mut state.group, step.write);
            next = step.next_input;
            states.push(state.clone());
        }
        states
    }

    /// Asserts the invariants of every state.
    fn assert_invariants(&self) {
        let run = self.group.run().unwrap();
        let fence = run.fence.as_ref();
        let applied = fence.is_some_and(|fence| fence.state == StepState::Applied && fence.gtid_set.is_some());
        for command in commands(&self.group) {
            if let Command::Promote(command) = &command {
                assert!(applied, "asked to promote without a proven fence: {run:?}");
                assert_eq!(Some(&command.gtid_set), fence.unwrap().gtid_set.as_ref());
            }
            if let Command::Unfence(_) = &command {
                let checked = run.rollback.as_ref().unwrap().target.is_some();
                assert!(
                    run.promotion.is_none() || checked,
                    "the source before the target: {run:?}"
                );
            }
        }
        assert!(
            self.source_fenced || !self.target_open,
            "both sites accept writes: {run:?}"
        );
        assert!(self.group.epoch().get() <= 1);
        if let Some(result) = &run.result {
            match result.outcome {
                Outcome::Succeeded => assert!(self.source_fenced && self.target_open),
                Outcome::RolledBack => assert!(!self.source_fenced && !self.target_open),
                Outcome::NotStarted => assert!(fence.is_none() && !self.source_fenced),
                Outcome::SourceLeftFenced => assert!(!self.target_open, "{run:?}"),
                Outcome::PromotedUnconfirmed | Outcome::ManualRecoveryRequired => assert!(applied),
            }
        }
    }

    /// Whether the run ends once every controller is healthy again: actors act, their facts arrive, and timers fire.
    fn does_terminate(&self) -> bool {
        let mut state = self.clone();
        for _ in 0..12 {
            if state.group.run().unwrap().phase.is_terminal() {
                return true;
            }
            let run_id = state.group.run().unwrap().run_id;
            let acted = state
                .after_actor_steps()
                .into_iter()
                .find_map(|(next, tells)| Some((next, tells?)));
            if let Some((next, fact)) = acted {
                let written = next.after_each_write(Input::from_fact(run_id, fact).unwrap());
                state = written.last().cloned().unwrap_or(next);
            }
            state.now += PAST_DEADLINE_SECONDS;
            state = state.after_each_write(Input::Tick).last().cloned().unwrap_or(state);
        }
        false
    }
}

/// Neighbouring states lead to the same few groups, and serialising them again would take half of the search's time.
#[derive(Default)]
struct RecentGroupKeys(VecDeque<(Group, String)>);

impl RecentGroupKeys {
    const CAPACITY: usize = 32;

    fn of(&mut self, state: &State) -> String {
        if let Some((_, key)) = self.0.iter().find(|(group, _)| *group == state.group) {
            return key.clone();
        }
        let key = state.group_key();
        self.0.push_front((state.group.clone(), key.clone()));
        self.0.truncate(Self::CAPACITY);
        key
    }
}

/// Explores all traces and returns the number of states, and the outcomes and phases reached.
fn search(cache: Option<OnSyncTimeout>) -> (usize, BTreeSet<Outcome>, BTreeSet<Phase>) {
    let mut world = cache.map_or_else(World::orders, World::with_cache);
    world.annotate("pdx");
    let first = State {
        group: world.group,
        now: 0,
        source_fenced: false,
        target_open: false,
        pending_facts: BTreeMap::new(),
    };
    let mut seen = BTreeSet::from([first.key(first.group_key())]);
    let mut open = VecDeque::from([first]);
    let (mut outcomes, mut phases) = (BTreeSet::new(), BTreeSet::new());
    let mut group_keys = RecentGroupKeys::default();
    while let Some(state) = open.pop_front() {
        state.assert_invariants();
        assert!(state.does_terminate(), "a run that cannot end: {:?}", state.group.run());
        let run = state.group.run().unwrap();
        phases.insert(run.phase);
        outcomes.extend(run.result.as_ref().map(|result| result.outcome));
        // Most steps repeat a report or are ignored, and a comparison is much cheaper than a key.
        let changed = state.successors().into_iter().filter(|next| *next != state);
        for next in changed.map(State::without_stale_facts) {
            if seen.insert(next.key(group_keys.of(&next))) {
                open.push_back(next);
            }
        }
    }
    (seen.len(), outcomes, phases)
}

/// In no reachable state is a promotion commanded without a proven fence or are both sites writable; every outcome
/// matches the servers' state, and the run can always still end. spec: PF-PRO-01, PF-DUR-12 report: B22
#[test]
fn the_old_writer_has_stopped_before_the_new_one_starts() {
    let (states, outcomes, phases) = search(None);
    assert!(states > 1000, "{states}");
    assert_eq!(outcomes.len(), Outcome::ALL.len(), "{outcomes:?}");
    assert_eq!(phases.len(), 9, "all but the deferral and the cache: {phases:?}");
}

/// The same invariants hold with a cache, under either policy. spec: PF-DFY-08 report: B22
#[test]
fn the_invariants_hold_with_a_cache() {
    for policy in [Proceed, Fail] {
        let (states, outcomes, phases) = search(Some(policy));
        assert!(states > 2000, "{states}");
        assert_eq!(outcomes.len(), Outcome::ALL.len(), "{outcomes:?}");
        assert_eq!(phases.len(), 11, "{phases:?}");
    }
}
