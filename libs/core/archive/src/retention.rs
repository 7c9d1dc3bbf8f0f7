//! Decides which base backups may be deleted. The journal is kept from the earliest of the others.

use std::collections::BTreeMap;

use bloodraven_types::Group;
use bloodraven_types::backup::OperationKind;
use jiff::Timestamp;

use crate::format::{Manifest, Verification};
use crate::outline::Outline;
use crate::requests::running_operation;

/// The retention of an archive for which none was ever configured, in days.
pub const DEFAULT_RETENTION_DAYS: u16 = 7;

/// The configured retention, or else the one that the `backups` last had. A group that takes an archive over, or whose values
/// have lost the setting, must not shorten it.
pub fn retention_days(configured: Option<u16>, backups: &[Manifest]) -> Option<u16> {
    configured.or_else(|| backups.iter().rev().find_map(|backup| backup.retention_days))
}

/// The backups that no restore to `cutoff` or later needs. The last verified backup is never among them.
pub fn expired_backups<'a>(
    outline: &Outline,
    backups: &'a [Manifest],
    verifications: &BTreeMap<String, Verification>,
    cutoff: Timestamp,
) -> Vec<&'a Manifest> {
    let is_old = |backup: &Manifest| backup.time <= cutoff;
    let is_verified = |backup: &Manifest| verifications.contains_key(&backup.id);
    let mut kept = Vec::new();
    for qualifies in [&is_old as &dyn Fn(&Manifest) -> bool, &is_verified] {
        let qualified = backups.iter().filter(|backup| qualifies(backup));
        // The latest one may be of no use to the current history, and yet be the way to undo a restore.
        let current = qualified.clone().filter(|backup| outline.includes_backup(backup));
        kept.extend(current.max_by_key(|backup| backup.time));
        kept.extend(qualified.max_by_key(|backup| backup.time));
    }
    backups
        .iter()
        .filter(|backup| is_old(backup) && !kept.contains(backup))
        .collect()
}

/// Removes from `expired` the backups that a running verification or restore of tables has begun with.
///
/// # Errors
/// With the kind of a running operation that may need any of them. A restore can be replaced by one to another point.
pub fn spare_backups_in_use(group: &Group, expired: &mut Vec<&Manifest>) -> Result<(), OperationKind> {
    if let Some(restore) = running_operation(group, OperationKind::Restore) {
        return Err(restore.kind);
    }
    let readers = [OperationKind::Verification, OperationKind::TableRestore];
    for reader in readers.into_iter().filter_map(|kind| running_operation(group, kind)) {
        let plan = reader.plan.as_ref().ok_or(reader.kind)?;
        expired.retain(|backup| backup.id != plan.backup);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archive keeps its last retention until another one is configured.
    #[test]
    fn an_archive_keeps_its_retention() {
        let backups = [Some(14), Some(30), None].map(|retention_days| Manifest {
            retention_days,
            ..Manifest::default()
        });
        assert_eq!(retention_days(None, &backups), Some(30));
        assert_eq!(retention_days(Some(3), &backups), Some(3));
        assert_eq!(retention_days(None, &[]), None);
    }
}
