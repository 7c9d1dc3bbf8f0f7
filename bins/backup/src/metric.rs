//! The archiver's metrics.

use bloodraven_types::backup::{ArchiveStatus, OperationKind, OperationPhase};
use bloodraven_types::{Group, Timestamp};

const LAG: &str = "bloodraven_backup_archive_lag_seconds";
const GAP: &str = "bloodraven_backup_archive_gap";
const LAST_GAP: &str = "bloodraven_backup_last_gap_timestamp_seconds";
const PROBLEMS: &str = "bloodraven_backup_problems";
const FROM: &str = "bloodraven_backup_restorable_from_timestamp_seconds";
const TO: &str = "bloodraven_backup_restorable_to_timestamp_seconds";
const LAST_BACKUP: &str = "bloodraven_backup_last_backup_timestamp_seconds";
const LAST_VERIFICATION: &str = "bloodraven_backup_last_verification_timestamp_seconds";
const FAILED: &str = "bloodraven_backup_operation_failed";

pub(crate) fn describe() {
    metrics::describe_gauge!(
        LAG,
        "The time since the point up to which the archive is known to be complete."
    );
    metrics::describe_gauge!(
        GAP,
        "1 while no base backup can be rolled forward to the end of the archive."
    );
    metrics::describe_gauge!(
        LAST_GAP,
        "When the archiver last saw the restorable window end at a gap, or 0."
    );
    metrics::describe_gauge!(PROBLEMS, "The number of entries in `status.backup.archive.problems`.");
    metrics::describe_gauge!(FROM, "The start of the restorable window, or 0.");
    metrics::describe_gauge!(TO, "The end of the restorable window, or 0.");
    metrics::describe_gauge!(LAST_BACKUP, "The time of the latest base backup, or 0.");
    metrics::describe_gauge!(LAST_VERIFICATION, "When a verification last succeeded, or 0.");
    metrics::describe_gauge!(
        FAILED,
        "1 if the last operation of this kind that has ended has failed: backup, verification or restore."
    );
}

/// The measurements that the status does not have.
pub(crate) struct Continuity {
    pub(crate) lag: std::time::Duration,
    pub(crate) has_gap: bool,
    pub(crate) last_gap: Option<Timestamp>,
}

pub(crate) fn record(group: &Group, archive: &ArchiveStatus, continuity: &Continuity) {
    let seconds = |time: Option<Timestamp>| time.map_or(0.0, |time| time.inner().as_duration().as_secs_f64());
    let (namespace, name) = (|| group.key.namespace.clone(), || group.key.name.clone());
    metrics::gauge!(LAG, "namespace" => namespace(), "group" => name()).set(continuity.lag);
    metrics::gauge!(GAP, "namespace" => namespace(), "group" => name()).set(u8::from(continuity.has_gap));
    metrics::gauge!(LAST_GAP, "namespace" => namespace(), "group" => name()).set(seconds(continuity.last_gap));
    metrics::gauge!(PROBLEMS, "namespace" => namespace(), "group" => name()).set(archive.problems.len() as f64);
    metrics::gauge!(FROM, "namespace" => namespace(), "group" => name()).set(seconds(archive.restorable_from));
    metrics::gauge!(TO, "namespace" => namespace(), "group" => name()).set(seconds(archive.restorable_to));
    metrics::gauge!(LAST_BACKUP, "namespace" => namespace(), "group" => name()).set(seconds(archive.last_backup_time));
    metrics::gauge!(LAST_VERIFICATION, "namespace" => namespace(), "group" => name())
        .set(seconds(archive.last_verification_time));
    for kind in [
        OperationKind::Backup,
        OperationKind::Verification,
        OperationKind::Restore,
    ] {
        let phase = group.latest_operation(kind).map(|operation| operation.phase);
        if phase != Some(OperationPhase::Running) {
            metrics::gauge!(FAILED, "namespace" => namespace(), "group" => name(), "kind" => kind.label())
                .set(u8::from(phase == Some(OperationPhase::Failed)));
        }
    }
}
