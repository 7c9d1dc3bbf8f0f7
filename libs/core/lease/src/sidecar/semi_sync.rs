//! Keeps semi-sync as the status records it.
//!
//! An emergency failover takes stopped acknowledgers as proof that the primary cannot commit. That holds only while the
//! primary's commits wait without a timeout, and the controllers cannot repair a primary that they cannot reach.

use bloodraven_types::group::SemiSyncInForce;

use super::messages::{Notice, SemiSyncProbe, ServerProbe, Work};

/// The state of the checks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SemiSyncWatch {
    is_in_flight: bool,
    /// Whether the server was seen with no waiting commit since its settings were last in doubt. A commit keeps the timeout
    /// that it began with, and can still cause a fallback to asynchronous replication.
    is_settled: bool,
    has_reported: bool,
}

impl SemiSyncWatch {
    /// Reads the settings after a probe, if a failover could rely on them. `in_force` is absent during a fence.
    pub(super) fn handle_probe(&mut self, in_force: Option<SemiSyncInForce>, probe: ServerProbe, work: &mut Vec<Work>) {
        if !probe.writable || in_force.is_none_or(|in_force| in_force.server_uuid != probe.server_uuid) {
            self.is_settled = false;
        } else if !self.is_in_flight {
            self.is_in_flight = true;
            work.push(Work::ReadSemiSync {
                with_status: !self.is_settled,
            });
        }
    }

    /// Restores the settings if they are weaker than `in_force`.
    pub(super) fn handle_read(
        &mut self,
        in_force: Option<SemiSyncInForce>,
        found: Option<SemiSyncProbe>,
        work: &mut Vec<Work>,
    ) {
        self.is_in_flight = false;
        let Some((SemiSyncInForce { wait_count, .. }, found)) = in_force.zip(found) else {
            self.is_settled = false;
            return;
        };
        let has_fallen_back = found.has_fallen_back == Some(true);
        if found.is_lossless && found.wait_count >= u64::from(wait_count) && !has_fallen_back {
            self.is_settled |= found.waiting_commits == Some(0);
            self.has_reported = false;
            return;
        }
        (self.is_in_flight, self.is_settled) = (true, false);
        work.push(Work::RestoreSemiSync {
            wait_count,
            has_fallen_back,
        });
        if !std::mem::replace(&mut self.has_reported, true) {
            work.push(Work::Report(Notice::RestoringSemiSync));
        }
    }

    /// Records that an attempt to restore the settings has ended. The next read shows its result.
    pub(super) const fn handle_restored(&mut self) {
        self.is_in_flight = false;
    }
}
