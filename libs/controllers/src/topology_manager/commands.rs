//! What the topology manager does on command: the claim's probes and an emergency's looks.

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
use crate::common::commands::Work;
use crate::common::step_context::{CancelFlag, GivenCommand, Refused, StepContext};

/// How long a step may be on its way before the claim is said to wait for it.
const MOMENT: Duration = Duration::from_millis(500);
/// How often that is looked at.
const LOOK: Duration = Duration::from_millis(5);
/// How long the followers' convergence rests once the probes have passed: for a step that is on its way, and for the probes after it.
const REST: Duration = Duration::from_secs(20);

/// What the topology manager does with its commands.
pub struct TopologyManager<D: Database, S: GroupStore, C: Clock, B, K> {
    ctx: StepContext<D, S, C>,
    bus: B,
    sidecars: K,
    steps: Steps,
    waits: Waits,
}

impl<D: Database, S: GroupStore, C: Clock, B: Bus, K: Sidecars> TopologyManager<D, S, C, B, K> {
    /// `latest_probes` are what this process sees of the primaries: a loss is held against them.
    pub fn new(
        ctx: StepContext<D, S, C>,
        (bus, sidecars): (B, K),
        (steps, latest_probes): (Steps, LatestProbes),
    ) -> Self {
        Self {
            ctx,
            bus,
            sidecars,
            steps,
            waits: Waits::beside(latest_probes),
        }
    }

    /// Probes until the claim can be granted and no step of ours is on its way to a site (PF-CLM-09, PF-ADM-12).
    async fn probe(&self, given: GivenCommand<ProbeGrant>, cancel: &CancelFlag) -> Result<Fact, Refused> {
        let mut told = None;
        loop {
            let fact = grant::probe_grant(&self.ctx, (&self.bus, &self.sidecars), &given, cancel).await?;
            let Some(waiting) = settled(&self.ctx.clock, &self.steps, &given.about.group).await else {
                return Ok(fact);
            };
            if told.as_ref() != Some(&waiting) {
                if let Err(error) = self.bus.tell(&given.about, Fact::Waiting(waiting.clone())).await {
                    tracing::debug!(%error, "the wait was not told");
                }
                told = Some(waiting);
            }
        }
    }
}

/// What is still in flight after a moment: most steps are looks of a few milliseconds, and no reason to tell of a wait.
async fn settled<C: Clock>(clock: &C, steps: &Steps, group: &GroupKey) -> Option<Waiting> {
    steps.waiting(group)?;
    let now = clock.monotonic();
    steps.rest(group, now + REST);
    let end = now + MOMENT;
    loop {
        let waiting = steps.waiting(group)?;
        if clock.monotonic() >= end {
            return Some(waiting);
        }
        clock.sleep(LOOK).await;
    }
}

impl<D: Database, S: GroupStore, C: Clock, B: Bus, K: Sidecars> Work for TopologyManager<D, S, C, B, K> {
    const COMMANDS: &'static [&'static str] = &["probe-grant", "end-lease", "survey-candidates"];

    async fn carry_out(&self, given: GivenCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.open();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::ProbeGrant(command) = command {
            self.probe(given.with(command), &cancel).await
        } else if let Command::EndLease(command) = command {
            let (ports, given) = ((&self.bus, &self.sidecars), given.with(command));
            end_lease(&self.ctx, ports, &self.waits, &given, &cancel).await
        } else if let Command::SurveyCandidates(command) = command {
            survey(&self.ctx, &self.sidecars, &given.with(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    async fn warm(&self, group: &GroupKey) {
        self.ctx.warm(group).await;
    }
}
