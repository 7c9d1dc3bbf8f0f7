//! `cargo xtask chaos upgrade`: upgrades a group from an earlier release, pod by pod, while clients write.

use std::time::Instant;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_types::enums::{Durability, Phase};

use crate::clients::CANDIDATES;
use crate::environment::{ComposeGroup, ProjectOptions};
use crate::report;
use crate::scenario::{SCENARIO_DIR, Scenario};
use crate::suite::{report_dir, run_once, with_group};

/// Restarts every pod, as an upgrade does.
const SCENARIO: &str = "rolling-restart";

/// Runs the upgrade, with planned failovers before and after.
pub(crate) fn run(workspace: &Workspace, from: &str, to: &str) -> anyhow::Result<()> {
    let scenarios = Scenario::read_directory(&workspace.path(SCENARIO_DIR))?;
    let scenario = scenarios.into_iter().find(|scenario| scenario.name == SCENARIO);
    let scenario = scenario.with_context(|| format!("{SCENARIO_DIR}/{SCENARIO}.yaml is missing"))?;
    let extras = ProjectOptions {
        image: Some(from.to_owned()),
        next_image: Some(to.to_owned()),
        ..ProjectOptions::default()
    };
    let began = Instant::now();
    let outcome = with_group(workspace, &extras, async |project| {
        let group = ComposeGroup::open(project).await?;
        println!("\n== running {from}");
        fail_over_and_back(&group).await?;
        println!("\n== from {from} to {to}");
        // No retry: a second attempt would start from upgraded binaries.
        let outcome = Box::pin(run_once(project, &scenario, true)).await;
        println!("{outcome}");
        println!("\n== running {to}");
        fail_over_and_back(&group).await?;
        Ok(outcome)
    })?;
    let has_passed = outcome.has_passed();
    let page = report::write(&report_dir(workspace), &[outcome], began.elapsed())?;
    println!("\n{}", page.display());
    if !has_passed {
        bail!("the upgrade did not pass");
    }
    Ok(())
}

/// Fails over to the other candidate and back.
async fn fail_over_and_back(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    group.set_durability(Durability::Async).await?;
    let now = group.object.read().await?.status.active_site;
    let now = now.context("the group has no primary")?;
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
