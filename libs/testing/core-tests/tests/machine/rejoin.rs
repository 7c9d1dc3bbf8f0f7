//! The evidence that a rewind and an automatic reclone need.

use bloodraven_group::tail::{classify, prove_unacknowledged};
use bloodraven_reconcile::repair::reclone::automatic::{explain_inaction, next_request, retry_time};
use bloodraven_reconcile::repair::rewind::{StartDecision, decide_start};
use bloodraven_types::annotation::{PAUSED_SITES, STANDBY};
use bloodraven_types::enums::{DivergentTail, Durability, EmergencyPhase};
use bloodraven_types::fitness::{FullCopy, SiteProblem};
use bloodraven_types::group::SemiSyncInForce;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::rejoin::RejoinPolicy;
use bloodraven_types::{EmergencyFailover, Group, ProblemCode, SiteRole, SiteState};
use serde_json::{from_value, json};

use crate::kit::emergency::EmergencyFixture;
use crate::kit::{FRA, IAD, PDX, at, groups, gtids, server, site};
use crate::recovery::group_after_emergency;

type Change = fn(&mut Group);

/// Each of these removes the proof that `iad` may lose its tail.
const DOUBTS: [Change; 5] = [
    |group| group.spec.replication.rejoin = None,
    |group| run(group).ackers_heard = None,
    |group| groups::record_failover(group, FRA, 20),
    |group| group.status.sites[0].source_host = Some("pdx:3306".to_owned()),
    |group| drop(group.annotations.insert(PAUSED_SITES.to_owned(), IAD.to_owned())),
];

fn run(group: &mut Group) -> &mut EmergencyFailover {
    group.status.emergency.as_mut().unwrap()
}

/// `pdx` has replaced `iad`, which has three more transactions and has saved them.
fn replaced(change: Change) -> Group {
    let mut group = group_after_emergency(&[PDX, FRA], "");
    (group.spec.durability, group.spec.replication.rejoin) =
        (Some(Durability::SemiSync), Some(RejoinPolicy::Automatic));
    group
        .spec
        .sites
        .retain(|site| [IAD, PDX, FRA].contains(&site.name.as_str()));
    let source = group
        .site(&site(PDX))
        .map(|primary| format!("{}:{}", primary.host, primary.port));
    run(&mut group).target_server_uuid = Some(server(PDX));
    let saved = json!({ "runID": run(&mut group).run_id, "gtidSet": gtids(IAD, "101-103"), "verifiedGtid": gtids(IAD, "101-103"), "path": "tail" });
    group.status.sites = from_value(json!([
        { "name": IAD, "state": "read-only", "divergentGtid": gtids(IAD, "101-103"), "savedTail": saved },
        { "name": PDX, "state": "writable" },
        { "name": FRA, "state": "read-only", "replicating": true, "sourceHost": source },
    ]))
    .unwrap();
    group.status.semi_sync = from_value(json!({ "ackers": [FRA] })).unwrap();
    group.status.active_site = Some(site(PDX));
    group.status.lineage = vec![LineageEntry::new(site(PDX), server(PDX), gtids(IAD, "1-100"))];
    change(&mut group);
    group
}

/// A tail is cut only if it has only the server's own transactions, from before it was lost.
#[test]
fn a_rewind_needs_the_whole_proof() {
    let may_cut = |group: Group, origin, started| {
        let tail = gtids(origin, "101").parse().unwrap();
        matches!(decide_start(&group, &site(IAD)), StartDecision::Rewind(_))
            && prove_unacknowledged(&group, &site(IAD), &tail, Some(at(started))).is_ok()
    };
    assert!(may_cut(replaced(|_| ()), IAD, -60));
    assert!(!may_cut(replaced(|_| ()), IAD, 5) && !may_cut(replaced(|_| ()), FRA, -60));
    let more: [Change; 1] = [|group| run(group).left_behind = Some(gtids(IAD, "101"))];
    for (index, doubt) in DOUBTS.into_iter().chain(more).enumerate() {
        assert!(!may_cut(replaced(doubt), IAD, -60), "{index}");
    }
}

/// A failover's proof outlasts later promotions, until the replaced site is promoted itself.
#[test]
fn a_tail_stays_provable_after_later_failovers() {
    let mut group = replaced(|_| ());
    let run = group.status.emergency.take().unwrap();
    let proof = json!({
        "runID": run.run_id, "site": IAD, "serverUUID": server(IAD), "startTime": run.start_time, "promotionTime": at(5),
    });
    group.status.lineage[0].replaced = from_value(proof).unwrap();
    for (target, is_provable) in [(FRA, true), (IAD, false), (PDX, false)] {
        let history = format!("{},{}", gtids(IAD, "1-100"), gtids(PDX, "1-7"));
        group
            .status
            .lineage
            .insert(0, LineageEntry::new(site(target), server(target), history));
        groups::record_failover(&mut group, target, 20);
        let tail = gtids(IAD, "101").parse().unwrap();
        assert_eq!(
            prove_unacknowledged(&group, &site(IAD), &tail, None).is_ok(),
            is_provable,
            "{target}"
        );
        let start = decide_start(&group, &site(IAD));
        let is_cut = matches!(start, StartDecision::Rewind(fork) if fork.history.to_string() == gtids(IAD, "1-100"));
        assert_eq!(is_cut, is_provable, "{target}");
    }
}

/// Whether the crashed primary `iad` of a healthy group waits for a successor after this change.
fn waits_for_successor(change: Change) -> bool {
    let mut group = groups::orders();
    (group.spec.durability, group.spec.replication.rejoin) =
        (Some(Durability::SemiSync), Some(RejoinPolicy::Automatic));
    group.spec.write_lease.enabled = true;
    group.status.lineage = vec![LineageEntry::new(site(IAD), server(IAD), gtids(IAD, "1"))];
    group.status.semi_sync = from_value(json!({ "ackers": [PDX, FRA] })).unwrap();
    set_in_force(&mut group, Some(IAD));
    change(&mut group);
    decide_start(&group, &site(IAD)) == StartDecision::Wait
}

fn set_in_force(group: &mut Group, primary: Option<&str>) {
    group.status.semi_sync.as_mut().unwrap().in_force = primary.map(|primary| SemiSyncInForce {
        server_uuid: server(primary),
        wait_count: 1,
    });
}

/// A crashed primary starts at once if no site can replace it automatically.
#[test]
fn a_primary_without_a_successor_starts_at_once() {
    let obstacles: [Change; 7] = [
        |group| groups::status_of(group, PDX).state = SiteState::Unreachable,
        |group| drop(group.annotations.insert(PAUSED_SITES.to_owned(), PDX.to_owned())),
        |group| group.spec.sites[1].role = SiteRole::DisasterRecovery,
        |group| set_in_force(group, None),
        |group| set_in_force(group, Some(PDX)),
        |group| group.spec.write_lease.enabled = false,
        |group| drop(group.annotations.insert(STANDBY.to_owned(), "following:1".to_owned())),
    ];
    assert_eq!(obstacles.map(waits_for_successor), [false; 7]);
}

/// A crashed primary waits for a candidate that is merely busy or not probed yet, and for one that is being promoted.
#[test]
fn a_primary_waits_for_a_slow_successor() {
    let delays: [Change; 4] = [
        |_| (),
        |group| groups::status_of(group, PDX).state = SiteState::Saturated,
        |group| groups::status_of(group, PDX).state = SiteState::Unknown,
        |group| {
            group.status.emergency = EmergencyFixture::at_phase(EmergencyPhase::Publishing)
                .group
                .status
                .emergency
                .clone();
            set_in_force(group, Some(PDX));
        },
    ];
    assert_eq!(delays.map(waits_for_successor), [true; 4]);
}

/// What keeps the policy from trusting a tail also changes its class in the status.
#[test]
fn later_commits_change_the_class_of_a_tail() {
    let later: [Change; 2] = [
        |group| group.status.sites[0].saved_tail.as_mut().unwrap().server_start_time = Some(at(5)),
        |group| group.status.sites[0].problems = vec![SiteProblem::new(ProblemCode::WrittenAfterFence, &[], "")],
    ];
    for group in later.map(replaced) {
        let tail = gtids(IAD, "101-103").parse().unwrap();
        assert_eq!(classify(&group, &site(IAD), &tail), DivergentTail::AcknowledgedPossible);
        assert!(
            explain_inaction(&group, &site(IAD))
                .unwrap()
                .contains("after it was fenced or restarted")
        );
    }
}

/// A replica that received part of the saved tail is recloned too, and before the server that it still replicates from.
#[test]
fn a_replica_with_the_saved_tail_goes_first() {
    let mut group = replaced(|group| group.spec.durability = Some(Durability::Async));
    let source = group.site(&site(IAD)).map(|own| format!("{}:{}", own.host, own.port));
    group.status.sites[2].source_host = source;
    for (received, expected) in [("101", Some(site(FRA))), ("101-104", None)] {
        group.status.sites[2].divergent_gtid = Some(gtids(IAD, received));
        assert_eq!(next_request(&group, "").map(|request| request.site), expected);
        assert!(
            explain_inaction(&group, &site(IAD))
                .unwrap()
                .contains("still replicates from it")
        );
    }
}

/// A diverged site is recloned only if this very tail is saved, it can have no other rows of its own, and commits can do without it.
/// Otherwise the status has the command.
#[test]
fn an_automatic_reclone_needs_the_whole_proof() {
    assert!(next_request(&replaced(|_| ()), "").is_some());
    assert_eq!(explain_inaction(&replaced(|_| ()), &site(IAD)), None);
    let more: [Change; 6] = [
        |group| group.status.sites[0].saved_tail = None,
        |group| group.status.sites[0].divergent_gtid = Some(gtids(IAD, "101-104")),
        |group| run(group).run_id = from_value(json!(uuid::Uuid::from_u128(10))).unwrap(),
        |group| group.status.sites[0].problems = vec![SiteProblem::new(ProblemCode::UnloggedWrites, &[], "")],
        |group| group.status.sites[0].full_copy = Some(FullCopy::Original),
        |group| group.status.sites[2].replicating = false,
    ];
    for (index, doubt) in DOUBTS.into_iter().chain(more).enumerate() {
        let group = replaced(doubt);
        assert_eq!(next_request(&group, ""), None, "{index}");
        let command = format!(
            "kubectl bloodraven reclone orders iad --gtid-prefix {} --namespace shop",
            server(IAD)
        );
        let is_explained = explain_inaction(&group, &site(IAD)).is_some_and(|text| text.ends_with(&command));
        assert_eq!(is_explained, group.spec.replication.rejoin.is_some(), "{index}");
    }
}

/// The wait after a failed reclone doubles from a minute up to an hour.
#[test]
fn failures_back_off() {
    for (retries, seconds) in [(0, 60), (2, 240), (99, 3600)] {
        let mut group = replaced(|_| ());
        group.status.reclone = from_value(json!({
            "site": IAD, "serverUUID": server(IAD), "phase": "Failed", "startTime": at(0), "completionTime": at(0), "automaticRetries": retries,
        }))
        .unwrap();
        assert_eq!(retry_time(&group), Some(at(seconds)));
    }
}

/// The mark of a failed reclone does not change the class of a tail.
#[test]
fn the_mark_of_a_reclone_is_no_part_of_a_tail() {
    let errant = format!("{},{}:1", gtids(IAD, "101-103"), bloodraven_types::reclone::GIVEN_UP);
    let class = classify(&replaced(|_| {}), &site(IAD), &errant.parse().unwrap());
    assert_eq!(class, DivergentTail::NeverAcknowledged);
}
