//! kubectl-bloodraven: the administrator's CLI. Most commands use only the API server. `runs` reads the bus, and
//! commands that are given an administrator's credentials also connect to the MySQL servers.
//!
//! ```text
//! console ─► commands ─► operations ─► servers ─► output ─► cluster
//! ```
//!
//! A module may use those to its right.

#[macro_use]
mod output;

mod args;
mod clock;
mod cluster;
mod commands;
mod complete;
mod console;
mod operations;
mod servers;
mod values;

#[cfg(test)]
mod fixture;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};

use crate::args::{Arguments, Verb};
use crate::cluster::api::ApiServer;
use crate::cluster::failure;
use crate::commands::{
    accounts, ack_hold, backup, cancel, check_source, choose, claim, cutover, doctor, errant, explain, hold, pause,
    prepare, presync, promote, reclone, retire, rollout, rotate_passwords, runbook, runs, seed, shell, sql, status,
    top, verify, volumes,
};
use crate::operations::site_change;
use crate::output::{exit, terminal};
use crate::servers::download::{COPY_FLAG, copy_to_stdout};

fn main() -> ExitCode {
    // A panic in a background task must end the command too. A contained panic becomes its connection's error.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !bloodraven_ports::is_panic_contained() {
            report(panic);
            std::process::exit(exit::PANICKED);
        }
    }));
    if let [_, flag, path] = Vec::from_iter(std::env::args_os()).as_slice()
        && flag == COPY_FLAG
    {
        if let Err(error) = copy_to_stdout(path.as_ref()) {
            eprintln!("error: {}: {error}", path.display());
            return ExitCode::FAILURE;
        }
        return ExitCode::SUCCESS;
    }
    if let Some(words) = complete::words_to_complete(std::env::args_os()) {
        return run_in_runtime(async { Ok(complete::run(&words).await) });
    }
    let mut arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // A failure to print cannot be reported anywhere.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { exit::USAGE } else { exit::SUCCESS });
        }
    };
    if let Verb::Prepare(options) = &mut arguments.verb {
        options.access.stores_no_pins = options.dry_run;
    }
    terminal::select_cluster(&arguments.cluster);
    run_in_runtime(run(&arguments))
}

fn run_in_runtime(work: impl Future<Output = anyhow::Result<u8>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let code = match runtime {
        Ok(runtime) => {
            let code = runtime.block_on(work);
            // Dropping the runtime would wait for the DNS lookup of a connection that has timed out.
            runtime.shutdown_background();
            code
        }
        Err(error) => Err(error.into()),
    };
    ExitCode::from(code.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        exit::UNAVAILABLE
    }))
}

async fn run(arguments: &Arguments) -> anyhow::Result<u8> {
    if let Some(done) = run_without_server(arguments).await {
        return done;
    }
    let server = ApiServer::connect(&arguments.cluster).await?;
    let done = dispatch(&server, arguments).await;
    done.map_err(|error| failure::explain_api_error(error, server.address()))
}

/// Runs the command if it needs no API server.
async fn run_without_server(arguments: &Arguments) -> Option<anyhow::Result<u8>> {
    if let Verb::Runs(options) = &arguments.verb {
        Some(runs::run(&arguments.cluster, options).await)
    } else if let Verb::CheckSource(options) = &arguments.verb {
        Some(Box::pin(check_source::run(options)).await)
    } else if let Verb::Runbook(options) = &arguments.verb {
        Some(Ok(runbook::run(options)))
    } else if matches!(arguments.verb, Verb::Version) {
        print!("{}", Arguments::command().render_version());
        Some(Ok(exit::SUCCESS))
    } else if matches!(arguments.verb, Verb::Failover { .. }) {
        let advice = "nothing was changed: to move the primary, run: kubectl bloodraven promote GROUP [SITE]\n\
                      An emergency failover starts automatically; see: kubectl bloodraven explain GROUP";
        Some(Ok(exit::report_error(exit::USAGE, advice)))
    } else {
        None
    }
}

async fn dispatch(server: &ApiServer, arguments: &Arguments) -> anyhow::Result<u8> {
    match &arguments.verb {
        Verb::Ui(options) => console::run(server, &arguments.cluster, options).await,
        Verb::Status(options) if options.watch => status::watch::run(server, options).await,
        Verb::Status(options) => status::run(server, options).await,
        Verb::Promote(options) => promote::run(server, options).await,
        Verb::Rollout(options) => rollout::run(server, options).await,
        Verb::Cancel(options) => cancel::run(server, options).await,
        Verb::Explain(options) => explain::run(server, options).await,
        Verb::Runs(_) | Verb::CheckSource(_) | Verb::Runbook(_) | Verb::Version | Verb::Failover { .. } => {
            anyhow::bail!("the command does not use the API server")
        }
        Verb::AckPlannedFailoverHold(options) => ack_hold::run(server, options).await,
        Verb::Choose(options) => choose::run(server, options).await,
        Verb::Reclone(options) => reclone::run(server, options).await,
        Verb::Pause(options) => pause::run(server, options, site_change::pause).await,
        Verb::Resume(options) => pause::run(server, options, site_change::resume).await,
        Verb::AcceptData(options) => pause::run(server, options, site_change::accept_data).await,
        Verb::Claim(options) => claim::claim(server, options).await,
        Verb::Release(options) => claim::release(server, options).await,
        Verb::Hold(options) => hold::hold(server, options).await,
        Verb::Unhold(options) => hold::unhold(server, options).await,
        Verb::RevokeHold(options) => hold::revoke(server, options).await,
        Verb::Stability(options) => hold::show_stability(server, options).await,
        Verb::Prepare(options) => prepare::run(server, options).await,
        Verb::Verify(options) => verify::run(server, options).await,
        Verb::Backup(options) => backup::backup(server, options).await,
        Verb::Restore(options) => backup::restore::restore(server, options).await,
        Verb::Seed(options) => seed::run(server, options).await,
        Verb::Cutover(options) => Box::pin(cutover::run(server, &arguments.cluster, options)).await,
        Verb::Errant(options) => errant::run(server, options).await,
        Verb::Sql(options) => sql::run(server, options).await,
        Verb::Accounts(options) => accounts::run(server, options).await,
        Verb::RotatePasswords(options) => rotate_passwords::run(server, options).await,
        Verb::Shell(options) => shell::run(server, &arguments.cluster, options).await,
        Verb::Top(options) => top::run(server, options).await,
        Verb::Retire(options) => retire::run(server, options).await,
        Verb::Presync { plan } => presync::run(server, plan).await,
        Verb::Volumes(options) => volumes::run(server, options).await,
        Verb::Doctor(options) => doctor::run(server, options).await,
    }
}
