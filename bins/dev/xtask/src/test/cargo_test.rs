//! Runs a test level with `cargo test`, which is always available.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Level;
use bloodraven_tasks::heartbeat::Heartbeat;

use super::level::{Count, Selection, is_provided, needs_servers, provided, skip_reason, test_targets};
use super::{set_environment, stacks};

/// Runs the level's tests whose names contain `filter`.
pub(crate) fn run(workspace: &Workspace, level: Level, selection: Selection<'_>) -> anyhow::Result<Count> {
    let Some(arguments) = arguments(workspace, level)? else {
        return Ok(Count::default());
    };
    let names = stacks::select(workspace, level, selection)?;
    let mut own: Vec<&str> = vec![selection.filter.unwrap_or("--exact")];
    own.extend(names.iter().flatten().map(String::as_str));
    let mut count = run_and_count(workspace, level, selection, &arguments, &own)?;
    let provided = provided(level);
    let possible: Vec<_> = count
        .skipped
        .extract_if(.., |(name, _)| is_provided(&provided, name))
        .collect();
    if !possible.is_empty() {
        let mut only = vec!["--ignored", "--exact"];
        only.extend(possible.iter().map(|(name, _)| name.as_str()));
        count = count.plus(&run_and_count(workspace, level, selection, &arguments, &only)?);
    }
    Ok(count)
}

/// Runs the targets and counts the results.
fn run_and_count(
    workspace: &Workspace,
    level: Level,
    selection: Selection<'_>,
    targets: &[String],
    own: &[&str],
) -> anyhow::Result<Count> {
    let mut command = workspace.cargo(["test", "--workspace", "--no-fail-fast"]);
    command.args(targets).arg("--").args(own);
    if level == Level::Lab {
        command.args([&format!("--test-threads={}", selection.stacks), "--show-output"]);
    }
    set_environment(workspace, selection, &mut command);
    let mut child = command.stdout(Stdio::piped()).spawn().context("starting cargo test")?;
    let stdout = child.stdout.take().context("reading the output of cargo test")?;
    // Passing tests are not printed individually.
    let _heartbeat = Heartbeat::begin("building and running tests");
    let mut count = Count::default();
    let mut binaries = 0_u64;
    let mut successes = Successes::default();
    for line in BufReader::new(stdout).lines() {
        let line = line.context("reading the output of cargo test")?;
        if successes.read(&line) {
            continue;
        }
        match read_line(&line) {
            Line::Result { passed, failed } => {
                let skipped = std::mem::take(&mut successes).skipped;
                count.passed += passed.saturating_sub(skipped.len() as u64);
                count.skipped.extend(skipped);
                count.failed += failed;
                binaries += 1;
            }
            Line::Ignored(name, reason) => count.skipped.push((name, reason)),
            Line::Failed(name) => count.reasons.push((name, "see its output above".to_owned())),
            Line::Uninteresting => {}
            Line::Other => println!("{line}"),
        }
    }
    let status = child.wait().context("waiting for cargo test")?;
    if !status.success() && count.failed == 0 {
        bail!("cargo test failed with {status} although no test failed ({binaries} test binaries ran)");
    }
    Ok(count)
}

/// Returns the Cargo arguments that select the level's targets, or `None` if it has none.
fn arguments(workspace: &Workspace, level: Level) -> anyhow::Result<Option<Vec<String>>> {
    let mut arguments = match level {
        Level::Doc => return Ok(Some(vec!["--doc".to_owned()])),
        Level::Unit => vec!["--lib".to_owned(), "--bins".to_owned()],
        Level::Lab => Vec::new(),
        // This level has no test targets; the simulator runs it.
        Level::Simulation => return Ok(None),
    };
    for target in test_targets(workspace, |name| needs_servers(name) == (level == Level::Lab))? {
        arguments.extend(["--test".to_owned(), target]);
    }
    Ok((!arguments.is_empty()).then_some(arguments))
}

/// The section in which one binary shows the output of its passing tests.
#[derive(Default)]
struct Successes {
    is_open: bool,
    /// The test whose output follows, until it has reported a skipped check.
    test: Option<String>,
    skipped: Vec<(String, String)>,
}

impl Successes {
    /// Returns whether the line belongs to the section.
    fn read(&mut self, line: &str) -> bool {
        self.is_open =
            line == "successes:" || self.is_open && line != "failures:" && !line.starts_with("test result: ");
        if let Some(test) = line.strip_circumfix("---- ", " stdout ----") {
            self.test = self.is_open.then(|| test.to_owned());
        } else if let Some(reason) = skip_reason(line) {
            self.skipped
                .extend(self.test.take().map(|test| (test, reason.to_owned())));
        }
        self.is_open
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Result { passed: u64, failed: u64 },
    Ignored(String, String),
    Failed(String),
    Uninteresting,
    Other,
}

fn read_line(line: &str) -> Line {
    if let Some(rest) = line.strip_prefix("test result: ") {
        let number = |word: &str| {
            let part = rest.split([';', '.']).find_map(|part| part.trim().strip_suffix(word))?;
            part.trim().parse().ok()
        };
        return Line::Result {
            passed: number("passed").unwrap_or_default(),
            failed: number("failed").unwrap_or_default(),
        };
    }
    match line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) {
        Some((name, state)) if state.starts_with("ignored") => {
            let reason = state.strip_prefix("ignored, ").unwrap_or("marked #[ignore]");
            Line::Ignored(name.to_owned(), reason.to_owned())
        }
        Some((_, "ok")) => Line::Uninteresting,
        Some((name, "FAILED")) => Line::Failed(name.to_owned()),
        Some(_) => Line::Other,
        None if line.trim().is_empty() || line.starts_with("running ") => Line::Uninteresting,
        None => Line::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A passing test that reports skipped checks is recorded once, and the output of a failing one is left to be printed.
    #[test]
    fn an_early_return_is_skipped() {
        let output = "successes:\n---- a stdout ----\nskipped: root\nskipped: more\n---- b stdout ----\nfailures:\n---- c stdout ----\nskipped: root";
        let mut successes = Successes::default();
        let printed = Vec::from_iter(output.lines().filter(|line| !successes.read(line)));
        assert_eq!(printed, ["failures:", "---- c stdout ----", "skipped: root"]);
        assert_eq!(successes.skipped, [("a".to_owned(), "root".to_owned())]);
    }

    /// Totals, ignored tests with their reasons, and failed tests are parsed.
    #[test]
    fn lines_are_read() {
        let result =
            "test result: FAILED. 5 passed; 2 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s";
        assert_eq!(read_line(result), Line::Result { passed: 5, failed: 2 });
        let ignored = "test fence::slow ... ignored, needs a day";
        assert_eq!(
            read_line(ignored),
            Line::Ignored("fence::slow".to_owned(), "needs a day".to_owned())
        );
        assert_eq!(read_line("test fence::fast ... ok"), Line::Uninteresting);
        let failed = "test libs/testing/ledger/src/lib.rs - (line 28) - compile ... FAILED";
        assert_eq!(
            read_line(failed),
            Line::Failed("libs/testing/ledger/src/lib.rs - (line 28) - compile".to_owned())
        );
    }
}
