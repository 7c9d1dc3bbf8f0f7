//! `promote --at`: stores a scheduled failover on the group. The admission controller requests it when it is due.

use bloodraven_types::annotation::{PlannedFailoverRequest, SCHEDULED_FAILOVER};
use bloodraven_types::scheduled_failover::ScheduledFailover;
use bloodraven_types::{Timestamp, plugin};

use super::Promote;
use crate::clock;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::{Attempt, retry_conflicts};
use crate::operations::promotion::request::{Decision, validate_request};
use crate::output::exit::{self, report_error};
use crate::output::render::formatting::from_now;
use crate::output::render::summaries::describe_schedule;

/// Schedules `request` for `time`.
pub(crate) async fn run(
    server: &ApiServer,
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
    retry_conflicts(async || {
        let Some(stored) = server.get_raw_group(&options.group).await? else {
            return Ok(Attempt::Done(report_error(
                exit::USAGE,
                &server.missing_group_message(&options.group).await,
            )));
        };
        let group = bloodraven_crd::read(stored)?;
        // The other objections describe the present, which may have changed by then.
        if let Decision::Invalid(problem) = validate_request(&group, &request) {
            return Ok(Attempt::Done(report_error(exit::USAGE, &problem)));
        }
        if server.annotate(&group, SCHEDULED_FAILOVER, Some(&value)).await? == WriteOutcome::Done {
            if let Some(earlier) = describe_schedule(&group) {
                println!("replaced the failover that was scheduled {earlier}");
            }
            println!(
                "scheduled a planned failover of {} {schedule} ({}); cancel it with: {}",
                group.key,
                from_now(time, now),
                plugin!(group.key, "cancel")
            );
            return Ok(Attempt::Done(exit::SUCCESS));
        }
        Ok(Attempt::Conflict)
    })
    .await
}
