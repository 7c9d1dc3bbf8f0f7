//! `cargo xtask test --changed`: selects the tests on real servers that cover the changed files.
//!
//! The crates' dependency graph is of no use here, because most changes touch `types`, on which every test depends.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use bloodraven_tasks::Workspace;

use super::stacks::{LabTest, module_of, stdout_of};

/// The full-stack tests.
const STACK: &str = "libs/testing/stack/tests/e2e";

/// The time for the selected tests, in seconds. The other levels take about five minutes.
const BUDGET: u64 = 15 * 60;

/// Modules of [`STACK`], and the directories and modules of the product that they cover.
const COVERAGE: [(&[&str], &[&str]); 15] = [
    (
        &["planned", "dry_run", "outcomes", "api_faults", "kill"],
        &[
            "libs/core/failover/src/planned",
            "libs/core/failover/src/checks",
            "libs/control/controllers/src/admission",
            "libs/control/controllers/src/common",
            "libs/control/controllers/src/fencer",
            "libs/control/controllers/src/lag_watcher",
            "libs/control/controllers/src/promoter",
            "libs/control/controllers/src/status_writer",
            "libs/control/controllers/src/topology_manager/commands",
            "libs/adapters/bus/src",
            "libs/adapters/kubernetes/src",
        ],
    ),
    (
        &["emergency", "fleet"],
        &[
            "libs/core/group/src/durability",
            "libs/core/failover/src/emergency",
            "libs/control/controllers/src/lag_watcher",
            "libs/control/controllers/src/promoter",
            "libs/control/controllers/src/topology_manager/commands",
        ],
    ),
    (
        &["lease", "one_writer"],
        &[
            "libs/core/lease/src",
            "libs/control/controllers/src/fencer",
            "libs/control/controllers/src/sidecar",
            "libs/adapters/sidecar-api/src",
            "bins/sidecar",
        ],
    ),
    (
        &["topology", "fleet"],
        &[
            "libs/core/group/src/fitness",
            "libs/core/health/src",
            "libs/control/controllers/src/topology_manager/observe",
        ],
    ),
    (
        &["rejoin", "one_history"],
        &[
            "libs/core/group/src/lineage",
            "libs/core/reconcile/src/repair",
            "libs/control/controllers/src/topology_manager/repair",
            "bins/sidecar",
        ],
    ),
    (
        &["replicas", "in_sync_set", "fleet/acknowledgers"],
        &[
            "libs/core/reconcile/src/binary_logs",
            "libs/core/reconcile/src/replica",
            "libs/control/controllers/src/replica",
        ],
    ),
    (
        &["deployment"],
        &["libs/core/group/src/ownership", "libs/core/group/src/claimant"],
    ),
    (
        &["outcomes/published"],
        &["libs/control/controllers/src/publisher", "libs/adapters/dns/src"],
    ),
    (
        &["cache"],
        &[
            "libs/core/cache-topology/src",
            "libs/control/controllers/src/dragonfly_promoter",
            "libs/adapters/cache/src",
        ],
    ),
    (
        &["backup"],
        &[
            "libs/core/group/src/restore",
            "libs/core/reconcile/src/restore",
            "libs/control/controllers/src/restore",
            "libs/core/archive/src",
            "libs/adapters/bucket/src",
            "bins/backup",
            "bins/kubectl-bloodraven/src/commands/backup",
        ],
    ),
    (
        &["standby"],
        &[
            "libs/core/group/src/standby",
            "libs/core/reconcile/src/standby",
            "libs/control/controllers/src/topology_manager/repair/standby",
            "bins/kubectl-bloodraven/src/commands/check_source",
            "bins/kubectl-bloodraven/src/commands/cutover",
            "bins/kubectl-bloodraven/src/commands/seed",
            "bins/kubectl-bloodraven/src/servers/accounts",
            "bins/kubectl-bloodraven/src/servers/differences",
            "bins/kubectl-bloodraven/src/servers/dump",
            "bins/kubectl-bloodraven/src/servers/source",
        ],
    ),
    (
        &["standby/generated", "backup/tables", "verify"],
        &["libs/adapters/mysql-admin/src"],
    ),
    (
        &["proxy"],
        &[
            "libs/formats/mysql-protocol/src",
            "libs/adapters/mysql-proxy/src",
            "bins/proxy",
        ],
    ),
    (
        &["plugin", "prepare", "sql", "accounts", "top", "verify"],
        &["libs/core/prerequisites/src", "bins/kubectl-bloodraven"],
    ),
    (
        &["tls", "users", "shared_cluster"],
        &[
            "libs/process/runtime/src",
            "libs/process/service/src",
            "k8s/nats",
            "k8s/rbac",
        ],
    ),
];

/// The files that differ from `since` in the working tree, including untracked ones.
pub(super) fn files(workspace: &Workspace, since: Option<&str>) -> anyhow::Result<Vec<String>> {
    let git = |arguments: &[&str]| {
        let output = stdout_of(Command::new("git").args(arguments).current_dir(workspace.root()));
        output.with_context(|| format!("running git {}", arguments.join(" ")))
    };
    let base = match since {
        Some(commit) => commit.to_owned(),
        None => git(&["log", "-1", "--format=%h", "--", ".ci/turn"])?.trim().to_owned(),
    };
    ensure!(!base.is_empty(), "no commit has advanced .ci/turn; use --since COMMIT");
    let edited = git(&["diff", "--name-only", &base, "--"])?;
    let untracked = git(&["ls-files", "--others", "--exclude-standard"])?;
    let files: Vec<String> = edited.lines().chain(untracked.lines()).map(str::to_owned).collect();
    println!("{} files have changed since {base}", files.len());
    Ok(files)
}

/// Returns the tests to run, and how many tests of each module did not fit into the budget.
pub(super) fn select<'a>(tests: &'a [LabTest], files: &[String]) -> (Vec<&'a LabTest>, BTreeMap<String, usize>) {
    let edited = files.iter().filter_map(|file| edited_module(tests, file));
    let covering = files.iter().flat_map(|file| covering_modules(file));
    let modules = edited.map(|module| (0, module));
    let modules = modules.chain(covering.map(|module| (1, module)));
    // Edited tests come first. Among equals, each module's first test precedes any module's second.
    let mut queue = BTreeMap::new();
    for (priority, module) in modules {
        let members = tests.iter().enumerate().filter(|(_, test)| test.is_in(&module));
        for (position, (index, test)) in members.enumerate() {
            queue.insert((priority, position, index), (test, module.clone()));
        }
    }
    let mut is_decided: Vec<bool> = tests.iter().map(LabTest::is_cheap).collect();
    let mut selected: Vec<&LabTest> = tests.iter().filter(|test| test.is_cheap()).collect();
    let mut omitted = BTreeMap::new();
    let mut remaining = BUDGET;
    for ((_, _, index), (test, module)) in queue {
        if is_decided
            .get_mut(index)
            .is_none_or(|flag| std::mem::replace(flag, true))
        {
            continue;
        }
        if let Some(rest) = remaining.checked_sub(estimated_seconds(test)) {
            remaining = rest;
            selected.push(test);
        } else {
            *omitted.entry(module).or_default() += 1;
        }
    }
    (selected, omitted)
}

/// The module of a file in a `tests` directory or, if it has no tests, as a fixture has not, the nearest directory that does.
fn edited_module(tests: &[LabTest], file: &str) -> Option<String> {
    let directories = Path::new(module_of(file)).ancestors().filter_map(Path::to_str);
    let mut modules = directories.take_while(|module| module.contains("/tests/"));
    let module = modules.find(|module| tests.iter().any(|test| test.is_in(module)));
    module.map(str::to_owned)
}

/// The modules that cover a file of the product: its crate's own tests, and those in [`COVERAGE`].
fn covering_modules(file: &str) -> Vec<String> {
    let is_covered = |directory: &&str| Path::new(module_of(file)).starts_with(directory);
    let rows = COVERAGE.iter().filter(|(_, covered)| covered.iter().any(is_covered));
    let mapped = rows.flat_map(|(modules, _)| *modules);
    let own = file.split_once("/src/").map(|(package, _)| format!("{package}/tests"));
    mapped.map(|module| format!("{STACK}/{module}")).chain(own).collect()
}

/// The average time that a test of this kind adds to a run on two slow cores.
fn estimated_seconds(test: &LabTest) -> u64 {
    if test.is_in(&format!("{STACK}/kill")) {
        90
    } else if test.is_in("libs/testing/stack") || test.is_in("bins/dev/devtools") {
        20
    } else {
        3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This many full-stack tests in each of the modules.
    fn stack_tests(modules: &[&str], count: usize) -> Vec<LabTest> {
        let names = modules
            .iter()
            .flat_map(|module| (0..count).map(move |number| format!("{module}::t{number}")));
        names
            .map(|name| LabTest::new(&format!("{STACK}/main.rs"), &name))
            .collect()
    }

    fn selected_names<'a>(tests: &'a [LabTest], file: &str) -> Vec<&'a str> {
        let (selected, _) = select(tests, &[file.to_owned()]);
        selected.iter().map(|test| test.name.as_str()).collect()
    }

    /// An edited test file selects its own tests, and an edited fixture those of its directory.
    #[test]
    fn edited_tests_are_selected() {
        let tests = stack_tests(&["fleet::health", "fleet::waits", "verify"], 1);
        let of = |file| selected_names(&tests, &format!("{STACK}/{file}"));
        assert_eq!(of("fleet/health.rs"), ["fleet::health::t0"]);
        assert_eq!(of("fleet/fixture.rs"), ["fleet::health::t0", "fleet::waits::t0"]);
    }

    /// A source file selects the modules that cover it and its crate's own tests, but not the tests of dependent crates.
    #[test]
    fn covering_tests_are_selected() {
        let mut tests = stack_tests(&["backup", "cache"], 1);
        tests.push(LabTest::new("libs/adapters/cache/tests/real/main.rs", "valkey::own"));
        assert_eq!(
            selected_names(&tests, "libs/adapters/cache/src/lib.rs"),
            ["cache::t0", "valkey::own"]
        );
        assert_eq!(selected_names(&tests, "libs/core/types/src/lib.rs"), [""; 0]);
    }

    /// If the time does not suffice, edited tests run first, the modules share the rest, and the omissions are counted.
    #[test]
    fn the_budget_is_shared() {
        let tests = stack_tests(&["backup", "cache", "verify"], 25);
        let edited = format!("{STACK}/verify.rs");
        let files = ["bins/backup/src/main.rs", "libs/adapters/cache/src/lib.rs", &edited].map(str::to_owned);
        let (selected, omitted) = select(&tests, &files);
        let count = |module| selected.iter().filter(|test| test.name.starts_with(module)).count();
        assert_eq!(["backup", "cache", "verify"].map(count), [10, 10, 25]);
        assert_eq!(omitted.into_values().collect::<Vec<_>>(), [15, 15]);
    }

    /// Every path in the table exists, so a moved module does not lose its tests unnoticed.
    #[test]
    fn the_table_is_current() {
        let workspace = Workspace::find().unwrap();
        for (modules, covered) in COVERAGE {
            let modules = modules.iter().map(|module| format!("{STACK}/{module}"));
            for path in modules.chain(covered.iter().map(ToString::to_string)) {
                let path = workspace.path(path);
                assert!(
                    path.is_dir() || path.with_extension("rs").is_file(),
                    "{}",
                    path.display()
                );
            }
        }
    }
}
