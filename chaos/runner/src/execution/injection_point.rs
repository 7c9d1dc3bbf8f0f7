//! Brings the group to the phase in which a scenario's faults must start, and checks that the faults hit that phase.

use anyhow::bail;
use bloodraven_stack::FailoverRequest;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::{EmergencyPhase, Outcome, Phase};
use bloodraven_types::{Group, PlannedFailover, RunId};
use mysql_async::prelude::Queryable as _;

use super::{
    FIRST, INCOMPLETE_FAILOVER, PHASE_TIMEOUT, REJECTED_REASON, SECOND, SHORT_TIMEOUT, ScenarioRun, describe_run,
};
use crate::clients::{DATABASE, TABLE};
use crate::environment::docker;
use crate::scenario::Activity;
use crate::stepper::Stepper;

impl ScenarioRun<'_> {
    /// Brings the group to the target phase. Returns `None` if the group fails to get there although no fault is active
    /// yet.
    pub(super) async fn reach_injection_point(&mut self) -> anyhow::Result<Option<Vec<FailoverRequest>>> {
        match self.scenario.during {
            Activity::Rest
            | Activity::BeforePlannedFailover
            | Activity::FailoverAfterwards
            | Activity::Failovers(_) => Ok(Some(Vec::new())),
            Activity::PlannedFailover => Ok(Some(vec![self.request_failover(SECOND).await?])),
            Activity::BeforeFence => self.hold_run(Phase::Fencing).await,
            Activity::PlannedPhase(phase) => self.hold_run(phase).await,
            Activity::EmergencyPhase(phase) => self.hold_emergency(phase).await,
            Activity::TwoAtOnce => Ok(Some(vec![self.request_twice(SECOND).await?])),
            Activity::TwoRequests => {
                let first = self.request_failover(SECOND).await?;
                let is_live = |group: &Group| first.run(group).is_some();
                if self.wait_for_state("a run", is_live).await.is_none() {
                    return Ok(None);
                }
                let before = self.group.events(REJECTED_REASON).await?;
                // Request the opposite of the running failover.
                self.second = Some((self.request_failover(FIRST).await?, before));
                Ok(Some(vec![first]))
            }
            Activity::Emergency => {
                let before = self.kill_primary().await?;
                let begun = |group: &Group| emergency_phase(group, before) > Some(EmergencyPhase::Detected);
                Ok(self
                    .wait_for_state("an emergency failover", begun)
                    .await
                    .map(|_| Vec::new()))
            }
        }
    }

    /// Requests the planned failovers that start after the faults. Returns the one that is still running, if any.
    pub(super) async fn fail_over_under_faults(&mut self) -> anyhow::Result<Option<FailoverRequest>> {
        if self.scenario.during == Activity::BeforePlannedFailover {
            // The run may be unable to complete until the faults end, so the caller waits for it afterwards.
            return self.request_failover(SECOND).await.map(Some);
        }
        let targets = [SECOND, FIRST].into_iter().cycle();
        for to in targets.take(self.scenario.during.failovers()) {
            match self.group.planned_failover(to).await {
                Ok(run) => self.record_outcome(&run, Some(Outcome::Succeeded)),
                Err(error) => {
                    self.failures.push(format!("{INCOMPLETE_FAILOVER}: {error:#}"));
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Waits until the group meets a condition. No fault is active yet, so a timeout is a failure.
    async fn wait_for_state(&mut self, what: &str, condition: impl FnMut(&Group) -> bool) -> Option<Group> {
        match self.group.object.wait_until(what, PHASE_TIMEOUT, condition).await {
            Ok(group) => Some(group),
            Err(error) => {
                self.failures.push(format!("before any fault started: {error}"));
                None
            }
        }
    }

    /// Kills the primary's server, and returns the ID of the previous emergency failover.
    async fn kill_primary(&mut self) -> anyhow::Result<Option<RunId>> {
        self.known = self.group.latest_emergency_id().await?;
        self.observer.add(format!("killed: mysqld of {FIRST}"));
        docker(["kill", &self.group.project.container(&format!("mysql-{FIRST}"))?])?;
        Ok(self.known)
    }

    /// Requests a planned failover and holds it in `phase`.
    async fn hold_run(&mut self, phase: Phase) -> anyhow::Result<Option<Vec<FailoverRequest>>> {
        let stepper = Stepper::stop(self.group.project)?;
        let asked = self.request_failover(SECOND).await?;
        let phase_of = |group: &Group| asked.run(group).map(|run| run.phase);
        if phase == Phase::RollingBack {
            let is_fenced = |group: &Group| phase_of(group) >= Some(Phase::Draining);
            if self.step_until(&stepper, is_fenced).await?.is_none() {
                return Ok(None);
            }
            // The gate rejects a source that is not fenced. `read_only` stays on, so that no client can write.
            let mut root = self.group.root(FIRST).await?;
            root.query_drop("SET GLOBAL super_read_only = OFF").await?;
        }
        let group = self
            .step_until(&stepper, |group| phase_of(group) >= Some(phase))
            .await?;
        let Some(run) = group.as_ref().and_then(|group| asked.run(group)) else {
            return Ok(None);
        };
        if phase != Phase::RollingBack && matches!(run.phase, Phase::RollingBack | Phase::Failed) {
            self.failures.push(early_failure_message(run));
            return Ok(None);
        }
        if run.phase != phase {
            bail!("the planned failover was held in {}, after {phase}", run.phase);
        }
        self.held = Some((stepper, None));
        Ok(Some(vec![asked]))
    }

    /// Triggers an emergency failover and holds it in `phase`.
    async fn hold_emergency(&mut self, phase: EmergencyPhase) -> anyhow::Result<Option<Vec<FailoverRequest>>> {
        // An emergency failover skips a phase that has nothing to do.
        let mut target = self.group.root(SECOND).await?;
        if phase == EmergencyPhase::DrainingRelay {
            target
                .query_drop(format!("LOCK TABLES {DATABASE}.{TABLE} READ"))
                .await?;
            self.clients.wait_for_writes().await?;
        }
        if phase == EmergencyPhase::WaitingForLease {
            // A running sidecar would release the lease.
            docker(["kill", &self.group.project.container(&format!("sidecar-{FIRST}"))?])?;
        }
        let stepper = Stepper::stop(self.group.project)?;
        let before = self.kill_primary().await?;
        let group = self
            .step_until(&stepper, |group| emergency_phase(group, before) >= Some(phase))
            .await?;
        let Some(found) = group.and_then(|group| emergency_phase(&group, before)) else {
            return Ok(None);
        };
        if found != phase {
            bail!("the emergency failover was held in {found}, after {phase}");
        }
        self.held = Some((stepper, Some(target)));
        Ok(Some(Vec::new()))
    }

    /// Like [`Self::wait_for_state`], but runs the status writer in short time slices.
    async fn step_until(
        &mut self,
        stepper: &Stepper,
        condition: impl Fn(&Group) -> bool,
    ) -> anyhow::Result<Option<Group>> {
        let group = stepper.step_until(&self.group.object, PHASE_TIMEOUT, condition).await?;
        if group.is_none() {
            let during = self.scenario.during;
            self.failures.push(format!(
                "before any fault started: no run reached {during} within {PHASE_TIMEOUT:?}"
            ));
        }
        Ok(group)
    }

    /// Sends two identical requests at once, as two administrators might before either sees a run start.
    async fn request_twice(&self, to: &str) -> anyhow::Result<FailoverRequest> {
        self.observer
            .add(format!("requested twice concurrently: planned failover to {to}"));
        let group = self.group;
        let before = group.object.read().await?.run().map(|run| run.run_id);
        let annotate = || group.annotate(&format!("{PLANNED_FAILOVER}={to}"));
        std::thread::scope(|scope| {
            let other = scope.spawn(annotate);
            let one = annotate();
            let other = other.join().unwrap_or_else(|_| bail!("a request panicked"));
            one.and(other)
        })?;
        Ok(FailoverRequest { before })
    }

    pub(super) async fn request_failover(&self, to: &str) -> anyhow::Result<FailoverRequest> {
        self.observer.add(format!("requested: planned failover to {to}"));
        self.group.request_failover(to).await
    }

    /// Fails if the run succeeded before any fault started. A run that failed before then is recorded as a failure. A
    /// run that failed later may have been affected by the fault, and is evaluated by its outcome.
    pub(super) async fn check_injection_point(&mut self, asked: &[FailoverRequest]) -> anyhow::Result<()> {
        // The API server may itself be the target of the fault.
        let Ok(Ok(group)) = tokio::time::timeout(SHORT_TIMEOUT, self.group.object.read()).await else {
            return Ok(());
        };
        let runs = || asked.iter().filter_map(|asked| asked.run(&group));
        let broken = self.windows.first().map(|window| window.from).unwrap_or_default();
        let had_failed = runs().find(|run| {
            let result = run.result.as_ref();
            run.phase == Phase::Failed && result.is_some_and(|result| result.completion_time.inner() < broken)
        });
        if let Some(run) = had_failed {
            self.failures.push(early_failure_message(run));
        }
        let over = runs().find(|run| run.phase == Phase::Succeeded);
        over.map_or(Ok(()), |run| {
            bail!(
                "the planned failover completed before the fault started: {}",
                describe_run(run)
            )
        })
    }
}

/// Returns the phase of the emergency failover that followed `before`, if any.
pub(crate) fn emergency_phase(group: &Group, before: Option<RunId>) -> Option<EmergencyPhase> {
    let run = group.status.emergency.as_ref()?;
    (Some(run.run_id) != before).then_some(run.phase)
}

fn early_failure_message(run: &PlannedFailover) -> String {
    format!(
        "a planned failover failed before any fault started: {}: {}",
        describe_run(run),
        run.message
    )
}
