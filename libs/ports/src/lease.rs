//! The ports of the write lease: the `Lease` object, and the sidecars of other sites.

use std::future::Future;
use std::time::Duration;

use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::{Consented, Promise, SidecarStatus};
use bloodraven_types::{GroupKey, LeaseContent, LeaseDuration, LeaseEpoch, SiteName, WriteLease};

/// Why there is no answer of the lease's store, or none that helps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// Another writer has written since the version that the write was conditioned on, or has made or deleted the lease.
    #[error("the write lease of {group} was changed by another program since version {version}")]
    Conflict {
        /// The group.
        group: GroupKey,
        /// The version that the write was conditioned on; empty for a lease that was to be made.
        version: String,
    },
    /// The store refused the request: nothing was written.
    #[error("the write lease of {group} was refused with {code}: {detail}")]
    Refused {
        /// The group.
        group: GroupKey,
        /// The HTTP status.
        code: u16,
        /// What the server said.
        detail: String,
    },
    /// No answer. A write may have been accepted or may still be.
    #[error("the write lease of {group} got no answer: {detail}")]
    NoAnswer {
        /// The group.
        group: GroupKey,
        /// What the client said.
        detail: String,
    },
    /// The object is there and is no write lease of ours.
    #[error("the write lease of {group} cannot be read: {detail}")]
    Malformed {
        /// The group.
        group: GroupKey,
        /// What is wrong.
        detail: String,
    },
}

/// The group's `Lease` object. Reads are answered from storage; only accepted writes are proof.
pub trait LeaseStore: Clone + Send + Sync + 'static {
    /// The lease as it is now; none when it was never made.
    fn read_lease(&self, group: &GroupKey) -> impl Future<Output = Result<Option<WriteLease>, LeaseError>> + Send;

    /// Writes over exactly the version `over`; without one the lease is made, and must not exist. Never repeated.
    fn write_lease(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> impl Future<Output = Result<WriteLease, LeaseError>> + Send;

    /// Goes the way of a write up to where it would be stored: whether the path of the lease is sound.
    fn rehearse_lease(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> impl Future<Output = Result<(), LeaseError>> + Send;
}

/// Why a sidecar gave no answer that helps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SidecarError {
    /// No answer, or none of a sidecar that proves to be that site's.
    #[error("the sidecar of \"{site}\" does not answer: {detail}")]
    NoAnswer {
        /// The site.
        site: SiteName,
        /// What the client said.
        detail: String,
    },
    /// It answered and does not do it.
    #[error("the sidecar of \"{site}\" refuses: {detail}")]
    Refused {
        /// The site.
        site: SiteName,
        /// What it said.
        detail: String,
    },
}

/// From how long before its end on the end of a sidecar's certificate is told.
pub const CERTIFICATE_END_TOLD_FROM: Duration = Duration::from_secs(14 * 24 * 3600);

/// The sidecars of sites, over mutually authenticated connections.
pub trait Sidecars: Clone + Send + Sync + 'static {
    /// Asks a candidate's sidecar to stay back for so long, counted from when the request reaches it.
    fn promise(
        &self,
        group: &GroupKey,
        site: &SiteSpec,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
    ) -> impl Future<Output = Result<Promise, SidecarError>> + Send;

    /// Asks a candidate's sidecar to make no promise for an older epoch any more.
    fn consent(
        &self,
        group: &GroupKey,
        site: &SiteSpec,
        epoch: LeaseEpoch,
    ) -> impl Future<Output = Result<Consented, SidecarError>> + Send;

    /// What the sidecar says of itself.
    fn status(
        &self,
        group: &GroupKey,
        site: &SiteSpec,
    ) -> impl Future<Output = Result<SidecarStatus, SidecarError>> + Send;
}
