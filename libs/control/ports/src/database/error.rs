//! The errors of a MySQL server, and what each says about the statement that failed.

use std::time::Duration;

use bloodraven_types::SiteName;

/// An error from a MySQL server. The variants distinguish whether the statement may have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    /// No session could be opened, or it broke while no role change was in progress.
    #[error("{site} is unreachable: {detail}")]
    Unreachable {
        /// The site.
        site: SiteName,
        /// The client's error message.
        detail: String,
    },
    /// The server returned an error, and the statement had no effect.
    #[error("{site} refused {statement:?} with {code}: {detail}")]
    Refused {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// The server's error number.
        code: u16,
        /// The server's error message.
        detail: String,
    },
    /// The statement timed out, and its session was killed and verified gone. The statement may already have taken
    /// effect, but cannot take effect *later*.
    #[error("{site} did not respond to {statement:?} within {timeout:?}; the session was killed")]
    Killed {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// The timeout that expired.
        timeout: Duration,
    },
    /// The statement may have taken effect, or may still, because its session could not be verified gone.
    #[error("the result of {statement:?} on {site} is unknown: {detail}")]
    OutcomeUnknown {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// The client's error message.
        detail: String,
    },
    /// The role lock is held by a session that could not be killed.
    #[error(
        "the role lock on {site} is held by session {holder}, which the controllers could not kill; run KILL {holder} there"
    )]
    RoleLockHeld {
        /// The site.
        site: SiteName,
        /// The holder's connection ID.
        holder: u64,
    },
    /// The server is running, but Bloodraven does not support it.
    #[error("{site} cannot be used: {detail}")]
    Unsupported {
        /// The site.
        site: SiteName,
        /// The server's version, the minimum supported version, and the fix.
        detail: String,
    },
    /// The response has an unexpected format.
    #[error("cannot parse the response of {site} to {statement:?}: {detail}")]
    Malformed {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// The parse error.
        detail: String,
    },
}

impl DatabaseError {
    /// The placeholder for the statement when the server rejects the login.
    pub const LOGIN_STATEMENT: &'static str = "(connect)";

    /// The error for a change that was not sent, because the session does not hold the role lock.
    pub fn without_role_lock(site: &SiteName) -> Self {
        Self::Refused {
            site: site.clone(),
            statement: "(change the role or the channel)".to_owned(),
            code: 0,
            detail: "the session does not hold the role lock".to_owned(),
        }
    }

    /// Whether the server did not respond at all. Such an error counts towards a loss window.
    pub const fn is_unresponsive(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Killed { .. } | Self::OutcomeUnknown { .. } => true,
            Self::Refused { .. } | Self::RoleLockHeld { .. } | Self::Unsupported { .. } | Self::Malformed { .. } => {
                false
            }
        }
    }

    /// Whether the server rejects the controller's account, which makes it as unusable as an unreachable server.
    pub fn is_login_rejected(&self) -> bool {
        matches!(self, Self::Refused { statement, .. } if statement == Self::LOGIN_STATEMENT)
    }

    /// Whether the controller's account may not kill the session (`ER_KILL_DENIED_ERROR`).
    pub const fn is_kill_denied(&self) -> bool {
        matches!(self, Self::Refused { code: 1095, .. })
    }

    /// Whether a session holds `LOCK INSTANCE FOR BACKUP`, which prevents stopping a replica's applier.
    pub const fn is_locked_for_backup(&self) -> bool {
        matches!(self, Self::Refused { code: 3857, .. })
    }

    /// Whether the statement may have had an effect.
    pub const fn may_have_taken_effect(&self) -> bool {
        match self {
            Self::Killed { .. } | Self::OutcomeUnknown { .. } => true,
            Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::RoleLockHeld { .. }
            | Self::Unsupported { .. }
            | Self::Malformed { .. } => false,
        }
    }
}

/// Why the outside source of a standby group cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// It does not respond.
    #[error("the source does not respond: {0}")]
    Unreachable(String),
    /// The Secret cannot be read, or the source rejects its account.
    #[error("cannot log in to the source: {0}")]
    LoginRejected(String),
    /// It is not a supported server, or the account lacks a privilege.
    #[error("the source cannot be used: {0}")]
    Unsuitable(String),
}
