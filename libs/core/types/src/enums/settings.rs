//! Enums for group settings, and the state of a recorded step.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

vocabulary!(
    /// The state of a recorded step (`fence.state`, `promotion.state`, `takeover.state`, `dns.state`).
    StepState {
        /// The intent is recorded. The step may or may not have been executed.
        Intended,
        /// The step's effect is verified.
        Applied,
        /// The promotion is verified by reading the server's current state.
        Confirmed,
        /// The cache takeover was acknowledged.
        Succeeded,
        /// The step failed.
        Failed,
    }
);

vocabulary!(
    /// How to handle a request made during the failover cooldown (`spec.plannedFailover.onCooldown`).
    OnCooldown {
        /// Reject the request with the outcome `NotStarted`.
        Reject,
        /// Keep the request and retry it automatically.
        Defer,
    }
);

vocabulary!(
    /// The algorithm that signs DNS updates (`spec.dns.rfc2136.algorithm`).
    TsigAlgorithm {
        /// `hmac-sha256`.
        HmacSha256,
        /// `hmac-sha384`.
        HmacSha384,
        /// `hmac-sha512`.
        HmacSha512,
    }
);

vocabulary!(
    /// What to do when the target cache does not catch up (`spec.dragonfly.plannedFailover.onSyncTimeout`).
    OnSyncTimeout {
        /// Promote MySQL anyway.
        Proceed,
        /// Roll back the planned failover.
        Fail,
    }
);

vocabulary!(
    /// When a commit is acknowledged to the client. If unset: once a replica has also received it, while there is one.
    /// `SemiSync`: the same, but writes stop while there is none. Neither loses an acknowledged write in an automatic
    /// failover. `Async`: once the primary has it, so an emergency failover may lose writes.
    Durability {
        /// Once the primary has it on disk. An emergency failover loses any writes that no other site had received.
        Async,
        /// Once `spec.semiSync.waitCount` other sites have also received it. An emergency failover loses no
        /// acknowledged write. Writes block while fewer than `spec.semiSync.minWaitCount` of those sites are available.
        SemiSync,
    }
);
