//! Detects a lease epoch that has decreased because the API server was restored from a backup older than the group's
//! last failover.
//!
//! This affects no decision: promises and consents are unchanged, and the holder renews in the newest epoch that it has
//! held. The sidecar reports the decrease because everything else in that backup is outdated too.

use std::time::Duration;

use bloodraven_types::{LeaseEpoch, MonotonicTime};

use super::messages::{Notice, Work};

/// How long the lease may seem outdated. A request for consent can arrive before this sidecar has read the lease with
/// that epoch.
const EPOCH_LAG_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Whether the lease names an older epoch than the newest one known here.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EpochCheck {
    behind_since: Option<MonotonicTime>,
    reported: bool,
}

impl EpochCheck {
    /// Compares the epoch of the lease that was just read with the newest epoch that was consented to or held.
    pub(super) fn compare(&mut self, now: MonotonicTime, named: LeaseEpoch, known: LeaseEpoch, work: &mut Vec<Work>) {
        if named >= known {
            *self = Self::default();
            return;
        }
        let since = *self.behind_since.get_or_insert(now);
        if now.since(since) >= EPOCH_LAG_GRACE_PERIOD && !std::mem::replace(&mut self.reported, true) {
            work.push(Work::Report(Notice::EpochRegressed { named, known }));
        }
    }
}
