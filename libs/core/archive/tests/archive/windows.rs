//! The period that the status shows as restorable.

use std::assert_matches;

use bloodraven_archive::{Cause, PlanError, Point};

use crate::world::{IAD, PDX, World, gtid};

/// The window runs from the earliest backup to the archive's end, across a failover and while the group is idle.
#[test]
fn window_spans_failovers() {
    let mut world = World::new();
    world.write(2).archive().fail_over(PDX, 1).back_up();
    let window = world.archive().archive().window().unwrap();
    assert_eq!(
        (window.from, Some(window.to)),
        (world.backups[0].time, world.head.complete_to)
    );
    assert!(window.is_open && !world.needs_backup());
    assert_eq!(world.values_at(Point::Time(window.to)), [1, 2]);
}

/// A gap or a break closes the window, and the next backup opens another.
#[test]
fn gap_closes_the_window() {
    for cause in [Cause::Gap, Cause::Break] {
        let mut world = World::new();
        let end = world.archive().head.complete_to.unwrap();
        let closed = world.write(1).skip(cause).archive().window().unwrap();
        assert_eq!((closed.to, closed.is_open, world.needs_backup()), (end, false, true));
        world.back_up();
        let open = world.archive().window().unwrap();
        assert_eq!(
            (open.from, open.is_open, world.needs_backup()),
            (world.backups[1].time, true, false)
        );
    }
}

/// A backup with a discarded transaction gives no window.
#[test]
fn discarded_backup_gives_no_window() {
    let mut world = World::new();
    world.backups.clear();
    world.write(1).back_up();
    assert_eq!(world.fail_over(PDX, 1).archive().window(), None);
    assert!(world.needs_backup());
}

/// The manifest of another archive gives no window, although its entry numbers exist.
#[test]
fn foreign_backup_gives_no_window() {
    let mut world = World::new();
    world.backups.clear();
    world.fail_over(PDX, 0).back_up();
    world.backups[0].gtid_set = gtid(77, 1);
    assert_eq!(world.archive().window(), None);
}

/// The time between two timelines is not archived, so the window begins after it.
#[test]
fn window_begins_with_the_timeline() {
    let mut world = World::new();
    let between = world.write(1).archive().write(1).now();
    let window = world.restore(Point::Before(gtid(IAD, 2))).archive().window().unwrap();
    assert_matches!(world.plan(Point::Time(between)), Err(PlanError::NotArchived(_)));
    assert!(window.from > between && window.is_open && world.needs_backup());
    assert_eq!(world.values_at(Point::Time(window.from)), [1]);
}
