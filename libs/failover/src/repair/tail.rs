//! Decides whether a former primary's tail, the transactions that its successor lacks, was never acknowledged (report B12).
//!
//! The status, the sidecar and the rejoin policy all ask [`prove_unacknowledged`], so they cannot disagree.

use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{DivergentTail, EmergencyOutcome};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{EmergencyFailover, Group, SiteName, Timestamp};

use crate::fitness::{self, code};
use crate::planned::follow_up;

/// Why a client may have been told that a site's errant transactions are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// Only the latest failover counts, and only if it had full knowledge of the acknowledgements.
    #[error("the latest failover was not an emergency failover under SemiSync that heard from enough acknowledgers")]
    NoProof,
    /// They come from another server, or the site has been a replica since the failover.
    #[error("they are not all the last commits of the primary that the latest failover replaced")]
    NotItsTail,
    /// The failover knowingly went on without some of them.
    #[error("some of them had reached another site, or were seen to be committed")]
    LeftBehind,
    /// A fenced or restarted server no longer waits for acknowledgements.
    #[error("the server has committed transactions after it was fenced or restarted")]
    WrittenLater,
    /// mysqld stops waiting for acknowledgements when it shuts down.
    #[error("the server was shut down without a fence, which confirms the commits that wait for an acknowledgement")]
    ShutDown,
}

/// Proves that no client was told that a site's errant transactions are durable.
///
/// The emergency failover that replaced their origin must have heard from enough acknowledgers to cover every acknowledged
/// transaction, and none of those may have received any of these. Stopping an acknowledger proves nothing about its
/// transactions. `server_start` is [`SavedTail::server_start_time`], if the caller has just read it from the binary logs.
///
/// # Errors
/// The part of the proof that is missing.
pub fn prove_unacknowledged(
    group: &Group,
    site: &SiteName,
    errant: &GtidSet,
    server_start: Option<Timestamp>,
) -> Result<(), Doubt> {
    let run = proving_failover(group).ok_or(Doubt::NoProof)?;
    let saved = saved_tail(group);
    let is_from_source = run
        .source_server_uuid
        .is_some_and(|server| errant.without(server.as_uuid()).is_empty());
    // Only the former primary's logs show which of its transactions are its tail.
    let is_received_tail =
        run.source_site.as_ref() != Some(site) && saved.is_some_and(|saved| contains(&saved.gtid_set, errant));
    if !is_from_source || !(is_received_tail || replacing_failover(group, site).is_some()) {
        return Err(Doubt::NotItsTail);
    }
    let left_behind = run.left_behind.as_deref().unwrap_or_default().parse::<GtidSet>();
    if !left_behind.is_ok_and(|left| errant.intersect(&left).is_empty()) {
        return Err(Doubt::LeftBehind);
    }
    let source = run
        .source_site
        .as_ref()
        .and_then(|source| fitness::status_of(group, source));
    let has_problem = |code| source.is_some_and(|source| fitness::has_problem(&source.problems, code));
    // The sidecar sees a shutdown if it is running, and the logs show one if it was completed.
    if has_problem(code::UNFENCED_SHUTDOWN) || saved.is_some_and(|saved| saved.unfenced_shutdown_time.is_some()) {
        return Err(Doubt::ShutDown);
    }
    // A server starts read-only, so only an administrator can commit after a start that followed its loss.
    let server_start = server_start.max(saved.and_then(|saved| saved.server_start_time));
    if server_start >= Some(run.start_time.whole_seconds()) || has_problem(code::WRITTEN_AFTER_FENCE) {
        return Err(Doubt::WrittenLater);
    }
    Ok(())
}

/// The result of [`prove_unacknowledged`], as the status shows it. The mark of an unfinished reclone is no part of a tail.
pub fn classify(group: &Group, site: &SiteName, errant: &GtidSet) -> DivergentTail {
    match prove_unacknowledged(group, site, &errant.without(GIVEN_UP.as_uuid()), None) {
        Ok(()) => DivergentTail::NeverAcknowledged,
        Err(_) => DivergentTail::AcknowledgedPossible,
    }
}

/// Whether the former primary's sidecar has saved these transactions of the site. For its own server it must also have checked
/// that they are not later ones with the same GTIDs, which a rewind by an earlier release allows.
pub fn is_saved(group: &Group, site: &SiteName, errant: &GtidSet) -> bool {
    saved_tail(group).is_some_and(|saved| {
        let is_verified = saved.verified_gtid.as_ref().is_some_and(|set| contains(set, errant));
        contains(&saved.gtid_set, errant) && (is_verified || replacing_failover(group, site).is_none())
    })
}

/// The failover that proves something about the tail of `site`. It says nothing about a site that has become a replica again,
/// whose errant transactions are more recent.
pub(crate) fn replacing_failover<'a>(group: &'a Group, site: &SiteName) -> Option<&'a EmergencyFailover> {
    proving_failover(group).filter(|run| {
        run.source_site.as_ref() == Some(site)
            && fitness::status_of(group, site).is_none_or(|status| status.source_host.is_none())
    })
}

/// The emergency failover that replaced a primary with full knowledge of its acknowledgers' transactions, unless a site has been
/// promoted since.
fn proving_failover(group: &Group) -> Option<&EmergencyFailover> {
    let run = group.status.emergency.as_deref()?;
    let applies = run.result.as_ref()?.outcome == EmergencyOutcome::Promoted
        && run.ackers_heard.is_some()
        && run.target_site != run.source_site
        && run.target_site == Some(follow_up::last_failover_target(group)?);
    applies.then_some(run)
}

/// The tail of the primary that the latest emergency failover replaced.
fn saved_tail(group: &Group) -> Option<&SavedTail> {
    let run = group.status.emergency.as_deref()?;
    let saved = fitness::status_of(group, run.source_site.as_ref()?)?
        .saved_tail
        .as_ref();
    saved.filter(|saved| saved.run_id == run.run_id)
}

fn contains(set: &str, part: &GtidSet) -> bool {
    set.parse().is_ok_and(|set: GtidSet| set.contains(part))
}
