//! `cargo xtask chaos mutants`: checks that the suite detects a missing safeguard. Each patch in `chaos/mutants`
//! removes one safeguard and names the scenario and the bound that must then fail.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;

use crate::environment::{ProjectOptions, docker, tools_image};
use crate::outcome::Result;
use crate::scenario::{SCENARIO_DIR, Scenario};
use crate::suite::{run_with_retries, with_group};

/// The directory of patches.
const PATCH_DIR: &str = "chaos/mutants";
/// The prefix of the patch line that names the scenario.
const SCENARIO_PREFIX: &str = "Scenario: ";
/// The prefix of the patch line that quotes the expected failure message.
const EXPECTED_FAILURE_PREFIX: &str = "Breaks: ";
/// Separates alternative failure messages.
const ALTERNATIVE_SEPARATOR: &str = " or ";
/// The image with a safeguard left out.
const IMAGE: &str = "bloodraven:mutant";

/// A patch that removes a safeguard.
#[derive(Debug)]
struct Mutant {
    name: String,
    patch: PathBuf,
    /// The scenario that must fail.
    scenario: String,
    /// Part of the expected failure message, or several alternatives. Other bounds may be violated by chance.
    breaks: String,
}

/// Builds and tests each mutant.
pub(crate) fn run(workspace: &Workspace, only: Option<&str>) -> anyhow::Result<()> {
    let mut mutants = read_directory(&workspace.path(PATCH_DIR))?;
    mutants.retain(|mutant| only.is_none_or(|only| mutant.name.contains(only)));
    if mutants.is_empty() {
        bail!("no patch in {PATCH_DIR} has {} in its name", only.unwrap_or_default());
    }
    let scenarios = Scenario::read_directory(&workspace.path(SCENARIO_DIR))?;
    let copy = clone_repository(workspace)?;
    let mut lines = Vec::new();
    let mut undetected = 0;
    for mutant in &mutants {
        println!("\n{}: building; the first build takes several minutes", mutant.name);
        build(&copy, mutant)?;
        let scenario = scenarios.iter().find(|scenario| scenario.name == mutant.scenario);
        let scenario =
            scenario.with_context(|| format!("{}: no scenario is called {}", mutant.name, mutant.scenario))?;
        let extras = ProjectOptions {
            image: Some(IMAGE.to_owned()),
            hardware: scenario.needs_hardware(),
            ..ProjectOptions::default()
        };
        let outcome = with_group(workspace, &extras, async |project| {
            Ok(Box::pin(run_with_retries(project, scenario, true)).await)
        })?;
        let broken = match &outcome.result {
            Result::Failed(why) => why.iter().find(|why| {
                mutant
                    .breaks
                    .split(ALTERNATIVE_SEPARATOR)
                    .any(|bound| why.contains(bound))
            }),
            Result::Passed | Result::Inconclusive(_) => None,
        };
        let is_seen = broken.is_some();
        undetected += usize::from(!is_seen);
        let verdict = if is_seen { "seen" } else { "NOT SEEN" };
        let broken = broken.map_or_else(|| format!("no failure mentions {:?}", mutant.breaks), Clone::clone);
        lines.push(format!(
            "{verdict:<9} {:<20} {}: {broken}",
            mutant.name, mutant.scenario
        ));
    }
    docker(["image", "rm", IMAGE, &tools_image(IMAGE)])?;
    println!("\n{}", lines.join("\n"));
    if undetected > 0 {
        bail!("{undetected} of {} missing safeguards were not detected", mutants.len());
    }
    Ok(())
}

fn read_directory(dir: &Path) -> anyhow::Result<Vec<Mutant>> {
    let reading = || format!("reading {}", dir.display());
    let mut mutants = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(reading)? {
        let patch = entry.with_context(reading)?.path();
        let reading = || format!("reading {}", patch.display());
        let text = std::fs::read_to_string(&patch).with_context(reading)?;
        let header = |about: &str| {
            let header = text.lines().find_map(|line| line.strip_prefix(about));
            let header = header.with_context(|| format!("{}: no line starts with \"{about}\"", patch.display()))?;
            anyhow::Ok(header.to_owned())
        };
        let (scenario, breaks) = (header(SCENARIO_PREFIX)?, header(EXPECTED_FAILURE_PREFIX)?);
        let name = patch.file_stem().and_then(|stem| stem.to_str());
        mutants.push(Mutant {
            name: name.with_context(reading)?.to_owned(),
            scenario,
            breaks,
            patch,
        });
    }
    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

/// Clones the latest commit to a fixed path, so that cargo builds incrementally.
fn clone_repository(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let copy = workspace.programs().with_file_name("mutants");
    if copy.exists() {
        std::fs::remove_dir_all(&copy).with_context(|| format!("removing {}", copy.display()))?;
    }
    let mut clone = Command::new("git");
    clone
        .args(["clone", "--quiet", "--shared"])
        .arg(workspace.path("."))
        .arg(&copy);
    run_checked(&mut clone)?;
    Ok(copy)
}

fn build(copy: &Path, mutant: &Mutant) -> anyhow::Result<()> {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.current_dir(copy).args(arguments);
        command
    };
    run_checked(&mut git(&["checkout", "--quiet", "--", "."]))?;
    run_checked(git(&["apply"]).arg(&mutant.patch))?;
    let mut images = Command::new("cargo");
    images
        .current_dir(copy)
        .args(["xtask", "images", "--profile", "dev", "--tag", IMAGE]);
    run_checked(&mut images)
}

fn run_checked(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("running {command:?}"))?;
    if !status.success() {
        bail!("{command:?} exited with {status}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::{PATCH_DIR, read_directory};
    use crate::scenario::{SCENARIO_DIR, Scenario};

    /// Each patch applies to the current sources, and its scenario is in the catalogue.
    #[test]
    fn patches_apply() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mutants = read_directory(&root.join(PATCH_DIR)).unwrap();
        let scenarios = Scenario::read_directory(&root.join(SCENARIO_DIR)).unwrap();
        assert!(!mutants.is_empty());
        for mutant in mutants {
            let check = Command::new("git")
                .current_dir(&root)
                .args(["apply", "--check"])
                .arg(&mutant.patch)
                .output()
                .unwrap();
            assert!(check.status.success(), "{}", String::from_utf8_lossy(&check.stderr));
            assert!(
                scenarios.iter().any(|scenario| scenario.name == mutant.scenario),
                "{mutant:?}"
            );
        }
    }
}
