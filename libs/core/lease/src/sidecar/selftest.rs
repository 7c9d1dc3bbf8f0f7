//! The self-test checks whether the site could be made primary. It exercises the lease path as far as possible without
//! holding the lease.

use std::time::Duration;

use bloodraven_types::MonotonicTime;

use super::messages::{DryRunError, ServerProbeError};
use crate::{FenceCause, GuardTimeout, Holder, ServerState};

/// The interval between dry-run writes of the lease after one has succeeded.
pub(super) const DRY_RUN_INTERVAL: Duration = Duration::from_secs(30);
/// The interval between dry-run writes of the lease after one has failed.
pub(super) const DRY_RUN_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The results of the self-test.
#[derive(Clone, Debug, Default)]
pub(super) struct SelfTest {
    /// The result of the last dry-run write, or `None` before the first one.
    pub(super) dry_run_result: Option<Result<(), DryRunError>>,
    /// The privileges that the account lacks, or `None` before the first check.
    pub(super) missing_privileges: Option<Vec<&'static str>>,
    /// Whether the guard's lock was held at the last attempt.
    pub(super) guard_held: bool,
    /// Why the latest probe of the server failed.
    pub(super) failed_probe: Option<ServerProbeError>,
    /// Whether the server was writable when first seen after a restart, which means that it does not start read-only.
    pub(super) boots_writable: bool,
}

impl SelfTest {
    /// Lists all problems. Empty if the site can be made primary.
    pub(super) fn problems(&self, holder: Option<&Holder>, now: MonotonicTime) -> Vec<String> {
        let mut problems = Vec::new();
        let Some(holder) = holder else {
            problems.push(
                "the sidecar has not read its group from the API server yet; if this lasts, check its log".to_owned(),
            );
            return problems;
        };
        match &self.dry_run_result {
            None => problems.push(
                "the sidecar is still checking that it may write to the API server; wait a few seconds".to_owned(),
            ),
            Some(Err(error)) => problems.push(error.to_string()),
            Some(Ok(())) => {}
        }
        match &self.missing_privileges {
            None => problems.push("the sidecar has not checked its MySQL privileges yet".to_owned()),
            Some(missing) if !missing.is_empty() => {
                problems.push(format!("the sidecar's MySQL account lacks {}", missing.join(" and ")));
            }
            Some(_) => {}
        }
        if self.boots_writable {
            problems.push(
                "the server was writable right after it started; it must boot with super_read_only=ON".to_owned(),
            );
        }
        if let Some(since) = holder.requests_failing_since() {
            problems.push(format!(
                "the sidecar's requests to the API server have been failing for {:?}",
                now.since(since)
            ));
        }
        match (holder.server_state(), holder.guard_timeout(now)) {
            (ServerState::Unknown | ServerState::Exited { .. }, _) => problems.push(self.describe_probe_failure()),
            // Fencing of an unreachable server continues until the server is back.
            (ServerState::Fencing(_), _) if self.failed_probe.is_some() => problems.push(self.describe_probe_failure()),
            (ServerState::Fencing(fencing), _) => {
                problems.push(format!(
                    "the server is being fenced: {}",
                    describe_fence_cause(&fencing.cause)
                ));
            }
            (ServerState::ReadOnly { .. } | ServerState::Writable { .. }, GuardTimeout::Seconds(_))
                if !self.guard_held =>
            {
                problems.push("the sidecar has no session that holds the guard's lock, so the server would take it for dead and stop accepting writes".to_owned());
            }
            (
                ServerState::ReadOnly { .. } | ServerState::Writable { .. },
                GuardTimeout::Seconds(_) | GuardTimeout::Unchanged,
            ) => {}
        }
        problems
    }

    /// Reports a rejection with the server's own error text, so that an administrator can fix the account.
    fn describe_probe_failure(&self) -> String {
        match &self.failed_probe {
            Some(ServerProbeError::Refused(refusal)) => refusal.clone(),
            Some(ServerProbeError::Exited | ServerProbeError::Unresponsive) | None => {
                "the sidecar's MySQL server is not responding".to_owned()
            }
        }
    }
}

fn describe_fence_cause(cause: &FenceCause) -> &'static str {
    match cause {
        FenceCause::DeadlinePassed => "its write lease was not renewed in time",
        FenceCause::NotOurs { .. } => "it does not hold the write lease",
        FenceCause::NoCandidate => "its site is not a PrimaryCandidate, or its group is a standby",
    }
}
