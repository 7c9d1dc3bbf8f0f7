//! Automatic base backups.

use bloodraven_archive::{Cause, due_backup};
use bloodraven_types::annotation::{BACKUP, CANCEL_BACKUP_OPERATION};
use bloodraven_types::backup::{Operation, OperationKind};
use bloodraven_types::{Group, SiteName, Timestamp};

use crate::requests::{group, request};
use crate::world::{World, at};

/// A failed backup is repeated five times, after a delay that doubles, and not after a success.
#[test]
fn failed_backup_is_repeated() {
    let world = World::new();
    assert_eq!(minutes_of_backups(&world, failed(), false), [16, 47, 108, 229, 470]);
    assert_eq!(minutes_of_backups(&world, failed(), true), [16]);
}

/// While the latest state is not restorable, the attempts neither slow down nor end.
#[test]
fn needed_backup_is_always_repeated() {
    let mut world = World::new();
    world.write(1).skip(Cause::Gap);
    assert_eq!(
        minutes_of_backups(&world, failed(), false),
        Vec::from_iter((16..1440).step_by(16))
    );
}

/// A running or cancelled backup is not repeated.
#[test]
fn cancelled_backup_is_not_repeated() {
    let (world, mut group) = (World::new(), group());
    for annotation in [BACKUP, CANCEL_BACKUP_OPERATION] {
        request(&mut group, annotation, "a");
        assert!(minutes_of_backups(&world, group.clone(), false).is_empty());
    }
}

fn failed() -> Group {
    let (mut group, mut backup) = (
        group(),
        Operation::new(OperationKind::Backup, "a".to_owned(), minute(0)),
    );
    backup.end(Err("503".to_owned()), minute(0));
    group.status.backup.get_or_insert_default().record(backup);
    group
}

/// When backups begin during one day, if each ends at once.
fn minutes_of_backups(world: &World, mut group: Group, succeeds: bool) -> Vec<i64> {
    group.status.active_site = Some(SiteName::new("iad"));
    let outline = world.outline(&world.head);
    let begun = (0..1440).filter_map(|number| {
        let mut backup = due_backup(&group, &outline, &world.backups, minute(number))?;
        backup.end(succeeds.then(String::new).ok_or_else(String::new), minute(number));
        group.status.backup.get_or_insert_default().record(backup);
        Some(number)
    });
    begun.collect()
}

fn minute(number: i64) -> Timestamp {
    Timestamp::new(at(1000 + 60 * number))
}
