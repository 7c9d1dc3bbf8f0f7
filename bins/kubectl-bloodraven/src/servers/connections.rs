//! Connects to each site's server and reads its facts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_mysql::{Administrator as Session, AdministratorError, ClientTls, Host, MysqlOptions};
use bloodraven_ports::Password;
use bloodraven_prerequisites::{
    Finding, PRODUCT_QUERY, Role, Server as Facts, Table, fact_queries, unsupported_reason,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::query;
use bloodraven_types::{Group, SiteName, kubectl};
use futures::future::{OptionFuture, join_all, try_join_all};

use super::args::Access;
use super::client::{Client, Refusal, Target};
use super::passwords::{Administrator, Credentials, KnownAccounts};
use super::route::{Route, open_routes};
use crate::cluster::api::ApiServer;

/// `ER_ACCESS_DENIED_ERROR`.
pub(crate) const ACCESS_DENIED: u16 = 1045;
/// The timeout for connecting and authenticating.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two checks that a server under inspection still responds.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(10);

/// The connections to the servers, and the facts read from them.
pub(crate) struct Sites {
    /// A session with each connected site.
    pub(crate) client: Client,
    /// The facts of each server.
    pub(crate) facts: BTreeMap<SiteName, Facts>,
    /// The access-denied message for each account that was rejected with the provided password.
    pub(crate) refused: BTreeMap<(SiteName, Role), String>,
    /// Each server's clock in microseconds, adjusted to a common instant.
    pub(crate) clocks: BTreeMap<SiteName, i64>,
    /// Findings for servers that could not be inspected.
    pub(crate) unread: Vec<Finding>,
    /// The route to each site, which keeps its forwarded port open.
    routes: BTreeMap<SiteName, Route>,
    /// The administrator's login at each site.
    targets: Vec<Target>,
}

/// Connects to each site and reads its facts.
pub(crate) async fn connect_to_sites(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    login: &Administrator,
    known: &KnownAccounts,
) -> anyhow::Result<Sites> {
    let login = login.credentials_for(group, access)?;
    let routes = open_routes(server, group, access).await?;
    let route = |site: &SiteName| routes.get(site).context("a site has no route");
    let targets = (group.spec.sites.iter()).map(|site| Ok(target(site, route(&site.name)?, login)));
    let targets: Vec<Target> = targets.collect::<anyhow::Result<_>>()?;
    let (mut client, mut unread) = (Client::default(), Vec::new());
    for (site, refusal) in client.connect_all(&targets).await {
        unread.push(unreadable_site_finding(group, &site, route(&site)?, &refusal));
    }
    let mut sites = Sites {
        client,
        facts: BTreeMap::new(),
        refused: BTreeMap::new(),
        clocks: BTreeMap::new(),
        unread,
        routes,
        targets,
    };
    sites.try_accounts(group, known).await?;
    for (site, error) in sites.read_facts(group, known).await {
        let fix = format!(
            "check that the server is running ({}), that no session locks its system tables, and that your account has all privileges",
            kubectl!(group.key.namespace, "get", "pods")
        );
        let finding = Finding::error(format!("cannot inspect the server: {error:#}"));
        sites.unread.push(finding.at_site(&site).with_fix(fix));
    }
    Ok(sites)
}

fn unreadable_site_finding(group: &Group, site: &SiteName, route: &Route, refusal: &Refusal) -> Finding {
    let forwarding_failure = route.forwarding_failure().filter(|_| refusal.code.is_none());
    let fix = if refusal.code.is_some() {
        "use an administrator account that may connect from here; through a forwarded port, the client address is \
         often the pod's own. To list accounts: SELECT user, host FROM mysql.user"
            .to_owned()
    } else {
        format!(
            "unless the error names a fix, check that the server is running ({}); if this machine reaches it at another \
             address, pass --address {site}=HOST:PORT",
            kubectl!(group.key.namespace, "get", "pods")
        )
    };
    let cause = forwarding_failure.unwrap_or_else(|| refusal.to_string());
    Finding::error(format!("cannot inspect the server: {cause}"))
        .at_site(site)
        .with_fix(fix)
}

/// The connection settings for a site. The certificate is verified against the site's own host, whatever the route.
pub(crate) fn target(site: &SiteSpec, route: &Route, login: &Credentials) -> Target {
    let password = Password::from(login.password.clone());
    Target {
        address: route.address(site),
        options: route.tls.clone().map(|tls| MysqlOptions {
            connect_timeout: CONNECT_TIMEOUT,
            program_name: "kubectl-bloodraven".to_owned(),
            tls: ClientTls {
                server_name: Host::parse(&site.host).ok(),
                ..tls
            },
            ..MysqlOptions::new(&login.user, password.clone(), &login.user, password)
        }),
    }
}

impl Sites {
    /// Reads the facts of every connected server again.
    pub(crate) async fn refresh_facts(&mut self, group: &Group, known: &KnownAccounts) -> anyhow::Result<()> {
        let failure = self.read_facts(group, known).await.into_iter().next();
        failure.map_or(Ok(()), |(site, error)| Err(error.context(format!("inspecting {site}"))))
    }

    /// Returns the sites whose facts could not be read.
    async fn read_facts(&mut self, group: &Group, known: &KnownAccounts) -> Vec<(SiteName, anyhow::Error)> {
        let questions = fact_queries(&known.accounts);
        let (started, mut failures) = (Instant::now(), Vec::new());
        self.facts.clear();
        let inspections = self.client.sessions().map(async |(site, session)| {
            let target = self.targets.iter().find(|target| target.address.site == *site);
            let inspection = tokio::select! {
                inspection = inspect(session, &questions, started) => inspection,
                Some(error) = OptionFuture::from(target.map(wait_until_unreachable)) => Err(error.into()),
            };
            (site.clone(), inspection)
        });
        for (site, inspection) in join_all(inspections).await {
            match inspection {
                Ok(Inspection::Unsupported(why)) => {
                    let fix = format!(
                        "upgrade the server, or point the site at another one: {}",
                        kubectl!(group.key.namespace, "edit", "mysqlfailovergroup", group.key.name)
                    );
                    self.unread.push(Finding::error(why).at_site(&site).with_fix(fix));
                }
                Ok(Inspection::Read { facts, clock }) => {
                    self.clocks.extend(clock.map(|clock| (site.clone(), clock)));
                    self.facts.insert(site, *facts);
                }
                Err(error) => failures.push((site, error)),
            }
        }
        failures
    }

    /// Logs in to each site with each account whose password is known, as the account's users would.
    pub(crate) async fn try_accounts(&mut self, group: &Group, known: &KnownAccounts) -> anyhow::Result<()> {
        let sites = self.client.sessions().filter_map(|(name, _)| group.site(name));
        let refused = sites.map(async |site| {
            let route = self.routes.get(&site.name).context("a site has no route")?;
            anyhow::Ok(find_refused_accounts(site, route, known).await)
        });
        self.refused = try_join_all(refused).await?.into_iter().flatten().collect();
        Ok(())
    }
}

/// What a server has reported.
enum Inspection {
    /// The reason why the server cannot be a site.
    Unsupported(String),
    Read {
        facts: Box<Facts>,
        /// In microseconds, at the instant when the inspection of all servers started.
        clock: Option<i64>,
    },
}

async fn inspect(session: &mut Session, questions: &str, started: Instant) -> anyhow::Result<Inspection> {
    let mut ask = async |text: &str| session.query(text).await.map_err(Refusal::from);
    if let Some(why) = unsupported_reason(&ask(PRODUCT_QUERY).await?) {
        return Ok(Inspection::Unsupported(why));
    }
    let mut settings = query::parse_settings(&ask(&query::settings_query()).await?)?;
    settings.binlog_filters = query::parse_binlog_filters(&ask(query::binlog_filters_query(&settings)).await?)?;
    settings.undecryptable = query::parse_undecryptable(&ask(query::UNDECRYPTABLE_QUERY).await?)?;
    let facts = Box::new(Facts::read(settings, &ask(questions).await?)?);
    let clock = ask("SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS clock").await?;
    let elapsed = i64::try_from(started.elapsed().as_micros()).unwrap_or(i64::MAX);
    let clock = value(&clock, "clock").and_then(|text| Some(text.parse::<i64>().ok()?.saturating_sub(elapsed)));
    Ok(Inspection::Read { facts, clock })
}

/// Returns once the server ignores a login. A timeout for the inspection would also fail a server with many tables.
async fn wait_until_unreachable(target: &Target) -> AdministratorError {
    loop {
        tokio::time::sleep(LIVENESS_INTERVAL).await;
        match target.connect().await {
            Ok(session) => session.close().await,
            Err(AdministratorError::Refused { .. }) => {}
            Err(error @ AdministratorError::Unreachable(_)) => return error,
        }
    }
}

/// Tries one account at a time, because the server may have few connections left.
async fn find_refused_accounts(
    site: &SiteSpec,
    route: &Route,
    known: &KnownAccounts,
) -> BTreeMap<(SiteName, Role), String> {
    let mut refused = BTreeMap::new();
    for login in &known.accounts {
        let Some(password) = known.passwords.get(&login.role) else {
            continue;
        };
        let credentials = Credentials {
            user: login.user.clone(),
            password: password.clone(),
        };
        match target(site, route, &credentials).connect().await {
            Ok(session) => session.close().await,
            Err(AdministratorError::Refused {
                code: ACCESS_DENIED,
                detail,
            }) => {
                refused.insert((site.name.clone(), login.role), detail);
            }
            // Only access denied indicates a wrong password. The account's facts explain any other error.
            Err(_) => {}
        }
    }
    refused
}

/// A column of the first row of the first result set.
pub(crate) fn value(answer: &[Table], name: &str) -> Option<String> {
    answer.first()?.first()?.get(name).cloned().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection through another address still verifies the certificate against the site's own host.
    #[test]
    fn the_certificate_is_verified_against_the_site_host() {
        let login = Credentials {
            user: "root".to_owned(),
            password: "password".into(),
        };
        let group = crate::fixture::Fixture::idle().group();
        let site = &group.spec.sites[0];
        let mut route = Route::direct("127.0.0.1", 40_000);
        route.tls = Ok(ClientTls::default());
        let target = target(site, &route, &login);
        assert_eq!(
            (target.address.host.as_str(), target.address.port),
            ("127.0.0.1", 40_000)
        );
        assert_eq!(
            target.options.unwrap().tls.server_name,
            Some(Host::parse(&site.host).unwrap())
        );
    }

    /// The finding for a server that cannot be inspected suggests a command, whether the login was denied or the server
    /// did not respond.
    #[test]
    fn an_unread_server_has_a_command() {
        for (code, command) in [
            (Some(ACCESS_DENIED), "SELECT user, host FROM mysql.user"),
            (None, "--address pdx=HOST:PORT"),
        ] {
            let detail = "no".to_owned();
            let found = unreadable_site_finding(
                &crate::fixture::Fixture::idle().group(),
                &SiteName::new("pdx"),
                &Route::direct("db", 3306),
                &Refusal { code, detail },
            );
            assert!(found.fix.as_ref().is_some_and(|fix| fix.contains(command)), "{found:?}");
        }
    }
}
