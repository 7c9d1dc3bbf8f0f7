//! Runs a script: builds the world, starts the processes, injects faults, clears them, and checks the final state.

use std::fmt::Write as _;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_types::{SiteName, annotation};

use super::lease::LEASE_FAULT_WINDOW_END;
use super::restore::{BACKUP_AT, RESTORE_AT, RESTORE_TIMEOUT};
use super::script::{FAULT_WINDOW_END, REQUEST_AT, ScenarioKind, Script};
use super::{in_sync, standby};
use crate::fixture::{SOURCE, WorldBuilder, sidecar_spec};
use crate::invariant::{COMPLETION_TIMEOUT, Expectation, Invariant, LEASE_RECOVERY_TIMEOUT, Violation};
use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::processes::{Plan, Processes};
use crate::restore_state::RESTORE_OPERATION;
use crate::world::{World, WorldState};

/// Interval between checks for whether the run has completed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time allowed after a run completes for cleanup, publication and status updates.
const SETTLE_TIME: Duration = Duration::from_secs(12);

/// Settle time with caches: a completed run's takeover may be awaited for 42 s, then a dead master is replaced and the
/// other caches are attached one at a time.
const CACHE_SETTLE_TIME: Duration = Duration::from_secs(55);

/// Options for running a script.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// Whether to record all events in the journal.
    pub journal: bool,
    /// The mutant to enable, if any.
    pub mutant: Option<Mutant>,
}

/// The final state of a simulation, without times, ids or counters, so that equivalent results compare equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndState(pub String);

/// The result of a simulation.
#[derive(Clone, Debug)]
pub struct SimulationResult {
    /// The invariant violations.
    pub violations: Vec<Violation>,
    /// The final state.
    pub end: EndState,
    /// The outcome and reason of the last run, for statistics.
    pub outcome: String,
    /// How many runs there were.
    pub runs: u64,
    /// Elapsed virtual time.
    pub took: Duration,
    /// All events, if the journal was enabled.
    pub journal: Journal,
}

/// Runs a script and returns the result.
pub fn run_script(script: &Script, run_options: RunOptions) -> SimulationResult {
    let world = build_world(script, run_options);
    let processes = Processes::new(
        &world,
        Plan {
            client_pause: Some(match script.kind {
                ScenarioKind::Planned | ScenarioKind::Cache => Duration::from_millis(5)..=Duration::from_millis(60),
                ScenarioKind::Lease
                | ScenarioKind::SemiSync
                | ScenarioKind::Service
                | ScenarioKind::Restore
                | ScenarioKind::Standby
                | ScenarioKind::InSync => Duration::from_millis(20)..=Duration::from_millis(150),
            }),
            writes_at_full_rate: !matches!(script.kind, ScenarioKind::Planned | ScenarioKind::Cache),
            converges: true,
            restores: script.kind == ScenarioKind::Restore,
            ..Plan::default()
        },
    );
    let driver = async {
        match script.kind {
            ScenarioKind::Planned | ScenarioKind::Cache => drive_planned_scenario(&world, script).await,
            ScenarioKind::Standby => {
                standby::drive(&world, script).await;
                await_writer(&world).await;
            }
            ScenarioKind::InSync => in_sync::drive(&world, script).await,
            ScenarioKind::Restore => drive_restore_scenario(&world, script).await,
            ScenarioKind::Lease | ScenarioKind::SemiSync | ScenarioKind::Service => {
                drive_lease_scenario(&world, script).await
            }
        }
    };
    let over = world.run(processes.run_until(driver));
    if let Err(stalled) = over {
        world.state().record_violation(Invariant::Completion, stalled);
    }
    let expectation = if script.is_quiet() {
        Expectation::Success
    } else {
        Expectation::AnyOutcome
    };
    match script.kind {
        ScenarioKind::Planned => world.check_simulation_end(expectation),
        ScenarioKind::Lease
        | ScenarioKind::SemiSync
        | ScenarioKind::Service
        | ScenarioKind::Standby
        | ScenarioKind::InSync => world.check_lease_scenario_end(),
        ScenarioKind::Restore => {
            world.state().check_restore_end(script.is_quiet());
            world.check_lease_scenario_end();
        }
        ScenarioKind::Cache => {
            world.check_simulation_end(expectation);
            world.check_caches(script.is_quiet());
        }
    }
    let mut state = world.state();
    let outcome = match script.kind {
        ScenarioKind::Planned => outcome_of(&state),
        ScenarioKind::Lease | ScenarioKind::SemiSync | ScenarioKind::Service => summarize_lease_outcome(&state),
        ScenarioKind::Restore => format!("{}, {}", state.summarize_restore(), summarize_lease_outcome(&state)),
        ScenarioKind::Standby => format!("{}, {}", standby::summarize(&state), summarize_lease_outcome(&state)),
        ScenarioKind::InSync => in_sync::summarize(&state),
        ScenarioKind::Cache => format!("{} {}", outcome_of(&state), sessions_of(&state)),
    };
    SimulationResult {
        violations: state.violations().to_vec(),
        end: end_state(&state, &outcome),
        outcome,
        runs: state.history.runs,
        took: state.now(),
        journal: std::mem::take(&mut state.journal),
    }
}

fn build_world(script: &Script, run_options: RunOptions) -> World {
    let mut setting = WorldBuilder::new(script.seed).lag(script.lag);
    if script.reader {
        setting = setting.with_reader();
    }
    if !script.dns {
        setting = setting.without_dns();
    }
    if let Some(lease_config) = &script.lease_config {
        setting = setting.with_lease(sidecar_spec(lease_config.seconds, lease_config.failsafe));
        if lease_config.three_candidates {
            setting = setting.with_three_candidates();
        }
        if let Some(wait_count) = lease_config.semi_sync {
            setting = setting.with_semi_sync(wait_count);
        }
    }
    if script.in_sync.is_some_and(|config| config.has_two_sites) {
        setting = setting.with_two_sites();
    }
    if script.in_sync.is_some_and(|config| !config.has_floor) {
        setting = setting.without_floor();
    }
    if let Some(policy) = script.cache {
        setting = setting.with_cache(policy);
    }
    let world = setting.build();
    let mut state = world.state();
    if script.kind == ScenarioKind::Standby {
        standby::add_outside_server(&mut state);
    }
    if !run_options.journal {
        state.journal = Journal::disabled();
    }
    state.mutant = run_options.mutant;
    state.lingering = script.lingering;
    state.partial_transfers = script.seed.is_multiple_of(3);
    state.allows_lease_watch = !script.seed.is_multiple_of(4);
    state.api.failure_per_mille = script.failure_per_mille;
    state.bus.faults.lost = script.lost;
    state.bus.faults.duplicate_per_mille = script.duplicate_per_mille;
    state.bus.faults.delay = Duration::from_micros(200)..=script.delay.max(Duration::from_micros(800));
    if matches!(script.kind, ScenarioKind::SemiSync | ScenarioKind::InSync) {
        state.begin_term(&SiteName::new(SOURCE));
    }
    match script.in_sync {
        Some(config) => state.has_stale_planners = config.max_outage.is_none(),
        None => (script.disturbances.iter()).for_each(|one| state.arm(one.when, one.what.clone())),
    }
    drop(state);
    world
}

/// Drives a planned failover scenario: makes the request, waits out the fault window, clears the faults and lets the
/// group settle.
async fn drive_planned_scenario(world: &World, script: &Script) {
    world.time.sleep(REQUEST_AT).await;
    world.state().annotate(Some(&script.request));
    while world.time.now() < FAULT_WINDOW_END {
        world.time.sleep(POLL_INTERVAL).await;
        if is_over(world) {
            break;
        }
    }
    world.state().clear_all_faults();
    let end = world.time.now() + COMPLETION_TIMEOUT;
    let mut at_rest_since = None;
    while world.time.now() < end {
        world.time.sleep(POLL_INTERVAL).await;
        if !is_idle(&world.state()) {
            at_rest_since = None;
            continue;
        }
        let since = *at_rest_since.get_or_insert(world.time.now());
        let rest = if script.kind == ScenarioKind::Cache {
            CACHE_SETTLE_TIME
        } else {
            SETTLE_TIME
        };
        if world.time.now() >= since + rest {
            break;
        }
    }
}

/// Drives a lease scenario: waits out the fault window, clears the faults and waits until one site accepts writes.
async fn drive_lease_scenario(world: &World, script: &Script) {
    let planned = script.lease_config.and_then(|lease_config| lease_config.planned);
    if let Some(at) = planned {
        world.time.sleep_until(at).await;
        world.state().annotate(Some(&script.request));
    }
    let mut writer_at = world.time.now();
    while world.time.now() < LEASE_FAULT_WINDOW_END {
        world.time.sleep(POLL_INTERVAL * 5).await;
        if script.has_permanent_faults {
            world.check_availability(&mut writer_at);
        }
        if world.time.now() > LEASE_FAULT_WINDOW_END / 2
            && has_one_stable_writer(&world.state())
            && world.state().is_settled()
        {
            break;
        }
    }
    if !script.has_permanent_faults {
        world.state().clear_all_faults();
    }
    await_writer(world).await;
}

/// Waits until one site has accepted writes for a while.
async fn await_writer(world: &World) {
    let end = world.time.now() + LEASE_RECOVERY_TIMEOUT;
    let mut since = None;
    while world.time.now() < end {
        world.time.sleep(POLL_INTERVAL * 5).await;
        if !has_one_stable_writer(&world.state()) {
            since = None;
            continue;
        }
        let since = *since.get_or_insert(world.time.now());
        if world.time.now() >= since + SETTLE_TIME {
            break;
        }
    }
}

/// Drives a restore scenario: takes the backup, requests its restore, and goes on like a lease scenario.
async fn drive_restore_scenario(world: &World, script: &Script) {
    world.time.sleep_until(BACKUP_AT).await;
    world.state().take_backup();
    world.time.sleep_until(RESTORE_AT).await;
    world.state().request_restore();
    drive_lease_scenario(world, script).await;
    let end = world.time.now() + RESTORE_TIMEOUT;
    // A reclone that has failed is repeated after the restore has ended.
    let is_unfinished = || {
        let group = world.group();
        group.annotation(RESTORE_OPERATION).is_some()
            || group
                .status
                .restore
                .as_ref()
                .is_some_and(|restore| !restore.deferred.is_empty())
    };
    while world.time.now() < end && is_unfinished() {
        world.time.sleep(SETTLE_TIME).await;
    }
}

/// Whether exactly one site accepts writes and no run is in progress.
fn has_one_stable_writer(state: &WorldState) -> bool {
    let group = state.api.group();
    let writers = state.servers.values().filter(|server| server.accepts_writes());
    let has_no_emergency = group.status.emergency.as_deref().is_none_or(|run| !run.is_live());
    writers.count() == 1 && has_no_emergency && is_idle(state)
}

/// Summarizes the number of writable sites, the emergency failover's result and the reported state of the primary.
fn summarize_lease_outcome(state: &WorldState) -> String {
    let writers = state.servers.values().filter(|server| server.accepts_writes()).count();
    let emergency = state.api.group().status.emergency.as_deref();
    let emergency = match emergency {
        None => "no emergency failover".to_owned(),
        Some(run) => match (&run.result, run.wait_reason) {
            (Some(result), _) => format!("{:?}", result.outcome),
            (None, Some(reason)) => format!("waiting in {:?} for {reason:?}", run.phase),
            (None, None) => format!("in phase {:?}", run.phase),
        },
    };
    let primary_state = state.history.primary_state.clone().unwrap_or_default();
    let primary_state = primary_state.split(' ').next().unwrap_or_default().to_owned();
    format!("{writers} writer: {emergency}, {primary_state}")
}

/// Whether the run has completed and no request or fault is pending.
fn is_over(world: &World) -> bool {
    let state = world.state();
    is_idle(&state) && state.is_settled()
}

fn is_idle(state: &WorldState) -> bool {
    let group = state.api.group();
    let is_cleaned_up = [
        annotation::PLANNED_FAILOVER,
        annotation::CONFIRMED,
        annotation::TERMINAL,
        RESTORE_OPERATION,
    ]
    .iter()
    .all(|key| group.annotation(key).is_none());
    is_cleaned_up && group.run().is_none_or(|run| run.phase.is_terminal())
}

fn outcome_of(state: &WorldState) -> String {
    let Some(run) = state.api.group().run() else {
        return "none".to_owned();
    };
    match &run.result {
        None => run.phase.to_string(),
        Some(result) => match result.reason {
            None => result.outcome.to_string(),
            Some(reason) => format!("{}:{reason}", result.outcome),
        },
    }
}

/// Summarizes the cache session result of the last run.
fn sessions_of(state: &WorldState) -> String {
    let cache = state.api.group().run().and_then(|run| run.dragonfly.as_ref());
    match cache.and_then(|cache| cache.sessions) {
        Some(sessions) => format!("sessions {sessions:?}"),
        None => "sessions untouched".to_owned(),
    }
}

fn end_state(state: &WorldState, outcome: &str) -> EndState {
    let group = state.api.group();
    let mut text = outcome.to_owned();
    if let Some(result) = group.run().and_then(|run| run.result.as_ref()) {
        // Writing to a string cannot fail.
        let _ = write!(text, " {:?}", result.warnings);
    }
    let claim = match claim::holder(group) {
        Claim::Free => "free",
        Claim::Planned { .. } => "planned",
        Claim::Held { .. } => "held",
        Claim::Other { .. } => "other",
    };
    let _ = write!(
        text,
        " claim {claim} dns {:?} labels {:?}",
        state.published.dns, state.published.labels
    );
    for server in state.servers.values() {
        let channels = server.channels.iter();
        let running = channels.filter(|channel| channel.io_started && channel.sql_started);
        let _ = write!(
            text,
            " {}({}{}{} {}/{})",
            server.site,
            u8::from(server.read_only),
            u8::from(server.super_read_only),
            u8::from(server.uuid == crate::fixture::uuid_of(server.site.as_str())),
            running.count(),
            server.channels.len()
        );
    }
    EndState(text)
}
