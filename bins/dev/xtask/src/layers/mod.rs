//! `cargo xtask layers`: rejects dependencies that violate the architecture's layers, and import cycles.

mod check;
mod cycles;
mod table;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;

use crate::metadata::{self, Graph};

/// Whether the crate of this name is a development tool.
#[cfg(test)]
pub(crate) fn is_development_crate(name: &str) -> bool {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let layer = table::LAYERS.iter().find(|layer| layer.name == table::DEVELOPMENT);
    let name = name.trim_start_matches("bloodraven-");
    (layer.unwrap().directories.iter()).any(|directory| root.join(directory).join(name).is_dir())
}

/// Checks every dependency and manifest in the workspace.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    let metadata = metadata::load(workspace)?;
    let graph = Graph::new(&metadata);
    let mut problems = check::forbidden_dependencies(&graph);
    for member in graph.members() {
        let path = member.manifest_path.as_std_path();
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        problems.extend(check::manifest_problems(&member.name, &text));
        problems.extend(cycles::problems(&member.name, &path.with_file_name("src"))?);
    }
    if problems.is_empty() {
        println!("{} crates checked, no layering violations", graph.members().len());
        return Ok(());
    }
    for problem in &problems {
        eprintln!("{problem}");
    }
    bail!(
        "{} dependencies, manifests or import cycles violate the architecture's rules",
        problems.len()
    )
}
