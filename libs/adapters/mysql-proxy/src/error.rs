//! Why a session or a connection attempt ends, and the errors that clients get.

use std::time::Duration;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::reply::ServerError;

/// A MySQL error number and its SQLSTATE. Drivers treat the class `08` as a lost connection.
#[derive(Clone, Copy)]
pub(crate) struct Code(pub(crate) u16, &'static [u8; 5]);

pub(crate) const TOO_MANY_CONNECTIONS: Code = Code(1040, b"08004");
pub(crate) const BAD_HANDSHAKE: Code = Code(1043, b"08S01");
pub(crate) const ACCESS_DENIED: Code = Code(1045, b"28000");
pub(crate) const UNKNOWN_COMMAND: Code = Code(1047, b"08S01");
pub(crate) const SERVER_SHUTDOWN: Code = Code(1053, b"08S01");
pub(crate) const NO_SUCH_THREAD: Code = Code(1094, b"HY000");
pub(crate) const UNKNOWN_ERROR: Code = Code(1105, b"HY000");
const ABORTED_CONNECTION: Code = Code(1152, b"08S01");
const PACKET_TOO_LARGE: Code = Code(1153, b"08S01");
const TOO_MANY_USER_CONNECTIONS: Code = Code(1203, b"42000");
const USER_LIMIT_REACHED: Code = Code(1226, b"42000");
pub(crate) const UNSUPPORTED_AUTH: Code = Code(1251, b"08004");
pub(crate) const MUST_CHANGE_PASSWORD: Code = Code(1820, b"HY000");
const OFFLINE_MODE: Code = Code(3032, b"HY000");
pub(crate) const SECURE_TRANSPORT_REQUIRED: Code = Code(3159, b"HY000");

impl Code {
    /// An error that names the proxy as its origin.
    pub(crate) fn with(self, message: impl std::fmt::Display) -> ServerError {
        ServerError {
            code: self.0,
            state: Some(*self.1),
            message: format!("bloodraven-proxy: {message}").into_bytes(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("timed out")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("a packet exceeds the limit of {0} bytes")]
    TooLarge(usize),
    /// The server's refusal, or the proxy's.
    #[error(transparent)]
    Refused(#[from] ServerError),
    #[error("{0}")]
    UnusableServer(String),
    #[error("no writable primary within {timeout:?} (proxy.hold-timeout): {cause}; the statement was not sent")]
    HoldExpired { timeout: Duration, cause: String },
    #[error("cannot restore the session on the new primary: {0}; the statement was not sent")]
    NotRestored(ServerError),
    #[error("the primary was lost while the session had {0}")]
    Cut(&'static str),
    #[error("{0} was lost in a failover; the statement was not sent")]
    StateLost(&'static str),
    #[error("the session was idle and pinned in a planned failover (proxy.close-pinned-after)")]
    Evicted,
}

impl Error {
    /// Whether a later connection attempt may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Io(_) | Self::TimedOut(_) | Self::UnusableServer(_) => true,
            Self::Refused(error) => [SERVER_SHUTDOWN.0, OFFLINE_MODE.0].contains(&error.code),
            // The session's previous connection may still count towards a limit.
            Self::NotRestored(error) => [
                SERVER_SHUTDOWN.0,
                OFFLINE_MODE.0,
                TOO_MANY_CONNECTIONS.0,
                TOO_MANY_USER_CONNECTIONS.0,
                USER_LIMIT_REACHED.0,
            ]
            .contains(&error.code),
            Self::Malformed(_)
            | Self::TooLarge(_)
            | Self::HoldExpired { .. }
            | Self::Cut(_)
            | Self::StateLost(_)
            | Self::Evicted => false,
        }
    }

    /// The client's last packet. There is none if a statement may have been executed, because an error packet would
    /// claim that it failed.
    pub(crate) fn for_client(&self) -> Option<ServerError> {
        match self {
            Self::Refused(error) => Some(ServerError {
                state: error.state.or(Some(*UNKNOWN_ERROR.1)),
                ..error.clone()
            }),
            Self::TooLarge(_) => Some(PACKET_TOO_LARGE.with(self)),
            Self::HoldExpired { .. } | Self::NotRestored(_) | Self::StateLost(_) => Some(ABORTED_CONNECTION.with(self)),
            Self::Io(_)
            | Self::Malformed(_)
            | Self::TimedOut(_)
            | Self::UnusableServer(_)
            | Self::Cut(_)
            | Self::Evicted => None,
        }
    }
}
