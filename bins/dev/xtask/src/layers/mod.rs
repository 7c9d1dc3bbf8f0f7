//! `cargo xtask layers`: rejects dependencies that violate the architecture's layers, and large import cycles.

mod check;
mod cycles;
mod table;

use anyhow::{Context, bail};

use bloodraven_tasks::Workspace;

use crate::metadata::{self, Graph};

/// Whether the layer table lists the crate as a development tool.
#[cfg(test)]
pub(crate) fn is_development_crate(name: &str) -> bool {
    table::CRATES.contains(&(name, table::Layer::Development))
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
