//! Extends a failover's outage in the history while the new primary cannot commit, as when no acknowledger reaches it.

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::primary;
use bloodraven_types::history::RunSummary;
use bloodraven_types::record::RecordedOutage;
use bloodraven_types::{Group, ProblemCode, SiteState, Timestamp};

/// Commits that the first probes after a failover find blocked have been so since the promotion.
const FIRST_PROBE_ALLOWANCE: Duration = Duration::from_secs(2);

/// Begins or ends the period of blocked commits. `now` must not be truncated to seconds.
pub(super) fn record(history: &mut [RunSummary], group: &Group, now: Timestamp) {
    let primary = primary::published(group).and_then(|site| fitness::status_of(group, site));
    let Some(primary) = primary.filter(|site| site.state == SiteState::Writable) else {
        return;
    };
    let Some(problem) = fitness::find_problem(&primary.problems, ProblemCode::CommitsBlocked) else {
        for blocked in history.iter_mut().filter_map(|run| run.blocked_commits.as_mut()) {
            blocked.end(now);
        }
        return;
    };
    let window = group.spec.poll_interval.get() + FIRST_PROBE_ALLOWANCE;
    if let Some((end, run)) = history.iter_mut().find_map(|run| Some((end_of_outage(run)?, run)))
        && problem.since.is_some_and(|since| since.since(end) <= window)
    {
        run.blocked_commits.get_or_insert(RecordedOutage::begin(end));
    }
}

fn end_of_outage(run: &RunSummary) -> Option<Timestamp> {
    let outage = run.write_outage?;
    let start = u64::try_from(outage.start_unix_milliseconds).ok()?;
    Some(Timestamp::from_unix_seconds(0).after(Duration::from_millis(start.checked_add(outage.milliseconds?)?)))
}
