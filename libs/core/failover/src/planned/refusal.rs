//! The reasons for which a request cannot start now.

use bloodraven_types::{Reason, Timestamp, WaitReason};

/// Why a request cannot start now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Waiting would not help, so the run ends as `NotStarted`.
    Reject {
        /// The reason to record.
        reason: Reason,
        /// A description of the problem.
        detail: String,
    },
    /// A failover was recorded within the cooldown.
    Cooldown {
        /// When the cooldown expires.
        until: Timestamp,
    },
    /// A deployment holds the group.
    Hold {
        /// When the earliest hold expires unless it is renewed.
        until: Timestamp,
        /// A description of the holds.
        detail: String,
    },
    /// The condition may be transient, so the run waits.
    Wait {
        /// The wait reason to record.
        reason: WaitReason,
        /// A description of the condition.
        detail: String,
    },
}
