//! The re-assert: which site is named, and which live responses allow making it writable.

use std::assert_matches;

use bloodraven_group::probe_results::{ProbeError, ProbeResults};
use bloodraven_health::status::summary::updated_summary;
use bloodraven_reconcile::repair::reassert::{
    ReassertObstacle, check_preconditions, earliest_retry_time, identify_primary,
};
use bloodraven_reconcile::repair::{IdentifiedPrimary, PrimaryEvidence};
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::{
    ConfigDuration, HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, ObjectUid, Outcome, Reason, ResourceVersion,
    SiteRole, SiteState, StepState, WriteLease,
};

use crate::kit::rng::TestRng;
use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, gtids, server, servers, site};

fn lease_of(name: &str, state: LeaseState) -> WriteLease {
    WriteLease {
        uid: ObjectUid::new("lease-1"),
        version: ResourceVersion::new("9"),
        state,
        holder: HolderIdentity::new(site(name), server(name)),
        duration: LeaseDuration::from_duration(ConfigDuration::seconds(10).get()),
        epoch: LeaseEpoch::default(),
        peers: None,
    }
}

/// The situation that the re-assert repairs: `iad` is fenced and all other sites replicate from it.
fn all_sites_read_only() -> ProbeResults {
    let mut answers = servers::healthy();
    answers.insert(site(IAD), Ok(servers::detached(IAD)));
    answers
}

fn iad() -> IdentifiedPrimary {
    IdentifiedPrimary {
        site: site(IAD),
        server_uuid: Some(server(IAD)),
        gtid_set: Some(facts::fenced_set()),
        evidence: PrimaryEvidence::WriteLease,
    }
}

/// The latest run's own fence takes precedence over the last failover, then the lease's last holder in any state, then
/// the replicas' source; otherwise no site is named, and a non-promotable site never is.
/// spec: PF-HEA-01, PF-HEA-02, PF-HEA-03
#[test]
fn the_most_specific_evidence_identifies_the_primary() {
    let group = groups::orders();
    assert_eq!(identify_primary(&group, None), None, "a start-up is for a human");
    for state in [LeaseState::Held, LeaseState::Revoked, LeaseState::Released] {
        let by_lease = identify_primary(&group, Some(&lease_of(PDX, state))).unwrap();
        assert_eq!(
            (by_lease.site, by_lease.evidence),
            (site(PDX), PrimaryEvidence::WriteLease)
        );
        assert_eq!(by_lease.server_uuid, Some(server(PDX)));
    }
    assert_eq!(
        identify_primary(&group, Some(&lease_of(FRA, LeaseState::Held))),
        None,
        "never promoted"
    );

    // A sidecar that never reached the API server created no lease, so the replicas' source identifies the primary.
    let mut followed = group.clone();
    let replicas = followed.status.sites.iter_mut().filter(|status| status.name != IAD);
    replicas.for_each(|status| status.source_host = Some("iad:3306".to_owned()));
    assert_eq!(
        identify_primary(&followed, None),
        None,
        "without a lease an administrator has fenced it"
    );
    followed.spec.write_lease.enabled = true;
    let by_replicas = identify_primary(&followed, None).unwrap();
    assert_eq!(
        (by_replicas.site, by_replicas.evidence),
        (site(IAD), PrimaryEvidence::Replicas)
    );

    let mut failed_over = group.clone();
    groups::record_failover(&mut failed_over, IAD, -10);
    failed_over
        .status
        .last_failover
        .as_mut()
        .unwrap()
        .promotion_gtid_executed = Some(facts::fenced_set());
    let other = identify_primary(&failed_over, Some(&lease_of(PDX, LeaseState::Released))).unwrap();
    assert_eq!(
        (other.site, other.evidence, other.server_uuid),
        (site(IAD), PrimaryEvidence::LastFailover, None)
    );
    assert_eq!(other.gtid_set, Some(facts::fenced_set()));
    let same = identify_primary(&failed_over, Some(&lease_of(IAD, LeaseState::Released))).unwrap();
    assert_eq!(same.server_uuid, Some(server(IAD)), "the lease identifies the server");

    let fenced = World::left_fenced(UnfenceObstacle::StatementsFailed).group;
    let run_id = fenced.run().unwrap().run_id;
    let by_run = identify_primary(&fenced, Some(&lease_of(PDX, LeaseState::Held))).unwrap();
    assert_eq!(
        (by_run.site, by_run.evidence),
        (site(IAD), PrimaryEvidence::Run(run_id))
    );
    assert_eq!(by_run.server_uuid, Some(server(IAD)));

    let mut unreadable = failed_over;
    unreadable.status.last_failover = None;
    groups::annotate_failover(&mut unreadable, "junk", IAD);
    assert_eq!(
        identify_primary(&unreadable, Some(&lease_of(IAD, LeaseState::Held))),
        None,
        "the history is unknown"
    );
}

/// No controller lifts a fence that a run could not attribute, whatever else names the site, until a later failover is
/// recorded. spec: PF-RBK-06, PF-HEA-01
#[test]
fn an_unattributable_fence_is_lifted_by_no_controller() {
    let mut group = World::left_fenced(UnfenceObstacle::FenceNotAttributable).group;
    let lease = lease_of(IAD, LeaseState::Released);
    assert_eq!(identify_primary(&group, Some(&lease)), None);
    groups::record_failover(&mut group, IAD, -500);
    assert_eq!(
        identify_primary(&group, Some(&lease)),
        None,
        "an earlier failover is irrelevant"
    );
    groups::record_failover(&mut group, IAD, 50_000);
    assert_eq!(
        identify_primary(&group, Some(&lease)).unwrap().evidence,
        PrimaryEvidence::LastFailover
    );
}

/// A fence that only an administrator may lift (a foreign one, or a legacy run's on any site) stays protected even
/// after a later request replaces the run's status. The protection ends once a site has been seen writable for a while,
/// so that Bloodraven's own later fences are lifted again. spec: PF-HEA-01, PF-DUR-10
#[test]
fn a_protected_fence_outlives_its_run_record() {
    let lease = lease_of(IAD, LeaseState::Released);
    let mut legacy = World::orders();
    legacy.group.status.legacy_run = Some(serde_json::json!({ "phase": "Draining", "targetSite": PDX }));
    legacy.tick();
    let others = World::left_fenced(UnfenceObstacle::FenceNotAttributable);
    for mut world in [others, legacy] {
        world.group.status.active_site = None;
        groups::status_of(&mut world.group, IAD).state = SiteState::ReadOnly;
        assert_eq!(identify_primary(&world.group, Some(&lease)), None);
        world.annotate("nowhere");
        world.assert_ended(Outcome::NotStarted, Reason::UnknownSite);
        assert_eq!(
            identify_primary(&world.group, Some(&lease)),
            None,
            "the refused request changes nothing"
        );

        // An observation from before the fence, or from a clock that is ahead, does not end the protection.
        world.group.status.active_site = Some(site(IAD));
        let source = groups::status_of(&mut world.group, IAD);
        (source.state, source.last_seen) = (SiteState::Writable, Some(at(20)));
        if let Some(status) = updated_summary(&world.group, at(21)) {
            world.group.status = status;
        }
        assert_eq!(identify_primary(&world.group, Some(&lease)), None);
        groups::status_of(&mut world.group, IAD).last_seen = Some(at(60));
        world.group.status = updated_summary(&world.group, at(61)).unwrap();
        assert_eq!(identify_primary(&world.group, Some(&lease)).unwrap().site, site(IAD));
    }
}

/// The named server is made writable if every site responds read-only and the server lacks nothing; any single problem
/// prevents that and is reported. spec: PF-HEA-02
#[test]
fn any_failed_precondition_prevents_the_reassert() {
    let group = groups::orders();
    assert_eq!(
        check_preconditions(&group, &iad(), &all_sites_read_only()),
        Ok(server(IAD))
    );

    for name in [IAD, PDX, FRA, AMS] {
        let mut unresponsive = all_sites_read_only();
        servers::make_unreachable(&mut unresponsive, name);
        let refused = check_preconditions(&group, &iad(), &unresponsive).unwrap_err();
        assert_matches!(refused, ReassertObstacle::Unreachable { site: of, .. } if of == site(name),
            "{name}");
        let mut unasked = all_sites_read_only();
        unasked.remove(&site(name));
        assert_matches!(
            check_preconditions(&group, &iad(), &unasked),
            Err(ReassertObstacle::Unreachable { .. }),
            "{name}"
        );

        let mut writable = all_sites_read_only();
        servers::observation_mut(&mut writable, name).super_read_only = false;
        let verdict = check_preconditions(&group, &iad(), &writable);
        let expected = if name == IAD {
            // Only administrators can write to the named server, so it still needs to accept application writes.
            Ok(server(IAD))
        } else {
            Err(ReassertObstacle::Writable { site: site(name) })
        };
        assert_eq!(verdict, expected, "read_only alone is no fence (report B21)");
    }

    for (name, opened) in [(IAD, true), (PDX, false)] {
        let mut offline = all_sites_read_only();
        let answer = servers::observation_mut(&mut offline, name);
        (answer.read_only, answer.super_read_only, answer.offline_mode) = (false, false, true);
        let verdict = check_preconditions(&group, &iad(), &offline);
        assert_eq!(verdict.is_ok(), opened, "{name} is in offline mode: {verdict:?}");
    }

    let mut replaced = all_sites_read_only();
    servers::observation_mut(&mut replaced, IAD).server_uuid = server("elsewhere");
    assert_matches!(
        check_preconditions(&group, &iad(), &replaced),
        Err(ReassertObstacle::Replaced { .. })
    );
    let mut twins = all_sites_read_only();
    servers::observation_mut(&mut twins, AMS).server_uuid = server(IAD);
    assert_matches!(
        check_preconditions(&group, &iad(), &twins),
        Err(ReassertObstacle::SameServer { .. })
    );
    let mut follows = all_sites_read_only();
    servers::observation_mut(&mut follows, IAD).channels = vec![servers::channel()];
    assert_eq!(
        check_preconditions(&group, &iad(), &follows),
        Err(ReassertObstacle::IsReplica { site: site(IAD) })
    );
    let mut gone = group.clone();
    gone.spec.sites.retain(|spec| spec.name != site(IAD));
    assert_matches!(
        check_preconditions(&gone, &iad(), &all_sites_read_only()),
        Err(ReassertObstacle::Unreachable { .. })
    );
}

/// The named server must have the recorded set and every transaction that another site executed or received; missing
/// transactions are listed exactly, and an unparsable set proves nothing. spec: PF-HEA-02
#[test]
fn the_server_must_have_every_transaction() {
    let group = groups::orders();
    let more = gtids(IAD, "1-103");
    for name in [PDX, FRA, AMS] {
        let mut executed = all_sites_read_only();
        servers::observation_mut(&mut executed, name)
            .gtid_executed
            .clone_from(&more);
        let mut received = all_sites_read_only();
        servers::observation_mut(&mut received, name).channels[0].retrieved_gtid_set = more.clone();
        for answers in [executed, received] {
            let Err(ReassertObstacle::Incomplete { missing, count, of, .. }) =
                check_preconditions(&group, &iad(), &answers)
            else {
                panic!("{name} has more")
            };
            assert_eq!((missing, count), (gtids(IAD, "101-103"), 3));
            assert_eq!(of, format!("site \"{name}\""));
        }
        let mut junk = all_sites_read_only();
        servers::observation_mut(&mut junk, name).gtid_executed = "junk".to_owned();
        assert_matches!(
            check_preconditions(&group, &iad(), &junk),
            Err(ReassertObstacle::InvalidGtid { .. })
        );
    }
    let recorded = IdentifiedPrimary {
        gtid_set: Some(more),
        ..iad()
    };
    assert_matches!(
        check_preconditions(&group, &recorded, &all_sites_read_only()),
        Err(ReassertObstacle::Incomplete { .. })
    );
    let mut ahead = all_sites_read_only();
    servers::observation_mut(&mut ahead, IAD).gtid_executed = gtids(IAD, "1-200");
    assert_eq!(
        check_preconditions(&group, &recorded, &ahead),
        Ok(server(IAD)),
        "its own tail is no obstacle"
    );
}

/// For any responses, a server is approved only if all sites responded read-only, it is the named server, and its set
/// contains every other set. spec: PF-HEA-02
#[test]
fn random_responses_never_approve_an_unsafe_reassert() {
    let group = groups::orders();
    let mut opened = 0;
    for seed in 0..20_000 {
        let mut rng = TestRng::from_seed(seed);
        let mut answers = ProbeResults::new();
        for spec in &group.spec.sites {
            let answer = if rng.one_in(12) {
                Err(ProbeError::Failed("no answer".to_owned()))
            } else {
                let mut answer = servers::detached(spec.name.as_str());
                answer.super_read_only = !rng.one_in(12);
                answer.read_only = answer.super_read_only || rng.one_in(2);
                answer.gtid_executed = format!("{}:1-{}", server(IAD), 98 + rng.next_below(4));
                if rng.one_in(12) {
                    answer.server_uuid = server("elsewhere");
                }
                Ok(answer)
            };
            answers.insert(spec.name.clone(), answer);
        }
        let Ok(found) = check_preconditions(&group, &iad(), &answers) else {
            continue;
        };
        opened += 1;
        let all: Vec<_> = answers.values().map(|answer| answer.as_ref().unwrap()).collect();
        let fenced = answers.iter().filter(|(name, _)| **name != site(IAD));
        assert!(
            fenced
                .into_iter()
                .all(|(_, answer)| answer.as_ref().unwrap().super_read_only),
            "seed {seed}"
        );
        assert!(all.iter().all(|answer| answer.read_only), "seed {seed}");
        let own = answers[&site(IAD)].as_ref().unwrap();
        assert_eq!((found, own.server_uuid), (server(IAD), server(IAD)), "seed {seed}");
        let set = |text: &str| text.parse::<bloodraven_gtid::GtidSet>().unwrap();
        let complete = all
            .iter()
            .all(|answer| set(&own.gtid_executed).contains(&set(&answer.gtid_executed)));
        assert!(
            complete && set(&own.gtid_executed).contains(&set(&facts::fenced_set())),
            "seed {seed}"
        );
    }
    assert!(opened > 500, "only {opened} of the cases allowed a re-assert");
}

/// The next re-assert may start ten seconds after the previous intent, whatever its result; the failover cooldown does
/// not apply, because no role moves. spec: PF-HEA-02, X-NOW-01
#[test]
fn the_cooldown_does_not_delay_a_reassert() {
    let mut group = groups::orders();
    assert_eq!(earliest_retry_time(&group, at(10)), None);
    for state in [StepState::Intended, StepState::Applied] {
        group.status.reassert = Some(Box::new(bloodraven_types::Reassert {
            site: site(IAD),
            server_uuid: server(IAD),
            run_id: None,
            time: at(7),
            state,
        }));
        assert_eq!(earliest_retry_time(&group, at(10)), Some(at(17)));
        assert_eq!(earliest_retry_time(&group, at(-600)), None, "the clock was set back");
    }
    groups::spec_of(&mut group, IAD).role = SiteRole::DisasterRecovery;
    assert_eq!(identify_primary(&group, Some(&lease_of(IAD, LeaseState::Held))), None);
}
