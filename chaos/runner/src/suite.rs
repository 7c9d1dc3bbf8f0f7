//! Plays scenarios one after the other on one group, and reports them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, anyhow, bail};
use bloodraven_xtask::cli::{Chaos, Driver};
use bloodraven_xtask::{Workspace, commit_number};
use tokio::sync::RwLock;

use crate::outcome::{Outcome, Result};
use crate::play::{NotWhole, play};
use crate::playground::{ComposeGroup, Extras, Project, with_project};
use crate::scenario::{SCENARIOS, Scenario};
use crate::{cluster, report, self_check};

/// Services of the compose file that the suite has its own in place of.
const WITHOUT: [&str; 1] = ["client"];
/// What a disk of a container's own is made with.
const LOOP_DEVICES: &str = "/dev/loop-control";
/// How many of all scenarios may show nothing before the suite counts as failed. Of a part none may, but what this machine cannot play.
const INCONCLUSIVE: usize = 2;
/// How often a scenario is played that shows nothing. On a busy machine one run in ten is held a phase too late. A failure is never played again.
const TRIES: usize = 4;

/// Plays what is asked for.
pub(crate) fn run(workspace: &Workspace, options: &Chaos) -> anyhow::Result<()> {
    let scenarios = chosen(workspace, options)?;
    if options.list {
        for scenario in &scenarios {
            println!("{:<52} {}", scenario.name, scenario.breaks());
        }
        return Ok(());
    }
    let began = Instant::now();
    if options.driver == Driver::Kubernetes {
        let outcomes = cluster::play_all(&scenarios, &options.namespace)?;
        return finish(workspace, options, began, &outcomes, may_show_nothing(options.all, 0));
    }
    let (special, plain): (Vec<_>, Vec<_>) = scenarios.into_iter().partition(Scenario::needs_hardware);
    let (special, left_out) = if Path::new(LOOP_DEVICES).exists() {
        (special, Vec::new())
    } else {
        (Vec::new(), special)
    };
    let why = || format!("it needs loop devices, and this machine has no {LOOP_DEVICES}");
    let left_out = left_out.iter().map(|scenario| Outcome::inconclusive(scenario, why()));
    let mut outcomes: Vec<Outcome> = left_out.collect();
    let may_show_nothing = may_show_nothing(options.all, outcomes.len());
    let mut stopped = None;
    for (hardware, scenarios) in [(false, plain), (true, special)] {
        let extras = Extras {
            hardware,
            ..Extras::default()
        };
        let (played, ended) = side_by_side(workspace, &extras, &scenarios, options.jobs.into());
        outcomes.extend(played);
        if let Err(error) = ended {
            stopped = Some(error);
            break;
        }
    }
    // What was played is reported, whatever has kept the rest from it.
    let finished = finish(workspace, options, began, &outcomes, may_show_nothing);
    stopped.map_or(finished, Err)
}

/// How many scenarios may be inconclusive: of a part only those that this machine cannot play, and of all a fixed few of any kind.
const fn may_show_nothing(all: bool, unplayable: usize) -> usize {
    if all { INCONCLUSIVE } else { unplayable }
}

/// Plays them on `jobs` groups at once; each takes the next that has not begun. Outcomes come in the order of the scenarios, also when
/// something keeps the rest from being played.
fn side_by_side(
    workspace: &Workspace,
    extras: &Extras,
    scenarios: &[Scenario],
    jobs: usize,
) -> (Vec<Outcome>, anyhow::Result<()>) {
    let (next, outcomes) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    // A scenario that keeps the machine busy would break the bounds of the others, and waits for them.
    let machine = RwLock::new(());
    let order = playing_order(scenarios);
    let play = || {
        with_group(workspace, extras, async |project| {
            let mut was_whole = true;
            loop {
                let begun = next.fetch_add(1, Ordering::Relaxed);
                let Some((number, scenario)) = order.get(begun).copied() else {
                    return Ok(());
                };
                let _turn = if scenario.takes_the_machine() {
                    (Some(machine.write().await), None)
                } else {
                    (None, Some(machine.read().await))
                };
                let breaks = scenario.breaks();
                println!("\n[{}/{}] {}: {breaks}", begun + 1, scenarios.len(), scenario.name);
                let outcome = play_until_shown(project, scenario, was_whole).await;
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

/// The scenarios with their positions, in the order in which groups wait least for each other: long faults first, and last what needs the
/// machine alone.
fn playing_order(scenarios: &[Scenario]) -> Vec<(usize, &Scenario)> {
    let mut order: Vec<(usize, &Scenario)> = scenarios.iter().enumerate().collect();
    order.sort_by_key(|(_, scenario)| {
        (
            scenario.takes_the_machine(),
            Reverse((scenario.is_long(), scenario.longest_fault())),
        )
    });
    order
}

/// Writes the report, and says how all of it went.
fn finish(
    workspace: &Workspace,
    options: &Chaos,
    began: Instant,
    outcomes: &[Outcome],
    may_show_nothing: usize,
) -> anyhow::Result<()> {
    let folder = options.report.clone().unwrap_or_else(|| report_folder(workspace));
    let page = report::write(&folder, outcomes, began.elapsed())?;
    println!("\n{} s; {}", began.elapsed().as_secs(), page.display());
    conclude(outcomes, &page, may_show_nothing)
}

fn chosen(workspace: &Workspace, options: &Chaos) -> anyhow::Result<Vec<Scenario>> {
    let read = if options.matrix {
        Scenario::read_matrix
    } else {
        Scenario::read_folder
    };
    let mut scenarios = read(&workspace.path(SCENARIOS))?;
    if !options.only.is_empty() {
        scenarios.retain(|scenario| options.only.iter().any(|name| scenario.name.contains(name)));
        if scenarios.is_empty() {
            bail!(
                "no scenario has {} in its name: `cargo xtask chaos --all --list` names them",
                options.only.join(" or ")
            );
        }
        return Ok(scenarios);
    }
    let of_commit = || commit_number(workspace.root()).unwrap_or_default() % Chaos::PARTS + 1;
    let part = options.part.unwrap_or_else(of_commit);
    scenarios.retain(|scenario| options.all || !scenario.is_long());
    // Neighbours are alike: a part takes one here and there.
    let numbered = scenarios.into_iter().zip(0_u64..);
    Ok(numbered
        .filter(|(_, number)| options.all || number % Chaos::PARTS + 1 == part)
        .map(|(scenario, _)| scenario)
        .collect())
}

/// Beside the programs that cargo builds.
pub(crate) fn report_folder(workspace: &Workspace) -> PathBuf {
    workspace.programs().with_file_name("chaos")
}

/// Plays one, and again while nothing is shown.
pub(crate) async fn play_until_shown(project: &Project, scenario: &Scenario, was_whole: bool) -> Outcome {
    let mut outcome = play_or_tell(project, scenario, was_whole).await;
    // A moment that was missed, or a machine that was busy with something else.
    for _ in 1..TRIES {
        let Result::Inconclusive(why) = &outcome.result else {
            break;
        };
        println!("once more, since nothing is shown: {why}");
        outcome.earlier_tries.push(why.clone());
        let first = outcome;
        outcome = play_or_tell(project, scenario, first.is_whole_again()).await;
        outcome.took_s += first.took_s;
        outcome.earlier_tries = first.earlier_tries;
    }
    println!("{outcome}");
    outcome
}

/// Plays one. A group that another one has left in pieces is no reason to show nothing of it; one that was whole has no excuse.
pub(crate) async fn play_or_tell(project: &Project, scenario: &Scenario, was_whole: bool) -> Outcome {
    let began = Instant::now();
    let played = match play_one(project, scenario).await {
        Err(error) if error.is::<NotWhole>() => {
            println!("the group is made anew: {error:#}");
            let again = match project.down().and_then(|()| project.up(&WITHOUT)) {
                Ok(()) => play_one(project, scenario).await,
                Err(error) => Err(error),
            };
            again.map(|mut outcome| {
                if was_whole {
                    outcome.fail(format!("before it: {error:#}"));
                }
                outcome
            })
        }
        played => played,
    };
    let outcome = played.unwrap_or_else(|error| Outcome::inconclusive(scenario, format!("{error:#}")));
    Outcome {
        took_s: began.elapsed().as_secs_f64(),
        ..outcome
    }
}

async fn play_one(project: &Project, scenario: &Scenario) -> anyhow::Result<Outcome> {
    let group = ComposeGroup::open(project).await?;
    let folder = project.folder().join("record");
    std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    let played = play(&group, scenario, &folder).await;
    std::fs::remove_dir_all(&folder).with_context(|| format!("removing {}", folder.display()))?;
    played
}

/// Starts a group of its own, works with it, and ends it however that went.
pub(crate) fn with_group<T>(
    workspace: &Workspace,
    extras: &Extras,
    work: impl AsyncFnOnce(&Project) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let extras = Extras {
        without_health_checks: true,
        ..extras.clone()
    };
    with_project(workspace, &extras, async |project| {
        project.up(&WITHOUT)?;
        let group = ComposeGroup::open(project).await?;
        group.ready().await?;
        self_check::check(&group)
            .await
            .context("the suite cannot judge on this machine")?;
        work(project).await
    })
}

/// Says how all of it went, and where the pictures are; an error when a bound was broken.
fn conclude(outcomes: &[Outcome], page: &Path, inconclusive_at_most: usize) -> anyhow::Result<()> {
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
        bail!("{failed} scenarios broke a bound, and {inconclusive} showed nothing");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{conclude, may_show_nothing, playing_order};
    use crate::outcome::Outcome;
    use crate::scenario::{SCENARIOS, Scenario};

    /// A scenario that was asked for by name and showed nothing fails the suite; of all scenarios two may, and not three. report: B76
    #[test]
    fn inconclusive_scenarios_are_no_success() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let scenarios = Scenario::read_folder(&root.join(SCENARIOS)).unwrap();
        let succeeds = |count: usize, all: bool| {
            let outcomes = vec![Outcome::inconclusive(&scenarios[0], "no Chaos Mesh".to_owned()); count];
            conclude(&outcomes, Path::new("index.html"), may_show_nothing(all, 0)).is_ok()
        };
        assert!(!succeeds(1, false));
        assert!(succeeds(2, true));
        assert!(!succeeds(3, true));
    }

    /// The two long scenarios begin first wherever they stand, and a busy machine comes last.
    #[test]
    fn long_faults_begin_first() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut scenarios = Scenario::read_folder(&root.join(SCENARIOS)).unwrap();
        scenarios.reverse();
        let order = playing_order(&scenarios);
        assert_eq!(
            [&order[0].1.name, &order[1].1.name],
            ["api-server-away", "far-replicas"]
        );
        assert!(!order[2].1.is_long());
        assert!(order.last().unwrap().1.takes_the_machine());
    }
}
