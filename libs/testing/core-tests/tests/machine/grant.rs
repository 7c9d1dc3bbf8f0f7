//! Whether the claim can be granted, evaluated from the servers' responses.

use bloodraven_failover::checks::judge::{Grant, evaluate_admission};
use bloodraven_failover::checks::preflight;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_types::enums::Check;
use bloodraven_types::observation::GtidMode;
use bloodraven_types::preflight::{Finding, MissingRight, Rights};
use bloodraven_types::{Group, WaitReason};

use crate::kit::servers::{healthy, make_unreachable, observation_mut};
use crate::kit::{AMS, FRA, IAD, PDX, groups, server, site};

fn expect_granted(group: &Group, answers: &ProbeResults) -> bloodraven_types::fact::Granted {
    match evaluate_admission(group, &site(PDX), answers) {
        Grant::Granted(granted) => granted,
        Grant::Waiting(waiting) => panic!("{waiting:?}"),
    }
}

/// The wait reason and detail after `change` is applied to a healthy group's responses.
fn wait_reason_after(change: impl FnOnce(&mut ProbeResults)) -> (WaitReason, String) {
    let mut answers = healthy();
    change(&mut answers);
    match evaluate_admission(&groups::orders(), &site(PDX), &answers) {
        Grant::Waiting(waiting) => (waiting.reason, waiting.detail),
        Grant::Granted(granted) => panic!("{granted:?}"),
    }
}

/// A healthy group grants the claim, bound to the servers that responded. spec: PF-ADM-11
#[test]
fn a_healthy_group_grants() {
    let granted = expect_granted(&groups::orders(), &healthy());
    assert_eq!(granted.source, site(IAD));
    assert_eq!(granted.source_server_uuid, server(IAD));
    assert_eq!(granted.target_server_uuid, server(PDX));
    assert!(granted.unreachable_readers.is_empty());
}

/// Authority is unsettled unless exactly one site is writable and that site is a candidate other than the target.
/// spec: PF-ADM-11, PF-ADM-12
#[test]
fn exactly_one_other_candidate_is_writable() {
    use WaitReason::AuthorityUnsettled;
    let open = |name: &'static str| {
        move |answers: &mut ProbeResults| {
            observation_mut(answers, name).read_only = false;
            observation_mut(answers, name).super_read_only = false;
        }
    };
    for second in [PDX, FRA, AMS] {
        let (reason, detail) = wait_reason_after(open(second));
        assert_eq!(reason, AuthorityUnsettled);
        assert!(detail.contains(second) && detail.contains(IAD), "{detail}");
    }
    let fence = |answers: &mut ProbeResults| {
        observation_mut(answers, IAD).read_only = true;
        observation_mut(answers, IAD).super_read_only = true;
    };
    assert_eq!(
        wait_reason_after(fence).0,
        AuthorityUnsettled,
        "the source reads read-only"
    );
    for only in [PDX, FRA] {
        let (reason, detail) = wait_reason_after(|answers| {
            fence(answers);
            open(only)(answers);
        });
        assert_eq!(reason, AuthorityUnsettled);
        assert!(detail.contains(only), "{detail}");
    }
}

/// `read_only` alone is not a fence: such a peer counts as writable, while such a source counts as not serving clients.
/// spec: PF-ADM-11 report: B21
#[test]
fn read_only_alone_is_not_proven_fenced() {
    for second in [PDX, FRA, AMS] {
        let (reason, _) = wait_reason_after(|answers| observation_mut(answers, second).super_read_only = false);
        assert_eq!(reason, WaitReason::AuthorityUnsettled, "{second}");
    }
    let (reason, detail) = wait_reason_after(|answers| observation_mut(answers, IAD).read_only = true);
    assert_eq!(reason, WaitReason::AuthorityUnsettled);
    assert!(detail.contains("refuses application writes"), "{detail}");
    let (_, detail) = wait_reason_after(|answers| observation_mut(answers, IAD).offline_mode = true);
    assert!(detail.contains("refuses application writes"), "{detail}");
}

/// A request waits for a required site that is unreachable or was not probed. spec: PF-ADM-14
#[test]
fn an_unresponsive_peer_is_waited_for() {
    for name in [IAD, FRA] {
        let (reason, detail) = wait_reason_after(|answers| make_unreachable(answers, name));
        assert_eq!(reason, WaitReason::PeerUnreadable, "{name}");
        assert!(detail.contains(name), "{detail}");
    }
    let (reason, detail) = wait_reason_after(|answers| {
        answers.remove(&site(FRA));
    });
    assert_eq!(reason, WaitReason::PeerUnreadable);
    assert!(detail.contains(FRA), "{detail}");
}

/// An unreachable reader is reported but does not block the grant; a writable reader blocks it like any other site.
/// spec: PF-ADM-13
#[test]
fn an_unresponsive_reader_blocks_nothing() {
    let mut answers = healthy();
    make_unreachable(&mut answers, AMS);
    assert_eq!(
        expect_granted(&groups::orders(), &answers).unreachable_readers,
        [site(AMS)]
    );
    let (reason, _) = wait_reason_after(|answers| observation_mut(answers, AMS).super_read_only = false);
    assert_eq!(reason, WaitReason::AuthorityUnsettled);
}

/// A request waits for a target that cannot take over, and the detail names the problem.
/// spec: PF-ADM-11, PF-ADM-12 report: B27 report: B28 report: B33
#[test]
fn a_target_that_is_not_ready_is_waited_for() {
    type Change = fn(&mut ProbeResults);
    let cases: [(Change, &str); 9] = [
        (
            |answers| make_unreachable(answers, PDX),
            "is unreachable: connection refused",
        ),
        (
            |answers| {
                answers.remove(&site(PDX));
            },
            "was not probed",
        ),
        (
            |answers| observation_mut(answers, PDX).channels.clear(),
            "has 0 replication channels",
        ),
        (
            |answers| {
                let second = observation_mut(answers, PDX).channels[0].clone();
                observation_mut(answers, PDX).channels.push(second);
            },
            "has 2 replication channels",
        ),
        (
            |answers| observation_mut(answers, PDX).channels[0].sql_error = Some("1062 Duplicate entry".to_owned()),
            "has an applier error: 1062",
        ),
        (
            |answers| observation_mut(answers, PDX).channels[0].sql_running = false,
            "is not running both replication threads",
        ),
        (
            |answers| {
                observation_mut(answers, PDX).channels[0].io_running = false;
                observation_mut(answers, PDX).channels[0].io_error = Some("1236 purged".to_owned());
            },
            "1236 purged",
        ),
        (
            |answers| observation_mut(answers, PDX).channels[0].source_uuid = Some(server(FRA)),
            "replicates from 00000000-0000-0000-0000-000000000003",
        ),
        (
            |answers| observation_mut(answers, PDX).channels[0].delay_seconds = 3600,
            "has a replication delay of 3600s",
        ),
    ];
    for (change, text) in cases {
        let (reason, detail) = wait_reason_after(change);
        assert_eq!(reason, WaitReason::TargetNotReady, "{text}");
        assert!(detail.contains(text), "{detail}");
    }
    let (reason, detail) = wait_reason_after(|answers| observation_mut(answers, PDX).channels[0].source_uuid = None);
    assert_eq!(reason, WaitReason::TargetNotReady);
    assert!(detail.contains("an unknown server"), "{detail}");
}

/// A server without `gtid_mode=ON` at any site blocks a run and is reported before its symptoms, because GTID sets
/// cannot reveal missing rows that have no GTID. spec: X-GTID-01
#[test]
fn rows_without_gtids_are_refused() {
    for name in [IAD, PDX, FRA, AMS] {
        for mode in [GtidMode::Off, GtidMode::OffPermissive, GtidMode::OnPermissive] {
            let (reason, detail) = wait_reason_after(|answers| {
                observation_mut(answers, name).gtid_mode = mode;
                observation_mut(answers, PDX).channels[0].io_running = false;
            });
            assert_eq!(reason, WaitReason::PreflightFailed);
            let named = format!("gtid_mode is {mode} on \"{name}\"");
            assert!(
                detail.contains(&named) && detail.contains("SET PERSIST gtid_mode = ON"),
                "{detail}"
            );
        }
    }
}

/// Two sites with the same server UUID cannot be distinguished, so no claim is granted. report: B73
#[test]
fn a_duplicate_server_uuid_waits() {
    for (one, other) in [(PDX, IAD), (FRA, IAD), (FRA, PDX), (AMS, FRA)] {
        let (reason, detail) = wait_reason_after(|answers| observation_mut(answers, one).server_uuid = server(other));
        assert_eq!(reason, WaitReason::AuthorityUnsettled);
        assert!(
            detail.contains("server UUID") && detail.contains(one) && detail.contains(other),
            "{detail}"
        );
    }
}

/// The wait detail names three of 300 blocking sessions and still lists the other blockers. spec: PF-ADM-12
#[test]
fn the_wait_detail_is_truncated() {
    let session = |id: u64| {
        Finding::blocks(Check::FenceWouldBlock, "DELETE")
            .at(&site(IAD))
            .of_session(id, "app", 9)
    };
    let mut findings: Vec<Finding> = (1..=300).map(session).collect();
    findings.push(Finding::blocks(Check::BackupLockHeld, "LOCK INSTANCE FOR BACKUP").at(&site(IAD)));
    let detail = preflight::wait_for_findings(&findings).unwrap().detail;
    assert_eq!(detail.matches("session").count(), 3, "{detail}");
    assert!(
        detail.contains("LOCK INSTANCE") && detail.ends_with("; and 297 more"),
        "{detail}"
    );
}

/// Failed permission checks are reported once, and not as missing permissions. spec: X-DRY-01
#[test]
fn a_failed_check_is_not_a_missing_permission() {
    let reply = vec![
        MissingRight::unchecked("patch nodes", true, "timed out"),
        MissingRight::unchecked("get leases", false, "timed out"),
        MissingRight {
            right: "patch pods".to_owned(),
            optional: true,
            error: None,
        },
    ];
    let failure = "publisher could not check its permissions with the API server: timed out";
    assert_eq!(
        preflight::permission_findings(&Rights::from([("publisher".to_owned(), Some(reply))])),
        [
            Finding::blocks(Check::ProgramSilent, failure),
            Finding::warns(Check::ApiRightMissing, "publisher lacks permission to patch pods")
        ]
    );
}
