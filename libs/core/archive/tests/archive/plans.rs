//! What a restore replays, and when it is refused.

use std::assert_matches;

use bloodraven_archive::{Cause, PlanError, Point, UnrelatedHistory};

use crate::world::{Database, FRA, IAD, PDX, World, at, gtid};

/// A time includes the transaction that was committed at it, and a GTID excludes its transaction.
#[test]
fn points_cut_a_segment() {
    let mut world = World::new();
    world.write(3).archive();
    let third = world.primary.transactions[2].commit.clone();
    assert_eq!(world.values_at(Point::Backup), [1]);
    assert_eq!(world.values_at(Point::Before(third.gtid)), [1, 2]);
    assert_eq!(world.values_at(Point::Time(third.time)), [1, 2, 3]);
    assert_eq!(world.values_at(Point::Latest), [1, 2, 3, 4]);
}

/// Points before the first backup and after the archive's end are refused.
#[test]
fn points_outside_the_archive_are_refused() {
    let mut world = World::new();
    let later = world.write(1).archive().write(1).now();
    assert_matches!(world.plan(Point::Time(at(1))), Err(PlanError::NoBackup(_)));
    assert_matches!(world.plan(Point::Before(gtid(IAD, 1))), Err(PlanError::NoBackup(_)));
    assert_matches!(world.plan(Point::Time(later)), Err(PlanError::NotArchived(_)));
    assert_matches!(
        world.plan(Point::Before(gtid(IAD, 3))),
        Err(PlanError::UnknownGtid { .. })
    );
}

/// A discarded tail comes back neither from the log nor from a backup, even for a time before the failover.
#[test]
fn discarded_tail_is_not_restored() {
    let mut world = World::new();
    world.write(3).archive().back_up();
    let before = world.now();
    world.fail_over(PDX, 2).write(1).archive();
    assert_eq!(world.values_at(Point::Latest), [1, 2, 5]);
    assert_eq!(world.values_at(Point::Time(before)), [1, 2]);
    assert_matches!(
        world.plan(Point::Before(gtid(IAD, 4))),
        Err(PlanError::UnknownGtid { .. })
    );
}

/// A reused GTID means the new transaction, although the archiver has missed the promotion that freed it.
#[test]
fn reused_gtid_means_the_new_transaction() {
    let mut world = World::new();
    world.write(2).archive().fail_over(PDX, 2).write(1);
    world.fail_over(IAD, 0).write(2).fail_over(FRA, 0).archive();
    assert_eq!(world.values_at(Point::Latest), [1, 4, 5, 6]);
    assert_eq!(world.values_at(Point::Before(gtid(IAD, 3))), [1, 4, 5]);
}

/// If the promoted site is lost and the old primary returns with its tail, a time within that tail includes it.
#[test]
fn returned_tail_is_restored() {
    let mut world = World::new();
    let time = world.write(2).now();
    let old = world.write(1).archive().primary.clone();
    world.fail_over(PDX, 3).follow().promote(IAD, old).follow();
    assert_matches!(world.plan(Point::Time(time)), Err(PlanError::NotArchived(_)));
    assert_eq!(world.archive().values_at(Point::Time(time)), [1, 2, 3]);
}

/// An archiver that learns late of a failover and a failback loses nothing that it has streamed in the meantime.
#[test]
fn late_news_of_a_failback_loses_nothing() {
    let mut world = World::new();
    let time = world.fail_over(PDX, 0).write(1).fail_over(IAD, 0).write(1).now();
    world.stream(usize::MAX).archive();
    assert_eq!(world.values_at(Point::Time(time)), [1, 2, 3]);
}

/// No plan crosses a gap, and the points on both sides of it are restorable after the next backup.
#[test]
fn gap_is_not_crossed() {
    let mut world = World::new();
    let before = world.write(1).now();
    let inside = world.archive().write(1).now();
    world.skip(Cause::Gap).write(1).archive();
    for point in [Point::Latest, Point::Time(inside), Point::Before(gtid(IAD, 4))] {
        assert_matches!(world.plan(point), Err(PlanError::Gap(_)));
    }
    world.back_up();
    assert_eq!(world.values_at(Point::Time(before)), [1, 2]);
    assert_eq!(world.values_at(Point::Latest), [1, 2, 3, 4]);
}

/// The state before a transaction that the archive has skipped is restorable, unless it has skipped others with it.
#[test]
fn point_before_a_skipped_transaction() {
    let mut world = World::new();
    world.write(1).archive().write(1).skip(Cause::Gap).back_up();
    world.write(2).skip(Cause::Gap).archive();
    assert_eq!(world.values_at(Point::Before(gtid(IAD, 3))), [1, 2]);
    assert_matches!(
        world.plan(Point::Before(gtid(IAD, 5))),
        Err(PlanError::UnknownGtid { .. })
    );
}

/// A backup that has the purged transactions is rolled forward across the gap.
#[test]
fn backup_bridges_a_gap() {
    let mut world = World::new();
    world.write(1).back_up();
    assert_eq!(
        world.skip(Cause::Gap).write(1).archive().values_at(Point::Latest),
        [1, 2, 3]
    );
}

/// More missed promotions than the status holds break the history.
#[test]
fn forgotten_promotions_break_the_history() {
    let mut world = World::new();
    for server in [PDX, IAD, PDX, IAD, PDX] {
        world.fail_over(server, 0).write(1);
    }
    assert_eq!(world.archive().head.section.cause, Cause::Break);
    assert_matches!(world.plan(Point::Latest), Err(PlanError::Gap(_)));
}

/// A break can hide the loss of an earlier primary's transactions, so a plan that has them warns.
#[test]
fn every_point_before_a_break_has_a_warning() {
    let mut world = World::new();
    let time = world.write(2).now();
    world.archive().fail_over(PDX, 0).archive().fail_over(FRA, 1).archive();
    assert_eq!(world.plan(Point::Time(time)).unwrap().warnings.len(), 1);
}

/// The latest state has a warning as long as the journal shows that it lacks transactions.
#[test]
fn latest_state_names_missing_transactions() {
    let mut world = World::new();
    let plan = world.write(1).fail_over(PDX, 0).follow().plan(Point::Latest).unwrap();
    assert!(
        plan.warnings
            .iter()
            .any(|warning| warning.contains(&gtid(IAD, 2).to_string()))
    );
    assert!(world.archive().plan(Point::Latest).unwrap().warnings.is_empty());
}

/// An empty primary is not followed, and discards nothing if the real one returns.
#[test]
fn empty_primary_discards_nothing() {
    let mut world = World::new();
    let time = world.write(1).now();
    let real = world.archive().primary.clone();
    world.promote(PDX, Database::default());
    assert_eq!(world.head.follow(&world.lineage), Err(UnrelatedHistory));
    assert_eq!(world.promote(IAD, real).archive().values_at(Point::Time(time)), [1, 2]);
}

/// After a restore, the earlier backup serves both timelines, which use the same GTIDs for different transactions.
#[test]
fn timelines_do_not_mix() {
    let mut world = World::new();
    let before = world.write(3).now();
    world.archive().restore(Point::Before(gtid(IAD, 3))).write(2).archive();
    assert_eq!(world.values_at(Point::Latest), [1, 2, 5, 6]);
    assert_eq!(
        world.restore(Point::Time(before)).values_at(Point::Latest),
        [1, 2, 3, 4]
    );
    assert_eq!(world.head.section.timeline.number, 3);
}

/// An entry that does not continue the history is named.
#[test]
fn foreign_entry_is_refused() {
    let mut world = World::new();
    world.write(1).archive().write(1).archive();
    world.entries.get_mut(&3).unwrap().section.timeline.owner.uid = "other".to_owned();
    assert_eq!(world.plan(Point::Latest), Err(PlanError::Inconsistent(3)));
}
