//! The protocol between the plugin and its MySQL client: one line of JSON for each request and each response.
//!
//! The client is a separate binary (`kubectl-bloodraven-mysql`), so that the plugin can be built without it. It also
//! issues certificates.

use std::fmt;
use std::path::PathBuf;

use bloodraven_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::facts::Table;

/// The protocol version, which the client prints first. A mismatch means that the client is from another release.
pub const PROTOCOL_VERSION: u32 = 4;

/// With this flag and a path, the client copies that file to its output. The sidecar's image has no `cat`.
pub const COPY_FLAG: &str = "--copy-to-stdout";

/// A request from the plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Opens a named session, replacing any earlier one with that name.
    Connect {
        /// The session's name.
        session: String,
        /// The server and the credentials.
        login: Target,
    },
    /// Executes statements in a session.
    Ask {
        /// The session's name.
        session: String,
        /// One statement or more.
        text: Text,
    },
    /// Closes a session.
    Close {
        /// The session's name.
        session: String,
    },
    /// Issues the certificates that are missing or expire soon.
    Certify(Order),
    /// Prints transactions. Any number of [`Reply::Line`] precede the response.
    Print {
        /// The transactions.
        source: Transactions,
        /// The server that has their tables.
        login: Option<Target>,
    },
}

/// The transactions to print.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Transactions {
    /// This GTID set, from the server's binary logs.
    OnServer(String),
    /// All of this binary log file.
    InFile(PathBuf),
}

/// A request for a set of certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// The current time.
    pub now: Timestamp,
    /// The signing CA. If `None`, one is created.
    pub authority: Option<Certified>,
    /// Whether an earlier order created the CA. If so, it is renewed before it expires.
    pub is_own: bool,
    /// The required certificates.
    pub wanted: Vec<Wanted>,
}

/// One required certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Wanted {
    /// The DNS name that the certificate must be valid for.
    pub name: String,
    /// The existing certificate and the CA certificate stored with it, which is empty if it comes from elsewhere.
    pub present: Option<(Certified, String)>,
}

/// A certificate and its key, PEM. `Debug` does not show the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certified {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

/// The result of an [`Order`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issue {
    /// The CA, if it was created or renewed.
    pub authority: Option<Made>,
    /// The CA certificate to trust from now on. Empty if there is no CA and none was created.
    pub trusted: String,
    /// The outcome for each name, in the sequence of [`Order::wanted`].
    pub certificates: Vec<Outcome>,
}

/// The outcome for one name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The existing certificate is valid.
    Sound,
    /// A certificate was issued.
    Made(Made),
    /// The existing certificate was kept despite this problem.
    Left(String),
}

/// A newly issued certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Made {
    /// The reason for issuing it.
    pub why: String,
    /// The certificate.
    pub certified: Certified,
}

/// A server's address and the credentials for it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// A name or an IP address.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The host name that the server's certificate must be valid for.
    pub certificate_host: String,
    /// Encryption.
    pub encryption: Encryption,
    /// The user name.
    pub user: String,
    /// The password.
    pub password: String,
}

/// The TLS mode of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Encryption {
    /// No encryption.
    Disabled,
    /// Encrypted, without verifying the certificate.
    Required,
    /// Encrypted; the certificate must be signed by the CA in this PEM file.
    VerifyCa(PathBuf),
    /// Encrypted; the certificate must be signed by the CA in this PEM file and match the host name.
    VerifyIdentity(PathBuf),
}

/// SQL text. It may contain a password, so `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Text(pub String);

/// A response from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply {
    /// The result set of each statement. Empty for opening or closing a session.
    Done(Vec<Table>),
    /// The server refused the login or a statement.
    Refused {
        /// The server's error number.
        code: u16,
        /// The error message, with a hint for fixing it.
        detail: String,
    },
    /// The server did not respond.
    Silent(String),
    /// A line of output.
    Line(Text),
    /// The certificates, or the reason why they could not be issued.
    Certified(Result<Issue, CertifyError>),
}

/// Why the client could not issue the certificates. Only the message crosses the process boundary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{0}")]
pub struct CertifyError(pub String);

impl fmt::Debug for Certified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.user, self.host, self.port)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}
