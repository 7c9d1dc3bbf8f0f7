//! `cargo xtask chaos upgrade`: upgrades a group from an earlier release, pod by pod, while clients write.

use std::time::Instant;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_types::enums::{Durability, Phase};

use crate::clients::CANDIDATES;
use crate::environment::{ComposeGroup, Project, ProjectOptions};
use crate::outcome::Outcome;
use crate::report;
use crate::scenario::{SCENARIO_DIR, Scenario};
use crate::suite::{report_dir, run_once, with_group};

/// Restarts every pod, as an upgrade does. Its first object restarts the controllers.
const ROLLING_RESTART: &str = "rolling-restart";
/// Causes an emergency failover, and replaces no container.
const SITE_LOST: &str = "site-lost";

/// Upgrades a group of each durability that the earlier release can store.
pub(crate) fn run(workspace: &Workspace, from: &str, to: &str) -> anyhow::Result<()> {
    let scenarios = Scenario::read_directory(&workspace.path(SCENARIO_DIR))?;
    let extras = ProjectOptions {
        image: Some(from.to_owned()),
        next_image: Some(to.to_owned()),
        ..ProjectOptions::default()
    };
    let (began, mut outcomes) = (Instant::now(), Vec::new());
    let completed = Durability::ALL.iter().try_for_each(|&durability| {
        println!("\n== {durability}: from {from} to {to}");
        let stages = stages(&scenarios, durability)?;
        with_group(workspace, &extras, async |project| {
            Box::pin(upgrade(project, durability, &stages, &mut outcomes)).await
        })
    });
    let page = report::write(&report_dir(workspace), &outcomes, began.elapsed())?;
    println!("\n{}", page.display());
    completed
}

/// An upgrade of the controllers does not restart the sidecars, so the group must survive a failure before its pods are replaced.
fn stages(scenarios: &[Scenario], durability: Durability) -> anyhow::Result<[Scenario; 3]> {
    let stage = |file: &str, name: &str| {
        let scenario = scenarios.iter().find(|scenario| scenario.name == file);
        anyhow::Ok(Scenario {
            name: format!("{durability}-{name}"),
            durability: Some(durability),
            ..scenario
                .with_context(|| format!("{SCENARIO_DIR}/{file}.yaml is missing"))?
                .clone()
        })
    };
    let mut controllers = stage(ROLLING_RESTART, "new-controllers")?;
    controllers.objects.truncate(1);
    Ok([
        controllers,
        stage(SITE_LOST, "site-lost-with-old-sidecars")?,
        stage(ROLLING_RESTART, "new-sidecars")?,
    ])
}

/// Runs the stages, with planned failovers before and after each of them, and then switches the group to the default.
async fn upgrade(
    project: &Project,
    durability: Durability,
    stages: &[Scenario],
    outcomes: &mut Vec<Outcome>,
) -> anyhow::Result<()> {
    let group = ComposeGroup::open(project).await?;
    group.set_durability(Some(durability)).await?;
    fail_over_and_back(&group).await?;
    for stage in stages {
        // No retry: a second attempt would start from upgraded binaries.
        let outcome = Box::pin(run_once(project, stage, true)).await;
        println!("{outcome}");
        let has_passed = outcome.has_passed();
        outcomes.push(outcome);
        if !has_passed {
            bail!("the upgrade did not pass {}", stage.name);
        }
        fail_over_and_back(&group).await?;
    }
    println!("\n== from {durability} to the default");
    group.set_durability(None).await?;
    fail_over_and_back(&group).await
}

/// Fails over to the other candidate and back.
async fn fail_over_and_back(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    let now = group.wait_for_active_site().await?;
    let (here, others): (Vec<&str>, Vec<&str>) = CANDIDATES.iter().partition(|site| **site == now.as_str());
    for to in others.into_iter().chain(here) {
        group.wait_until_ready().await?;
        let run = group.planned_failover(to).await?;
        if run.phase != Phase::Succeeded {
            bail!("the planned failover to {to} failed: {}", run.message);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// The first stage restarts only the controllers, so that the second one meets the old sidecars.
    #[test]
    fn sidecars_are_upgraded_last() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let scenarios = Scenario::read_directory(&root.join(SCENARIO_DIR)).unwrap();
        let [controllers, failure, _] = stages(&scenarios, Durability::SemiSync).unwrap();
        assert_eq!(controllers.breaks(), "the controllers");
        assert_eq!(failure.shape, crate::scenario::Shape::Stopped);
    }
}
