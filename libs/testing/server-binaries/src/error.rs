//! Installation errors. Each names the part or path, the failed operation and, where possible, the fix.

use std::io;
use std::path::{Path, PathBuf};

use crate::kube_version::InvalidKubernetesVersion;
use crate::part::Part;

/// An error while installing or locating a server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InstallError {
    /// Required tools are missing. `cure` is the command that installs them all.
    #[error("these programs are missing: {}; install them with: {cure}", programs.join(", "))]
    MissingTools {
        /// Names of the missing programs.
        programs: Vec<String>,
        /// One shell line that installs them all.
        cure: String,
    },
    /// The system has no apt, which downloads the servers that only Debian packages.
    #[error(
        "apt-get is missing: the test servers install only on Debian 12, Ubuntu 24.04 or later releases; run this \
         command in a container or virtual machine of one of them, or use the compose file (compose/README.md)"
    )]
    UnsupportedSystem,
    /// No client for conda-forge is installed.
    #[error(
        "installing {part}: none of micromamba, mamba and conda is in PATH; install micromamba, a single executable \
         that needs no root: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"
    )]
    NoCondaClient {
        /// The part.
        part: Part,
    },
    /// The selected Kubernetes version is not supported.
    #[error(transparent)]
    InvalidKubernetesVersion(#[from] InvalidKubernetesVersion),
    /// The requested part has not been installed by [`crate::install`].
    #[error("{part} is not installed ({missing} is missing); run `cargo xtask lab install`")]
    NotInstalled {
        /// The part.
        part: Part,
        /// The first file that is missing.
        missing: PathBuf,
    },
    /// An installation step failed for a reason other than a failed command.
    #[error("installing {part}: {reason}")]
    Stopped {
        /// The part.
        part: Part,
        /// The cause, without a trailing full stop.
        reason: String,
    },
    /// A command of an installation or start step failed.
    #[error("{what}: `{command}` failed ({status}); last lines of output:\n{output}")]
    Command {
        /// The part or process that the command was run for.
        what: String,
        /// The command line.
        command: String,
        /// Its exit status, or why it could not be started.
        status: String,
        /// The last lines of its standard error (or output when that is empty).
        output: String,
    },
    /// A file operation failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

impl InstallError {
    /// An error of a file operation.
    pub fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io {
            action,
            path: path.to_path_buf(),
            source,
        }
    }
}
