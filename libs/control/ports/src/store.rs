//! The group store: uncached reads and conditional writes of a `MysqlFailoverGroup`.

use std::collections::BTreeMap;
use std::future::Future;

use bloodraven_types::cache::DragonflyStatus;
use bloodraven_types::data_problems::DataProblems;
use bloodraven_types::group::{GroupStatus, SiteStatus};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{EventReason, Group, GroupKey, ObjectUid, Outcome, SiteName};

use crate::lease::LeaseStore;

/// Annotation keys to set (`Some`) or remove (`None`).
pub type AnnotationChanges = BTreeMap<String, Option<String>>;

/// The status fields that the topology manager writes. They are observations only, never the run record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SitesUpdate {
    /// The only promotable site that is writable.
    pub active_site: Option<SiteName>,
    /// The observed state of each site.
    pub sites: Vec<SiteStatus>,
}

/// An error reading or writing a group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object is at another version (409), or another object has the name: the write did not happen.
    #[error("{group} changed since version {version}")]
    Conflict {
        /// `namespace/name`.
        group: String,
        /// The version that the write was conditional on.
        version: String,
    },
    /// There is no such object.
    #[error("{group} does not exist")]
    NotFound {
        /// `namespace/name`.
        group: String,
    },
    /// The API server refused (403, 422, …): the write did not happen.
    #[error("the API server refused a request for {group} with {code}: {detail}")]
    Refused {
        /// `namespace/name`.
        group: String,
        /// The HTTP status.
        code: u16,
        /// The server's error message.
        detail: String,
    },
    /// Timeout, connection lost, 5xx: a write may have happened or may still happen (PF-DUR-02).
    #[error("the result of a request for {group} is unknown: {detail}")]
    Ambiguous {
        /// `namespace/name`.
        group: String,
        /// The client's error message.
        detail: String,
    },
    /// The object cannot be read as a group.
    #[error("{group} cannot be read: {detail}")]
    Malformed {
        /// `namespace/name`.
        group: String,
        /// The invalid field and its problem.
        detail: String,
    },
}

/// A watch event for deployment holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HoldEvent {
    /// The complete list of holds.
    Listed(Vec<DeploymentHold>),
    /// A hold was taken or renewed.
    Applied(Box<DeploymentHold>),
    /// A hold was deleted.
    Deleted {
        /// The Lease's UID.
        uid: ObjectUid,
        /// The group that the hold applied to.
        group: GroupKey,
    },
}

/// A pod that matches a site's selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SitePod {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's labels.
    pub labels: BTreeMap<String, String>,
    /// Whether the pod has been deleted.
    pub is_terminating: bool,
    /// Whether a StatefulSet owns the pod.
    pub is_in_stateful_set: bool,
}

/// The Leases that are deployment holds.
pub trait HoldStore: Clone + Send + Sync + 'static {
    /// Deletes the hold if it is still at the watched version, so a hold that was renewed in the meantime survives.
    /// Returns whether this call deleted it. The caller must retry after an error.
    fn delete_hold(&self, hold: &DeploymentHold) -> impl Future<Output = Result<bool, StoreError>> + Send;
}

/// Reads and writes of groups. No call is served from a cache.
pub trait GroupStore: LeaseStore {
    /// Reads the object from the API server now.
    fn get(&self, key: &GroupKey) -> impl Future<Output = Result<Group, StoreError>> + Send;

    /// Lists the existing deployment holds of this object from the API server, including expired and revoked ones (PF-ADM-07).
    fn deployment_holds(&self, group: &Group) -> impl Future<Output = Result<Vec<DeploymentHold>, StoreError>> + Send;

    /// Replaces the whole status, conditional on `group`'s version and UID, and returns the object as committed
    /// (PF-DUR-01).
    fn write_status(
        &self,
        group: &Group,
        status: &GroupStatus,
    ) -> impl Future<Output = Result<Group, StoreError>> + Send;

    /// Changes annotations, conditional on `group`'s version and UID, and returns the object as committed.
    fn write_annotations(
        &self,
        group: &Group,
        changes: &AnnotationChanges,
    ) -> impl Future<Output = Result<Group, StoreError>> + Send;

    /// Writes observations, conditional only on the UID. It never touches the run record, so it cannot invalidate the
    /// status writer's view of the run.
    fn write_sites(
        &self,
        key: &GroupKey,
        uid: &ObjectUid,
        update: &SitesUpdate,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Writes the observed state of the caches, with the same precondition as [`GroupStore::write_sites`].
    fn write_dragonfly(
        &self,
        key: &GroupKey,
        uid: &ObjectUid,
        dragonfly: &DragonflyStatus,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Reads the copy of the problems with the sites' data. A store whose groups keep their status needs none.
    fn read_data_problems(&self, _key: &GroupKey) -> impl Future<Output = Result<DataProblems, StoreError>> + Send {
        async { Ok(DataProblems::new()) }
    }

    /// Replaces that copy.
    fn write_data_problems(
        &self,
        _key: &GroupKey,
        _problems: &DataProblems,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        async { Ok(()) }
    }

    /// Emits a Kubernetes Event about the group. Best effort: nothing waits for it (PF-DUR-13).
    fn emit_event(&self, group: &Group, reason: EventReason, message: &str) -> impl Future<Output = ()> + Send {
        self.emit_with_outcome(group, reason, message, None)
    }

    /// Like [`emit_event`](Self::emit_event), with the outcome of the run if it has just completed. The outcome determines whether
    /// the Event links to the runbook.
    fn emit_with_outcome(
        &self,
        group: &Group,
        reason: EventReason,
        message: &str,
        outcome: Option<Outcome>,
    ) -> impl Future<Output = ()> + Send;
}
