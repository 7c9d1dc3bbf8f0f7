//! The evidence that a rewind and an automatic reclone need.

use bloodraven_failover::fitness::code;
use bloodraven_failover::repair::reclone::automatic::{next_request, retry_time};
use bloodraven_failover::repair::rewind::{StartDecision, decide_start};
use bloodraven_types::annotation::PAUSED_SITES;
use bloodraven_types::enums::Durability;
use bloodraven_types::fitness::{FullCopy, SiteProblem};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::rejoin::RejoinPolicy;
use bloodraven_types::{EmergencyFailover, Group};
use serde_json::{from_value, json};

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
    (group.spec.durability, group.spec.replication.rejoin) = (Durability::SemiSync, Some(RejoinPolicy::Automatic));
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

/// A tail is cut only if every other site follows the new primary, and it has only the server's own transactions from before its fence.
#[test]
fn a_rewind_needs_the_whole_proof() {
    let may_cut = |group: Group, origin, seconds| {
        let StartDecision::Rewind(fork) = decide_start(&group, &site(IAD)) else {
            return false;
        };
        let time = at(seconds).inner().as_second().try_into().unwrap();
        fork.covers(&group, &site(IAD), &gtids(origin, "101").parse().unwrap(), time, 0)
    };
    assert!(may_cut(replaced(|_| ()), IAD, 0));
    assert!(!may_cut(replaced(|_| ()), IAD, 60) && !may_cut(replaced(|_| ()), FRA, 0));
    let more: [Change; 2] = [
        |group| group.status.sites[2].source_host = Some("iad:3306".to_owned()),
        |group| run(group).left_behind = Some(gtids(IAD, "101")),
    ];
    for (index, doubt) in DOUBTS.into_iter().chain(more).enumerate() {
        assert!(!may_cut(replaced(doubt), IAD, 0), "{index}");
    }
}

/// A diverged site is recloned only if this very tail is saved, it can have no other rows of its own, and commits can do without it.
#[test]
fn an_automatic_reclone_needs_the_whole_proof() {
    assert!(next_request(&replaced(|_| ()), "").is_some());
    let more: [Change; 6] = [
        |group| group.status.sites[0].saved_tail = None,
        |group| group.status.sites[0].divergent_gtid = Some(gtids(IAD, "101-104")),
        |group| run(group).run_id = from_value(json!(uuid::Uuid::from_u128(10))).unwrap(),
        |group| group.status.sites[0].problems = vec![SiteProblem::new(code::UNLOGGED_WRITES, &[], "")],
        |group| group.status.sites[0].full_copy = Some(FullCopy::Original),
        |group| group.status.sites[2].replicating = false,
    ];
    for (index, doubt) in DOUBTS.into_iter().chain(more).enumerate() {
        assert_eq!(next_request(&replaced(doubt), ""), None, "{index}");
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
