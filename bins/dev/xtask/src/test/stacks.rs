//! Selects the tests on real servers.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use bloodraven_tasks::cli::Level;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_tasks::{LongTests, Workspace};
use cargo_metadata::Message;

use super::changed;
use super::level::{Selection, needs_servers, test_targets};

/// The tests that always run: a planned failover, a crash, a partition, the proxy, a rewind and a restore.
const QUICK: [&str; 6] = [
    "planned::failover_and_failback_under_load",
    "emergency::semi_sync::a_killed_primary_loses_nothing",
    "one_writer::cut::a_partition_during_a_long_write",
    "proxy::proxied_clients_get_no_errors",
    "rejoin::rewinds::an_interrupted_rewind_is_completed",
    "backup::in_place::a_restore_keeps_the_configuration_and_can_be_undone",
];

/// The tests that run in every part: one for each of the other jobs that the README names.
const IN_EVERY_PART: [&str; 8] = [
    "plugin::a_run_is_followed_or_cancelled",
    "cache::takeovers::valkey_keeps_every_session",
    "outcomes::published::dns_and_taints_follow_failover_and_failback",
    "prepare::servers_of_the_official_image_become_a_group",
    "verify::a_difference_makes_the_site_unfit",
    "backup::tables::a_table_is_restored_and_swapped_in",
    "standby::migration::a_plain_server_moves_into_a_group",
    "failovers::browser_follows_failovers",
];

/// The modules whose tests also always run. They are in this level for a tool such as Helm, or for their target's other
/// tests. They start no server, or at most an API server, so they take only seconds.
const CHEAP: [&str; 5] = [
    "bins/dev/devtools/tests/real",
    "bins/dev/xtask/tests/real",
    "libs/adapters/cache/tests/real/dragonfly",
    "libs/adapters/cache/tests/real/transcript",
    "libs/testing/lab/tests/real/faults",
];

/// A test of this level.
#[derive(Debug)]
pub(super) struct LabTest {
    /// The name within its target, such as `backup::tables::a_table_is_restored`.
    pub(super) name: String,
    /// The module of its target, followed by the name, such as `libs/testing/stack/tests/e2e/backup/tables/a_table_is_restored`.
    path: String,
}

impl LabTest {
    pub(super) fn new(target_file: &str, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            path: format!("{}/{}", module_of(target_file), name.replace("::", "/")),
        }
    }

    /// Whether the test is in this module or directory, or below it.
    pub(super) fn is_in(&self, module: &str) -> bool {
        Path::new(&self.path).starts_with(module)
    }

    pub(super) fn is_cheap(&self) -> bool {
        CHEAP.iter().any(|module| self.is_in(module))
    }
}

/// The path of a source file's module: the file without its extension, or the directory of a `mod.rs` or `main.rs`.
pub(super) fn module_of(file: &str) -> &str {
    let endings = ["/mod.rs", "/main.rs", ".rs"];
    endings.iter().find_map(|end| file.strip_suffix(end)).unwrap_or(file)
}

/// The exact names of the level's tests to run, or `None` if only the filter restricts them.
pub(super) fn select(
    workspace: &Workspace,
    level: Level,
    selection: Selection<'_>,
) -> anyhow::Result<Option<Vec<String>>> {
    if level != Level::Lab || selection.filter.is_some() || selection.long == LongTests::All {
        return Ok(None);
    }
    let tests = list(workspace)?;
    check_lists(&tests)?;
    let selected = match selection.changed {
        Some(files) => {
            let (selected, omitted) = changed::select(&tests, files);
            for (module, count) in omitted {
                println!("omitted for lack of time: {count} of the tests in {module}");
            }
            selected
        }
        None => select_part(&tests, selection.long),
    };
    Ok(Some(selected.iter().map(|test| test.name.clone()).collect()))
}

/// Builds the level's targets and lists their tests.
fn list(workspace: &Workspace) -> anyhow::Result<Vec<LabTest>> {
    let _heartbeat = Heartbeat::begin("building tests");
    let mut build = workspace.cargo([
        "test",
        "--workspace",
        "--no-run",
        "--message-format=json-render-diagnostics",
    ]);
    for target in test_targets(workspace, needs_servers)? {
        build.args(["--test", &target]);
    }
    let messages = stdout_of(&mut build).context("building the tests on real servers")?;
    let mut tests = Vec::new();
    for message in Message::parse_stream(messages.as_bytes()) {
        if let Message::CompilerArtifact(artifact) = message.context("reading Cargo's messages")?
            && artifact.target.is_test()
            && let Some(executable) = artifact.executable
        {
            let file = artifact.target.src_path.strip_prefix(workspace.root());
            let file = file.with_context(|| format!("{} is outside the checkout", artifact.target.src_path))?;
            let listed = stdout_of(Command::new(executable).arg("--list"));
            let listed = listed.with_context(|| format!("listing the tests of {file}"))?;
            let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
            tests.extend(names.map(|name| LabTest::new(file.as_str(), name)));
        }
    }
    // Cargo reports the targets in the order in which they finish.
    tests.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(tests)
}

/// Runs a command that must succeed, and returns its output.
pub(super) fn stdout_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "the command failed with {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Fails if a test that should always run was renamed or moved.
fn check_lists(tests: &[LabTest]) -> anyhow::Result<()> {
    let mut named = QUICK.iter().chain(&IN_EVERY_PART);
    if let Some(missing) = named.find(|name| !tests.iter().any(|test| test.name == **name)) {
        bail!("there is no test {missing}; update the lists in {}", file!());
    }
    if let Some(empty) = CHEAP.iter().find(|module| !tests.iter().any(|test| test.is_in(module))) {
        bail!("there is no test in {empty}; update CHEAP in {}", file!());
    }
    Ok(())
}

fn select_part(tests: &[LabTest], long: LongTests) -> Vec<&LabTest> {
    let is_selected = |test: &&LabTest| {
        let name = test.name.as_str();
        QUICK.contains(&name)
            || test.is_cheap()
            || long.has(name)
            || long != LongTests::None && IN_EVERY_PART.contains(&name)
    };
    tests.iter().filter(is_selected).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack_test(name: &str) -> LabTest {
        LabTest::new("libs/testing/stack/tests/e2e/main.rs", name)
    }

    fn parts_that_run(name: &str, tests: &[LabTest]) -> Vec<u64> {
        let runs = |part: &u64| {
            let selected = select_part(tests, LongTests::Part(*part));
            selected.iter().any(|test| test.name == name)
        };
        (1..=LongTests::PARTS).filter(runs).collect()
    }

    /// A quick test is in every part, and a long test in one, whichever other tests exist.
    #[test]
    fn a_new_test_moves_no_other() {
        for name in [QUICK[0], IN_EVERY_PART[0]] {
            assert_eq!(
                parts_that_run(name, &[stack_test(name)]),
                Vec::from_iter(1..=LongTests::PARTS)
            );
        }
        let before = parts_that_run("lease::old", &[stack_test("lease::old")]);
        assert_eq!(before.len(), 1);
        let both = ["lease::new", "lease::old"].map(stack_test);
        assert_eq!(parts_that_run("lease::old", &both), before);
    }

    /// A test without servers runs even without a part, unlike one in a module whose name merely starts the same.
    #[test]
    fn tests_without_servers_always_run() {
        let names = ["dragonfly::takes_over", "dragonfly_real::takes_over"];
        let tests = names.map(|name| LabTest::new("libs/adapters/cache/tests/real/main.rs", name));
        let selected = select_part(&tests, LongTests::None);
        assert_eq!(selected.iter().map(|test| &test.name).collect::<Vec<_>>(), [names[0]]);
    }

    /// A test that should always run cannot drop out unnoticed when it is renamed or moved.
    #[test]
    fn every_listed_test_must_exist() {
        let cheap = CHEAP.map(|module| LabTest::new(module, "any"));
        let named = QUICK.into_iter().chain(IN_EVERY_PART).map(stack_test);
        let tests: Vec<LabTest> = named.chain(cheap).collect();
        check_lists(&tests).unwrap();
        let error = |tests| check_lists(tests).unwrap_err().to_string();
        assert!(error(&tests[1..]).contains(QUICK[0]));
        assert!(error(&tests[..QUICK.len() + IN_EVERY_PART.len()]).contains(CHEAP[0]));
    }
}
