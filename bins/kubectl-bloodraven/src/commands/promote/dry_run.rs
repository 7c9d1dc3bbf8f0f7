//! `promote --dry-run`: runs every admission check and prints the result without changing anything.
//!
//! The plugin needs no database password and no permission beyond annotating groups: the topology manager queries the
//! servers and writes the result to the status.

use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::preflight::DryRun;

use super::Promote;
use crate::cluster::api::ApiServer;
use crate::cluster::dry_run::{DryRunOutcome, request_dry_run, timeout_message, with_verdict};
use crate::output::format::Output;
use crate::output::terminal::print_document;
use crate::output::{exit, render};

/// Requests a dry run and prints the result. The exit code is 0 only if nothing would block the failover.
pub(crate) async fn run(server: &ApiServer, options: &Promote, request: PlannedFailoverRequest) -> anyhow::Result<u8> {
    match request_dry_run(server, &options.group, request).await? {
        DryRunOutcome::Completed(answer) => print(&answer, options.output),
        DryRunOutcome::TimedOut(limit) => {
            eprintln!("{}", timeout_message(limit));
            Ok(exit::UNAVAILABLE)
        }
    }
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
