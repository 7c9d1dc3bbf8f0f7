//! Corrects the loss of an emergency failover when its former primary returns.

use bloodraven_gtid::GtidSet;
use bloodraven_types::GroupStatus;
use bloodraven_types::enums::{DivergentTail, EmergencyOutcome};

use crate::repair::reclone::count_transactions;
use crate::view::recorded;

/// Adds the loss that became known when the former primary returned to the run's summary. The record of a completed run
/// never changes.
pub(super) fn add_late_loss(status: &mut GroupStatus) {
    let (Some((lost, kind)), Some(run)) = (find_late_loss(status), status.emergency.as_deref()) else {
        return;
    };
    for summary in status.history.iter_mut().filter(|summary| summary.run_id == run.run_id) {
        // A tail that another site shares is never discarded automatically, but the run has proved as much about it.
        let is_own = run
            .source_server_uuid
            .is_some_and(|source| lost.without(source.as_uuid()).is_empty());
        let is_proven = is_own && summary.unacknowledged_transaction_count.is_some();
        let count = if is_proven || kind == DivergentTail::NeverAcknowledged {
            &mut summary.unacknowledged_transaction_count
        } else {
            &mut summary.lost_transaction_count
        };
        *count = (*count).max(Some(count_transactions(&lost)));
    }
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
    (Some(count_transactions(&lost)) > run.lost_transaction_count).then_some((lost, site.divergent_tail?))
}
