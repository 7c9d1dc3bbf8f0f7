//! `promote --dry-run`: runs every admission check and prints the result without changing anything.
//!
//! The plugin needs no database password and no permission beyond annotating groups: the topology manager queries the
//! servers and writes the result to the status.

use bloodraven_group::ownership::hold::summarize_holds;
use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::enums::Check;
use bloodraven_types::preflight::{DryRun, Finding};

use super::Promote;
use crate::cluster::api::ApiServer;
use crate::cluster::dry_run::{DryRunOutcome, request_dry_run, timeout_message, with_verdict};
use crate::output::format::Output;
use crate::output::terminal::print_document;
use crate::output::{exit, render};

/// Requests a dry run and prints the result. The exit code is 0 only if nothing would block the failover.
pub(crate) async fn run(server: &ApiServer, options: &Promote, request: PlannedFailoverRequest) -> anyhow::Result<u8> {
    let (outcome, hold) = tokio::join!(
        request_dry_run(server, &options.group, request),
        find_hold(server, &options.group)
    );
    match outcome? {
        DryRunOutcome::Completed(mut answer) => {
            answer.findings.extend(hold);
            print(&answer, options.output)
        }
        DryRunOutcome::TimedOut(limit) => {
            eprintln!("{}", timeout_message(limit));
            Ok(exit::UNAVAILABLE)
        }
    }
}

/// The topology manager does not read the deployment holds, and a user may not be allowed to.
async fn find_hold(server: &ApiServer, name: &str) -> Option<Finding> {
    let mut group = server.group(name).await.ok()?;
    group.holds = server.active_holds(&group).await.ok()?;
    Some(Finding::blocks(Check::Request, summarize_holds(&group)?.detail))
}

fn print(answer: &DryRun, output: Output) -> anyhow::Result<u8> {
    match output {
        Output::Table | Output::Wide => print!("{}", render::dry_run(answer)),
        Output::Json | Output::Yaml => print_document(&output.serialize(&with_verdict(answer)?)?),
    }
    Ok(if answer.would_start() {
        exit::SUCCESS
    } else {
        exit::NOT_STARTED
    })
}
