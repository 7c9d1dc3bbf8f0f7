//! Reports the data that an emergency failover lost.

use bloodraven_group::fitness::{self};
use bloodraven_group::lineage::{History, shows_different_data};
use bloodraven_group::view::recorded::count_transactions;
use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{CandidatePromoted, EmergencyFailover};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteState, Timestamp};

use super::assessment::{MAX_GTID_SET_BYTES, describe_transactions};
use super::known;

/// The text for an Event about a new primary that may lack rows although it has all GTIDs.
pub(super) fn describe_hidden_loss(group: &Group, target: &SiteName) -> Option<String> {
    let problems = fitness::recorded_problems(group, target);
    let problem = problems.iter().find(|problem| {
        problem.prevents(SiteJob::Target) && (fitness::is_persistent(problem) || fitness::skips_changes(problem))
    });
    let history = History::of_lost_primary(group);
    let has_moved = history.primary().is_some_and(|primary| primary.site != *target);
    problem
        .map(|problem| {
            format!(
                "\"{target}\" was promoted despite {}, so it may lack rows that no GTID set shows",
                problem.code
            )
        })
        .or_else(|| describe_unlogged_changes(group, &history).filter(|_| has_moved))
        .or_else(|| describe_unlogged_session(group, &history.primary()?.site).filter(|_| has_moved))
}

/// The lost primary, if it was stopped on purpose and may have the only copy of some rows.
pub(super) fn awaited_primary(group: &Group) -> Option<&SiteName> {
    let source = group.status.emergency.as_deref()?.source_site.as_ref();
    crate::planned::termination::stopped_with_only_copy(group).filter(|site| Some(*site) == source)
}

/// Describes a primary that is suspected of unlogged writes. A suspicion does not delay the failover from a primary that has failed,
/// but rules out the claim that nothing is lost.
pub(super) fn describe_unlogged_session(group: &Group, primary: &SiteName) -> Option<String> {
    fitness::has_problem(&fitness::recorded_problems(group, primary), ProblemCode::UnloggedWrites).then(|| {
        format!("a session on \"{primary}\" set sql_log_bin, so that site may have the only copy of some rows")
    })
}

/// Describes a lost primary that kept changes out of its binary log.
pub(super) fn describe_unlogged_changes(group: &Group, history: &History<'_>) -> Option<String> {
    let primary = &history.primary()?.site;
    let mut problems = fitness::recorded_problems(group, primary).into_iter();
    let problem = problems.find(|problem| problem.prevents(SiteJob::Source) && shows_different_data(problem))?;
    Some(format!(
        "\"{primary}\" kept changes out of its binary log ({}), so it may have the only copy of some rows",
        problem.code
    ))
}

/// The time from the former primary's last probe until `promoted_at`. A target that lacks nothing of that probe can only lack
/// later writes. A server that was probed after it had stopped may have lost earlier ones in a crash.
pub(super) fn loss_window_seconds(group: &Group, run: &EmergencyFailover, promoted_at: Timestamp) -> Option<u64> {
    let source = fitness::status_of(group, run.source_site.as_ref()?)?;
    let was_compared = run.source_gtid_set.is_some() && run.gtid_set.is_some();
    let is_last_probe = source.server_uuid == run.source_server_uuid && source.state != SiteState::ReadOnly;
    let last_seen = source.last_seen.filter(|_| was_compared && is_last_probe)?;
    Some(promoted_at.since(last_seen).as_secs() + 1)
}

/// Records the part of the history that the promoted site is known to lack. Returns the text for an Event, unless the
/// choice has reported all of it.
pub(super) fn record_loss(group: &Group, run: &mut EmergencyFailover, promoted: &CandidatePromoted) -> Option<String> {
    // A site that was only seen to accept writes has not reported its set.
    let sets = [
        run.gtid_set.as_deref()?,
        &promoted.gtid_executed,
        run.left_behind.as_deref().unwrap_or_default(),
    ];
    let [Ok(goal), Ok(executed), Ok(left_behind)] = sets.map(str::parse::<GtidSet>) else {
        run.ackers_heard = None;
        return Some("may lack transactions: a GTID set in status.emergency cannot be parsed".to_owned());
    };
    let lost = known::known_source_transactions(group, run)
        .union(&History::of_lost_primary(group).part_of(&left_behind))
        .subtract(&goal.union(&executed));
    if lost.is_empty() {
        return None;
    }
    run.lost_transaction_count = Some(count_transactions(&lost));
    run.lost_gtid = Some(lost.to_string()).filter(|text| text.len() <= MAX_GTID_SET_BYTES);
    (!left_behind.contains(&lost)).then(|| {
        let lost = describe_transactions(&lost);
        format!("was promoted without at least {lost} that the former primary had committed; that server may hold the only copy")
    })
}
