//! The charts' copies of files whose originals are elsewhere in the checkout.
//!
//! A template can read only files inside its chart. They must be real files, because Flux drops symbolic links and Helm
//! then renders the missing file as an empty string.

use std::path::{Path, PathBuf};

use anyhow::Context;
use bloodraven_tasks::Workspace;

use crate::files::Files;

const SHARED_TEMPLATES: &str = "k8s/charts/bloodraven/templates/_shared.tpl";

/// Each original file or directory, and its place in `k8s/charts`. The first match applies.
const CHART_COPIES: [(&str, &str); 10] = [
    (SHARED_TEMPLATES, "mysql-group/templates/_shared.tpl"),
    ("bins/sidecar/rewind.sh", "mysql-group/files/rewind.sh"),
    ("bins/sidecar/guard.sql", "mysql-group/files/guard.sql"),
    ("k8s/rbac/sidecar.yaml", "mysql-group/files/sidecar-rights.yaml"),
    ("k8s/rbac/proxy.yaml", "mysql-group/files/proxy-rights.yaml"),
    ("k8s/rbac/backup.yaml", "mysql-group/files/backup-rights.yaml"),
    ("k8s/crds", "bloodraven/files/crds"),
    ("k8s/nats", "bloodraven/files/nats"),
    ("k8s/optional", "bloodraven/files/optional"),
    ("k8s/rbac", "bloodraven/files/rbac"),
];

/// The originals that a chart reads and that are not generated.
const HANDWRITTEN: [&str; 5] = [
    SHARED_TEMPLATES,
    "bins/sidecar/rewind.sh",
    "bins/sidecar/guard.sql",
    "k8s/crds/dnsendpoints.externaldns.k8s.io.yaml",
    "k8s/optional/node-taints.yaml",
];

/// Adds a copy of each of the generated `files` that a chart reads.
pub(crate) fn add_copies_of_generated(files: &mut Files) {
    let copies = files
        .iter()
        .filter_map(|(original, text)| Some((find_copy_path(original)?, text.clone())));
    let copies: Files = copies.collect();
    files.extend(copies);
}

/// The copies of the originals that are not generated.
pub(crate) fn copy_handwritten(workspace: &Workspace) -> anyhow::Result<Files> {
    let mut copies = Files::new();
    for original in HANDWRITTEN {
        let text = std::fs::read_to_string(workspace.path(original)).with_context(|| format!("reading {original}"))?;
        let copy =
            find_copy_path(Path::new(original)).with_context(|| format!("CHART_COPIES has no entry for {original}"))?;
        copies.insert(copy, text);
    }
    Ok(copies)
}

fn find_copy_path(original: &Path) -> Option<PathBuf> {
    CHART_COPIES.iter().find_map(|(from, to)| {
        let mut copy = Path::new("k8s/charts").join(to);
        copy.extend(original.strip_prefix(from).ok()?);
        Some(copy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_links(dir: &Path) -> Vec<PathBuf> {
        let mut links = Vec::new();
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_symlink() {
                links.push(path);
            } else if path.is_dir() {
                links.extend(find_links(&path));
            }
        }
        links
    }

    /// Nothing that users install is a symbolic link, which Flux would drop.
    #[test]
    fn k8s_has_no_symbolic_links() {
        let links = find_links(&Workspace::find().unwrap().path("k8s"));
        assert!(
            links.is_empty(),
            "replace {links:?} with copies: see bins/dev/generator/src/charts.rs"
        );
    }
}
