//! Runs an administrator's statements on the primary, and begins again if the primary changes meanwhile.
//!
//! The statements may contain passwords, and MySQL quotes a statement in its errors. So a failure is reported only by its
//! place and the error's number and name.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bloodraven_group::{primary, standby};
use bloodraven_mysql::{Administrator as Session, AdministratorError};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::sql::quoted;
use bloodraven_types::{Group, SiteName, plugin};
use clap::Args;
use tokio::time::{sleep, timeout};

use crate::cluster::api::ApiServer;
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::servers::args::Access;
use crate::servers::connections::value;
use crate::servers::login::{NO_ACCOUNT, open_login};
use crate::servers::passwords::{self, Administrator};
use crate::servers::route::{Forwarding, check_addresses};
use crate::servers::rows::text;
use crate::values::{parse_duration, parse_group};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often one statement may be interrupted on one server before the statement counts as the cause.
const MAX_INTERRUPTIONS: usize = 3;
/// Errors that may not depend on the statement: a shutdown, a deadlock, a fence, a kill, and offline mode.
const TRANSIENT_ERRORS: [u16; 6] = [1053, 1213, 1290, 1317, 1836, 3032];
/// A wrong password, and a host without an account.
const LOGIN_ERRORS: [u16; 2] = [1045, 1130];
const IN_TRANSACTION: u16 = 1568;

/// The group, and how to reach its primary.
#[derive(Debug, Args)]
pub(crate) struct OnPrimary {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Forward a port to the primary's pod even if its address is reachable, for an account such as root@127.0.0.1.
    #[arg(long, conflicts_with = "address")]
    pub(crate) port_forward: bool,
    /// Maximum time to wait for a primary and to apply all statements.
    #[arg(long, value_parser = parse_duration, default_value = "10m")]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// One statement. Its text may contain passwords, so this type does not implement `Debug`.
pub(crate) struct Statement {
    /// What identifies it in a message, such as its file and line.
    pub(crate) place: String,
    pub(crate) text: String,
}

/// Why an attempt did not apply all statements.
pub(crate) enum Failure {
    /// Another attempt may succeed.
    Transient(String),
    /// A statement failed in a way that a failover would explain.
    Interrupted(String),
    /// Another attempt would fail in the same way.
    Final { code: u8, problem: String },
}

impl From<anyhow::Error> for Failure {
    /// Only a missing permission is certain to last.
    fn from(error: anyhow::Error) -> Self {
        let problem = format!("{error:#}");
        if matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if [401, 403].contains(&status.code)) {
            let code = exit::UNAVAILABLE;
            Self::Final { code, problem }
        } else {
            Self::Transient(problem)
        }
    }
}

/// Repeats `work` on the current primary until it returns its summary or fails for good. Returns the exit code.
pub(crate) async fn run(
    server: &ApiServer,
    options: &OnPrimary,
    work: impl AsyncFn(&mut Session, &SiteName) -> Result<String, Failure>,
) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    if let Err(error) = check_addresses(&group, &options.access) {
        return Ok(report_error(exit::USAGE, &format!("nothing was applied: {error:#}")));
    }
    // The chart's hook must not fail the installation of a standby.
    if standby::is_standby(&group) {
        eprintln!("warning: nothing was applied, because the group is a standby and gets its changes from its source");
        return Ok(exit::SUCCESS);
    }
    let login = passwords::administrator_credentials(server, &group, &options.access).await?;
    let task = Task {
        server,
        options,
        login,
        work,
        start: Instant::now(),
    };
    let Ok(code) = timeout(options.timeout, Box::pin(task.apply_with_retries())).await else {
        let problem = format!(
            "the statements were not all applied within {:?}; see: {}",
            options.timeout,
            plugin!(group.key, "explain")
        );
        return Ok(report_error(exit::UNFINISHED, &problem));
    };
    Ok(code)
}

struct Task<'a, W> {
    server: &'a ApiServer,
    options: &'a OnPrimary,
    /// Without one, the chart's root is used.
    login: Option<Administrator>,
    work: W,
    start: Instant,
}

impl<W: AsyncFn(&mut Session, &SiteName) -> Result<String, Failure>> Task<'_, W> {
    async fn apply_with_retries(&self) -> u8 {
        let (mut last_reason, mut interruptions) = (String::new(), Vec::new());
        loop {
            let reason = match self.attempt().await {
                Ok(summary) => {
                    print_progress(self.start, &summary);
                    return exit::SUCCESS;
                }
                Err(Failure::Final { code, problem }) => return report_error(code, &problem),
                Err(Failure::Transient(reason)) => reason,
                Err(Failure::Interrupted(reason)) => {
                    interruptions.push(reason.clone());
                    reason
                }
            };
            if interruptions.iter().filter(|earlier| **earlier == reason).count() >= MAX_INTERRUPTIONS {
                return report_error(exit::OPERATION_FAILED, &describe_failed_statement(&reason));
            }
            if reason != last_reason {
                print_progress(self.start, &format!("waiting: {reason}"));
                last_reason = reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn attempt(&self) -> Result<String, Failure> {
        let group = self.server.group(&self.options.group).await?;
        let site = primary::published(&group).and_then(|site| group.site(site));
        let site = site.ok_or_else(|| Failure::Transient("the group has no primary".to_owned()))?;
        tokio::select! {
            applied = self.apply_on(&group, site) => applied,
            // A server that has lost power never ends the connection.
            Err(failure) = self.watch_primary(&site.name) => Err(failure),
        }
    }

    async fn watch_primary(&self, site: &SiteName) -> Result<Infallible, Failure> {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Ok(group) = self.server.group(&self.options.group).await
                && primary::published(&group).is_some_and(|primary| primary != site)
            {
                return Err(Failure::Transient(format!("{site} is no longer the primary")));
            }
        }
    }

    async fn apply_on(&self, group: &Group, site: &SiteSpec) -> Result<String, Failure> {
        let (access, name) = (&self.options.access, &site.name);
        let refused = |problem: String| Failure::Final {
            code: exit::NOT_STARTED,
            problem,
        };
        let forwarding = if self.options.port_forward {
            Forwarding::Always
        } else {
            Forwarding::IfUnreachable
        };
        if let Some(login) = &self.login {
            (login.credentials_for(group, access)).map_err(|error| refused(error.to_string()))?;
        }
        let login = open_login(self.server, group, access, self.login.as_ref(), site, forwarding).await?;
        let (route, target) = login.ok_or_else(|| Failure::Final {
            code: exit::USAGE,
            problem: NO_ACCOUNT.to_owned(),
        })?;
        let connected = target.connect().await;
        let mut session = connected.map_err(|error| {
            let problem = format!("cannot log in to {name}: {error}");
            match (route.forwarding_failure(), error) {
                (Some(failure), _) => Failure::Transient(failure),
                (None, AdministratorError::Refused { code, .. }) if LOGIN_ERRORS.contains(&code) => refused(problem),
                (None, _) => Failure::Transient(problem),
            }
        })?;
        (self.work)(&mut session, name).await
    }
}

/// Executes the statements in order, and checks before and afterwards that the site is writable.
pub(crate) async fn apply(session: &mut Session, site: &SiteName, statements: &[Statement]) -> Result<(), Failure> {
    let failed = |problem: String| Failure::Final {
        code: exit::OPERATION_FAILED,
        problem,
    };
    require_writable(session, site).await?;
    for Statement { place, text } in statements {
        match session.query(text).await {
            Ok(_) => {}
            Err(AdministratorError::Unreachable(_)) => {
                return Err(Failure::Interrupted(format!(
                    "{place}: the connection to {site} was lost"
                )));
            }
            Err(AdministratorError::Refused { code, .. }) => {
                let is_writable = require_writable(session, site).await.is_ok();
                let problem = format!(
                    "{place}: error {code}{} on {site}",
                    read_error_name(session, code).await
                );
                return Err(if !is_writable || TRANSIENT_ERRORS.contains(&code) {
                    Failure::Interrupted(problem)
                } else {
                    failed(describe_failed_statement(&problem))
                });
            }
        }
    }
    // A fence can release an administrator's commit that no replica has acknowledged.
    require_writable(session, site).await?;
    match session.query("SET TRANSACTION READ WRITE").await {
        Ok(_) => Ok(()),
        Err(AdministratorError::Refused {
            code: IN_TRANSACTION, ..
        }) => Err(failed(
            "the last transaction was left open and is rolled back; end it with COMMIT".to_owned(),
        )),
        Err(_) => Err(lost(site)),
    }
}

fn describe_failed_statement(problem: &str) -> String {
    format!(
        "{problem}. The earlier transactions were committed. The server's message is withheld, because it may quote a password; \
         to see it, run the statement in a mysql client"
    )
}

/// The failure for a query that cannot fail for another reason.
pub(crate) fn lost(site: &SiteName) -> Failure {
    Failure::Transient(format!("the connection to {site} was lost"))
}

/// An administrator can write despite `read_only` and `offline_mode`, so the statements alone do not prove this.
pub(crate) async fn require_writable(session: &mut Session, site: &SiteName) -> Result<(), Failure> {
    let answer = session.query("SELECT @@read_only OR @@offline_mode AS is_fenced").await;
    match value(&answer.map_err(|_| lost(site))?, "is_fenced").as_deref() {
        Some("0") => Ok(()),
        Some(_) | None => Err(Failure::Transient(format!("{site} does not accept writes"))),
    }
}

/// Takes a lock that lasts as long as the session. Without it, two runs could both rotate a password, and so evict the old one.
pub(crate) async fn lock(session: &mut Session, site: &SiteName, name: &str) -> Result<(), Failure> {
    require_writable(session, site).await?;
    // The session of a client that has lost power must not keep the lock.
    let query = format!(
        "SET SESSION wait_timeout = 60; SELECT GET_LOCK({}, 10) AS is_locked",
        quoted(name)
    );
    let rows = session.query(&query).await.map_err(|_| lost(site))?.concat();
    if rows.iter().any(|row| text(row, "is_locked") == "1") {
        return Ok(());
    }
    Err(Failure::Transient(
        "another run of this command is in progress".to_owned(),
    ))
}

/// Fails while a commit would wait for a replica to connect, because a change of an account that waits blocks every login.
pub(crate) async fn require_acknowledgers(session: &mut Session, site: &SiteName) -> Result<(), Failure> {
    let query = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_%'; SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_%_count'";
    let rows = session.query(query).await.map_err(|_| lost(site))?.concat();
    // The plugins before 8.0.26 say "master" and "slave".
    let find = |endings: [&str; 2]| {
        let row = (rows.iter()).find(|row| {
            endings
                .iter()
                .any(|ending| text(row, "variable_name").ends_with(ending))
        });
        row.map(|row| text(row, "value")).unwrap_or_default()
    };
    let number = |endings| find(endings).parse::<u64>().unwrap_or_default();
    if find(["source_status", "master_status"]) == "ON"
        && number(["source_clients", "master_clients"]) < number(["replica_count", "slave_count"])
    {
        let reason =
            "too few replicas are connected, and a change of an account that waits for them would block every login";
        return Err(Failure::Transient(reason.to_owned()));
    }
    Ok(())
}

/// The error's symbol in parentheses, or nothing without the Performance Schema.
async fn read_error_name(session: &mut Session, code: u16) -> String {
    let query = format!(
        "SELECT error_name FROM performance_schema.events_errors_summary_global_by_error WHERE error_number = {code}"
    );
    let name = value(&session.query(&query).await.unwrap_or_default(), "error_name");
    name.map(|name| format!(" ({name})")).unwrap_or_default()
}
