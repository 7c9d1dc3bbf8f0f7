//! The claim as other actors take, renew and release it.

use std::assert_matches;
use std::time::Duration;

use bloodraven_group::claimant::{ClaimRefusal, ClaimWatch, Claimant, release, take};
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::standby::SEED_CLAIM_HOLDER;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{
    ConfigDuration, Epoch, EventReason, Group, Outcome, Phase, ProblemCode, Reason, RunId, SiteState, WaitReason,
    annotation,
};
use uuid::Uuid;

use crate::kit::{IAD, PDX, World, at, facts, groups, site};

fn claimant(kind: ClaimKind, owner: &str) -> Claimant {
    Claimant {
        kind,
        owner: owner.to_owned(),
        site: None,
        ttl: None,
    }
}

/// The group after `owner` has taken the claim.
fn claimed_group(group: &Group, kind: ClaimKind, owner: &str) -> Group {
    let mut group = group.clone();
    group.status = take(&group, &claimant(kind, owner), at(5)).unwrap().status;
    group
}

/// The claim is exclusive: other kinds and owners are refused with the holder's name and start time, and each
/// acquisition increments the epoch. spec: PF-CLM-01
#[test]
fn the_claim_is_exclusive() {
    for kind in groups::OTHER_CLAIM_KINDS {
        let free = groups::orders();
        let held = claimed_group(&free, kind, "updater");
        assert_eq!(held.epoch(), free.epoch().next());
        let expected = Claim::Other {
            kind,
            holder: "updater".to_owned(),
        };
        assert_eq!(holder(&held), expected);
        for other in groups::OTHER_CLAIM_KINDS {
            for owner in ["updater", "another"] {
                let result = take(&held, &claimant(other, owner), at(9));
                if (other, owner) == (kind, "updater") {
                    assert!(result.unwrap().renewed);
                    continue;
                }
                let refused = result.unwrap_err();
                assert_eq!(
                    refused.to_string(),
                    format!("updater has held the claim for {kind} since {}", at(5))
                );
            }
        }
        let mut freed = held.clone();
        freed.status = release(&held, kind, "updater").unwrap();
        assert_eq!(holder(&freed), Claim::Free);
        assert_eq!(
            freed.epoch(),
            held.epoch(),
            "a later holder is never taken for this one"
        );
        assert_eq!(claimed_group(&freed, kind, "another").epoch(), held.epoch().next());
    }
}

/// Only the holder can release a claim; other kinds and owners are told who holds it. spec: PF-CLM-01
#[test]
fn only_the_holder_releases() {
    let held = claimed_group(&groups::orders(), ClaimKind::Update, "updater");
    for (kind, owner) in [
        (ClaimKind::Update, "another"),
        (ClaimKind::Restore, "updater"),
        (ClaimKind::PlannedFailover, "updater"),
    ] {
        let refused = release(&held, kind, owner).unwrap_err();
        assert_matches!(
            refused,
            ClaimRefusal::Other {
                kind: ClaimKind::Update,
                ..
            },
            "{refused}"
        );
    }
    assert_eq!(
        release(&groups::orders(), ClaimKind::Update, "updater"),
        Err(ClaimRefusal::Free)
    );
    // A planned run's claim cannot be released from outside, even under the run's ID.
    let world = World::at_phase(Phase::Draining);
    let owner = world.run().run_id.to_string();
    assert_matches!(
        release(&world.group, ClaimKind::PlannedFailover, &owner),
        Err(ClaimRefusal::Planned { .. })
    );
}

/// A planned run excludes other actors only while it holds the claim, not while it waits for admission.
/// spec: PF-CLM-01, PF-CLM-03
#[test]
fn a_run_excludes_others_while_it_owns_the_claim() {
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        let result = take(&world.group, &claimant(ClaimKind::Update, "updater"), at(5));
        assert_eq!(result.is_ok(), !phase.needs_claim(), "{phase}: {result:?}");
        if let Err(refused) = result {
            let text = refused.to_string();
            assert!(
                text.contains(&world.run().run_id.to_string()) && text.contains(phase.as_str()),
                "{text}"
            );
        }
    }
    let mut held = groups::orders();
    held.status.planned_failover_hold = Some(groups::hold(RunId::new(Uuid::from_u128(5))));
    let refused = take(&held, &claimant(ClaimKind::Recovery, "updater"), at(5)).unwrap_err();
    assert_matches!(refused, ClaimRefusal::Held { since: Some(_), .. }, "{refused}");
    let mut legacy = groups::orders();
    legacy.status.legacy_run = Some(serde_json::json!({ "phase": "Resuming" }));
    let refused = take(&legacy, &claimant(ClaimKind::Update, "updater"), at(5));
    assert_eq!(refused, Err(ClaimRefusal::LegacyRun));
}

/// Each kind of actor that holds the claim makes a request wait with its own reason, reported once, before or after
/// validation. Neither a grant nor a timeout takes the actor's claim, and the request proceeds once the actor releases
/// it. spec: PF-ADM-12, PF-CLM-01, PF-REQ-10 report: B37
#[test]
fn another_actor_is_waited_for() {
    let reasons = [
        (ClaimKind::Emergency, WaitReason::PromotionInFlight),
        (ClaimKind::Update, WaitReason::UpdateInFlight),
        (ClaimKind::Restore, WaitReason::RestoreInFlight),
        (ClaimKind::Bootstrap, WaitReason::BootstrapInFlight),
        (ClaimKind::KeyringRotation, WaitReason::KeyringRotation),
        (ClaimKind::Recovery, WaitReason::RecoveryInFlight),
        (ClaimKind::DragonflyUpgrade, WaitReason::DragonflyUpgradeInFlight),
    ];
    for ((kind, reason), validated) in reasons.into_iter().flat_map(|case| [(case, false), (case, true)]) {
        let mut world = if validated {
            World::at_phase(Phase::Admitting)
        } else {
            World::orders()
        };
        world.group = claimed_group(&world.group, kind, "another-program");
        if !validated {
            world.annotate(PDX);
            assert!(world.has_request(), "it was not validated");
            assert_eq!(world.run().admission.deadline_time, Some(at(120)));
        }
        for _ in 0..2 {
            world.tick();
            assert_eq!(world.run().admission.wait_reason, Some(reason), "{kind}");
            world.deliver(facts::granted());
            assert_eq!(world.phase(), Phase::Admitting, "{kind}");
        }
        assert_eq!(
            world.count_events(EventReason::PlannedFailoverAdmissionDelayed),
            1,
            "{kind}"
        );
        let mut late = world.clone();
        late.tick_after(120);
        late.assert_ended(Outcome::NotStarted, Reason::AdmissionTimeout);
        assert_eq!(late.group.status.claim, world.group.status.claim);

        world.group.status = release(&world.group, kind, "another-program").unwrap();
        let before = world.group.epoch();
        world.tick();
        assert!(!world.has_request(), "validation has decided");
        world.deliver(facts::granted());
        assert_eq!(
            (world.phase(), world.group.epoch()),
            (Phase::Fencing, before.next()),
            "{kind}"
        );
    }
}

/// An ordered update and an in-place restore wait for deployments as a planned failover does; no other claimant does.
/// spec: PF-ADM-07, PF-TOP-07
#[test]
fn updates_and_restores_honour_deployment_holds() {
    let mut group = groups::orders();
    group.holds = vec![groups::deployment_hold("web", 60)];
    for kind in groups::OTHER_CLAIM_KINDS {
        let result = take(&group, &claimant(kind, "another-program"), at(5));
        let honours = matches!(kind, ClaimKind::Update | ClaimKind::Restore);
        match result {
            Err(ClaimRefusal::Deployment { detail, .. }) if honours => assert!(detail.contains("\"web\""), "{detail}"),
            Ok(_) if !honours => {}
            other => panic!("{kind}: {other:?}"),
        }
    }
}

/// A keyring rotation of the target rejects the request immediately; a rotation of another or an unnamed site makes it
/// wait. spec: PF-ADM-02, PF-ADM-12, PF-ADM-15
#[test]
fn a_rotation_of_the_target_is_not_waited_for() {
    let rotation = |target: Option<&str>| Claimant {
        site: target.map(site),
        ..claimant(ClaimKind::KeyringRotation, "vault")
    };
    for (target, rejected) in [(Some(PDX), true), (Some(IAD), false), (None, false)] {
        let mut world = World::orders();
        world.group.status = take(&world.group, &rotation(target), at(0)).unwrap().status;
        world.annotate(PDX);
        if rejected {
            assert_eq!(world.ending().1, Some(Reason::KeyringRotation));
        } else {
            assert_eq!(
                world.run().admission.wait_reason,
                Some(bloodraven_types::WaitReason::KeyringRotation)
            );
        }
    }
    let unknown = take(&groups::orders(), &rotation(Some("nowhere")), at(0));
    assert_matches!(unknown, Err(ClaimRefusal::UnknownSite { .. }));
}

/// A renewal keeps the claim's epoch and start time, increments the renewal count, and keeps the time to live unless it
/// sets a new one. spec: PF-CLM-01
#[test]
fn a_renewal_keeps_the_epoch() {
    let lasting = Claimant {
        ttl: Some(ConfigDuration::seconds(30)),
        ..claimant(ClaimKind::Restore, "restorer")
    };
    let mut group = groups::orders();
    group.status = take(&group, &lasting, at(5)).unwrap().status;
    group.status = take(&group, &claimant(ClaimKind::Restore, "restorer"), at(25))
        .unwrap()
        .status;
    let claim = group.status.claim.clone().unwrap();
    let expected = ClaimStatus {
        epoch: Epoch::new(1),
        kind: Some(ClaimKind::Restore),
        holder: Some("restorer".to_owned()),
        since: Some(at(5)),
        site: None,
        ttl: Some(ConfigDuration::seconds(30)),
        renewals: 1,
    };
    assert_eq!(claim, expected);
}

/// The second at which the claim expires, if `change` is applied to the group at each second of ten minutes.
fn expiry(mut group: Group, change: impl Fn(&mut Group, u64)) -> Option<u64> {
    let mut watch = ClaimWatch::default();
    (0..600).find(|second| {
        change(&mut group, *second);
        let status = watch.expire_if_due(&group, Duration::from_secs(*second));
        status.is_some_and(|status| {
            let claim = status.claim.unwrap();
            assert_eq!((claim.kind, claim.epoch), (None, group.epoch()));
            true
        })
    })
}

fn fence_primary(group: &mut Group, _: u64) {
    groups::status_of(group, IAD).state = SiteState::ReadOnly;
}

/// In a healthy group a claim expires only by its time to live, counted from its last renewal. report: B42, B49; spec: PF-CLM-01
#[test]
fn a_claim_expires_only_if_unchanged() {
    let lasting = Claimant {
        ttl: Some(ConfigDuration::seconds(300)),
        ..claimant(ClaimKind::Update, "updater")
    };
    let take_at = |times: [u64; 2]| {
        expiry(groups::orders(), |group, second| {
            if times.contains(&second) {
                group.status = take(group, &lasting, at(5)).unwrap().status;
            }
        })
    };
    assert_eq!([take_at([0, 0]), take_at([0, 9])], [Some(300), Some(309)]);
    let endless = claimed_group(&groups::orders(), ClaimKind::Update, "updater");
    assert_eq!(expiry(endless, |_, _| ()), None);
    assert_eq!(expiry(World::at_phase(Phase::Draining).group, fence_primary), None);
}

/// In a write outage every tool's claim expires, except those that protect partial data. spec: PF-CLM-02
#[test]
fn only_a_claim_that_protects_data_outlasts_an_outage() {
    for (kind, owner, expected) in [
        (ClaimKind::Update, "tool", Some(30)),
        (ClaimKind::Bootstrap, "tool", Some(30)),
        (ClaimKind::KeyringRotation, "tool", Some(30)),
        (ClaimKind::Recovery, "tool", Some(30)),
        (ClaimKind::DragonflyUpgrade, "tool", Some(30)),
        (ClaimKind::Restore, "tool", None),
        (ClaimKind::Bootstrap, SEED_CLAIM_HOLDER, None),
        (ClaimKind::Emergency, "run", None),
    ] {
        let group = claimed_group(&groups::orders(), kind, owner);
        assert_eq!(expiry(group, fence_primary), expected, "{kind} of {owner}");
    }
}

/// A claim expires when it stands between the group and a writer, and not when the group is slow, new or a standby. spec: PF-CLM-02
#[test]
fn a_claim_expires_only_when_writes_need_it() {
    fn annotate(group: &mut Group, key: &str, value: &str) {
        group.annotations.insert(key.to_owned(), value.to_owned());
    }
    fn block_commits(group: &mut Group, is_blocked: bool) {
        let problem = is_blocked.then(|| SiteProblem::new(ProblemCode::CommitsBlocked, &[], ""));
        groups::status_of(group, IAD).problems = Vec::from_iter(problem);
    }
    fn make_standby(group: &mut Group, _: u64) {
        annotate(group, annotation::STANDBY, "following:1");
        fence_primary(group, 0);
    }
    type Change = fn(&mut Group, u64);
    let cases: [(&str, Change, Option<u64>); 7] = [
        (
            "hanging commits",
            |group, second| block_commits(group, second >= 100),
            Some(130),
        ),
        (
            "slow commits",
            |group, second| block_commits(group, second % 25 > 0),
            None,
        ),
        (
            "a drain",
            |group, _| annotate(group, annotation::TERMINATING_PRIMARY, IAD),
            Some(30),
        ),
        (
            "failed probes",
            |group, _| groups::status_of(group, IAD).state = SiteState::Unreachable,
            None,
        ),
        (
            "a new group",
            |group, _| {
                fence_primary(group, 0);
                group.status.active_site = None;
            },
            None,
        ),
        ("a standby", make_standby, None),
        (
            "a cutover",
            |group, _| {
                make_standby(group, 0);
                annotate(group, annotation::CUTOVER, "{}");
            },
            Some(30),
        ),
    ];
    for (name, change, expected) in cases {
        let group = claimed_group(&groups::orders(), ClaimKind::Bootstrap, "tool");
        assert_eq!(expiry(group, change), expected, "{name}");
    }
}
