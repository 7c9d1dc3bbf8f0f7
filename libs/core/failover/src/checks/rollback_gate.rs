//! The gate of a rollback: the last check before the source is made writable again. Only the run's own fence is ever
//! lifted.

use bloodraven_group::gtids::executed_or_received;
use bloodraven_group::probe_results::{self, ProbeResults};
use bloodraven_gtid::GtidSet;
use bloodraven_types::command::UnfenceSource;
use bloodraven_types::fact::{TargetRestored, UnfenceFailed, UnfenceObstacle, Unfenced};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, SiteName};

/// Why no unfence is sent.
#[derive(Clone, Debug)]
pub enum NoUnfence {
    /// The source must stay fenced.
    Failed(UnfenceFailed),
    /// The source is already writable, beside these other sites.
    AlreadyWritable(Unfenced, Vec<SiteName>),
    /// This obstacle may pass.
    NotYet(String),
}

/// Checks that the fence is the run's own and may be lifted (PF-RBK-02). Returns the result to report once the source
/// is writable.
///
/// # Errors
/// Returns the reason not to send the unfence.
pub fn check(
    group: &Group,
    command: &UnfenceSource,
    source: &ServerObservation,
    answers: &ProbeResults,
) -> Result<Unfenced, NoUnfence> {
    let failed = |cause, detail, ambiguous_sites| {
        Err(NoUnfence::Failed(UnfenceFailed {
            cause,
            detail,
            target_replicating: is_target_replicating(command, answers),
            ambiguous_sites,
            source_server_uuid: Some(source.server_uuid),
        }))
    };
    let target = answers.get(&command.target).and_then(|answer| answer.as_ref().ok());
    if source.serves_writes() {
        // That is a failure only if the run's promotion has left the target writable too.
        if target.is_some_and(|target| !target.read_only) && command.target_server_uuid.is_some() {
            let detail = "the rollback found another writable site beside the writable source".to_owned();
            let sites = vec![command.source.clone(), command.target.clone()];
            return failed(UnfenceObstacle::BothWritable, detail, sites);
        }
        let others = probe_results::classify_peers(group, &[&command.source], answers).writable;
        return Err(NoUnfence::AlreadyWritable(
            unfenced(command, source, true, answers),
            others,
        ));
    }
    let half_open = target.is_some_and(|target| target.read_only && !target.super_read_only);
    let restored_by_us = command.target_server_uuid.is_some();
    let except: &[&SiteName] = if half_open && restored_by_us {
        &[&command.source, &command.target]
    } else {
        &[&command.source]
    };
    let writable = probe_results::classify_peers(group, except, answers).writable;
    if let Some(site) = writable.first() {
        let detail = format!("site \"{site}\" is writable, so the source stays fenced");
        return failed(UnfenceObstacle::ForeignWritable, detail, writable);
    }
    let foreign = if source.server_uuid != command.source_server_uuid {
        let server = source.server_uuid;
        Some(format!(
            "the source's server_uuid is {server}, but the fence was recorded for a different server"
        ))
    } else if !command.attributable {
        Some("control of the source changed hands before the run's fence was applied".to_owned())
    } else {
        None
    };
    if let Some(detail) = foreign {
        let cause = UnfenceObstacle::FenceNotAttributable;
        return failed(cause, detail, Vec::new());
    }
    // The promoter could not restore `super_read_only`. The source stays fenced while privileged accounts can write to
    // the target.
    if half_open && restored_by_us {
        return Err(NoUnfence::NotYet(
            "the target does not have super_read_only=ON".to_owned(),
        ));
    }
    check_nothing_lost(command, source, answers).map_err(NoUnfence::NotYet)?;
    Ok(unfenced(command, source, false, answers))
}

/// A source that lost its last commits in a crash must not become writable while another site has them.
///
/// A site whose sets cannot be parsed may have them, unless the source still has its whole fenced set.
fn check_nothing_lost(
    command: &UnfenceSource,
    source: &ServerObservation,
    answers: &ProbeResults,
) -> Result<(), String> {
    let executed = source.gtid_executed.parse::<GtidSet>();
    let executed = executed.map_err(|error| format!("cannot parse the source's GTID set: {error}"))?;
    let fenced = command.gtid_set.as_deref().map(str::parse::<GtidSet>);
    let has_fenced_set = matches!(fenced, Some(Ok(fenced)) if executed.contains(&fenced));
    for (site, answer) in answers {
        let Ok(answer) = answer else { continue };
        match executed_or_received(answer) {
            Some(all) if !executed.contains(&all.only_from(source.server_uuid.as_uuid())) => {
                return Err(format!(
                    "site \"{site}\" has transactions that the source committed but has since lost"
                ));
            }
            None if !has_fenced_set => {
                return Err(format!(
                    "cannot parse the GTID sets of \"{site}\", which may have transactions that the source has lost"
                ));
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// An unresponsive target is not known to have lost its channel; the promoter has reported what it did there. Only the
/// applier is checked, because a receiver that has just lost its source reconnects automatically.
fn is_target_replicating(command: &UnfenceSource, answers: &ProbeResults) -> bool {
    match answers.get(&command.target) {
        Some(Ok(target)) => !target.channels.is_empty() && target.channels.iter().all(|channel| channel.sql_running),
        Some(Err(_)) | None => command.target_server_uuid.is_none(),
    }
}

/// Whether the target is known to reject writes from every account. A target without a promotion intent was never
/// changed.
fn is_target_fenced(command: &UnfenceSource, answers: &ProbeResults) -> bool {
    match answers.get(&command.target) {
        Some(Ok(target)) => target.is_fenced() || command.target_server_uuid.is_none(),
        Some(Err(_)) | None => command.target_server_uuid.is_none(),
    }
}

fn unfenced(
    command: &UnfenceSource,
    source: &ServerObservation,
    already_writable: bool,
    answers: &ProbeResults,
) -> Unfenced {
    Unfenced {
        source_server_uuid: source.server_uuid,
        already_writable,
        target: TargetRestored {
            super_read_only: is_target_fenced(command, answers),
            replicating: is_target_replicating(command, answers),
            detail: String::new(),
        },
    }
}
