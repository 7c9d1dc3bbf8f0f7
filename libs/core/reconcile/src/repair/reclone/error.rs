//! The reasons why a reclone cannot start.

use bloodraven_group::probe_results::ProbeError;
use bloodraven_gtid::ParseGtidError;
use bloodraven_types::SiteName;

use super::{abbreviate, gtid_prefix};

/// A request does not confirm the data that the reclone would discard.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConsentError {
    #[error(
        "the errant GTID set of site \"{site}\" does not begin with {given:?}; use {site}:gtidPrefix={}",
        gtid_prefix(.divergent)
    )]
    WrongPrefix {
        site: SiteName,
        given: String,
        divergent: String,
    },
    #[error("site \"{site}\" has no known errant transactions; use {site}:confirm={group}")]
    NoErrantTransactions { site: SiteName, group: String },
    #[error(
        "site \"{site}\" has errant transactions that would be lost: {}; to discard them, use {site}:gtidPrefix={}",
        abbreviate(.divergent),
        gtid_prefix(.divergent)
    )]
    ErrantTransactions { site: SiteName, divergent: String },
    #[error("{given:?} is not the name of the group; use {site}:confirm={group}")]
    WrongGroup {
        site: SiteName,
        given: String,
        group: String,
    },
}

/// The servers' current state does not allow a clone.
#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    /// The recipient or the primary did not respond.
    #[error("site \"{site}\" is unreachable: {error}")]
    Unreachable {
        /// The site.
        site: SiteName,
        /// The probe's error.
        error: ProbeError,
    },
    /// There is no probe result for the recipient or the primary.
    #[error("site \"{0}\" was not probed")]
    NotProbed(SiteName),
    /// The primary is unknown, or is the recipient.
    #[error("no site other than \"{0}\" is known to be the primary")]
    NoOtherPrimary(SiteName),
    /// The primary is read-only or offline.
    #[error("the primary \"{0}\" is not accepting writes")]
    PrimaryNotWritable(SiteName),
    /// The recipient is not fenced.
    #[error("site \"{0}\" is writable; it must be fenced first")]
    RecipientWritable(SiteName),
    /// The recipient and the primary have the same `server_uuid`.
    #[error("sites \"{site}\" and \"{primary}\" are the same server")]
    SameServer {
        /// The recipient.
        site: SiteName,
        /// The primary.
        primary: SiteName,
    },
    /// Another site replicates from the recipient.
    #[error("site \"{replica}\" still replicates from \"{site}\"; if that replica is blocked too, reclone it first")]
    HasReplica {
        /// The recipient.
        site: SiteName,
        /// Its replica.
        replica: SiteName,
    },
    /// A site's executed GTID set is malformed.
    #[error("cannot parse the executed GTID set of site \"{site}\": {error}")]
    InvalidExecutedSet {
        /// The site.
        site: SiteName,
        /// The syntax error.
        error: ParseGtidError,
    },
    /// A site's retrieved GTID set is malformed.
    #[error("cannot parse the retrieved GTID set of site \"{site}\": {error}")]
    InvalidRetrievedSet {
        /// The site.
        site: SiteName,
        /// The syntax error.
        error: ParseGtidError,
    },
}
