//! `cargo xtask chaos upgrade`: a group of an earlier release becomes one of this release, pod by pod, while clients write.

use std::time::Instant;

use anyhow::{Context, bail};
use bloodraven_types::words::{Durability, Phase};
use bloodraven_xtask::Workspace;

use crate::clients::CANDIDATES;
use crate::playground::{ComposeGroup, Extras};
use crate::report;
use crate::scenario::{SCENARIOS, Scenario};
use crate::suite::{play_or_tell, report_folder, with_group};

/// Restarts every pod, as an upgrade does.
const SCENARIO: &str = "rolling-restart";

/// Plays it.
pub(crate) fn run(workspace: &Workspace, from: &str, to: &str) -> anyhow::Result<()> {
    let scenarios = Scenario::read_folder(&workspace.path(SCENARIOS))?;
    let scenario = scenarios.into_iter().find(|scenario| scenario.name == SCENARIO);
    let scenario = scenario.with_context(|| format!("{SCENARIOS}/{SCENARIO}.yaml is missing"))?;
    let extras = Extras {
        image: Some(from.to_owned()),
        next_image: Some(to.to_owned()),
        ..Extras::default()
    };
    let began = Instant::now();
    let outcome = with_group(workspace, &extras, async |project| {
        let group = ComposeGroup::open(project).await?;
        println!("\n== programs of {from}");
        there_and_back(&group).await?;
        println!("\n== from {from} to {to}");
        // Once: a second play would find the programs upgraded.
        let outcome = play_or_tell(project, &scenario, true).await;
        println!("{outcome}");
        println!("\n== programs of {to}");
        there_and_back(&group).await?;
        Ok(outcome)
    })?;
    let has_passed = outcome.has_passed();
    let page = report::write(&report_folder(workspace), &[outcome], began.elapsed())?;
    println!("\n{}", page.display());
    if !has_passed {
        bail!("the upgrade did not pass");
    }
    Ok(())
}

/// Moves the role to the other candidate and back.
async fn there_and_back(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    group.set_durability(Durability::Async).await?;
    let now = group.object.read().await?.status.active_site;
    let now = now.context("the group has no primary")?;
    let (here, others): (Vec<&str>, Vec<&str>) = CANDIDATES.iter().partition(|site| **site == now.as_str());
    for to in others.into_iter().chain(here) {
        group.ready().await?;
        let run = group.planned_failover(to).await?;
        if run.phase != Phase::Succeeded {
            bail!("the planned failover to {to} failed: {}", run.message);
        }
    }
    Ok(())
}
