//! Judges from `status.backup` whether a group's archiver works. The block outlives the archiver, so its loss stays visible
//! until an administrator removes the block with `backup --forget`.

use std::time::Duration;

use bloodraven_types::{Group, Timestamp, kubectl, plugin};

/// The archiver reports every 30 s, except during a failover.
pub const MAX_REPORT_AGE: Duration = Duration::from_secs(120);
/// An archiver that crashes repeatedly may report at each start, but archives nothing.
const MAX_LAG: Duration = Duration::from_secs(600);

/// Why new transactions are not backed up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The problem and the evidence.
    pub problem: String,
    /// What to do.
    pub fix: String,
}

/// The time of the archiver's last report, if the next one is overdue.
pub fn silent_since(group: &Group, now: Timestamp) -> Option<Timestamp> {
    let time = group.status.backup.as_ref()?.archive.update_time?;
    (now.since(time) > MAX_REPORT_AGE).then_some(time)
}

/// `None` if the archiver works, or the group has no archive.
pub fn outage(group: &Group, now: Timestamp) -> Option<Outage> {
    let inspect = kubectl!(
        group.key.namespace,
        "get",
        "pods",
        "--selector",
        "app.kubernetes.io/name=bloodraven-archiver"
    );
    if let Some(time) = silent_since(group, now) {
        return Some(Outage {
            problem: format!("the archiver has not reported since {time}, so new transactions are not backed up"),
            fix: format!(
                "bring it back ({inspect}), or confirm that backups were disabled: {}",
                plugin!(group.key, "backup", "--forget")
            ),
        });
    }
    let time = group.status.backup.as_ref()?.archive.complete_time?;
    (now.since(time) > MAX_LAG).then(|| Outage {
        problem: format!("transactions since {time} are not backed up"),
        fix: format!("check the archiver's restarts and its log: {inspect}"),
    })
}
