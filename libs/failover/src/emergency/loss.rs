//! Reports the data that an emergency failover lost.

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{CandidatePromoted, EmergencyFailover};
use bloodraven_types::enums::{DivergentTail, EmergencyOutcome};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::{Group, GroupStatus, SiteName};

use super::assessment::{MAX_GTID_SET_BYTES, describe_transactions};
use super::known;
use crate::fitness;
use crate::lineage::History;
use crate::repair::reclone::count_transactions;

/// The text for an Event about a site that an administrator chose although it may lack rows whose GTIDs it has.
pub(super) fn describe_hidden_loss(group: &Group, target: &SiteName) -> Option<String> {
    let problems = fitness::recorded_problems(group, target);
    let problem = problems.iter().find(|problem| {
        problem.prevents(SiteJob::Target)
            && (fitness::is_persistent(problem) || fitness::settings::skips_changes(problem))
    })?;
    Some(format!(
        "\"{target}\" was promoted despite {}, so it may lack rows that no GTID set shows",
        problem.code
    ))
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
    set_loss(run, &lost);
    (!left_behind.contains(&lost)).then(|| {
        let lost = describe_transactions(&lost);
        format!("was promoted without at least {lost} that the former primary had committed; that server may hold the only copy")
    })
}

/// Adds the lost transactions that became known only when the former primary returned.
pub(crate) fn add_late_loss(status: &mut GroupStatus) {
    let (Some(lost), Some(run)) = (find_late_loss(status), status.emergency.as_deref_mut()) else {
        return;
    };
    set_loss(run, &lost);
    for summary in status.history.iter_mut().filter(|summary| summary.run_id == run.run_id) {
        summary.lost_transaction_count = run.lost_transaction_count;
    }
}

fn find_late_loss(status: &GroupStatus) -> Option<GtidSet> {
    let run = status.emergency.as_deref()?;
    let source = run.source_server_uuid?;
    let site = status.sites.iter().find(|site| site.server_uuid == Some(source))?;
    let [last, previous, ..] = status.lineage.as_slice() else {
        return None;
    };
    // Errant transactions have another cause if the server has been a replica or the primary since.
    let is_tail = run.result.as_ref()?.outcome == EmergencyOutcome::Promoted
        && (Some(last.server_uuid), previous.server_uuid) == (run.target_server_uuid, source)
        && status.last_failover.as_ref()?.time <= run.result.as_ref()?.completion_time
        && site.source_host.is_none()
        && site.divergent_tail == Some(DivergentTail::AcknowledgedPossible);
    let tail: GtidSet = site.divergent_gtid.as_deref().filter(|_| is_tail)?.parse().ok()?;
    let lost = tail.union(&run.lost_gtid.as_deref().unwrap_or_default().parse().ok()?);
    (Some(count_transactions(&lost)) > run.lost_transaction_count).then_some(lost)
}

fn set_loss(run: &mut EmergencyFailover, lost: &GtidSet) {
    run.lost_transaction_count = Some(count_transactions(lost));
    run.lost_gtid = Some(lost.to_string()).filter(|text| text.len() <= MAX_GTID_SET_BYTES);
}
