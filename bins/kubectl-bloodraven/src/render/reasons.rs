//! What each reason and each phase means in words, and what to do about it.

use bloodraven_types::words::{DeferReason, EmergencyPhase, EmergencyWaitReason, Phase, Reason, WaitReason};

/// What a reason means and what to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Explanation {
    /// What it means.
    pub(crate) why: &'static str,
    /// What to do.
    pub(crate) next: &'static str,
}

const fn says(why: &'static str, next: &'static str) -> Explanation {
    Explanation { why, next }
}

/// What a request waits for in admission.
pub(crate) const fn of_wait(reason: WaitReason) -> Explanation {
    match reason {
        WaitReason::ManagerAbsent => says(
            "no topology manager answers for the group",
            "start bloodraven-topology-manager, and see that it reaches the bus",
        ),
        WaitReason::ManagerNotReady => says(
            "the topology manager has not looked at every site yet",
            "wait a few seconds; then read its log",
        ),
        WaitReason::ExecutorAbsent => says(
            "a binary that the run needs gives no sign of life, so its source would be fenced for nothing",
            "the detail names it: start it, and see that it reaches the bus",
        ),
        WaitReason::ManagerRetiring => says("the topology manager is being replaced", "wait: its successor answers"),
        WaitReason::PredecessorBusy => says(
            "a replaced topology manager still changes the sites",
            "wait until its step has ended",
        ),
        WaitReason::AuthorityUnsettled => says(
            "no unique writable primary is settled: a failover is in flight, or no site or more than one takes writes",
            "kubectl bloodraven status shows each site; exactly one PrimaryCandidate must be writable",
        ),
        WaitReason::PeerUnreadable => says(
            "a site that must answer read-only does not answer, so that it may be writable",
            "bring the site back; a planned failover never goes on without it",
        ),
        WaitReason::TargetNotReady => says(
            "the target is no healthy replica of the source, or its sidecar is not ready",
            "mend what the detail names: its sidecar has to run, and its replication to follow the source without an error or a SOURCE_DELAY",
        ),
        WaitReason::TargetLagging => says(
            "the target has not applied yet what the source has executed, which the write outage would last",
            "wait until it has caught up, or allow a longer outage by spec.plannedFailover.maxLagAtFence",
        ),
        WaitReason::FenceWouldBlock => says(
            "something holds locks or writes for so long that a fence would wait for it",
            "end or await the named sessions, backups and XA transactions; --dry-run lists them, and promote --end-blockers leaves what \
             holds the fence up to the fence",
        ),
        WaitReason::PreflightFailed => says(
            "a pre-check of the servers or of their accounts fails",
            "mend what the detail names; --dry-run lists everything at once",
        ),
        WaitReason::PromotionInFlight => says("an emergency failover changes the sites", "wait for its end"),
        WaitReason::UpdateInFlight => says("an ordered update holds the sites", "wait for its end"),
        WaitReason::RestoreInFlight => says("a restore holds the sites", "wait for its end"),
        WaitReason::BootstrapInFlight => says("a bootstrap holds the sites", "wait for its end"),
        WaitReason::RecoveryInFlight => says(
            "a recovery or convergence step is running on the sites",
            "wait: each such step is bounded",
        ),
        WaitReason::KeyringRotation => says("a keyring rotation of the target is being admitted", "wait for its end"),
        WaitReason::DragonflyUpgradeInFlight => says("a cache upgrade is in flight", "wait for its end"),
        WaitReason::ClaimHeld => says(
            "another run holds the claim",
            "wait for its end; kubectl bloodraven status names it",
        ),
        WaitReason::StatusUnsettled => says(
            "whether a status write committed is not known yet",
            "wait: it is settled by itself",
        ),
    }
}

/// Why a request is deferred.
pub(crate) const fn of_deferral(reason: DeferReason) -> Explanation {
    match reason {
        DeferReason::CooldownActive => says(
            "a failover was recorded within spec.failoverCooldown",
            "wait: it is tried again by itself; remove the annotation to cancel it",
        ),
        DeferReason::DeploymentHold => says(
            "a deployment holds the group",
            "wait until it is over, or end the hold as its owner; remove the annotation to cancel the request",
        ),
    }
}

/// Why a request was refused, or how a run ended.
pub(crate) const fn of_reason(reason: Reason) -> Explanation {
    match reason {
        Reason::InvalidAnnotation => says(
            "the annotation's value cannot be read",
            "write <site>[:maxLagWait=<duration>][:expect=<site>]",
        ),
        Reason::UnknownSite => says("the site is not in spec.sites", "name one of spec.sites"),
        Reason::TargetNotPromotable => says("only PrimaryCandidate sites are promoted", "name a PrimaryCandidate"),
        Reason::AlreadyActive => says("the target has the role already", "nothing is to be done"),
        Reason::TargetUnhealthy => says(
            "the target is no healthy read-only replica, or its cache cannot take over",
            "repair what the message names, or reclone the target, then ask again",
        ),
        Reason::KeyringRotation => says("the target is in a keyring rotation", "ask again after its end"),
        Reason::CooldownActive => says(
            "a failover was recorded within spec.failoverCooldown",
            "ask again after it, or set onCooldown: Defer",
        ),
        Reason::ConcurrentOperation => says(
            "an ordered update, a restore or a deployment hold owns the sites",
            "ask again after its end",
        ),
        Reason::InvalidFailoverState => says(
            "the durable failover record cannot be read",
            "mend status.lastFailover or its annotations",
        ),
        Reason::Canceled => says(
            "the request was withdrawn while it waited",
            "annotate again if it is still wanted",
        ),
        Reason::UnexpectedActiveSite => says(
            "the active site is another one than expect= names",
            "look at the group, then ask again with the site that is active",
        ),
        Reason::DivergentTarget => says(
            "the target holds transactions that the source does not",
            "reclone the target, or bring those transactions to the primary",
        ),
        Reason::ManualRecoveryPending => says("an automation hold stands", "resolve and acknowledge it first"),
        Reason::AdmissionTimeout => says(
            "the claim was not granted within two minutes",
            "mend the last wait reason, then ask again",
        ),
        Reason::AuthorityChanged => says(
            "authority over the source moved while the run was going on",
            "see which site is writable, then ask again",
        ),
        Reason::LegacyRunRefused => says(
            "the status holds a block that this version did not write",
            "see which site is writable, remove the block, then ask again",
        ),
        Reason::FenceFailed => says(
            "the source could not be fenced and proven so within 30 seconds",
            "the detail names what was in the way; --dry-run lists it beforehand",
        ),
        Reason::SourceLost => says(
            "the source did not answer for ten seconds",
            "emergency failover decides; look at the source",
        ),
        Reason::SourceUnfenced => says(
            "the source's fence disappeared before the promotion, as after a restart",
            "look at the source, then ask again",
        ),
        Reason::TargetLost => says(
            "the target did not answer for ten seconds",
            "look at the target, then ask again",
        ),
        Reason::ForeignWritable => says(
            "another site answered writable",
            "find out who opened it; fence it before anything else",
        ),
        Reason::PeerUnreadable => says(
            "a site that must answer read-only did not answer at the gate",
            "bring it back, then ask again",
        ),
        Reason::LagTimeout => says(
            "the target did not apply the fenced set within maxLagWait",
            "see why it lags or whether its applier stopped, then ask again",
        ),
        Reason::InvalidGTID => says(
            "a GTID set cannot be parsed",
            "report it with the set; nothing can be compared with it",
        ),
        Reason::DragonflySyncTimeout => says(
            "the target cache did not reach the source cache's offset in time",
            "look at the caches, or let the run proceed without them by onSyncTimeout",
        ),
        Reason::DragonflyPromotionFailed => says("the cache's takeover was not confirmed", "look at the caches' roles"),
        Reason::TargetChanged => says(
            "the target is not the server, or not in the state, that the run recorded",
            "see who replaced or changed it, then ask again",
        ),
        Reason::PromotionAborted => says(
            "the promotion's statements kept failing before anything was written",
            "read the detail, then ask again",
        ),
        Reason::PromotionUnconfirmed => says(
            "a write may have been sent and the promotion could not be confirmed",
            "see whether the target is writable",
        ),
        Reason::ManagerUnavailable => says(
            "no topology manager ran for five minutes",
            "start it; then see which site is writable",
        ),
        Reason::StatusStalled => says(
            "status writes failed for two minutes",
            "mend the rights or the webhook that refuses them",
        ),
        Reason::ExecuteFailed => says(
            "the promotion was carried out and failed in a way that the run cannot explain",
            "compare the sites' sets by hand",
        ),
        Reason::InternalError => says(
            "the run's own records contradict each other",
            "report it with the object",
        ),
    }
}

/// What a run that goes on does.
pub(crate) const fn of_phase(phase: Phase) -> Explanation {
    match phase {
        Phase::Admitting => says(
            "the claim's probes are under way",
            "wait: a grant takes milliseconds, a refusal two minutes at most",
        ),
        Phase::Deferred => says("the request waits", "wait: it is tried again by itself"),
        Phase::Fencing => says("the source is being made read-only", "wait: 30 seconds at most"),
        Phase::Draining => says(
            "the source's application sessions are being ended",
            "wait: drainTimeout at most",
        ),
        Phase::WaitingForLag => says(
            "the target applies what the source had executed",
            "wait: maxLagWait at most",
        ),
        Phase::WaitingForDragonflySync => says("the target cache catches up", "wait: maxSyncWait at most"),
        Phase::PromotingDragonfly => says("the target cache takes over", "wait: its takeover is bounded"),
        Phase::Promoting => says(
            "the target is checked once more and opened",
            "wait: two minutes at most",
        ),
        Phase::Publishing => says("the role has moved; labels, DNS and the record follow", "nothing"),
        Phase::RollingBack => says(
            "the run goes back: the source is made writable again",
            "wait: 30 seconds at most",
        ),
        Phase::Succeeded | Phase::Failed => says("the run has ended", "nothing"),
    }
}

/// What stands in an emergency's way.
pub(crate) const fn of_emergency_wait(reason: EmergencyWaitReason) -> Explanation {
    match reason {
        EmergencyWaitReason::AutomationHeld => says(
            "the primary is lost and a hold keeps automation from replacing it",
            "resolve the sites and acknowledge the hold: the emergency goes on at once",
        ),
        EmergencyWaitReason::PlannedFailoverInProgress => says(
            "a planned failover holds the sites and ends first",
            "wait: its phases are bounded",
        ),
        EmergencyWaitReason::ClaimHeld => says(
            "another actor holds the sites",
            "wait for its end; kubectl bloodraven release ends a claim whose owner is gone",
        ),
        EmergencyWaitReason::CooldownActive => says(
            "a failover was recorded within spec.failoverCooldown, and the old primary is not proven stopped",
            "wait, or bring the primary back",
        ),
        EmergencyWaitReason::InvalidFailoverState => says(
            "the durable failover record cannot be read",
            "mend status.lastFailover or its annotations",
        ),
        EmergencyWaitReason::LeaseUnreachable => says(
            "the old primary's write lease cannot be read or revoked",
            "see that the API server answers and that the rights on leases are there",
        ),
        EmergencyWaitReason::LeaseNotEnded => says(
            "the old primary may take writes until its lease has ended",
            "wait: spec.sidecar.leaseTimeout at most",
        ),
        EmergencyWaitReason::NoCandidate => says(
            "no PrimaryCandidate can be promoted; the detail says why of each",
            "bring one of them back",
        ),
        EmergencyWaitReason::ConsentMissing => says(
            "a candidate's sidecar has not consented, so that the old primary may still count on its promise",
            "start the sidecar beside that candidate's mysqld, and see that its endpoint is reached",
        ),
        EmergencyWaitReason::IncomparableCandidates => says(
            "every candidate lacks transactions or may have incomplete data, so any choice may lose writes",
            "bring the former primary back, or choose the site whose data is to stay",
        ),
        EmergencyWaitReason::SiteWritable => says(
            "a site takes writes, and no second one is opened beside it",
            "see whether it is the primary that you want; fence it otherwise",
        ),
        EmergencyWaitReason::RelayNotApplied => says(
            "the best candidate has received transactions that it cannot apply; they would be lost",
            "mend its applier by what the detail says, or accept the loss by choosing another site",
        ),
        EmergencyWaitReason::AckersSilent => says(
            "too few acknowledging sites are available: acknowledged writes may be missing, or a new primary could not commit",
            "bring one of the named sites back, or run the command under Detail",
        ),
        EmergencyWaitReason::InvalidGTID => says(
            "a candidate's GTID set cannot be parsed, so that it is not known what it has",
            "report it with the set",
        ),
        EmergencyWaitReason::TargetChanged => says(
            "the chosen site is not what it was when it was chosen",
            "wait: the sites are looked at again",
        ),
        EmergencyWaitReason::TargetUnreachable => says(
            "the chosen site does not answer any more",
            "wait: the sites are looked at again",
        ),
        EmergencyWaitReason::LeaseNotGranted => says(
            "the write lease could not be given to the chosen site",
            "wait: it is tried again; see that the API server takes writes",
        ),
        EmergencyWaitReason::PromotionUnconfirmed => says(
            "the chosen site was opened or not: its answer is missing",
            "wait: it is asked again; no other site is promoted meanwhile",
        ),
    }
}

/// What an emergency that nothing stands in the way of does.
pub(crate) const fn of_emergency_phase(phase: EmergencyPhase) -> Explanation {
    match phase {
        EmergencyPhase::Detected => says("the primary is lost", "wait: the sites are about to be claimed"),
        EmergencyPhase::Revoking => says(
            "the old primary's write lease is being revoked",
            "wait: it takes milliseconds",
        ),
        EmergencyPhase::WaitingForLease => says(
            "nothing proves yet that the old primary has stopped",
            "wait: spec.sidecar.leaseTimeout at most",
        ),
        EmergencyPhase::Surveying => says("the most complete candidate is looked for", "wait: a second at most"),
        EmergencyPhase::DrainingRelay => says(
            "the chosen site applies everything that it has received",
            "wait: the longer it lagged, the longer that takes",
        ),
        EmergencyPhase::Promoting => says("the chosen site is being opened", "wait: it takes milliseconds"),
        EmergencyPhase::Publishing => says("writes go on; labels and DNS follow", "nothing"),
        EmergencyPhase::Ended => says("the emergency has ended", "nothing"),
    }
}
