//! Signs that one GTID names different transactions on the primary and on a replica, which later GTID sets no longer
//! show.

use bloodraven_gtid::GtidSet;
use bloodraven_types::inspection::ServerSettings;

/// The evidence for detecting a reset of a primary. Its GTID set is not enough: a busy primary passes its old
/// transaction number between two probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogIdentity {
    reset_count: u64,
    has_purged: bool,
    first_events: Vec<String>,
}

impl LogIdentity {
    pub(super) fn of(settings: &ServerSettings) -> Self {
        Self {
            reset_count: settings.reset_count,
            has_purged: !settings.purged.is_empty(),
            first_events: settings.first_events.clone(),
        }
    }

    /// Whether the server was reset. `Com_reset` also counts `RESET REPLICA`, so the binary log must have restarted
    /// too.
    pub(super) fn was_reset_since(&self, before: &Self) -> bool {
        let began_again = before.has_purged || !self.first_events.starts_with(&before.first_events);
        self.reset_count > before.reset_count && !self.has_purged && began_again
    }
}

/// The primary's GTIDs that a replica has executed although the primary has not assigned them. The replica will skip
/// the real transactions.
///
/// Sites are probed concurrently, so a replica often seems ahead once. A GTID counts only if two inspections of the
/// primary lack it, and a later probe of the replica still has it.
#[derive(Clone, Debug, Default)]
pub(super) struct GtidsAheadOfPrimary {
    suspected: GtidSet,
    confirmed: GtidSet,
}

impl GtidsAheadOfPrimary {
    /// Records the GTIDs that the replica's last probe has and an inspection of the primary lacks.
    pub(super) fn record_comparison(&mut self, ahead: GtidSet) {
        self.confirmed = self.suspected.intersect(&ahead);
        self.suspected = ahead;
    }

    /// Whether a new probe of the replica proves the lead.
    pub(super) fn is_proven_by(&self, executed: &GtidSet) -> bool {
        !self.confirmed.intersect(executed).is_empty()
    }
}
