//! The simulated API server: one versioned object, and the faults that a write can hit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_ports::{AnnotationChanges, SitesUpdate, StoreError};
use bloodraven_types::cache::DragonflyStatus;
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{
    Group, GroupKey, GroupStatus, LeaseContent, ObjectUid, ResourceVersion, WriteLease, annotation,
};

use crate::journal::Writer;

/// A write fault. Most leave the writer unsure of the outcome (report B60).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    /// The request never arrives.
    LostRequest,
    /// The write is committed, but the response is lost.
    LostReply,
    /// The write is committed immediately, but the response is delayed by this duration.
    LateReply(Duration),
    /// The connection breaks immediately, but the request still arrives after this delay.
    LateCommit(Duration),
    /// The write is rejected with this HTTP status.
    Refused(u16),
    /// Another controller updates the object just before the write arrives.
    Overtaken,
}

/// The API server, which stores a single group.
#[derive(Clone, Debug)]
pub struct ApiServer {
    /// Whether the API server responds to requests.
    pub is_reachable: bool,
    /// Faults for the record writer's writes, by index from 0. Status fences are not counted.
    pub faults: BTreeMap<u32, WriteFault>,
    /// Probability, per mille, that a write by the record writer hits a fault.
    pub failure_per_mille: u64,
    /// If set, the record writer's status writes are rejected with this HTTP status.
    pub forbids_status: Option<u16>,
    /// Whether the deployment holds can be listed.
    pub lists_holds: bool,
    /// The active deployment holds.
    pub holds: Vec<DeploymentHold>,
    /// If set, the record writer's annotation writes are rejected with this HTTP status.
    pub forbids_annotations: Option<u16>,
    /// If set, lease writes are rejected with this HTTP status. Reads succeed.
    pub forbids_lease: Option<u16>,
    /// Extra delay of responses to lease writes.
    pub lease_late: Duration,
    /// When the object's run was last changed.
    pub(crate) changed_at: Duration,
    /// The number of writes that the record writer has started.
    pub(crate) writes: u32,
    /// The group's write lease.
    pub lease: Option<WriteLease>,
    pub(crate) group: Group,
    pub(crate) deleted: bool,
    pub(crate) version: u64,
}

/// A write in flight.
pub(crate) struct Request {
    pub(crate) ticket: u64,
    pub(crate) by: Writer,
    /// The process that sent the write.
    pub(crate) process: &'static str,
    /// Whether another controller updates the object just before this write.
    pub(crate) overtaken: bool,
    /// The resource version precondition.
    pub(crate) base: Option<ResourceVersion>,
    pub(crate) uid: ObjectUid,
    pub(crate) change: Change,
}

/// The content of a write.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Status(Box<GroupStatus>),
    Annotations(AnnotationChanges),
    Sites(SitesUpdate),
    Dragonfly(Box<DragonflyStatus>),
}

/// A lease write in flight.
pub(crate) struct LeaseWrite {
    pub(crate) ticket: u64,
    pub(crate) process: &'static str,
    pub(crate) over: Option<ResourceVersion>,
    pub(crate) content: LeaseContent,
}

impl ApiServer {
    /// Allocates the next resource version, from a counter that all objects share.
    pub(crate) fn next_version(&mut self) -> ResourceVersion {
        self.version += 1;
        ResourceVersion::new(self.version.to_string())
    }

    pub(crate) fn new(mut group: Group) -> Self {
        group.resource_version = ResourceVersion::new("1");
        Self {
            is_reachable: true,
            faults: BTreeMap::new(),
            failure_per_mille: 0,
            forbids_status: None,
            lists_holds: true,
            holds: Vec::new(),
            forbids_annotations: None,
            forbids_lease: None,
            lease_late: Duration::ZERO,
            changed_at: Duration::ZERO,
            writes: 0,
            group,
            lease: None,
            deleted: false,
            version: 1,
        }
    }

    /// The object's name.
    pub fn key(&self) -> &GroupKey {
        &self.group.key
    }

    /// The object as it is now, or was before it was deleted.
    pub const fn group(&self) -> &Group {
        &self.group
    }

    /// The number of writes that the record writer has started, excluding status fences.
    pub const fn writes(&self) -> u32 {
        self.writes
    }

    /// Reads the object.
    pub(crate) fn read(&self) -> Result<Group, StoreError> {
        let group = self.group.key.to_string();
        if !self.is_reachable {
            return Err(StoreError::Ambiguous {
                group,
                detail: "no answer".to_owned(),
            });
        }
        if self.deleted {
            return Err(StoreError::NotFound { group });
        }
        Ok(self.group.clone())
    }

    /// Lists the group's deployment holds.
    pub(crate) fn list_holds(&self, group: &Group) -> Result<Vec<DeploymentHold>, StoreError> {
        if !self.is_reachable || !self.lists_holds {
            return Err(StoreError::Ambiguous {
                group: group.key.to_string(),
                detail: "no answer".to_owned(),
            });
        }
        let own = self.holds.iter().filter(|hold| hold.is_about(&group.key, &group.uid));
        Ok(own.cloned().collect())
    }

    /// Whether a write carries nothing but a status fence (PF-DUR-02).
    pub(crate) fn is_status_fence(change: &Change) -> bool {
        match change {
            Change::Annotations(changes) => changes.keys().all(|key| key == annotation::STATUS_FENCE),
            Change::Status(..) | Change::Sites(_) | Change::Dragonfly(_) => false,
        }
    }

    pub(crate) fn commit(&mut self, mut next: Group) -> bool {
        next.resource_version = self.group.resource_version.clone();
        if next == self.group {
            // A no-op write does not create a new version.
            return false;
        }
        next.resource_version = self.next_version();
        self.group = next;
        true
    }
}

pub(crate) fn apply(group: &mut Group, change: Change) {
    match change {
        Change::Status(status) => group.status = as_stored(*status),
        Change::Annotations(changes) => {
            for (key, value) in changes {
                match value {
                    Some(value) => group.annotations.insert(key, value),
                    None => group.annotations.remove(&key),
                };
            }
        }
        Change::Dragonfly(dragonfly) => group.status.dragonfly = Some(dragonfly),
        Change::Sites(update) => {
            group.status.active_site = update.active_site;
            group.status.sites = update.sites;
        }
    }
}

/// Round-trips a status through JSON, as the API server does: timestamps are truncated to seconds, and fields that are
/// not serialized are lost.
fn as_stored(status: GroupStatus) -> GroupStatus {
    let stored = serde_json::to_value(&status).and_then(serde_json::from_value);
    stored.unwrap_or(status)
}

pub(crate) fn changed_annotations(before: &Group, after: &Group) -> BTreeMap<String, (Option<String>, Option<String>)> {
    let keys: BTreeSet<&String> = before.annotations.keys().chain(after.annotations.keys()).collect();
    let values = |key: &String| {
        (
            before.annotations.get(key).cloned(),
            after.annotations.get(key).cloned(),
        )
    };
    keys.into_iter()
        .map(|key| (key.clone(), values(key)))
        .filter(|(_, (before, after))| before != after)
        .collect()
}
