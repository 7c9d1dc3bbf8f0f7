//! `promote --at`: stores a scheduled failover on the group. The admission controller requests it when it is due.

use bloodraven_types::annotation::{PlannedFailoverRequest, SCHEDULED_FAILOVER};
use bloodraven_types::scheduled_failover::ScheduledFailover;
use bloodraven_types::{Group, Timestamp, plugin};

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::Promote;
use crate::clock;
use crate::exit::{self, report_error};
use crate::render::formatting::from_now;
use crate::request::{Decision, validate_request};

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const ATTEMPTS: u32 = 10;

/// Schedules `request` for `time`.
pub(crate) async fn run(
    server: &Server,
    options: &Promote,
    time: Timestamp,
    request: PlannedFailoverRequest,
) -> anyhow::Result<u8> {
    let now = clock::now();
    if time <= now {
        let problem = format!("--at: {time} is in the past (it is {now}); omit --at to fail over now");
        return Ok(report_error(exit::USAGE, &problem));
    }
    let mut schedule = ScheduledFailover::new(time, request.clone());
    schedule.site = schedule.site.filter(|_| options.site.is_some());
    let value = serde_json::to_string(&schedule)?;
    for _ in 0..ATTEMPTS {
        let Some(stored) = server.get_raw_group(&options.group).await? else {
            return Ok(report_error(
                exit::USAGE,
                &server.missing_group_message(&options.group).await,
            ));
        };
        let group = bloodraven_crd::read(stored)?;
        // The other objections describe the present, which may have changed by then.
        if let Decision::Invalid(problem) = validate_request(&group, &request) {
            return Ok(report_error(exit::USAGE, &problem));
        }
        if server.annotate(&group, SCHEDULED_FAILOVER, Some(&value)).await? == WriteOutcome::Done {
            if let Some(earlier) = describe(&group) {
                println!("replaced the failover that was scheduled {earlier}");
            }
            println!(
                "scheduled a planned failover of {} {schedule} ({}); cancel it with: {}",
                group.key,
                from_now(time, now),
                plugin!(group.key, "cancel")
            );
            return Ok(exit::SUCCESS);
        }
    }
    Ok(report_error(
        exit::UNAVAILABLE,
        &format!("not scheduled: {CONFLICT_MESSAGE}"),
    ))
}

/// Describes the group's scheduled failover, if it has a valid one.
pub(crate) fn describe(group: &Group) -> Option<String> {
    let schedule = ScheduledFailover::parse(group.annotation(SCHEDULED_FAILOVER)?);
    schedule.ok().as_ref().map(ToString::to_string)
}
