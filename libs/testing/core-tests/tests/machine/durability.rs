//! Semi-synchronous durability: which sites acknowledge a primary's commits, and what their state proves once the
//! primary is lost.

use std::assert_matches;

use bloodraven_failover::emergency::{Choice, choose_target, waits_for_shutdown};
use bloodraven_group::durability::spare_ackers::{abandoned_targets, hand_over};
use bloodraven_group::durability::{self, quorum, with_acker_listed};
use bloodraven_health::status::semi_sync_events::SemiSyncEvents;
use bloodraven_reconcile::replica::RecordChange;
use bloodraven_types::emergency::{EmergencyWaiting, SurveyAnswer, Surveyed};
use bloodraven_types::enums::{Durability, EmergencyCause, EmergencyWaitReason};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::{FailoverRecord, MemberServer, SemiSyncInForce, SemiSyncStatus, SiteStatus};
use bloodraven_types::{EmergencyFailover, EventReason, Group, Phase, ProblemCode, SiteName, SiteSpec};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, gtids, server, servers, site};

/// A group in which commits on `iad` wait for `wait_count` of `pdx` and `fra`.
fn semi_sync_group(wait_count: u32) -> Group {
    let mut group = groups::orders();
    group.spec.durability = Some(Durability::SemiSync);
    group.spec.semi_sync.wait_count = wait_count;
    group.status.semi_sync = Some(SemiSyncStatus {
        ackers: vec![site(FRA), site(IAD), site(PDX)],
        in_force: Some(SemiSyncInForce {
            server_uuid: server(IAD),
            wait_count,
        }),
        ..SemiSyncStatus::default()
    });
    group
}

/// All but `waitCount − 1` ackers must be stopped, excluding the primary and using the smaller of the applied and the
/// requested count. spec: X-LEASE-01
#[test]
fn the_quorum_depend_on_the_wait_count() {
    let needed =
        |group: &Group| quorum(group, &site(IAD), server(IAD)).map(|quorum| (quorum.ackers.len(), quorum.needed));
    assert_eq!(needed(&semi_sync_group(1)), Some((2, 2)));
    assert_eq!(needed(&semi_sync_group(2)), Some((2, 1)));
    let mut lowered = semi_sync_group(2);
    lowered.spec.semi_sync.wait_count = 1;
    assert_eq!(needed(&lowered), Some((2, 2)), "it may have been set up already");
    let mut raised = semi_sync_group(1);
    raised.spec.semi_sync.wait_count = 2;
    assert_eq!(needed(&raised), Some((2, 2)), "it may not have been set up yet");
    let mut not_set_up = semi_sync_group(1);
    not_set_up.status.semi_sync = None;
    assert_eq!(
        needed(&not_set_up),
        None,
        "without a record, commits may not have waited"
    );
    let mut excluded = semi_sync_group(1);
    excluded.status.semi_sync = excluded
        .status
        .semi_sync
        .as_ref()
        .map(|status| durability::with_site_excluded(&excluded, status, &site(FRA)));
    assert_eq!(needed(&excluded), Some((1, 1)));
    let mut asynchronous = semi_sync_group(1);
    asynchronous.spec.durability = Some(Durability::Async);
    assert_eq!(needed(&asynchronous), None, "no commit waits for an acker any more");
}

/// Stopping the ackers only stops the server whose commits were seen to wait for them. spec: X-LEASE-01
#[test]
fn stopping_ackers_does_not_stop_another_server() {
    let group = semi_sync_group(1);
    assert!(quorum(&group, &site(IAD), server(IAD)).is_some());
    assert_eq!(
        quorum(&group, &site(IAD), server(AMS)),
        None,
        "another server at the site"
    );
    assert_eq!(quorum(&group, &site(PDX), server(PDX)), None, "promoted a moment ago");
}

/// A survey after the loss of `iad`. The sites in `answers` have received the given number of its transactions; the
/// others are unreachable.
fn survey(wait_count: u32, answers: &[(&str, u64)]) -> (Group, Surveyed) {
    let mut group = semi_sync_group(wait_count);
    let run = serde_json::json!({
        "runID": uuid::Uuid::from_u128(9), "revision": 4, "epoch": 2, "phase": "Surveying", "cause": "PrimaryUnreachable",
        "sourceSite": IAD, "sourceServerUUID": server(IAD), "startTime": at(0),
    });
    let run: EmergencyFailover = serde_json::from_value(run).unwrap();
    group.status.emergency = Some(Box::new(run));
    let answer = |spec: &SiteSpec| {
        let name = spec.name.as_str();
        match answers.iter().find(|(site, _)| *site == name) {
            None => servers::unreachable_site(name),
            Some((_, last)) => servers::surveyed(name, &gtids(IAD, "1-90"), &format!("{}:1-{last}", server(IAD))),
        }
    };
    let sites = group.spec.sites.iter().map(answer).collect();
    (group, Surveyed { sites })
}

/// The site that is promoted regardless of the lease, or the reason to wait.
fn choose_site(group: &Group, surveyed: &Surveyed, by_name: Option<&str>) -> Result<SiteName, EmergencyWaiting> {
    match choose_target(group, surveyed, true, by_name.map(site).as_ref()).choice {
        Choice::Promote { site, .. } => Ok(site),
        Choice::Wait(waiting) => Err(waiting),
    }
}

/// Asserts that the failover waits for an acker that may have missing transactions, unless an administrator names a
/// site.
fn assert_waits_for_ackers(group: &Group, surveyed: &Surveyed, expected_text: &str) {
    let waiting = choose_site(group, surveyed, None).unwrap_err();
    assert_eq!(waiting.reason, EmergencyWaitReason::AckersSilent);
    assert!(waiting.detail.contains(expected_text), "{}", waiting.detail);
    assert_eq!(choose_site(group, surveyed, Some(PDX)), Ok(site(PDX)));
}

/// A shutdown without a fence is remembered after its sidecar is gone, even if the failover waited for something else.
#[test]
fn an_unfenced_shutdown_outlasts_its_report() {
    let (mut group, mut reported) = survey(1, &[]);
    let (_, unreported) = survey(1, &[(PDX, 99), (FRA, 99)]);
    assert_eq!(choose_site(&group, &unreported, None), Ok(site(PDX)));
    reported.sites[0].problems = Some(vec![SiteProblem::new(ProblemCode::ConfirmedByShutdown, &[], "")]);
    for surveyed in [&reported, &unreported] {
        let candidates = choose_target(&group, surveyed, true, None).candidates;
        group.status.emergency.as_mut().unwrap().candidates = candidates;
        assert_waits_for_ackers(&group, &unreported, "was shut down");
    }
}

/// After a shutdown without a fence, the failover continues exactly when an acker has the primary's last transaction.
#[test]
fn the_last_transaction_ends_the_wait_for_a_shutdown() {
    let (mut group, unreported) = survey(1, &[(PDX, 98), (FRA, 99)]);
    for (last, waits) in [(None, true), (Some("100"), true), (Some("99"), false)] {
        let mut reported = unreported.clone();
        let mut problem = SiteProblem::new(ProblemCode::ConfirmedByShutdown, &[], "");
        problem.gtid_set = last.map(|last| gtids(IAD, last));
        reported.sites[0].problems = Some(vec![problem]);
        for surveyed in [&reported, &unreported] {
            assert_eq!(choose_site(&group, surveyed, None).is_err(), waits, "{last:?}");
            let candidates = choose_target(&group, surveyed, true, None).candidates;
            group.status.emergency.as_mut().unwrap().candidates = candidates;
            assert_eq!(waits_for_shutdown(&group, &site(IAD)), waits, "{last:?}");
        }
    }
}

/// Transactions that only a non-promotable site acknowledged are fetched to the target before the promotion.
/// spec: SB-05
#[test]
fn the_target_fetches_transactions_from_another_acker() {
    let (group, surveyed) = survey(1, &[(PDX, 99), (FRA, 101)]);
    let Choice::Promote {
        site: target,
        goal,
        applied,
        from,
        left_behind,
        ..
    } = choose_target(&group, &surveyed, true, None).choice
    else {
        panic!("no site is chosen");
    };
    assert_eq!((target, from, applied), (site(PDX), Some(site(FRA)), false));
    assert_eq!(goal.to_string(), gtids(IAD, "1-101"));
    assert!(left_behind.is_empty(), "{left_behind}");
}

/// With asynchronous replication, the lost primary's transactions that only a disaster recovery site has are fetched
/// too, unless that already failed, the site has diverged, or it has transactions of another origin.
#[test]
fn surviving_transactions_are_fetched_from_any_site() {
    let fetched = |change: &dyn Fn(&mut Group, &mut Surveyed)| {
        let (mut group, mut surveyed) = survey(1, &[(PDX, 90), (FRA, 90)]);
        (group.spec.durability, group.status.semi_sync) = (Some(Durability::Async), None);
        set_executed(&mut surveyed, FRA, &gtids(IAD, "1-92"));
        change(&mut group, &mut surveyed);
        match choose_target(&group, &surveyed, true, None).choice {
            Choice::Promote { from, left_behind, .. } => (from, left_behind.to_string()),
            Choice::Wait(waiting) => panic!("{waiting:?}"),
        }
    };
    let left = gtids(IAD, "91-92");
    assert_eq!(fetched(&|_, _| ()), (Some(site(FRA)), String::new()));
    let tried = |group: &mut Group, _: &mut Surveyed| {
        group.status.emergency.as_mut().unwrap().wait_reason = Some(EmergencyWaitReason::RelayNotApplied);
    };
    assert_eq!(fetched(&tried), (None, left.clone()));
    let diverged = |group: &mut Group, _: &mut Surveyed| {
        let known = group.status.sites.iter_mut().find(|known| known.name == FRA);
        known.unwrap().divergent_gtid = Some(left.clone());
    };
    assert_eq!(fetched(&diverged), (None, left.clone()));
    let own = format!("{}:1-92,{}:1", server(IAD), server(FRA));
    let (from, left_behind) = fetched(&|_, surveyed| set_executed(surveyed, FRA, &own));
    assert_eq!((from, left_behind.contains(&server(FRA).to_string())), (None, true));
}

fn set_executed(surveyed: &mut Surveyed, name: &str, set: &str) {
    for site in &mut surveyed.sites {
        if let SurveyAnswer::Answered { executed, .. } = &mut site.answer
            && site.site.as_str() == name
        {
            set.clone_into(executed);
        }
    }
}

/// While unreachable ackers may have transactions that no other site has, only a site that an administrator names is
/// promoted. spec: SB-05
#[test]
fn unresponsive_ackers_are_waited_for() {
    let (group, surveyed) = survey(1, &[(PDX, 99)]);
    assert_waits_for_ackers(&group, &surveyed, FRA);
    let (group, surveyed) = survey(2, &[(PDX, 99)]);
    let waiting = choose_site(&group, &surveyed, None).unwrap_err();
    assert!(
        waiting.detail.starts_with("no commit could succeed"),
        "one site knows every write, but two have to acknowledge: {waiting:?}"
    );
    assert_eq!(choose_site(&group, &surveyed, Some(PDX)), Ok(site(PDX)));
}

/// Makes `name` a restarted server that kept its applied transactions, lost its relay log and has not heard from a
/// source.
fn restart_server(surveyed: &mut Surveyed, name: &str) {
    for site in &mut surveyed.sites {
        if let SurveyAnswer::Answered {
            heard_source, received, ..
        } = &mut site.answer
            && site.site.as_str() == name
        {
            *heard_source = false;
            received.clear();
        }
    }
}

/// An acker that restarted and has not heard from a source since may have lost acknowledged transactions, so it counts
/// as unreachable unless the old primary itself responds. An administrator can still name a site. spec: X-ACK-01
#[test]
fn a_restarted_acker_proves_nothing() {
    let (group, mut surveyed) = survey(1, &[(PDX, 99), (FRA, 99)]);
    restart_server(&mut surveyed, PDX);
    assert_waits_for_ackers(&group, &surveyed, "pdx (its server or its receiver was restarted");

    let (group, mut surveyed) = survey(1, &[(IAD, 99), (PDX, 90)]);
    set_executed(&mut surveyed, IAD, &gtids(IAD, "1-99"));
    restart_server(&mut surveyed, PDX);
    assert_eq!(
        choose_site(&group, &surveyed, None),
        Ok(site(IAD)),
        "the old primary knows everything"
    );
}

/// An acker that has restarted is not trusted because it has heard from a source since: its start time decides.
#[test]
fn a_brief_reconnection_does_not_hide_a_restart() {
    for (recorded, surveyed_start, is_trusted) in [
        (Some(at(-60)), Some(at(-60)), true),
        (Some(at(-60)), Some(at(-5)), false),
        (Some(at(-60)), None, false),
        (None, Some(at(-5)), false),
    ] {
        let (mut group, mut surveyed) = survey(1, &[(PDX, 99), (FRA, 91)]);
        let entry = MemberServer {
            server_uuid: server(FRA),
            start_time: recorded,
        };
        group
            .status
            .semi_sync
            .as_mut()
            .unwrap()
            .servers
            .insert(FRA.to_owned(), entry);
        surveyed
            .sites
            .iter_mut()
            .for_each(|site| site.start_time = surveyed_start);
        if is_trusted {
            assert_eq!(choose_site(&group, &surveyed, None), Ok(site(PDX)));
        } else {
            assert_waits_for_ackers(&group, &surveyed, "fra (its server has restarted");
        }
    }
}

/// A primary that was not verified to wait is replaced only by an administrator, or with its own transactions, whatever the spec says.
#[test]
fn a_lone_primary_is_waited_for() {
    for durability in [None, Some(Durability::SemiSync)] {
        let alone = |answers| {
            let (mut group, surveyed) = survey(1, answers);
            group.spec.durability = durability;
            group.status.semi_sync.as_mut().unwrap().in_force = None;
            (group, surveyed)
        };
        let (group, surveyed) = alone(&[(PDX, 99), (FRA, 99)]);
        assert_waits_for_ackers(&group, &surveyed, "is alone");
        let (group, mut surveyed) = alone(&[(IAD, 99), (PDX, 90), (FRA, 90)]);
        set_executed(&mut surveyed, IAD, &gtids(IAD, "1-99"));
        assert_eq!(choose_site(&group, &surveyed, None), Ok(site(IAD)));
    }
}

/// If no responding site has a transaction that the primary was seen to commit, only a site that an administrator names
/// is promoted. The transaction was acknowledged, so an acker must have restarted, reconnected and still been fetching.
/// spec: X-ACK-01
#[test]
fn a_missing_committed_transaction_blocks_the_promotion() {
    let (mut group, mut surveyed) = survey(1, &[(PDX, 90), (FRA, 80)]);
    group.status.emergency.as_mut().unwrap().source_gtid_set = Some(gtids(IAD, "1-95"));
    assert_waits_for_ackers(&group, &surveyed, &gtids(IAD, "91-95"));
    set_executed(&mut surveyed, FRA, &gtids(IAD, "1-95"));
    assert_eq!(choose_site(&group, &surveyed, None), Ok(site(PDX)));
}

/// Among equal candidates, a primary that is merely read-only keeps its role, and the site that the promoter just
/// failed to reach ranks last. spec: X-NOW-01
#[test]
fn a_site_that_the_promoter_cannot_reach_ranks_last() {
    for cause in [EmergencyCause::NoWriter, EmergencyCause::PrimaryGone] {
        let (mut group, surveyed) = survey(1, &[(IAD, 99), (PDX, 99)]);
        group.status.emergency.as_mut().unwrap().cause = cause;
        for expected in [IAD, PDX, IAD] {
            assert_eq!(choose_site(&group, &surveyed, None), Ok(site(expected)), "{cause}");
            let candidates = choose_target(&group, &surveyed, true, None).candidates;
            let run = group.status.emergency.as_mut().unwrap();
            run.candidates = candidates;
            run.wait_reason = Some(EmergencyWaitReason::TargetUnreachable);
        }
    }
}

/// A site that was promoted by an emergency failover and lost its lease within a minute ranks below its equals, unlike
/// one that was promoted by a planned failover or kept the role for longer. spec: X-NOW-01
#[test]
fn a_site_that_could_not_keep_the_lease_ranks_lower() {
    let (mut group, surveyed) = survey(1, &[(IAD, 99), (PDX, 99)]);
    let run = group.status.emergency.as_mut().unwrap();
    run.cause = EmergencyCause::NoWriter;
    run.start_time = at(100);
    for (opened, expected) in [(at(90), PDX), (at(39), IAD)] {
        group.status.last_failover = Some(FailoverRecord {
            time: opened,
            target: site(IAD),
            promotion_gtid_executed: None,
            last_replica_session: None,
        });
        assert_eq!(choose_site(&group, &surveyed, None), Ok(site(expected)), "{opened}");
    }
}

/// Received transactions seen by a survey are recorded. If a later survey lacks them, no site is promoted and the
/// missing set is reported, until a site has applied them or shows them again. spec: X-ACK-01
#[test]
fn a_missing_received_transaction_blocks_the_promotion() {
    let (mut group, surveyed) = survey(1, &[(PDX, 99), (FRA, 90)]);
    let first = choose_target(&group, &surveyed, true, None);
    assert_matches!(first.choice, Choice::Promote { .. });
    let remembered = first.candidates.iter().find(|candidate| candidate.name == site(PDX));
    assert_eq!(remembered.unwrap().unapplied_gtid, Some(gtids(IAD, "91-99")));
    group.status.emergency.as_mut().unwrap().candidates = first.candidates;

    let mut again = surveyed.clone();
    restart_server(&mut again, PDX);
    let selection = choose_target(&group, &again, true, None);
    assert_waits_for_ackers(&group, &again, &gtids(IAD, "91-99"));
    group.status.emergency.as_mut().unwrap().candidates = selection.candidates;
    assert!(choose_site(&group, &again, None).is_err(), "it is not forgotten");
    let Choice::Promote { left_behind, .. } = choose_target(&group, &again, true, Some(&site(PDX))).choice else {
        panic!("a human has chosen");
    };
    assert_eq!(left_behind.to_string(), gtids(IAD, "91-99"), "what that costs is named");

    set_executed(&mut again, PDX, &gtids(IAD, "1-99"));
    assert_eq!(
        choose_site(&group, &again, None),
        Ok(site(PDX)),
        "it was applied before"
    );
}

/// An acker is listed once, and removed once it is seen not to acknowledge.
#[test]
fn sites_are_listed_once() {
    let once = with_acker_listed(None, &site(PDX), true);
    let twice = with_acker_listed(Some(&once), &site(PDX), true);
    assert_eq!(
        (once.ackers.as_slice(), twice.ackers.as_slice()),
        (&[site(PDX)][..], &[site(PDX)][..])
    );
    assert_eq!(
        with_acker_listed(Some(&twice), &site(PDX), false),
        SemiSyncStatus::default()
    );
}

/// A semi-sync problem that lasts is reported once, and so is its resolution. A brief one is not reported.
#[test]
fn only_a_lasting_problem_is_reported() {
    let group = crate::kit::World::orders().group;
    let mut events = SemiSyncEvents::new(&group);
    let broken = Some("the site is not connected");
    for (second, problem, expected) in [
        (0, broken, None),
        (2, broken, None),
        (3, None, None),
        (30, broken, None),
        (40, broken, Some(EventReason::SemiSyncDegraded)),
        (50, broken, None),
        (51, None, Some(EventReason::SemiSyncInForce)),
        (52, None, None),
    ] {
        let site = SiteStatus {
            name: PDX.to_owned(),
            semi_sync_problem: problem.map(str::to_owned),
            ..SiteStatus::default()
        };
        let event = events.record(&group, &site, std::time::Duration::from_secs(second));
        assert_eq!(event.map(|(reason, _)| reason), expected, "at {second} s");
    }
}

/// Ackers without any transaction count only if the lost primary is known to have had none either.
#[test]
fn empty_ackers_count_only_after_an_empty_primary() {
    let lose_primary_with = |executed: Option<String>| {
        let (mut group, mut surveyed) = survey(1, &[]);
        for answer in &mut surveyed.sites {
            if [PDX, FRA].contains(&answer.site.as_str()) {
                *answer = servers::surveyed(answer.site.as_str(), "", "");
            }
        }
        group.status.emergency.as_mut().unwrap().source_gtid_set = Some(String::new());
        group.status.sites = vec![SiteStatus {
            name: IAD.to_owned(),
            gtid_executed: executed,
            ..SiteStatus::default()
        }];
        choose_site(&group, &surveyed, None).map_err(|waiting| waiting.reason)
    };
    assert_eq!(lose_primary_with(Some(String::new())), Ok(site(PDX)));
    for executed in [None, Some(gtids(PDX, "1-5"))] {
        assert_eq!(lose_primary_with(executed), Err(EmergencyWaitReason::AckersSilent));
    }
}

/// A diverged spare may leave the target of a run only if that run and no later failover can have made the target writable.
#[test]
fn a_target_is_abandoned_only_if_it_was_never_promoted() {
    let target = |world: &World| abandoned_targets(&world.group).next().map(|site| site.name.clone());
    assert_eq!(target(&World::orders()), None);
    assert_eq!(target(&World::at_phase(Phase::Admitting)), Some(site(PDX)));
    assert_eq!(target(&World::at_phase(Phase::Promoting)), None);
    assert_eq!(target(&World::at_phase(Phase::Succeeded)), None);

    let mut world = World::at_phase(Phase::RollingBack);
    world.deliver(facts::unfenced());
    assert_eq!(target(&world), Some(site(PDX)));
    groups::record_failover(&mut world.group, IAD, 3_600);
    assert_eq!(target(&world), None);
}

/// A new run inherits the previous run's spares and target only if that target cannot have been made writable.
#[test]
fn a_new_run_inherits_only_abandoned_spares() {
    let inherited = |world: &World| {
        let group = RecordChange::Spares(world.run().run_id, vec![site(FRA)])
            .apply(&world.group)
            .unwrap();
        let mut next = World::at_phase(Phase::Admitting).group.status.clone();
        let run = next.planned_failover.as_mut().unwrap();
        (run.run_id, run.target_site) = (bloodraven_types::RunId::UNKNOWN, site(IAD));
        let next = hand_over(&group, &next).unwrap_or(next);
        let mut group = group;
        group.status = next;
        abandoned_targets(&group).any(|target| target.name == site(PDX))
    };
    assert!(!inherited(&World::at_phase(Phase::Promoting)));
    assert!(!inherited(&World::at_phase(Phase::Succeeded)));
    let mut world = World::at_phase(Phase::RollingBack);
    world.deliver(facts::unfenced());
    assert!(inherited(&world));
    groups::record_failover(&mut world.group, IAD, 3_600);
    assert!(!inherited(&world));
}
