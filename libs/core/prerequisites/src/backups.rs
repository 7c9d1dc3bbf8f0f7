//! Checks that a group with an archive is still being backed up, and can be restored.

use std::time::Duration;

use bloodraven_group::archiver;
use bloodraven_types::sql::{BACKUP_PRIVILEGES, RESTORED_SCHEMAS, TABLE_RESTORE_PRIVILEGES};
use bloodraven_types::{Group, Timestamp, kubectl, plugin};

use crate::facts::Account;
use crate::finding::{Finding, Severity};
use crate::sql::Sql;

/// The schedules are unknown here. The first age suits a daily one, and the second a weekly one.
const AGE_LIMITS: [(Duration, Severity); 2] = [
    (Duration::from_secs(36 * 3600), Severity::Note),
    (Duration::from_secs(8 * 24 * 3600), Severity::Warning),
];

/// Notes a group without an archive. Another tool may back it up, which cannot be seen from here.
pub fn check_backups_exist(group: &Group) -> Option<Finding> {
    let detail = "Bloodraven does not back this group up, and a mistake such as DROP TABLE reaches every replica";
    let fix = "unless another tool takes backups, set backup.enabled in the mysql-group chart, or apply k8s/examples/backup.yaml (k8s/docs/2-set-up/backup.md)";
    (group.status.backup.is_none()).then(|| Finding::note(detail).with_fix(fix))
}

pub(crate) fn check_backups(group: &Group, now: Timestamp) -> Vec<Finding> {
    let Some(backup) = &group.status.backup else {
        return Vec::new();
    };
    if let Some(outage) = archiver::outage(group, now) {
        return vec![Finding::warning(outage.problem).with_fix(outage.fix)];
    }
    let archive = &backup.archive;
    [
        ("base backup", archive.last_backup_time, plugin!(group.key, "backup")),
        (
            "verification",
            archive.last_verification_time.or(archive.restorable_from),
            plugin!(group.key, "backup", "--verify"),
        ),
    ]
    .into_iter()
    .filter_map(|(kind, time, command)| {
        let time = time?;
        let (_, severity) = AGE_LIMITS.iter().rfind(|(limit, _)| now.since(time) > *limit)?;
        let inspect = kubectl!(group.key.namespace, "get", "cronjobs");
        let fix = format!("check its schedule ({inspect}), and run: {command}");
        Some(Finding::new(*severity, format!("no {kind} has succeeded since {time}")).with_fix(fix))
    })
    .collect()
}

/// What the replication account lacks, each with the statement that grants it.
pub(crate) fn missing_grants(account: &Account, shown: &str) -> impl Iterator<Item = (Finding, Sql)> {
    let required = [
        ("*", "*".to_owned(), BACKUP_PRIVILEGES, "backups and restores need"),
        (
            RESTORED_SCHEMAS,
            format!("`{RESTORED_SCHEMAS}`"),
            TABLE_RESTORE_PRIVILEGES,
            "a restore of tables needs",
        ),
    ];
    required
        .into_iter()
        .filter_map(move |(schema, place, privileges, purpose)| {
            let lacks = privileges
                .iter()
                .copied()
                .filter(|name| !account.has_privilege(schema, name));
            let lacks = Some(Vec::from_iter(lacks).join(", ")).filter(|lacks| !lacks.is_empty())?;
            let finding = Finding::warning(format!("{shown} lacks {lacks} on {place}.*, which {purpose}"));
            Some((finding, Sql::new(format!("GRANT {lacks} ON {place}.* TO {shown}"))))
        })
}
