//! The split-brain experiment: a primary that only its clients reach, once without the write lease, once as groups are by default, and once
//! with semi-synchronous durability. spec: SB-02, SB-04, SB-05

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, bail};
use bloodraven_types::annotation::EMERGENCY_WITHOUT_LEASE;
use bloodraven_types::words::Durability;
use bloodraven_xtask::Workspace;
use serde_json::{Map, Value, json};

use crate::outcome::{Outcome, Result, Verdict};
use crate::playground::{ComposeGroup, Extras};
use crate::report;
use crate::scenario::{Bounds, SCENARIOS, Scenario};
use crate::suite::{play_until_shown, report_folder, with_group};

/// The scenario that all three play.
const SCENARIO: &str = "split-brain";
/// Two writers for less than this many seconds would be no reproduction.
const REPRODUCED_S: f64 = 5.0;

/// One way to run a group. They are played in this order: a group whose lease was off is used for nothing afterwards.
struct Variant {
    name: &'static str,
    durability: Durability,
    with_lease: bool,
}

const VARIANTS: [Variant; 3] = [
    Variant {
        name: "semi_sync",
        durability: Durability::SemiSync,
        with_lease: true,
    },
    Variant {
        name: "default",
        durability: Durability::Async,
        with_lease: true,
    },
    Variant {
        name: "lease_off",
        durability: Durability::Async,
        with_lease: false,
    },
];

/// Plays the experiment, and compares.
pub(crate) fn run(workspace: &Workspace, json: Option<&Path>) -> anyhow::Result<()> {
    let scenarios = Scenario::read_folder(&workspace.path(SCENARIOS))?;
    let scenario = scenarios.into_iter().find(|scenario| scenario.name == SCENARIO);
    let scenario = scenario.with_context(|| format!("{SCENARIOS}/{SCENARIO}.yaml is missing"))?;
    let began = Instant::now();
    let outcomes = with_group(workspace, &Extras::default(), async |project| {
        let group = ComposeGroup::open(project).await?;
        let mut outcomes = Vec::new();
        for variant in &VARIANTS {
            println!("\n== {}", variant.name);
            variant.prepare(&group).await?;
            let outcome = play_until_shown(project, &variant.of(&scenario), true).await;
            println!("{}", outcome.table);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    })?;
    let page = report::write(&report_folder(workspace).join(SCENARIO), &outcomes, began.elapsed())?;
    println!("\n{}", page.display());
    outcomes.iter().for_each(|outcome| println!("{outcome}"));
    if let Some(path) = json {
        let text = serde_json::to_string_pretty(&compared(&outcomes)?).context("writing the comparison")?;
        std::fs::write(path, text + "\n").with_context(|| format!("writing {}", path.display()))?;
    }
    judge(&outcomes)
}

impl Variant {
    /// Switches the lease off, and waits until it is. Nothing switches it on again.
    async fn prepare(&self, group: &ComposeGroup<'_>) -> anyhow::Result<()> {
        if self.with_lease {
            return Ok(());
        }
        group.patch(&json!({ "writeLease": { "enabled": false } }))?;
        group.annotate(&format!("{EMERGENCY_WITHOUT_LEASE}=true"))?;
        group.lease_is_left().await
    }

    /// The scenario, with what this way to run a group promises.
    fn of(&self, scenario: &Scenario) -> Scenario {
        let overlap = if self.with_lease {
            scenario.bounds.overlap
        } else {
            scenario.bounds.whole_again
        };
        Scenario {
            name: self.name.to_owned(),
            durability: self.durability,
            bounds: Bounds {
                overlap,
                ..scenario.bounds
            },
            ..scenario.clone()
        }
    }
}

fn compared(outcomes: &[Outcome]) -> anyhow::Result<Value> {
    let named = outcomes.iter().map(|outcome| {
        let verdict = serde_json::to_value(&outcome.verdict).context("writing a verdict")?;
        Ok((outcome.name.clone(), verdict))
    });
    Ok(Value::Object(named.collect::<anyhow::Result<Map<_, _>>>()?))
}

fn judge(outcomes: &[Outcome]) -> anyhow::Result<()> {
    let verdict = |name: &str| -> Option<&Verdict> {
        let outcome = outcomes.iter().find(|outcome| outcome.name == name);
        outcome.and_then(|outcome| outcome.verdict.as_ref())
    };
    let told = |is: fn(&Result) -> bool| -> Vec<String> {
        let chosen = outcomes.iter().filter(|outcome| is(&outcome.result));
        chosen.map(ToString::to_string).collect()
    };
    let failed = told(|result| matches!(result, Result::Failed(_)));
    if !failed.is_empty() {
        bail!("a promise was broken:\n{}", failed.join("\n"));
    }
    let inconclusive = told(|result| matches!(result, Result::Inconclusive(_)));
    if !inconclusive.is_empty() {
        bail!("nothing is shown by:\n{}", inconclusive.join("\n"));
    }
    // A primary that is neither fenced nor replaced overlaps with none.
    if let Some(outcome) = outcomes.iter().find(|outcome| outcome.servers.len() < 2) {
        bail!(
            "{}: no other site took writes in place of the one that was cut off",
            outcome.name
        );
    }
    // Only the client that was restarted finds the other site by the Service, while the others hold the first one.
    let seen = verdict("lease_off").map_or(0.0, |verdict| verdict.service_overlap_s);
    if seen < REPRODUCED_S {
        bail!(
            "without the lease two sites took writes of the Service's clients for {seen:.1} s only: the split brain was not reproduced"
        );
    }
    if verdict("lease_off").is_none_or(|verdict| verdict.gone + verdict.stolen == 0) {
        bail!("without the lease no acknowledged write was lost: the split brain was not reproduced");
    }
    Ok(())
}
