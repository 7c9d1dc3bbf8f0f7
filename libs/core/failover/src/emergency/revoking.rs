//! The `Revoking` and `WaitingForLease` phases: from taking the claim to the proof that the former primary has stopped.

use bloodraven_group::run::step::Verdict;
use bloodraven_types::annotation::EMERGENCY_CONFIRM_STOPPED;
use bloodraven_types::command::Command;
use bloodraven_types::emergency::{
    EmergencyFailover, EmergencyLease, EmergencyWaiting, EndLease, LeaseRevoked, StopProof, WriterStopped,
};
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::{Group, Timestamp};

use super::record::{clear_wait, record_wait as wait_on, write_next_revision};

pub(super) fn end_lease_command(run: &EmergencyFailover) -> Command {
    Command::EndLease(EndLease {
        source: run.source_site.clone(),
        revoked: run.revoked(),
    })
}

/// Whether an administrator has confirmed, for this run, that the unreachable candidates are stopped.
pub fn are_peers_confirmed_stopped(group: &Group, run: &EmergencyFailover) -> bool {
    let value = group.annotation(EMERGENCY_CONFIRM_STOPPED);
    value.is_some_and(|value| value.parse() == Ok(run.run_id))
}

/// Handles a repeated revocation. The topology manager's wait restarts with the duration that this revocation recorded.
pub(super) fn handle_repeated_revocation(
    group: &Group,
    run: &EmergencyFailover,
    revoked: &LeaseRevoked,
    now: Timestamp,
) -> Verdict {
    let known = run.revoked();
    if known.is_some_and(|known| known.lease_epoch >= revoked.lease_epoch) {
        return Verdict::nothing();
    }
    handle_revoked(group, run, revoked, now)
}

/// Records the revocation. There is no proof yet that the lease holder has stopped.
pub(super) fn handle_revoked(
    group: &Group,
    run: &EmergencyFailover,
    revoked: &LeaseRevoked,
    now: Timestamp,
) -> Verdict {
    let mut next = run.clone();
    next.phase = EmergencyPhase::WaitingForLease;
    next.lease = Some(lease_record(revoked, None));
    infer_source_from_lease(&mut next);
    let wait = EmergencyWaiting {
        reason: EmergencyWaitReason::LeaseNotEnded,
        detail: format!(
            "the lease was revoked at {} with a recorded duration of {}; waiting for proof that its holder has \
             stopped",
            revoked.revocation_time, revoked.duration
        ),
    };
    wait_on(group, next, &wait, now)
}

/// Records the proof that the former primary has stopped. This is the only transition that allows choosing a candidate.
pub(super) fn handle_stopped(group: &Group, run: &EmergencyFailover, stopped: &WriterStopped) -> Verdict {
    let mut next = run.clone();
    clear_wait(&mut next);
    next.phase = EmergencyPhase::Surveying;
    next.lease = Some(lease_record(&stopped.revoked, Some(stopped.proof.clone())));
    infer_source_from_lease(&mut next);
    next.message = format!(
        "the former primary has stopped accepting writes: {}",
        describe_proof(&stopped.proof)
    );
    Verdict::Write(write_next_revision(group, next))
}

fn lease_record(revoked: &LeaseRevoked, proof: Option<StopProof>) -> EmergencyLease {
    EmergencyLease {
        epoch: revoked.lease_epoch,
        duration: revoked.duration,
        revocation_time: revoked.revocation_time,
        proof,
        holder: revoked.holder.clone(),
    }
}

/// Takes the former primary from the lease if the record does not name one. The source determines whose
/// acknowledgements count.
fn infer_source_from_lease(run: &mut EmergencyFailover) {
    let holder = run.lease.as_ref().and_then(|lease| lease.holder.clone());
    if let (None, Some(holder)) = (&run.source_site, holder) {
        run.source_site = Some(holder.site);
        run.source_server_uuid = Some(holder.server_uuid);
    }
}

fn describe_proof(proof: &StopProof) -> String {
    match proof {
        StopProof::LeaseEnded { waited } => {
            format!("its lease has expired ({waited} since the last possible renewal)")
        }
        StopProof::LeaseReleased => "it released its lease".to_owned(),
        StopProof::FenceRead { server_uuid } => format!("server {server_uuid} reports super_read_only=ON"),
        StopProof::AckersStopped {
            stopped,
            ackers,
            wait_count,
        } => format!(
            "{} of {ackers} ackers are stopped and a commit waits for {wait_count}",
            stopped.len()
        ),
        StopProof::LeaseDisabled => "not proven, because the group runs without a write lease".to_owned(),
    }
}
