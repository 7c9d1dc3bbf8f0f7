//! Waits for the target to apply exactly the fenced set, while monitoring the source.

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Bus, Clock, DatabaseError, DatabaseSession, GroupStore, Ports, ServerAddress};
use bloodraven_types::command::AwaitCatchUp;
use bloodraven_types::fact::{CaughtUp, Fact, Lagging, StepFailed};
use bloodraven_types::text::counted;
use bloodraven_types::{Reason, SiteName};

use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};

/// The longest single wait on the server. The source and the deadline are checked between waits.
const MAX_WAIT_PER_POLL: Duration = Duration::from_secs(1);
/// Delay before polling again after a server did not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

struct CatchUp<'a, P: Ports, B: Bus> {
    ctx: &'a StepContext<P>,
    bus: &'a B,
    given: &'a ReceivedCommand<AwaitCatchUp>,
    fenced: GtidSet,
    source: ServerAddress,
    target: ServerAddress,
    source_loss: LossWindow,
    target_loss: LossWindow,
    /// Whether an idle session to the target needs no ping. A process that has watched the run pinged it in admission.
    is_target_warm: bool,
}

/// Waits until the target has executed exactly the fenced set (PF-LAG-01 to PF-LAG-03, PF-LOS-01, PF-LOS-02).
///
/// # Errors
/// [`Refused`] if the record no longer requests the catch-up.
pub async fn await_catch_up<P: Ports, B: Bus>(
    ctx: &StepContext<P>,
    bus: &B,
    given: &ReceivedCommand<AwaitCatchUp>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let command = &given.command;
    let Ok(fenced) = command.gtid_set.parse::<GtidSet>() else {
        return Ok(failed(
            Reason::InvalidGTID,
            format!("cannot parse the fenced GTID set: {:?}", command.gtid_set),
        ));
    };
    let group = ctx.store.get(&given.about.group).await.map_err(Refused::GroupDeleted)?;
    claim::check_live(&group, &given.about, None, ctx.clock.now())?;
    let address = |site: &SiteName| group.site(site).map(|site| ServerAddress::administrative(&group, site));
    let (Some(source), Some(target)) = (address(&command.source), address(&command.target)) else {
        return Ok(failed(
            Reason::UnknownSite,
            "the source or the target is not in spec.sites".to_owned(),
        ));
    };
    let mut catch_up = CatchUp {
        ctx,
        bus,
        given,
        fenced,
        source,
        target,
        source_loss: LossWindow::default(),
        target_loss: LossWindow::default(),
        is_target_warm: given.first_hand,
    };
    loop {
        if let Some(fact) = catch_up.poll().await {
            return Ok(fact);
        }
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
    }
}

impl<P: Ports, B: Bus> CatchUp<'_, P, B> {
    /// One iteration: waits on the target, checks its GTID set, then probes the source.
    async fn poll(&mut self) -> Option<Fact> {
        let began = self.ctx.clock.monotonic();
        let judged = self.poll_target().await;
        match judged {
            // Wait for an unresponsive source here, where its loss window is already running. The gate would start a
            // new window, and cannot promote without a response from the source (PF-LOS-01).
            Ok(Some(Fact::CaughtUp(_))) if !self.source_loss.is_responding() && !self.is_past_deadline() => {
                self.target_loss.record_response();
                self.ctx.clock.sleep(RETRY_INTERVAL).await;
            }
            Ok(Some(fact)) => return Some(fact),
            Ok(None) => self.target_loss.record_response(),
            Err(error) => {
                // Any error counts as no response: a server that refuses to report its identity and GTID set provides
                // no evidence either (PF-LAG-03).
                if self.target_loss.record_no_response(began, self.ctx.clock.monotonic()) {
                    return Some(failed(Reason::TargetLost, error.to_string()));
                }
                tracing::warn!(run = %self.given.about.run_id, %error, "target not responding during catch-up");
                self.ctx.clock.sleep(RETRY_INTERVAL).await;
            }
        }
        if let Some(fact) = self.check_source_fence().await {
            return Some(fact);
        }
        if !self.is_past_deadline() {
            return None;
        }
        let deadline = self.given.command.deadline;
        let detail = format!(
            "\"{}\" did not apply the fenced GTID set by {deadline}{}",
            self.given.command.target,
            self.describe_stopped_applier().await
        );
        Some(failed(Reason::LagTimeout, detail))
    }

    fn is_past_deadline(&self) -> bool {
        self.ctx.clock.now() >= self.given.command.deadline
    }

    /// A suffix for the timeout message if the target is not applying at all, so that a longer wait would not have
    /// helped (report B32).
    async fn describe_stopped_applier(&self) -> String {
        let Ok(mut session) = self.ctx.sessions.take_verified(&self.target).await else {
            return String::new();
        };
        let Ok(target) = session.observe().await else {
            return String::new();
        };
        self.ctx.sessions.put(session);
        match target.channels.first() {
            None => "; it has no replication channel (ApplierStopped)".to_owned(),
            Some(channel) if !channel.sql_running => {
                let error = channel.sql_error.as_ref().map(|error| format!(": {error}"));
                format!(
                    "; its applier is not running (ApplierStopped){}",
                    error.unwrap_or_default()
                )
            }
            Some(_) => String::new(),
        }
    }

    async fn poll_target(&mut self) -> Result<Option<Fact>, DatabaseError> {
        let left = self.given.command.deadline.since(self.ctx.clock.now());
        let mut session = if std::mem::take(&mut self.is_target_warm) {
            self.ctx.sessions.take(&self.target).await?
        } else {
            self.ctx.sessions.take_verified(&self.target).await?
        };
        let slice = left.min(MAX_WAIT_PER_POLL).max(Duration::from_millis(1));
        let wanted = &self.given.command.gtid_set;
        let (target_server_uuid, gtid_executed) = session.wait_and_read_gtid_executed(wanted, slice).await?;
        self.ctx.sessions.put(session);
        self.is_target_warm = true;
        let Ok(executed) = gtid_executed.parse::<GtidSet>() else {
            let detail = format!("cannot parse the target's GTID set: {gtid_executed:?}");
            return Ok(Some(failed(Reason::InvalidGTID, detail)));
        };
        let extra = executed.subtract(&self.fenced);
        if !extra.is_empty() {
            let detail = format!(
                "\"{}\" has {} outside the fenced GTID set: {extra}",
                self.given.command.target,
                counted(extra.count(), "transaction")
            );
            return Ok(Some(failed(Reason::DivergentTarget, detail)));
        }
        if executed.contains(&self.fenced) {
            return Ok(Some(Fact::CaughtUp(CaughtUp {
                target_server_uuid,
                gtid_executed,
            })));
        }
        let missing = self.fenced.subtract(&executed).count();
        let lagging = Lagging {
            missing_transactions: u64::try_from(missing).unwrap_or(u64::MAX),
        };
        if let Err(error) = self.bus.report_fact(&self.given.about, Fact::Lagging(lagging)).await {
            tracing::debug!(%error, "cannot report catch-up progress");
        }
        Ok(None)
    }

    /// Verifies that the fence is still in place. The wait fails if the source is writable again or unresponsive for
    /// too long.
    async fn check_source_fence(&mut self) -> Option<Fact> {
        let began = self.ctx.clock.monotonic();
        let mut session = match self.ctx.sessions.take_verified(&self.source).await {
            Ok(session) => session,
            Err(error) => return self.handle_source_error(&error, began),
        };
        match session.observe().await {
            Ok(source) => {
                self.source_loss.record_response();
                self.ctx.sessions.put(session);
                let same = source.server_uuid == self.given.command.source_server_uuid;
                if same && source.is_fenced() {
                    return None;
                }
                let detail = if same {
                    "the source is no longer read-only"
                } else {
                    "the source's server_uuid changed"
                };
                Some(failed(Reason::SourceUnfenced, detail.to_owned()))
            }
            Err(error) => self.handle_source_error(&error, began),
        }
    }

    fn handle_source_error(&mut self, error: &DatabaseError, began: Duration) -> Option<Fact> {
        let over = self.source_loss.record_error(error, began, self.ctx.clock.monotonic());
        over.then(|| failed(Reason::SourceLost, error.to_string()))
    }
}

fn failed(reason: Reason, detail: String) -> Fact {
    Fact::CatchUpFailed(StepFailed {
        reason,
        detail,
        sent: false,
    })
}
