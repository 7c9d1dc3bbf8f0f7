//! The lab's error type. Errors are read by a developer at a terminal, so each names the component or process that
//! failed, the operation and the fix.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_server_binaries::InstallError;

use crate::process_name::ProcessName;

/// An error while installing, starting, using or removing servers.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LabError {
    /// A component is not installed, a file operation failed, or a binary could not be started.
    #[error(transparent)]
    Install(#[from] InstallError),
    /// A state file of the lab cannot be parsed.
    #[error("cannot parse {path}: {source}")]
    State {
        /// The file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
    /// A process logged a secret.
    #[error("line {line} of {path} contains a password or a private key")]
    SecretInLog {
        /// The log.
        path: PathBuf,
        /// The line number.
        line: usize,
    },
    /// No free port is left in the lab's range.
    #[error("no free port is left for {port} on {host} between {first} and {last}")]
    NoFreePort {
        /// The purpose of the port.
        port: String,
        /// The address to listen on.
        host: std::net::IpAddr,
        /// First port number that was tried.
        first: u16,
        /// Last port number that was tried.
        last: u16,
    },
    /// An option is invalid.
    #[error("lab option {option}: {reason}")]
    Option {
        /// The option's name.
        option: &'static str,
        /// Why the value is invalid.
        reason: String,
    },
    /// A lab of this name is already up.
    #[error("a lab named {name} is already up (state in {path}); stop it with `cargo xtask lab down --name {name}`")]
    AlreadyUp {
        /// The lab's name.
        name: String,
        /// The lab's state directory.
        path: PathBuf,
    },
    /// Fewer requests than expected triggered a fault.
    #[error("{hits} requests triggered the fault within {waited:?}; expected {wanted}")]
    FaultNotReached {
        /// The expected number of requests.
        wanted: u32,
        /// The actual number of requests.
        hits: u32,
        /// The time spent waiting.
        waited: Duration,
    },
    /// No lab of this name is up.
    #[error("no lab named {name} is up (no state in {path}); start it with `cargo xtask lab up --name {name}`")]
    NoSuchLab {
        /// The lab's name.
        name: String,
        /// The expected state directory.
        path: PathBuf,
    },
    /// The lab has no such site, process, account or kubeconfig.
    #[error("this lab has no {kind} named {name}; it has: {}", known.join(", "))]
    Unknown {
        /// The kind of object.
        kind: &'static str,
        /// The requested name.
        name: String,
        /// The names that exist.
        known: Vec<String>,
    },
    /// A process exited before it became ready.
    #[error("{process} exited during startup ({status}); last lines of {log}:\n{tail}")]
    Died {
        /// The process.
        process: ProcessName,
        /// The exit status.
        status: String,
        /// The log file.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A process did not reach the expected state in time.
    #[error("{process} was not {state} after {waited:?}; last lines of {log}:\n{tail}")]
    TimedOut {
        /// The process.
        process: ProcessName,
        /// The expected state.
        state: &'static str,
        /// The time spent waiting.
        waited: Duration,
        /// The log file.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// An attempt to start a running process or to signal a stopped one.
    #[error("{process} is {state}, so it cannot be {verb}")]
    WrongState {
        /// The process.
        process: ProcessName,
        /// The current state.
        state: String,
        /// The attempted operation, as a past participle.
        verb: &'static str,
    },
    /// A MySQL statement or connection failed.
    #[error("MySQL at {site}: {doing}: {source}")]
    MySql {
        /// The site.
        site: String,
        /// The operation that failed.
        doing: String,
        /// The client's error.
        #[source]
        source: mysql_async::Error,
    },
    /// A Kubernetes API request failed.
    #[error("Kubernetes API: {doing}: {source}")]
    Kube {
        /// The operation that failed.
        doing: String,
        /// The client's error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A manifest cannot be read as Kubernetes objects.
    #[error("manifest {path}: {reason}")]
    Manifest {
        /// The file.
        path: PathBuf,
        /// The parse error.
        reason: String,
    },
}

impl LabError {
    /// Wraps a file operation error.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Install(InstallError::io(action, path, source))
    }

    /// Wraps a Kubernetes request error.
    pub(crate) fn kube(doing: impl Into<String>, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Kube {
            doing: doing.into(),
            source: Box::new(source),
        }
    }

    /// Wraps a MySQL statement or connection error.
    pub(crate) fn mysql(site: &str, doing: impl Into<String>, source: mysql_async::Error) -> Self {
        Self::MySql {
            site: site.to_owned(),
            doing: doing.into(),
            source,
        }
    }
}
