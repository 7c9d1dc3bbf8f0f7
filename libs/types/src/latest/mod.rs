//! The current form of the types that cannot grow.
//!
//! Programs construct and match [`crate::Group`], its spec and its status field by field, so a new field there would
//! break their builds. Everything that is newer lives here, in `#[non_exhaustive]` types. On the API server, the additions
//! are ordinary fields of `spec` and `status`.

mod binary_logs;
mod cache_snapshot;
mod data_problems;
mod encryption;
mod events;
mod relay_log;
mod sidecar;
mod source;
mod spec;
mod status;

use std::ops::{Deref, DerefMut};

pub use binary_logs::{BinaryLogReport, BinaryLogsSpec};
pub use cache_snapshot::{CacheSnapshot, SnapshotState};
pub use data_problems::{DataProblems, ServerProblems};
pub use encryption::{KeyNumber, NeededKey};
pub use events::{AddedEventReason, AnyEventReason};
pub use relay_log::{RelayLogFile, RelayLogFiles};
pub use sidecar::{SidecarReport, UnfencedShutdown};
pub use source::{
    ComparedSource, Cutover, CutoverRequest, CutoverState, FOLLOWING_CONDITION, SourceObservation, SourceSpec,
    SourceState, SourceStatus, SourceTls, WritesStopped,
};
pub use spec::SpecAdditions;
pub use status::{ARCHIVING_CONDITION, SpareAckers, StatusAdditions};

/// The group that the components work with.
pub type Group = ExtendedGroup;

/// One read of one `MysqlFailoverGroup`, with all of its fields. It dereferences to [`crate::Group`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedGroup {
    /// The metadata, and the fields that [`crate::GroupSpec`] and [`crate::GroupStatus`] have.
    pub base: crate::Group,
    /// The other fields of `spec`.
    pub added_spec: SpecAdditions,
    /// The other fields of `status`.
    pub added_status: StatusAdditions,
}

impl ExtendedGroup {
    /// A copy that has `status` in place of the fields of [`crate::GroupStatus`].
    #[must_use]
    pub fn with_status(&self, status: crate::GroupStatus) -> Self {
        let mut group = self.clone();
        group.status = status;
        group
    }
}

impl From<crate::Group> for ExtendedGroup {
    fn from(base: crate::Group) -> Self {
        Self {
            base,
            added_spec: SpecAdditions::default(),
            added_status: StatusAdditions::default(),
        }
    }
}

impl Deref for ExtendedGroup {
    type Target = crate::Group;

    fn deref(&self) -> &Self::Target {
        &self.base
    }
}

impl DerefMut for ExtendedGroup {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.base
    }
}
