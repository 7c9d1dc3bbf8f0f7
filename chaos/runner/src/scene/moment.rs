//! Brings the group to the phase in which a scenario's faults must start, and checks that the faults hit that phase.

use anyhow::bail;
use bloodraven_stack::Asked;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::{EmergencyPhase, Outcome, Phase};
use bloodraven_types::{Group, PlannedFailover, RunId};
use mysql_async::prelude::Queryable as _;

use super::{DOES_NOT_END, FIRST, PHASE_TIMEOUT, REJECTED, SECOND, SHORT_TIMEOUT, Scene, describe_run};
use crate::clients::{DATABASE, TABLE};
use crate::playground::docker;
use crate::scenario::During;
use crate::stepper::Stepper;

impl Scene<'_> {
    /// Brings the group to the target phase. Returns `None` if the group fails to get there although no fault is active
    /// yet.
    pub(super) async fn moment(&mut self) -> anyhow::Result<Option<Vec<Asked>>> {
        match self.scenario.during {
            During::Rest | During::BeforePlannedFailover | During::FailoverAfterwards | During::Failovers(_) => {
                Ok(Some(Vec::new()))
            }
            During::PlannedFailover => Ok(Some(vec![self.ask(SECOND).await?])),
            During::BeforeFence => self.hold_run(Phase::Fencing).await,
            During::PlannedPhase(phase) => self.hold_run(phase).await,
            During::EmergencyPhase(phase) => self.hold_emergency(phase).await,
            During::TwoAtOnce => Ok(Some(vec![self.ask_twice(SECOND).await?])),
            During::TwoRequests => {
                let first = self.ask(SECOND).await?;
                let is_live = |group: &Group| first.run(group).is_some();
                if self.reaches("a run", is_live).await.is_none() {
                    return Ok(None);
                }
                let before = self.group.events(REJECTED).await?;
                // Request the opposite of the running failover.
                self.second = Some((self.ask(FIRST).await?, before));
                Ok(Some(vec![first]))
            }
            During::Emergency => {
                let before = self.kill_primary().await?;
                let begun = |group: &Group| emergency_phase(group, before) > Some(EmergencyPhase::Detected);
                Ok(self.reaches("an emergency", begun).await.map(|_| Vec::new()))
            }
        }
    }

    /// Requests the planned failovers that start after the faults. Returns the one that is still running, if any.
    pub(super) async fn fail_over_under_faults(&mut self) -> anyhow::Result<Option<Asked>> {
        if self.scenario.during == During::BeforePlannedFailover {
            // The run may be unable to complete until the faults end, so the caller waits for it afterwards.
            return self.ask(SECOND).await.map(Some);
        }
        let targets = [SECOND, FIRST].into_iter().cycle();
        for to in targets.take(self.scenario.during.failovers()) {
            match self.group.planned_failover(to).await {
                Ok(run) => self.note(&run, Some(Outcome::Succeeded)),
                Err(error) => {
                    self.failures.push(format!("{DOES_NOT_END}: {error:#}"));
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Waits until the group meets a condition. No fault is active yet, so a timeout is a failure.
    async fn reaches(&mut self, what: &str, condition: impl FnMut(&Group) -> bool) -> Option<Group> {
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
        self.known = self.group.emergency().await?;
        self.observer.add(format!("killed: mysqld of {FIRST}"));
        docker(["kill", &self.group.project.container(&format!("mysql-{FIRST}"))?])?;
        Ok(self.known)
    }

    /// Requests a planned failover and holds it in `phase`.
    async fn hold_run(&mut self, phase: Phase) -> anyhow::Result<Option<Vec<Asked>>> {
        let stepper = Stepper::stop(self.group.project)?;
        let asked = self.ask(SECOND).await?;
        let phase_of = |group: &Group| asked.run(group).map(|run| run.phase);
        if phase == Phase::RollingBack {
            let is_fenced = |group: &Group| phase_of(group) >= Some(Phase::Draining);
            if self.steps(&stepper, is_fenced).await?.is_none() {
                return Ok(None);
            }
            // The gate rejects a source that is not fenced. `read_only` stays on, so that no client can write.
            let mut root = self.group.root(FIRST).await?;
            root.query_drop("SET GLOBAL super_read_only = OFF").await?;
        }
        let group = self.steps(&stepper, |group| phase_of(group) >= Some(phase)).await?;
        let Some(run) = group.as_ref().and_then(|group| asked.run(group)) else {
            return Ok(None);
        };
        if phase != Phase::RollingBack && matches!(run.phase, Phase::RollingBack | Phase::Failed) {
            self.failures.push(without_fault(run));
            return Ok(None);
        }
        if run.phase != phase {
            bail!("the planned failover was held in {}, after {phase}", run.phase);
        }
        self.held = Some((stepper, None));
        Ok(Some(vec![asked]))
    }

    /// Triggers an emergency failover and holds it in `phase`.
    async fn hold_emergency(&mut self, phase: EmergencyPhase) -> anyhow::Result<Option<Vec<Asked>>> {
        // An emergency failover skips a phase that has nothing to do.
        let mut target = self.group.root(SECOND).await?;
        if phase == EmergencyPhase::DrainingRelay {
            target
                .query_drop(format!("LOCK TABLES {DATABASE}.{TABLE} READ"))
                .await?;
            self.clients.at_work().await?;
        }
        if phase == EmergencyPhase::WaitingForLease {
            // A running sidecar would release the lease.
            docker(["kill", &self.group.project.container(&format!("sidecar-{FIRST}"))?])?;
        }
        let stepper = Stepper::stop(self.group.project)?;
        let before = self.kill_primary().await?;
        let group = self
            .steps(&stepper, |group| emergency_phase(group, before) >= Some(phase))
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

    /// Like [`Self::reaches`], but runs the status writer in short time slices.
    async fn steps(&mut self, stepper: &Stepper, condition: impl Fn(&Group) -> bool) -> anyhow::Result<Option<Group>> {
        let group = stepper.until(&self.group.object, PHASE_TIMEOUT, condition).await?;
        if group.is_none() {
            let during = self.scenario.during;
            self.failures.push(format!(
                "before any fault started: no run reached {during} within {PHASE_TIMEOUT:?}"
            ));
        }
        Ok(group)
    }

    /// Sends two identical requests at once, as two administrators might before either sees a run start.
    async fn ask_twice(&self, to: &str) -> anyhow::Result<Asked> {
        self.observer
            .add(format!("asked twice at once: planned failover to {to}"));
        let group = self.group;
        let before = group.object.read().await?.run().map(|run| run.run_id);
        let annotate = || group.annotate(&format!("{PLANNED_FAILOVER}={to}"));
        std::thread::scope(|scope| {
            let other = scope.spawn(annotate);
            let one = annotate();
            let other = other.join().unwrap_or_else(|_| bail!("a request panicked"));
            one.and(other)
        })?;
        Ok(Asked { before })
    }

    pub(super) async fn ask(&self, to: &str) -> anyhow::Result<Asked> {
        self.observer.add(format!("asked: planned failover to {to}"));
        self.group.ask(to).await
    }

    /// Fails if the run succeeded before any fault started. A run that failed before then is recorded as a failure. A
    /// run that failed later may have been affected by the fault, and is evaluated by its outcome.
    pub(super) async fn check_moment(&mut self, asked: &[Asked]) -> anyhow::Result<()> {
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
            self.failures.push(without_fault(run));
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
fn emergency_phase(group: &Group, before: Option<RunId>) -> Option<EmergencyPhase> {
    let run = group.status.emergency.as_ref()?;
    (Some(run.run_id) != before).then_some(run.phase)
}

fn without_fault(run: &PlannedFailover) -> String {
    format!(
        "a planned failover failed before any fault started: {}: {}",
        describe_run(run),
        run.message
    )
}
