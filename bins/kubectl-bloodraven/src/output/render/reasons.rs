//! The meaning of each reason and phase, and the recommended action.

use bloodraven_types::enums::{DeferReason, EmergencyPhase, EmergencyWaitReason, Phase, Reason, WaitReason};

/// The meaning of a reason or phase, and the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Explanation {
    /// The cause, printed as `Why`.
    pub(crate) why: &'static str,
    /// The recommended action, printed as `Next`.
    pub(crate) next: &'static str,
}

const fn explanation(why: &'static str, next: &'static str) -> Explanation {
    Explanation { why, next }
}

/// Explains why a request is waiting in admission.
pub(crate) const fn explain_wait(reason: WaitReason) -> Explanation {
    match reason {
        WaitReason::ManagerAbsent => explanation(
            "no topology manager is responding for this group",
            "start bloodraven-topology-manager and check that it can reach the bus",
        ),
        WaitReason::ManagerNotReady => explanation(
            "the topology manager has not probed every site yet",
            "wait a few seconds; if this persists, check the topology manager's log",
        ),
        WaitReason::ExecutorAbsent => explanation(
            "a controller that the run needs is not responding, so the run could not complete after fencing the source",
            "start the controller named under Detail and check that it can reach the bus",
        ),
        WaitReason::ManagerRetiring => explanation(
            "the topology manager is being replaced",
            "wait for the new one to start",
        ),
        WaitReason::PredecessorBusy => explanation(
            "the previous topology manager is still changing the sites",
            "wait for its current step to complete",
        ),
        WaitReason::AuthorityUnsettled => explanation(
            "there is no single writable primary: a failover is in progress, or zero or several sites accept writes",
            "check the sites with kubectl bloodraven status; exactly one PrimaryCandidate must be writable",
        ),
        WaitReason::PeerUnreadable => explanation(
            "a site that must be confirmed read-only is unreachable and might be writable",
            "bring the site back online; if it stays down, pause it with kubectl bloodraven pause, and the failover proceeds without it",
        ),
        WaitReason::TargetNotReady => explanation(
            "the target is not a healthy replica of the source, or its sidecar is not ready",
            "fix the problem under Detail; the target needs a running sidecar and must replicate from the source \
             without errors or SOURCE_DELAY",
        ),
        WaitReason::TargetLagging => explanation(
            "the target is lagging behind the source; writes would be down until it caught up",
            "wait for it to catch up, or raise spec.plannedFailover.maxLagAtFence to allow a longer write outage",
        ),
        WaitReason::FenceWouldBlock => explanation(
            "long-running locks or writes would block the fence",
            "kill or wait for the listed sessions, backups and XA transactions (--dry-run lists them), or use promote \
             --end-blockers to let the fence kill its blockers",
        ),
        WaitReason::PreflightFailed => explanation(
            "a preflight check of the servers or their accounts failed",
            "fix the problem under Detail; --dry-run lists all problems",
        ),
        WaitReason::PromotionInFlight => explanation("an emergency failover is in progress", "wait for it to complete"),
        WaitReason::UpdateInFlight => explanation("an ordered update is in progress", "wait for it to complete"),
        WaitReason::RestoreInFlight => explanation("a restore is in progress", "wait for it to complete"),
        WaitReason::BootstrapInFlight => explanation("a bootstrap is in progress", "wait for it to complete"),
        WaitReason::RecoveryInFlight => explanation(
            "a recovery or convergence step is running on the sites",
            "wait; each step has a timeout",
        ),
        WaitReason::KeyringRotation => explanation(
            "a keyring rotation of the target is being admitted",
            "wait for it to complete",
        ),
        WaitReason::DragonflyUpgradeInFlight => {
            explanation("a cache upgrade is in progress", "wait for it to complete")
        }
        WaitReason::ClaimHeld => explanation(
            "another run holds the claim",
            "wait for that run to complete; kubectl bloodraven status shows it",
        ),
        WaitReason::StatusUnsettled => explanation(
            "the result of a status write is not known yet",
            "wait; this resolves automatically",
        ),
    }
}

/// Explains why a request is deferred.
pub(crate) const fn explain_deferral(reason: DeferReason) -> Explanation {
    match reason {
        DeferReason::CooldownActive => explanation(
            "the last failover was less than spec.failoverCooldown ago",
            "wait for the automatic retry, or remove the annotation to cancel the request",
        ),
        DeferReason::DeploymentHold => explanation(
            "a deployment hold is in effect",
            "wait for the deployment to complete, or release the hold as its owner; remove the annotation to cancel \
             the request",
        ),
    }
}

/// Explains why a request was refused or a run failed.
pub(crate) const fn explain_reason(reason: Reason) -> Explanation {
    match reason {
        Reason::InvalidAnnotation => explanation(
            "the annotation value cannot be parsed",
            "use the format <site>[:maxLagWait=<duration>][:expect=<site>]",
        ),
        Reason::UnknownSite => explanation("the site is not in spec.sites", "choose a site from spec.sites"),
        Reason::TargetNotPromotable => explanation(
            "only PrimaryCandidate sites can be promoted",
            "choose a PrimaryCandidate",
        ),
        Reason::AlreadyActive => explanation("the target is already the primary", "no action needed"),
        Reason::TargetUnhealthy => explanation(
            "the target is not a healthy read-only replica, or its cache cannot take over",
            "fix the problem in the message or reclone the target, then retry",
        ),
        Reason::KeyringRotation => explanation("the target's keyring is being rotated", "retry after the rotation"),
        Reason::CooldownActive => explanation(
            "the last failover was less than spec.failoverCooldown ago",
            "retry after the cooldown, or set onCooldown: Defer",
        ),
        Reason::ConcurrentOperation => explanation(
            "an ordered update, a restore or a deployment hold is in progress",
            "retry after it completes",
        ),
        Reason::InvalidFailoverState => explanation(
            "the stored record of the last failover cannot be parsed",
            "fix status.lastFailover or its annotations",
        ),
        Reason::Canceled => explanation(
            "the request was canceled while it was waiting",
            "request the failover again if you still need it",
        ),
        Reason::UnexpectedActiveSite => explanation(
            "the active site does not match expect=",
            "check the group's status, then retry with the current active site",
        ),
        Reason::DivergentTarget => explanation(
            "the target has errant transactions that the source does not have",
            "reclone the target, or apply those transactions on the primary",
        ),
        Reason::ManualRecoveryPending => explanation(
            "an automation hold is in effect",
            "repair the sites and acknowledge the hold first",
        ),
        Reason::AdmissionTimeout => explanation(
            "the claim was not granted within two minutes",
            "fix the cause of the last wait reason, then retry",
        ),
        Reason::AuthorityChanged => explanation(
            "control of the source changed during the run",
            "check which site is writable, then retry",
        ),
        Reason::LegacyRunRefused => explanation(
            "the status contains a run record that this version did not write",
            "check which site is writable, remove the record from the status, then retry",
        ),
        Reason::FenceFailed => explanation(
            "the source could not be fenced and confirmed read-only within 30 seconds",
            "see Detail for the blocker; --dry-run lists blockers in advance",
        ),
        Reason::SourceLost => explanation(
            "the source did not respond for ten seconds",
            "check the source; emergency failover handles a lost primary",
        ),
        Reason::SourceUnfenced => explanation(
            "the source lost its fence before the promotion, for example in a restart",
            "check the source, then retry",
        ),
        Reason::TargetLost => explanation(
            "the target did not respond for ten seconds",
            "check the target, then retry",
        ),
        Reason::ForeignWritable => explanation(
            "another site was found writable",
            "fence that site first, then find out who made it writable",
        ),
        Reason::PeerUnreadable => explanation(
            "a site that must be confirmed read-only did not respond at the promotion gate",
            "bring the site back online, then retry",
        ),
        Reason::LagTimeout => explanation(
            "the target did not catch up with the fenced source within maxLagWait",
            "check why the target is lagging and whether its applier has stopped, then retry",
        ),
        Reason::InvalidGTID => explanation(
            "a GTID set cannot be parsed, so the sites cannot be compared",
            "report a bug and include the GTID set",
        ),
        Reason::DragonflySyncTimeout => explanation(
            "the target cache did not reach the source cache's offset in time",
            "check the caches, or set onSyncTimeout to proceed without them",
        ),
        Reason::DragonflyPromotionFailed => {
            explanation("the cache takeover was not confirmed", "check the role of each cache")
        }
        Reason::TargetChanged => explanation(
            "the target's identity or state differs from the one that the run recorded",
            "find out who replaced or changed the target, then retry",
        ),
        Reason::PromotionAborted => explanation(
            "the promotion statements failed repeatedly before changing anything",
            "fix the error under Detail, then retry",
        ),
        Reason::PromotionUnconfirmed => explanation(
            "the promotion may have taken effect but could not be confirmed",
            "check whether the target is writable",
        ),
        Reason::ManagerUnavailable => explanation(
            "no topology manager was running for five minutes",
            "start the topology manager, then check which site is writable",
        ),
        Reason::StatusStalled => explanation(
            "status writes failed for two minutes",
            "fix the RBAC permissions or the webhook that rejects the writes",
        ),
        Reason::ExecuteFailed => explanation(
            "the promotion was executed and failed for an unknown reason",
            "compare the GTID sets of the sites manually",
        ),
        Reason::InternalError => explanation(
            "the run's records are inconsistent",
            "report a bug and include the group object",
        ),
    }
}

/// Explains the current phase of a planned failover.
pub(crate) const fn explain_phase(phase: Phase) -> Explanation {
    match phase {
        Phase::Admitting => explanation(
            "the admission checks are running",
            "wait; admission takes milliseconds, or is refused within two minutes",
        ),
        Phase::Deferred => explanation("the request is deferred", "wait for the automatic retry"),
        Phase::Fencing => explanation("the source is being made read-only", "wait up to 30 seconds"),
        Phase::Draining => explanation(
            "application sessions on the source are being killed",
            "wait up to drainTimeout",
        ),
        Phase::WaitingForLag => explanation("the target is catching up with the source", "wait up to maxLagWait"),
        Phase::WaitingForDragonflySync => explanation("the target cache is catching up", "wait up to maxSyncWait"),
        Phase::PromotingDragonfly => explanation("the target cache is taking over", "wait; the takeover has a timeout"),
        Phase::Promoting => explanation(
            "the target is being rechecked and made writable",
            "wait up to two minutes",
        ),
        Phase::Publishing => explanation(
            "the target is the primary; labels, DNS and the status are being updated",
            "no action needed",
        ),
        Phase::RollingBack => explanation(
            "the run is rolling back and making the source writable again",
            "wait up to 30 seconds",
        ),
        Phase::Succeeded | Phase::Failed => explanation("the run has finished", "no action needed"),
    }
}

/// Explains why an emergency failover is waiting.
pub(crate) const fn explain_emergency_wait(reason: EmergencyWaitReason) -> Explanation {
    match reason {
        EmergencyWaitReason::AutomationHeld => explanation(
            "the primary is lost, and an automation hold prevents the failover",
            "repair the sites and acknowledge the hold; the failover then resumes immediately",
        ),
        EmergencyWaitReason::PlannedFailoverInProgress => explanation(
            "a planned failover is in progress and must finish first",
            "wait; each of its phases has a timeout",
        ),
        EmergencyWaitReason::ClaimHeld => explanation(
            "another operation, such as a rollout or a restore, has locked the group (the claim)",
            "wait for it to complete or expire; if its owner is gone, use kubectl bloodraven release",
        ),
        EmergencyWaitReason::CooldownActive => explanation(
            "the last failover was less than spec.failoverCooldown ago, and the old primary is not confirmed stopped",
            "wait for the cooldown, or bring the primary back online",
        ),
        EmergencyWaitReason::InvalidFailoverState => explanation(
            "the stored record of the last failover cannot be parsed",
            "fix status.lastFailover or its annotations",
        ),
        EmergencyWaitReason::LeaseUnreachable => explanation(
            "the old primary's write lease cannot be read or revoked",
            "check that the API server is reachable and that the controllers have RBAC permissions on Leases",
        ),
        EmergencyWaitReason::LeaseNotEnded => explanation(
            "the old primary may accept writes until its lease expires",
            "wait up to spec.sidecar.leaseTimeout",
        ),
        EmergencyWaitReason::NoCandidate => explanation(
            "no PrimaryCandidate can be promoted; Detail gives the reason for each",
            "repair one of the candidates",
        ),
        EmergencyWaitReason::ConsentMissing => explanation(
            "the old primary may still accept writes, until the sidecar of a replica confirms that it has stopped vouching for it",
            "start the pod or the sidecar that Detail names, and check that the controllers can reach its port",
        ),
        EmergencyWaitReason::IncomparableCandidates => explanation(
            "every candidate lacks transactions or may have incomplete data, so any choice may lose writes",
            "bring the former primary back online, or choose the site whose data to keep",
        ),
        EmergencyWaitReason::SiteWritable => explanation(
            "a site is writable, so promoting another would cause a split brain",
            "check whether that site should be the primary; if not, fence it",
        ),
        EmergencyWaitReason::RelayNotApplied => explanation(
            "the best candidate has received transactions that it cannot apply; they would be lost",
            "fix the applier error under Detail, or accept the loss by choosing another site",
        ),
        EmergencyWaitReason::AckersSilent => explanation(
            "a site that is down may have the only copy of acknowledged writes, or is needed to acknowledge new ones",
            "bring one of the listed sites back online, or run the command under Detail",
        ),
        EmergencyWaitReason::InvalidGTID => explanation(
            "a candidate's GTID set cannot be parsed, so its transactions are unknown",
            "report a bug and include the GTID set",
        ),
        EmergencyWaitReason::TargetChanged => explanation(
            "the chosen site has changed since it was last probed",
            "wait; the sites are probed again",
        ),
        EmergencyWaitReason::TargetUnreachable => explanation(
            "the chosen site has stopped responding",
            "wait; the sites are probed again",
        ),
        EmergencyWaitReason::LeaseNotGranted => explanation(
            "the write lease could not be granted to the chosen site",
            "wait for the automatic retry; check that the API server accepts writes",
        ),
        EmergencyWaitReason::PromotionUnconfirmed => explanation(
            "the chosen site did not confirm its promotion and may or may not be writable",
            "wait for the automatic retry; no other site is promoted in the meantime",
        ),
    }
}

/// Explains the current phase of an emergency failover that is not blocked.
pub(crate) const fn explain_emergency_phase(phase: EmergencyPhase) -> Explanation {
    match phase {
        EmergencyPhase::Detected => explanation("the primary is lost", "wait; the claim is about to be acquired"),
        EmergencyPhase::Revoking => explanation(
            "the old primary's write lease is being revoked",
            "wait; this takes milliseconds",
        ),
        EmergencyPhase::WaitingForLease => explanation(
            "the old primary is not yet confirmed stopped",
            "wait up to spec.sidecar.leaseTimeout",
        ),
        EmergencyPhase::Surveying => explanation(
            "the most up-to-date candidate is being selected",
            "wait up to one second",
        ),
        EmergencyPhase::DrainingRelay => explanation(
            "the chosen site is applying its relay log",
            "wait; the duration depends on its replication lag",
        ),
        EmergencyPhase::Promoting => explanation(
            "the chosen site is being made writable",
            "wait; this takes milliseconds",
        ),
        EmergencyPhase::Publishing => explanation(
            "writes have resumed; labels and DNS are being updated",
            "no action needed",
        ),
        EmergencyPhase::Ended => explanation("the emergency failover has finished", "no action needed"),
    }
}
