//! Restores with one chosen fault. The simulation's `restore` kind combines random ones.

use std::time::Duration;

use bloodraven_sim::fixture::TARGET;
use bloodraven_sim::scenario::{Disturbance, DisturbanceKind, RunOptions, Script, ServerFault, StartTime, run_script};
use bloodraven_sim::{Applied, Fault, Kind};

/// A session that the server keeps after its clone statement was lost does not leave the group without a writer.
#[test]
fn a_lost_clone_is_begun_again() {
    let fault = ServerFault::Statements {
        kind: Some(Kind::CloneFrom),
        skip: 0,
        times: 1,
        fault: Fault::Unsettled(Applied::Never),
    };
    let script = Script {
        lingering: 1_000,
        disturbances: vec![Disturbance {
            when: StartTime::At(Duration::ZERO),
            what: DisturbanceKind::Server(TARGET, fault),
        }],
        ..Script::for_restore(0)
    };
    let result = run_script(
        &script,
        RunOptions {
            journal: true,
            mutant: None,
        },
    );
    assert_eq!(result.violations, []);
    assert!(result.outcome.starts_with("restored, 1 writer"), "{}", result.outcome);
    assert!(result.journal.text().contains("the connection of its clone was lost"));
}
