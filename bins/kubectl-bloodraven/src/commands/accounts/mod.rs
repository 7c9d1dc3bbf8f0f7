//! `accounts`: gives the primary the databases, accounts and passwords that a file and its Secrets declare.
//!
//! ```text
//! file ─► declaration ─► secrets ─┐
//!                primary ─► server ┴─► plan ─► statements
//! ```

mod declaration;
mod plan;
mod secrets;
mod server;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use bloodraven_mysql::{Administrator as Session, AdministratorError};
use bloodraven_types::SiteName;
use clap::Args;
use futures::StreamExt as _;
use tokio::signal::unix::{SignalKind, signal};

use self::declaration::Declaration;
use self::server::ServerState;
use crate::cluster::api::ApiServer;
use crate::operations::on_primary::{self, Failure, OnPrimary, apply, lost};
use crate::output::exit::{self, report_error};

/// How late an old password may be discarded.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// `accounts`.
#[derive(Debug, Args)]
pub(crate) struct DeclaredAccounts {
    /// A YAML file with databases, users and passwordGracePeriod, as under accounts in the values of the mysql-group chart.
    #[arg(long, value_name = "PATH")]
    pub(crate) file: PathBuf,
    /// Only set changed passwords, and discard old ones whose grace period has ended.
    #[arg(long)]
    pub(crate) passwords_only: bool,
    /// Keep running: apply the passwords as soon as one of their Secrets changes, and every minute.
    #[arg(long, requires = "passwords_only", conflicts_with = "dry_run")]
    pub(crate) watch: bool,
    /// Print the changes without making them.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) primary: OnPrimary,
}

/// Applies the differences and returns the exit code.
pub(crate) async fn run(server: &ApiServer, options: &DeclaredAccounts) -> anyhow::Result<u8> {
    let text = std::fs::read_to_string(&options.file).map_err(anyhow::Error::from);
    let declaration = match text
        .and_then(|text| declaration::parse(&text))
        .context(options.file.display().to_string())
    {
        Ok(declaration) => declaration,
        Err(error) => return Ok(report_error(exit::USAGE, &format!("nothing was changed: {error:#}"))),
    };
    if !options.watch {
        return apply_once(server, options, &declaration).await;
    }
    // A server must know a password before a pod that has read it logs in, so a timer alone would be too slow.
    let mut changes = secrets::watch(server, declaration.users.iter().flat_map(BTreeMap::values));
    // The first process of a container ignores a signal for which it has no handler.
    let mut terminated = signal(SignalKind::terminate())?;
    loop {
        // Only the next pass can repair a failure, and it reports its own.
        if let Err(error) = apply_once(server, options, &declaration).await {
            eprintln!("error: {error:#}");
        }
        tokio::select! {
            _ = tokio::time::timeout(RECHECK_INTERVAL, changes.next()) => {}
            _ = terminated.recv() => return Ok(exit::SUCCESS),
        }
    }
}

async fn apply_once(server: &ApiServer, options: &DeclaredAccounts, declaration: &Declaration) -> anyhow::Result<u8> {
    let (passwords, problems) = secrets::read(server, declaration.users.as_ref().unwrap_or(&BTreeMap::new())).await?;
    // One missing Secret must not keep the other accounts' passwords from being rotated.
    if !problems.is_empty() && !options.passwords_only {
        return Ok(report_error(
            exit::NOT_STARTED,
            &format!("nothing was changed: {}", problems.join("\n")),
        ));
    }
    let code = on_primary::run(server, &options.primary, async |session, site| {
        let state = lock_and_read(session, site).await?;
        let statements = if options.passwords_only {
            plan::plan_passwords(declaration, &passwords, &state)
        } else {
            plan::plan_all(declaration, &passwords, &state).map_err(refuse)?
        };
        if statements.is_empty() {
            return Ok(format!("the accounts on {site} are up to date"));
        }
        if !options.dry_run {
            on_primary::require_acknowledgers(session, site).await?;
        }
        for statement in &statements {
            println!("{}", statement.place);
        }
        if options.dry_run {
            return Ok(format!(
                "{} changes are needed on {site}; none was made",
                statements.len()
            ));
        }
        apply(session, site, &statements).await?;
        Ok(format!("made {} changes on {site}", statements.len()))
    })
    .await?;
    if problems.is_empty() {
        return Ok(code);
    }
    Ok(report_error(code.max(exit::NOT_STARTED), &problems.join("\n")))
}

async fn lock_and_read(session: &mut Session, site: &SiteName) -> Result<ServerState, Failure> {
    on_primary::lock(session, site, "bloodraven.accounts").await?;
    ServerState::read(session).await.map_err(|error| match error {
        AdministratorError::Refused { .. } => refuse(anyhow::Error::from(error).context("reading the accounts")),
        AdministratorError::Unreachable(_) => lost(site),
    })
}

fn refuse(error: impl Into<anyhow::Error>) -> Failure {
    Failure::Final {
        code: exit::NOT_STARTED,
        problem: format!("nothing was changed: {:#}", error.into()),
    }
}
