//! Validates a planned failover request against one read of the group, before anything is written.

use bloodraven_failover::planned::describe_unknown_site;
use bloodraven_group::ownership::claim;
use bloodraven_group::primary;
use bloodraven_health::status::availability::unavailability;
use bloodraven_types::annotation::{PLANNED_FAILOVER, PlannedFailoverRequest};
use bloodraven_types::enums::{Phase, SiteRole};
use bloodraven_types::{Group, PlannedFailover, RunId, SiteName, plugin};

use crate::output::ending::RunResult;

/// The result of validating a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Write the annotation. This starts a new run, or gives the deferred run a new target.
    Submit {
        /// The annotation's value.
        value: String,
        /// The latest run before the request.
        before: PreviousRun,
    },
    /// The target is already the active site.
    AlreadyActive,
    /// The request is invalid for this group, and retrying would not help.
    Invalid(String),
    /// The group cannot accept a request at the moment.
    Busy(String),
}

/// The latest run before a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PreviousRun {
    /// The run's ID.
    pub(crate) run_id: Option<RunId>,
    /// Whether the run is deferred and will adopt the new request (PF-REQ-07, X-BUSY-01).
    pub(crate) deferred: bool,
}

/// Validates a request. Admission repeats these checks; they run here only to fail early.
pub(crate) fn validate_request(group: &Group, request: &PlannedFailoverRequest) -> Decision {
    let Some(site) = group.site(&request.target) else {
        return Decision::Invalid(format!(
            "{}: {}",
            group.key,
            describe_unknown_site(group, &request.target)
        ));
    };
    if let Some(expected) = request
        .expect
        .as_ref()
        .filter(|expected| group.site(expected).is_none())
    {
        return Decision::Invalid(format!("--expect: {}", describe_unknown_site(group, expected)));
    }
    if site.role != SiteRole::PrimaryCandidate {
        return Decision::Invalid(format!("{} is a {} site and is never promoted", site.name, site.role));
    }
    if let Some(standing) = claim::active_hold(group) {
        return Decision::Busy(match standing.run_id {
            Some(run_id) => format!(
                "automation is held since run {run_id} ended; repair the sites, then run: {}",
                plugin!(group.key, "ack-planned-failover-hold")
            ),
            None => claim::describe_hold(None),
        });
    }
    if let Some(pending) = group.annotation(PLANNED_FAILOVER) {
        return Decision::Busy(format!("another request is pending: {pending:?}"));
    }
    let run = group.run().filter(|_| RunResult::of(group).is_none());
    if let Some(run) = run.filter(|run| run.phase != Phase::Deferred && !is_end_blockers_upgrade(run, request)) {
        return Decision::Busy(format!(
            "run {} to {} is in progress (phase {})",
            run.run_id, run.target_site, run.phase
        ));
    }
    // The observed active site lags a failover by one poll. If the failover record disagrees, let admission check the
    // live servers.
    let last = group.status.last_failover.as_ref();
    let recorded = last.is_none_or(|last| last.target == request.target);
    if group.status.active_site.as_ref() == Some(&request.target) && recorded {
        return Decision::AlreadyActive;
    }
    let before = PreviousRun {
        run_id: group.run().map(|run| run.run_id),
        deferred: run.is_some(),
    };
    Decision::Submit {
        value: request.to_string(),
        before,
    }
}

/// Explains why the group has no site to promote.
pub(crate) fn no_candidate_message(group: &Group) -> String {
    let advice = format!("see: {}", plugin!(group.key, "status"));
    let Some(primary) = primary::published(group) else {
        return format!("{} has no primary at the moment; {advice}", group.key);
    };
    let sites = group.spec.sites.iter();
    let problems: Vec<String> = sites
        .filter(|site| site.role == SiteRole::PrimaryCandidate && site.name != *primary)
        .map(|site| {
            let problem = unavailability(group, &site.name)
                .unwrap_or("is paused, unfit or delayed (SOURCE_DELAY), or has no ready sidecar");
            format!("{} {problem}", site.name)
        })
        .collect();
    if problems.is_empty() {
        return format!("{primary} is the only PrimaryCandidate of {}", group.key);
    }
    format!("no site can be promoted: {}; {advice}", problems.join("; "))
}

/// Whether the request only adds `--end-blockers` to a run that is waiting in admission.
fn is_end_blockers_upgrade(run: &PlannedFailover, request: &PlannedFailoverRequest) -> bool {
    let same_target = run.phase == Phase::Admitting && run.target_site == request.target;
    let same_wait = request
        .max_lag_wait
        .is_none_or(|wait| wait == run.settings.max_lag_wait);
    same_target && same_wait && request.end_blockers && !run.settings.end_blockers
}

/// Builds the request by parsing it with the annotation's grammar, so that an invalid value is never written.
pub(crate) fn build_request(
    target: &str,
    max_lag_wait: Option<&str>,
    expect: Option<&str>,
) -> Result<PlannedFailoverRequest, String> {
    let mut value = target.to_owned();
    for (key, argument) in [("maxLagWait", max_lag_wait), ("expect", expect)] {
        if let Some(argument) = argument {
            value.push_str(&format!(":{key}={argument}"));
        }
    }
    let request = PlannedFailoverRequest::parse(&value).map_err(|error| error.to_string())?;
    if request.target != SiteName::new(target) {
        return Err(format!("{target:?} is not a valid site name"));
    }
    Ok(request)
}
