//! Tests of `.ci/rotation.sh`, in temporary repositories and without running the selected tests.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use crate::cli::Chaos;
use crate::{LongTests, Workspace};

/// Runs the script in a new repository, whose only commit sets `.ci/turn`. `rotation` sources the file under test.
fn run(turn: &str, script: &str) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let prelude = r#"
        set -euo pipefail
        rotation() { source "$ROTATION"; }
        commit() { git -c user.name=a -c user.email=a@example.com commit --quiet --allow-empty --message any; }
        git init --quiet whole && cd whole && mkdir .ci && echo "$TURN" >.ci/turn && git add .ci && commit
    "#;
    let mut command = Command::new("bash");
    command.args(["-c", &format!("{prelude}{script}")]).current_dir(&dir);
    command.env("ROTATION", Workspace::find().unwrap().path(".ci/rotation.sh"));
    // The developer's Git configuration might require signed commits.
    command.env("GIT_CONFIG_GLOBAL", "/dev/null");
    command.env("TURN", turn).output().unwrap()
}

/// The part of the long tests that a turn selects, and the commands of its system tests.
fn plan(turn: u64) -> (u64, Vec<String>) {
    let script = r#"
        chaos_jobs=1 earlier=earlier
        has_last_release() { :; }
        system_test() { echo "${*:3}"; }
        rotation; echo "$part"; system_tests_on_host; system_tests_in_containers
    "#;
    let output = run(&turn.to_string(), script);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let mut lines = text.lines().map(|line| line.trim_start_matches("cargo xtask "));
    let part = lines.next().unwrap().parse().unwrap();
    (part, lines.map(str::to_owned).collect())
}

/// Whether the check of the counter's age passes after these commits and this script.
fn is_accepted(commits: u32, script: &str) -> bool {
    let output = run(
        "7",
        &format!("for _ in $(seq {commits}); do commit; done; {script}; rotation; check_turn"),
    );
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() || error.contains("set it to 8"), "{error}");
    output.status.success()
}

/// Consecutive turns run every part of the long tests, and every system test within twelve turns.
#[test]
fn every_test_gets_its_turn() {
    let (parts, commands): (Vec<u64>, Vec<Vec<String>>) = (1..=12).map(plan).unzip();
    assert!(
        parts
            .iter()
            .copied()
            .eq((1..=LongTests::PARTS).cycle().skip(4).take(12)),
        "{parts:?}"
    );
    let commands = commands.concat();
    for wanted in [
        "cluster test",
        "cluster test --rejoin",
        "cluster test --restore",
        "cluster test --encryption",
        "cluster test --standby",
        "cluster test --cache",
        "cluster test --chores",
        "cluster test --upgrade-from earlier --old-image bloodraven:earlier",
        "chaos upgrade --from bloodraven:earlier",
        "chaos split-brain",
        "compose test",
    ] {
        assert!(commands.iter().any(|command| command == wanted), "{wanted}");
    }
}

/// The turns of the chaos suite follow the soak test and the images, and reach every part of the scenarios.
#[test]
fn every_chaos_part_gets_its_turn() {
    let chaos = plan(2).1;
    let expected = [
        "chaos soak --seed 1 --minutes 3",
        "images --profile dev --from-packages",
        "chaos --jobs 1",
    ];
    assert_eq!(chaos, expected);
    let turns = (1..=3 * Chaos::PARTS).filter(|turn| plan(*turn).1 == chaos);
    let parts: BTreeSet<u64> = turns.map(Chaos::part_of_turn).collect();
    assert!(parts.into_iter().eq(1..=Chaos::PARTS));
}

/// A counter that is 50 commits old fails the run until it is advanced.
#[test]
fn a_forgotten_counter_fails() {
    assert!(is_accepted(49, ":"));
    assert!(!is_accepted(50, ":"));
    assert!(is_accepted(50, "echo 8 >.ci/turn"));
    assert!(is_accepted(50, "echo 8 >.ci/turn; git add .ci; commit"));
}

/// A shallow clone fails only if its own commits prove the counter's age, and an unpacked archive passes.
#[test]
fn missing_history_is_no_failure() {
    let clone = |depth: u32| format!("git clone --quiet --no-local --depth {depth} . ../shallow; cd ../shallow");
    assert!(is_accepted(60, &clone(1)));
    assert!(!is_accepted(60, &clone(55)));
    assert!(is_accepted(60, "rm -rf .git"));
}

/// A counter that is not a positive decimal number fails the run, instead of selecting an arbitrary part.
#[test]
fn an_invalid_counter_fails() {
    for turn in ["", "0", "08", "two", "1\n2"] {
        let error = run(turn, "rotation").stderr;
        assert!(String::from_utf8_lossy(&error).contains("positive number"), "{turn:?}");
    }
}
