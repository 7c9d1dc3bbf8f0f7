//! Turning a scheduled failover into a request.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::planned::triggers::{MAX_SCHEDULE_DELAY, Trigger, for_schedule};
use bloodraven_types::annotation::{PLANNED_FAILOVER, SCHEDULED_FAILOVER};
use bloodraven_types::{Group, Phase, SiteRole, SiteState};

use crate::kit::{FRA, IAD, PDX, World, at, groups, site};

/// Schedules a failover for `at(60)`. `fields` are further members of the JSON object.
fn scheduled(mut group: Group, fields: &str) -> Group {
    let value = format!(r#"{{"time":"{}"{fields}}}"#, at(60));
    group.annotations.insert(SCHEDULED_FAILOVER.to_owned(), value);
    group
}

/// The write that replaces the schedule with `request`.
fn requesting(request: &str) -> Trigger {
    let changes = BTreeMap::from([
        (SCHEDULED_FAILOVER.to_owned(), None),
        (PLANNED_FAILOVER.to_owned(), Some(request.to_owned())),
    ]);
    Trigger {
        changes,
        rejection: None,
    }
}

fn assert_dropped(trigger: Option<Trigger>) {
    let trigger = trigger.unwrap();
    assert_eq!(trigger.changes, BTreeMap::from([(SCHEDULED_FAILOVER.to_owned(), None)]));
    assert!(trigger.rejection.is_some());
}

/// At its time and not before, one write replaces the schedule with a request that has the same options.
#[test]
fn a_due_schedule_becomes_a_request() {
    assert_eq!(for_schedule(&groups::orders(), at(60)), None);
    let group = scheduled(groups::orders(), r#","site":"pdx","expect":"iad","endBlockers":true"#);
    assert_eq!(for_schedule(&group, at(59)), None);
    let expected = requesting("pdx:expect=iad:endBlockers=true");
    assert_eq!(for_schedule(&group, at(60)), Some(expected));
}

/// A schedule without a site promotes the candidate that is best when it is due, and waits while there is none.
#[test]
fn the_best_candidate_is_chosen_when_due() {
    let mut group = scheduled(groups::orders(), "");
    groups::spec_of(&mut group, FRA).role = SiteRole::PrimaryCandidate;
    group.spec.split_brain_policy.site_priorities = vec![site(FRA)];
    for name in [FRA, PDX] {
        assert_eq!(for_schedule(&group, at(60)), Some(requesting(name)));
        groups::status_of(&mut group, name).state = SiteState::Unreachable;
    }
    assert_eq!(for_schedule(&group, at(60)), None);
}

/// A schedule is requested up to the longest delay, and dropped after it.
#[test]
fn a_late_schedule_is_dropped() {
    let group = scheduled(groups::orders(), r#","site":"pdx""#);
    let last = at(60).after(MAX_SCHEDULE_DELAY);
    assert_eq!(for_schedule(&group, last), Some(requesting(PDX)));
    assert_dropped(for_schedule(&group, last.after(Duration::from_secs(1))));
}

/// An invalid schedule is dropped immediately instead of at its time.
#[test]
fn an_invalid_schedule_is_dropped() {
    for fields in [r#","target":"pdx""#, r#","maxLagWait":"soon""#, ","] {
        assert_dropped(for_schedule(&scheduled(groups::orders(), fields), at(0)));
    }
}

/// A due schedule waits while another request is pending, a run is in progress, or there is no primary.
#[test]
fn a_schedule_waits_for_a_settled_group() {
    let (mut pending, mut without_primary) = (World::orders(), World::orders());
    pending.write_request(PDX);
    without_primary.group.status.active_site = None;
    let running = [Phase::Deferred, Phase::Admitting, Phase::Draining].map(World::at_phase);
    for world in [pending, without_primary].into_iter().chain(running) {
        assert_eq!(for_schedule(&scheduled(world.group, r#","site":"pdx""#), at(60)), None);
    }
}

/// A schedule waits for the cooldown, which would otherwise refuse its request.
#[test]
fn a_schedule_waits_for_the_cooldown() {
    let mut group = scheduled(groups::orders(), "");
    groups::record_failover(&mut group, IAD, 0);
    assert_eq!(for_schedule(&group, at(299)), None);
    assert_eq!(for_schedule(&group, at(300)), Some(requesting(PDX)));
}
