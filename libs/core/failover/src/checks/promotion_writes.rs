//! Recognises a planned promotion that took effect, although its target has since been restarted, fenced or replaced.
//!
//! Clients can commit on the target before the promotion is confirmed. A rollback would lose those writes, and an
//! automation hold would leave the group without a writer in a state that the run explains. The run therefore ends
//! `PromotedUnconfirmed`, and a re-assert or an emergency failover continues with the target's history.

use bloodraven_group::gtids::executed_or_received;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_gtid::GtidSet;
use bloodraven_types::observation::ServerObservation;

use crate::checks::judge::PromotionBinding;

/// Describes the target's own transactions beyond the fenced set, on the target or on one of the `others`. `None` if there
/// are none, or if the promotion does not explain them.
pub fn describe(target: &ServerObservation, others: &ProbeResults, bound: PromotionBinding<'_>) -> Option<String> {
    let origin = bound.target_server_uuid.as_uuid();
    let mut others = others
        .iter()
        .filter_map(|(site, answer)| Some((site, answer.as_ref().ok()?)));
    if target.is_writable() || others.clone().any(|(_, other)| other.is_writable()) {
        return None;
    }
    if target.server_uuid == bound.target_server_uuid {
        let extra = target.gtid_executed.parse::<GtidSet>().ok()?.subtract(bound.fenced);
        if !target.channels.is_empty() || !extra.without(origin).is_empty() {
            return None;
        }
        if !extra.is_empty() {
            return Some(format!(
                "the target committed {extra} after its promotion, and is read-only again"
            ));
        }
    }
    others.find_map(|(site, other)| {
        let Some(all) = executed_or_received(other) else {
            return Some(format!(
                "cannot parse the GTID sets of \"{site}\", which may have transactions of the target"
            ));
        };
        let writes = all.only_from(origin).subtract(bound.fenced);
        (!writes.is_empty())
            .then(|| format!("the target committed {writes} after its promotion and lost them; \"{site}\" has them"))
    })
}
