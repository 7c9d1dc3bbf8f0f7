//! Candidate selection in an emergency failover, based on the responses of servers and sidecars.

use bloodraven_failover::emergency::{Choice, Selection, choose_target};
use bloodraven_types::emergency::{Consent, SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::enums::{EmergencyWaitReason, RecoveryState, Unpromotable};
use bloodraven_types::{ConfigDuration, SiteName};

use crate::kit::{FRA, IAD, PDX, groups, gtids, server, servers, site};

/// A third candidate.
const SEA: &str = "sea";

fn surveyed_site(name: &str, executed: &str) -> SurveyedSite {
    servers::surveyed(name, executed, "")
}

fn without_consent(site: SurveyedSite) -> SurveyedSite {
    SurveyedSite {
        consent: Consent::Missing {
            detail: "its sidecar does not answer".to_owned(),
        },
        ..site
    }
}

fn select(sites: Vec<SurveyedSite>) -> Selection {
    select_with_override(sites, None)
}

fn select_with_override(sites: Vec<SurveyedSite>, named: Option<&SiteName>) -> Selection {
    let mut group = groups::orders();
    let mut third = group.spec.sites[1].clone();
    third.name = site(SEA);
    group.spec.sites.push(third);
    choose_target(&group, &Surveyed { sites }, false, named)
}

fn promoted_site(selection: &Selection) -> &str {
    match &selection.choice {
        Choice::Promote { site, .. } => site.as_str(),
        Choice::Wait(waiting) => panic!("{waiting:?}"),
    }
}

fn wait_reason(selection: &Selection) -> (EmergencyWaitReason, &str) {
    match &selection.choice {
        Choice::Promote { site, .. } => panic!("{site}"),
        Choice::Wait(waiting) => (waiting.reason, &waiting.detail),
    }
}

/// PF-TOP-01: the most complete candidate wins regardless of order, counting received and tagged transactions too.
#[test]
fn the_most_complete_candidate_wins() {
    let selection = select(vec![
        surveyed_site(PDX, &gtids(IAD, "1-90")),
        servers::surveyed(SEA, &gtids(IAD, "1-80"), &gtids(IAD, "1-95")),
    ]);
    assert_eq!(promoted_site(&selection), SEA);
    let Choice::Promote { goal, applied, .. } = &selection.choice else {
        panic!()
    };
    assert_eq!((goal.to_string(), *applied), (gtids(IAD, "1-95"), false));
    let tagged = gtids(IAD, "1-90:shop:1-2");
    assert_eq!(
        promoted_site(&select(vec![
            surveyed_site(PDX, &gtids(IAD, "1-90")),
            surveyed_site(SEA, &tagged)
        ])),
        SEA
    );
}

/// Ties are broken by `sitePriorities`, then by the order in the spec.
#[test]
fn ties_are_broken_by_priority_then_spec_order() {
    let both = || {
        vec![
            surveyed_site(SEA, &gtids(IAD, "1-90")),
            surveyed_site(PDX, &gtids(IAD, "1-90")),
        ]
    };
    assert_eq!(promoted_site(&select(both())), PDX);
    let mut group = groups::orders();
    group.spec.split_brain_policy.site_priorities = vec![site(SEA)];
    let selection = choose_target(&group, &Surveyed { sites: both() }, false, None);
    assert_eq!(promoted_site(&selection), SEA);
    assert_eq!(selection.candidates[1].reason, Some(Unpromotable::LessPreferred));
}

/// A site whose applier has stopped ranks below an equal site that has applied everything, and is promoted if there is
/// no other. report: B14
#[test]
fn a_broken_applier_ranks_last() {
    let mut broken = servers::surveyed(PDX, &gtids(IAD, "1-80"), &gtids(IAD, "1-90"));
    if let SurveyAnswer::Answered { applier_error, .. } = &mut broken.answer {
        *applier_error = Some("1062: duplicate entry".to_owned());
    }
    assert_eq!(
        promoted_site(&select(vec![broken.clone(), surveyed_site(SEA, &gtids(IAD, "1-90"))])),
        SEA
    );
    assert_eq!(promoted_site(&select(vec![broken])), PDX);
}

/// A site that needs a reclone may lack days of data, so it is promoted only if an administrator names it, and never
/// blocks another candidate. report: B14
#[test]
fn an_outdated_site_needs_an_administrators_choice() {
    let mut group = groups::orders();
    let mut third = group.spec.sites[1].clone();
    third.name = site(SEA);
    group.spec.sites.push(third);
    groups::status_of(&mut group, PDX).recovery_state = Some(RecoveryState::NeedsReclone);
    let old = || surveyed_site(PDX, &gtids(IAD, "1-20"));
    let choice =
        |sites, named: Option<&str>| choose_target(&group, &Surveyed { sites }, true, named.map(site).as_ref());
    let alone = choice(vec![old()], None);
    let (reason, detail) = wait_reason(&alone);
    assert_eq!(reason, EmergencyWaitReason::IncomparableCandidates);
    assert!(detail.contains("NeedsReclone"), "{detail}");
    assert_eq!(promoted_site(&choice(vec![old()], Some(PDX))), PDX);
    assert_eq!(
        promoted_site(&choice(vec![old(), surveyed_site(SEA, &gtids(IAD, "1-90"))], None)),
        SEA
    );
}

/// B09: transactions that a lone candidate wrote as a former primary do not count as divergence.
#[test]
fn a_lone_candidate_with_its_own_old_transactions_is_promoted() {
    let own = format!("{},{}:1-40", gtids(IAD, "1-90"), server(PDX));
    assert_eq!(
        promoted_site(&select(vec![servers::unreachable_site(IAD), surveyed_site(PDX, &own)])),
        PDX
    );
}

/// B11: with two diverged candidates and a third behind both, each is listed with its unique transactions, and the
/// lagging one is not promoted automatically.
#[test]
fn diverged_histories_are_all_reported() {
    let selection = select(vec![
        surveyed_site(IAD, &gtids(IAD, "1-105")),
        surveyed_site(PDX, &format!("{},{}:1-3", gtids(IAD, "1-100"), server(PDX))),
        surveyed_site(SEA, &gtids(IAD, "1-80")),
    ]);
    let (reason, detail) = wait_reason(&selection);
    assert_eq!(reason, EmergencyWaitReason::IncomparableCandidates);
    for part in [
        format!("only \"iad\" has 5 transactions ({})", gtids(IAD, "101-105")),
        format!("only \"pdx\" has 3 transactions ({}:1-3)", server(PDX)),
        "\"sea\" has no unique transactions".to_owned(),
    ] {
        assert!(detail.contains(&part), "{detail}");
    }
    let extra: Vec<_> = selection
        .candidates
        .iter()
        .map(|site| site.extra_transaction_count)
        .collect();
    assert_eq!(extra, [Some(5), Some(3), None]);
    let named = site(SEA);
    let selection = select_with_override(
        vec![
            surveyed_site(IAD, &gtids(IAD, "1-105")),
            surveyed_site(SEA, &gtids(IAD, "1-80")),
        ],
        Some(&named),
    );
    assert_eq!(promoted_site(&selection), SEA, "a human may choose the one that lags");
}

/// A candidate whose sidecar does not consent cannot be promoted, even if an administrator names it, and a candidate
/// behind it is not promoted instead, because that would lose data.
#[test]
fn a_promotion_requires_the_sidecars_consent() {
    let alone = select(vec![without_consent(surveyed_site(PDX, &gtids(IAD, "1-90")))]);
    assert_eq!(wait_reason(&alone).0, EmergencyWaitReason::ConsentMissing);
    let named = site(PDX);
    let alone = select_with_override(
        vec![without_consent(surveyed_site(PDX, &gtids(IAD, "1-90")))],
        Some(&named),
    );
    assert_eq!(wait_reason(&alone).0, EmergencyWaitReason::ConsentMissing);
    let ahead = select(vec![
        without_consent(surveyed_site(PDX, &gtids(IAD, "1-90"))),
        surveyed_site(SEA, &gtids(IAD, "1-80")),
    ]);
    let (reason, detail) = wait_reason(&ahead);
    assert_eq!(reason, EmergencyWaitReason::ConsentMissing);
    assert!(
        detail.contains(&format!("10 transactions ({})", gtids(IAD, "81-90"))),
        "{detail}"
    );
    let behind = select(vec![
        without_consent(surveyed_site(PDX, &gtids(IAD, "1-80"))),
        surveyed_site(SEA, &gtids(IAD, "1-90")),
    ]);
    assert_eq!(promoted_site(&behind), SEA, "nothing is lost without it");
}

/// X-LEASE-02: a site with an unexpired promise to the old primary is not promoted, unless the old primary is proven
/// stopped by more than elapsed time.
#[test]
fn an_unexpired_promise_is_waited_for() {
    let promised = SurveyedSite {
        consent: Consent::Given {
            promise_left: ConfigDuration::seconds(4),
        },
        ..surveyed_site(PDX, &gtids(IAD, "1-90"))
    };
    let surveyed = Surveyed { sites: vec![promised] };
    let waiting = choose_target(&groups::orders(), &surveyed, false, None);
    assert_eq!(waiting.candidates[0].reason, Some(Unpromotable::PromiseRunning));
    assert_eq!(wait_reason(&waiting).0, EmergencyWaitReason::ConsentMissing);
    assert_eq!(
        promoted_site(&choose_target(&groups::orders(), &surveyed, true, None)),
        PDX
    );
}

/// No site is promoted while another is writable, and transactions that only a disaster recovery site has are reported
/// as left behind.
#[test]
fn writable_sites_block_and_unavailable_transactions_are_reported() {
    let mut writable = surveyed_site(IAD, &gtids(IAD, "1-100"));
    if let SurveyAnswer::Answered { writable, .. } = &mut writable.answer {
        *writable = true;
    }
    let selection = select(vec![writable, surveyed_site(PDX, &gtids(IAD, "1-100"))]);
    assert_eq!(wait_reason(&selection).0, EmergencyWaitReason::SiteWritable);
    let selection = select(vec![
        surveyed_site(PDX, &gtids(IAD, "1-90")),
        surveyed_site(FRA, &gtids(IAD, "1-92")),
    ]);
    assert_eq!(promoted_site(&selection), PDX);
    let Choice::Promote { left_behind, .. } = &selection.choice else {
        panic!()
    };
    assert_eq!(left_behind.to_string(), gtids(IAD, "91-92"));
    assert_eq!(selection.candidates[1].reason, Some(Unpromotable::Role));
}

/// An unparsable GTID set causes a wait instead of being skipped, and without a candidate the wait explains why each
/// site was ruled out.
#[test]
fn an_unreadable_set_or_a_missing_candidate_causes_a_wait() {
    let selection = select(vec![
        surveyed_site(PDX, "nonsense"),
        surveyed_site(SEA, &gtids(IAD, "1-80")),
    ]);
    assert_eq!(wait_reason(&selection).0, EmergencyWaitReason::InvalidGTID);
    let selection = select(vec![servers::unreachable_site(PDX)]);
    let (reason, detail) = wait_reason(&selection);
    assert_eq!(reason, EmergencyWaitReason::NoCandidate);
    assert!(detail.contains("no route"), "{detail}");
}
