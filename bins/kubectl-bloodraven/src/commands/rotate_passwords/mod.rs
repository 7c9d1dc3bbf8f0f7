//! `rotate-passwords`: replaces the passwords of the controllers' and the replication account, without a denied login.
//!
//! ```text
//! save the new passwords ─► set them, and retain the old ones ─► log in to every site ─► Helm's history ─► the Secret
//!     ─► grace period ─► each replica's channel ─► discard the old ones ─► delete the saved passwords
//! ```
//!
//! At every point the group's Secret has passwords that all sites accept. Each step can be repeated, so an attempt that a failover
//! or Ctrl-C interrupts is continued by starting from the first.

mod channel;
mod helm;
mod secret;

use std::time::{Duration, Instant};

use bloodraven_group::standby;
use bloodraven_mysql::{Administrator as Session, AdministratorError};
use bloodraven_types::sql::{Account, quoted};
use bloodraven_types::{Group, SiteName, SiteSpec, plugin};
use clap::Args;
use secrecy::ExposeSecret as _;
use tokio::time::sleep;

use self::secret::AccountsSecret;
use crate::cluster::api::ApiServer;
use crate::operations::on_primary::{self, Failure, OnPrimary, Statement, apply, lost, require_writable};
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::output::render::formatting::duration_text;
use crate::servers::client::KEEPALIVE_INTERVAL;
use crate::servers::connections::{ACCESS_DENIED, target};
use crate::servers::passwords::Credentials;
use crate::servers::route::{Forwarding, Route, open_route};
use crate::servers::rows::text;
use crate::values::parse_duration;

/// The controllers read the Secret again within 5 s of a denied login.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The archiver mounts the Secret, and the kubelet updates a mount within 90 s.
const GRACE_PERIOD_WITH_BACKUPS: Duration = Duration::from_secs(120);

/// `rotate-passwords`.
#[derive(Debug, Args)]
pub(crate) struct RotatePasswords {
    /// How long the old passwords work after the Secret has changed. Default: 10s, or 2m with backups.
    #[arg(long, value_parser = parse_duration)]
    pub(crate) grace_period: Option<Duration>,
    #[command(flatten)]
    pub(crate) primary: OnPrimary,
}

/// Rotates both passwords and returns the exit code.
pub(crate) async fn run(server: &ApiServer, options: &RotatePasswords) -> anyhow::Result<u8> {
    let group = server.group(&options.primary.group).await?;
    if standby::is_standby(&group) {
        let problem = "nothing was changed, because a standby accepts no writes; rotate its passwords after a cutover";
        return Ok(report_error(exit::NOT_STARTED, problem));
    }
    let secret = match AccountsSecret::open(server, &group).await? {
        Ok(secret) => secret,
        Err(problem) => {
            return Ok(report_error(
                exit::NOT_STARTED,
                &format!("nothing was changed: {problem}"),
            ));
        }
    };
    let rotation = Rotation {
        server,
        options,
        secret,
        start: Instant::now(),
    };
    let code = on_primary::run(server, &options.primary, async |session, site| {
        Box::pin(rotation.attempt(session, site)).await
    })
    .await?;
    if code != exit::SUCCESS && rotation.secret.read_pending().await?.is_some() {
        let command = plugin!(group.key, "rotate-passwords");
        eprintln!("The group keeps working. To complete the rotation, run the command again: {command}");
    }
    Ok(code)
}

struct Rotation<'a> {
    server: &'a ApiServer,
    options: &'a RotatePasswords,
    secret: AccountsSecret<'a>,
    start: Instant,
}

impl Rotation<'_> {
    async fn attempt(&self, session: &mut Session, primary: &SiteName) -> Result<String, Failure> {
        on_primary::lock(session, primary, "bloodraven.rotate-passwords").await?;
        let group = self.server.group(&self.options.primary.group).await?;
        let sites = self.open_routes(&group).await?;
        let current = self.secret.read().await?;
        let new = match self.secret.read_pending().await? {
            Some(new) => new,
            None => {
                // A site that misses the change would lock the controllers out when it returns.
                for login in current.both() {
                    require_login(&sites, login, refuse_denied).await?;
                }
                self.secret.create_pending().await?
            }
        };

        let on_primary = Vec::from_iter(sites.iter().filter(|(site, _)| site.name == *primary));
        for login in new.both() {
            // A repeated RETAIN CURRENT PASSWORD would evict the password that is in use.
            if find_denying_site(on_primary.iter().copied(), login).await?.is_some() {
                let password = quoted(login.password.expose_secret());
                let clause = format!("IDENTIFIED BY {password} RETAIN CURRENT PASSWORD");
                alter(session, primary, login, &clause).await?;
                self.report(&format!("{} has a new password beside the old one", login.user));
            }
        }
        for login in new.both() {
            require_login(&sites, login, wait_for_replication).await?;
        }

        if self.secret.replace(&new).await? {
            self.report(&format!("Secret {} has the new passwords", self.secret.name()));
        }
        self.wait_for_readers(session, primary, &group).await?;
        for (site, route) in sites.iter().filter(|(site, _)| site.name != *primary) {
            if channel::set_password(self.server, &group, site, route, &new).await? {
                self.report(&format!("{} replicates with the new password", site.name));
            }
        }

        if self.secret.replace(&new).await? {
            let reason = format!("something has put other passwords into Secret {}", self.secret.name());
            return Err(Failure::Transient(reason));
        }
        for login in new.both() {
            alter(session, primary, login, "DISCARD OLD PASSWORD").await?;
        }
        self.secret.delete_pending().await?;
        let users = new.both().map(|login| login.user.as_str());
        Ok(format!("the old passwords of {} no longer work", users.join(" and ")))
    }

    async fn open_routes<'a>(&self, group: &'a Group) -> anyhow::Result<Vec<(&'a SiteSpec, Route)>> {
        let (access, mut routes) = (&self.options.primary.access, Vec::new());
        for site in &group.spec.sites {
            if !group.spec.retired_sites.contains(&site.name) {
                let route = open_route(self.server, group, access, site, Forwarding::IfUnreachable).await?;
                routes.push((site, route));
            }
        }
        Ok(routes)
    }

    async fn wait_for_readers(&self, session: &mut Session, primary: &SiteName, group: &Group) -> Result<(), Failure> {
        let default = if group.status.backup.is_some() {
            GRACE_PERIOD_WITH_BACKUPS
        } else {
            GRACE_PERIOD
        };
        let mut remaining = self.options.grace_period.unwrap_or(default);
        while !remaining.is_zero() {
            self.report(&format!(
                "the old passwords work for another {}",
                duration_text(remaining)
            ));
            let pause = remaining.min(KEEPALIVE_INTERVAL);
            sleep(pause).await;
            remaining -= pause;
            require_writable(session, primary).await?;
        }
        Ok(())
    }

    fn report(&self, line: &str) {
        print_progress(self.start, line);
    }
}

/// Alters every account of this user name in one statement. A standby that follows the group lacks them, and must not stop.
async fn alter(session: &mut Session, primary: &SiteName, login: &Credentials, clause: &str) -> Result<(), Failure> {
    let hosts = format!("SELECT host FROM mysql.user WHERE user = {}", quoted(&login.user));
    let hosts = session.query(&hosts).await.map_err(|error| match error {
        AdministratorError::Refused { .. } => Failure::Final {
            code: exit::NOT_STARTED,
            problem: format!("cannot list the accounts: {error}"),
        },
        AdministratorError::Unreachable(_) => lost(primary),
    })?;
    let accounts = hosts.concat().into_iter();
    let accounts =
        Vec::from_iter(accounts.map(|row| format!("{} {clause}", Account::new(&login.user, text(&row, "host")))));
    on_primary::require_acknowledgers(session, primary).await?;
    let statement = Statement {
        place: format!("ALTER USER {}", login.user),
        text: format!("ALTER USER IF EXISTS {}", accounts.join(", ")),
    };
    apply(session, primary, &[statement]).await
}

async fn require_login(
    sites: &[(&SiteSpec, Route)],
    login: &Credentials,
    on_denial: fn(&SiteName, &str) -> Failure,
) -> Result<(), Failure> {
    let site = find_denying_site(sites, login).await?;
    site.map_or(Ok(()), |site| Err(on_denial(site, &login.user)))
}

async fn find_denying_site<'a>(
    sites: impl IntoIterator<Item = &'a (&'a SiteSpec, Route)>,
    login: &Credentials,
) -> Result<Option<&'a SiteName>, Failure> {
    for (site, route) in sites {
        match target(site, route, login).connect().await {
            Ok(session) => session.close().await,
            Err(AdministratorError::Refused {
                code: ACCESS_DENIED, ..
            }) => return Ok(Some(&site.name)),
            Err(error) => {
                let cause = route.forwarding_failure().unwrap_or_else(|| error.to_string());
                let reason = format!(
                    "every site must get the passwords, but {} cannot be used: {cause}",
                    site.name
                );
                return Err(Failure::Transient(reason));
            }
        }
    }
    Ok(None)
}

fn refuse_denied(site: &SiteName, user: &str) -> Failure {
    Failure::Final {
        code: exit::NOT_STARTED,
        problem: format!(
            "nothing was changed, because {site} denies {user} its current password; correct the group's Secret, or run this command \
             on a machine from which that account may log in"
        ),
    }
}

fn wait_for_replication(site: &SiteName, user: &str) -> Failure {
    Failure::Transient(format!("{site} has not applied the new password of {user} yet"))
}
