//! Selects the long tests to run: none, all, or a tenth. CI rotates the tenths, so that ten consecutive commits cover all.

use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::Workspace;

/// The number of parts that the long tests are split into.
const PARTS: u64 = 10;

/// The selection of long tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongTests {
    /// Only the quick tests, which are the same for every commit.
    None,
    /// Everything.
    All,
    /// One part, from 1 to 10.
    Part(u64),
}

impl LongTests {
    /// The part that CI runs for the checked-out commit.
    #[must_use]
    pub fn of_commit(workspace: &Workspace) -> Self {
        Self::Part(commit_number(workspace.root()).unwrap_or_default() % PARTS + 1)
    }

    /// Whether the long test of this name is selected.
    #[must_use]
    pub fn has(self, name: &str) -> bool {
        self == Self::All || self == Self::Part(part_of(name, PARTS))
    }

    /// Returns this part's share of `0..whole`.
    #[must_use]
    pub fn of(self, whole: u64) -> std::ops::Range<u64> {
        match self {
            Self::None => 0..0,
            Self::All => 0..whole,
            Self::Part(part) => whole * (part - 1) / PARTS..whole * part / PARTS,
        }
    }
}

impl fmt::Display for LongTests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::All => f.write_str("all"),
            Self::Part(part) => write!(f, "{part}/{PARTS}"),
        }
    }
}

/// The part of a test, from 1 to `parts`. It depends only on the name, so that a new test does not move the others.
#[must_use]
pub fn part_of(name: &str, parts: u64) -> u64 {
    // FNV-1a, because the standard library's hashers may change with the compiler. Its low bits are weak.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    (name.bytes().fold(0xcbf2_9ce4_8422_2325, mix) >> 32) % parts + 1
}

/// Returns the commit count of `HEAD`, or its commit time in a shallow clone. Returns `None` without Git, such as in an
/// unpacked archive.
#[must_use]
pub fn commit_number(checkout: &Path) -> Option<u64> {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.args(arguments).current_dir(checkout).stderr(Stdio::null());
        let output = command.output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let number = match git(&["rev-parse", "--is-shallow-repository"])?.as_str() {
        "false" => git(&["rev-list", "--count", "HEAD"]),
        _ => git(&["log", "-1", "--format=%ct"]),
    };
    number?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parts cover the range exactly once, even if it does not divide evenly.
    #[test]
    fn parts_cover_all_tests() {
        for whole in [3, 71, 20_000] {
            let parts: Vec<u64> = (1..=PARTS).flat_map(|part| LongTests::Part(part).of(whole)).collect();
            assert!(parts.iter().copied().eq(0..whole), "{whole}: {parts:?}");
            assert_eq!(LongTests::All.of(whole), 0..whole);
        }
        assert_eq!(LongTests::Part(3).to_string(), "3/10");
    }

    /// The part depends on the commit count or, in a shallow clone where the count is always one, on the commit time.
    #[test]
    fn shallow_clones_take_turns() {
        let dir = tempfile::tempdir().unwrap();
        let git = |arguments: &str| {
            let mut command = Command::new("git");
            command.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]);
            command.args(arguments.split(' ')).current_dir(dir.path());
            // The developer's Git configuration might require signed commits.
            command.env("GIT_CONFIG_GLOBAL", "/dev/null");
            let output = command.env("GIT_COMMITTER_DATE", "1700000007 +0000").output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        };
        git("init --quiet whole");
        for message in ["one", "two", "three"] {
            git(&format!("-C whole commit --quiet --allow-empty --message {message}"));
        }
        git("clone --quiet --no-local --depth 1 whole shallow");
        assert_eq!(commit_number(&dir.path().join("whole")), Some(3));
        assert_eq!(commit_number(&dir.path().join("shallow")), Some(1_700_000_007));
    }

    /// `.ci/run` rotates its steps with `cargo xtask part` instead of counting commits itself.
    #[test]
    fn the_ci_run_takes_turns_by_the_part() {
        let script = include_str!("../../../../.ci/run");
        assert!(script.contains("part=$(cargo xtask part)") && !script.contains("rev-list"));
    }
}
