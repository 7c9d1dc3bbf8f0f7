//! Which sites count as available, and the order of the candidates.

use bloodraven_health::status::availability::{Readiness, is_caught_up, ranked_candidates, unavailability};
use bloodraven_types::annotation::PAUSED_SITES;
use bloodraven_types::enums::{Durability, ReclonePhase, RecoveryState};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, ProblemCode, Reclone, SiteName, SiteRole, SiteState};

use crate::kit::{AMS, FRA, IAD, PDX, at, groups, gtids, server, site};

fn is_available(group: &Group, name: &str) -> bool {
    unavailability(group, &site(name)).is_none()
}

fn ranking(group: &Group) -> Vec<&str> {
    ranked_candidates(group).into_iter().map(SiteName::as_str).collect()
}

/// Each fault makes a replica unavailable and rules it out as a candidate, and affects no other site.
#[test]
fn a_faulty_replica_is_unavailable() {
    let faults: [fn(&mut SiteStatus); 9] = [
        |status| {
            status.problems = vec![SiteProblem::new(ProblemCode::CommitsBlocked, &[], "disk full").first_seen(at(0))]
        },
        |status| status.state = SiteState::Unknown,
        |status| status.state = SiteState::Unreachable,
        |status| status.state = SiteState::Saturated,
        |status| status.state = SiteState::Writable,
        |status| status.replicating = false,
        |status| status.seconds_behind_source = Some(301),
        |status| status.divergent_gtid = Some(gtids(PDX, "1")),
        |status| status.recovery_state = Some(RecoveryState::NeedsReclone),
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let mut group = groups::orders();
        fault(groups::status_of(&mut group, PDX));
        let available = [IAD, PDX, FRA, AMS].map(|name| is_available(&group, name));
        assert_eq!(available, [true, false, true, true], "fault {index}");
        assert!(ranking(&group).is_empty(), "fault {index}");
    }
}

/// A replica's intended delay does not count as lag, and an unknown lag does not count as caught up.
#[test]
fn an_intended_delay_is_not_lag() {
    let mut group = groups::orders();
    for (lag, available, caught_up) in [
        (Some(3610), true, true),
        (Some(3611), true, false),
        (Some(3900), true, false),
        (Some(3901), false, false),
        (None, true, false),
    ] {
        let status = groups::status_of(&mut group, FRA);
        status.source_delay_seconds = 3600;
        status.seconds_behind_source = lag;
        let status = status.clone();
        assert_eq!(is_available(&group, FRA), available, "{lag:?}");
        assert_eq!(is_caught_up(&group, &status), caught_up, "{lag:?}");
    }
}

/// Without a primary, a replica that cannot replicate stays available, and there is no candidate.
#[test]
fn replicas_stay_available_without_a_primary() {
    let mut group = groups::orders();
    group.status.active_site = None;
    groups::status_of(&mut group, FRA).replicating = false;
    assert!(is_available(&group, FRA));
    assert!(ranking(&group).is_empty());
}

/// A site is unavailable until its reclone ends, even if its last probe was healthy.
#[test]
fn a_site_is_unavailable_during_its_reclone() {
    for (phase, available) in [(ReclonePhase::Cloning, false), (ReclonePhase::Succeeded, true)] {
        let mut group = groups::orders();
        group.status.reclone = Some(Box::new(Reclone {
            site: site(PDX),
            server_uuid: server(PDX),
            phase,
            donor: Some(site(IAD)),
            start_time: at(0),
            completion_time: None,
            attempts: 1,
            least_transaction_count: 0,
            discarded_gtid: None,
            discarded_transaction_count: 0,
            source_delay_seconds: None,
            incomplete: false,
            automatic_retries: None,
            copied_bytes: None,
            progress_time: None,
            message: String::new(),
        }));
        assert_eq!(is_available(&group, PDX), available, "{phase:?}");
        assert!(is_available(&group, FRA));
    }
}

/// Candidates are ordered by whether they have caught up, then by priority, then by lag, then as in the spec.
#[test]
fn candidates_are_ranked() {
    let mut group = groups::orders();
    for name in [PDX, FRA, AMS] {
        groups::spec_of(&mut group, name).role = SiteRole::PrimaryCandidate;
        groups::status_of(&mut group, name).seconds_behind_source = Some(0);
    }
    assert_eq!(ranking(&group), [PDX, FRA, AMS]);
    groups::status_of(&mut group, PDX).seconds_behind_source = Some(5);
    assert_eq!(ranking(&group), [FRA, AMS, PDX]);
    group.spec.split_brain_policy.site_priorities = vec![site(PDX), site(AMS)];
    assert_eq!(ranking(&group), [PDX, AMS, FRA]);
    groups::status_of(&mut group, AMS).source_delay_seconds = 60;
    assert_eq!(ranking(&group), [PDX, FRA], "admission refuses a delayed replica");
    groups::status_of(&mut group, PDX).seconds_behind_source = Some(11);
    assert_eq!(ranking(&group).first(), Some(&FRA));
}

/// Only a `PrimaryCandidate` that is not paused and has a working sidecar is a candidate.
#[test]
fn a_candidate_must_be_promotable() {
    let (mut paused, mut broken) = (groups::orders(), groups::orders());
    assert_eq!(ranking(&paused), [PDX]);
    paused.annotations.insert(PAUSED_SITES.to_owned(), PDX.to_owned());
    groups::status_of(&mut broken, PDX).sidecar_problem = Some("connection refused".to_owned());
    assert!(ranking(&paused).is_empty());
    assert!(ranking(&broken).is_empty());
}

/// A restarted candidate is ready only once it could take over, and then stays ready up to the lag limit for reads.
#[test]
fn a_candidate_becomes_ready_when_it_could_take_over() {
    let mut group = groups::orders();
    let mut readiness = Readiness::default();
    for (lag, has_sidecar, is_ready) in [
        (60, true, false),
        (0, false, false),
        (0, true, true),
        (60, false, true),
        (301, true, false),
        (60, true, false),
        (10, true, true),
    ] {
        let status = groups::status_of(&mut group, PDX);
        status.seconds_behind_source = Some(lag);
        status.sidecar_problem = (!has_sidecar).then(|| "unreachable".to_owned());
        let problem = readiness.update(&group, &site(PDX));
        assert_eq!(
            problem.is_none(),
            is_ready,
            "lag {lag}, sidecar {has_sidecar}: {problem:?}"
        );
    }
}

/// A replica that receives nothing is unavailable before it reaches the lag limit, but only if commits rely on it.
#[test]
fn a_stalled_acknowledger_is_unavailable() {
    let mut group = groups::orders();
    groups::status_of(&mut group, FRA).problems = vec![SiteProblem::new(ProblemCode::ReceiverStalled, &[], "stalled")];
    assert!(is_available(&group, FRA));
    group.spec.durability = Some(Durability::SemiSync);
    assert!(!is_available(&group, FRA));
}
