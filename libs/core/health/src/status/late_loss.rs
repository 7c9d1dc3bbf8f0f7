//! Corrects the loss of an emergency failover when its former primary returns.

use bloodraven_group::fitness::{self};
use bloodraven_group::tail;
use bloodraven_group::view::recorded::{self, count_transactions};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{DivergentTail, EmergencyOutcome};
use bloodraven_types::history::{RunKind, RunSummary};
use bloodraven_types::{Group, GroupStatus, Outcome, ProblemCode};

/// Adds the loss that became known when the former primary returned to the run's summary. The record of a completed run
/// never changes. The evidence of a shutdown may arrive after the tail, so transactions can move from unacknowledged to lost.
pub(super) fn add_late_loss(group: &Group, status: &mut GroupStatus) {
    add_tail(group, status);
    add_shutdowns(status);
}

/// Counts the tail of the primary that the latest failover replaced.
fn add_tail(group: &Group, status: &mut GroupStatus) {
    let (Some((lost, kind)), Some(run)) = (find_late_loss(status), status.emergency.as_deref()) else {
        return;
    };
    let count = count_transactions(&lost);
    for summary in status.history.iter_mut().filter(|summary| summary.run_id == run.run_id) {
        // A tail that another site shares is never discarded automatically, but the run has proved as much about it.
        let is_own = run
            .source_server_uuid
            .is_some_and(|source| lost.without(source.as_uuid()).is_empty());
        let is_proven = is_own
            && summary.unacknowledged_transaction_count.is_some()
            && tail::replaced_by(run, run.start_time)
                .is_some_and(|replaced| tail::check_commits_waited(group, &replaced, None).is_ok());
        // The site may have been classified before the run had ended, when nothing was proved yet.
        let is_doubted = |site| tail::classify(group, site, &lost) == DivergentTail::AcknowledgedPossible;
        if !is_proven && kind == DivergentTail::AcknowledgedPossible && run.source_site.as_ref().is_none_or(is_doubted)
        {
            count_as_lost(summary, count);
        } else if summary.lost_transaction_count < Some(count) {
            summary.unacknowledged_transaction_count = summary.unacknowledged_transaction_count.max(Some(count));
        }
    }
}

/// Counts the tails that a shutdown may have confirmed, also if other failovers have followed since.
fn add_shutdowns(status: &mut GroupStatus) {
    const MOVED: [&str; 2] = [EmergencyOutcome::Promoted.as_str(), Outcome::Succeeded.as_str()];
    for site in &status.sites {
        let is_confirmed =
            site.source_host.is_none() && fitness::has_problem(&site.problems, ProblemCode::UnfencedShutdown);
        let errant = recorded::divergent(site).and_then(Result::ok).filter(|_| is_confirmed);
        let Some(tail) = errant
            .zip(site.server_uuid)
            .map(|(set, server)| set.only_from(server.as_uuid()))
        else {
            continue;
        };
        let replacement = status.history.iter_mut().find(|summary| {
            summary
                .source_site
                .as_ref()
                .is_some_and(|source| source.as_str() == site.name)
                && summary
                    .outcome
                    .as_deref()
                    .is_some_and(|outcome| MOVED.contains(&outcome))
        });
        if let Some(summary) = replacement.filter(|summary| summary.kind == RunKind::Emergency && !tail.is_empty()) {
            count_as_lost(summary, count_transactions(&tail));
        }
    }
}

fn count_as_lost(summary: &mut RunSummary, count: u64) {
    let dropped = summary.unacknowledged_transaction_count.take();
    summary.lost_transaction_count = summary.lost_transaction_count.max(dropped).max(Some(count));
}

fn find_late_loss(status: &GroupStatus) -> Option<(GtidSet, DivergentTail)> {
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
        && site.source_host.is_none();
    let tail = recorded::divergent(is_tail.then_some(site)?)?.ok()?;
    let lost = tail.union(&run.lost_gtid.as_deref().unwrap_or_default().parse().ok()?);
    Some((lost, site.divergent_tail?))
}
