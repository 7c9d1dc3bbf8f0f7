//! The decisions of a restore, and its changes to the status.

use std::time::Duration;

use bloodraven_group::restore::{self, deferred};
use bloodraven_group::{durability, site_data};
use bloodraven_gtid::GtidSet;
use bloodraven_health::detection::PrimaryState;
use bloodraven_reconcile::repair::{ObservedState, RepairDecision, choose_repair, reassert};
use bloodraven_reconcile::restore::record::{
    self, Completion, begin, check_writer_stopped, choose_primary, participants, take_claim,
};
use bloodraven_types::enums::{Durability, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::restore::{DeferredSite, SavedChannel};
use bloodraven_types::tls::{ChannelTls, TlsMode};
use bloodraven_types::{Group, ServerUuid, Timestamp, annotation};
use serde_json::{from_value, json};
use uuid::Uuid;

use crate::kit::groups;

const SERVER: ServerUuid = ServerUuid::new(Uuid::from_u128(1));
const MARKER: ServerUuid = ServerUuid::new(Uuid::from_u128(2));

fn now() -> Timestamp {
    Timestamp::from_unix_seconds(1_000)
}

/// Three candidates under `SemiSync`, of which `pdx` was the primary.
fn group(paused: &str) -> Group {
    let sites = ["iad", "pdx", "ord"].map(|name| json!({ "name": name, "host": name, "role": "PrimaryCandidate" }));
    let lineage = vec![LineageEntry::new("pdx".into(), SERVER, format!("{SERVER}:1-9"))];
    let mut group = groups::orders();
    group
        .annotations
        .insert(annotation::PAUSED_SITES.to_owned(), paused.to_owned());
    group.spec.sites = from_value(json!(sites)).unwrap();
    (group.spec.durability, group.spec.write_lease.enabled) = (Some(Durability::SemiSync), true);
    group.status = from_value(json!({ "lineage": lineage })).unwrap();
    group
}

fn claimed(mut group: Group) -> Group {
    group.status.claim = take_claim(&group, now()).unwrap();
    group
}

fn begun(mut group: Group, marker: ServerUuid, channels: &[SavedChannel]) -> Group {
    let sites = participants(&group).map(|site| DeferredSite::new(site.name.clone(), SERVER));
    let deferrable = deferred::rank(&group, sites.collect(), channels);
    begin(
        &group.clone(),
        &mut group.status,
        marker,
        channels,
        &deferrable,
        &GtidSet::new(),
        now(),
    )
    .unwrap();
    group
}

fn restored_set() -> String {
    format!("{SERVER}:1-5,{MARKER}:1")
}

fn completed(mut group: Group) -> Group {
    let completion = Completion {
        marker: MARKER,
        lineage: vec![LineageEntry::new("iad".into(), SERVER, restored_set())],
        restored: participants(&group).map(|site| site.name.clone()).collect(),
        deferred: Vec::new(),
        time: now(),
    };
    completion.record(&group.clone(), &mut group.status).unwrap();
    group
}

fn in_emergency(phase: EmergencyPhase, wait: Option<EmergencyWaitReason>) -> Group {
    let mut group = group("pdx");
    group.status.claim = from_value(json!({ "epoch": 4, "kind": "Emergency", "holder": SERVER })).unwrap();
    group.status.emergency = from_value(json!({
        "runID": SERVER, "revision": 1, "epoch": 4, "phase": phase, "cause": "PrimaryUnreachable", "startTime": now(),
        "waitReason": wait, "message": "",
    }))
    .unwrap();
    group
}

/// The primary keeps its role unless it is paused, and a group that could not commit is refused.
#[test]
fn the_primary_must_be_able_to_commit() {
    let choose = |group: Group| choose_primary(&group).ok().map(|site| site.name.to_string());
    assert_eq!(choose(group("")).unwrap(), "pdx");
    assert_eq!(choose(group("pdx")).unwrap(), "iad");
    let mut alone = group("pdx,iad");
    assert_eq!(choose(alone.clone()), None);
    alone.spec.durability = Some(Durability::Async);
    assert_eq!(choose(alone).unwrap(), "ord");
}

/// An emergency failover loses its claim only while it waits, and never while it may be making a site writable.
#[test]
fn only_a_waiting_emergency_failover_gives_way() {
    let wait = Some(EmergencyWaitReason::NoCandidate);
    assert!(restore::is_replacing_data(&claimed(in_emergency(
        EmergencyPhase::Surveying,
        wait
    ))));
    assert!(take_claim(&in_emergency(EmergencyPhase::Surveying, None), now()).is_err());
    assert!(take_claim(&in_emergency(EmergencyPhase::Promoting, wait), now()).is_err());
}

/// Neither a pause nor an emergency failover without a proof shows that the primary has stopped.
#[test]
fn a_paused_primary_must_be_fenced() {
    let waiting = in_emergency(
        EmergencyPhase::WaitingForLease,
        Some(EmergencyWaitReason::LeaseNotEnded),
    );
    for group in [group("pdx"), waiting].map(claimed) {
        assert!(check_writer_stopped(&group, |site| site.as_str() != "pdx").is_err());
        assert!(check_writer_stopped(&group, |_| true).is_ok());
    }
}

/// A restore that supersedes another one has its own marker, and the channels from before the first clone.
#[test]
fn a_later_restore_inherits_the_channels() {
    let channels = [SavedChannel::new("ord".into(), 60, ChannelTls::default())];
    let group = begun(begun(claimed(group("")), SERVER, &channels), MARKER, &[]);
    let restore = restore::unfinished(&group).unwrap();
    assert_eq!((restore.marker, &restore.channels[..]), (MARKER, &channels[..]));
}

/// A write whose response was lost can be repeated.
#[test]
fn changes_are_idempotent() {
    let group = begun(claimed(group("")), MARKER, &[]);
    assert_eq!(begun(group.clone(), MARKER, &[]), group);
    let group = completed(group);
    assert_eq!(completed(group.clone()), group);
}

/// The re-assert finds the restored primary even if an annotation dates the last failover in the future.
#[test]
fn the_restored_primary_is_reasserted() {
    let mut group = group("");
    let record = [
        (annotation::LAST_FAILOVER, "2100-01-01T00:00:00Z"),
        (annotation::LAST_FAILOVER_TARGET, "pdx"),
    ];
    group
        .annotations
        .extend(record.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let group = completed(begun(claimed(group), MARKER, &[]));
    let named = reassert::identify_primary(&group, None).unwrap();
    assert_eq!(
        (named.site.as_str(), named.server_uuid, named.gtid_set),
        ("iad", Some(SERVER), Some(restored_set()))
    );
}

/// Only the first re-assert after a complete restore skips the debounce.
#[test]
fn the_restored_primary_is_reasserted_at_once() {
    let seen = ObservedState {
        primary_state: &PrimaryState::NoPrimary,
        duration: Duration::ZERO,
        lease: None,
        owner: "manager",
    };
    let restoring = begun(claimed(group("")), MARKER, &[]);
    assert_eq!(choose_repair(&restoring, &seen, now()), RepairDecision::Nothing);
    let mut group = completed(restoring);
    let named = reassert::identify_primary(&group, None).unwrap();
    assert_eq!(
        choose_repair(&group, &seen, now()),
        RepairDecision::Reassert(named.clone())
    );
    group.status = reassert::with_reassert_intent(group.status.clone(), &named, SERVER, now());
    assert_eq!(choose_repair(&group, &seen, now()), RepairDecision::Nothing);
}

/// A site that was left out counts as having no data, until the group's history no longer has the marker.
#[test]
fn a_site_without_the_marker_has_no_data() {
    let mut group = completed(begun(claimed(group("ord")), MARKER, &[]));
    let (ord, old) = ("ord".into(), format!("{SERVER}:1-5").parse().unwrap());
    assert!(site_data::has_no_data(&group, &ord, &old));
    assert!(!site_data::has_no_data(&group, &ord, &restored_set().parse().unwrap()));
    assert!(!durability::possible_ackers(&group, &"iad".into()).contains(&ord));
    group.status.lineage[0].gtid_executed = old.to_string();
    assert!(!site_data::has_no_data(&group, &ord, &old));
}

/// Writes wait for the primary and its best acknowledger, for a substitute of a paused one, and for channels that a reclone would change.
#[test]
fn writes_wait_only_for_the_sites_that_commits_need() {
    let dispensable = |group: &Group| Vec::from_iter(record::dispensable(group).iter().map(|site| site.to_string()));
    let mut channels =
        [("iad", 60), ("ord", 0)].map(|(site, delay)| SavedChannel::new(site.into(), delay, ChannelTls::default()));
    let mut restoring = begun(claimed(group("")), MARKER, &channels);
    assert_eq!(dispensable(&restoring), ["iad"]);
    restoring.annotations = group("ord").annotations.clone();
    assert!(dispensable(&restoring).is_empty());
    restoring.annotations.clear();
    restoring.spec.durability = Some(Durability::Async);
    assert_eq!(dispensable(&restoring), ["ord", "iad"]);
    channels[0].tls.mode = TlsMode::VerifyIdentity;
    assert!(dispensable(&begun(claimed(group("")), MARKER, &channels)).is_empty());
}

/// A restore permits the reclone of only the server that it has seen, and only once.
#[test]
fn only_a_deferred_server_is_recloned_without_a_request() {
    let (mut group, ord) = (completed(begun(claimed(group("")), MARKER, &[])), "ord".into());
    let problem = json!({ "code": "NotRestored", "message": "", "unfitFor": [] });
    group.status.sites =
        from_value(json!([{ "name": "ord", "state": "read-only", "serverUUID": SERVER, "problems": [problem] }]))
            .unwrap();
    assert!(!deferred::awaits_reclone(&group, &ord));
    for server in [MARKER, SERVER] {
        group.status.restore.as_mut().unwrap().deferred = vec![DeferredSite::new("ord".into(), server)];
        assert_eq!(deferred::awaits_reclone(&group, &ord), server == SERVER);
    }
    deferred::remove(&mut group.status, &ord);
    assert!(!deferred::awaits_reclone(&group, &ord));
}
