//! Recloning a site: which requests are accepted, which donor is used, and how a site without data is treated.

use bloodraven_failover::Refusal;
use bloodraven_failover::checks::judge::ProbeError;
use bloodraven_failover::emergency::choose;
use bloodraven_failover::planned::validate;
use bloodraven_failover::repair::reclone::{
    Asked, Progress, SurveyError, begun, has_no_data, judge, progress, standing, survey,
};
use bloodraven_types::emergency::Surveyed;
use bloodraven_types::enums::{ConvergenceReason, ReclonePhase, Unpromotable};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, Reason, Reclone, RecloneRequest, WaitReason};

use crate::kit::{AMS, FRA, IAD, PDX, at, groups, gtids, server, servers, site};

const OWNER: &str = "topology-manager 1";

/// A group in which `pdx` has three errant transactions.
fn diverged() -> Group {
    let mut group = groups::orders();
    groups::status_of(&mut group, PDX).divergent_gtid = Some(gtids(PDX, "7-9"));
    group
}

fn asked(group: &Group, value: &str) -> Asked {
    judge(group, &RecloneRequest::parse(value).unwrap(), OWNER)
}

fn refused(group: &Group, value: &str, says: &str) {
    match asked(group, value) {
        Asked::Refuse(why) => assert!(why.contains(says), "{value}: {why}"),
        other @ (Asked::Begin | Asked::UnderWay | Asked::Wait(_)) => panic!("{value}: {other:?}"),
    }
}

fn under_way(phase: ReclonePhase) -> Group {
    let mut group = diverged();
    let request = RecloneRequest::parse("pdx:confirm=orders").unwrap();
    let answers = servers::healthy();
    let survey = survey(&group, &site(PDX), &answers).unwrap();
    group.status.reclone = Some(Box::new(Reclone {
        phase,
        least_transaction_count: 5,
        ..begun(&request, &survey, at(0))
    }));
    group
}

/// A reclone must confirm the site's divergent set, or the group's name if there is none, and never targets the
/// primary; each refusal shows the value to use.
#[test]
fn only_what_was_looked_at_is_thrown_away() {
    let group = diverged();
    let prefix = server(PDX).to_string();
    assert_eq!(asked(&group, &format!("pdx:gtidPrefix={prefix}")), Asked::Begin);
    assert_eq!(asked(&group, &format!("pdx:gtidPrefix={}", &prefix[..8])), Asked::Begin);
    refused(&group, "pdx:gtidPrefix=11111111", &format!("pdx:gtidPrefix={prefix}"));
    refused(&group, "pdx:confirm=orders", &format!("pdx:gtidPrefix={prefix}"));
    assert_eq!(asked(&group, "fra:confirm=orders"), Asked::Begin);
    refused(&group, "fra:confirm=billing", "fra:confirm=orders");
    refused(&group, "fra:gtidPrefix=11111111", "fra:confirm=orders");
    refused(&group, "sjc:confirm=orders", "it has iad, pdx, fra, ams");
    refused(&group, "iad:confirm=orders", "is the primary");
    let mut without = diverged();
    without.status.active_site = None;
    refused(&without, "fra:confirm=orders", "the primary is unknown");
}

/// A reclone is refused during another actor's work or another site's reclone, and waits for a brief repair.
#[test]
fn no_other_programs_work_is_disturbed() {
    let mut group = diverged();
    group.status.claim = Some(groups::claimed(ClaimKind::Restore));
    refused(&group, "fra:confirm=orders", "held for Restore by another-program");
    group.status.claim.as_mut().unwrap().kind = Some(ClaimKind::Recovery);
    assert!(matches!(asked(&group, "fra:confirm=orders"), Asked::Wait(_)));
    let busy = under_way(ReclonePhase::Cloning);
    assert_eq!(asked(&busy, "pdx:confirm=orders"), Asked::UnderWay);
    refused(&busy, "fra:confirm=orders", "\"pdx\" is being recloned");
}

/// Replicas are preferred to the primary as donors, except those that have errant transactions or do not replicate.
#[test]
fn followers_are_copied_first() {
    let group = groups::orders();
    let donors = |answers: &bloodraven_failover::checks::judge::Answers| {
        let survey = survey(&group, &site(PDX), answers).unwrap();
        survey.donors.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let mut answers = servers::healthy();
    assert_eq!(donors(&answers), [FRA, AMS, IAD]);
    servers::answer(&mut answers, FRA).gtid_executed = gtids(FRA, "1");
    servers::answer(&mut answers, AMS).channels.clear();
    assert_eq!(donors(&answers), [IAD]);
    servers::answer(&mut answers, PDX).super_read_only = false;
    let why = survey(&group, &site(PDX), &answers).unwrap_err();
    assert!(matches!(why, SurveyError::RecipientWritable(_)), "{why}");
}

/// Transactions that the site only received are discarded too, so they are part of the set to confirm. spec: X-LAST-01
#[test]
fn what_was_only_received_is_named_too() {
    let mut answers = servers::healthy();
    let more = gtids(IAD, "1-105");
    let answer = servers::answer(&mut answers, PDX);
    answer.channels[0].io_running = false;
    answer.channels[0].retrieved_gtid_set = more;
    let survey = survey(&groups::orders(), &site(PDX), &answers).unwrap();
    assert_eq!(survey.own.to_string(), gtids(IAD, "101-105"));
}

/// A clone is complete only when the server has at least the donor's transactions and has not marked its data as given
/// up.
#[test]
fn a_set_alone_is_no_copy() {
    let group = under_way(ReclonePhase::Cloning);
    let reclone = group.status.reclone.as_deref().unwrap();
    let seen = |set: &str, session: Option<u64>| {
        let mut answer = servers::replica(PDX);
        answer.gtid_executed = set.to_owned();
        answer.clone_session = session;
        progress(reclone, &Ok(answer))
    };
    let whole = gtids(IAD, "1-5");
    assert_eq!(seen("", Some(7)), Progress::Copying);
    assert_eq!(seen("", None), Progress::Broken);
    assert_eq!(seen(&gtids(IAD, "1-4"), None), Progress::Broken);
    assert_eq!(seen(&format!("{whole},{GIVEN_UP}:1"), None), Progress::Broken);
    assert_eq!(seen(&whole, None), Progress::Copied);
    assert!(matches!(
        progress(reclone, &Err(ProbeError::Failed("gone".to_owned()))),
        Progress::Silent(_)
    ));
}

/// A site that has given up its data is neither a candidate nor a reason to wait in an emergency failover, whatever set
/// it shows, and is not attached as a replica before it has data. A planned failover waits for the clone to finish.
#[test]
fn a_site_without_data_is_taken_for_none() {
    let group = under_way(ReclonePhase::Cloning);
    let whole = gtids(IAD, "1-5").parse().unwrap();
    let given_up = format!("{}:1-5,{GIVEN_UP}:1", server(IAD)).parse().unwrap();
    assert!(has_no_data(&group, &site(PDX), &whole));
    assert!(!has_no_data(&group, &site(FRA), &whole));
    assert!(has_no_data(&groups::orders(), &site(FRA), &given_up));
    let reason = standing(&group, &site(PDX)).map(|obstacle| obstacle.reason);
    assert_eq!(reason, Some(ConvergenceReason::Recloning));
    assert_eq!(standing(&group, &site(FRA)), None);

    let surveyed = servers::surveyed(PDX, &gtids(IAD, "1-900"), "");
    let weighed = choose(&group, &Surveyed { sites: vec![surveyed] }, true, Some(&site(PDX)));
    assert_eq!(weighed.candidates[0].reason, Some(Unpromotable::Recloning));

    let mut planned = under_way(ReclonePhase::Cloning);
    groups::status_of(&mut planned, PDX).divergent_gtid = None;
    let refusal = validate(&planned, &site(PDX), at(9_000)).unwrap_err();
    let Refusal::Reject { reason, .. } = refusal else {
        panic!("a target without its data is not waited for: {refusal:?}")
    };
    assert_eq!(reason, Reason::TargetUnhealthy);
    planned.status.reclone.as_mut().unwrap().site = site(FRA);
    let refusal = validate(&planned, &site(PDX), at(9_000)).unwrap_err();
    let Refusal::Wait { reason, detail } = refusal else {
        panic!("{refusal:?}");
    };
    assert_eq!(reason, WaitReason::RecoveryInFlight);
    assert!(detail.contains("being recloned"), "{detail}");
}
