//! Detects a replica that lacks data which replication never delivers: tables that predate GTIDs, or were written
//! without binary logging. No GTID set reveals them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_ports::{DatabaseError, DatabaseSession};
use bloodraven_types::ServerUuid;

/// The servers known to have tables. A server is queried only until it has some, because the query is slow on a large
/// server.
#[derive(Clone, Debug, Default)]
pub struct TablePresence(Arc<Mutex<BTreeSet<ServerUuid>>>);

impl TablePresence {
    /// Whether a fully caught-up replica has no tables although its primary has some. Each session comes with its
    /// `server_uuid`, so that a replica known to have tables costs no query.
    pub(crate) async fn lacks_data<S: DatabaseSession>(
        &self,
        primary: &mut S,
        primary_server: ServerUuid,
        follower: &mut S,
        server: ServerUuid,
    ) -> Result<bool, DatabaseError> {
        if self.has_tables(follower, server).await? || !self.has_tables(primary, primary_server).await? {
            return Ok(false);
        }
        // The first table may have just been created and not be replicated yet.
        let (_, made) = primary.read_gtid_executed().await?;
        let (_, applied) = follower.read_gtid_executed().await?;
        Ok(applied.contains(&made) && !self.has_tables(follower, server).await?)
    }

    /// Whether the server has application tables. A query that is refused for lack of privileges is no evidence against
    /// the server, and one that times out means many tables, so both count as yes.
    pub(crate) async fn has_tables(
        &self,
        session: &mut impl DatabaseSession,
        server: ServerUuid,
    ) -> Result<bool, DatabaseError> {
        if self.lock().contains(&server) {
            return Ok(true);
        }
        let found = match session.has_tables().await {
            Err(DatabaseError::Refused { .. } | DatabaseError::Killed { .. }) => true,
            answer => answer?,
        };
        if found {
            self.lock().insert(server);
        }
        Ok(found)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeSet<ServerUuid>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
