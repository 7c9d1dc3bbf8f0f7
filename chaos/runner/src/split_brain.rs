//! The split-brain experiment: a primary that only its clients can reach, tested with the defaults, with `Async`, and
//! with `Async` and no write lease. spec: SB-02, SB-04, SB-05

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_types::annotation::EMERGENCY_WITHOUT_LEASE;
use bloodraven_types::enums::Durability;
use serde_json::{Map, Value, json};

use crate::environment::{ComposeGroup, ProjectOptions};
use crate::outcome::{Outcome, Result, Verdict};
use crate::report;
use crate::scenario::{Bounds, SCENARIO_DIR, Scenario};
use crate::suite::{report_dir, run_with_retries, with_group};

/// The scenario that all three variants run.
const SCENARIO: &str = "split-brain";
/// The minimum overlap, in seconds, that counts as a reproduced split brain.
const MIN_SPLIT_BRAIN_SECONDS: f64 = 5.0;

/// One group configuration. Order matters: a group cannot be reused after its lease was disabled.
struct Variant {
    name: &'static str,
    durability: Option<Durability>,
    with_lease: bool,
}

const VARIANTS: [Variant; 3] = [
    Variant {
        name: "default",
        durability: None,
        with_lease: true,
    },
    Variant {
        name: "async",
        durability: Some(Durability::Async),
        with_lease: true,
    },
    Variant {
        name: "lease_off",
        durability: Some(Durability::Async),
        with_lease: false,
    },
];

/// Runs the experiment and compares the variants.
pub(crate) fn run(workspace: &Workspace, json: Option<&Path>) -> anyhow::Result<()> {
    let scenarios = Scenario::read_directory(&workspace.path(SCENARIO_DIR))?;
    let scenario = scenarios.into_iter().find(|scenario| scenario.name == SCENARIO);
    let scenario = scenario.with_context(|| format!("{SCENARIO_DIR}/{SCENARIO}.yaml is missing"))?;
    let began = Instant::now();
    let outcomes = with_group(workspace, &ProjectOptions::default(), async |project| {
        let group = ComposeGroup::open(project).await?;
        let mut outcomes = Vec::new();
        for variant in &VARIANTS {
            println!("\n== {}", variant.name);
            variant.prepare(&group).await?;
            let outcome = Box::pin(run_with_retries(project, &variant.of(&scenario), true)).await;
            println!("{}", outcome.table);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    })?;
    let page = report::write(&report_dir(workspace).join(SCENARIO), &outcomes, began.elapsed())?;
    println!("\n{}", page.display());
    outcomes.iter().for_each(|outcome| println!("{outcome}"));
    if let Some(path) = json {
        let text = serde_json::to_string_pretty(&build_comparison(&outcomes)?).context("writing the comparison")?;
        std::fs::write(path, text + "\n").with_context(|| format!("writing {}", path.display()))?;
    }
    check_outcomes(&outcomes)
}

impl Variant {
    /// Disables the lease if this variant requires it, and waits for that to take effect. The lease is never
    /// re-enabled.
    async fn prepare(&self, group: &ComposeGroup<'_>) -> anyhow::Result<()> {
        if self.with_lease {
            return Ok(());
        }
        group.patch(&json!({ "writeLease": { "enabled": false } }))?;
        group.annotate(&format!("{EMERGENCY_WITHOUT_LEASE}=true"))?;
        group.wait_until_lease_abandoned().await
    }

    /// Returns the scenario with this variant's durability and bounds.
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

fn build_comparison(outcomes: &[Outcome]) -> anyhow::Result<Value> {
    let named = outcomes.iter().map(|outcome| {
        let verdict = serde_json::to_value(&outcome.verdict).context("writing a verdict")?;
        Ok((outcome.name.clone(), verdict))
    });
    Ok(Value::Object(named.collect::<anyhow::Result<Map<_, _>>>()?))
}

fn check_outcomes(outcomes: &[Outcome]) -> anyhow::Result<()> {
    let verdict = |name: &str| -> Option<&Verdict> {
        let outcome = outcomes.iter().find(|outcome| outcome.name == name);
        outcome.and_then(|outcome| outcome.verdict.as_ref())
    };
    let describe = |is: fn(&Result) -> bool| -> Vec<String> {
        let chosen = outcomes.iter().filter(|outcome| is(&outcome.result));
        chosen.map(ToString::to_string).collect()
    };
    let failed = describe(|result| matches!(result, Result::Failed(_)));
    if !failed.is_empty() {
        bail!("a guarantee was violated:\n{}", failed.join("\n"));
    }
    let inconclusive = describe(|result| matches!(result, Result::Inconclusive(_)));
    if !inconclusive.is_empty() {
        bail!("inconclusive:\n{}", inconclusive.join("\n"));
    }
    // A primary that is never replaced cannot overlap with another, so the result would prove nothing.
    if let Some(outcome) = outcomes.iter().find(|outcome| outcome.servers.len() < 2) {
        bail!(
            "{}: no other site accepted writes while the primary was partitioned",
            outcome.name
        );
    }
    // Only the restarted client reaches the new primary through the Service; the others stay connected to the old one.
    let seen = verdict("lease_off").map_or(0.0, |verdict| verdict.service_overlap_s);
    if seen < MIN_SPLIT_BRAIN_SECONDS {
        bail!(
            "the split brain was not reproduced: without the lease, two sites accepted writes from the Service's clients for only {seen:.1} s"
        );
    }
    if verdict("lease_off").is_none_or(|verdict| verdict.gone + verdict.stolen == 0) {
        bail!("without the lease no acknowledged write was lost: the split brain was not reproduced");
    }
    Ok(())
}
