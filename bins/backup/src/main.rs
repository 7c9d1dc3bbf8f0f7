//! `bloodraven-backup`: archives one group's binary log, takes base backups, and restores them.
//!
//! ```text
//! archiver   follows the primary, and extends the journal
//! report     writes the restorable window to the status and the metrics
//! dispatch   accepts requests, and starts each operation in a Job or in this process
//! worker     runs one operation: a base backup, a verification, a restore or a dry run
//! ```

mod archiver;
mod base_backup;
mod clients;
mod config;
mod dispatch;
mod engines;
mod extract;
mod job;
mod list;
mod metric;
mod outage;
mod progress;
mod report;
mod restore;
mod scratch;
mod segments;
mod show;
mod sites;
mod sql;
mod task;
mod worker;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use bloodraven_bucket::Key;
use bloodraven_service::{BoxError, CommonArgs, Context, Service};
use bloodraven_types::backup::OperationKind;
use clap::{Parser, Subcommand};
use secrecy::ExposeSecret as _;
use tokio::sync::watch;

use crate::clients::Clients;
use crate::config::BackupConfig;

const PURPOSE: &str = "Archives a group's binary log, takes base backups and restores them.";

#[derive(Parser)]
#[command(version, about = PURPOSE, long_about = None)]
struct Arguments {
    #[command(flatten)]
    common: CommonArgs,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Print a new encryption key
    Keygen,
    /// List the timelines and base backups, without Kubernetes or a group
    List,
    /// Print the statement or the row changes of an archived transaction
    Show(show::ShowArguments),
    /// Restore into a directory, without Kubernetes or a group
    Extract(extract::ExtractArguments),
    /// Run one accepted operation, as a Job does
    Work {
        #[arg(value_parser = parse_kind)]
        kind: OperationKind,
        /// The operation's fingerprint, which ends the Job's name
        fingerprint: String,
    },
    /// Copy this program, so that a container of the MySQL image can run it
    CopyTo { file: PathBuf },
    #[command(hide = true)]
    Tether {
        parent: i32,
        program: OsString,
        #[arg(last = true)]
        arguments: Vec<OsString>,
    },
}

fn main() -> ExitCode {
    let Arguments { common, command } = Arguments::parse();
    let service = Service::new("backup", env!("CARGO_PKG_VERSION"), PURPOSE).with_flags(common.clone());
    let result = match command {
        None => return service.describe(metric::describe).run(serve),
        Some(Command::Work { kind, fingerprint }) => {
            return service.run(move |context| work(context, kind, fingerprint));
        }
        Some(Command::List) => list::run(&common),
        Some(Command::Show(arguments)) => show::run(&common, &arguments),
        Some(Command::Extract(arguments)) => extract::run(&common, arguments),
        Some(Command::Keygen) => {
            write!(std::io::stdout(), "{}", Key::generate().expose_secret()).context("cannot print the key")
        }
        Some(Command::CopyTo { file }) => {
            copy_program(&file).with_context(|| format!("cannot write {}", file.display()))
        }
        Some(Command::Tether {
            parent,
            program,
            arguments,
        }) => scratch::tether(parent, &program, &arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(context: Context<BackupConfig>) -> Result<(), BoxError> {
    let all = async {
        let clients = Clients::connect(&context).await?;
        let (state, states) = watch::channel(archiver::State::default());
        for (name, run) in [
            (
                "archiver",
                futures::FutureExt::boxed(archiver::run(clients.clone(), state)),
            ),
            ("report", Box::pin(report::run(clients.clone(), states))),
            ("dispatch", Box::pin(dispatch::run(clients))),
        ] {
            let until_shutdown = context.cancel.clone().run_until_cancelled_owned(run);
            context.tasks.spawn_loop(name, async {
                until_shutdown.await;
                Ok::<(), BoxError>(())
            });
        }
        Ok(())
    };
    context.cancel.run_until_cancelled(all).await.unwrap_or(Ok(()))
}

async fn work(context: Context<BackupConfig>, kind: OperationKind, fingerprint: String) -> Result<(), BoxError> {
    let work = async { Box::pin(worker::run(Clients::connect(&context).await?, kind, fingerprint)).await };
    let result = context.cancel.run_until_cancelled(Box::pin(work)).await;
    // A Job whose pod exits with 0 would not start another one.
    result.context("the operation was interrupted")??;
    context.cancel.cancel();
    Ok(())
}

/// A program that is running cannot be overwritten, but it can be replaced.
fn copy_program(file: &Path) -> std::io::Result<()> {
    let partial = file.with_added_extension("partial");
    std::fs::copy(std::env::current_exe()?, &partial)?;
    std::fs::rename(partial, file)
}

fn parse_kind(text: &str) -> Result<OperationKind> {
    let kind = OperationKind::ALL.iter().find(|kind| kind.label() == text);
    kind.copied()
        .context("use backup, verification, restore or table-restore")
}
