//! The Helm commands and the values on the manual's pages. `cargo xtask cluster test` runs the main ones.

use std::path::PathBuf;

use crate::{charts, helm, text};

/// The path and the text of each page, with continued lines joined.
fn pages() -> Vec<(PathBuf, String)> {
    let parts = charts().join("../docs").read_dir().unwrap();
    let guides = parts
        .flat_map(|part| part.unwrap().path().read_dir().unwrap())
        .map(|entry| entry.unwrap().path());
    let others =
        ["../../README.md", "../README.md", "../CHANGELOG.md", "../runbook.md"].map(|page| charts().join(page));
    let paths = guides
        .chain(others)
        .filter(|path| path.extension().is_some_and(|end| end == "md"));
    paths
        .map(|path| (path.clone(), std::fs::read_to_string(path).unwrap().replace("\\\n", "")))
        .collect()
}

/// Every upgrade names the namespace and takes all values from the release's file, so none undoes another page's.
#[test]
fn every_upgrade_uses_the_values_file() {
    let mut checked = 0;
    for (path, page) in pages() {
        for line in page.lines().map(str::trim) {
            let words: Vec<&str> = line.split_whitespace().collect();
            if words.first() != Some(&"helm") || !words.iter().any(|word| ["upgrade", "install"].contains(word)) {
                continue;
            }
            let release = if words.contains(&"orders") {
                "orders"
            } else {
                "bloodraven"
            };
            let is_complete =
                line.contains("--namespace shop") && line.contains(&format!("--values {release}-values.yaml"));
            assert!(
                is_complete && !line.contains("--set") && !line.contains("reuse-values"),
                "{}: {line}",
                path.display()
            );
            checked += 1;
        }
    }
    assert!(checked > 10, "only {checked} commands were found");
}

/// The chart accepts the values that the guides tell the reader to add.
#[test]
fn the_values_of_the_guides_render() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("values.yaml");
    for (page, index) in [
        ("2-set-up/production.md", 0),
        ("2-set-up/production.md", 2),
        ("2-set-up/encryption.md", 0),
        ("3-applications/cache.md", 0),
        ("3-applications/proxy.md", 2),
        ("4-operate/maintenance.md", 0),
        ("4-operate/settings.md", 0),
        ("4-operate/sites.md", 0),
        ("4-operate/sites.md", 1),
        ("4-operate/sites.md", 2),
        ("5-troubleshooting/broken-replica.md", 0),
        ("5-troubleshooting/full-disk.md", 0),
        ("5-troubleshooting/full-disk.md", 1),
    ] {
        let guide = std::fs::read_to_string(charts().join("../docs").join(page)).unwrap();
        let rest = guide.split("```yaml\n").nth(index + 1).unwrap();
        std::fs::write(&file, rest.split_once("```").unwrap().0).unwrap();
        let output = helm(
            &["template", "orders", "--values", file.to_str().unwrap()],
            ["mysql-group", "shop"],
            &[],
        );
        assert!(output.status.success(), "{page}: {}", text(&output.stderr));
    }
}
