//! Which binary logs a sidecar purges, and what the status says about it.

use bloodraven_gtid::GtidSet;
use bloodraven_reconcile::binary_logs::problems::{self, Reports, SiteReport};
use bloodraven_reconcile::binary_logs::{Needs, Plan, Usage, kill_batch_size};
use bloodraven_types::binary_logs::BinaryLogReport;
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{EventReason, Group, SiteState};
use proptest::prelude::*;

use crate::kit::groups::{FRA, IAD, PDX, at, gtids, orders, other_claim, site, status_of};

const MIB: u64 = 1 << 20;

/// A volume of 1,000 MiB with logs of 10 MiB. Each log has one transaction, and the first transaction is purged.
fn usage(free_mib: u64, files: usize) -> Usage {
    Usage {
        capacity: 1000 * MIB,
        free: free_mib * MIB,
        files: vec![10 * MIB; files],
        purged: gtids(IAD, "1").parse().unwrap(),
        is_active: true,
        ..Usage::default()
    }
}

/// A group whose sites have every transaction.
fn current() -> Group {
    let mut group = orders();
    for status in &mut group.status.sites {
        (status.last_seen, status.gtid_executed) = (Some(at(0)), Some(gtids(IAD, "1-1000")));
    }
    group
}

/// A group in which `pdx` needs all logs but the first two.
fn lagging() -> Group {
    let mut group = current();
    status_of(&mut group, PDX).gtid_executed = Some(gtids(IAD, "1-3"));
    group
}

fn plan_with(usage: &Usage, needs: &Needs) -> Plan {
    let end = |index: usize| gtids(IAD, &format!("1-{}", index + 2)).parse().unwrap();
    usage.plan(needs, &(0..usage.excess_files()).map(end).collect::<Vec<GtidSet>>())
}

fn plan(usage: &Usage, group: &Group) -> Plan {
    plan_with(usage, &Needs::of(Some(group), &site(IAD), at(0)))
}

/// Unneeded logs stay for outside readers while a quarter of the volume is free, and only the excess goes.
#[test]
fn as_many_logs_as_fit_are_kept() {
    assert_eq!(plan(&usage(250, 60), &current()), Plan::default());
    let purged = plan(&usage(225, 60), &current());
    assert_eq!((purged.purge, purged.risk), (3, None));
}

/// A site's logs are first kept, then reported, and purged only below a tenth of the volume, and only up to that tenth.
#[test]
fn needed_logs_go_last() {
    let kept = plan(&usage(200, 60), &lagging());
    assert_eq!((kept.purge, kept.risk), (2, None));
    let warned = plan(&usage(90, 60), &lagging());
    assert_eq!((warned.purge, warned.deprived.len()), (2, 0));
    assert!(warned.risk.unwrap().contains("kept for site \"pdx\""));
    let forced = plan(&usage(60, 60), &lagging());
    assert_eq!((forced.purge, forced.deprived), (4, vec!["site \"pdx\"".to_owned()]));
}

/// A site that lacks a purged transaction, or needs a reclone for another reason, holds no logs.
#[test]
fn a_site_beyond_help_holds_nothing() {
    let (mut empty, mut failed) = (lagging(), lagging());
    status_of(&mut empty, PDX).gtid_executed = None;
    status_of(&mut failed, PDX).recovery_state = Some(RecoveryState::NeedsReclone);
    for group in [empty, failed] {
        assert_eq!(plan(&usage(150, 60), &group).purge, 10);
    }
}

/// The archive holds the logs after its position, and all logs if its position is unknown.
#[test]
fn the_archive_holds_logs() {
    for (position, purged) in [(Some(gtids(IAD, "1-4")), 3), (None, 0)] {
        let mut group = current();
        group.status.backup.get_or_insert_default().archive.gtid_set = position;
        let plan = plan(&usage(120, 60), &group);
        assert_eq!(plan.purge, purged);
        assert!(plan.risk.unwrap().contains("the archive"));
    }
}

/// Without a current status, and during a failover, every log counts as needed, but the volume still does not fill.
#[test]
fn unknown_needs_keep_logs_until_the_last_tenth() {
    let mut failing_over = current();
    failing_over.status.claim = Some(other_claim(ClaimKind::Emergency));
    for (group, now) in [(None, 0), (Some(current()), 121), (Some(failing_over), 0)] {
        let needs = Needs::of(group.as_ref(), &site(IAD), at(now));
        assert_eq!(plan_with(&usage(100, 60), &needs).purge, 0);
        assert_eq!(plan_with(&usage(80, 60), &needs).purge, 2);
    }
}

/// A volume that something else has filled costs neither a site nor a reader its few logs.
#[test]
fn a_purge_must_help() {
    assert_eq!(plan(&usage(50, 4), &current()), Plan::default());
    let mut full = usage(0, 10);
    full.files.fill(MIB);
    let plan = plan(&full, &lagging());
    assert!(plan.deprived.is_empty() && !full.is_critical(), "{plan:?}");
}

/// A replica with errant transactions still logs what it applies, so their log goes last instead of filling the volume.
#[test]
fn errant_transactions_go_last() {
    let mut diverged = current();
    status_of(&mut diverged, IAD).divergent_gtid = Some(gtids(IAD, "3"));
    let kept = plan(&usage(100, 60), &diverged);
    assert!(kept.purge == 1 && kept.risk.unwrap().contains("errant"));
    assert_eq!(plan(&usage(0, 60), &diverged).purge, 10);
}

/// All logs of a server that neither writes nor replicates stay even on a full volume.
#[test]
fn the_only_copy_is_never_purged() {
    let mut former_primary = usage(0, 60);
    (former_primary.is_active, former_primary.files[59]) = (false, 100 * MIB);
    assert_eq!(plan(&former_primary, &current()), Plan::default());
    assert!(!former_primary.must_rotate());
}

/// A receiver is paused from a tenth until a fifth of the volume is free, but not for space that relay logs do not occupy, nor
/// during a failover.
#[test]
fn relay_logs_pause_the_receiver() {
    let pauses = |free, relay_mib: u64, is_receiver_paused, group: &Group| {
        let usage = Usage {
            relay_logs: relay_mib * MIB,
            is_receiver_paused,
            ..usage(free, 1)
        };
        plan(&usage, group).pause_receiver
    };
    let mut group = current();
    assert!(!pauses(150, 500, false, &group) && pauses(90, 500, false, &group));
    assert!(pauses(150, 500, true, &group) && !pauses(200, 500, true, &group));
    assert!(!pauses(90, 5, false, &group));
    group.status.claim = Some(other_claim(ClaimKind::Emergency));
    assert!(!pauses(90, 500, true, &group));
}

/// Each problem raises its Event once, survives a change of leader, and ends with the setting.
#[test]
fn reports_become_problems_and_events() {
    let (mut group, mut report) = (lagging(), BinaryLogReport::default());
    group.spec.binary_logs.get_or_insert_default().auto_purge = true;
    status_of(&mut group, PDX).state = SiteState::Unreachable;
    (report.risk, report.gtid_purged) = (Some("it fills".to_owned()), Some(gtids(IAD, "1-4")));
    let reports =
        [(IAD, Some(&report)), (FRA, None)].map(|(name, report)| (site(name), SiteReport::new(&group, report)));
    let mut sites = group.status.sites.clone();
    problems::apply(&group, &reports.into(), &mut sites);
    let events: Vec<_> = sites.iter().filter_map(|site| problems::event(None, site)).collect();
    assert_eq!(
        events[0],
        (EventReason::BinaryLogsAtRisk, "site \"iad\": it fills".to_owned())
    );
    assert!(
        events.len() == 2 && events[1].1.ends_with("reclone orders pdx --cold --namespace shop"),
        "{events:?}"
    );
    assert!(
        sites[2].problems[0]
            .message
            .ends_with("rollout orders --namespace shop")
    );
    assert!(sites.iter().all(|site| problems::event(Some(site), site).is_none()));

    group.status.sites.clone_from(&sites);
    problems::apply(&group, &Reports::new(), &mut sites);
    assert_eq!(sites, group.status.sites);
    group.spec.binary_logs = None;
    problems::apply(&group, &Reports::new(), &mut sites);
    assert!(sites.iter().all(|site| site.problems.is_empty()));
}

proptest! {
    /// Whatever else is on the volume, logs that are all needed never fill it, and the risk is reported before the first goes.
    #[test]
    fn logs_never_fill_the_volume(capacity in 100..100_000_u64, room_percent in 1..=100_u64) {
        let room = (capacity * room_percent / 100).max(64) * MIB;
        let mut usage = Usage { capacity: capacity * MIB, free: room, ..usage(0, 1) };
        usage.files.fill(0);
        let (needs, mut was_reported) = (Needs::of(None, &site(IAD), at(0)), false);
        let step = usage.file_limit() / 2;
        for _ in 0..3 * room / step {
            prop_assert!(usage.free > step);
            usage.free -= step;
            *usage.files.last_mut().unwrap() += step;
            if usage.must_rotate() {
                usage.files.push(0);
            }
            let plan = usage.plan(&needs, &vec![GtidSet::new(); usage.excess_files()]);
            prop_assert!(plan.purge == 0 || was_reported);
            was_reported |= plan.risk.is_some();
            usage.free += usage.files.drain(..plan.purge).sum::<u64>();
        }
    }
}

/// The batch that reaches an idle lock holder spares the busy sessions after it, while a pool's sessions go together.
#[test]
fn a_batch_of_kills_spares_busier_sessions() {
    assert_eq!(kill_batch_size([4, 1, 0, 0], 4), 1);
    assert_eq!(kill_batch_size([1, 0], 4), 1);
    assert_eq!(kill_batch_size([600, 590, 300, 4], 8), 3);
    assert_eq!(kill_batch_size([0; 100], 8), 8);
    assert_eq!(kill_batch_size([], 1), 0);
}
