//! Runs a benchmark on this checkout and, if one is given, on another release, and writes both results together.

use std::path::PathBuf;

use anyhow::Context;
use bloodraven_stack::StackOptions;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::Comparison;
use serde::Serialize;

/// The release to measure.
pub(crate) struct Release {
    pub(crate) checkout: PathBuf,
    programs: PathBuf,
    pub(crate) is_baseline: bool,
}

#[derive(Serialize)]
struct Compared<'a, T> {
    #[serde(flatten)]
    current: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    baseline: Option<T>,
}

impl Release {
    pub(crate) fn current(workspace: &Workspace) -> Self {
        Self {
            checkout: workspace.root().to_owned(),
            programs: workspace.programs(),
            is_baseline: false,
        }
    }

    /// The options for a stack of this release.
    pub(crate) fn stack_options(&self, hint: &str) -> StackOptions {
        StackOptions {
            binary_dir: Some(self.programs.clone()),
            checkout: Some(self.checkout.clone()),
            ..StackOptions::for_tool(hint)
        }
    }
}

/// Prints the results as JSON, and returns those of this checkout.
pub(crate) fn compare<T: Serialize>(
    workspace: &Workspace,
    options: &Comparison,
    mut measure: impl FnMut(&Release) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let baseline = options.baseline.as_ref().map(|path| {
        let checkout = path
            .canonicalize()
            .with_context(|| format!("opening {}", path.display()))?;
        eprintln!("measuring the baseline");
        let release = Release {
            programs: checkout.join("target/release"),
            checkout,
            is_baseline: true,
        };
        measure(&release).context("measuring the baseline")
    });
    let baseline = baseline.transpose()?;
    let current = measure(&Release::current(workspace))?;
    let compared = Compared {
        current: &current,
        baseline,
    };
    let text = serde_json::to_string_pretty(&compared)? + "\n";
    print!("{text}");
    if let Some(path) = &options.json {
        std::fs::write(path, &text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(current)
}
