//! Identifies the run, and the revision of its record, that a message refers to.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::group::Group;
use crate::ids::{Epoch, GroupKey, ObjectUid, Revision, RunId};

/// Identifies the run, and the revision of its record, that a message refers to. Receivers check this first.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunRef {
    /// The group.
    pub group: GroupKey,
    /// The group's UID.
    pub uid: ObjectUid,
    /// The run.
    pub run_id: RunId,
    /// The revision of the record that the message was derived from or responds to.
    pub revision: Revision,
    /// The claim's epoch at that revision.
    pub epoch: Epoch,
}

impl RunRef {
    /// The group's latest planned failover.
    pub fn of(group: &Group) -> Option<Self> {
        let run = group.run()?;
        Some(Self {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: run.run_id,
            revision: run.revision,
            epoch: group.epoch(),
        })
    }

    /// The group's latest emergency failover. The epoch is that of the run's own claim.
    pub fn of_emergency(group: &Group) -> Option<Self> {
        let emergency = group.status.emergency.as_ref()?;
        Some(Self {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: emergency.run_id,
            revision: emergency.revision,
            epoch: emergency.epoch,
        })
    }
}
