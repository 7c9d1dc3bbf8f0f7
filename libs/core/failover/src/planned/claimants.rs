//! Decides whether a planned failover waits for another claim holder or is rejected because of it.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::view::work;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Reason, SiteName, WaitReason};

use super::refusal::Refusal;

/// Returns the refusal caused by another actor that owns the sites. Planned runs are handled by the caller.
pub(super) fn check_other_claimant(group: &Group, target: &SiteName) -> Option<Refusal> {
    match claim::holder(group) {
        Claim::Other { kind, holder } => Some(refusal(group, kind, &holder, target)),
        Claim::Held { run_id } => Some(Refusal::Reject {
            reason: Reason::ManualRecoveryPending,
            detail: claim::describe_hold(run_id),
        }),
        Claim::Free | Claim::Planned { .. } => reclone_wait(group),
    }
}

/// Makes the run wait for a reclone. The recloned server restarts at an unpredictable time, and a run probes every
/// site.
fn reclone_wait(group: &Group) -> Option<Refusal> {
    let reclone = work::active_reclone(group)?;
    Some(Refusal::Wait {
        reason: WaitReason::RecoveryInFlight,
        detail: format!(
            "site \"{}\" is being recloned (started {})",
            reclone.site, reclone.start_time
        ),
    })
}

/// Returns why the deployment admission reservation is refused: an ordered update or an in-place restore owns the
/// sites. Both deployments and planned failovers yield to those (PF-ADM-09).
pub(super) fn reservation_conflict(group: &Group) -> Option<(WaitReason, String)> {
    let Claim::Other { kind, holder } = claim::holder(group) else {
        return None;
    };
    match kind {
        ClaimKind::Update | ClaimKind::Restore => Some((wait_reason(kind), describe_claim(kind, &holder))),
        ClaimKind::PlannedFailover
        | ClaimKind::Emergency
        | ClaimKind::Bootstrap
        | ClaimKind::KeyringRotation
        | ClaimKind::Recovery
        | ClaimKind::DragonflyUpgrade => None,
    }
}

fn refusal(group: &Group, kind: ClaimKind, holder: &str, target: &SiteName) -> Refusal {
    // A rotation without a site is still being admitted and may turn out to be for another site. A rotation of the
    // target is in progress, and its key is not the one that the target would need as primary.
    let site = group.status.claim.as_ref().and_then(|claim| claim.site.as_ref());
    if kind == ClaimKind::KeyringRotation && site == Some(target) {
        return Refusal::Reject {
            reason: Reason::KeyringRotation,
            detail: format!("{holder} is rotating the keyring of site \"{target}\""),
        };
    }
    Refusal::Wait {
        reason: wait_reason(kind),
        detail: describe_claim(kind, holder),
    }
}

fn describe_claim(kind: ClaimKind, holder: &str) -> String {
    format!("the claim is held for {kind} by {holder}")
}

const fn wait_reason(kind: ClaimKind) -> WaitReason {
    match kind {
        ClaimKind::PlannedFailover => WaitReason::ClaimHeld,
        ClaimKind::Emergency => WaitReason::PromotionInFlight,
        ClaimKind::Update => WaitReason::UpdateInFlight,
        ClaimKind::Restore => WaitReason::RestoreInFlight,
        ClaimKind::Bootstrap => WaitReason::BootstrapInFlight,
        ClaimKind::KeyringRotation => WaitReason::KeyringRotation,
        ClaimKind::Recovery => WaitReason::RecoveryInFlight,
        ClaimKind::DragonflyUpgrade => WaitReason::DragonflyUpgradeInFlight,
    }
}
