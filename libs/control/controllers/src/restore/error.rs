//! Why an attempt at a restore failed.

use bloodraven_group::fitness;
use bloodraven_ports::{DatabaseError, StoreError};
use bloodraven_reconcile::restore::record::Refusal;
use bloodraven_types::{Group, SiteName, plugin};

pub(super) type Result<T, E = RestoreError> = std::result::Result<T, E>;

/// An error with its cause and, where there is one, its fix.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The group's state does not allow the step.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A server operation failed.
    #[error(transparent)]
    Server(#[from] DatabaseError),
    /// The group could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A site's volume has no room for the clone.
    #[error("{0}")]
    VolumeTooSmall(String),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

impl RestoreError {
    pub(super) fn other(message: impl Into<String>) -> Self {
        Self::Other(message.into())
    }

    /// Names the site, and adds how to go on without it.
    pub(super) fn on_site(self, group: &Group, site: &SiteName) -> Self {
        // The volumes usually have one size, so pausing would only empty the next site.
        let advice = if matches!(self, Self::VolumeTooSmall(_)) {
            format!(
                "free or add space on the sites' volumes, or choose another point with `{}`",
                plugin!(group.key, "restore", "--replace")
            )
        } else {
            fitness::annotations::pause_advice(group, site)
        };
        Self::Other(format!("cannot restore \"{site}\": {self}; {advice}"))
    }
}
