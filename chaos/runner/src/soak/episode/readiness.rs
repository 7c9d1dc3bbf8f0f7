//! Checks that a group which claims to be ready for a failover survives the loss of its primary.

use std::time::{Duration, Instant};

use super::Episode;
use crate::soak::oracle::Oracle;
use crate::soak::step::{Action, Role, Step};

/// How long `FailoverReady` may take to follow a step: k8s/docs/6-reference/health.md.
const UPDATE_ALLOWANCE: Duration = Duration::from_secs(10);
const SIDECAR_UPDATE_ALLOWANCE: Duration = Duration::from_secs(25);
const ACCOUNT_UPDATE_ALLOWANCE: Duration = Duration::from_secs(40);
/// How long the condition must have been true.
const STEADY_PERIOD: Duration = Duration::from_secs(2);

const fn update_allowance(action: Action) -> Duration {
    if matches!(action, Action::KillSidecar | Action::FreezeSidecar) {
        SIDECAR_UPDATE_ALLOWANCE
    } else if matches!(action, Action::LockReplicationAccount) {
        ACCOUNT_UPDATE_ALLOWANCE
    } else {
        UPDATE_ALLOWANCE
    }
}

impl Episode<'_> {
    /// Before a step: whether the step kills the primary of a group that is steadily ready. Some episodes wait for the
    /// condition to settle. The others keep their faults in quick succession.
    pub(super) async fn is_failover_promised(&mut self, step: Step, is_alone: bool) -> anyhow::Result<bool> {
        if (step.action, step.role) != (Action::KillServer, Role::Primary) {
            return Ok(false);
        }
        let allowances = self.active.iter().map(|active| update_allowance(active.step.action));
        let allowance = allowances.max().unwrap_or(UPDATE_ALLOWANCE);
        if self.waits_for_readiness && is_alone {
            self.wait(allowance.saturating_sub(self.last_disturbance.elapsed()))
                .await?;
        }
        let since = self.bed.group.failover_ready_since();
        Ok(self.last_disturbance.elapsed() >= allowance && since.is_some_and(|since| since.elapsed() >= STEADY_PERIOD))
    }

    /// Whether a promise was made, and nothing but the kill has happened since.
    pub(super) fn has_open_promise(&self) -> bool {
        self.promised_at == Some(self.last_disturbance)
    }

    pub(super) fn check_promise(&mut self, last_commit: Instant) {
        if !self.has_open_promise() {
            return;
        }
        let (waited, limit) = (self.last_disturbance.elapsed(), self.outage_limit());
        // The reply to a commit from before the kill may arrive just after it.
        if last_commit > self.last_disturbance + super::POLL_INTERVAL {
            self.log("FailoverReady was true, and writes have resumed");
        } else if waited > limit {
            let evidence = format!(
                "no commit for {limit:?} after a ready group lost its primary; status: {}",
                self.status_line()
            );
            self.record(Err(Oracle::ReadyMeansFailover.violation(evidence)));
        } else {
            return;
        }
        self.promised_at = None;
    }
}
