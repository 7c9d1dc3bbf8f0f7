//! Finds what keeps a group from copying and following a source, or makes it behave differently.

use std::collections::BTreeSet;

use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query::{self, Row};
use bloodraven_prerequisites::{Finding, Severity};
use bloodraven_reconcile::standby::{series, writers};
use bloodraven_types::inspection::query::log_status_query;
use bloodraven_types::source::accounts::SourceAccounts;
use bloodraven_types::source::provider::Provider;
use bloodraven_types::sql::grants::Grants;
use bloodraven_types::sql::{Account, system_schemas};
use bloodraven_types::text::listed;

use super::ServerFacts;
use super::values::Remedy;
use super::variables::{self, Mismatch, Rule};

/// The source must keep its logs through a seed, and through an outage of the standby.
const MIN_RETENTION_SECONDS: u64 = 24 * 3600;
const NATIVE_PASSWORD: &str = "mysql_native_password";

/// One finding. An error rules out a seed.
#[derive(Clone, Debug)]
pub(crate) struct Obstacle {
    pub(crate) finding: Finding,
    /// The name by which an error can be accepted.
    pub(crate) name: Option<String>,
    /// The value that removes it.
    pub(crate) remedy: Option<Remedy>,
    /// Whether a clone is not affected.
    pub(crate) is_for_dump: bool,
}

/// What the source's account can see.
pub(crate) struct Survey {
    pub(crate) server: ServerFacts,
    pub(crate) accounts: Option<SourceAccounts>,
    grants: Grants,
    /// The schemas of `binlog-do-db` and `binlog-ignore-db`.
    filters: Vec<String>,
    /// Amazon's setting, which is empty for its default.
    retention_hours: Option<String>,
    /// Each has a `kind` and a `name`. A user also has a `host` and a `plugin`.
    inventory: Vec<Row>,
}

impl From<Finding> for Obstacle {
    fn from(finding: Finding) -> Self {
        Self {
            finding,
            name: None,
            remedy: None,
            is_for_dump: false,
        }
    }
}

impl Obstacle {
    fn error(detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Finding::error(detail).with_fix(fix).into()
    }

    fn named(self, name: &str) -> Self {
        Self {
            name: Some(name.to_owned()),
            ..self
        }
    }

    fn with_remedy(self, remedy: Option<Remedy>) -> Self {
        Self { remedy, ..self }
    }

    fn for_dump(self) -> Self {
        Self {
            is_for_dump: true,
            ..self
        }
    }
}

impl Survey {
    pub(crate) async fn read(source: &mut Administrator) -> anyhow::Result<Self> {
        let (server, grants) = (ServerFacts::read(source).await?, query::grants(source).await?);
        let accounts = source.read_source_accounts().await?;
        let mut filters = Vec::new();
        if grants.has_global("REPLICATION CLIENT") {
            for row in query::rows(source, log_status_query(server.get("version"))).await? {
                filters.extend(["binlog_do_db", "binlog_ignore_db"].map(|column| row.text(column).to_owned()));
            }
            filters.retain(|filter| !filter.is_empty());
        }
        // Only Amazon has this table.
        let retention = "SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'";
        let retention_hours = query::values(source, retention)
            .await
            .ok()
            .and_then(|mut values| values.pop());
        let system = system_schemas();
        let mut inventory = format!(
            "SELECT 'schema' AS kind, schema_name AS name FROM information_schema.schemata WHERE schema_name NOT IN {system}; \
             SELECT 'other engine' AS kind, CONCAT(table_schema, '.', table_name, ' (', engine, ')') AS name FROM information_schema.tables \
             WHERE table_type = 'BASE TABLE' AND engine <> 'InnoDB' AND table_schema NOT IN {system}; \
             SELECT 'encrypted' AS kind, CONCAT(table_schema, '.', table_name) AS name FROM information_schema.tables \
             WHERE create_options LIKE '%ENCRYPTION=_Y%' AND table_schema NOT IN {system}; \
             SELECT 'event' AS kind, CONCAT(event_schema, '.', event_name) AS name FROM information_schema.events \
             WHERE status = 'ENABLED' AND event_schema NOT IN {system}; \
             SELECT DISTINCT 'full-text' AS kind, CONCAT(table_schema, '.', table_name) AS name FROM information_schema.statistics \
             WHERE index_type = 'FULLTEXT' AND table_schema NOT IN {system}; \
             SELECT routine_schema AS kind, CONCAT(routine_schema, '.', routine_name) AS name FROM information_schema.routines \
             WHERE routine_schema IN ('sys', 'mysql') AND definer <> 'mysql.sys@localhost'; \
             SELECT 'sys' AS kind, CONCAT('sys.', table_name) AS name FROM information_schema.tables t LEFT JOIN information_schema.views \
             USING (table_schema, table_name) WHERE table_schema = 'sys' AND table_name <> 'sys_config' AND NOT definer <=> 'mysql.sys@localhost'"
        );
        if accounts.is_some() {
            inventory.push_str("; SELECT 'user' AS kind, user AS name, host, plugin FROM mysql.user");
        }
        Ok(Self {
            inventory: query::rows(source, &inventory).await?,
            server,
            accounts,
            grants,
            filters,
            retention_hours,
        })
    }

    /// The checks that the topology manager does not make. Each obstacle is reported for the first site that has it.
    pub(crate) fn find_obstacles(&self, sites: &[ServerFacts]) -> Vec<Obstacle> {
        let mut found = [self.check_log(), self.check_privileges()].concat();
        found.extend(self.check_retention());
        found.extend(self.check_contents());
        for site in sites {
            found.extend(
                variables::compare(&self.server, site)
                    .iter()
                    .filter_map(describe_mismatch),
            );
            found.extend(self.compare_time_zones(site));
            found.extend(self.compare_abilities(site));
            found.extend(self.compare_accounts(site));
        }
        let mut seen = BTreeSet::new();
        found.retain(|obstacle| seen.insert(obstacle.finding.detail.clone()));
        found
    }

    /// Who could write after a cutover has begun. On a server of one's own, `super_read_only` stops everybody.
    pub(crate) fn describe_writers(&self) -> Option<Finding> {
        let writers = writers::describe(self.accounts.as_ref(), &[])?;
        let severity = self.provider().map_or(Severity::Note, |_| Severity::Warning);
        Some(Finding::new(severity, format!("a cutover will wait while {writers}")))
    }

    fn provider(&self) -> Option<Provider> {
        self.accounts.as_ref()?.provider
    }

    fn list(&self, kind: &str) -> Vec<&Row> {
        self.inventory.iter().filter(|row| row.text("kind") == kind).collect()
    }

    /// The first names of this kind, if there are any.
    fn names(&self, kind: &str) -> Option<String> {
        Some(listed(self.list(kind).iter().map(|row| row.text("name")))).filter(|names| !names.is_empty())
    }

    fn check_log(&self) -> Vec<Obstacle> {
        let needs = [
            (
                "log_bin",
                "ON",
                "enable the binary log there; RDS does that while automated backups are on",
            ),
            ("gtid_mode", "ON", "enable GTIDs there, which MySQL can do online"),
            (
                "binlog_format",
                "ROW",
                "set binlog_format=ROW there, or a statement can have another result here",
            ),
        ];
        let unmet = needs
            .into_iter()
            .filter(|(name, value, _)| self.server.get(name) != *value);
        let settings = unmet
            .map(|(name, _, fix)| Obstacle::error(format!("the source has {name}={}", self.server.get(name)), fix));
        let filters = self.filters.iter().map(|filter| {
            let detail = format!("the source filters its binary log ({filter}), so the group would miss changes");
            Obstacle::error(detail, "remove binlog-do-db and binlog-ignore-db there")
        });
        settings.chain(filters).collect()
    }

    /// MySQL takes 0 for unlimited, but Amazon and Azure then delete a log as soon as they can.
    fn check_retention(&self) -> Option<Obstacle> {
        let (seconds, fix) = match &self.retention_hours {
            Some(hours) => (
                hours.parse::<u64>().unwrap_or_default().saturating_mul(3600),
                "run there: CALL mysql.rds_set_configuration('binlog retention hours', 168);",
            ),
            None => {
                let seconds = self.server.get("binlog_expire_logs_seconds").parse().ok();
                let seconds = seconds.filter(|seconds| *seconds > 0 || self.provider() == Some(Provider::Microsoft))?;
                (seconds, "set binlog_expire_logs_seconds=604800 there")
            }
        };
        if seconds == 0 {
            let detail =
                "the source's retention of binary logs is zero, so it deletes them before the group has read them";
            return Some(Obstacle::error(detail, fix).named("retention"));
        }
        let detail = format!(
            "the source keeps its binary logs for {seconds} s, and the group needs a new seed once it is further behind"
        );
        (seconds < MIN_RETENTION_SECONDS).then(|| Finding::warning(detail).with_fix(fix).into())
    }

    fn check_privileges(&self) -> Vec<Obstacle> {
        let grant = |privileges: &str| format!("GRANT {privileges} ON *.* to it");
        let mut found = Vec::new();
        let mut needed = vec!["REPLICATION SLAVE", "REPLICATION CLIENT"];
        needed.retain(|name| !self.grants.has_global(name));
        if !needed.is_empty() {
            found.push(Obstacle::error(
                "the source's account cannot replicate",
                grant(&needed.join(", ")),
            ));
        }
        if !self.grants.has_everywhere("SELECT") || self.accounts.is_none() {
            let detail =
                "the source's account cannot read all tables and accounts, so they can be neither checked nor dumped";
            found.push(Obstacle::error(detail, grant("SELECT")).for_dump());
        }
        let schemas = self.list("schema");
        for (privilege, name) in [("TRIGGER", "triggers"), ("EVENT", "events")] {
            let mut hidden = schemas.iter().map(|row| row.text("name"));
            if let Some(schema) = hidden.find(|schema| !self.grants.has_on(privilege, schema)) {
                let detail = format!(
                    "the source's account lacks {privilege} on {schema}, so a dump would leave out any {name} there"
                );
                found.push(Obstacle::error(detail, grant(privilege)).named(name).for_dump());
            }
        }
        found
    }

    fn check_contents(&self) -> Vec<Obstacle> {
        let engines = self.names("other engine").map(|tables| {
            let detail =
                format!("neither a clone nor a dump has a consistent copy of these tables of the source: {tables}");
            Obstacle::error(detail, "run ALTER TABLE … ENGINE = InnoDB there")
        });
        let dormant = self
            .names("event")
            .filter(|_| self.server.get("event_scheduler") != "ON");
        let dormant = dormant.map(|events| {
            let detail = format!("the source's event scheduler is off, but the group's would run these events after the cutover: {events}");
            Obstacle::error(detail, "run ALTER EVENT … DISABLE there").named("event_scheduler")
        });
        let stopwords = self.names("full-text").map(|tables| {
            let detail = format!("a dump builds the full-text indexes of {tables} with the server's stopwords");
            let fix =
                "if a session has built one with others, build it again after the cutover, or seed with --method clone";
            Obstacle::from(Finding::note(detail).with_fix(fix)).for_dump()
        });
        // A managed service has its own routines in the schema `mysql`.
        let in_mysql = self.list("mysql").into_iter().filter(|_| self.provider().is_none());
        let misplaced = self.list("sys").into_iter().chain(in_mysql).map(|row| {
            let name = row.text("name");
            let detail = format!("a dump leaves out {name}, because it is in one of MySQL's own schemas");
            Obstacle::error(detail, "move it to another schema there")
                .named(name)
                .for_dump()
        });
        engines
            .into_iter()
            .chain(dormant)
            .chain(stopwords)
            .chain(misplaced)
            .collect()
    }

    /// Zones are equal if their offsets are. A statement in the binary log names the host's zone only as `SYSTEM`.
    fn compare_time_zones(&self, site: &ServerFacts) -> Option<Obstacle> {
        let (source, zone) = (&self.server, self.server.get("time_zone"));
        let is_system = zone == "SYSTEM";
        if is_system && source.system_offsets != site.system_offsets {
            let fixed = source
                .system_offsets
                .first()
                .filter(|first| source.system_offsets.iter().all(|offset| offset == *first));
            // POSIX counts westwards.
            let posix = fixed.map(|offset| {
                let (hours, minutes, signs) = (
                    offset.abs() / 60,
                    offset.abs() % 60,
                    if *offset < 0 { ['-', '+'] } else { ['+', '-'] },
                );
                format!("<{}{hours:02}{minutes:02}>{}{hours}:{minutes:02}", signs[0], signs[1])
            });
            let detail = format!(
                "the source uses its host's time zone, {}, and the group's hosts have another",
                source.get("system_time_zone")
            );
            let obstacle = Obstacle::error(detail, "set TZ in mysql.extraEnv to that zone, such as Europe/Paris");
            return Some(obstacle.named("time_zone").with_remedy(posix.map(Remedy::HostTimeZone)));
        }
        (source.offsets != site.offsets).then(|| {
            let detail = format!(
                "the source has time_zone={zone}, and the group {}",
                Some(site.get("time_zone"))
                    .filter(|own| !own.is_empty())
                    .unwrap_or("UTC")
            );
            let remedy = Remedy::Setting("default_time_zone".to_owned(), zone.to_owned());
            Obstacle::error(detail, SET_VALUE)
                .named("time_zone")
                .with_remedy(Some(remedy))
        })
    }

    fn compare_abilities(&self, site: &ServerFacts) -> Vec<Obstacle> {
        let mut found = Vec::new();
        if self.server.has_time_zones && !site.has_time_zones {
            let detail = "the source has named time zones and the group does not, so CONVERT_TZ() would return NULL";
            found.push(
                Obstacle::error(
                    detail,
                    "use an image with /usr/share/zoneinfo, or load the time zone tables",
                )
                .named("time_zones"),
            );
        }
        if let Some(tables) = self.names("encrypted").filter(|_| !site.has_keyring) {
            let detail = format!("the group does not encrypt its data, but the source encrypts {tables}");
            found.push(Obstacle::error(detail, "set encryption.keySecret").with_remedy(Some(Remedy::Encryption)));
        }
        // The servers of the chart have `replicate_same_server_id`, which no query shows.
        if site.get("server_id") == self.server.get("server_id") {
            let id = site.get("server_id");
            let detail = format!(
                "a site has the source's server_id {id}, and skips its transactions unless it has replicate_same_server_id=ON"
            );
            found.push(
                Finding::warning(detail)
                    .with_fix("give that site another server_id")
                    .into(),
            );
        }
        found
    }

    /// The accounts that could not log in to the site.
    fn compare_accounts(&self, site: &ServerFacts) -> Vec<Obstacle> {
        let mut found = Vec::new();
        for row in self.list("user") {
            let (name, plugin) = (Account::new(row.text("name"), row.text("host")), row.text("plugin"));
            let is_usable = |accounts: &SourceAccounts| {
                !accounts.is_providers(&name) && accounts.accounts.get(&name).is_some_and(|account| !account.is_locked)
            };
            if name.user == "root" && name.is_local() || !self.accounts.as_ref().is_some_and(is_usable) {
                continue;
            }
            if !site.plugins.contains(plugin) {
                let detail = format!(
                    "the source's account {name} has the authentication plugin {plugin}, which the group lacks, so it could not log in"
                );
                let has_option = plugin == NATIVE_PASSWORD && series(site.get("version")) < Some((9, 0));
                let remedy = has_option.then(|| Remedy::Setting(plugin.to_owned(), "ON".to_owned()));
                let obstacle = Obstacle::error(
                    detail,
                    "give it caching_sha2_password there, or enable the plugin in the group",
                );
                found.push(obstacle.named(&name.user).with_remedy(remedy).for_dump());
            }
            let has_host_name = name.host.contains(char::is_alphabetic) && !name.host.contains(':') && !name.is_local();
            let resolves = |server: &ServerFacts| server.get("skip_name_resolve") == "OFF";
            if has_host_name && (resolves(&self.server) && !resolves(site) || name.host.starts_with("cloudsqlproxy~")) {
                let detail =
                    format!("the source's account {name} has a host name, which no client of the group would match");
                found.push(
                    Obstacle::error(detail, "use RENAME USER there to give it a host such as '%'").named(&name.user),
                );
            }
        }
        found
    }
}

const SET_VALUE: &str = "give the group the source's value in mysql.settings";

fn describe_mismatch(
    &Mismatch {
        name,
        source,
        site,
        rule,
    }: &Mismatch<'_>,
) -> Option<Obstacle> {
    let detail = format!("the source has {name}={source:?}, and the group {site:?}");
    let setting = |value: &str| Some(Remedy::Setting(name.to_owned(), value.to_owned()));
    let obstacle = match (name, source) {
        // 2 needs a file system that ignores case, and compares names as 1 does.
        ("lower_case_table_names", "2") if site == "1" => return None,
        ("lower_case_table_names", _) => {
            let obstacle = Obstacle::error(
                detail,
                "install the group again with new volumes, because only a new server takes this setting",
            );
            obstacle.with_remedy(setting(if source == "0" { "0" } else { "1" }))
        }
        ("partial_revokes", "ON") => {
            let detail = format!("{detail}, so accounts would keep revoked privileges");
            Obstacle::error(detail, SET_VALUE).with_remedy(setting(source))
        }
        // The seed and the appliers turn it on when they need it.
        ("log_bin_trust_function_creators", "OFF") => return None,
        ("log_bin_trust_function_creators", _) => {
            let detail =
                format!("{detail}, so after the cutover only an administrator could create functions and triggers");
            Obstacle::from(Finding::warning(detail).with_fix(SET_VALUE)).with_remedy(setting(source))
        }
        _ if rule == Rule::WithoutOption => Obstacle::error(
            detail,
            "MySQL has no option for it; let the application set it, and accept the difference",
        )
        .named(name),
        _ => Obstacle::error(detail, SET_VALUE)
            .named(name)
            .with_remedy(setting(source)),
    };
    Some(obstacle)
}
