//! The topology manager's commands: the checks before a claim is granted, and the lease revocation and candidate survey
//! of an emergency failover.

mod ackers;
mod cache_check;
pub mod dry_run;
pub mod dry_run_requests;
pub mod end_lease;
pub mod grant;
pub mod preflight;
mod spare_ackers;
pub mod survey;
mod target_locks;

use std::time::Duration;

use bloodraven_group::deadlines::ADMISSION_TIMEOUT;
use bloodraven_group::durability::spare_ackers::may_have_spares;
use bloodraven_ports::{Bus, Clock, Ports, Sidecars};
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::fact::{self, Waiting};
use bloodraven_types::{Command, Fact, Group, GroupKey};

use self::end_lease::{Waits, end_lease};
use self::spare_ackers::{ATTACH_TIMEOUT, Attachment, SURVEY_TIMEOUT};
use self::survey::survey;
use super::latest_probes::LatestProbes;
use super::steps::Steps;
use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};

/// How long a step may stay in flight before it is reported as the reason that the claim waits.
const STEP_SETTLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often in-flight steps are checked.
const STEP_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long replica convergence pauses once the checks have passed. Covers a step in flight and the checks after it.
const CONVERGENCE_PAUSE: Duration = Duration::from_secs(20);
/// How long a spare acknowledger stays with the target of a run that does not get the claim. Covers a round of checks.
const SPARE_RETURN_DELAY: Duration = Duration::from_secs(5);

/// Executes the topology manager's commands.
pub struct TopologyManager<P: Ports, B, K> {
    ctx: StepContext<P>,
    bus: B,
    sidecars: K,
    steps: Steps,
    waits: Waits,
}

impl<P: Ports, B: Bus, K: Sidecars> TopologyManager<P, B, K> {
    /// Creates the command handler. A reported primary loss is verified against `latest_probes`, this process's own
    /// view of the primaries.
    pub fn new(ctx: StepContext<P>, bus: B, sidecars: K, steps: Steps, latest_probes: LatestProbes) -> Self {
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
            let (fact, group) = grant::probe_grant(&self.ctx, &self.bus, &self.sidecars, &given, cancel).await?;
            let Some(waiting) = wait_for_steps(&self.ctx.clock, &self.steps, &given.about.group).await else {
                match self.attach_spare_ackers(&given, &group, &fact, cancel).await {
                    Ok(true) => continue,
                    Ok(false) => return Ok(fact),
                    Err(refused) => return Ok(Fact::Refused(refused)),
                }
            };
            if reported.as_ref() != Some(&waiting) {
                if let Err(error) = self.bus.report_fact(&given.about, Fact::Waiting(waiting.clone())).await {
                    tracing::debug!(%error, "could not report the wait reason");
                }
                reported = Some(waiting);
            }
        }
    }

    /// Makes one attempt for each run. Returns whether the checks must be repeated.
    async fn attach_spare_ackers(
        &self,
        given: &ReceivedCommand<ProbeGrant>,
        group: &Group,
        fact: &Fact,
        cancel: &CancelFlag,
    ) -> Result<bool, fact::Refused> {
        let (ctx, key, run) = (&self.ctx, &given.about.group, given.about.run_id);
        let Fact::Granted(granted) = fact else { return Ok(false) };
        let has_time = given.command.deadline.since(ctx.clock.now()) > ADMISSION_TIMEOUT / 2;
        if !has_time || !may_have_spares(group, &given.command.target) {
            return Ok(false);
        }
        // The repeated checks refuse a command that was replaced, and its successor makes the attempt.
        if cancel.is_set() {
            return Ok(!cancel.is_shutting_down());
        }
        let has_tried = ctx
            .admissions
            .with_state(run, |seen| std::mem::replace(&mut seen.has_tried_spares, true));
        if has_tried {
            return Ok(false);
        }
        let Some(target) = group.site(&given.command.target) else {
            return Ok(false);
        };
        let pause = |time| self.steps.pause_convergence(key, ctx.clock.monotonic() + time);
        pause(ATTACH_TIMEOUT + SURVEY_TIMEOUT);
        let attachment = Attachment {
            ctx,
            group,
            run,
            target,
            granted,
            cancel,
        };
        if Box::pin(attachment.run()).await {
            pause(SPARE_RETURN_DELAY);
            return Ok(true);
        }
        let refusal = Box::pin(attachment.find_refusal()).await;
        pause(Duration::ZERO);
        refusal.map_or(Ok(true), Err)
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

impl<P: Ports, B: Bus, K: Sidecars> CommandHandler for TopologyManager<P, B, K> {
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
