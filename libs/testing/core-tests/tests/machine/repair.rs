//! Automatic repairs: the action for each observed state, including while another actor or run holds the claim.

use std::assert_matches;
use std::time::Duration;

use bloodraven_group::claimant::{Claimant, take};
use bloodraven_group::ownership::claim::Claim;
use bloodraven_health::detection::PrimaryState;
use bloodraven_reconcile::repair::{
    KeepReason, ObservedState, PrimaryEvidence, RepairDecision, Resolution, choose_repair, split,
};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{ConfigDuration, EventReason, Group, Phase, SiteName, SiteRole, Timestamp};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, groups, server, site};

const OWNER: &str = "topology-manager 1";
const LONG_DURATION: Duration = Duration::from_secs(60);

fn decide_at(group: &Group, state: &PrimaryState, lasting: Duration, now: Timestamp) -> RepairDecision {
    let seen = ObservedState {
        primary_state: state,
        duration: lasting,
        lease: None,
        owner: OWNER,
    };
    choose_repair(group, &seen, now)
}

fn decide(group: &Group, state: &PrimaryState) -> RepairDecision {
    decide_at(group, state, LONG_DURATION, at(1000))
}

fn split_brain() -> PrimaryState {
    PrimaryState::SplitBrain(vec![site(IAD), site(PDX)])
}

fn foreign(names: &[&str]) -> PrimaryState {
    PrimaryState::ForeignWritable(names.iter().map(|name| site(name)).collect())
}

/// A group whose last failover promoted `iad`.
fn group_after_failover() -> Group {
    let mut group = groups::orders();
    groups::record_failover(&mut group, IAD, -10_000);
    group
}

/// One group for each claim holder: a run, a hold, and every other claim kind.
fn claimed_groups() -> Vec<Group> {
    let mut groups = vec![
        World::at_phase(Phase::Fencing).group,
        World::at_phase(Phase::Promoting).group,
    ];
    let mut held = group_after_failover();
    held.status.planned_failover_hold = Some(groups::hold(bloodraven_types::RunId::new(uuid::Uuid::from_u128(7))));
    groups.push(held);
    for kind in groups::OTHER_CLAIM_KINDS {
        let mut group = group_after_failover();
        let of_pdx = Some(site(PDX));
        group.status.claim = Some(ClaimStatus {
            site: of_pdx,
            ..groups::other_claim(kind)
        });
        groups.push(group);
    }
    groups
}

/// In a split brain, the last promoted site is kept and the others are fenced; without a history the priorities decide;
/// without either, nothing is fenced and the Event explains the fix. spec: PF-TOP-02
#[test]
fn the_history_names_the_writer_to_keep() {
    let mut group = groups::orders();
    let RepairDecision::UndecidedSplit(sites) = decide(&group, &split_brain()) else {
        panic!("no evidence")
    };
    assert_eq!(sites, [site(IAD), site(PDX)]);
    let (reason, message) = decide(&group, &split_brain()).to_event().unwrap();
    assert_eq!(reason, EventReason::SplitBrainDetected);
    assert!(message.contains("spec.splitBrainPolicy.sitePriorities"), "{message}");

    let resolution = |keep: &str, by, fence: &str| {
        RepairDecision::ResolveSplit(Resolution {
            keep: site(keep),
            reason: by,
            fence: vec![site(fence)],
        })
    };
    group.spec.split_brain_policy.site_priorities = vec![site(FRA), site(PDX), site(IAD)];
    assert_eq!(
        decide(&group, &split_brain()),
        resolution(PDX, KeepReason::Priorities, IAD)
    );
    groups::record_failover(&mut group, IAD, -10);
    assert_eq!(
        decide(&group, &split_brain()),
        resolution(IAD, KeepReason::LastPromoted, PDX)
    );
    let (reason, message) = decide(&group, &split_brain()).to_event().unwrap();
    assert_eq!(reason, EventReason::SplitBrainDetected);
    assert!(message.contains("keeping \"iad\""), "{message}");
    groups::annotate_failover(&mut group, "junk", IAD);
    assert_eq!(
        decide(&group, &split_brain()),
        resolution(IAD, KeepReason::LastPromoted, PDX),
        "one copy can be read"
    );
    group.status.last_failover = None;
    assert_eq!(
        decide(&group, &split_brain()),
        RepairDecision::UndecidedSplit(vec![site(IAD), site(PDX)]),
        "a history that cannot be read is not passed over for the priorities"
    );
}

/// If two sites have the same address, neither is fenced for the other's writes, regardless of the history.
/// spec: PF-TOP-02, PF-TOP-06; report: B73
#[test]
fn one_address_for_two_sites_fences_nothing() {
    for (twin, state) in [(PDX, split_brain()), (AMS, foreign(&[AMS]))] {
        let mut group = group_after_failover();
        assert_ne!(decide(&group, &state), RepairDecision::Nothing, "{twin}");
        let of_iad = groups::spec_of(&mut group, IAD).clone();
        let spec = groups::spec_of(&mut group, twin);
        (spec.host, spec.port) = (of_iad.host.to_ascii_uppercase(), of_iad.port);
        assert_eq!(decide(&group, &state), RepairDecision::Nothing, "{twin}");
    }
}

/// With three writers, all but the kept one are fenced in spec order; the history cannot keep a site that is not
/// writable, and non-promotable sites are ignored. spec: PF-TOP-02
#[test]
fn all_but_one_are_fenced() {
    let mut group = groups::orders();
    groups::spec_of(&mut group, FRA).role = SiteRole::PrimaryCandidate;
    groups::record_failover(&mut group, PDX, -10);
    let all = [site(FRA), site(PDX), site(IAD), site(AMS)];
    let resolution = split::resolve(&group, &all).unwrap();
    assert_eq!(
        (resolution.keep, resolution.fence),
        (site(PDX), vec![site(IAD), site(FRA)])
    );
    assert_eq!(split::resolve(&group, &[site(IAD), site(FRA)]), None);
    group.spec.split_brain_policy.site_priorities = vec![site(FRA)];
    let resolution = split::resolve(&group, &[site(IAD), site(FRA)]).unwrap();
    assert_eq!(
        (resolution.keep, resolution.reason),
        (site(FRA), KeepReason::Priorities)
    );
    assert_eq!(split::resolve(&group, &[site(PDX)]), None, "one writer is no split");
}

/// During a hold or another actor's claim, no second writer is fenced and no primary is made writable.
/// spec: PF-TOP-02, PF-HEA-02, PF-CLM-02, PF-HLD-02
#[test]
fn a_claim_or_a_hold_blocks_repairs() {
    for group in claimed_groups() {
        for state in [split_brain(), PrimaryState::NoPrimary] {
            let found = decide(&group, &state);
            assert_matches!(
                found,
                RepairDecision::Deferred { .. },
                "{found:?} of {:?}",
                group.status.claim
            );
        }
    }
    let mut own = group_after_failover();
    let claimant = Claimant {
        kind: ClaimKind::Recovery,
        owner: OWNER.to_owned(),
        site: None,
        ttl: Some(ConfigDuration::seconds(30)),
    };
    own.status = take(&own, &claimant, at(999)).unwrap().status;
    assert_matches!(
        decide(&own, &PrimaryState::NoPrimary),
        RepairDecision::Reassert(_),
        "its own claim is not in the topology manager's way"
    );
}

/// An emergency failover blocks repairs once it is past `Detected` and until it ends, including while it publishes
/// without the claim. spec: PF-HEA-02
#[test]
fn an_emergency_failover_blocks_repairs() {
    for phase in EmergencyPhase::ALL.iter().copied() {
        let mut group = group_after_failover();
        group.status.emergency = Some(Box::new(emergency(phase)));
        let found = decide(&group, &PrimaryState::NoPrimary);
        match phase {
            EmergencyPhase::Detected | EmergencyPhase::Ended => {
                assert_matches!(found, RepairDecision::Reassert(_), "{phase}: {found:?}");
            }
            EmergencyPhase::Revoking
            | EmergencyPhase::WaitingForLease
            | EmergencyPhase::Surveying
            | EmergencyPhase::DrainingRelay
            | EmergencyPhase::Promoting
            | EmergencyPhase::Publishing => {
                let RepairDecision::Deferred {
                    claim: Claim::Other { kind, .. },
                } = found
                else {
                    panic!("{phase}: {found:?}")
                };
                assert_eq!(kind, ClaimKind::Emergency);
            }
        }
    }
}

fn emergency(phase: EmergencyPhase) -> bloodraven_types::EmergencyFailover {
    let text = serde_json::json!({
        "runID": uuid::Uuid::from_u128(9), "revision": 1, "epoch": 1, "phase": phase, "cause": "PrimaryUnreachable",
        "startTime": at(0),
    });
    serde_json::from_value(text).unwrap()
}

/// A writable non-promotable site is fenced immediately, under any claim or hold, unless a bootstrap or restore of that
/// site may be running. spec: PF-TOP-06, PF-CLM-02
#[test]
fn a_writable_reader_is_fenced_under_any_claim() {
    let none = Duration::ZERO;
    let mut groups = claimed_groups();
    groups.push(groups::orders());
    for group in &groups {
        assert_eq!(
            decide_at(group, &foreign(&[FRA, AMS]), none, at(0)),
            RepairDecision::FenceForeign(vec![site(FRA), site(AMS)]),
            "{:?}",
            group.status.claim
        );
    }
    for (kind, spared) in [
        (ClaimKind::Bootstrap, true),
        (ClaimKind::Restore, true),
        (ClaimKind::Update, false),
        (ClaimKind::Recovery, false),
    ] {
        let mut group = groups::orders();
        let mut hold_for = |about: Option<SiteName>| {
            group.status.claim = Some(groups::other_claim(kind));
            group.status.claim.as_mut().unwrap().site = about;
            decide_at(&group, &foreign(&[AMS]), none, at(0))
        };
        let fenced = RepairDecision::FenceForeign(vec![site(AMS)]);
        let expected = if spared {
            RepairDecision::Nothing
        } else {
            fenced.clone()
        };
        assert_eq!(hold_for(Some(site(AMS))), expected, "{kind}");
        assert_eq!(hold_for(None), expected, "{kind} of an unknown site");
        assert_eq!(hold_for(Some(site(FRA))), fenced, "{kind} of another site");
    }
    let mut promoted = groups::orders();
    groups::spec_of(&mut promoted, FRA).role = SiteRole::PrimaryCandidate;
    assert_eq!(
        decide_at(&promoted, &foreign(&[FRA]), none, at(0)),
        RepairDecision::Nothing,
        "its role was changed meanwhile"
    );
}

/// A state must persist before it is repaired, because its first probes may predate the end of a run; re-asserts are
/// spaced apart, and a delayed or unnamed one is reported. spec: PF-HEA-02, X-NOW-01
#[test]
fn a_state_must_persist_before_it_is_repaired() {
    let mut group = group_after_failover();
    let poll = group.spec.poll_interval.get();
    let debounce = poll * group.spec.failure_threshold;
    let just = |primary_state: &PrimaryState, lasting| decide_at(&group, primary_state, lasting, at(1000));
    assert_eq!(
        just(&PrimaryState::NoPrimary, debounce - Duration::from_millis(1)),
        RepairDecision::Nothing
    );
    let RepairDecision::Reassert(named) = just(&PrimaryState::NoPrimary, debounce) else {
        panic!("it lasts")
    };
    assert_eq!((named.site, named.evidence), (site(IAD), PrimaryEvidence::LastFailover));
    assert_eq!(
        just(&split_brain(), poll - Duration::from_millis(1)),
        RepairDecision::Nothing
    );
    assert_matches!(just(&split_brain(), poll), RepairDecision::ResolveSplit(_));

    group.status.reassert = Some(Box::new(bloodraven_types::Reassert {
        site: site(IAD),
        server_uuid: server(IAD),
        run_id: None,
        time: at(995),
        state: bloodraven_types::StepState::Applied,
    }));
    let early = decide(&group, &PrimaryState::NoPrimary);
    assert_matches!(early, RepairDecision::ReassertLater { until, .. } if until == at(1005));
    assert_eq!(early.to_event().unwrap().0, EventReason::NoPrimaryDetected);
    assert_matches!(
        decide_at(&group, &PrimaryState::NoPrimary, LONG_DURATION, at(1005)),
        RepairDecision::Reassert(_)
    );
    let unnamed = decide(&groups::orders(), &PrimaryState::NoPrimary);
    assert_eq!(
        (unnamed.to_event().unwrap().0, unnamed),
        (EventReason::NoPrimaryDetected, RepairDecision::PrimaryUnknown)
    );
}

/// No other observed state triggers a repair. spec: PF-TOP-02
#[test]
fn other_states_trigger_no_repair() {
    let alive = PrimaryState::Alive {
        site: site(IAD),
        detail: "heard of".to_owned(),
    };
    for state in [
        PrimaryState::Present(site(IAD)),
        PrimaryState::Undecided,
        alive,
        PrimaryState::TotalLoss,
    ] {
        assert_eq!(
            decide(&group_after_failover(), &state),
            RepairDecision::Nothing,
            "{state:?}"
        );
    }
}
