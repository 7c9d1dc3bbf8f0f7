//! Connects to each site's server and reads its facts.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, anyhow, bail};
use bloodraven_prerequisites::wire::{Encryption, Target};
use bloodraven_prerequisites::{Finding, PRODUCT, Role, Server as Facts, Table, questions, unsupported_reason};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName};
use secrecy::ExposeSecret as _;

use super::args::{Access, SslMode};
use super::client::{Client, Refusal};
use super::passwords::{Credentials, Known};

/// `ER_ACCESS_DENIED_ERROR`.
const DENIED: u16 = 1045;
/// The name of the session that tests the accounts' passwords.
const TEST_SESSION: &str = "(trial)";
/// The local port suggested for forwarding the first site. Each further site gets the next port.
const FIRST_FORWARDED_PORT: u16 = 3307;

/// The connections to the servers, and the facts read from them.
#[derive(Debug)]
pub(crate) struct Sites {
    /// The client, with a session for each connected site, named after the site.
    pub(crate) client: Client,
    /// The facts of each server.
    pub(crate) facts: BTreeMap<SiteName, Facts>,
    /// The access-denied message for each account that was rejected with the provided password.
    pub(crate) refused: BTreeMap<(SiteName, Role), String>,
    /// Each server's clock in microseconds, adjusted to a common instant.
    pub(crate) clocks: BTreeMap<SiteName, i64>,
    /// Findings for servers that could not be inspected.
    pub(crate) unread: Vec<Finding>,
    /// The sites that are connected.
    reached: Vec<SiteName>,
}

/// Connects to each site and reads its facts.
pub(crate) async fn reach(group: &Group, access: &Access, login: &Credentials, known: &Known) -> anyhow::Result<Sites> {
    for (named, _) in &access.address {
        if group.site(&SiteName::new(named)).is_none() {
            let names: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
            bail!(
                "--address: {named:?} is not a site of {}; its sites are {}",
                group.key,
                names.join(", ")
            );
        }
    }
    for (index, (site, address)) in access.address.iter().enumerate() {
        let mut before = access.address.iter().take(index);
        if let Some((other, _)) = before.find(|(other, same)| same == address && other != site) {
            bail!(
                "--address gives {other} and {site} the same server, {address}; forward a separate port for each site"
            );
        }
    }
    let mut sites = Sites {
        client: Client::start().await?,
        facts: BTreeMap::new(),
        refused: BTreeMap::new(),
        clocks: BTreeMap::new(),
        unread: Vec::new(),
        reached: Vec::new(),
    };
    for (site, port) in group.spec.sites.iter().zip(FIRST_FORWARDED_PORT..) {
        match sites
            .client
            .connect(site.name.as_str(), target(site, access, login)?)
            .await?
        {
            Ok(()) => sites.reached.push(site.name.clone()),
            Err(refusal) => sites.unread.push(unread((&site.name, port), access, &refusal)),
        }
    }
    sites.try_accounts(group, access, known).await?;
    sites.read(group, known).await?;
    Ok(sites)
}

fn unread((site, port): (&SiteName, u16), access: &Access, refusal: &Refusal) -> Finding {
    let mend = match (refusal.code, access.ssl_mode) {
        (Some(_), _) => {
            "use an administrator account that may connect from here; through a forwarded port, the client address is \
             often the pod's own. To list accounts: SELECT user, host FROM mysql.user"
                .to_owned()
        }
        (None, SslMode::Disabled) => port_forward_hint(site, port),
        (None, SslMode::Required | SslMode::VerifyIdentity) => {
            format!(
                "{}; --ssl-mode disabled is needed for a server without TLS",
                port_forward_hint(site, port)
            )
        }
    };
    Finding::error(format!("cannot inspect the server: {refusal}"))
        .at(site)
        .with_fix(mend)
}

fn port_forward_hint(site: &SiteName, port: u16) -> String {
    format!(
        "check that the server is running (kubectl get pods); if it is not reachable from this machine: kubectl \
         port-forward POD {port}:3306, and --address {site}=127.0.0.1:{port}"
    )
}

fn target(site: &SiteSpec, access: &Access, login: &Credentials) -> anyhow::Result<Target> {
    let named = access
        .address
        .iter()
        .rev()
        .find(|(name, _)| *name == site.name.as_str());
    let (host, port) = match named {
        None => (site.host.clone(), site.port),
        Some((_, address)) => {
            let wrong = || {
                format!(
                    "--address {}={address}: expected HOST:PORT, such as 127.0.0.1:3307",
                    site.name
                )
            };
            let (host, port) = address.rsplit_once(':').with_context(wrong)?;
            (host.to_owned(), port.parse().with_context(wrong)?)
        }
    };
    Ok(Target {
        host,
        port,
        certificate_host: site.host.clone(),
        encryption: match (access.ssl_mode, &access.ssl_ca) {
            (SslMode::Disabled, _) => Encryption::Disabled,
            (SslMode::VerifyIdentity, Some(file)) => Encryption::VerifyIdentity(file.clone()),
            (SslMode::Required | SslMode::VerifyIdentity, _) => Encryption::Required,
        },
        user: login.user.clone(),
        password: login.password.expose_secret().to_owned(),
    })
}

impl Sites {
    /// Reads the facts of every connected server again.
    pub(crate) async fn read(&mut self, group: &Group, known: &Known) -> anyhow::Result<()> {
        let users: Vec<&str> = known.logins.iter().map(|login| login.user.as_str()).collect();
        let questions = questions(&users);
        let started = Instant::now();
        self.facts.clear();
        for site in &self.reached {
            let mut ask = async |text: &str| match self.client.ask(site.as_str(), text).await {
                Ok(answer) => answer.map_err(|refusal| anyhow!("inspecting {site}: {refusal}")),
                Err(error) => Err(error),
            };
            if let Some(why) = unsupported_reason(&ask(PRODUCT).await?) {
                let mend = format!(
                    "upgrade the server, or point the site at another one: kubectl edit mysqlfailovergroup {}",
                    group.key.name
                );
                self.unread.push(Finding::error(why).at(site).with_fix(mend));
                continue;
            }
            let answers = ask(&questions).await?;
            let facts = Facts::read(&answers).with_context(|| format!("inspecting {site}"))?;
            let clock = ask("SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS clock").await?;
            let elapsed = i64::try_from(started.elapsed().as_micros()).unwrap_or(i64::MAX);
            if let Some(text_value) = value(&clock, "clock").and_then(|text_value| text_value.parse::<i64>().ok()) {
                self.clocks.insert(site.clone(), text_value.saturating_sub(elapsed));
            }
            self.facts.insert(site.clone(), facts);
        }
        Ok(())
    }

    /// Logs in to each site with each account whose password is known, as the account's users would.
    pub(crate) async fn try_accounts(&mut self, group: &Group, access: &Access, known: &Known) -> anyhow::Result<()> {
        self.refused.clear();
        let sites = group.spec.sites.iter().filter(|site| self.reached.contains(&site.name));
        for site in sites {
            for login in &known.logins {
                let Some(password) = known.passwords.get(&login.role) else {
                    continue;
                };
                let credentials = Credentials {
                    user: login.user.clone(),
                    password: password.clone(),
                };
                let tried = self
                    .client
                    .connect(TEST_SESSION, target(site, access, &credentials)?)
                    .await?;
                // Only access denied indicates a wrong password. The account's facts explain any other error.
                if let Err(refusal) = tried
                    && refusal.code == Some(DENIED)
                {
                    self.refused.insert((site.name.clone(), login.role), refusal.detail);
                }
            }
        }
        self.client.close(TEST_SESSION).await
    }
}

/// A column of the first row of the first result set.
pub(crate) fn value(answer: &[Table], name: &str) -> Option<String> {
    answer.first()?.first()?.get(name).cloned().flatten()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Arguments, Verb};

    /// The finding for a server that cannot be inspected suggests a command, whether the login was denied or the server
    /// did not respond.
    #[test]
    fn an_unread_server_has_a_command() {
        for (code, mode, command) in [
            (Some(DENIED), "required", "SELECT user, host FROM mysql.user"),
            (
                None,
                "required",
                "kubectl port-forward POD 3308:3306, and --address pdx=127.0.0.1:3308; --ssl-mode disabled",
            ),
            (None, "disabled", "kubectl port-forward"),
        ] {
            let words = ["kubectl-bloodraven", "doctor", "orders", "--ssl-mode", mode];
            let Verb::Doctor(options) = Arguments::parse_from(words).verb else {
                panic!("another verb")
            };
            let detail = "no".to_owned();
            let found = unread(
                (&SiteName::new("pdx"), 3308),
                &options.access,
                &Refusal { code, detail },
            );
            assert!(
                found.mend.as_ref().is_some_and(|mend| mend.contains(command)),
                "{found:?}"
            );
        }
    }
}
