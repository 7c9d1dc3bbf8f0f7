//! Proves that errant transactions change no data, by reading a binary log.
//!
//! A server that is recloned keeps its UUID, and gets empty transactions with the discarded GTIDs. So a proof is never
//! reused, and a failed one is remembered only until the group's next reclone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{DatabaseError, DatabaseSession};
use bloodraven_reconcile::repair::evidence;
use bloodraven_types::{Group, ServerUuid, Timestamp};

/// More errant transactions than this are not examined: one empty transaction is committed for each, in a single round trip.
const MAX_TRANSACTIONS: u128 = 1_000;

/// The last failed proof on each server, so that a diverged site's binary log is not read on every pass.
#[derive(Clone, Debug, Default)]
pub struct ErrantProofs(Arc<Mutex<BTreeMap<ServerUuid, FailedProof>>>);

#[derive(Debug)]
struct FailedProof {
    transactions: GtidSet,
    /// The start and the end of the group's latest reclone at the time.
    reclone: Option<(Timestamp, Option<Timestamp>)>,
}

impl ErrantProofs {
    /// Whether the server's binary log proves that these transactions change no data.
    pub(crate) async fn has_no_data_changes(
        &self,
        group: &Group,
        session: &mut impl DatabaseSession,
        server: ServerUuid,
        errant: &GtidSet,
    ) -> Result<bool, DatabaseError> {
        if !evidence::is_binary_log_evidence(group, &session.address().site, server, errant) {
            return Ok(false);
        }
        let reclone = group.status.reclone.as_deref();
        let reclone = reclone.map(|reclone| (reclone.start_time, reclone.completion_time));
        let applies = |failed: &FailedProof| failed.reclone == reclone && errant.contains(&failed.transactions);
        if errant.count() > MAX_TRANSACTIONS || self.lock().get(&server).is_some_and(applies) {
            return Ok(false);
        }
        let is_proven = match session.has_no_data_changes(errant).await {
            // Without a binary log, or the privilege to read it, there is no proof.
            Err(DatabaseError::Refused { .. }) => false,
            answer => answer?,
        };
        if !is_proven {
            let transactions = errant.clone();
            self.lock().insert(server, FailedProof { transactions, reclone });
        }
        Ok(is_proven)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServerUuid, FailedProof>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
