//! Packages the Helm charts, with the released image as their default.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use bloodraven_server_binaries::{Part, files, helm_binaries, run};
use bloodraven_tasks::Workspace;

use super::layout::Layout;
use crate::artifact::{self, VERSION};
use crate::prepare::{Build, Prerequisites, prepare};

/// The directories in `k8s/charts`.
pub(super) const CHARTS: [&str; 2] = ["bloodraven", "mysql-group"];
/// The line of each `values.yaml` that names the Bloodraven image. The tag defaults to the chart's `appVersion`.
const DEFAULT_REPOSITORY: &str = " repository: bloodraven\n";

/// Writes both charts' packages to the assets.
pub(super) fn package(workspace: &Workspace, layout: &Layout) -> anyhow::Result<()> {
    let helm = find_helm(workspace)?;
    layout.with_scratch(|scratch| {
        for chart in CHARTS {
            let source = workspace.path("k8s/charts").join(chart);
            let copy = scratch.join(chart);
            run("release", Command::new("cp").arg("-RL").arg(&source).arg(&copy))?;
            let path = copy.join("values.yaml");
            let values = set_repository(&files::read_text(&path)?, &layout.image_repository())
                .with_context(|| format!("setting the image in {}/values.yaml", source.display()))?;
            artifact::write(&path, &set_runbook(&values, layout.repository()))?;
            let mut command = Command::new(&helm);
            command.arg("package").arg(&copy);
            run("release", command.arg("--destination").arg(layout.assets()))?;
        }
        Ok(())
    })
}

/// Returns the `helm` in `PATH`, or else installs the lab's.
pub(super) fn find_helm(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    if run("release", Command::new("helm").arg("version")).is_ok() {
        return Ok("helm".into());
    }
    let needed = Prerequisites {
        what: "the charts",
        parts: &[Part::Helm],
        build: Build::Nothing,
        release: false,
    };
    prepare(workspace, &needed)?;
    let [helm, _] = helm_binaries()?;
    Ok(helm)
}

/// The line of a packaged chart's values that names the released image.
pub(super) fn repository_line(repository: &str) -> String {
    format!(" repository: {repository}\n")
}

/// Edits the text, because a YAML round trip would drop the comments that document the values.
fn set_repository(values: &str, repository: &str) -> anyhow::Result<String> {
    ensure!(
        values.contains(DEFAULT_REPOSITORY),
        "no line reads `{}`",
        DEFAULT_REPOSITORY.trim()
    );
    Ok(values.replace(DEFAULT_REPOSITORY, &repository_line(repository)))
}

/// Links the alerts to the runbook of this release.
fn set_runbook(values: &str, repository: &str) -> String {
    let line = format!(" runbookUrl: {repository}/blob/v{VERSION}/k8s/runbook.md\n");
    values.replace(" runbookUrl: \"\"\n", &line)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The alerts of a released chart link to the runbook of its tag.
    #[test]
    fn a_released_chart_links_to_its_runbook() {
        let path = Workspace::find().unwrap().path("k8s/charts/bloodraven/values.yaml");
        let values = set_runbook(&files::read_text(&path).unwrap(), "https://git.example.com/b");
        assert!(values.contains(&format!(
            "runbookUrl: https://git.example.com/b/blob/v{VERSION}/k8s/runbook.md"
        )));
    }

    /// Setting the image changes exactly one line of each chart's values.
    #[test]
    fn only_the_bloodraven_image_changes() {
        for chart in CHARTS {
            let path = Workspace::find()
                .unwrap()
                .path(format!("k8s/charts/{chart}/values.yaml"));
            let before = files::read_text(&path).unwrap();
            let after = set_repository(&before, "r.example.com/bloodraven").unwrap();
            let changed = before.lines().zip(after.lines()).filter(|(old, new)| old != new);
            let changed: Vec<&str> = changed.map(|(_, new)| new.trim()).collect();
            assert_eq!(changed, ["repository: r.example.com/bloodraven"], "{chart}");
        }
    }

    /// A chart without the expected default is rejected instead of being released with the wrong image.
    #[test]
    fn unknown_default_is_rejected() {
        assert!(set_repository("image:\n  repository: other\n", "r.example.com/bloodraven").is_err());
    }
}
