//! The freeze matrix: every controller is frozen in every phase of a planned failover.

use std::time::Duration;

use bloodraven_sim::Event;
use bloodraven_sim::fixture::TARGET;
use bloodraven_sim::processes::{
    ADMISSION, DRAGONFLY_PROMOTER, FENCER, LAG_WATCHER, PROMOTER, PUBLISHER, STATUS_WRITER, TOPOLOGY_MANAGER,
};
use bloodraven_sim::scenario::{
    Disturbance, DisturbanceKind, ProcessFault, RunOptions, ScenarioKind, Script, ServerFault, StartTime, run_script,
};
use bloodraven_types::enums::OnSyncTimeout;
use bloodraven_types::{Outcome, Phase};

const PHASES: [Phase; 7] = [
    Phase::Admitting,
    Phase::Fencing,
    Phase::Draining,
    Phase::WaitingForLag,
    Phase::Promoting,
    Phase::Publishing,
    Phase::RollingBack,
];
const CONTROLLERS: [&str; 8] = [
    ADMISSION,
    STATUS_WRITER,
    FENCER,
    LAG_WATCHER,
    PROMOTER,
    DRAGONFLY_PROMOTER,
    TOPOLOGY_MANAGER,
    PUBLISHER,
];
/// Longer than the loss window (10 s) and the fence and rollback deadlines (30 s).
const FREEZE_DURATION: Duration = Duration::from_secs(40);
/// Every site responds throughout, so the run must know what it has done.
const ALLOWED: [Outcome; 4] = [
    Outcome::Succeeded,
    Outcome::NotStarted,
    Outcome::RolledBack,
    Outcome::SourceLeftFenced,
];

/// A script whose only fault is `freeze`, once the run is in `phase`.
fn script(controller: &str, phase: Phase, freeze: DisturbanceKind) -> Script {
    let at = |phase, what| Disturbance {
        when: StartTime::In(phase, Duration::ZERO),
        what,
    };
    let mut script = Script {
        request: TARGET.to_owned(),
        lag: Duration::from_millis(5),
        disturbances: vec![at(phase, freeze)],
        ..Script::for_planned(0).without_random_faults()
    };
    if controller == DRAGONFLY_PROMOTER {
        (script.kind, script.cache) = (ScenarioKind::Cache, Some(OnSyncTimeout::Proceed));
    }
    if phase == Phase::RollingBack {
        // A target with a transaction of its own never has the fenced set.
        let errant = DisturbanceKind::Server(TARGET, ServerFault::Errant);
        script.disturbances.push(at(Phase::Fencing, errant));
    }
    script
}

/// A freeze past the run's deadlines breaks no invariant, and leads to an outcome that those deadlines allow.
/// spec: PF-DUR-12, PF-FEN-03, PF-RBK-01. report: B30
#[test]
fn a_frozen_controller_leads_to_an_allowed_outcome() {
    for (controller, phase) in CONTROLLERS
        .into_iter()
        .flat_map(|controller| PHASES.map(|phase| (controller, phase)))
    {
        let freeze = DisturbanceKind::Process(controller, ProcessFault::Stopped(FREEZE_DURATION));
        let injected = Event::ScriptedFault(freeze.to_string());
        let options = RunOptions {
            journal: true,
            mutant: None,
        };
        let result = run_script(&script(controller, phase, freeze), options);
        let cell = format!("{controller} in {phase}: {}", result.outcome);
        assert!(result.journal.position(|event| *event == injected).is_some(), "{cell}");
        assert_eq!(result.violations, [], "{cell}");
        let is_result = |outcome: &Outcome| result.outcome.starts_with(&outcome.to_string());
        assert!(ALLOWED.iter().any(is_result), "{cell}");
    }
}
