//! A dry run evaluates the object exactly as a real request does.

use bloodraven_failover::planned::preview;
use bloodraven_failover::step;
use bloodraven_group::run::step::{Input, Verdict, Write};
use bloodraven_types::annotation::{PLANNED_FAILOVER, PlannedFailoverRequest};
use bloodraven_types::enums::SiteState;
use bloodraven_types::{ConfigDuration, Group, RunId};

use crate::kit::groups::{IAD, PDX, at, orders, record_failover, status_of};

/// Whether a real request would ask for the claim immediately.
fn is_accepted(group: &Group, value: &str) -> bool {
    let mut asked = group.clone();
    asked.annotations.insert(PLANNED_FAILOVER.to_owned(), value.to_owned());
    let input = Input::Requested {
        run_id: RunId::new(uuid::Uuid::from_u128(77)),
        value: value.to_owned(),
    };
    match step(&asked, input, at(0)).unwrap() {
        Verdict::Write(one) => match one.write {
            Write::Status(status) => status
                .planned_failover
                .is_some_and(|run| run.admission.validation_time.is_some() && run.result.is_none()),
            Write::Annotations(_) => false,
        },
        Verdict::Nothing(_) => false,
    }
}

/// A dry run finds no problem exactly when a real request would be accepted, and otherwise names the reason.
/// spec: X-PRE-01, X-DRY-01, X-CAS-01
#[test]
fn a_preview_predicts_the_result_of_a_request() {
    type Change = fn(&mut Group);
    let cases: [(Change, &str, Option<&str>); 11] = [
        (|_| {}, PDX, None),
        (|_| {}, "pdx:expect=iad", None),
        (|_| {}, "pdx:expect=fra", Some("UnexpectedActiveSite")),
        (|_| {}, "fra", Some("TargetNotPromotable")),
        (|_| {}, "sjc", Some("UnknownSite")),
        (|_| {}, IAD, Some("AlreadyActive")),
        (|group| group.status.active_site = None, PDX, Some("AuthorityUnsettled")),
        (|group| record_failover(group, IAD, -60), PDX, Some("CooldownActive")),
        (
            |group| group.spec.planned_failover.max_lag_wait = ConfigDuration::seconds(0),
            PDX,
            Some("spec.plannedFailover.maxLagWait is 0s"),
        ),
        (
            |group| group.spec.planned_failover.max_lag_wait = ConfigDuration::seconds(0),
            "pdx:maxLagWait=5s",
            None,
        ),
        (
            |group| status_of(group, PDX).state = SiteState::Unreachable,
            PDX,
            Some("TargetUnhealthy"),
        ),
    ];
    for (change, value, refused) in cases {
        let mut group = orders();
        change(&mut group);
        let request = PlannedFailoverRequest::parse(value).unwrap();
        let found = preview(&group, &request, at(0));
        assert_eq!(found.is_none(), is_accepted(&group, value), "{value} {found:?}");
        match (&found, refused) {
            (Some(finding), Some(reason)) => assert!(finding.detail.contains(reason), "{value} {finding:?}"),
            (found, reason) => assert_eq!(found.is_some(), reason.is_some(), "{value} {found:?}"),
        }
    }
}
