//! Which replica of a binary acts, in words: one process leads, by a Lease of the binary's own.
//!
//! ```text
//! Lease bloodraven-<binary> ─► LeaderLease { holder <instance>/<process>, duration, transitions }
//! ```

use std::fmt;

use crate::ids::{ObjectUid, ResourceVersion};
use crate::lease::LeaseDuration;

/// One process of a binary. Written `<instance>/<process>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaIdentity {
    /// The replica's name, which no other replica of the binary has at the same time: the pod's.
    pub instance: String,
    /// The process: another one after each start.
    pub process: String,
    /// The run of the machine that the process belongs to; nothing where it is not known. A process of the same instance that
    /// begins in the same run of the same machine begins after its predecessor has ended.
    pub boot: Option<String>,
}

/// One version of a leader's Lease, as a read shows it or a conditioned write made it. A read is a hint; the write is proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderLease {
    /// Which object of that name.
    pub uid: ObjectUid,
    /// The version; the next write is conditioned on it.
    pub version: ResourceVersion,
    /// What it says.
    pub content: LeaderContent,
}

/// What a leader's Lease says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderContent {
    /// Which replica leads; none when the last leader has given it back.
    pub holder: Option<ReplicaIdentity>,
    /// How long the last renewal holds: what binds every replica that waits.
    pub duration: LeaseDuration,
    /// How often another process took it.
    pub transitions: u64,
}

impl ReplicaIdentity {
    /// Reads what stands in a Lease. A text that is none of ours is a holder all the same.
    pub fn read(text: &str, boot: Option<&str>) -> Self {
        let (instance, process) = text.rsplit_once('/').unwrap_or((text, ""));
        Self {
            instance: instance.to_owned(),
            process: process.to_owned(),
            boot: boot.map(str::to_owned),
        }
    }

    /// Whether `former` is the process that this one replaces: it has ended, or this one would not run under its name.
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

    /// A restarted replica knows its predecessor, and takes neither another replica nor one of another machine for it.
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
