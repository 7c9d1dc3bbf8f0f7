//! Classifies a failed write as refused or of unknown outcome.

use mysql_async::{Error, IoError, ServerError};

/// Why a write is not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnconfirmedKind {
    /// The server reported that the row was not committed.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

/// Server errors after which the row may still have been committed.
///
/// 1053 shutdown in progress, 1105 unknown error, 1180 error during COMMIT, 1317 interrupted, 1598 binary log failed,
/// 3032 offline mode (kills sessions mid-statement), 3100 a commit hook failed, 3169 session killed.
const AMBIGUOUS_ERROR_CODES: [u16; 8] = [1053, 1105, 1180, 1317, 1598, 3032, 3100, 3169];

/// The code of a write that took longer than the statement timeout.
pub(crate) const STATEMENT_TIMEOUT: &str = "statement-timeout";
/// The code of a connection that took longer than the connect timeout.
pub(crate) const CONNECT_TIMEOUT: &str = "connect-timeout";
/// The code of an `INSERT` response that carries no id.
pub(crate) const NO_ID: &str = "no-id";

/// Classifies the write that was in flight when `error` occurred.
///
/// Unknown is the safe default: an unknown write never counts as acknowledged, so it is harmless to classify a write
/// that was never sent as unknown.
pub(crate) fn classify_error(error: &Error) -> UnconfirmedKind {
    match error {
        Error::Server(ServerError { code, .. }) if !AMBIGUOUS_ERROR_CODES.contains(code) => UnconfirmedKind::Refused,
        Error::Server(_) | Error::Io(_) | Error::Driver(_) | Error::Other(_) | Error::Url(_) => {
            UnconfirmedKind::Unknown
        }
    }
}

/// Returns the code under which an error is counted: the MySQL error number, or a name.
pub(crate) fn error_code(error: &Error) -> String {
    match error {
        Error::Server(ServerError { code, .. }) => code.to_string(),
        Error::Io(IoError::Io(_)) => "connection-lost".to_owned(),
        Error::Io(_) => "tls".to_owned(),
        Error::Driver(mysql_async::DriverError::ConnectionClosed) => "connection-lost".to_owned(),
        Error::Driver(_) => "driver".to_owned(),
        Error::Other(_) => "other".to_owned(),
        Error::Url(_) => "url".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(code: u16) -> Error {
        Error::Server(ServerError {
            code,
            message: String::new(),
            state: "HY000".to_owned(),
        })
    }

    /// A read-only refusal is a refusal; a lost connection or an error during COMMIT leaves the outcome unknown
    /// (spec: SB-01).
    #[test]
    fn an_unknown_outcome_is_never_classified_as_refused() {
        assert_eq!(classify_error(&server(1290)), UnconfirmedKind::Refused);
        assert_eq!(error_code(&server(1290)), "1290");
        for open in AMBIGUOUS_ERROR_CODES {
            assert_eq!(classify_error(&server(open)), UnconfirmedKind::Unknown);
        }
        let lost = Error::Io(IoError::Io(std::io::ErrorKind::UnexpectedEof.into()));
        assert_eq!(classify_error(&lost), UnconfirmedKind::Unknown);
        assert_eq!(error_code(&lost), "connection-lost");
        let closed = Error::Driver(mysql_async::DriverError::ConnectionClosed);
        assert_eq!(classify_error(&closed), UnconfirmedKind::Unknown);
        assert_eq!(error_code(&closed), "connection-lost");
    }
}
