//! Checks that a group with an archive is still being backed up.

use std::time::Duration;

use bloodraven_failover::archiver;
use bloodraven_types::Timestamp;
use bloodraven_types::latest::Group;

use crate::finding::{Finding, Severity};

/// The schedules are unknown here. The first age suits a daily one, and the second a weekly one.
const AGE_LIMITS: [(Duration, Severity); 2] = [
    (Duration::from_secs(36 * 3600), Severity::Note),
    (Duration::from_secs(8 * 24 * 3600), Severity::Warning),
];

pub(crate) fn check_backups(group: &Group, now: Timestamp) -> Vec<Finding> {
    let Some(backup) = &group.status.backup else {
        return Vec::new();
    };
    if let Some(outage) = archiver::outage(group, now) {
        return vec![Finding::warning(outage.problem).with_fix(outage.fix)];
    }
    let (archive, name) = (&backup.archive, &group.key.name);
    [
        ("base backup", archive.last_backup_time, ""),
        (
            "verification",
            archive.last_verification_time.or(archive.restorable_from),
            " --verify",
        ),
    ]
    .into_iter()
    .filter_map(|(kind, time, flag)| {
        let time = time?;
        let (_, severity) = AGE_LIMITS.iter().rfind(|(limit, _)| now.since(time) > *limit)?;
        let fix = format!("check its schedule (kubectl get cronjobs), and run: kubectl bloodraven backup {name}{flag}");
        Some(Finding::new(*severity, format!("no {kind} has succeeded since {time}")).with_fix(fix))
    })
    .collect()
}
