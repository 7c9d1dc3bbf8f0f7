//! Which backups expire.

use bloodraven_archive::{Point, spare_backups_in_use};
use bloodraven_types::Timestamp;
use bloodraven_types::backup::{Operation, OperationKind};

use crate::requests::group;
use crate::world::{IAD, PDX, World, gtid};

/// The last backup before the cutoff stays, because a restore to the cutoff begins with it.
#[test]
fn cutoff_stays_restorable() {
    let mut world = World::new();
    let first = world.backups[0].id.clone();
    world.write(1).archive().back_up();
    let cutoff = world.write(1).now();
    world.write(1).archive().back_up();
    assert_eq!(world.prune(cutoff), [first]);
    assert_eq!(world.values_at(Point::Time(cutoff)), [1, 2, 3]);
}

/// The last verified backup and its logs stay until a later backup is verified.
#[test]
fn last_verified_backup_stays() {
    let mut world = World::new();
    world.verify();
    let verified = world.backups.clone();
    let second = world.write(1).archive().back_up();
    world.write(1).archive().back_up();
    let cutoff = world.now();
    assert_eq!(world.prune(cutoff), [second]);
    let plan = world.plan_from(&world.head, &verified, Point::Latest).unwrap();
    assert_eq!(world.carry_out(&plan).values(), [1, 2, 3]);
    world.verify();
    assert_eq!(world.prune(cutoff), [verified[0].id.as_str()]);
}

/// A later backup with a discarded transaction does not displace the usable one.
#[test]
fn discarded_backup_displaces_none() {
    let mut world = World::new();
    world.write(2).archive().back_up();
    let cutoff = world.fail_over(PDX, 1).archive().now();
    assert!(world.prune(cutoff).is_empty());
}

/// A restore can be undone as long as the time before it is retained.
#[test]
fn restore_can_be_undone() {
    let mut world = World::new();
    world.write(2).archive().back_up();
    let cutoff = world.write(1).now();
    world.archive().restore(Point::Before(gtid(IAD, 2))).archive().back_up();
    assert!(world.prune(cutoff).is_empty());
    assert_eq!(world.values_at(Point::Time(cutoff)), [1, 2, 3, 4]);
}

/// A running verification keeps only the backup of its plan, while a restore keeps all.
#[test]
fn verification_keeps_only_its_backup() {
    let mut world = World::new();
    let (used, now) = (world.write(1).archive().back_up(), Timestamp::new(world.now()));
    let expired = |kind, is_planned| {
        let (mut group, mut operation) = (group(), Operation::new(kind, "a".to_owned(), now));
        if is_planned {
            operation.plan.get_or_insert_default().backup.clone_from(&used);
        }
        group.status.backup.get_or_insert_default().record(operation);
        let mut expired = Vec::from_iter(&world.backups);
        spare_backups_in_use(&group, &mut expired).ok().map(|()| expired)
    };
    assert_eq!(
        expired(OperationKind::Verification, true),
        Some(vec![&world.backups[0]])
    );
    assert_eq!(expired(OperationKind::Verification, false), None);
    assert_eq!(expired(OperationKind::Restore, true), None);
}
