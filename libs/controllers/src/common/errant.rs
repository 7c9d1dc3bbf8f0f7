//! Remembers which errant transactions change no data, since proving that means reading a binary log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bloodraven_failover::repair::evidence;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{DatabaseError, DatabaseSession};
use bloodraven_types::{Group, ServerUuid};

/// More errant transactions than this are not examined: one empty transaction is committed for each, in a single round trip.
const MAX_TRANSACTIONS: u128 = 1_000;

/// The last set that was examined on each server, and whether it changes no data.
#[derive(Clone, Debug, Default)]
pub struct ErrantProofs(Arc<Mutex<BTreeMap<ServerUuid, (GtidSet, bool)>>>);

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
        match self.lock().get(&server) {
            Some((known, true)) if known.contains(errant) => return Ok(true),
            Some((known, false)) if errant.contains(known) => return Ok(false),
            Some(_) | None => {}
        }
        if errant.count() > MAX_TRANSACTIONS {
            return Ok(false);
        }
        let is_proven = match session.has_no_data_changes(errant).await {
            // Without a binary log, or the privilege to read it, there is no proof.
            Err(DatabaseError::Refused { .. }) => false,
            answer => answer?,
        };
        self.lock().insert(server, (errant.clone(), is_proven));
        Ok(is_proven)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServerUuid, (GtidSet, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
