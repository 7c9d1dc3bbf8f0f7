//! The Event reasons that [`EventReason`] does not have.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::enums::{EventReason, vocabulary};
use crate::runbook::Section;

vocabulary!(
    /// The newer reasons of Kubernetes Events (reference, "Events").
    #[non_exhaustive]
    AddedEventReason {
        /// A site's volume is filling up with binary logs that are still needed. The message says by what, and when they
        /// will be purged.
        BinaryLogsAtRisk,
        /// The primary has purged binary logs that an unreachable site needs. The message has the command for its reclone.
        NeededBinaryLogsPurged,
        /// The Secret has lost a key that a site's data is encrypted with. The server keeps running, but a new pod cannot start.
        EncryptionKeyMissing,
        /// A snapshot upgrade of the caches waits for a failover, an automation hold or a deployment hold.
        DragonflyUpgradeDeferred,
        /// A snapshot upgrade of the caches has taken the claim.
        DragonflyUpgradeStarted,
        /// The cache master has restarted with its data, and the other caches have been restarted.
        DragonflyUpgradeCompleted,
        /// A snapshot upgrade was abandoned. If the master had already stopped, a replica with its data replaces it.
        DragonflyUpgradeFailed,
        /// A site has become the head of a standby group.
        HeadChanged,
        /// The head replicates from the source.
        SourceFollowed,
        /// The head cannot replicate from the source. The message has the cause and the way out.
        SourceNotFollowed,
        /// A cutover has ended the group's time as a standby.
        CutoverSucceeded,
        /// A cutover was refused, withdrawn or timed out. The group is still a standby.
        CutoverFailed,
    }
);

impl AddedEventReason {
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub const fn is_warning(self) -> bool {
        match self {
            Self::BinaryLogsAtRisk
            | Self::NeededBinaryLogsPurged
            | Self::EncryptionKeyMissing
            | Self::DragonflyUpgradeFailed
            | Self::SourceNotFollowed
            | Self::CutoverFailed => true,
            Self::DragonflyUpgradeDeferred
            | Self::DragonflyUpgradeStarted
            | Self::DragonflyUpgradeCompleted
            | Self::HeadChanged
            | Self::SourceFollowed
            | Self::CutoverSucceeded => false,
        }
    }

    /// The runbook's section for a warning. `None` if no alert covers the state that the Event reports.
    pub const fn runbook_link(self) -> Option<&'static str> {
        match self {
            Self::BinaryLogsAtRisk => Some("k8s/runbook.md#mysqlbinarylogsatrisk"),
            Self::SourceNotFollowed => Some("k8s/runbook.md#mysqlsourcenotfollowed"),
            Self::NeededBinaryLogsPurged => Some(Section::SiteNeedsReclone.link()),
            Self::EncryptionKeyMissing
            | Self::DragonflyUpgradeDeferred
            | Self::DragonflyUpgradeStarted
            | Self::DragonflyUpgradeCompleted
            | Self::DragonflyUpgradeFailed
            | Self::HeadChanged
            | Self::SourceFollowed
            | Self::CutoverSucceeded
            | Self::CutoverFailed => None,
        }
    }
}

/// The reason of any Event. Both kinds convert into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AnyEventReason {
    /// A value of [`EventReason`].
    Base(EventReason),
    /// A newer reason.
    Added(AddedEventReason),
}

impl AnyEventReason {
    /// Every reason, in the order of `k8s/reference.md`.
    pub fn all() -> impl Iterator<Item = Self> {
        let base = EventReason::ALL.iter().copied().map(Self::Base);
        base.chain(AddedEventReason::ALL.iter().copied().map(Self::Added))
    }

    /// The value used in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Base(reason) => reason.as_str(),
            Self::Added(reason) => reason.as_str(),
        }
    }

    /// The user-facing description.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Base(reason) => reason.meaning(),
            Self::Added(reason) => reason.meaning(),
        }
    }

    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub const fn is_warning(self) -> bool {
        match self {
            Self::Base(reason) => reason.is_warning(),
            Self::Added(reason) => reason.is_warning(),
        }
    }

    /// The runbook's section for a warning. `None` if no alert covers the state that the Event reports.
    pub fn runbook_link(self) -> Option<&'static str> {
        match self {
            Self::Base(reason) => Section::of_event(reason).map(Section::link),
            Self::Added(reason) => reason.runbook_link(),
        }
    }
}

impl From<EventReason> for AnyEventReason {
    fn from(reason: EventReason) -> Self {
        Self::Base(reason)
    }
}

impl From<AddedEventReason> for AnyEventReason {
    fn from(reason: AddedEventReason) -> Self {
        Self::Added(reason)
    }
}

impl fmt::Display for AnyEventReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
