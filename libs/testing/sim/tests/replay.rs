//! The simulator binary: a seed gives identical output in every process, and a violation is found, shrunk and reported.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails by panicking")]

use std::process::{Command, Output};

fn simulate(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_bloodraven-simulate"))
        .args(arguments)
        .output()
        .unwrap()
}

/// Two processes print identical traces for a seed, so no address, hash seed or real clock affects the simulation.
#[test]
fn a_seed_gives_identical_output_in_every_process() {
    for seed in ["3", "77", "215", "254"] {
        for kind in ["planned", "lease"] {
            let arguments = ["--seed", seed, "--trace", "--verbose", "--kind", kind];
            let (first, second) = (simulate(&arguments), simulate(&arguments));
            assert!(first.status.success(), "{}", String::from_utf8_lossy(&first.stdout));
            assert!(first.stdout.len() > 5_000, "seed {seed}: {}", first.stdout.len());
            assert_eq!(first.stdout, second.stdout, "seed {seed}");
        }
    }
}

/// A campaign's JSON report does not depend on the number of threads.
#[test]
fn campaign_report_is_independent_of_thread_count() {
    let dir = std::env::temp_dir().join(format!("bloodraven-simulate-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let report = |jobs: &str| {
        let path = dir.join(jobs);
        let json = path.to_str().unwrap();
        let seeds = ["--seeds", "100..200", "--kind", "planned", "--mutant-seeds", "0"];
        let arguments = [&seeds[..], &["--jobs", jobs, "--json", json]].concat();
        assert!(simulate(&arguments).status.success());
        std::fs::read_to_string(path).unwrap()
    };
    let (one, three) = (report("1"), report("3"));
    std::fs::remove_dir_all(&dir).unwrap();
    assert_eq!(one, three);
    let json: serde_json::Value = serde_json::from_str(&one).unwrap();
    assert_eq!(json["seeds"], 100);
    assert_eq!(json["violations"], 0);
    assert!(json["runs"].as_u64().unwrap() > 80, "{one}");
    assert!(json["distinct_end_states"].as_u64().unwrap() > 10, "{one}");
}

/// A violation fails the simulator, which shrinks the scenario and prints a command that reproduces it.
#[test]
fn a_violation_is_shrunk_and_reported() {
    let output = simulate(&["--seed", "215", "--mutant", "FenceNotSent"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("VIOLATED"), "{text}");
    let (_, smallest) = text.split_once("smallest").unwrap();
    let command = smallest
        .lines()
        .find_map(|line| line.split_once("cargo xtask sim "))
        .unwrap()
        .1;
    let arguments: Vec<&str> = command.split_whitespace().collect();
    let again = simulate(&arguments);
    assert!(
        !again.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&again.stdout)
    );
}
