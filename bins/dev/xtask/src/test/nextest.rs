//! Runs a test level with cargo-nextest, one process per test.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Level;
use bloodraven_tasks::heartbeat::{Heartbeat, run_with_heartbeat};
use serde::Deserialize;

use super::level::{Count, Selection, ignore_reason, is_provided, needs_servers, provided, test_targets};
use super::{junit, set_environment, stacks};

/// The test threads that a full stack takes in `.config/nextest.toml`.
const THREADS_PER_STACK: usize = 3;

/// Test targets that need real servers, in nextest's filter language.
const SERVER_TESTS: &str = "kind(test) & binary(/^(real|e2e.*)$/)";

#[derive(Debug, Deserialize)]
struct List {
    #[serde(rename = "rust-suites")]
    suites: std::collections::BTreeMap<String, Suite>,
}

#[derive(Debug, Deserialize)]
struct Suite {
    cwd: PathBuf,
    #[serde(default)]
    testcases: std::collections::BTreeMap<String, TestCase>,
}

#[derive(Debug, Deserialize)]
struct TestCase {
    #[serde(rename = "filter-match")]
    filter_match: FilterMatch,
}

#[derive(Debug, Deserialize)]
struct FilterMatch {
    status: String,
}

/// Whether cargo-nextest is installed.
pub(crate) fn is_installed(workspace: &Workspace) -> bool {
    let status = workspace
        .cargo(["nextest", "--version"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    status.is_ok_and(|status| status.success())
}

/// Runs the level's tests whose names contain `filter`. Without a filter, only the selected long tests run.
pub(crate) fn run(workspace: &Workspace, level: Level, selection: Selection<'_>) -> anyhow::Result<Count> {
    let mut expression = expression(level);
    if let Some(names) = stacks::select(workspace, level, selection)? {
        let names: Vec<String> = names.iter().map(|name| format!("test(={name})")).collect();
        expression = format!("{expression} & ({})", names.join(" + "));
    }
    let skipped = ignored(workspace, level, &expression, selection)?;
    // Ignored tests whose dependency is provided run beside the others.
    for (test, _) in &skipped {
        let (binary, name) = test.split_once(' ').context("a test without a binary")?;
        expression = format!("{expression} & not (binary_id(={binary}) & test(={name}))");
    }
    let mut command = nextest(workspace, "run", level, &expression, selection)?;
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    command.arg("--run-ignored=all");
    let threads = if level == Level::Lab {
        selection.stacks * THREADS_PER_STACK
    } else {
        // Use more threads than a small machine has CPUs: many tests mostly wait.
        processors.max(3)
    };
    command.arg(format!("--test-threads={threads}"));
    // By default, each Go server would spin on all CPUs and collect garbage frequently.
    let share = (processors / selection.stacks).max(1);
    command.env("GOMAXPROCS", share.to_string()).env("GOGC", "400");
    let mut count = run_and_count(workspace, level, command)?;
    count.skipped.extend(skipped);
    Ok(count)
}

/// Runs one nextest command and counts the results.
fn run_and_count(workspace: &Workspace, level: Level, mut command: Command) -> anyhow::Result<Count> {
    // Each profile has its own report.
    let profile = if level == Level::Lab { "lab" } else { "default" };
    command.args([
        "--no-fail-fast",
        "--no-tests=pass",
        "--status-level=slow",
        "--profile",
        profile,
    ]);
    let results = junit::path(workspace, profile);
    // Remove any stale report from an earlier run.
    let _ = std::fs::remove_file(&results);
    let status = run_with_heartbeat(command, "running tests").context("running cargo nextest")?;
    let Some(count) = junit::read(&results)? else {
        bail!("nextest exited with {status} without writing a JUnit report");
    };
    if !status.success() && count.failed == 0 {
        bail!("nextest failed with {status} although no test failed");
    }
    Ok(count)
}

/// The level's tests in nextest's filter language.
fn expression(level: Level) -> String {
    let server_tests = format!("({SERVER_TESTS})");
    if level == Level::Lab {
        server_tests
    } else {
        format!("not {server_tests}")
    }
}

fn nextest(
    workspace: &Workspace,
    task: &str,
    level: Level,
    expression: &str,
    selection: Selection<'_>,
) -> anyhow::Result<Command> {
    let mut command = workspace.cargo(["nextest", task, "--workspace", "-E", expression]);
    if level == Level::Lab {
        // Cargo builds these targets only if they are named.
        for target in test_targets(workspace, needs_servers)? {
            command.args(["--test", &target]);
        }
    }
    command.args(selection.filter);
    set_environment(workspace, selection, &mut command);
    Ok(command)
}

/// Lists the tests marked `#[ignore]`. Nextest's own skipped count includes other levels, so it cannot be used.
fn ignored(
    workspace: &Workspace,
    level: Level,
    expression: &str,
    selection: Selection<'_>,
) -> anyhow::Result<Vec<(String, String)>> {
    let _heartbeat = Heartbeat::begin("building tests");
    let output = nextest(workspace, "list", level, expression, selection)?
        .args(["--run-ignored", "only", "--message-format", "json"])
        .stderr(Stdio::inherit())
        .output()
        .context("listing tests")?;
    if !output.status.success() {
        bail!("cargo nextest list failed with {}", output.status);
    }
    let list: List = serde_json::from_slice(&output.stdout).context("reading the list of tests")?;
    let provided = provided(level);
    let of_suite = |(name, suite): (String, Suite)| {
        let ignored = suite
            .testcases
            .into_iter()
            .filter(|(name, test)| test.filter_match.status == "matches" && !is_provided(&provided, name));
        ignored.map(move |(test, _)| {
            let reason = ignore_reason(&suite.cwd, &test).unwrap_or_else(|| "marked #[ignore]".to_owned());
            (format!("{name} {test}"), reason)
        })
    };
    Ok(list.suites.into_iter().flat_map(of_suite).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nextest configuration applies the default concurrency limit when nextest is run directly.
    #[test]
    fn nextest_itself_knows_the_tests_on_servers() {
        let config = include_str!("../../../../../.config/nextest.toml");
        assert!(config.contains(&format!("filter = '{SERVER_TESTS}'")), "{SERVER_TESTS}");
        assert!(config.contains(&format!("servers = {{ max-threads = {} }}", 2 * THREADS_PER_STACK)));
    }
}
