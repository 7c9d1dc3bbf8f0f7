//! `cargo xtask chaos mutants`: does the suite see that a safeguard is missing? Each patch of `chaos/mutants` takes one out, and names the
//! scenario that has to break a bound then, and which.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_xtask::Workspace;

use crate::outcome::Result;
use crate::playground::{Extras, docker};
use crate::scenario::{SCENARIOS, Scenario};
use crate::suite::{play_until_shown, with_group};

/// The folder of patches.
const FOLDER: &str = "chaos/mutants";
/// What the line of a patch begins with that names its scenario.
const SCENARIO: &str = "Scenario: ";
/// What the line begins with that says how the broken bound is told.
const BREAKS: &str = "Breaks: ";
/// Between bounds of which one has to break.
const OR: &str = " or ";
/// The image with a safeguard left out.
const IMAGE: &str = "bloodraven:mutant";

/// A patch that takes a safeguard out.
#[derive(Debug)]
struct Mutant {
    name: String,
    patch: PathBuf,
    /// What has to break a bound.
    scenario: String,
    /// Words of that bound, or of several of which one has to break. Others may break by chance.
    breaks: String,
}

/// Builds and plays each.
pub(crate) fn run(workspace: &Workspace, only: Option<&str>) -> anyhow::Result<()> {
    let mut mutants = read_folder(&workspace.path(FOLDER))?;
    mutants.retain(|mutant| only.is_none_or(|only| mutant.name.contains(only)));
    if mutants.is_empty() {
        bail!("no patch in {FOLDER} has {} in its name", only.unwrap_or_default());
    }
    let scenarios = Scenario::read_folder(&workspace.path(SCENARIOS))?;
    let copy = copy(workspace)?;
    let mut lines = Vec::new();
    let mut unseen = 0;
    for mutant in &mutants {
        println!("\n{}: building it; the first takes some minutes", mutant.name);
        build(&copy, mutant)?;
        let scenario = scenarios.iter().find(|scenario| scenario.name == mutant.scenario);
        let scenario =
            scenario.with_context(|| format!("{}: no scenario is called {}", mutant.name, mutant.scenario))?;
        let extras = Extras {
            image: Some(IMAGE.to_owned()),
            hardware: scenario.needs_hardware(),
            ..Extras::default()
        };
        let outcome = with_group(workspace, &extras, async |project| {
            Ok(play_until_shown(project, scenario, true).await)
        })?;
        let broken = match &outcome.result {
            Result::Failed(why) => why
                .iter()
                .find(|why| mutant.breaks.split(OR).any(|bound| why.contains(bound))),
            Result::Passed | Result::Inconclusive(_) => None,
        };
        let is_seen = broken.is_some();
        unseen += usize::from(!is_seen);
        let verdict = if is_seen { "seen" } else { "NOT SEEN" };
        let broken = broken.map_or_else(|| format!("not a word of {:?}", mutant.breaks), Clone::clone);
        lines.push(format!(
            "{verdict:<9} {:<20} {}: {broken}",
            mutant.name, mutant.scenario
        ));
    }
    docker(["image", "rm", IMAGE])?;
    println!("\n{}", lines.join("\n"));
    if unseen > 0 {
        bail!("{unseen} of {} missing safeguards break no bound", mutants.len());
    }
    Ok(())
}

fn read_folder(folder: &Path) -> anyhow::Result<Vec<Mutant>> {
    let reading = || format!("reading {}", folder.display());
    let mut mutants = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(reading)? {
        let patch = entry.with_context(reading)?.path();
        let reading = || format!("reading {}", patch.display());
        let text = std::fs::read_to_string(&patch).with_context(reading)?;
        let said = |about: &str| {
            let said = text.lines().find_map(|line| line.strip_prefix(about));
            let said = said.with_context(|| format!("{}: no line says \"{about}…\"", patch.display()))?;
            anyhow::Ok(said.to_owned())
        };
        let (scenario, breaks) = (said(SCENARIO)?, said(BREAKS)?);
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

/// A copy of the latest commit, always at the same place: cargo builds there only what has changed since the last time.
fn copy(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let copy = workspace.programs().with_file_name("mutants");
    if copy.exists() {
        std::fs::remove_dir_all(&copy).with_context(|| format!("removing {}", copy.display()))?;
    }
    let mut clone = Command::new("git");
    clone
        .args(["clone", "--quiet", "--shared"])
        .arg(workspace.path("."))
        .arg(&copy);
    succeed(&mut clone)?;
    Ok(copy)
}

fn build(copy: &Path, mutant: &Mutant) -> anyhow::Result<()> {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.current_dir(copy).args(arguments);
        command
    };
    succeed(&mut git(&["checkout", "--quiet", "--", "."]))?;
    succeed(git(&["apply"]).arg(&mutant.patch))?;
    let mut images = Command::new("cargo");
    images
        .current_dir(copy)
        .args(["xtask", "images", "--profile", "dev", "--tag", IMAGE]);
    succeed(&mut images)
}

fn succeed(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("running {command:?}"))?;
    if !status.success() {
        bail!("{command:?} ended with {status}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::{FOLDER, read_folder};
    use crate::scenario::{SCENARIOS, Scenario};

    /// Each patch applies to the sources as they are, and its scenario is in the catalogue.
    #[test]
    fn patches_apply() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mutants = read_folder(&root.join(FOLDER)).unwrap();
        let scenarios = Scenario::read_folder(&root.join(SCENARIOS)).unwrap();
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
