//! Recloning a site: which requests are accepted, which donor is used, and how a site without data is treated.

use std::assert_matches;
use std::time::Duration;

use bloodraven_failover::Refusal;
use bloodraven_failover::emergency::choose_target;
use bloodraven_failover::planned::validate;
use bloodraven_group::probe_results::{self, ProbeError};
use bloodraven_group::site_data::has_no_data;
use bloodraven_reconcile::repair::reclone::{
    Progress, RequestDecision, SurveyError, check_discarded, deadline, evaluate_request, new_reclone, progress,
    replication_obstacle, survey, with_progress,
};
use bloodraven_types::emergency::Surveyed;
use bloodraven_types::enums::{ConvergenceReason, ReclonePhase, Unpromotable};
use bloodraven_types::fitness::FullCopy;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::progress::Completion;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, Reason, Reclone, RecloneRequest, WaitReason};

use crate::kit::{AMS, FRA, IAD, PDX, at, groups, gtids, server, servers, site};

const OWNER: &str = "topology-manager 1";

/// A group in which `pdx` has three errant transactions.
fn diverged_group() -> Group {
    let mut group = groups::orders();
    groups::status_of(&mut group, PDX).divergent_gtid = Some(gtids(PDX, "7-9"));
    group
}

fn decide(group: &Group, value: &str) -> RequestDecision {
    evaluate_request(group, &RecloneRequest::parse(value).unwrap(), OWNER)
}

fn assert_refused(group: &Group, value: &str, expected_text: &str) {
    match decide(group, value) {
        RequestDecision::Refuse(why) => assert!(why.contains(expected_text), "{value}: {why}"),
        other @ (RequestDecision::Begin | RequestDecision::InProgress | RequestDecision::Wait(_)) => {
            panic!("{value}: {other:?}")
        }
    }
}

fn group_with_reclone(phase: ReclonePhase) -> Group {
    let mut group = diverged_group();
    let request = RecloneRequest::parse("pdx:confirm=orders").unwrap();
    let answers = servers::healthy();
    let survey = survey(&group, &site(PDX), &answers).unwrap();
    group.status.reclone = Some(Box::new(Reclone {
        phase,
        least_transaction_count: 5,
        ..new_reclone(&request, &survey, at(0))
    }));
    group
}

/// A reclone must confirm the site's divergent set, or the group's name if there is none, and never targets the
/// primary; each refusal shows the value to use.
#[test]
fn only_confirmed_data_is_discarded() {
    let group = diverged_group();
    let prefix = server(PDX).to_string();
    assert_eq!(
        decide(&group, &format!("pdx:gtidPrefix={prefix}")),
        RequestDecision::Begin
    );
    assert_eq!(
        decide(&group, &format!("pdx:gtidPrefix={}", &prefix[..8])),
        RequestDecision::Begin
    );
    assert_refused(&group, "pdx:gtidPrefix=11111111", &format!("pdx:gtidPrefix={prefix}"));
    assert_refused(&group, "pdx:confirm=orders", &format!("pdx:gtidPrefix={prefix}"));
    assert_eq!(decide(&group, "fra:confirm=orders"), RequestDecision::Begin);
    assert_refused(&group, "fra:confirm=billing", "fra:confirm=orders");
    assert_refused(&group, "fra:gtidPrefix=11111111", "fra:confirm=orders");
    assert_refused(&group, "sjc:confirm=orders", "it has iad, pdx, fra, ams");
    assert_refused(&group, "iad:confirm=orders", "is the primary");
    let mut without = diverged_group();
    without.status.active_site = None;
    assert_refused(&without, "fra:confirm=orders", "the primary is unknown");
}

/// A reclone is refused during another actor's work or another site's reclone, and waits for a brief repair.
#[test]
fn a_reclone_does_not_interrupt_another_actor() {
    let mut group = diverged_group();
    group.status.claim = Some(groups::other_claim(ClaimKind::Restore));
    assert_refused(&group, "fra:confirm=orders", "held for Restore by another-program");
    group.status.claim.as_mut().unwrap().kind = Some(ClaimKind::Recovery);
    assert_matches!(decide(&group, "fra:confirm=orders"), RequestDecision::Wait(_));
    let busy = group_with_reclone(ReclonePhase::Cloning);
    assert_eq!(decide(&busy, "pdx:confirm=orders"), RequestDecision::InProgress);
    assert_matches!(decide(&busy, "fra:confirm=orders"), RequestDecision::Wait(_));
}

/// A replica that may lack data which predates GTIDs never donates, even after a failover, and one with weaker evidence
/// than the primary's comes after it.
#[test]
fn only_full_copies_are_donors() {
    let mut group = groups::orders();
    group.status.last_failover = Some(groups::failover_to(IAD));
    groups::status_of(&mut group, IAD).full_copy = Some(FullCopy::Original);
    groups::status_of(&mut group, AMS).full_copy = Some(FullCopy::Replicated);
    let survey = survey(&group, &site(PDX), &servers::healthy()).unwrap();
    assert_eq!(survey.donors, [site(IAD), site(AMS)]);
}

/// A later attempt does not discard transactions that became errant after the request.
#[test]
fn a_retry_discards_only_confirmed_transactions() {
    let group = group_with_reclone(ReclonePhase::Cloning);
    let mut reclone = group.status.reclone.as_deref().unwrap().clone();
    (reclone.attempts, reclone.discarded_gtid) = (1, Some(gtids(PDX, "7-9")));
    let mut survey = survey(&group, &site(PDX), &servers::healthy()).unwrap();
    for (origin, is_confirmed) in [(PDX, true), (FRA, false)] {
        survey.errant = format!("{},{GIVEN_UP}:1", gtids(origin, "7-9")).parse().unwrap();
        assert_eq!(check_discarded(&group, &reclone, &survey).is_ok(), is_confirmed);
    }
}

/// Replicas are preferred to the primary as donors, except those that have errant transactions or do not replicate.
#[test]
fn replicas_are_preferred_as_donors() {
    let mut group = groups::orders();
    for status in &mut group.status.sites {
        status.full_copy = Some(FullCopy::Original);
    }
    let donors = |answers: &probe_results::ProbeResults| {
        let survey = survey(&group, &site(PDX), answers).unwrap();
        survey.donors.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let mut answers = servers::healthy();
    assert_eq!(donors(&answers), [FRA, AMS, IAD]);
    servers::observation_mut(&mut answers, FRA).gtid_executed = gtids(FRA, "1");
    servers::observation_mut(&mut answers, AMS).channels.clear();
    assert_eq!(donors(&answers), [IAD]);
    servers::observation_mut(&mut answers, PDX).super_read_only = false;
    let why = survey(&group, &site(PDX), &answers).unwrap_err();
    assert_matches!(why, SurveyError::RecipientWritable(_), "{why}");
}

/// Transactions that the site only received are discarded too, so they are part of the set to confirm. spec: X-LAST-01
#[test]
fn received_transactions_must_be_confirmed_too() {
    let mut answers = servers::healthy();
    let more = gtids(IAD, "1-105");
    let answer = servers::observation_mut(&mut answers, PDX);
    answer.channels[0].io_running = false;
    answer.channels[0].retrieved_gtid_set = more;
    let survey = survey(&groups::orders(), &site(PDX), &answers).unwrap();
    assert_eq!(survey.errant.to_string(), gtids(IAD, "101-105"));
}

/// A clone is complete only when the server has at least the donor's transactions and has not marked its data as given
/// up.
#[test]
fn a_gtid_set_alone_does_not_prove_a_clone() {
    let group = group_with_reclone(ReclonePhase::Cloning);
    let reclone = group.status.reclone.as_deref().unwrap();
    let seen = |set: &str, session: Option<u64>| {
        let mut answer = servers::replica(PDX);
        answer.gtid_executed = set.to_owned();
        answer.clone_session = session;
        progress(reclone, &Ok(answer))
    };
    let whole = gtids(IAD, "1-5");
    assert_eq!(seen("", Some(7)), Progress::Cloning);
    assert_eq!(seen("", None), Progress::Failed);
    assert_eq!(seen(&gtids(IAD, "1-4"), None), Progress::Failed);
    assert_eq!(seen(&format!("{whole},{GIVEN_UP}:1"), None), Progress::Failed);
    assert_eq!(seen(&whole, None), Progress::Cloned);
    assert_matches!(
        progress(reclone, &Err(ProbeError::Failed("gone".to_owned()))),
        Progress::Unresponsive(_)
    );
}

/// A site that has given up its data is neither a candidate nor a reason to wait in an emergency failover, whatever set
/// it shows, and is not attached as a replica before it has data. A planned failover waits for the clone to finish.
#[test]
fn a_site_without_data_is_not_a_candidate() {
    let group = group_with_reclone(ReclonePhase::Cloning);
    let whole = gtids(IAD, "1-5").parse().unwrap();
    let given_up = format!("{}:1-5,{GIVEN_UP}:1", server(IAD)).parse().unwrap();
    assert!(has_no_data(&group, &site(PDX), &whole));
    assert!(!has_no_data(&group, &site(FRA), &whole));
    assert!(has_no_data(&groups::orders(), &site(FRA), &given_up));
    let reason = replication_obstacle(&group, &site(PDX)).map(|obstacle| obstacle.reason);
    assert_eq!(reason, Some(ConvergenceReason::Recloning));
    assert_eq!(replication_obstacle(&group, &site(FRA)), None);

    let surveyed = servers::surveyed(PDX, &gtids(IAD, "1-900"), "");
    let selection = choose_target(&group, &Surveyed { sites: vec![surveyed] }, true, Some(&site(PDX)));
    assert_eq!(selection.candidates[0].reason, Some(Unpromotable::Recloning));

    let mut planned = group_with_reclone(ReclonePhase::Cloning);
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

/// `cloneTimeout` restarts when a clone copies another percent, but not when it stalls or when a retry copies the same data again.
#[test]
fn only_new_progress_postpones_the_deadline() {
    let group = group_with_reclone(ReclonePhase::Cloning);
    let mut reclone = group.status.reclone.as_deref().unwrap().clone();
    reclone.donor = Some(site(IAD));
    for (seconds, mebibytes, is_written, end) in [
        (3000, 100, true, 6600),
        (6000, 200, true, 9600),
        (6000, 200, false, 9600),
        (7000, 201, true, 9600),
        (8000, 150, true, 9600),
        (9000, 250, true, 12_600),
    ] {
        let completion = Completion {
            done: mebibytes << 20,
            total: 1000 << 20,
            elapsed: Duration::from_secs(seconds),
        };
        let next = with_progress(&reclone, completion, at(seconds.cast_signed()));
        assert_eq!(next.is_some(), is_written, "{seconds}");
        reclone = next.unwrap_or(reclone);
        assert_eq!(deadline(&group, &reclone), at(end), "{seconds}");
    }
    assert_eq!(
        reclone.message,
        "cloning from site \"iad\": 25% of 1000 MiB, about 7 h 30 min left"
    );
}
