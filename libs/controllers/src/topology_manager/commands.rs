//! The topology manager's commands: the checks before a claim is granted, and the lease revocation and candidate survey
//! of an emergency failover.

use std::time::Duration;

use bloodraven_ports::{Bus, Clock, Database, GroupStore, Sidecars};
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::fact::Waiting;
use bloodraven_types::{Command, Fact, GroupKey};

use super::end_lease::{Waits, end_lease};
use super::grant;
use super::latest_probes::LatestProbes;
use super::steps::Steps;
use super::survey::survey;
use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};

/// How long a step may stay in flight before it is reported as the reason that the claim waits.
const STEP_SETTLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often in-flight steps are checked.
const STEP_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long replica convergence pauses once the checks have passed. Covers a step in flight and the checks after it.
const CONVERGENCE_PAUSE: Duration = Duration::from_secs(20);

/// Executes the topology manager's commands.
pub struct TopologyManager<D: Database, S: GroupStore, C: Clock, B, K> {
    ctx: StepContext<D, S, C>,
    bus: B,
    sidecars: K,
    steps: Steps,
    waits: Waits,
}

impl<D: Database, S: GroupStore, C: Clock, B: Bus, K: Sidecars> TopologyManager<D, S, C, B, K> {
    /// Creates the command handler. A reported primary loss is verified against `latest_probes`, this process's own
    /// view of the primaries.
    pub fn new(ctx: StepContext<D, S, C>, bus: B, sidecars: K, steps: Steps, latest_probes: LatestProbes) -> Self {
        Self {
            ctx,
            bus,
            sidecars,
            steps,
            waits: Waits::with_probes(latest_probes),
        }
    }

    /// Repeats the checks until the claim can be granted and no step of this process is in flight on a site (PF-CLM-09,
    /// PF-ADM-12).
    async fn probe(&self, given: ReceivedCommand<ProbeGrant>, cancel: &CancelFlag) -> Result<Fact, Refused> {
        let mut reported = None;
        loop {
            let fact = grant::probe_grant(&self.ctx, &self.bus, &self.sidecars, &given, cancel).await?;
            let Some(waiting) = wait_for_steps(&self.ctx.clock, &self.steps, &given.about.group).await else {
                return Ok(fact);
            };
            if reported.as_ref() != Some(&waiting) {
                if let Err(error) = self.bus.report_fact(&given.about, Fact::Waiting(waiting.clone())).await {
                    tracing::debug!(%error, "could not report the wait reason");
                }
                reported = Some(waiting);
            }
        }
    }
}

/// Waits briefly for in-flight steps and returns the wait reason if one remains. Most steps take a few milliseconds and
/// are not worth reporting.
async fn wait_for_steps<C: Clock>(clock: &C, steps: &Steps, group: &GroupKey) -> Option<Waiting> {
    steps.wait_reason(group)?;
    let now = clock.monotonic();
    steps.pause_convergence(group, now + CONVERGENCE_PAUSE);
    let end = now + STEP_SETTLE_TIMEOUT;
    loop {
        let waiting = steps.wait_reason(group)?;
        if clock.monotonic() >= end {
            return Some(waiting);
        }
        clock.sleep(STEP_POLL_INTERVAL).await;
    }
}

impl<D: Database, S: GroupStore, C: Clock, B: Bus, K: Sidecars> CommandHandler for TopologyManager<D, S, C, B, K> {
    const COMMANDS: &'static [&'static str] = &["probe-grant", "end-lease", "survey-candidates"];

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::ProbeGrant(command) = command {
            self.probe(given.with_command(command), &cancel).await
        } else if let Command::EndLease(command) = command {
            let given = given.with_command(command);
            end_lease(&self.ctx, &self.bus, &self.sidecars, &self.waits, &given, &cancel).await
        } else if let Command::SurveyCandidates(command) = command {
            survey(&self.ctx, &self.sidecars, &given.with_command(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    async fn warm_connections(&self, group: &GroupKey) {
        self.ctx.warm_sessions(group).await;
    }
}
