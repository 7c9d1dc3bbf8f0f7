//! The simulator binary: a violation is found, shrunk and reported.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails by panicking")]

use std::process::{Command, Output};

fn simulate(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_bloodraven-simulate"))
        .args(arguments)
        .output()
        .unwrap()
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
