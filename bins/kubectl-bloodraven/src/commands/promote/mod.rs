//! `promote`: validates and requests a planned failover, and optionally waits for it to complete.

mod dry_run;
mod schedule;

use std::time::Duration;

use bloodraven_group::primary;
use bloodraven_health::status::availability::ranked_candidates;
use bloodraven_types::Timestamp;
use bloodraven_types::annotation::PlannedFailoverRequest;
use clap::Args;

use crate::cluster::api::ApiServer;
use crate::operations::promotion;
use crate::operations::promotion::request::{build_request, no_candidate_message};
use crate::output::exit::{self, report_error};
use crate::output::format::Output;
use crate::values::{parse_duration, parse_group, parse_time};

/// `promote`.
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site to promote. Default: the best candidate, by health, spec.splitBrainPolicy.sitePriorities and lag.
    pub(crate) site: Option<String>,
    /// Schedule the failover after a duration, such as 2h, or for a time with a zone, such as "2026-04-20 03:00 UTC",
    /// 2026-04-20T03:00+02:00 or "03:00 Europe/Berlin". Replaces an earlier schedule.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with_all = ["wait", "dry_run"])]
    pub(crate) at: Option<Timestamp>,
    /// Maximum time for the target to catch up with the source, 1s to 1h. Default: the group's setting.
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_lag_wait: Option<String>,
    /// Refuse the request unless this site is active at admission.
    #[arg(long, value_name = "SITE")]
    pub(crate) expect: Option<String>,
    /// Do not wait for statements, locks and commits that would block the fence; kill them after
    /// spec.plannedFailover.fenceGrace. Also applies to a run that is already waiting.
    #[arg(long)]
    pub(crate) end_blockers: bool,
    /// Run every check against the live servers and print the sessions, locks and lag that would block the failover.
    /// Takes no claim and changes nothing. Exit codes: 0 ready to fail over, 1 blocked.
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Output format of the dry run.
    #[arg(long, short, value_enum, default_value = "table", requires = "dry_run")]
    pub(crate) output: Output,
    /// Wait for the run to complete, and print its progress.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Maximum time to wait.
    #[arg(long, value_parser = parse_duration, default_value = "10m")]
    pub(crate) timeout: Duration,
}

/// Requests a planned failover. The exit code reports the outcome.
pub(crate) async fn run(server: &ApiServer, options: &Promote) -> anyhow::Result<u8> {
    let (target, expect) = match &options.site {
        Some(site) => (site.clone(), options.expect.clone()),
        None => {
            let Some(stored) = server.get_raw_group(&options.group).await? else {
                return Ok(report_error(
                    exit::USAGE,
                    &server.missing_group_message(&options.group).await,
                ));
            };
            let group = bloodraven_crd::read(stored)?;
            let Some(best) = ranked_candidates(&group).first().copied() else {
                return Ok(report_error(
                    exit::NOT_STARTED,
                    &format!("not requested: {}", no_candidate_message(&group)),
                ));
            };
            // The request means "away from this primary", so it must not move a primary that has changed since.
            let primary = primary::published(&group).map(ToString::to_string);
            (best.to_string(), options.expect.clone().or(primary))
        }
    };
    let request = match build_request(&target, options.max_lag_wait.as_deref(), expect.as_deref()) {
        Ok(request) => PlannedFailoverRequest {
            end_blockers: options.end_blockers,
            ..request
        },
        Err(problem) => return Ok(report_error(exit::USAGE, &problem)),
    };
    if let Some(time) = options.at {
        return schedule::run(server, options, time, request).await;
    }
    if options.dry_run {
        return dry_run::run(server, options, request).await;
    }
    promotion::request(
        server,
        &options.group,
        &request,
        options.wait.then_some(options.timeout),
    )
    .await
}

#[cfg(test)]
mod tests;
