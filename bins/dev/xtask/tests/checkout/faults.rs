//! The patches with which the kill and freeze matrices are checked.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;

const PATCH_DIR: &str = "libs/testing/stack/tests/e2e/kill/faults";

/// Each patch applies to the current sources, and names a test that exists.
#[test]
fn patches_apply() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(&root).output().unwrap();
        assert!(
            output.status.success(),
            "git {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    };
    for entry in std::fs::read_dir(root.join(PATCH_DIR)).unwrap() {
        let path = entry.unwrap().path();
        git(&["apply", "--check", path.to_str().unwrap()]);
        let patch = std::fs::read_to_string(path).unwrap();
        let test = patch.lines().find_map(|line| line.strip_prefix("Test: ")).unwrap();
        git(&[
            "grep",
            "--quiet",
            "--fixed-strings",
            &format!("fn {test}("),
            "--",
            "*.rs",
        ]);
    }
}
