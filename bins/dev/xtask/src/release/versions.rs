//! Checks that the tag and every file that names the version agree with the workspace.

use anyhow::{Context, ensure};
use bloodraven_server_binaries::files;
use bloodraven_tasks::Workspace;

use crate::artifact::VERSION;

/// Files that must name the version, and the text that precedes it.
const REQUIRED: [(&str, &str); 6] = [
    ("k8s/charts/bloodraven/Chart.yaml", "\nversion: "),
    ("k8s/charts/bloodraven/Chart.yaml", "\nappVersion: \""),
    ("k8s/charts/mysql-group/Chart.yaml", "\nversion: "),
    ("k8s/charts/mysql-group/Chart.yaml", "\nappVersion: \""),
    ("compose/Dockerfile", "org.opencontainers.image.version=\""),
    ("k8s/docs/2-set-up/install.md", "\nVERSION="),
];
/// Directories whose files may name the image. A numeric tag must be the current version.
const IMAGE_USERS: [&str; 4] = ["k8s/argocd", "k8s/docs/1-start", "k8s/docs/2-set-up", "k8s/examples"];
const IMAGE_PREFIX: &str = "bloodraven:";

/// Fails if the tag or a file names another version than the workspace.
pub(super) fn check(workspace: &Workspace, tag: Option<&str>) -> anyhow::Result<()> {
    if let Some(tag) = tag {
        ensure!(
            tag.strip_prefix('v') == Some(VERSION),
            "the tag {tag} does not match the workspace's version; use v{VERSION}, or change the version in Cargo.toml"
        );
    }
    let mut problems = Vec::new();
    for (file, prefix) in REQUIRED {
        let text = files::read_text(&workspace.path(file))?;
        if versions_after(&text, prefix).next().is_none() {
            problems.push(format!("{file} has no version after {:?}", prefix.trim()));
        }
        problems.extend(mismatches(file, &text, prefix));
    }
    for directory in IMAGE_USERS {
        for entry in std::fs::read_dir(workspace.path(directory)).with_context(|| format!("reading {directory}"))? {
            let entry = entry?;
            let file = format!("{directory}/{}", entry.file_name().display());
            if file.ends_with(".md") || file.ends_with(".yaml") {
                problems.extend(mismatches(&file, &files::read_text(&entry.path())?, IMAGE_PREFIX));
            }
        }
    }
    ensure!(
        problems.is_empty(),
        "the workspace's version is {VERSION}; update these files:\n  {}",
        problems.join("\n  ")
    );
    Ok(())
}

fn mismatches(file: &str, text: &str, prefix: &str) -> Vec<String> {
    let others = versions_after(text, prefix).filter(|version| *version != VERSION);
    others.map(|version| format!("{file} names {version}")).collect()
}

/// Returns the version numbers that directly follow `prefix`.
fn versions_after<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let is_delimiter = |next: char| !next.is_ascii_alphanumeric() && !".-".contains(next);
    let words = text
        .split(prefix)
        .skip(1)
        .filter_map(move |rest| rest.split(is_delimiter).next());
    words
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with(|first: char| first.is_ascii_digit()) && word.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The workspace, both charts, the Dockerfile, the example manifests and the manual name the same version.
    #[test]
    fn all_files_name_the_workspace_version() {
        check(&Workspace::find().unwrap(), Some(&format!("v{VERSION}"))).unwrap();
    }

    /// Only `v` followed by the exact version is accepted as a tag.
    #[test]
    fn other_tags_are_rejected() {
        for tag in [VERSION, "v0.0.1", &format!("v{VERSION}-rc.1")] {
            let error = check(&Workspace::find().unwrap(), Some(tag)).unwrap_err();
            assert!(error.to_string().contains(&format!("tag {tag} ")), "{error}");
        }
    }

    /// An outdated image tag is reported; the current version, a named tag and a port are not.
    #[test]
    fn outdated_image_is_reported() {
        let text =
            format!("bloodraven:dev bloodraven:4222 `bloodraven:{VERSION}` r.example.com/bloodraven:0.0.1-rc.1.");
        assert_eq!(mismatches("a.md", &text, IMAGE_PREFIX), ["a.md names 0.0.1-rc.1"]);
    }
}
