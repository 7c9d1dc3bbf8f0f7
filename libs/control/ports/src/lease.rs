//! The ports of the write lease: the `Lease` object, and the sidecars of other sites.

use std::future::Future;
use std::time::Duration;

use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::{Consented, Promise, SidecarStatus};
use bloodraven_types::{GroupKey, LeaseContent, LeaseDuration, LeaseEpoch, ResourceVersion, SiteName, WriteLease};

use crate::credentials::GroupAccess;

/// An error reading or writing the write lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// The lease was changed, created or deleted since the version that the write was conditional on.
    #[error("the write lease of {group} was changed by another process since version {version}")]
    Conflict {
        /// The group.
        group: GroupKey,
        /// The version that the write was conditional on. Empty if the write was to create the Lease.
        version: String,
    },
    /// The API server refused the request, and nothing was written.
    #[error("a request for the write lease of {group} was refused with {code}: {detail}")]
    Refused {
        /// The group.
        group: GroupKey,
        /// The HTTP status.
        code: u16,
        /// The server's error message.
        detail: String,
    },
    /// No response. A write may have been accepted, or may still be.
    #[error("a request for the write lease of {group} got no response: {detail}")]
    NoResponse {
        /// The group.
        group: GroupKey,
        /// The client's error message.
        detail: String,
    },
    /// The object exists, but is not a valid write lease.
    #[error("the write lease of {group} cannot be read: {detail}")]
    Malformed {
        /// The group.
        group: GroupKey,
        /// The parse error.
        detail: String,
    },
}

/// The group's `Lease` object. Reads are uncached, but only an accepted write is proof.
pub trait LeaseStore: Clone + Send + Sync + 'static {
    /// Reads the current Lease. `None` if it does not exist.
    fn read_lease(&self, group: &GroupKey) -> impl Future<Output = Result<Option<WriteLease>, LeaseError>> + Send;

    /// Replaces exactly the version `over`. If `over` is `None`, creates the Lease, which must not exist. Never
    /// retried.
    fn write_lease(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> impl Future<Output = Result<WriteLease, LeaseError>> + Send;

    /// Performs a dry run of a write, to check that the lease could be written.
    fn dry_run_lease_write(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> impl Future<Output = Result<(), LeaseError>> + Send;
}

/// An error from a request to a sidecar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SidecarError {
    /// There was no response, or the peer could not prove that it is the site's sidecar.
    #[error("the sidecar of \"{site}\" is unreachable: {detail}")]
    NoResponse {
        /// The site.
        site: SiteName,
        /// The client's error message.
        detail: String,
    },
    /// The sidecar refused the request.
    #[error("the sidecar of \"{site}\" refused the request: {detail}")]
    Refused {
        /// The site.
        site: SiteName,
        /// The sidecar's reason.
        detail: String,
    },
}

/// How long before a sidecar's certificate expires the warnings start.
pub const CERTIFICATE_EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// The sidecars of sites, over mutually authenticated connections.
pub trait Sidecars: Clone + Send + Sync + 'static {
    /// Asks a candidate's sidecar to promise not to take over for `duration`, measured from when the request arrives.
    fn request_promise(
        &self,
        group: &GroupKey,
        site: &SiteSpec,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
    ) -> impl Future<Output = Result<Promise, SidecarError>> + Send;

    /// Asks a candidate's sidecar to consent to `epoch`, after which it makes no promises for older epochs.
    fn request_consent(
        &self,
        group: &GroupAccess,
        site: &SiteSpec,
        epoch: LeaseEpoch,
    ) -> impl Future<Output = Result<Consented, SidecarError>> + Send;

    /// Reads the sidecar's status.
    fn status(
        &self,
        group: &GroupAccess,
        site: &SiteSpec,
    ) -> impl Future<Output = Result<SidecarStatus, SidecarError>> + Send;
}

/// A notification that a group's write lease has a new version. It can be late, repeated or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseChange {
    /// The group.
    pub group: GroupKey,
    /// The new version.
    pub version: ResourceVersion,
    /// The former holder's site, if the lease is released.
    pub released_by: Option<SiteName>,
}
