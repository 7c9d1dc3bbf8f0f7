//! Kills a session from a second connection and confirms that it is gone, so that its statement cannot take effect
//! later.

use std::time::Duration;

use bloodraven_types::ServerUuid;

use crate::connection::Connection;
use crate::connector::{ConnectError, Connector};
use crate::rows::{RowParseError, column, only_row, parse_column};
use crate::statement::{SESSION_LOCK_PREFIX, quoted};

/// Time to wait for a killed session to disappear.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval between checks for the killed session. A check takes about 0.1 ms.
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// `ER_NO_SUCH_THREAD`: the session no longer exists.
pub(crate) const NO_SUCH_THREAD: u16 = 1094;

/// Identifies a session unambiguously.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionIdentity {
    /// The server.
    pub(crate) server_uuid: ServerUuid,
    /// The connection ID, which is unique only until the server restarts.
    pub(crate) connection_id: u64,
    /// The globally unique suffix of the session's lock name.
    pub(crate) token: String,
}

/// The reason why the termination of a session could not be confirmed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KillError {
    #[error("cannot open a second connection to kill the session: {0}")]
    Connect(#[from] ConnectError),
    #[error("the connection used to kill the session failed: {0}")]
    Client(#[from] mysql_async::Error),
    #[error("cannot parse the state of the session: {0}")]
    Malformed(RowParseError),
    #[error("a different server now responds at this address: server_uuid is {found}, expected {expected}")]
    OtherServer { expected: ServerUuid, found: ServerUuid },
    #[error("session {connection_id} still exists {waited:?} after it was killed")]
    StillRunning { connection_id: u64, waited: Duration },
}

/// The state of a session, as seen from another connection.
struct SessionState {
    server_uuid: ServerUuid,
    holds_its_lock: bool,
    is_listed: bool,
}

/// Kills the session and waits until it is gone. Takes at most the connect timeout plus [`KILL_TIMEOUT`].
pub(crate) async fn kill_and_confirm(connector: &Connector, identity: &SessionIdentity) -> Result<(), KillError> {
    let (_, mut side) = connector.log_in(connector.deadline()).await?;
    let outcome = match tokio::time::timeout(KILL_TIMEOUT, kill_until_gone(&mut side, identity)).await {
        Ok(outcome) => outcome,
        Err(_elapsed) => Err(KillError::StillRunning {
            connection_id: identity.connection_id,
            waited: KILL_TIMEOUT,
        }),
    };
    drop(side);
    outcome
}

/// A session holds its lock until its last statement has finished. If the lock is already free before the kill, the
/// session is gone even if its ID is listed: the server has restarted and reused the ID.
async fn kill_until_gone(side: &mut Connection, identity: &SessionIdentity) -> Result<(), KillError> {
    let mut killed = false;
    loop {
        let state = probe_session(side, identity).await?;
        if state.server_uuid != identity.server_uuid {
            return Err(KillError::OtherServer {
                expected: identity.server_uuid,
                found: state.server_uuid,
            });
        }
        let exists = state.holds_its_lock || (killed && state.is_listed);
        if !exists {
            return Ok(());
        }
        if state.holds_its_lock && !killed {
            kill(side, identity.connection_id).await?;
            killed = true;
        } else {
            tokio::time::sleep(KILL_POLL_INTERVAL).await;
        }
    }
}

async fn probe_session(side: &mut Connection, identity: &SessionIdentity) -> Result<SessionState, KillError> {
    let id = identity.connection_id;
    let lock = quoted(&format!("{SESSION_LOCK_PREFIX}{}", identity.token));
    let query = format!(
        "SELECT @@server_uuid AS server_uuid, IFNULL(IS_USED_LOCK({lock}) = {id}, 0) AS holds_its_lock, \
         EXISTS (SELECT 1 FROM information_schema.processlist WHERE id = {id}) AS is_listed"
    );
    let answer = side.query(&query).await?;
    let row = only_row(&answer, 0).map_err(KillError::Malformed)?;
    let read = || -> Result<SessionState, RowParseError> {
        Ok(SessionState {
            server_uuid: parse_column(row, "server_uuid")?,
            holds_its_lock: column(row, "holds_its_lock")?,
            is_listed: column(row, "is_listed")?,
        })
    };
    read().map_err(KillError::Malformed)
}

async fn kill(side: &mut Connection, connection_id: u64) -> Result<(), KillError> {
    match side.query(&format!("KILL CONNECTION {connection_id}")).await.map(drop) {
        Err(mysql_async::Error::Server(error)) if error.code == NO_SUCH_THREAD => Ok(()),
        outcome => Ok(outcome?),
    }
}
