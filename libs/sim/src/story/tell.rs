//! Plays a script: the world is built, all processes act, things go wrong, everything is healed, and the world is judged.

use std::fmt::Write as _;
use std::time::Duration;

use bloodraven_failover::claim::{self, Claim};
use bloodraven_types::annotation;

use super::disturbance::When;
use super::lease::TROUBLE_UNTIL;
use super::script::{FAULTS_UNTIL, Plot, REQUEST_AT, Script};
use crate::invariant::{Expectation, Invariant, PATIENCE, PATIENCE_WITH_LEASE, Violation};
use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::processes::{Plan, Processes};
use crate::setting::{Setting, sidecar_spec};
use crate::world::{Trigger, World, WorldState};

/// Between two looks at whether the run has ended.
const LOOK: Duration = Duration::from_millis(100);
/// What is left of a run after its end is tidied, published and observed within this.
const REST: Duration = Duration::from_secs(12);

/// The same for caches: an ended run's takeover may still be waited for, for 42 s, then a dead master is replaced and every other one
/// attached, one after the other.
const CACHE_REST: Duration = Duration::from_secs(55);

/// How a script is told.
#[derive(Clone, Copy, Debug, Default)]
pub struct Playback {
    /// Whether everything that happens is written down.
    pub journal: bool,
    /// A deliberate mistake.
    pub mutant: Option<Mutant>,
}

/// In which state a story ended, as far as one end can be told from another: no times, no ids, no numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndState(pub String);

/// A told story.
#[derive(Clone, Debug)]
pub struct Told {
    /// What must not be and was.
    pub violations: Vec<Violation>,
    /// How it ended.
    pub end: EndState,
    /// The outcome and reason of the last run, for statistics.
    pub outcome: String,
    /// How many runs there were.
    pub runs: u64,
    /// How long it took, in virtual time.
    pub took: Duration,
    /// Everything that happened, if it was to be written down.
    pub journal: Journal,
}

/// Tells a script.
pub fn tell(script: &Script, playback: Playback) -> Told {
    let world = prepare(script, playback);
    let processes = Processes::new(
        &world,
        Plan {
            client_pause: Some(match script.plot {
                Plot::Planned | Plot::Cache => Duration::from_millis(5)..=Duration::from_millis(60),
                Plot::Lease | Plot::SemiSync | Plot::Service => Duration::from_millis(20)..=Duration::from_millis(150),
            }),
            restless: matches!(script.plot, Plot::Lease | Plot::SemiSync | Plot::Service),
            converges: true,
            ..Plan::default()
        },
    );
    let course = async {
        match script.plot {
            Plot::Planned | Plot::Cache => course(&world, script).await,
            Plot::Lease | Plot::SemiSync | Plot::Service => siege(&world, script).await,
        }
    };
    let over = world.run(processes.play(course));
    if let Err(stalled) = over {
        world.state().violate(Invariant::Ends, stalled);
    }
    let expectation = if script.is_quiet() {
        Expectation::Success
    } else {
        Expectation::AnyEnd
    };
    match script.plot {
        Plot::Planned => world.judge_story(expectation),
        Plot::Lease | Plot::SemiSync | Plot::Service => world.judge_siege(),
        Plot::Cache => {
            world.judge_story(expectation);
            world.judge_caches(script.is_quiet());
        }
    }
    let mut state = world.state();
    let outcome = match script.plot {
        Plot::Planned => outcome_of(&state),
        Plot::Lease | Plot::SemiSync | Plot::Service => standing_of(&state),
        Plot::Cache => format!("{} {}", outcome_of(&state), sessions_of(&state)),
    };
    Told {
        violations: state.violations().to_vec(),
        end: end_state(&state, &outcome),
        outcome,
        runs: state.witness.runs,
        took: state.now(),
        journal: std::mem::take(&mut state.journal),
    }
}

fn prepare(script: &Script, playback: Playback) -> World {
    let mut setting = Setting::new(script.seed).lag(script.lag);
    if script.reader {
        setting = setting.with_reader();
    }
    if !script.dns {
        setting = setting.without_dns();
    }
    if let Some(terms) = &script.terms {
        setting = setting.with_lease(sidecar_spec(terms.seconds, terms.failsafe));
        if terms.three {
            setting = setting.with_three_candidates();
        }
        if let Some(wait_count) = terms.semi_sync {
            setting = setting.with_semi_sync(wait_count);
        }
    }
    if let Some(policy) = script.cache {
        setting = setting.with_cache(policy);
    }
    let world = setting.build();
    let mut state = world.state();
    if !playback.journal {
        state.journal = Journal::closed();
    }
    state.mutant = playback.mutant;
    state.lingering = script.lingering;
    state.half_sent = script.seed.is_multiple_of(3);
    state.api.misfortune = script.misfortune;
    state.post.faults.lost = script.lost;
    state.post.faults.doubled = script.doubled;
    state.post.faults.delay = Duration::from_micros(200)..=script.delay.max(Duration::from_micros(800));
    for disturbance in &script.disturbances {
        match disturbance.when {
            When::At(at) => state.plan(at, disturbance.what.clone()),
            When::In(phase, after) => state
                .triggers
                .push((Trigger::Planned(phase), after, disturbance.what.clone())),
            When::During(phase, after) => {
                state
                    .triggers
                    .push((Trigger::Emergency(phase), after, disturbance.what.clone()))
            }
        }
    }
    drop(state);
    world
}

/// The request, the time for faults, the healing, and the rest.
async fn course(world: &World, script: &Script) {
    world.time.sleep(REQUEST_AT).await;
    world.state().annotate(Some(&script.request));
    while world.time.now() < FAULTS_UNTIL {
        world.time.sleep(LOOK).await;
        if is_over(world) {
            break;
        }
    }
    world.state().heal();
    let end = world.time.now() + PATIENCE;
    let mut at_rest_since = None;
    while world.time.now() < end {
        world.time.sleep(LOOK).await;
        if !is_at_rest(&world.state()) {
            at_rest_since = None;
            continue;
        }
        let since = *at_rest_since.get_or_insert(world.time.now());
        let rest = if script.plot == Plot::Cache { CACHE_REST } else { REST };
        if world.time.now() >= since + rest {
            break;
        }
    }
}

/// The time for trouble, the healing, and the time until one site takes writes again.
async fn siege(world: &World, script: &Script) {
    let planned = script.terms.and_then(|terms| terms.planned);
    if let Some(at) = planned {
        world.time.sleep_until(at).await;
        world.state().annotate(Some(&script.request));
    }
    let mut writer_at = world.time.now();
    while world.time.now() < TROUBLE_UNTIL {
        world.time.sleep(LOOK * 5).await;
        if script.unhealed {
            world.judge_service(&mut writer_at);
        }
        if world.time.now() > TROUBLE_UNTIL / 2 && is_held_by_one(&world.state()) && world.state().is_settled() {
            break;
        }
    }
    if !script.unhealed {
        world.state().heal();
    }
    let end = world.time.now() + PATIENCE_WITH_LEASE;
    let mut since = None;
    while world.time.now() < end {
        world.time.sleep(LOOK * 5).await;
        if !is_held_by_one(&world.state()) {
            since = None;
            continue;
        }
        let since = *since.get_or_insert(world.time.now());
        if world.time.now() >= since + REST {
            break;
        }
    }
}

/// One site takes writes, and no run is under way.
fn is_held_by_one(state: &WorldState) -> bool {
    let group = state.api.group();
    let writers = state.servers.values().filter(|server| server.serves_writes());
    let resting = group.status.emergency.as_deref().is_none_or(|run| !run.is_live());
    writers.count() == 1 && resting && is_at_rest(state)
}

/// Which site takes writes, what the emergency came to, and what an administrator is told.
fn standing_of(state: &WorldState) -> String {
    let writers = state.servers.values().filter(|server| server.serves_writes()).count();
    let emergency = state.api.group().status.emergency.as_deref();
    let emergency = match emergency {
        None => "no emergency".to_owned(),
        Some(run) => match (&run.result, run.wait_reason) {
            (Some(result), _) => format!("{:?}", result.outcome),
            (None, Some(reason)) => format!("waits {:?} {reason:?}", run.phase),
            (None, None) => format!("is {:?}", run.phase),
        },
    };
    let sight = state.witness.sight.clone().unwrap_or_default();
    let sight = sight.split(' ').next().unwrap_or_default().to_owned();
    format!("{writers} writer: {emergency}, {sight}")
}

/// The run has ended, and nothing is under way that could still go wrong.
fn is_over(world: &World) -> bool {
    let state = world.state();
    is_at_rest(&state) && state.is_settled()
}

fn is_at_rest(state: &WorldState) -> bool {
    let group = state.api.group();
    let tidy = [
        annotation::PLANNED_FAILOVER,
        annotation::CONFIRMED,
        annotation::TERMINAL,
    ]
    .iter()
    .all(|key| group.annotation(key).is_none());
    tidy && group.run().is_none_or(|run| run.phase.is_terminal())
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

/// What the last run says of the sessions.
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
            u8::from(server.uuid == crate::setting::uuid_of(server.site.as_str())),
            running.count(),
            server.channels.len()
        );
    }
    EndState(text)
}
