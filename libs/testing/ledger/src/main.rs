//! `bloodraven-ledger`: writes during a failover and checks for data loss and split brain.
//!
//! Exit status: 0 clean, 1 not clean, 64 usage error, 69 a server or the store is unavailable.

use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use bloodraven_ledger::{
    Endpoint, Ledger, LedgerError, Options, Survivor, WriterNumber, prepare_within, report_within,
};
use clap::{Args, Parser, Subcommand};
use secrecy::SecretString;
use tokio::signal::unix::{SignalKind, signal};

const NOT_CLEAN: u8 = 1;
const WRONG_USAGE: u8 = 64;
const UNAVAILABLE: u8 = 69;

/// Write during a failover as an application would, then verify that every acknowledged write survived.
#[derive(Debug, Parser)]
#[command(name = "bloodraven-ledger", version)]
struct Cli {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Write rows and record every acknowledgement.
    Write(WriteArguments),
    /// Compare the recorded writes with the surviving servers and print a verdict.
    Report(ReportArguments),
}

#[derive(Debug, Args)]
struct Credentials {
    /// MySQL user.
    #[arg(long, default_value = "app")]
    user: String,
    /// Name of the environment variable that holds the password.
    #[arg(long, value_name = "VARIABLE", required_unless_present = "password_file")]
    password_env: Option<String>,
    /// File that contains the password.
    #[arg(long, value_name = "FILE", conflicts_with = "password_env")]
    password_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct WriteArguments {
    /// Endpoint to write to. If repeated, the endpoints are tried in turn at each reconnect.
    #[arg(long = "endpoint", required = true, value_name = "HOST:PORT")]
    endpoints: Vec<Endpoint>,
    #[command(flatten)]
    credentials: Credentials,
    /// Database of the ledger's table.
    #[arg(long, default_value = "app")]
    database: String,
    /// The ledger's table.
    #[arg(long, default_value = "ledger")]
    table: String,
    /// Number of writers, each with one connection.
    #[arg(long, default_value_t = 4)]
    writers: usize,
    /// Interval between writes, per writer.
    #[arg(long, default_value = "10ms", value_parser = parse_duration)]
    tick: Duration,
    /// Length of each writer's retry slot while writes fail. Writers retry one at a time.
    #[arg(long, default_value = "10ms", value_parser = parse_duration)]
    slot: Duration,
    /// Timeout for connecting.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    connect_timeout: Duration,
    /// Timeout for a write.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    statement_timeout: Duration,
    /// Also run this many contended transactions per second, whose order `report` verifies.
    #[arg(long, value_name = "PER_SECOND", default_value_t = 0)]
    transaction_rate: u32,
    /// Stop after this duration. By default, run until SIGINT or SIGTERM.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Reconnect the first writer after this duration, to simulate an application restart.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_after: Option<Duration>,
    /// SQLite file in which to record the writes. An existing file is appended to.
    #[arg(long)]
    store: PathBuf,
    /// Create the database and the tables first.
    #[arg(long)]
    prepare: bool,
    /// Timeout for each step of --prepare.
    #[arg(long, default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
}

#[derive(Debug, Args)]
struct ReportArguments {
    /// SQLite file recorded by `write`. If repeated, the files are evaluated together.
    #[arg(long = "store", required = true, value_name = "STORE")]
    stores: Vec<PathBuf>,
    /// A surviving server. List the final primary first; the others are compared with it.
    #[arg(long = "survivor", required = true, value_name = "NAME=HOST:PORT")]
    survivors: Vec<NamedEndpoint>,
    #[command(flatten)]
    credentials: Credentials,
    /// Also write the report to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Timeout for each step on a survivor: connecting, catching up with the first survivor, reading the table.
    #[arg(long, default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
}

#[derive(Debug, Clone)]
struct NamedEndpoint {
    name: String,
    endpoint: Endpoint,
}

/// A usage error, as opposed to a runtime failure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UsageError(String);

impl FromStr for NamedEndpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, endpoint) = text
            .split_once('=')
            .ok_or_else(|| "expected NAME=HOST:PORT".to_owned())?;
        if name.is_empty() {
            return Err("expected NAME=HOST:PORT, but the name is missing".to_owned());
        }
        let endpoint = endpoint.parse().map_err(|error: LedgerError| error.to_string())?;
        Ok(Self {
            name: name.to_owned(),
            endpoint,
        })
    }
}

fn main() -> ExitCode {
    // A release build would abort on panic and leave a core file that contains the password.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let wanted = if error.use_stderr() {
                ExitCode::from(WRONG_USAGE)
            } else {
                ExitCode::SUCCESS
            };
            // If the message cannot be printed, the exit status still reports the error.
            return error.print().map_or(ExitCode::from(WRONG_USAGE), |()| wanted);
        }
    };
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .init();
    match run(cli.action) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(NOT_CLEAN),
        Err(error) => {
            tracing::error!("{error:#}");
            let usage = error.is::<UsageError>()
                || matches!(error.downcast_ref::<LedgerError>(), Some(LedgerError::Option { .. }));
            ExitCode::from(if usage { WRONG_USAGE } else { UNAVAILABLE })
        }
    }
}

fn run(action: Action) -> anyhow::Result<bool> {
    let runtime = tokio::runtime::Runtime::new().context("the runtime did not start")?;
    match action {
        Action::Write(arguments) => runtime.block_on(write(arguments)),
        Action::Report(arguments) => runtime.block_on(run_report(arguments)),
    }
}

async fn write(arguments: WriteArguments) -> anyhow::Result<bool> {
    let password = read_password(&arguments.credentials)?;
    let endpoints = arguments.endpoints.iter().map(ToString::to_string).collect();
    let options = Options {
        database: arguments.database,
        table: arguments.table,
        writers: arguments.writers,
        tick: arguments.tick,
        slot: arguments.slot,
        connect_timeout: arguments.connect_timeout,
        statement_timeout: arguments.statement_timeout,
        transaction_rate: arguments.transaction_rate,
        ..Options::new(endpoints, arguments.credentials.user, password)
    };
    if arguments.prepare {
        let endpoint = options.endpoints.first().context("no endpoint")?;
        prepare_within(endpoint, &options, arguments.timeout).await?;
    }
    let mut terminate = signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    let running = Ledger::start(&options, &arguments.store)?;
    let restart = async {
        sleep_or_wait_forever(arguments.restart_after).await;
        running.restart_writer(WriterNumber(0));
        std::future::pending().await
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = sleep_or_wait_forever(arguments.duration) => {}
        () = restart => {}
    }
    let counts = running.stop().await?;
    println!(
        "{} acknowledged, {} refused, {} unknown",
        counts.acknowledged, counts.refused, counts.unknown
    );
    Ok(counts.acknowledged > 0)
}

async fn run_report(arguments: ReportArguments) -> anyhow::Result<bool> {
    let password = read_password(&arguments.credentials)?;
    let survivors: Vec<Survivor> = arguments
        .survivors
        .into_iter()
        .map(|survivor| Survivor {
            name: survivor.name,
            endpoint: survivor.endpoint.to_string(),
            user: arguments.credentials.user.clone(),
            password: password.clone(),
        })
        .collect();
    let report = report_within(&arguments.stores, &survivors, arguments.timeout).await?;
    if let Some(path) = arguments.json {
        let json = serde_json::to_string_pretty(&report).context("cannot serialize the report as JSON")?;
        std::fs::write(&path, json + "\n").with_context(|| format!("cannot write {}", path.display()))?;
    }
    println!("{report}");
    Ok(report.is_clean())
}

async fn sleep_or_wait_forever(duration: Option<Duration>) {
    match duration {
        Some(duration) => tokio::time::sleep(duration).await,
        None => std::future::pending().await,
    }
}

fn read_password(credentials: &Credentials) -> Result<SecretString, UsageError> {
    if let Some(path) = &credentials.password_file {
        let text = std::fs::read_to_string(path)
            .map_err(|error| UsageError(format!("--password-file {} cannot be read: {error}", path.display())))?;
        return Ok(SecretString::from(text.trim_end_matches(['\r', '\n'])));
    }
    let variable = credentials.password_env.as_deref().unwrap_or_default();
    std::env::var(variable).map(SecretString::from).map_err(|_| {
        UsageError(format!(
            "the environment variable {variable} of --password-env is not set"
        ))
    })
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    if timeout < Duration::from_secs(1) {
        return Err("must be at least 1s".to_owned());
    }
    Ok(timeout)
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let parsed: jiff::SignedDuration = text.parse().map_err(|error: jiff::Error| error.to_string())?;
    Duration::try_from(parsed).map_err(|error| error.to_string())
}
