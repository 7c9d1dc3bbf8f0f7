//! The emergency choice in groups that had a problem before they lost their primary.

use std::assert_matches;

use bloodraven_failover::emergency::{Choice, choose_target};
use bloodraven_types::emergency::Surveyed;
use bloodraven_types::enums::{Durability, EmergencyPhase};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::{SemiSyncInForce, SemiSyncStatus};
use bloodraven_types::{Group, ProblemCode};

use crate::kit::emergency::EmergencyFixture;
use crate::kit::{FRA, IAD, PDX, at, groups, gtids, server, servers, site};

/// A group whose lost primary, `iad`, waited for acknowledgements.
fn after_loss(durability: Durability, excluded: &[&str]) -> Group {
    let mut group = EmergencyFixture::at_phase(EmergencyPhase::Surveying).group;
    group.spec.durability = Some(durability);
    group.status.semi_sync = Some(SemiSyncStatus {
        ackers: vec![site(PDX)],
        excluded: excluded.iter().map(|name| site(name)).collect(),
        in_force: Some(SemiSyncInForce {
            server_uuid: server(IAD),
            wait_count: 1,
        }),
        ..SemiSyncStatus::default()
    });
    group
}

/// The choice if both replicas have applied 100 transactions, and `fra` has received this range.
fn choose(group: &Group, received: &str) -> Choice {
    let applied = gtids(IAD, "1-100");
    let sites = vec![
        servers::unreachable_site(IAD),
        servers::surveyed(PDX, &applied, &applied),
        servers::surveyed(FRA, &applied, &gtids(IAD, received)),
    ];
    choose_target(group, &Surveyed { sites }, true, None).choice
}

fn assert_waits(choice: &Choice, evidence: &str) {
    assert_matches!(choice, Choice::Wait(wait) if wait.detail.contains(evidence));
}

/// A change to `Async` during the outage does not give up acknowledged commits that a reachable site has.
#[test]
fn a_change_to_async_keeps_acknowledged_commits() {
    let choice = choose(&after_loss(Durability::Async, &[]), "1-120");
    assert_matches!(&choice, Choice::Promote { goal, .. } if goal.count() == 120);
}

/// A candidate is not promoted if its only acknowledger would diverge by applying its relay log.
#[test]
fn an_acknowledger_that_is_ahead_does_not_count() {
    let group = after_loss(Durability::SemiSync, &[FRA]);
    assert_matches!(choose(&group, "1-100"), Choice::Promote { .. });
    assert_waits(&choose(&group, "1-101"), "has transactions that the candidate lacks");
}

/// Only an administrator replaces a primary that kept changes out of its binary log.
#[test]
fn unlogged_changes_are_not_given_up() {
    for code in [ProblemCode::BinlogFilter, ProblemCode::DataMayDiffer] {
        let mut group = after_loss(Durability::SemiSync, &[]);
        let problem = SiteProblem::new(code, &[SiteJob::Source, SiteJob::Donor], "");
        groups::status_of(&mut group, IAD)
            .problems
            .push(problem.first_seen(at(0)));
        assert_waits(&choose(&group, "1-100"), "kept changes out of its binary log");
    }
}
