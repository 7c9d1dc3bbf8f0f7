//! Runs the selected scenarios and writes the report.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, anyhow, bail};
use bloodraven_tasks::cli::{Chaos, Driver};
use bloodraven_tasks::{Workspace, part_of};
use tokio::sync::RwLock;

use crate::environment::{ComposeGroup, Project, ProjectOptions, with_project};
use crate::lifecycle::{UnhealthyGroup, run_scenario};
use crate::outcome::{Outcome, Result};
use crate::scenario::{SCENARIO_DIR, Scenario};
use crate::{cluster, report, self_check};

/// Compose services that the suite replaces with its own.
const REPLACED_SERVICES: [&str; 1] = ["client"];
/// The device needed to give a container its own disk.
const LOOP_DEVICES: &str = "/dev/loop-control";
/// The number of inconclusive scenarios tolerated in a full run. A partial run tolerates only those that this machine
/// cannot run.
const MAX_INCONCLUSIVE: usize = 2;
/// The maximum number of attempts for an inconclusive scenario. On a busy machine one run in ten is held a phase too
/// late. A failure is never retried.
const MAX_ATTEMPTS: usize = 4;

/// Runs the scenarios that `options` selects.
pub(crate) fn run(workspace: &Workspace, options: &Chaos, kubeconfig: Option<&Path>) -> anyhow::Result<()> {
    let scenarios = select_scenarios(workspace, options)?;
    if options.list {
        for scenario in &scenarios {
            println!("{:<52} {}", scenario.name, scenario.breaks());
        }
        return Ok(());
    }
    let began = Instant::now();
    if options.driver == Driver::Kubernetes {
        let outcomes = cluster::run_all(&scenarios, kubeconfig, &options.namespace)?;
        return finish(workspace, options, began, &outcomes, inconclusive_limit(options.all, 0));
    }
    let (special, plain): (Vec<_>, Vec<_>) = scenarios.into_iter().partition(Scenario::needs_hardware);
    let (special, left_out) = if Path::new(LOOP_DEVICES).exists() {
        (special, Vec::new())
    } else {
        (Vec::new(), special)
    };
    let why = || format!("the scenario needs loop devices, but this machine has no {LOOP_DEVICES}");
    let left_out = left_out.iter().map(|scenario| Outcome::inconclusive(scenario, why()));
    let mut outcomes: Vec<Outcome> = left_out.collect();
    let inconclusive_limit = inconclusive_limit(options.all, outcomes.len());
    let mut stopped = None;
    for (hardware, scenarios) in [(false, plain), (true, special)] {
        let extras = ProjectOptions {
            hardware,
            ..ProjectOptions::default()
        };
        let (run_result, ended) = run_in_parallel(workspace, &extras, &scenarios, options.jobs.into());
        outcomes.extend(run_result);
        if let Err(error) = ended {
            stopped = Some(error);
            break;
        }
    }
    // Report the completed scenarios even if an error prevented the rest from running.
    let finished = finish(workspace, options, began, &outcomes, inconclusive_limit);
    stopped.map_or(finished, Err)
}

/// Returns how many scenarios may be inconclusive: a fixed number in a full run, otherwise only those that this machine
/// cannot run.
const fn inconclusive_limit(all: bool, unsupported: usize) -> usize {
    if all { MAX_INCONCLUSIVE } else { unsupported }
}

/// Runs the scenarios on `jobs` groups in parallel, each taking the next pending one. Outcomes are returned in scenario
/// order, even if an error prevents the rest from running.
fn run_in_parallel(
    workspace: &Workspace,
    extras: &ProjectOptions,
    scenarios: &[Scenario],
    jobs: usize,
) -> (Vec<Outcome>, anyhow::Result<()>) {
    let (next, outcomes) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    // A scenario that saturates the machine would make the others violate their bounds, so it runs alone.
    let machine = RwLock::new(());
    let order = execution_order(scenarios);
    let play = || {
        with_group(workspace, extras, async |project| {
            let mut was_whole = true;
            loop {
                let begun = next.fetch_add(1, Ordering::Relaxed);
                let Some((number, scenario)) = order.get(begun).copied() else {
                    return Ok(());
                };
                let _turn = if scenario.is_exclusive() {
                    (Some(machine.write().await), None)
                } else {
                    (None, Some(machine.read().await))
                };
                let breaks = scenario.breaks();
                println!("\n[{}/{}] {}: {breaks}", begun + 1, scenarios.len(), scenario.name);
                let outcome = Box::pin(run_with_retries(project, scenario, was_whole)).await;
                was_whole = outcome.has_passed();
                let mut outcomes = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
                outcomes.insert(number, outcome);
            }
        })
    };
    let ended = std::thread::scope(|scope| {
        let groups: Vec<_> = (0..jobs.min(scenarios.len())).map(|_| scope.spawn(play)).collect();
        let ends: Vec<_> = groups.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        let mut ends = ends.into_iter();
        ends.try_for_each(|end| end.unwrap_or_else(|_| Err(anyhow!("a thread panicked"))))
    });
    let outcomes = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner);
    (outcomes.into_values().collect(), ended)
}

/// Returns the scenarios with their indexes, ordered to minimize idle time: long faults first, and scenarios that need
/// the whole machine last.
fn execution_order(scenarios: &[Scenario]) -> Vec<(usize, &Scenario)> {
    let mut order: Vec<(usize, &Scenario)> = scenarios.iter().enumerate().collect();
    order.sort_by_key(|(_, scenario)| {
        (
            scenario.is_exclusive(),
            Reverse((scenario.is_long(), scenario.longest_fault())),
        )
    });
    order
}

/// Writes the report and prints the summary.
fn finish(
    workspace: &Workspace,
    options: &Chaos,
    began: Instant,
    outcomes: &[Outcome],
    inconclusive_limit: usize,
) -> anyhow::Result<()> {
    let dir = options.report.clone().unwrap_or_else(|| report_dir(workspace));
    let page = report::write(&dir, outcomes, began.elapsed())?;
    println!("\n{} s; {}", began.elapsed().as_secs(), page.display());
    summarize(outcomes, &page, inconclusive_limit)
}

fn select_scenarios(workspace: &Workspace, options: &Chaos) -> anyhow::Result<Vec<Scenario>> {
    let read = if options.matrix {
        Scenario::read_matrix
    } else {
        Scenario::read_directory
    };
    let mut scenarios = read(&workspace.path(SCENARIO_DIR))?;
    if !options.only.is_empty() {
        scenarios.retain(|scenario| options.only.iter().any(|name| scenario.name.contains(name)));
        if scenarios.is_empty() {
            bail!(
                "no scenario has {} in its name; list them with `cargo xtask chaos --all --list`",
                options.only.join(" or ")
            );
        }
        return Ok(scenarios);
    }
    let part = match options.part {
        Some(part) => part,
        None => Chaos::part_of_turn(workspace.turn()?),
    };
    scenarios.retain(|scenario| options.all || !scenario.is_long() && part_of(&scenario.name, Chaos::PARTS) == part);
    Ok(scenarios)
}

/// Returns the report directory, which is next to cargo's build output.
pub(crate) fn report_dir(workspace: &Workspace) -> PathBuf {
    workspace.programs().with_file_name("chaos")
}

/// Runs a scenario and retries while the result is inconclusive.
pub(crate) async fn run_with_retries(project: &Project, scenario: &Scenario, was_whole: bool) -> Outcome {
    let mut outcome = Box::pin(run_once(project, scenario, was_whole)).await;
    // The fault may have missed its phase, or the machine may have been busy.
    for _ in 1..MAX_ATTEMPTS {
        let Result::Inconclusive(why) = &outcome.result else {
            break;
        };
        println!("inconclusive, retrying: {why}");
        outcome.earlier_tries.push(why.clone());
        let first = outcome;
        outcome = Box::pin(run_once(project, scenario, first.has_recovered())).await;
        outcome.took_s += first.took_s;
        outcome.earlier_tries = first.earlier_tries;
    }
    println!("{outcome}");
    outcome
}

/// Runs a scenario once, recreating the group first if it is unhealthy. The scenario fails if the group became
/// unhealthy although the previous scenario left it healthy.
pub(crate) async fn run_once(project: &Project, scenario: &Scenario, was_whole: bool) -> Outcome {
    let began = Instant::now();
    let run_result = match run_on_project(project, scenario).await {
        Err(error) if error.is::<UnhealthyGroup>() => {
            println!("recreating the group: {error:#}");
            let again = match project.down().and_then(|()| project.up(&REPLACED_SERVICES)) {
                Ok(()) => run_on_project(project, scenario).await,
                Err(error) => Err(error),
            };
            again.map(|mut outcome| {
                if was_whole {
                    outcome.fail(format!("before the scenario: {error:#}"));
                }
                outcome
            })
        }
        run_result => run_result,
    };
    let outcome = run_result.unwrap_or_else(|error| Outcome::inconclusive(scenario, format!("{error:#}")));
    Outcome {
        took_s: began.elapsed().as_secs_f64(),
        ..outcome
    }
}

async fn run_on_project(project: &Project, scenario: &Scenario) -> anyhow::Result<Outcome> {
    let group = ComposeGroup::open(project).await?;
    let dir = project.dir().join("record");
    std::fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
    let run_result = run_scenario(&group, scenario, &dir).await;
    std::fs::remove_dir_all(&dir).with_context(|| format!("removing {}", dir.display()))?;
    run_result
}

/// Starts a dedicated group, runs `work` on it, and removes the group whatever the result.
pub(crate) fn with_group<T>(
    workspace: &Workspace,
    extras: &ProjectOptions,
    work: impl AsyncFnOnce(&Project) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let extras = ProjectOptions {
        without_health_checks: true,
        ..extras.clone()
    };
    with_project(workspace, &extras, async |project| {
        project.up(&REPLACED_SERVICES)?;
        let group = ComposeGroup::open(project).await?;
        group.wait_until_ready().await?;
        self_check::check(&group)
            .await
            .context("the suite's self-check failed on this machine")?;
        work(project).await
    })
}

/// Prints the summary with links to the charts. Fails if a bound was violated or too many scenarios were inconclusive.
fn summarize(outcomes: &[Outcome], page: &Path, inconclusive_at_most: usize) -> anyhow::Result<()> {
    let count = |is: fn(&Result) -> bool| outcomes.iter().filter(|outcome| is(&outcome.result)).count();
    let failed = count(|result| matches!(result, Result::Failed(_)));
    let inconclusive = count(|result| matches!(result, Result::Inconclusive(_)));
    println!();
    for outcome in outcomes {
        println!("{outcome}");
        if matches!(outcome.result, Result::Failed(_)) {
            println!("             file://{}#{}", page.display(), outcome.name);
        }
    }
    let passed = outcomes.len() - failed - inconclusive;
    println!("\n{passed} passed, {failed} failed, {inconclusive} skipped");
    if failed > 0 || inconclusive > inconclusive_at_most {
        bail!("{failed} scenarios violated a bound, and {inconclusive} were inconclusive");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{execution_order, inconclusive_limit, summarize};
    use crate::outcome::Outcome;
    use crate::scenario::{SCENARIO_DIR, Scenario};

    /// An inconclusive scenario that was requested by name fails the suite. A full run tolerates two, but not three.
    /// report: B76
    #[test]
    fn inconclusive_scenarios_are_no_success() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let scenarios = Scenario::read_directory(&root.join(SCENARIO_DIR)).unwrap();
        let succeeds = |count: usize, all: bool| {
            let outcomes = vec![Outcome::inconclusive(&scenarios[0], "no Chaos Mesh".to_owned()); count];
            summarize(&outcomes, Path::new("index.html"), inconclusive_limit(all, 0)).is_ok()
        };
        assert!(!succeeds(1, false));
        assert!(succeeds(2, true));
        assert!(!succeeds(3, true));
    }

    /// The two long scenarios run first regardless of input order, and the one that saturates the machine runs last.
    #[test]
    fn long_faults_begin_first() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut scenarios = Scenario::read_directory(&root.join(SCENARIO_DIR)).unwrap();
        scenarios.reverse();
        let order = execution_order(&scenarios);
        assert_eq!(
            [&order[0].1.name, &order[1].1.name],
            ["api-server-away", "far-replicas"]
        );
        assert!(!order[2].1.is_long());
        assert!(order.last().unwrap().1.is_exclusive());
    }
}
