//! The recorded lineage, and the standing of sites that the small worlds do not model.

use bloodraven_failover::emergency::{Choice, choose_target, missing_lease_wait};
use bloodraven_group::lineage::{Defect, History, SiteData, Standing};
use bloodraven_health::status::summary::updated_summary;
use bloodraven_types::emergency::{Surveyed, SurveyedSite};
use bloodraven_types::enums::{DivergentTail, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{Group, HolderIdentity, ProblemCode, SiteState};

use crate::kit::emergency::{EmergencyFixture, not_promoted};
use crate::kit::{AMS, FRA, IAD, PDX, at, groups, gtids, server, servers, site};

fn entry(name: &str, set: &str) -> LineageEntry {
    LineageEntry::new(site(name), server(name), set.to_owned())
}

fn set(ranges: &[(&str, &str)]) -> String {
    let each = ranges.iter().map(|(name, range)| gtids(name, range));
    each.collect::<Vec<_>>().join(",")
}

/// A group that has lost `iad`, which had taken over from `pdx` after 10 transactions.
fn after_second_loss() -> Group {
    let mut group = EmergencyFixture::at_phase(EmergencyPhase::Surveying).group;
    group.status.lineage = vec![entry(IAD, &gtids(PDX, "1-10")), entry(PDX, "")];
    group
}

fn promotes(group: &Group, site: SurveyedSite) -> bool {
    let surveyed = Surveyed { sites: vec![site] };
    matches!(
        choose_target(group, &surveyed, true, None).choice,
        Choice::Promote { .. }
    )
}

/// An emergency promotion is recorded, even if the target was lost before it could be confirmed.
#[test]
fn emergency_promotions_are_recorded() {
    let mut unconfirmed = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
    unconfirmed.deliver(not_promoted(EmergencyWaitReason::TargetUnreachable, true));
    for fixture in [EmergencyFixture::at_phase(EmergencyPhase::Ended), unconfirmed] {
        assert_eq!(fixture.group.status.lineage, [entry(PDX, &gtids(IAD, "1-100"))]);
    }
}

/// The first primary is recorded once, and a reset of its GTIDs starts a new lineage.
#[test]
fn an_observed_primary_is_recorded() {
    let mut group = groups::orders();
    for (executed, recorded) in [("1-10", "1-10"), ("1-20", "1-10"), ("1-3", "1-3")] {
        groups::status_of(&mut group, IAD).gtid_executed = Some(gtids(IAD, executed));
        group.status = updated_summary(&group, at(0)).unwrap_or_else(|| group.status.clone());
        assert_eq!(group.status.lineage, [entry(IAD, &gtids(IAD, recorded))]);
    }
}

/// A probe from before the last failover does not put the former primary back into the lineage.
#[test]
fn a_stale_probe_is_not_recorded() {
    let mut group = groups::orders();
    groups::status_of(&mut group, IAD).gtid_executed = Some(gtids(IAD, "1-10"));
    groups::record_failover(&mut group, PDX, 0);
    assert_eq!(updated_summary(&group, at(1)).unwrap().lineage, []);
}

/// A site is current, behind, diverged or incomplete according to the order of its transactions.
#[test]
fn sites_are_classified() {
    let group = after_second_loss();
    let executed = set(&[(PDX, "1-10"), (IAD, "1-5")]).parse().unwrap();
    let history = History::of_primary(&group, HolderIdentity::new(site(IAD), server(IAD)), &executed);
    let of = |name, range| gtids(name, range).parse().unwrap();
    for (transactions, expected) in [
        (set(&[(PDX, "1-10"), (IAD, "1-6")]), Standing::Current),
        (set(&[(PDX, "1-7")]), Standing::Behind),
        (set(&[(PDX, "1-11")]), Standing::Diverged(of(PDX, "11"))),
        (
            set(&[(IAD, "1-5")]),
            Standing::Incomplete(Defect::Skipped(of(PDX, "1-10"))),
        ),
        (
            set(&[(PDX, "1-10"), (IAD, "1:3")]),
            Standing::Incomplete(Defect::Holes(of(IAD, "2"))),
        ),
    ] {
        let data = SiteData {
            server_uuid: server(FRA),
            transactions: &transactions.parse().unwrap(),
            problems: &[],
        };
        assert_eq!(history.classify(data), expected, "{transactions}");
    }
}

/// A transaction of another origin rules out a candidate, unless it came from the primary or changes no data.
#[test]
fn foreign_transactions_need_evidence() {
    let (group, foreign) = (after_second_loss(), gtids(AMS, "1"));
    let candidate = || servers::surveyed(PDX, &set(&[(PDX, "1-10"), (AMS, "1")]), &foreign);
    let from = |source| SurveyedSite {
        source_server_uuid: Some(server(source)),
        ..candidate()
    };
    assert!(!promotes(&group, from(AMS)));
    assert!(promotes(&group, from(IAD)));
    assert!(promotes(
        &group,
        SurveyedSite {
            harmless_gtid: Some(foreign.clone()),
            ..candidate()
        }
    ));
}

/// In a status of an earlier release, the failover record identifies a diverged site.
#[test]
fn the_failover_record_stands_in_for_the_lineage() {
    let mut group = after_second_loss();
    group.status.lineage.clear();
    group.status.last_failover = Some(FailoverRecord {
        promotion_gtid_executed: Some(gtids(PDX, "1-10")),
        ..groups::failover_to(IAD)
    });
    assert!(promotes(&group, servers::surveyed(PDX, &gtids(PDX, "1-10"), "")));
    assert!(!promotes(&group, servers::surveyed(PDX, &gtids(PDX, "1-11"), "")));
}

/// A former primary's tail is added to the recorded loss, unless no client saw it commit.
#[test]
fn a_returning_primary_corrects_the_loss() {
    for (tail, expected) in [
        (DivergentTail::AcknowledgedPossible, Some(7)),
        (DivergentTail::NeverAcknowledged, None),
    ] {
        let mut group = EmergencyFixture::at_phase(EmergencyPhase::Ended).group;
        group.status.lineage.push(entry(IAD, ""));
        let former = groups::status_of(&mut group, IAD);
        former.divergent_gtid = Some(gtids(IAD, "101-107"));
        former.divergent_tail = Some(tail);
        let status = updated_summary(&group, at(9)).unwrap();
        assert_eq!(status.emergency, group.status.emergency);
        assert_eq!(status.history[0].lost_transaction_count, expected);
    }
}

/// A shutdown that is found after the tail turns its unacknowledged transactions into lost ones, also after a later failover.
#[test]
fn a_shutdown_corrects_a_proven_loss() {
    for has_record in [true, false] {
        let mut group = EmergencyFixture::at_phase(EmergencyPhase::Ended).group;
        group.status.lineage.push(entry(IAD, ""));
        group.status.emergency.take_if(|_| !has_record);
        let summary = &mut group.status.history[0];
        (summary.lost_transaction_count, summary.unacknowledged_transaction_count) = (Some(0), Some(7));
        let former = groups::status_of(&mut group, IAD);
        former.divergent_gtid = Some(gtids(IAD, "101-107"));
        former.divergent_tail = Some(DivergentTail::AcknowledgedPossible);
        former.problems = vec![SiteProblem::new(ProblemCode::UnfencedShutdown, &[], "shut down")];
        let summary = updated_summary(&group, at(9)).unwrap().history.remove(0);
        assert_eq!(
            (summary.lost_transaction_count, summary.unacknowledged_transaction_count),
            (Some(7), None)
        );
    }
}

/// Without a Lease, the advice names a diverged candidate only if no other site could keep the data.
#[test]
fn the_advice_without_a_lease_keeps_the_data() {
    for (own, other, expected) in [
        ("1-10", SiteState::ReadOnly, "choose orders pdx"),
        ("1-11", SiteState::ReadOnly, "keep the data of \"fra\""),
        ("1-11", SiteState::Unreachable, "choose orders pdx"),
    ] {
        let mut group = after_second_loss();
        for (name, state, executed) in [
            (IAD, SiteState::Unreachable, String::new()),
            (AMS, SiteState::Unreachable, String::new()),
            (PDX, SiteState::ReadOnly, gtids(PDX, own)),
            (FRA, other, set(&[(PDX, "1-10"), (IAD, "1-100")])),
        ] {
            let status = groups::status_of(&mut group, name);
            (status.state, status.gtid_executed) = (state, Some(executed));
        }
        let advice = missing_lease_wait(&group, Some(&site(IAD))).detail;
        assert!(advice.contains(expected), "{advice}");
    }
}
