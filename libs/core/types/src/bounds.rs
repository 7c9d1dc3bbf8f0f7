//! The bounds of a planned failover's timers (PF-SET-01).
//!
//! The CRD schema rejects values outside these bounds. Admission checks them again for objects that were stored under
//! another schema, because a run with a zero timeout would fence its source and then fail.

use std::time::Duration;

use crate::record::Settings;
use crate::time::ConfigDuration;

/// The minimum and the maximum.
pub type Bounds = (Duration, Duration);

/// `maxLagWait`, in the spec and in a request.
pub const MAX_LAG_WAIT: Bounds = (SECOND, HOUR);
/// `drainTimeout`.
pub const DRAIN_TIMEOUT: Bounds = (SECOND, TEN_MINUTES);
/// `maxLagAtFence`.
pub const MAX_LAG_AT_FENCE: Bounds = (SECOND, HOUR);
/// `fenceGrace`.
pub const FENCE_GRACE: Bounds = (SECOND, Duration::from_secs(20));
/// The cache's `maxSyncWait`.
pub const MAX_SYNC_WAIT: Bounds = (SECOND, TEN_MINUTES);
/// `sidecar.leaseTimeout`.
pub const LEASE_TIMEOUT: Bounds = (Duration::from_secs(3), HOUR);

const SECOND: Duration = Duration::from_secs(1);
const TEN_MINUTES: Duration = Duration::from_secs(600);
const HOUR: Duration = Duration::from_secs(3600);

/// A timer that is out of bounds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {value}, which is out of bounds; use a duration from {least} to {most}")]
pub struct OutOfBounds {
    /// The field of the spec.
    pub field: &'static str,
    /// The invalid value.
    pub value: ConfigDuration,
    /// The minimum.
    pub least: ConfigDuration,
    /// The maximum.
    pub most: ConfigDuration,
}

/// Checks that a run's timers are within their bounds.
///
/// # Errors
/// When a timer is out of bounds. The error names the first one.
pub fn check(settings: &Settings) -> Result<(), OutOfBounds> {
    let own = [
        ("spec.plannedFailover.maxLagWait", settings.max_lag_wait, MAX_LAG_WAIT),
        (
            "spec.plannedFailover.drainTimeout",
            settings.drain_timeout,
            DRAIN_TIMEOUT,
        ),
        (
            "spec.plannedFailover.maxLagAtFence",
            settings.max_lag_at_fence,
            MAX_LAG_AT_FENCE,
        ),
        ("spec.plannedFailover.fenceGrace", settings.fence_grace, FENCE_GRACE),
    ];
    let cache = settings.dragonfly.as_ref().map(|cache| {
        (
            "spec.dragonfly.plannedFailover.maxSyncWait",
            cache.max_sync_wait,
            MAX_SYNC_WAIT,
        )
    });
    for (field, value, (least, most)) in own.into_iter().chain(cache) {
        if value.get() < least || value.get() > most {
            return Err(OutOfBounds {
                field,
                value,
                least: ConfigDuration::new(least),
                most: ConfigDuration::new(most),
            });
        }
    }
    Ok(())
}
