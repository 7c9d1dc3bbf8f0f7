//! What is said of claims and holds, and which holds may be renewed, for fixed groups.

use bloodraven_crd::HoldRequest;
use bloodraven_failover::claimant::{self, Claimant};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, Group};
use clap::Parser;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::json;

use crate::args::{Arguments, Claim, Verb};
use crate::deployment::{judge, stability_text, stability_value, told as hold_told, usage};
use crate::fixture::{Fixture, now};

fn parsed(line: &str) -> Verb {
    Arguments::try_parse_from(line.split(' ')).unwrap().verb
}

fn claim_arguments(line: &str) -> Claim {
    let Verb::Claim(options) = parsed(line) else {
        panic!("{line} is no claim")
    };
    options
}

fn taken(group: &Group, options: &Claim) -> (Group, bool) {
    let claimant = Claimant {
        kind: options.kind.of_record(),
        owner: options.owner.clone(),
        site: None,
        ttl: options.ttl.map(ConfigDuration::new),
    };
    let taken = claimant::take(group, &claimant, now()).unwrap();
    let group = Group {
        status: taken.status,
        ..group.clone()
    };
    (group, taken.renewed)
}

fn request(holder: &str) -> HoldRequest {
    HoldRequest {
        operation: "deploy".to_owned(),
        instance: "web".to_owned(),
        holder: holder.to_owned(),
        duration: ConfigDuration::seconds(30),
    }
}

/// The hold as an API server would store it.
fn stored(group: &Group, holder: &str) -> Lease {
    let mut lease = request(holder).lease(group, now()).unwrap();
    lease.metadata.uid = Some("lease-1".to_owned());
    lease.metadata.resource_version = Some("9".to_owned());
    lease
}

/// Each kind of the record that a tool may take has its word on the command line, and the two that are not a tool's to
/// take have none. spec: PF-CLM-01
#[test]
fn kinds_have_their_words() {
    for (word, kind) in [
        ("update", ClaimKind::Update),
        ("restore", ClaimKind::Restore),
        ("bootstrap", ClaimKind::Bootstrap),
        ("keyring-rotation", ClaimKind::KeyringRotation),
        ("recovery", ClaimKind::Recovery),
        ("dragonfly-upgrade", ClaimKind::DragonflyUpgrade),
    ] {
        let options = claim_arguments(&format!("kubectl-bloodraven claim orders --kind {word} --owner ci"));
        assert_eq!(
            (options.kind.of_record(), options.kind.as_argument()),
            (kind, word.to_owned())
        );
    }
    for word in ["planned-failover", "emergency", "nothing"] {
        let line = format!("kubectl-bloodraven claim orders --kind {word} --owner ci");
        assert!(Arguments::try_parse_from(line.split(' ')).is_err(), "{word}");
    }
}

/// What is said of a claim names its holder, its epoch, how long it stands, and how to end it. spec: PF-CLM-01
#[test]
fn a_claim_is_told() {
    let options = claim_arguments("kubectl-bloodraven claim orders --kind update --owner ci --ttl 30s");
    let (held, renewed) = taken(&Fixture::idle().group(), &options);
    let first = crate::claim::told(&held, held.status.claim.as_ref().unwrap(), renewed, &options);
    let (again, renewed) = taken(&held, &options);
    let second = crate::claim::told(&again, again.status.claim.as_ref().unwrap(), renewed, &options);
    let endless = claim_arguments("kubectl-bloodraven claim orders --kind keyring-rotation --owner vault");
    let (rotating, renewed) = taken(&Fixture::idle().group(), &endless);
    let third = crate::claim::told(&rotating, rotating.status.claim.as_ref().unwrap(), renewed, &endless);
    insta::assert_snapshot!([first, second, third].join("\n"));
}

/// A refusal names the owner that holds the claim, and since when. spec: PF-CLM-01
#[test]
fn a_refused_claim_names_its_holder() {
    let options = claim_arguments("kubectl-bloodraven claim orders --kind update --owner ci");
    let claimant = Claimant {
        kind: ClaimKind::Restore,
        owner: "restorer".to_owned(),
        site: None,
        ttl: None,
    };
    let idle = Fixture::idle().group();
    let groups = [
        taken(&idle, &options).0,
        Fixture::running("Promoting").group(),
        Fixture::running("Failed").held().group(),
    ];
    let mut said: Vec<String> = groups
        .iter()
        .map(|group| format!("not claimed: {}", claimant::take(group, &claimant, now()).unwrap_err()))
        .collect();
    for group in groups.iter().chain([&idle]) {
        let refused = claimant::release(group, ClaimKind::Restore, "restorer").unwrap_err();
        said.push(format!("not released: {refused}"));
    }
    insta::assert_snapshot!(said.join("\n"));
}

/// A hold may be renewed by its own holder on the same object, while no topology change has revoked it; any other owner is told whose it
/// is. spec: PF-TOP-07, PF-CLM-08
#[test]
fn only_the_own_hold_is_renewed() {
    let group = Fixture::idle().status("topologyGeneration", json!(3)).group();
    let lease = stored(&group, "ci");
    assert_eq!(judge(&lease, &request("ci"), &group), Ok(()));
    let other = judge(&lease, &request("another"), &group).unwrap_err();
    let moved = Fixture::idle().status("topologyGeneration", json!(4)).group();
    let revoked = judge(&lease, &request("ci"), &moved).unwrap_err();
    let mut again = group.clone();
    again.uid = "another".into();
    let earlier = judge(&lease, &request("ci"), &again).unwrap_err();
    let mut foreign = lease.clone();
    foreign.metadata.labels = None;
    let foreign = judge(&foreign, &request("ci"), &group).unwrap_err();
    insta::assert_snapshot!([other, revoked, earlier, foreign].join("\n"));
}

/// What is said of a hold, and of a request that no group can cure: the argument, and what to write instead.
/// spec: PF-TOP-07
#[test]
fn a_hold_is_told() {
    let group = Fixture::idle().status("topologyGeneration", json!(3)).group();
    let mut said = vec![
        hold_told(&group, &request("ci"), false),
        hold_told(&group, &request("ci"), true),
    ];
    let wrong = [
        HoldRequest {
            operation: "De ploy".to_owned(),
            ..request("ci")
        },
        HoldRequest {
            instance: "web.7".to_owned(),
            ..request("ci")
        },
        HoldRequest {
            duration: ConfigDuration::seconds(3),
            ..request("ci")
        },
        request(""),
    ];
    said.extend(
        wrong
            .iter()
            .map(|wrong| usage(&wrong.lease(&group, now()).unwrap_err())),
    );
    insta::assert_snapshot!(said.join("\n"));
}

/// A deployment tool reads whether the group is stable, why not, and what holds it: a run in flight is PlannedFailover, a
/// hold AutomaticFailoverHeld. spec: PF-OBS-07
#[test]
fn stability_is_told_to_people_and_programs() {
    let idle = Fixture::idle().status("topologyGeneration", json!(3)).group();
    let hold = bloodraven_crd::read_hold(&stored(&idle, "ci")).unwrap();
    let cases = [
        (idle, vec![hold]),
        (Fixture::running("WaitingForLag").group(), Vec::new()),
        (Fixture::admitting("Deferred").group(), Vec::new()),
        (Fixture::running("Failed").held().group(), Vec::new()),
    ];
    let mut said = String::new();
    for (group, holds) in cases {
        said.push_str(&stability_text(&group, &holds, now()));
        said.push_str(&serde_json::to_string(&stability_value(&group, &holds, now())).unwrap());
        said.push('\n');
    }
    insta::assert_snapshot!(said);
}
