//! Connects to a standby's source, and checks whether it can be copied and followed.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_failover::names::format_name_list;
use bloodraven_failover::standby::{self, series};
use bloodraven_mysql::{Administrator, ClientTls, MysqlOptions};
use bloodraven_ports::{Password, ServerAddress};
use bloodraven_prerequisites::Finding;
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::source::{SourceSpec, SourceState};
use bloodraven_types::{Group, SiteName};
use k8s_openapi::api::core::v1::Secret;

use super::accounts::SYSTEM_USERS;
use super::parse_address;
use super::sql::{self, Row, SYSTEM_SCHEMAS};
use crate::api::Server;

/// The source must keep its logs through a seed, and through an outage of the standby.
const MIN_RETENTION_SECONDS: u64 = 24 * 3600;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The source, and the account from its Secret.
pub(super) struct Source {
    pub(super) spec: SourceSpec,
    pub(super) options: MysqlOptions,
    address: ServerAddress,
}

impl Source {
    /// Reads the Secret. `address` is where this machine reaches the source, if not at the address in the spec.
    pub(super) async fn new(server: &Server, group: &Group, address: Option<&str>) -> anyhow::Result<Self> {
        let spec = standby::source_spec(group)
            .with_context(|| format!("{} is not a standby with a spec.source", group.key))?;
        let name = &spec.secret_name;
        let secrets: kube::Api<Secret> = kube::Api::namespaced(server.client(), &group.key.namespace);
        let secret = secrets
            .get(name)
            .await
            .with_context(|| format!("reading the Secret {name}"))?;
        // Otherwise whoever may edit the group could have any Secret sent to any host.
        let label = secret
            .metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get(CREDENTIALS_LABEL));
        ensure!(
            label == Some(&group.key.name),
            "the Secret {name} needs the label {CREDENTIALS_LABEL}={}",
            group.key.name
        );
        let value = |key: &str| {
            let bytes = secret.data.as_ref().and_then(|data| data.get(key));
            let text = bytes.and_then(|bytes| std::str::from_utf8(&bytes.0).ok());
            let text = text.with_context(|| format!("the Secret {name} has no key {key} with text"))?;
            anyhow::Ok(text.trim_end_matches(['\r', '\n']))
        };
        let tls = ClientTls::for_source(spec, |key| value(key).ok());
        ensure!(
            tls.ca_pem.is_some() || !tls.mode.verifies(),
            "the Secret {name} has no CA of the source in ca.crt; the controllers store one at their first contact, so see {}",
            bloodraven_types::plugin!(group.key, "status")
        );
        let (user, password) = (value("username")?, Password::from(value("password")?));
        let (host, port) = address.map_or_else(|| Ok((spec.host.clone(), spec.port)), parse_address)?;
        Ok(Self {
            spec: spec.clone(),
            options: MysqlOptions {
                connect_timeout: CONNECT_TIMEOUT,
                program_name: "kubectl-bloodraven".to_owned(),
                tls,
                ..MysqlOptions::new(user, password.clone(), user, password)
            },
            address: ServerAddress {
                site: SiteName::new("source"),
                host,
                port,
                group: None,
            },
        })
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Administrator> {
        let session = Administrator::connect(&self.options, &self.address, Some(&self.spec.host)).await;
        session.context(
            "cannot log in to the source; if this machine reaches it at another address, pass --source-address",
        )
    }
}

/// The findings of `doctor` about the source, if the group has one. `servers` are the global variables of its sites.
pub(crate) async fn for_doctor(
    server: &Server,
    group: &Group,
    address: Option<&str>,
    servers: &[SiteVariables],
) -> Vec<Finding> {
    if !standby::is_standby(group) {
        return Vec::new();
    }
    let mut found = Vec::from_iter(standby::status(group).and_then(|status| {
        let detail = format!("the source {}: {}: {}", status.address, status.state, status.message);
        let is_passing = [
            SourceState::Connecting,
            SourceState::NeedsSeed,
            SourceState::SourceBehind,
        ]
        .contains(&status.state);
        (status.state != SourceState::Following).then(|| {
            if is_passing {
                Finding::note(detail)
            } else {
                Finding::error(detail)
            }
        })
    }));
    let checked = async {
        let mut source = Source::new(server, group, address).await?.connect().await?;
        let mut found = check(&mut source, servers).await?;
        // `check` reports an account that may not read the others.
        let unusable = find_unusable_accounts(&mut source, servers).await.unwrap_or_default();
        found.extend(unusable.into_iter().map(|(_, problem)| Finding::warning(problem)));
        anyhow::Ok(found)
    };
    match checked.await {
        Ok(checked) => found.extend(checked),
        Err(error) => found.push(Finding::warning(format!(
            "not checked: the source's settings, tables and accounts ({error:#})"
        ))),
    }
    found
}

/// What a site must have in common with the source, or must not.
#[derive(Clone, Debug, Default)]
pub(crate) struct SiteVariables {
    server_id: String,
    lower_case_table_names: String,
    has_partial_revokes: bool,
    /// The active authentication plugins, separated by commas.
    plugins: String,
}

impl SiteVariables {
    pub(crate) const QUERY: &str = "SELECT @@server_id AS server_id, @@lower_case_table_names AS lower_case, @@partial_revokes AS partial_revokes, \
        GROUP_CONCAT(plugin_name) AS plugins FROM information_schema.plugins WHERE plugin_type = 'AUTHENTICATION' AND plugin_status = 'ACTIVE'";

    /// Takes the columns of [`Self::QUERY`].
    pub(crate) fn new(column: impl Fn(&str) -> Option<String>) -> Option<Self> {
        Some(Self {
            server_id: column("server_id")?,
            lower_case_table_names: column("lower_case")?,
            has_partial_revokes: column("partial_revokes")? == "1",
            plugins: column("plugins")?,
        })
    }

    pub(super) async fn read(site: &mut Administrator) -> anyhow::Result<Option<Self>> {
        let row = sql::row(site, Self::QUERY).await?;
        Ok(Self::new(|name| Some(row.get(name).to_owned())))
    }
}

/// The source's users whose authentication plugin a site lacks, each with that problem.
pub(super) async fn find_unusable_accounts(
    source: &mut Administrator,
    servers: &[SiteVariables],
) -> anyhow::Result<Vec<(String, String)>> {
    let accounts = sql::rows(
        source,
        &format!("SELECT DISTINCT user, plugin FROM mysql.user WHERE user NOT IN {SYSTEM_USERS} AND user <> 'root'"),
    )
    .await?;
    let is_unusable = |account: &&Row| {
        servers
            .iter()
            .any(|site| !site.plugins.split(',').any(|plugin| plugin == account.get("plugin")))
    };
    let describe = |account: &Row| {
        let (user, plugin) = (account.get("user"), account.get("plugin"));
        let problem = format!(
            "the source's user {user} has the authentication plugin {plugin}, which the group lacks, so it cannot be copied, and a \
             change to it would stop replication; give it caching_sha2_password there, or enable the plugin in the group"
        );
        (user.to_owned(), problem)
    };
    Ok(accounts.iter().filter(is_unusable).map(describe).collect())
}

/// The checks that the topology manager does not make. An error rules out a seed.
pub(super) async fn check(source: &mut Administrator, servers: &[SiteVariables]) -> anyhow::Result<Vec<Finding>> {
    let settings = "SELECT VERSION() AS version, @@gtid_mode AS gtid_mode, @@GLOBAL.binlog_format AS format, @@server_id AS server_id, \
                    @@binlog_expire_logs_seconds AS retention, @@lower_case_table_names AS lower_case, @@partial_revokes AS partial_revokes";
    let settings = sql::row(source, settings).await?;
    let privileges = sql::global_privileges(source).await?;
    let lacks = |name: &&str| !privileges.iter().any(|own| own == name);
    let mut found = check_settings(&settings, servers);
    let needed: Vec<&str> = ["REPLICATION SLAVE", "REPLICATION CLIENT"]
        .into_iter()
        .filter(lacks)
        .collect();
    if needed.is_empty() {
        let is_old = series(settings.get("version")) < Some((8, 2));
        let status = sql::rows(
            source,
            if is_old {
                "SHOW MASTER STATUS"
            } else {
                "SHOW BINARY LOG STATUS"
            },
        )
        .await?;
        let filters = status
            .iter()
            .flat_map(|row| [row.get("binlog_do_db"), row.get("binlog_ignore_db")]);
        found.extend(filters.filter(|filter| !filter.is_empty()).map(|filter| {
            Finding::error(format!(
                "the source filters its binary log ({filter}), so the group would miss changes"
            ))
            .with_fix("remove binlog-do-db and binlog-ignore-db there")
        }));
    } else {
        found.push(
            Finding::error("the source's account cannot replicate")
                .with_fix(format!("GRANT {} ON *.* to it", needed.join(", "))),
        );
    }
    if lacks(&"SELECT") {
        let detail = "not checked: the source's tables and accounts, which its account cannot read";
        found.push(Finding::warning(detail).with_fix("GRANT SELECT ON *.* to it; a dump needs that too"));
        return Ok(found);
    }
    let other_engines = format!(
        "SELECT CONCAT(table_schema, '.', table_name, ' (', engine, ')') FROM information_schema.tables \
         WHERE table_type = 'BASE TABLE' AND engine <> 'InnoDB' AND table_schema NOT IN {SYSTEM_SCHEMAS}"
    );
    let tables = sql::values(source, &other_engines).await?;
    if !tables.is_empty() {
        let detail = format!(
            "neither a clone nor a dump has a consistent copy of these tables of the source: {}",
            format_name_list(&tables)
        );
        found.push(Finding::error(detail).with_fix("run ALTER TABLE … ENGINE = InnoDB there"));
    }
    let unseen: Vec<&str> = ["SHOW VIEW", "TRIGGER", "EVENT"].into_iter().filter(lacks).collect();
    if !unseen.is_empty() {
        let unseen = unseen.join(", ");
        let detail = format!(
            "the source's account lacks {unseen}, so a dump leaves out those views, triggers or scheduled events"
        );
        found.push(Finding::warning(detail).with_fix(format!(
            "if the source has any, GRANT {unseen} ON *.* to it before the seed"
        )));
    }
    Ok(found)
}

fn check_settings(settings: &Row, servers: &[SiteVariables]) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.get("gtid_mode") != "ON" {
        let detail = format!("the source has gtid_mode={}", settings.get("gtid_mode"));
        found.push(Finding::error(detail).with_fix("enable GTIDs there, which MySQL can do online"));
    }
    if settings.get("format") != "ROW" {
        let detail = format!(
            "the source has binlog_format={}, so a statement can have another result here",
            settings.get("format")
        );
        found.push(Finding::error(detail).with_fix("set binlog_format=ROW there"));
    }
    let retention: u64 = settings.get("retention").parse().unwrap_or_default();
    if (1..MIN_RETENTION_SECONDS).contains(&retention) {
        let detail = format!(
            "the source keeps its binary logs for {retention} s, and the group needs a new seed once it is further behind"
        );
        found.push(Finding::warning(detail).with_fix("raise binlog_expire_logs_seconds there"));
    }
    let lower_case = settings.get("lower_case");
    if let Some(site) = servers.iter().find(|site| site.lower_case_table_names != lower_case) {
        let detail = format!(
            "the source has lower_case_table_names={lower_case}, and the group {}",
            site.lower_case_table_names
        );
        found.push(Finding::error(detail).with_fix("initialize the group's servers with the source's value"));
    }
    if settings.get("partial_revokes") == "1" && servers.iter().any(|site| !site.has_partial_revokes) {
        let detail =
            "the source has partial_revokes=ON and the group does not, so accounts would keep revoked privileges";
        found.push(Finding::error(detail).with_fix("set partial_revokes=ON on the group's servers"));
    }
    // The servers of the chart have `replicate_same_server_id`, which no query shows.
    if servers.iter().any(|site| site.server_id == settings.get("server_id")) {
        let detail = format!(
            "a site has the source's server_id {}, and skips its transactions unless it has replicate_same_server_id=ON",
            settings.get("server_id")
        );
        found.push(Finding::warning(detail).with_fix("give that site another server_id"));
    }
    found
}
