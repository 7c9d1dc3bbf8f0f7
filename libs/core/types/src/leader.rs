//! Leader election types. Each controller has its own Lease, and only the pod that holds it acts.
//!
//! ```text
//! Lease bloodraven-<binary> ─► LeaderLease { holder <instance>/<process>, duration, transitions }
//! ```

use std::fmt;

use crate::ids::{ObjectUid, ResourceVersion};
use crate::lease::LeaseDuration;

/// One process of a controller, written as `<instance>/<process>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaIdentity {
    /// The pod name, which is unique among the controller's running pods.
    pub instance: String,
    /// Identifies the process. It changes on every start.
    pub process: String,
    /// The boot ID of the machine, if known. Two processes with the same instance and boot ID cannot overlap: the later
    /// one starts after the earlier one has exited.
    pub boot: Option<String>,
}

/// One version of a leader Lease, from a read or a conditional write. A read is only a hint. An accepted write is
/// proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderLease {
    /// The Lease's UID.
    pub uid: ObjectUid,
    /// The resource version, which is the precondition of the next write.
    pub version: ResourceVersion,
    /// The contents of the leader Lease.
    pub content: LeaderContent,
}

/// The contents of the leader Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderContent {
    /// The leader. `None` if the last leader released the Lease.
    pub holder: Option<ReplicaIdentity>,
    /// How long the last renewal lasts. Every standby pod must wait this long.
    pub duration: LeaseDuration,
    /// The number of times that the holder has changed.
    pub transitions: u64,
}

impl ReplicaIdentity {
    /// Parses a Lease's `holderIdentity`. A value in another format still counts as a holder.
    pub fn read(text: &str, boot: Option<&str>) -> Self {
        let (instance, process) = text.rsplit_once('/').unwrap_or((text, ""));
        Self {
            instance: instance.to_owned(),
            process: process.to_owned(),
            boot: boot.map(str::to_owned),
        }
    }

    /// Whether this process replaces `former`. If so, `former` has exited, because this process runs under the same
    /// name.
    pub fn replaces(&self, former: &Self) -> bool {
        self.instance == former.instance
            && self.process != former.process
            && self.boot.is_some()
            && self.boot == former.boot
    }
}

impl fmt::Display for ReplicaIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.instance, self.process)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A restarted process recognises its predecessor, and does not mistake another pod or machine for it.
    #[test]
    fn a_predecessor_is_known() {
        let own = ReplicaIdentity::read("fencer-a/2", Some("boot-1"));
        assert_eq!(own.to_string(), "fencer-a/2");
        assert!(own.replaces(&ReplicaIdentity::read("fencer-a/1", Some("boot-1"))));
        for (text, boot) in [
            ("fencer-a/2", Some("boot-1")),
            ("fencer-b/1", Some("boot-1")),
            ("fencer-a/1", Some("boot-2")),
            ("fencer-a/1", None),
            ("another-program", Some("boot-1")),
        ] {
            assert!(!own.replaces(&ReplicaIdentity::read(text, boot)), "{text} {boot:?}");
        }
    }
}
