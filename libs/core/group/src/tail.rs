//! Decides whether a former primary's tail, the transactions that its successor lacks, was never acknowledged (report B12).
//!
//! The status, the sidecar and the rejoin policy all ask [`prove_unacknowledged`], so they cannot disagree.

use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{DivergentTail, EmergencyOutcome};
use bloodraven_types::lineage::ReplacedPrimary;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{EmergencyFailover, Group, ProblemCode, SiteName, Timestamp};

use crate::fitness::{self};
use crate::run::follow_up;

/// Why a client may have been told that a site's errant transactions are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// A failover counts only if it had full knowledge of the acknowledgements.
    #[error("no failover has proved that they were never confirmed to a client")]
    NoProof,
    /// They come from another server, or the site has been a replica since the failover.
    #[error("they are not all the last commits of a primary that a lossless failover replaced")]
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
    replacements(group).next().ok_or(Doubt::NoProof)?;
    let replaced = replaced_origin(group, errant).ok_or(Doubt::NotItsTail)?;
    // Only the former primary's logs show which of its transactions are its tail.
    let is_tail = if replaced.site == *site {
        is_detached(group, site)
    } else {
        saved_tail(group, &replaced).is_some_and(|saved| contains(&saved.gtid_set, errant))
    };
    if !is_tail {
        return Err(Doubt::NotItsTail);
    }
    let left_behind = replaced.left_behind.as_deref().unwrap_or_default().parse::<GtidSet>();
    if !left_behind.is_ok_and(|left| errant.intersect(&left).is_empty()) {
        return Err(Doubt::LeftBehind);
    }
    check_commits_waited(group, &replaced, server_start)
}

/// Checks that the former primary's commits kept waiting for acknowledgements, which is the premise of the run's proof.
pub fn check_commits_waited(
    group: &Group,
    replaced: &ReplacedPrimary,
    server_start: Option<Timestamp>,
) -> Result<(), Doubt> {
    let (saved, source) = (saved_tail(group, replaced), fitness::status_of(group, &replaced.site));
    let has_problem = |code| source.is_some_and(|source| fitness::has_problem(&source.problems, code));
    // The sidecar sees a shutdown if it is running, and the logs show one if it was completed.
    if has_problem(ProblemCode::UnfencedShutdown) || saved.is_some_and(|saved| saved.unfenced_shutdown_time.is_some()) {
        return Err(Doubt::ShutDown);
    }
    // A server starts read-only, so only an administrator can commit after a start that followed its loss.
    let server_start = server_start.max(saved.and_then(|saved| saved.server_start_time));
    if server_start >= Some(replaced.start_time.whole_seconds()) || has_problem(ProblemCode::WrittenAfterFence) {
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
    let saved = replaced_origin(group, errant).and_then(|replaced| saved_tail(group, &replaced));
    saved.is_some_and(|saved| {
        let is_verified = saved.verified_gtid.as_ref().is_some_and(|set| contains(set, errant));
        contains(&saved.gtid_set, errant) && (is_verified || replacement_of(group, site).is_none())
    })
}

/// A failover's proof, with the GTID set of the successor if the lineage has it.
pub(crate) type Replacement<'a> = (ReplacedPrimary, Option<&'a str>);

/// The failover that proves something about the tail of `site`. It says nothing about a site that has become a replica again,
/// whose errant transactions are more recent.
pub fn replacement_of<'a>(group: &'a Group, site: &SiteName) -> Option<Replacement<'a>> {
    replacements(group).find(|(replaced, _)| replaced.site == *site && is_detached(group, site))
}

fn is_detached(group: &Group, site: &SiteName) -> bool {
    fitness::status_of(group, site).is_none_or(|status| status.source_host.is_none())
}

/// The replaced primary from which all of these transactions come.
fn replaced_origin(group: &Group, errant: &GtidSet) -> Option<ReplacedPrimary> {
    let mut replaced = replacements(group).map(|(replaced, _)| replaced);
    replaced.find(|replaced| errant.without(replaced.server_uuid.as_uuid()).is_empty())
}

/// What a run proves once it has promoted its target.
pub fn replaced_by(run: &EmergencyFailover, promotion_time: Timestamp) -> Option<ReplacedPrimary> {
    (run.ackers_heard.is_some() && run.target_site != run.source_site).then_some(ReplacedPrimary {
        run_id: run.run_id,
        site: run.source_site.clone()?,
        server_uuid: run.source_server_uuid?,
        start_time: run.start_time,
        promotion_time,
        left_behind: run.left_behind.clone(),
    })
}

/// The proofs that still hold, newest first. The lineage keeps an entry only while the group has all of its transactions, so
/// what a replaced primary has beyond the group's history is also beyond its successor's set. A proof ends when its site is
/// promoted again.
fn replacements(group: &Group) -> impl Iterator<Item = Replacement<'_>> {
    let lineage = &group.status.lineage;
    let current = follow_up::last_failover_target(group);
    let recorded = lineage.iter().enumerate().filter_map(move |(age, entry)| {
        let replaced = entry.replaced.clone()?;
        let is_promoted_again = current.as_ref() == Some(&replaced.site)
            || lineage.iter().take(age).any(|later| later.site == replaced.site);
        (!is_promoted_again).then_some((replaced, Some(entry.gtid_executed.as_str())))
    });
    latest_replacement(group).into_iter().chain(recorded)
}

/// The proof in the record of the latest failover. The lineage lacks it if the promotion was confirmed late, or by release 0.4.0.
fn latest_replacement(group: &Group) -> Option<Replacement<'_>> {
    let run = group.status.emergency.as_deref()?;
    let result = run
        .result
        .as_ref()
        .filter(|result| result.outcome == EmergencyOutcome::Promoted)?;
    let is_latest = run.target_site == Some(follow_up::last_failover_target(group)?);
    let replaced = replaced_by(run, result.completion_time).filter(|_| is_latest)?;
    let entry = (group.status.lineage.first()).filter(|entry| Some(entry.server_uuid) == run.target_server_uuid);
    Some((replaced, entry.map(|entry| entry.gtid_executed.as_str())))
}

fn saved_tail<'a>(group: &'a Group, replaced: &ReplacedPrimary) -> Option<&'a SavedTail> {
    let saved = fitness::status_of(group, &replaced.site)?.saved_tail.as_ref();
    saved.filter(|saved| saved.run_id == replaced.run_id)
}

fn contains(set: &str, part: &GtidSet) -> bool {
    set.parse().is_ok_and(|set: GtidSet| set.contains(part))
}
