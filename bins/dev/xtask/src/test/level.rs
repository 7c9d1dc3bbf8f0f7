//! Test levels and their results.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_tasks::cli::Level;
use bloodraven_tasks::{DRAGONFLY_VARIABLE, LongTests, Workspace};

/// Every level in the order in which they run.
pub(crate) const LEVELS: [Level; 4] = [Level::Unit, Level::Doc, Level::Simulation, Level::Lab];

/// The tests to run in each level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection<'a> {
    /// A substring of the tests' names.
    pub(crate) filter: Option<&'a str>,
    pub(crate) long: LongTests,
    /// With `--changed`, the changed files, relative to the checkout.
    pub(crate) changed: Option<&'a [String]>,
    /// The directory of the components to test.
    pub(crate) programs: &'a Path,
    /// How many full stacks run at once.
    pub(crate) stacks: usize,
}

/// The results of a level.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    /// How many tests passed.
    pub(crate) passed: u64,
    /// How many tests failed.
    pub(crate) failed: u64,
    /// Failed tests with their messages, if the runner provides them.
    pub(crate) reasons: Vec<(String, String)>,
    /// Tests that were not run, with the reason.
    pub(crate) skipped: Vec<(String, String)>,
    /// The level's duration.
    pub(crate) elapsed: Duration,
}

/// The level's display name.
pub(crate) const fn title(level: Level) -> &'static str {
    match level {
        Level::Unit => "unit and property tests",
        Level::Doc => "documentation examples",
        Level::Simulation => "simulation runs",
        Level::Lab => "tests on real servers",
    }
}

impl Count {
    /// Adds two sets of results.
    pub(crate) fn plus(mut self, other: &Self) -> Self {
        self.passed += other.passed;
        self.failed += other.failed;
        self.reasons.extend(other.reasons.iter().cloned());
        self.skipped.extend(other.skipped.iter().cloned());
        self.elapsed += other.elapsed;
        self
    }
}

/// Name prefixes of tests with an external dependency, and the environment variable that provides it. These tests are
/// marked `#[ignore]`: they count as skipped unless the variable is set.
const EXTERNAL_DEPENDENCIES: [(&str, &str); 4] = [
    ("browser_", "BLOODRAVEN_CHROME"),
    ("real_dragonfly_", DRAGONFLY_VARIABLE),
    ("chaos_mesh_", "BLOODRAVEN_CHAOS_MESH"),
    ("earlier_release_", "BLOODRAVEN_EARLIER_ARCHIVER"),
];

/// Returns the name prefixes of the tests whose external dependency is available.
pub(crate) fn provided(level: Level) -> Vec<&'static str> {
    let is_named = |variable: &str| std::env::var_os(variable).is_some_and(|path| !path.is_empty());
    let named = EXTERNAL_DEPENDENCIES
        .iter()
        .filter(|(_, variable)| level == Level::Lab && is_named(variable));
    named.map(|(prefix, _)| *prefix).collect()
}

/// Whether the test's name starts with one of the `provided` prefixes.
pub(crate) fn is_provided(provided: &[&str], test: &str) -> bool {
    let name = test.rsplit("::").next().unwrap_or(test);
    provided.iter().any(|prefix| name.starts_with(prefix))
}

/// The reason in a line with which a test reports that it has left out checks, as it must without root. Such a test has not passed.
pub(crate) fn skip_reason(line: &str) -> Option<&str> {
    line.strip_prefix("skipped: ")
}

/// Whether a test target of this name needs real servers.
pub(crate) fn needs_servers(target: &str) -> bool {
    target == "real" || target.starts_with("e2e")
}

/// The names of the workspace's test targets for which `wanted` holds.
pub(crate) fn test_targets(workspace: &Workspace, wanted: impl Fn(&str) -> bool) -> anyhow::Result<Vec<String>> {
    let metadata = crate::metadata::load(workspace)?;
    let mut names: Vec<String> = metadata
        .workspace_packages()
        .into_iter()
        .flat_map(|package| &package.targets)
        .filter(|target| target.is_test() && wanted(&target.name))
        .map(|target| target.name.clone())
        .collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// Finds a test's `#[ignore]` reason in the sources under `dir`.
pub(crate) fn ignore_reason(dir: &Path, test: &str) -> Option<String> {
    let function = format!("fn {}(", test.rsplit("::").next()?);
    let entries: Vec<PathBuf> = std::fs::read_dir(dir)
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .collect();
    entries.iter().find_map(|path| {
        if path.is_dir() {
            return ignore_reason(path, test);
        }
        let text = std::fs::read_to_string(path)
            .ok()
            .filter(|_| path.extension().is_some_and(|end| end == "rs"))?;
        let (before, _) = text.split_once(&function)?;
        let (_, after) = before.rsplit_once("#[ignore = \"")?;
        // The attribute belongs to this function only if no other function lies between them.
        let (reason, between) = after.split_once("\"]")?;
        (!between.contains('}')).then(|| reason.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// Every test target that starts servers is recognised by its name, so that it never runs with the unit tests.
    #[test]
    fn server_test_targets_are_named() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        let mut unknown = Vec::new();
        for member in dirs(&root.join("libs"))
            .into_iter()
            .chain(["bins", "bins/dev", "chaos"].map(|dir| root.join(dir)))
            .flat_map(|layer| dirs(&layer))
        {
            let tests = member.join("tests");
            for path in std::fs::read_dir(&tests)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
            {
                let Some(name) = path
                    .file_stem()
                    .and_then(|name| name.to_str())
                    .filter(|_| is_target(&path))
                else {
                    continue;
                };
                if starts_servers(&path) && !needs_servers(name) {
                    unknown.push(path);
                }
            }
        }
        assert!(unknown.is_empty(), "move these into a target named real: {unknown:?}");
    }

    /// A plain `cargo test` runs exactly the test targets that need no server.
    #[test]
    fn cargo_test_starts_no_server() {
        let metadata = cargo_metadata::MetadataCommand::new().no_deps().exec().unwrap();
        let targets = metadata.packages.iter().flat_map(|package| &package.targets);
        for target in targets.filter(|target| target.is_test()) {
            let is_plain = !needs_servers(&target.name);
            assert_eq!(target.test, is_plain, "set `test = {is_plain}` for {}", target.src_path);
        }
        // The harness captures only what the macros print.
        let note = "note: `cargo xtask test` also runs the simulation and the tests on real servers";
        writeln!(std::io::stderr(), "{note}").unwrap();
    }

    /// No unit test is in a library or binary whose manifest turns its tests off.
    #[test]
    fn every_unit_test_is_built() {
        fn has_tests(path: &Path) -> bool {
            let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
            entries.any(|entry| has_tests(&entry.path()))
                || std::fs::read_to_string(path).is_ok_and(|text| text.contains("test]") || text.contains("::test("))
        }
        let metadata = cargo_metadata::MetadataCommand::new().no_deps().exec().unwrap();
        for package in &metadata.packages {
            let directory = |target: &cargo_metadata::Target| target.src_path.with_file_name("");
            let targets = package.targets.iter();
            for target in targets.filter(|target| !target.test && (target.is_lib() || target.is_bin())) {
                // A binary beside a library has only its own file.
                let mut built = package.targets.iter().filter(|other| other.test);
                let is_shared = built.any(|other| directory(other) == directory(target));
                let sources = if is_shared {
                    target.src_path.clone()
                } else {
                    directory(target)
                };
                assert!(!has_tests(sources.as_std_path()), "remove `test = false` for {sources}");
            }
        }
    }

    fn dirs(dir: &Path) -> Vec<PathBuf> {
        std::fs::read_dir(dir)
            .unwrap()
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.is_dir())
            .collect()
    }

    fn is_target(path: &Path) -> bool {
        path.extension().is_some_and(|end| end == "rs") || path.join("main.rs").is_file()
    }

    /// Whether the target, or a sibling module that it declares, uses the lab or stack crate.
    fn starts_servers(path: &Path) -> bool {
        let uses_servers = |text: &str| text.contains("bloodraven_lab") || text.contains("bloodraven_stack");
        if path.is_dir() {
            return dirs(path).iter().any(|inner| starts_servers(inner));
        }
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let modules = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("mod ")?.strip_suffix(';'));
        let shared = modules.filter_map(|name| std::fs::read_to_string(path.with_file_name(name).join("mod.rs")).ok());
        uses_servers(&text) || shared.into_iter().any(|text| uses_servers(&text))
    }

    /// The reason of an ignored test is read from its source.
    #[test]
    fn ignored_tests_have_their_reason() {
        let dir = tempfile::tempdir().unwrap();
        let text = "#[test]\n#[ignore = \"needs a day\"]\nfn slow() {}\n#[test]\nfn fast() {}\n";
        std::fs::create_dir(dir.path().join("tests")).unwrap();
        std::fs::write(dir.path().join("tests/a.rs"), text).unwrap();
        assert_eq!(ignore_reason(dir.path(), "inner::slow").as_deref(), Some("needs a day"));
        assert_eq!(ignore_reason(dir.path(), "fast"), None);
    }
}
