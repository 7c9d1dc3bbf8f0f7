//! Compares a replica with the primary (PF-TOP-04). The replica is read first, so that a transaction in transit never looks
//! like a divergence (report B10).

use bloodraven_group::lineage::{History, SiteData};
use bloodraven_group::view::{ServerView, points_to};
use bloodraven_group::{fitness, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_health::topology::missing_purged_transactions;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::source::SourceState;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, HolderIdentity, ServerUuid, SiteName, SiteSpec};

use super::result::ConvergenceResult;
use crate::standby::{SourceView, is_merely_ahead, received};

/// A replica that has been read, and whose primary has not.
pub struct Comparison<'a> {
    replica: &'a ServerView,
    primary: &'a SiteSpec,
    transactions: GtidSet,
}

/// What the GTID sets show. An incomplete replica keeps replicating: its problems already rule out every job for which its
/// data matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The replica has transactions that the primary lacks.
    Diverged(ConvergenceResult),
    /// The replica should be repointed, unless the primary has purged transactions beyond these.
    Repoint(GtidSet),
    /// The replica follows the primary. If that has purged the missing transactions, both threads run but never get them.
    Behind,
    /// The replica follows the primary, and can only lack data from before GTIDs were enabled.
    CaughtUp,
}

impl<'a> Comparison<'a> {
    /// Unless the replica follows the primary, received transactions count as executed, because a new source would discard them.
    ///
    /// # Errors
    /// With the result for a writable site, which is not compared.
    pub fn begin(replica: &'a ServerView, primary: &'a SiteSpec) -> Result<Self, ConvergenceResult> {
        if replica.is_writable() {
            let detail = "the replica is writable; it must be fenced before it is repointed";
            return Err(ConvergenceResult::blocked(ConvergenceReason::SourceMismatch, detail));
        }
        let follows = replica
            .only_channel()
            .is_some_and(|channel| channel.is_running() && points_to(channel, primary));
        let transactions = if follows {
            replica.executed.clone()
        } else {
            replica.transactions()
        };
        Ok(Self {
            replica,
            primary,
            transactions,
        })
    }

    /// The transactions that may be commits in progress. The primary sends those before it shows them as executed.
    pub fn possible_commits(&self, server: ServerUuid, executed: &GtidSet) -> Option<GtidSet> {
        let ahead = self.transactions.subtract(executed);
        (!ahead.is_empty() && ahead.without(server.as_uuid()).is_empty()).then_some(ahead)
    }

    /// The result for a site of a standby that has transactions which its head lacks. That is no divergence if they come from
    /// the outside source. While that does not respond, an earlier verdict stands.
    pub fn reconsider(
        &self,
        group: &Group,
        site: &SiteName,
        diverged: ConvergenceResult,
        head: &GtidSet,
        outside: Option<&SourceView>,
    ) -> ConvergenceResult {
        let was_diverged = fitness::status_of(group, site).is_some_and(|status| status.divergent_gtid.is_some());
        // A group that has left its source's history continues with the site that has the most of its own.
        let outside =
            outside.filter(|_| standby::status(group).is_none_or(|status| status.state != SourceState::Diverged));
        let uncompared = received::uncompared(group, self.replica, received::last_compared(group));
        let is_ahead = |ahead| !uncompared.contains(ahead) && is_merely_ahead(group, ahead, head, outside);
        if diverged.divergent.as_ref().is_some_and(is_ahead) && (outside.is_some() || !was_diverged) {
            return ConvergenceResult::pending(
                ConvergenceReason::SourceMismatch,
                "the site waits for the head to catch up with it",
            );
        }
        diverged
    }

    /// Judges the replica by the primary's server and transactions. Those in `harmless` do not count as a divergence.
    pub fn judge(&self, group: &Group, server: ServerUuid, executed: &GtidSet, harmless: &GtidSet) -> Verdict {
        // The primary would use a GTID of its own a second time, and the replica would skip that transaction.
        let all = self
            .transactions
            .subtract(&harmless.subtract(executed).without(server.as_uuid()));
        let history = History::complete(group, HolderIdentity::new(self.primary.name.clone(), server), executed);
        let standing = history.classify(SiteData {
            server_uuid: self.replica.server_uuid,
            transactions: &all,
            problems: &[],
        });
        let follows = self.replica.only_channel().is_some_and(|channel| {
            channel.is_running()
                && channel
                    .source_uuid
                    .map_or_else(|| points_to(channel, self.primary), |source| source == server)
        });
        match standing.into_errant() {
            divergent @ Some(_) => Verdict::Diverged(ConvergenceResult {
                state: ConvergenceState::Blocked,
                reason: ConvergenceReason::GTIDDiverged,
                divergent,
                detail: None,
            }),
            None if follows && all.contains(executed) => Verdict::CaughtUp,
            None if follows => Verdict::Behind,
            // While the applier runs, the relay log is kept and its transactions are not requested again.
            None if self.replica.is_applying() => Verdict::Repoint(all),
            None => Verdict::Repoint(self.replica.executed.clone()),
        }
    }

    /// The result if a replica with these transactions needs some that the primary has purged.
    pub fn find_purged_gap(&self, transactions: &GtidSet, purged: &GtidSet) -> Option<ConvergenceResult> {
        let lost = missing_purged_transactions(transactions, purged)?;
        let detail = format!(
            "the replica lacks {} that \"{}\" has purged from its binary logs: {lost}",
            counted(lost.count(), "transaction"),
            self.primary.name
        );
        Some(ConvergenceResult::blocked(
            ConvergenceReason::TransactionsPurged,
            detail,
        ))
    }

    /// The result for a replica that has every transaction but no table.
    pub fn without_data(&self) -> ConvergenceResult {
        let detail = format!(
            "the replica has none of the tables of \"{}\": they predate that server's GTIDs, so a reclone is required",
            self.primary.name
        );
        ConvergenceResult::blocked(ConvergenceReason::TransactionsPurged, detail)
    }
}
