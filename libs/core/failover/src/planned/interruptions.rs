//! Conditions that end or roll back a run in any phase, before its input is processed: a removed site, a concurrent
//! failover, or an inconsistent record.

use bloodraven_group::history;
use bloodraven_group::ownership::claim;
use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::Step;
use bloodraven_types::record::{PlannedFailover, Rollback};
use bloodraven_types::{Group, Outcome, Reason, Timestamp};

use super::ending::{self, RunEnd, may_have_written, outcome_without_probe, roll_back};

/// Returns the termination or rollback that the object's state requires, regardless of the input.
pub(super) fn forced_transition(group: &Group, run: &PlannedFailover, now: Timestamp) -> Option<Step> {
    if !run.phase.needs_claim() || claim::is_released(group, run.run_id) {
        return None;
    }
    end_if_site_removed(group, run, now).or_else(|| handle_other_failover(group, run, now))
}

/// Ends the run immediately, without contacting any server, if its source or target has left the spec (PF-CLM-07).
fn end_if_site_removed(group: &Group, run: &PlannedFailover, now: Timestamp) -> Option<Step> {
    let missing = std::iter::once(&run.target_site)
        .chain(run.source_site.as_ref())
        .find(|site| group.site(site).is_none())?;
    let message =
        format!("site \"{missing}\" was removed from spec.sites during the run; check the remaining sites by hand");
    let end = RunEnd {
        outcome: outcome_without_probe(run),
        reason: Some(Reason::UnknownSite),
        warnings: Vec::new(),
        message,
        ambiguous_sites: Vec::new(),
    };
    Some(ending::end_run(group, run.clone(), end, now))
}

/// Handles a failover that was recorded while the run held the claim, which invalidates the run's evidence (PF-CLM-05).
///
/// Before the promotion intent, the run rolls back. After the intent, it requires manual recovery. A run that is
/// already rolling back no longer touches the target.
fn handle_other_failover(group: &Group, run: &PlannedFailover, now: Timestamp) -> Option<Step> {
    if history::has_no_other_failover(group, run) {
        return None;
    }
    let detail = "another failover was recorded after the run took the claim";
    if may_have_written(run) {
        if promotion_stage(group, run) != PromotionStage::Intended {
            return None;
        }
        let end = RunEnd {
            outcome: Outcome::ManualRecoveryRequired,
            reason: Some(Reason::AuthorityChanged),
            warnings: Vec::new(),
            message: detail.to_owned(),
            ambiguous_sites: Vec::new(),
        };
        return Some(ending::end_run(group, run.clone(), end, now));
    }
    let Some(rollback) = &run.rollback else {
        return Some(roll_back(group, run, Reason::AuthorityChanged, detail, now));
    };
    if rollback.reason == Reason::AuthorityChanged && run.promotion.is_none() {
        return None;
    }
    let mut next = run.clone();
    next.promotion = None;
    next.rollback = Some(Rollback {
        reason: Reason::AuthorityChanged,
        detail: detail.to_owned(),
        ..rollback.clone()
    });
    next.message = format!("rolling back ({}): {detail}", Reason::AuthorityChanged);
    Some(Step::status(group, next))
}
