//! The commands that the product's messages suggest.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;

/// No message formats a command of the plugin by hand, which would leave out the namespace and the quotes.
#[test]
fn suggested_commands_are_built_in_one_place() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let sources = ["libs/*/src/*.rs", "bins/*/src/*.rs", ":!libs/testing", ":!bins/dev"];
    let listed = Command::new("git")
        .arg("ls-files")
        .args(sources)
        .current_dir(&root)
        .output()
        .unwrap();
    let paths = String::from_utf8(listed.stdout).unwrap();
    assert!(!paths.is_empty(), "this test needs a Git checkout");
    for path in paths.lines() {
        let source = std::fs::read_to_string(root.join(path)).unwrap();
        let words: Vec<&str> = source.split_whitespace().filter(|word| *word != "\\").collect();
        for window in words.windows(4) {
            let is_formatted =
                window[0].ends_with("kubectl") && window[1] == "bloodraven" && window[3].starts_with('{');
            assert!(
                !is_formatted,
                "{path}: use bloodraven_types::plugin! instead of: {}",
                window.join(" ")
            );
        }
    }
}
