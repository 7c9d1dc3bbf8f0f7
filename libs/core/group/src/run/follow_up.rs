//! Derives the follow-up work that a completed run leaves for the topology manager: a fenced source to make writable
//! again, a target that may be the primary, or a fence that only an administrator may lift.
//!
//! Everything is derived from the record, so a restarted process reaches the same result (PF-HEA-01, PF-HEA-03).

use bloodraven_types::group::{FailoverRecord, UnattributedFence, UnconfirmedPromotion};
use bloodraven_types::record::{PlannedFailover, RunResult};
use bloodraven_types::{
    EndedRun, Group, Outcome, Reason, RunId, ServerUuid, SiteName, SiteRole, StepState, Timestamp, Warning,
};

use crate::history;
use crate::run::step::{Effect, LogLine};

/// A source that a run fenced and left fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencedSource {
    /// The run.
    pub run_id: RunId,
    /// The site to make writable again.
    pub site: SiteName,
    /// The server that the run fenced. A fence on any other server at this site does not belong to the run.
    pub server_uuid: ServerUuid,
    /// The server's executed GTID set under the fence, or `None` if it was never read.
    pub gtid_set: Option<String>,
    /// When the run ended.
    pub time: Timestamp,
}

/// Returns the source that the latest run left for the topology manager to re-assert (PF-HEA-01).
///
/// The topology manager still verifies with live probes that every other site is read-only and that the source has all
/// transactions (PF-HEA-02). It makes the source writable only while holding the claim.
pub fn fenced_source(group: &Group) -> Option<FencedSource> {
    let run = group.run()?;
    let result = run_result(group, run)?;
    let (site, fence) = (run.source_site.clone()?, run.fence.as_ref()?);
    let ours = result.outcome == Outcome::SourceLeftFenced
        && !result.warnings.contains(&Warning::FenceNotAttributable)
        && can_reassert_source(result.reason?, fence.state);
    let candidate = group
        .site(&site)
        .is_some_and(|spec| spec.role == SiteRole::PrimaryCandidate);
    // After a failover to another site, that site is the one to re-assert. An unreadable record permits no re-assert.
    let record = history::failover_record(group).ok()?;
    let history = record.is_none_or(|record| record.target == site);
    (ours && candidate && history).then(|| FencedSource {
        run_id: run.run_id,
        site,
        server_uuid: fence.source_server_uuid,
        gtid_set: fence.gtid_set.clone(),
        time: result.completion_time,
    })
}

/// Returns the target that a run may have made writable but could not confirm, unless another failover was recorded
/// since (PF-HEA-03).
pub fn unconfirmed_target(group: &Group) -> Option<UnconfirmedPromotion> {
    let marked = group
        .run()
        .filter(|run| !run.phase.is_terminal())
        .and_then(|run| unconfirmed_promotion_entry(run, &EndedRun::of(group, run.run_id)?.result));
    let named = marked.or_else(|| group.status.unconfirmed_promotion.clone())?;
    let undisturbed = history::baseline(group).is_ok_and(|now| now == named.baseline) || is_own_record(group, &named);
    (undisturbed && group.site(&named.target).is_some()).then_some(named)
}

/// Returns the active fence that only an administrator may lift. It belongs to the latest run, or to an earlier run
/// whose block was replaced by a later request. It is no longer active once a site has been seen writable or another
/// failover was recorded (PF-HEA-01).
pub fn unattributed_fence(group: &Group) -> Option<UnattributedFence> {
    let latest = group
        .run()
        .and_then(|run| manual_fence(group, run, &run_result(group, run)?));
    let kept = group.status.unattributed_fence.clone();
    let fence = match (latest, kept) {
        (Some(latest), Some(kept)) if kept.run_id == latest.run_id => kept,
        (latest, kept) => latest.or(kept)?,
    };
    let later = |record: FailoverRecord| record.time > fence.time;
    let failed_over = history::failover_record(group).ok().flatten().is_some_and(later);
    (fence.lift_time.is_none() && !failed_over).then_some(fence)
}

/// Whether only an administrator may make this site writable, even if it otherwise qualifies for a re-assert
/// (PF-HEA-01).
pub fn needs_manual_unfence(group: &Group, site: &SiteName) -> bool {
    unattributed_fence(group).is_some_and(|fence| fence.site.is_none_or(|fenced| fenced == *site))
}

/// Returns the fence that a completed run leaves to an administrator: a source that does not qualify for a re-assert,
/// or any site that a refused legacy run may have fenced.
fn manual_fence(group: &Group, run: &PlannedFailover, result: &RunResult) -> Option<UnattributedFence> {
    let manual = match result.outcome {
        Outcome::SourceLeftFenced => fenced_source(group).is_none(),
        Outcome::PromotedUnconfirmed => result.reason == Some(Reason::LegacyRunRefused),
        Outcome::Succeeded | Outcome::NotStarted | Outcome::RolledBack | Outcome::ManualRecoveryRequired => false,
    };
    manual.then(|| UnattributedFence {
        run_id: run.run_id,
        site: run.source_site.clone(),
        time: result.completion_time,
        lift_time: None,
    })
}

/// Returns the last failover's target for split-brain resolution. An unconfirmed target takes precedence over the
/// record.
pub fn last_failover_target(group: &Group) -> Option<SiteName> {
    if let Some(named) = unconfirmed_target(group) {
        return Some(named.target);
    }
    let record = history::failover_record(group).ok().flatten()?;
    Some(record.target)
}

/// Returns the `unconfirmedPromotion` status entry for a run with this result, if it needs one (PF-HEA-03).
pub fn unconfirmed_promotion_entry(run: &PlannedFailover, result: &RunResult) -> Option<UnconfirmedPromotion> {
    let names = result.outcome == Outcome::PromotedUnconfirmed
        // With these reasons no server was probed or the run's state is unknown, so no target is recorded.
        && !matches!(
            result.reason?,
            Reason::ManagerUnavailable | Reason::UnknownSite | Reason::LegacyRunRefused | Reason::InternalError
        );
    names.then(|| UnconfirmedPromotion {
        run_id: run.run_id,
        target: run.target_site.clone(),
        time: result.completion_time,
        baseline: run.claim_baseline.clone().unwrap_or_default(),
    })
}

/// Returns the log lines to emit for a completed run once `after` is committed (PF-OBS-05).
pub fn completion_logs(after: &Group) -> Vec<Effect> {
    let mut lines = Vec::new();
    if let Some(named) = fenced_source(after) {
        lines.push(Effect::Log(LogLine::NamedForReassert { site: named.site }));
    }
    let meant = after
        .run()
        .and_then(|run| unconfirmed_promotion_entry(run, &run_result(after, run)?))
        .filter(|_| unconfirmed_target(after).is_none());
    if let Some(meant) = meant {
        lines.push(Effect::Log(LogLine::UnconfirmedTargetNotNamed { target: meant.target }));
    }
    lines
}

/// Returns the run's result, from its record or from the annotations that replace an unwritable record.
pub(crate) fn run_result(group: &Group, run: &PlannedFailover) -> Option<RunResult> {
    let ended = || Some(EndedRun::of(group, run.run_id)?.result);
    run.result.clone().or_else(ended)
}

/// Whether a run that ended with this reason and fence state may have its source re-asserted automatically.
const fn can_reassert_source(reason: Reason, fence: StepState) -> bool {
    let moved_before_the_fence = matches!(reason, Reason::AuthorityChanged) && !matches!(fence, StepState::Applied);
    !matches!(reason, Reason::LegacyRunRefused | Reason::UnknownSite) && !moved_before_the_fence
}

fn is_own_record(group: &Group, named: &UnconfirmedPromotion) -> bool {
    let run = group.run().filter(|run| run.run_id == named.run_id);
    run.is_some_and(
        |run| matches!(history::failover_record(group), Ok(Some(record)) if history::is_own_record(run, &record)),
    )
}
