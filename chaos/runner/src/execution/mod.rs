//! The execution of a scenario: start the load, reach the target phase, inject the faults, and remove each when it
//! expires.

mod injection_point;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_lab::Wait;
use bloodraven_stack::FailoverRequest;
use bloodraven_types::enums::{EmergencyOutcome, Outcome, Phase};
use bloodraven_types::{Group, PlannedFailover, RunId};
use jiff::Timestamp;

pub(crate) use self::injection_point::emergency_phase;
use crate::clients::{CANDIDATES, Clients};
use crate::clock::now;
use crate::environment::{ComposeGroup, Events, Pods, SITES};
use crate::fault::{self, InjectableFault};
use crate::load::RunningLoad;
use crate::observer::Observer;
use crate::scenario::object::Object;
use crate::scenario::{Activity, Scenario};
use crate::stepper::Stepper;

/// The primary site at the start of a scenario.
pub(crate) const FIRST: &str = CANDIDATES[0];
/// The failover target.
pub(crate) const SECOND: &str = CANDIDATES[1];
/// The timeout for a quick check of the group, and the minimum time between a client restart and the end of the faults.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a failover to reach the phase in which the fault is injected.
const PHASE_TIMEOUT: Duration = Duration::from_secs(60);
/// The failure message for a planned failover that hangs.
const INCOMPLETE_FAILOVER: &str = "the planned failover did not complete";
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The reason of the Event that rejects a request while another is in progress.
const REJECTED_REASON: &str = "PlannedFailoverRejected";

/// A running scenario.
pub(crate) struct ScenarioRun<'a> {
    group: &'a ComposeGroup<'a>,
    scenario: &'a Scenario,
    clients: &'a Clients,
    observer: &'a Observer,
    broken: Vec<ActiveFault<'a>>,
    /// A concurrent second request, and the rejection Events that existed before it.
    second: Option<(FailoverRequest, Events)>,
    /// The last emergency failover before the one that the fault targets.
    known: Option<RunId>,
    /// Holds the run in its phase until the faults have started. The session holds a lock that keeps the phase from
    /// being skipped.
    held: Option<(Stepper, Option<mysql_async::Conn>)>,
    /// When the last fault ended.
    pub(crate) faults_ended_at: Instant,
    /// The intervals in which faults were active.
    pub(crate) windows: Vec<Window>,
    /// How planned failovers ended.
    pub(crate) runs: Vec<String>,
    /// Violated expectations.
    pub(crate) failures: Vec<String>,
}

/// A fault that is active or prepared.
struct ActiveFault<'a> {
    name: String,
    what: Box<dyn InjectableFault + 'a>,
    duration: Duration,
    until: Instant,
}

/// The interval in which a fault was active.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Window {
    pub(crate) what: String,
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
}

impl<'a> ScenarioRun<'a> {
    pub(crate) fn new(
        group: &'a ComposeGroup<'a>,
        scenario: &'a Scenario,
        clients: &'a Clients,
        observer: &'a Observer,
    ) -> Self {
        Self {
            group,
            scenario,
            clients,
            observer,
            broken: Vec::new(),
            second: None,
            known: None,
            held: None,
            faults_ended_at: Instant::now(),
            windows: Vec::new(),
            runs: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Runs until the last fault has expired. An error makes the scenario inconclusive.
    pub(crate) async fn run(&mut self) -> anyhow::Result<()> {
        // Resolve the selectors now: the primary role and its label may have moved by the time a fault starts.
        let pods = self.group.pods().await?;
        let mut objects = Vec::new();
        for object in &self.scenario.objects {
            objects.push((object.start_delay()?, object));
        }
        objects.sort_by_key(|(after, _)| *after);
        let first = objects.partition_point(|(after, _)| after.is_zero());
        let later = objects.split_off(first);
        let first = self.prepare(&pods, objects.iter().map(|(_, object)| *object))?;
        let load = RunningLoad::start(self.group, FIRST, self.scenario.load).await;
        let mut load = load.with_context(|| format!("the load {}", self.scenario.load))?;
        let Some(mut asked) = self.reach_injection_point().await? else {
            // The group failed before any fault was injected.
            return Ok(());
        };
        let broken = Instant::now();
        let held = self.held.take();
        self.inject_faults(first)?;
        if self.scenario.during == Activity::BeforeFence {
            // The status writer has stored the phase, and is usually paused before it notifies the fencer.
            let written = tokio::time::timeout(SHORT_TIMEOUT, self.clients.wait_for_writes()).await;
            written.context("the source was fenced before the fault started")??;
        }
        match held {
            Some(held) => drop(held),
            None => self.check_injection_point(&asked).await?,
        }
        if load.is_over() {
            bail!("the load {} ended before the fault started", self.scenario.load);
        }
        self.verify_faults()?;
        asked.extend(self.fail_over_under_faults().await?);
        self.run_fault_schedule(&pods, broken, later).await?;
        load.finish().await?;
        if self.scenario.during == Activity::FailoverAfterwards {
            self.group.wait_for_all_replicas(&SITES).await?;
            asked.push(self.request_failover(SECOND).await?);
        }
        for asked in &asked {
            match self.group.wait_for_run(asked).await {
                Ok(run) => self.record_outcome(&run, self.expected_outcome()),
                Err(error) => self.failures.push(format!("{INCOMPLETE_FAILOVER}: {error:#}")),
            }
        }
        if let Some((second, before)) = self.second.take() {
            self.wait_for_second_request(&second, &before).await?;
        }
        let first = self.windows.first().map(|window| window.from).unwrap_or_default();
        if self.scenario.during == Activity::Emergency && self.observer.had_emergency_completed(self.known, first) {
            bail!("the emergency failover completed before any fault started");
        }
        Ok(())
    }

    /// Waits until the second of two requests is rejected, or completes after the first.
    async fn wait_for_second_request(&mut self, second: &FailoverRequest, before: &Events) -> anyhow::Result<()> {
        let wait = Wait::new("the second request", PHASE_TIMEOUT).every(POLL_INTERVAL);
        while self.group.events(REJECTED_REASON).await? == *before {
            if second.run(&self.group.object.read().await?).is_some() {
                match self.group.wait_for_run(second).await {
                    Ok(run) => self.record_outcome(&run, None),
                    Err(error) => self.failures.push(format!("{INCOMPLETE_FAILOVER}: {error:#}")),
                }
                return Ok(());
            }
            if wait.retry().await.is_err() {
                let message =
                    format!("the second request was neither executed nor rejected with a {REJECTED_REASON} Event");
                self.failures.push(message);
                return Ok(());
            }
        }
        self.runs.push(format!("to {FIRST}: refused"));
        Ok(())
    }

    /// Removes all remaining faults, continuing after errors.
    pub(crate) fn remove_all_faults(&mut self) -> anyhow::Result<()> {
        let heal = |mut broken: ActiveFault<'_>| {
            broken
                .what
                .remove()
                .with_context(|| format!("removing the fault: {}", broken.name))
        };
        let healed: Vec<_> = self.broken.drain(..).map(heal).collect();
        if !healed.is_empty() {
            self.faults_ended_at = Instant::now();
        }
        let unended = self.windows.iter_mut().filter(|window| window.to == window.from);
        unended.for_each(|window| window.to = now());
        healed.into_iter().collect()
    }

    /// Returns the required outcome of the run that the fault hits. A run that is already rolling back must complete
    /// the rollback instead.
    fn expected_outcome(&self) -> Option<Outcome> {
        let rolls_back = self.scenario.during == Activity::PlannedPhase(Phase::RollingBack);
        let wanted = self.scenario.bounds.runs_end?;
        Some(if rolls_back { Outcome::RolledBack } else { wanted })
    }

    /// Records a run's outcome and checks it against `wanted`.
    fn record_outcome(&mut self, run: &PlannedFailover, wanted: Option<Outcome>) {
        self.failures.extend(find_wrong_outcome(run, wanted));
        self.runs.push(describe_run(run));
    }

    /// Waits until another site is promoted. The killed primary stays down until then.
    pub(crate) async fn await_promotion(&mut self) {
        if !self.scenario.during.is_emergency() || !self.failures.is_empty() {
            return;
        }
        let (known, limit) = (self.known, self.scenario.bounds.whole_again);
        let later = |group: &Group| {
            let run = group.status.emergency.as_ref().filter(|run| Some(run.run_id) != known);
            run.and_then(|run| Some(run.result.as_ref()?.outcome))
        };
        let has_ended = |group: &Group| later(group).is_some();
        let ended = self
            .group
            .object
            .wait_until("the end of the emergency failover", limit, has_ended)
            .await;
        match ended.map(|group| later(&group)) {
            Ok(Some(EmergencyOutcome::Promoted)) => {}
            Ok(ended) => self
                .failures
                .push(format!("no site was promoted in place of {FIRST}: {ended:?}")),
            Err(error) => self
                .failures
                .push(format!("the emergency failover did not complete: {error}")),
        }
    }

    /// Prepares the faults of these objects.
    fn prepare<'o>(
        &self,
        pods: &Pods,
        objects: impl Iterator<Item = &'o Object>,
    ) -> anyhow::Result<Vec<ActiveFault<'a>>> {
        let prepare = |object: &Object| {
            let duration = object.fault_duration(self.scenario.shape)?;
            Ok(ActiveFault {
                name: object.metadata.name.clone(),
                what: fault::prepare(self.group.project, pods, object, self.scenario.shape)?,
                duration,
                until: Instant::now(),
            })
        };
        objects.map(prepare).collect()
    }

    /// Injects the faults in quick succession.
    fn inject_faults(&mut self, prepared: Vec<ActiveFault<'a>>) -> anyhow::Result<()> {
        for mut broken in prepared {
            let from = now();
            let begun = broken
                .what
                .inject()
                .with_context(|| format!("injecting the fault: {}", broken.name));
            broken.until = Instant::now() + broken.duration;
            self.observer.add(format!("broken: {}", broken.name));
            self.windows.push(Window {
                what: broken.name.clone(),
                from,
                to: from,
            });
            self.broken.push(broken);
            begun?;
        }
        Ok(())
    }

    /// Verifies every active fault. The checks run in parallel because each waits for a timeout.
    fn verify_faults(&mut self) -> anyhow::Result<()> {
        std::thread::scope(|scope| {
            let probes: Vec<_> = self
                .broken
                .iter_mut()
                .map(|ActiveFault { name, what, .. }| scope.spawn(|| what.verify().with_context(|| name.clone())))
                .collect();
            let mut ends = probes.into_iter().map(std::thread::ScopedJoinHandle::join);
            ends.try_for_each(|probe| probe.unwrap_or_else(|_| bail!("a fault verification panicked")))
        })
    }

    /// Injects the delayed faults when they are due, and removes each fault when it expires.
    async fn run_fault_schedule(
        &mut self,
        pods: &Pods,
        began: Instant,
        mut later: Vec<(Duration, &Object)>,
    ) -> anyhow::Result<()> {
        let mut restarted = false;
        while !later.is_empty() || !self.broken.is_empty() {
            let due: Vec<_> = later.extract_if(.., |(after, _)| *after <= began.elapsed()).collect();
            if !due.is_empty() {
                if self.group.project.is_upgraded() {
                    // Wait as the manual advises: a site that is still starting may be the one whose acknowledgement is
                    // needed.
                    self.group.wait_until_ready().await?;
                }
                let prepared = self.prepare(pods, due.iter().map(|(_, object)| *object))?;
                self.inject_faults(prepared)?;
                self.verify_faults()?;
            }
            // Simulate a deployment whose new pod connects to the new primary while other pods still use the old one.
            let ends = self.broken.iter().map(|broken| broken.until).max();
            let is_last_chance = later.is_empty() && ends.is_none_or(|end| end < Instant::now() + SHORT_TIMEOUT);
            if !restarted && (is_last_chance || self.observer.primary().is_some_and(|site| site != FIRST)) {
                restarted = true;
                self.observer.add("restarted: a client");
                self.clients.restart_one();
            }
            self.remove_expired_faults()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn remove_expired_faults(&mut self) -> anyhow::Result<()> {
        while let Some(index) = self.broken.iter().position(|broken| broken.until <= Instant::now()) {
            if let Some(broken) = self.broken.get_mut(index) {
                broken
                    .what
                    .remove()
                    .with_context(|| format!("removing the fault: {}", broken.name))?;
            }
            // A fault that could not be removed stays in the list and is retried at the end.
            let healed = self.broken.remove(index);
            self.faults_ended_at = Instant::now();
            self.observer.add(format!("healed: {}", healed.name));
            let window = self.windows.iter_mut().find(|window| window.what == healed.name);
            window.into_iter().for_each(|window| window.to = now());
        }
        Ok(())
    }
}

/// Describes a run that did not end as `wanted`.
pub(crate) fn find_wrong_outcome(run: &PlannedFailover, wanted: Option<Outcome>) -> Option<String> {
    let wanted = wanted.filter(|wanted| run.result.as_ref().is_none_or(|result| result.outcome != *wanted))?;
    Some(format!(
        "unexpected planned failover outcome ({}), expected {wanted}: {}",
        describe_run(run),
        run.message
    ))
}

pub(crate) fn describe_run(run: &PlannedFailover) -> String {
    let outcome = run.result.as_ref().map(|result| result.outcome.to_string());
    format!(
        "to {}: {}",
        run.target_site,
        outcome.unwrap_or_else(|| run.phase.to_string())
    )
}
