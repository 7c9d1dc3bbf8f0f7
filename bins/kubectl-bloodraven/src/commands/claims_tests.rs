//! Tests of the claim and hold messages, and of hold renewal.

use bloodraven_crd::HoldRequest;
use bloodraven_group::claimant::{self, Claimant};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, Group};
use clap::Parser;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::json;

use super::claim::Claim;
use super::hold::{StabilityReport, check_renewable, hold_message, usage_message};
use crate::args::{Arguments, Verb};
use crate::cluster::liveness::Liveness;
use crate::fixture::{Fixture, now};

fn parse_command_line(line: &str) -> Verb {
    Arguments::try_parse_from(line.split(' ')).unwrap().verb
}

fn claim_arguments(line: &str) -> Claim {
    let Verb::Claim(options) = parse_command_line(line) else {
        panic!("{line} is not a claim command")
    };
    options
}

fn acquire_claim(group: &Group, options: &Claim) -> (Group, bool) {
    let claimant = Claimant {
        kind: options.kind.to_claim_kind(),
        owner: options.owner.clone(),
        site: None,
        ttl: options.ttl.map(ConfigDuration::new),
    };
    let taken = claimant::take(group, &claimant, now()).unwrap();
    let group = group.with_status(taken.status);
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
fn stored_lease(group: &Group, holder: &str) -> Lease {
    let mut lease = request(holder).lease(group, now()).unwrap();
    lease.metadata.uid = Some("lease-1".to_owned());
    lease.metadata.resource_version = Some("9".to_owned());
    lease
}

/// Each claim kind that a tool may acquire has a `--kind` value. The two kinds reserved for the controllers have none.
/// spec: PF-CLM-01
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
            (options.kind.to_claim_kind(), options.kind.as_argument()),
            (kind, word.to_owned())
        );
    }
    for word in ["planned-failover", "emergency", "nothing"] {
        let line = format!("kubectl-bloodraven claim orders --kind {word} --owner ci");
        assert!(Arguments::try_parse_from(line.split(' ')).is_err(), "{word}");
    }
}

/// The claim message shows the holder, the epoch, the expiry and the release command. spec: PF-CLM-01
#[test]
fn a_claim_is_told() {
    let options = claim_arguments("kubectl-bloodraven claim orders --kind update --owner ci --ttl 30s");
    let (held, renewed) = acquire_claim(&Fixture::idle().group(), &options);
    let first = crate::commands::claim::claim_message(&held, held.status.claim.as_ref().unwrap(), renewed, &options);
    let (again, renewed) = acquire_claim(&held, &options);
    let second = crate::commands::claim::claim_message(&again, again.status.claim.as_ref().unwrap(), renewed, &options);
    let endless = claim_arguments("kubectl-bloodraven claim orders --kind keyring-rotation --owner vault");
    let (rotating, renewed) = acquire_claim(&Fixture::idle().group(), &endless);
    let third =
        crate::commands::claim::claim_message(&rotating, rotating.status.claim.as_ref().unwrap(), renewed, &endless);
    insta::assert_snapshot!([first, second, third].join("\n"));
}

/// A refusal shows who holds the claim and since when. spec: PF-CLM-01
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
        acquire_claim(&idle, &options).0,
        Fixture::running("Promoting").group(),
        Fixture::running("Failed").with_automation_hold().group(),
    ];
    let mut output: Vec<String> = groups
        .iter()
        .map(|group| format!("not claimed: {}", claimant::take(group, &claimant, now()).unwrap_err()))
        .collect();
    for group in groups.iter().chain([&idle]) {
        let refused = claimant::release(group, ClaimKind::Restore, "restorer").unwrap_err();
        output.push(format!("not released: {refused}"));
    }
    insta::assert_snapshot!(output.join("\n"));
}

/// Only its holder can renew a hold, on the same group object, and only until a topology change revokes it. Another
/// owner's refusal names the holder. spec: PF-TOP-07, PF-CLM-08
#[test]
fn only_the_own_hold_is_renewed() {
    let group = Fixture::idle().status("topologyGeneration", json!(3)).group();
    let lease = stored_lease(&group, "ci");
    check_renewable(&lease, &request("ci"), &group).unwrap();
    let other = check_renewable(&lease, &request("another"), &group).unwrap_err();
    let moved = Fixture::idle().status("topologyGeneration", json!(4)).group();
    let revoked = check_renewable(&lease, &request("ci"), &moved).unwrap_err();
    let mut again = group.clone();
    again.uid = "another".into();
    let earlier = check_renewable(&lease, &request("ci"), &again).unwrap_err();
    let mut foreign = lease.clone();
    foreign.metadata.labels = None;
    let foreign = check_renewable(&foreign, &request("ci"), &group).unwrap_err();
    insta::assert_snapshot!(
        [other, revoked, earlier, foreign]
            .map(|error| error.to_string())
            .join("\n")
    );
}

/// The hold message, and the usage errors, which name the invalid argument and its valid form. spec: PF-TOP-07
#[test]
fn a_hold_is_told() {
    let group = Fixture::idle().status("topologyGeneration", json!(3)).group();
    let mut output = vec![
        hold_message(&group, &request("ci"), false),
        hold_message(&group, &request("ci"), true),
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
    output.extend(
        wrong
            .iter()
            .map(|wrong| usage_message(&wrong.lease(&group, now()).unwrap_err())),
    );
    insta::assert_snapshot!(output.join("\n"));
}

/// A deployment tool can read whether the group is stable, the reason if not, and its holds. The reason is
/// `PlannedFailover` for a run in progress and `AutomaticFailoverHeld` for an automation hold. spec: PF-OBS-07
#[test]
fn stability_is_told_to_people_and_programs() {
    let idle = Fixture::idle().status("topologyGeneration", json!(3)).group();
    let hold = bloodraven_crd::read_hold(&stored_lease(&idle, "ci")).unwrap();
    let cases = [
        (idle, vec![hold]),
        (Fixture::running("WaitingForLag").group(), Vec::new()),
        (Fixture::admitting("Deferred").group(), Vec::new()),
        (Fixture::running("Failed").with_automation_hold().group(), Vec::new()),
    ];
    let mut output = String::new();
    for (group, holds) in cases {
        let report = StabilityReport::new(&group, &Liveness::default(), &holds, now());
        output.push_str(&report.text());
        output.push_str(&report.value().to_string());
        output.push('\n');
    }
    insta::assert_snapshot!(output);
}
