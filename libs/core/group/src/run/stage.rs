//! Derives the stage of a planned promotion from the failover record and the confirmation annotation.

use bloodraven_types::record::PlannedFailover;
use bloodraven_types::{Group, Timestamp};

use crate::history;
use crate::ownership::claim;

/// The progress of a promotion according to one read of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromotionStage {
    /// The intent is durable; the promotion may or may not have been carried out.
    Intended,
    /// The promotion is confirmed and its failover record durable.
    Recorded {
        /// When the promotion was confirmed.
        at: Timestamp,
    },
    /// The claim is released.
    Released {
        /// When the promotion was confirmed.
        at: Timestamp,
    },
}

/// Returns the progress of the run's promotion.
pub fn promotion_stage(group: &Group, run: &PlannedFailover) -> PromotionStage {
    if let Some(at) = claim::confirmed_at(group, run.run_id) {
        return PromotionStage::Released { at };
    }
    match history::failover_record(group) {
        Ok(Some(record)) if history::is_own_record(run, &record) => PromotionStage::Recorded { at: record.time },
        Ok(Some(_) | None) | Err(_) => PromotionStage::Intended,
    }
}
