//! Turns a seed and an episode number into steps.

mod stacked;

use std::fmt;
use std::mem::discriminant;
use std::time::Duration;

use bloodraven_stack::Component;
use bloodraven_types::enums::Durability;

use super::random::Random;
use super::step::Role::{Candidate, DisasterRecovery, Primary};
use super::step::{Action, Step};
use crate::scenario::durability_name;

const FILTERS: [&str; 4] = [
    "REPLICATE_WILD_IGNORE_TABLE=('app.audit%')",
    "REPLICATE_IGNORE_DB=(billing)",
    "REPLICATE_DO_DB=(app)",
    "REPLICATE_IGNORE_TABLE=(crm.contacts)",
];

/// One experiment on a healthy group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// `None` is the default.
    pub(super) durability: Option<Durability>,
    /// In effect for the whole episode.
    pub(super) conditions: Vec<Step>,
    /// The steps of a round are undone before the next round.
    pub(super) rounds: Vec<Vec<Step>>,
    /// Whether each round starts as soon as writes have resumed, before anything was repaired.
    pub(super) is_stacked: bool,
    /// Whether each kill of a server is a power loss, which also stops its sidecar and discards what was not synced.
    pub(super) loses_power: bool,
}

impl Plan {
    pub(super) fn generate(seed: u64, episode: u32) -> Self {
        let random = &mut Random::new(seed, episode);
        let mut plan = match random.below(10) {
            0..=2 => stacked::crashes(random),
            3 | 4 => stacked::troubled_replicas(random),
            5 | 6 => stacked::maintenance(random),
            _ => Self::unusual_settings(random),
        };
        // MyISAM does not survive a power loss.
        plan.loses_power = random.chance(40) && !plan.has(|action| action == Action::MyIsamTable);
        if plan.is_stacked && random.chance(25) {
            plan.add_site(random);
        }
        plan
    }

    /// With two sites, leaves out the steps that need the DR site.
    pub(super) fn for_sites(mut self, count: u8) -> Self {
        let is_possible = |step: &Step| count > 2 || step.role != DisasterRecovery && step.action != Action::SwapRoles;
        self.conditions.retain(is_possible);
        for round in &mut self.rounds {
            round.retain(is_possible);
        }
        self.rounds.retain(|round| !round.is_empty());
        self
    }

    /// Whether commits wait for replicas, so that no automatic action may lose an acknowledged write.
    pub(super) fn waits_for_replicas(&self) -> bool {
        self.durability != Some(Durability::Async)
    }

    /// Adds a site just before the first round, which then meets its clone.
    fn add_site(&mut self, random: &mut Random) {
        let is_excluded = self.has(|action| matches!(action, Action::SwapRoles | Action::ReplaceVolume));
        if let Some(round) = self.rounds.first_mut().filter(|_| !is_excluded) {
            if let Some(first) = round.first_mut() {
                first.delay += Duration::from_secs(random.pick([0, 2, 4]));
            }
            let role = random.pick(["DisasterRecovery", "PrimaryCandidate"]);
            round.insert(0, Action::AddSite(role).at(Primary));
        }
    }

    /// Failovers of a group with unusual settings, which is repaired after each of them.
    fn unusual_settings(random: &mut Random) -> Self {
        let mut plan = Self {
            durability: durability(random),
            conditions: Vec::new(),
            rounds: Vec::new(),
            is_stacked: false,
            loses_power: false,
        };
        let count = random.pick([1, 2, 2, 3]);
        while plan.conditions.len() < count {
            let step = condition(random);
            if !plan.conditions.iter().any(|other| are_exclusive(step, *other)) {
                plan.conditions.push(step);
            }
        }
        // Steps that can make commits hang come last, because the statements of other steps would hang too.
        plan.conditions.sort_by_key(|step| {
            step.action.disables_site()
                || matches!(step.action, Action::LockReplicationAccount | Action::ResetBinaryLogs)
        });
        for _ in 0..random.pick([1, 1, 2]) {
            let mut steps = Vec::new();
            if random.chance(35) {
                steps.push(complication(random, plan.resets_binary_logs()));
            }
            steps.extend(trigger(random));
            plan.rounds.push(steps);
        }
        if random.chance(60) {
            plan.rounds.push(final_trigger(random));
        }
        plan
    }

    /// A reset of the binary log is hardest to detect in a group that has had only one primary and few transactions. An empty
    /// site has to apply the whole history, and needs binary logs that no clone or purge has shortened.
    pub(super) fn needs_new_group(&self) -> bool {
        self.resets_binary_logs() || self.adds_site() || self.has(|action| action == Action::ReplaceVolume)
    }

    pub(super) fn adds_site(&self) -> bool {
        self.has(|action| matches!(action, Action::AddSite(_)))
    }

    pub(super) fn has(&self, is_wanted: impl Fn(Action) -> bool) -> bool {
        self.steps().any(|step| is_wanted(step.action))
    }

    pub(super) fn resets_binary_logs(&self) -> bool {
        self.steps().any(|step| step.action == Action::ResetBinaryLogs)
    }

    pub(super) fn leaves_group_changed(&self) -> bool {
        self.steps().any(|step| step.action.is_permanent())
    }

    /// The time that the plan adds to each write to the API server.
    pub(super) fn api_latency(&self) -> Duration {
        let latency = |step: &Step| {
            let Action::ApiLatency(ms) = step.action else {
                return None;
            };
            Some(Duration::from_millis(ms))
        };
        self.steps().find_map(latency).unwrap_or_default()
    }

    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.conditions.iter().chain(self.rounds.iter().flatten())
    }
}

fn durability(random: &mut Random) -> Option<Durability> {
    random.pick([None, None, None, Some(Durability::SemiSync), Some(Durability::Async)])
}

fn condition(random: &mut Random) -> Step {
    let replica = random.pick([Candidate, Candidate, DisasterRecovery]);
    let choices = [
        Action::Filter(random.pick(FILTERS)).at(replica),
        Action::Filter(random.pick(FILTERS)).at(Candidate),
        Action::SourceDelay.at(DisasterRecovery),
        Action::Compression.at(replica),
        Action::EventSchedulerOff.at(random.pick([Candidate, Candidate, Primary])),
        Action::ExtraChannel.at(random.pick([Primary, Candidate])),
        Action::NamedChannel.at(replica),
        Action::DumpLocks.at(replica),
        Action::Ddl.at(Primary),
        Action::FlushLogs(random.pick(["SLOW", "ERROR", "ENGINE", "BINARY"])).at(Primary),
        Action::PurgeBinaryLogs.at(Primary),
        Action::ResetBinaryLogs.at(Primary),
        Action::RotatePassword(random.pick([24, 48, 48])).at(Primary),
        Action::LockReplicationAccount.at(Primary),
        Action::StopThread(random.pick(["IO_THREAD", "SQL_THREAD"])).at(replica),
        random.pick([Action::IdleRootSession, Action::IdleSessions]).at(Primary),
        Action::PauseSite.at(random.pick([Candidate, DisasterRecovery])),
        random.pick([Action::KillServer, Action::Isolate]).at(random.pick([
            Candidate,
            DisasterRecovery,
            DisasterRecovery,
        ])),
        Action::ReplicaLatency(random.pick([250, 1000])).at(replica),
        Action::NetworkLatency(35).at(Primary),
        Action::ApiLatency(random.pick([200, 600, 1100])).at(Primary),
    ];
    random.pick(choices)
}

/// Each replica gets one condition at most: a second one could silently undo the first, as a restart removes a filter. No product
/// could know afterwards that rows were skipped.
fn are_exclusive(one: Step, other: Step) -> bool {
    discriminant(&one.action) == discriminant(&other.action) || (one.role == other.role && one.role != Primary)
}

/// Something that happens just before a failover.
fn complication(random: &mut Random, after_reset: bool) -> Step {
    let controller = random.pick([
        Component::TopologyManager,
        Component::TopologyManager,
        Component::StatusWriter,
        Component::Fencer,
        Component::LagWatcher,
        Component::Promoter,
        Component::Publisher,
    ]);
    // The group object is the only record of a reset, so no product could protect the rows if it were deleted then.
    let deletion = if after_reset {
        Action::DeleteLease
    } else {
        Action::ReapplyGroup
    };
    let choices = [
        Action::KillController(controller).at(Primary).with_duration(4),
        Action::FreezeController(controller).at(Primary).with_duration(6),
        deletion.at(Primary),
        Action::DeleteLease.at(Primary),
        Action::KillSidecar.at(Candidate).with_duration(4),
        Action::GlobalReadLock.at(Primary).with_duration(3),
    ];
    random.pick(choices)
}

/// Steps that provoke a failover. A server is never frozen while its sidecar is out too: the manual exempts a frozen host from the
/// single-writer guarantee.
fn trigger(random: &mut Random) -> Vec<Step> {
    let primary = |action: Action| action.at(Primary);
    match random.below(16) {
        0..=5 => vec![Action::PlannedFailover.at(Candidate)],
        6 | 7 => vec![primary(Action::KillServer)],
        8 => vec![primary(Action::KillServer).with_duration(5)],
        9 => [Action::Isolate, Action::KillSidecar, Action::KillServer]
            .map(primary)
            .into(),
        10 => vec![primary(Action::FreezeServer).with_duration(random.pick([2, 15]))],
        11 => vec![primary(Action::Isolate).with_duration(8)],
        12 => vec![primary(Action::Isolate)],
        13 => vec![primary(Action::KillSidecar), primary(Action::Isolate)],
        14 => vec![primary(random.pick([Action::KillSidecar, Action::FreezeSidecar]))],
        _ => vec![primary(Action::CutReplicas).with_duration(20)],
    }
}

/// Tests the primary that the earlier rounds have chosen: whether it can hand over its role, be replaced, and fence itself.
fn final_trigger(random: &mut Random) -> Vec<Step> {
    match random.below(3) {
        0 => vec![Action::PlannedFailover.at(Candidate)],
        1 => vec![Action::KillServer.at(Primary)],
        _ => vec![Action::KillSidecar.at(Primary), Action::Isolate.at(Primary)],
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "  durability: {}", durability_name(self.durability))?;
        if self.is_stacked {
            formatter.write_str(", no repairs between rounds")?;
        }
        if self.loses_power {
            formatter.write_str(", each kill of mysqld is a power loss")?;
        }
        for step in &self.conditions {
            write!(formatter, "\n  first: {step}")?;
        }
        for (number, round) in (1..).zip(&self.rounds) {
            let steps: Vec<String> = round.iter().map(ToString::to_string).collect();
            write!(formatter, "\n  round {number}: {}", steps.join("; "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A plan depends on the seed and the episode, and on nothing else.
    #[test]
    fn plans_are_reproducible() {
        let plans = |seed| (1..20).map(|episode| Plan::generate(seed, episode)).collect::<Vec<_>>();
        assert_eq!(plans(7), plans(7));
        assert_ne!(plans(7), plans(8));
        assert_ne!(Plan::generate(7, 1), Plan::generate(7, 2));
    }

    /// The primary loses its volume only while both replicas are intact, so no plan destroys the last copy of a write.
    #[test]
    fn the_last_copy_is_not_destroyed() {
        for plan in (0..2000).map(|episode| Plan::generate(1, episode)) {
            let mut later = plan.rounds.iter().flatten().skip(1);
            assert!(
                later.all(|step| (step.action, step.role) != (Action::ReplaceVolume, Primary)),
                "{plan}"
            );
        }
    }

    /// Most plans run on the default, and each explicit durability has its share.
    #[test]
    fn most_plans_use_the_default_durability() {
        let count = |durability| {
            let plans = (0..2000).map(|episode| Plan::generate(1, episode));
            plans.filter(|plan| plan.durability == durability).count()
        };
        assert!(count(None) > 1000);
        assert!(count(Some(Durability::SemiSync)) > 300 && count(Some(Durability::Async)) > 300);
    }

    /// A plan for two sites has no step for a third one.
    #[test]
    fn two_sites_have_no_recovery_site() {
        for plan in (0..2000).map(|episode| Plan::generate(1, episode)) {
            assert_eq!(plan.clone().for_sites(3), plan);
            let plan = plan.for_sites(2);
            assert!(plan.steps().all(|step| step.role != DisasterRecovery), "{plan}");
        }
    }

    /// At least one plan in five kills a second primary before anything was repaired.
    #[test]
    fn stacked_crashes_are_frequent() {
        let is_crash = |step: &&Step| (step.action, step.role) == (Action::KillServer, Primary);
        let plans = (0..2000).map(|episode| Plan::generate(1, episode));
        assert!(
            plans
                .filter(|plan| plan.is_stacked && plan.steps().filter(is_crash).count() > 1)
                .count()
                >= 400
        );
    }

    /// No plan restarts a replica that has a filter, which would remove the only evidence of skipped rows.
    #[test]
    fn a_filtered_replica_is_not_restarted() {
        for plan in (0..2000).map(|episode| Plan::generate(1, episode)) {
            for filter in plan
                .steps()
                .filter(|step| matches!(step.action, Action::Filter(_)) && step.duration.is_none())
            {
                assert!(
                    plan.steps().all(|step| *step != Action::KillServer.at(filter.role)),
                    "{plan}"
                );
            }
        }
    }
}
