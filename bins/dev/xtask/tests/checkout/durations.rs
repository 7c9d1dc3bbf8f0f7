//! The time that the tests on real servers may take together.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each test function with its seconds. `BLESS=1` takes them from the report of the last run, for the tests that were in it.
const RECORD: &str = ".config/durations.txt";
const REPORT: &str = "target/nextest/lab/tests.xml";
/// The sum of the durations. CI runs an eighth of it on two stacks, beside the other levels, within its 90 minutes.
const BUDGET_MINUTES: u64 = 300;
/// What a test counts as until it is recorded: a typical one with a full stack.
const UNRECORDED_SECONDS: u64 = 30;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The names of the test functions in the targets that start servers.
fn test_functions() -> BTreeSet<String> {
    let arguments = ["ls-files", "--", "*/tests/real*.rs", "*/tests/e2e*.rs"];
    let listed = Command::new("git")
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap();
    let mut names = BTreeSet::new();
    for path in String::from_utf8(listed.stdout).unwrap().lines() {
        let source = std::fs::read_to_string(root().join(path)).unwrap();
        let starts = ["#[test]", "#[tokio::test"]
            .into_iter()
            .flat_map(|attribute| source.split(attribute).skip(1));
        names.extend(starts.filter_map(|rest| Some(rest.split_once("fn ")?.1.split_once('(')?.0.to_owned())));
        // A matrix is a module of generated tests, with the name of the function that they call.
        let matrices = source.split("\ntests_for!(").skip(1);
        names.extend(matrices.filter_map(|rest| Some(rest.split_once(':')?.0.trim().to_owned())));
    }
    names.remove("$name");
    names
}

/// The cases of a function, and functions of the same name, are added up.
fn read_report(functions: &BTreeSet<String>) -> BTreeMap<String, u64> {
    let text = std::fs::read_to_string(root().join(REPORT)).unwrap();
    let report = roxmltree::Document::parse(&text).unwrap();
    let mut seconds = BTreeMap::<&str, f64>::new();
    for test in report.descendants().filter(|node| node.has_tag_name("testcase")) {
        let mut path = test.attribute("name").unwrap().rsplit("::");
        let function = path.find(|part| functions.contains(*part)).unwrap();
        *seconds.entry(function).or_default() += test.attribute("time").unwrap().parse::<f64>().unwrap();
    }
    let rounded = seconds
        .into_iter()
        .map(|(name, seconds)| (name.to_owned(), seconds.round() as u64));
    rounded.collect()
}

/// The recorded durations of the tests on real servers, and an estimate for the new ones, fit into the budget.
#[test]
fn the_long_tests_fit_into_their_budget() {
    let (functions, text) = (test_functions(), std::fs::read_to_string(root().join(RECORD)).unwrap());
    let lines = text.lines().map(|line| line.split_once(' ').unwrap());
    let mut recorded = BTreeMap::from_iter(lines.map(|(name, seconds)| (name.to_owned(), seconds.parse().unwrap())));
    recorded.retain(|name, _| functions.contains(name));
    if std::env::var_os("BLESS").is_some() {
        recorded.extend(read_report(&functions));
        let lines = recorded.iter().map(|(name, seconds)| format!("{name} {seconds}\n"));
        std::fs::write(root().join(RECORD), String::from_iter(lines)).unwrap();
    }
    assert!(!recorded.is_empty(), "no recorded test was found in the sources");
    let seconds = functions
        .iter()
        .map(|name| recorded.get(name).unwrap_or(&UNRECORDED_SECONDS));
    let minutes = seconds.sum::<u64>() / 60;
    assert!(
        minutes <= BUDGET_MINUTES,
        "the tests on real servers take {minutes} minutes of {BUDGET_MINUTES}; share a stack, or move a test to a cheaper level. \
         See \"Tests\" in CONTRIBUTING.md"
    );
}
