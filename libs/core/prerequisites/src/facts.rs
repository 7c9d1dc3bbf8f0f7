//! The facts of one server: the queries that collect them in one round trip, and the parsed result.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_gtid::{GtidSet, ParseGtidError};
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::inspection::query::VARIABLES;
use bloodraven_types::names::GROUP_MARK_ATTRIBUTE;
pub use bloodraven_types::sql::result::{Row, Table};
use bloodraven_types::sql::{KILL_ROLE, quoted, system_schemas};

use crate::role::{AccountSpec, Role};

/// The facts of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Server {
    /// The snapshot that the controllers read too.
    pub settings: ServerSettings,
    /// The variables that `SET PERSIST` has stored for the next start.
    pub persisted: BTreeMap<String, String>,
    /// The source of each variable's value: `COMPILED`, `DYNAMIC`, `GLOBAL`, ….
    pub origins: BTreeMap<String, String>,
    /// The plugins that are active.
    pub plugins: BTreeSet<String>,
    /// The accounts with the queried user names or a group mark.
    pub accounts: Vec<Account>,
    /// The privileges that the server supports, in uppercase.
    pub privileges: BTreeSet<String>,
    /// The `server_uuid` of each connected replica.
    pub replicas: Vec<String>,
    /// `gtid_executed`.
    pub executed: GtidSet,
    /// `gtid_purged`: executed transactions that are no longer in the binary logs.
    pub purged: GtidSet,
    /// Whether a sidecar holds its lock.
    pub has_sidecar: bool,
    /// The sidecar's client host, as the server sees it.
    pub sidecar_from: Option<String>,
    /// Whether the sidecar has found the shutdown library in the server.
    pub has_shutdown_library: bool,
    /// The guard's event.
    pub guard: Option<Guard>,
    /// Whether the guard is currently running.
    pub guard_watches: bool,
    /// Whether the server has application tables.
    pub has_data: bool,
    /// The expiry of the server's TLS certificate as the server reports it. `None` without TLS.
    pub certificate_end: Option<String>,
    /// The list of application events that would run if the event scheduler were on.
    pub enabled_events: Option<String>,
    /// The list of other accounts than `root` and Bloodraven's that can log in over the network, and that `read_only` and
    /// `offline_mode` do not stop.
    pub privileged_accounts: Option<String>,
    /// The list of the accounts of the controllers, the replicas, the proxy and `verify` that can log in over the network without TLS.
    pub unencrypted_accounts: Option<String>,
    /// The list of grants on a database whose name, as a pattern, also matches others.
    pub wildcard_grants: Option<String>,
    /// The groups whose mark is on any of the server's accounts.
    pub group_marks: BTreeSet<String>,
    /// Whether a tablespace is encrypted.
    pub has_encrypted_tables: bool,
    /// The tablespaces, and the tables of other engines, that are not encrypted. Read only if another one is.
    pub unencrypted: Vec<String>,
}

/// An account and its privileges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The user name.
    pub user: String,
    /// The host pattern from which it may connect.
    pub host: String,
    /// The authentication plugin.
    pub plugin: String,
    /// Whether it is locked.
    pub locked: bool,
    /// Whether its password has expired.
    pub expired: bool,
    /// Whether its password has a limited lifetime.
    pub expires: bool,
    /// Whether it requires a client certificate.
    pub needs_certificate: bool,
    /// Whether it has a group mark.
    pub is_marked: bool,
    /// Whether it may activate the role for killing the sessions of administrators.
    pub has_kill_role: bool,
    /// Whether its sessions begin with an active role.
    pub has_default_role: bool,
    /// Whether it has a secondary password.
    pub has_second_password: bool,
    /// Its privileges by schema; `*` for global privileges.
    pub granted: BTreeMap<String, BTreeSet<String>>,
}

impl Account {
    /// Whether the privilege is granted on this schema, or globally.
    pub(crate) fn has_privilege(&self, schema: &str, privilege: &str) -> bool {
        ["*", schema]
            .iter()
            .any(|place| self.granted.get(*place).is_some_and(|all| all.contains(privilege)))
    }
}

/// The guard's event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    /// Whether the event is enabled.
    pub enabled: bool,
    /// Its body.
    pub body: String,
}

/// Why the result sets of [`fact_queries`] could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum FactsError {
    /// The server returned this number of result sets, which is not one for each query.
    #[error("expected 11 result sets, got {0}")]
    ResultSetCount(usize),
    /// The query for the server's state returned no row.
    #[error("the state query returned no row")]
    MissingState,
    /// A GTID set is malformed.
    #[error("cannot parse the {name} GTID set")]
    InvalidGtidSet {
        /// The set: `executed` or `purged`.
        name: &'static str,
        /// The parser's error.
        source: ParseGtidError,
    },
}

/// The queries that collect the facts beyond a server's settings, as one multi-statement text.
pub fn fact_queries(accounts: &[AccountSpec]) -> String {
    let users: Vec<&str> = accounts.iter().map(|login| login.user.as_str()).collect();
    let names = users.iter().map(|user| quoted(user)).collect::<Vec<_>>().join(", ");
    // A sidecar's connection stays on its host.
    let remote = accounts
        .iter()
        .filter(|login| login.role != Role::Sidecar)
        .map(|login| login.user.as_str());
    let remote = remote
        .chain(["bloodraven_proxy", "bloodraven_verify"])
        .map(quoted)
        .collect::<Vec<_>>()
        .join(", ");
    // A grantee is written as `'user'@'host'`.
    let grantees: Vec<String> = users
        .iter()
        .map(|user| format!("grantee LIKE {}", quoted(&format!("'{}'@%", escape_like(user)))))
        .collect();
    let grantees = grantees.join(" OR ");
    let system = system_schemas();
    [
        "SELECT variable_name AS name, variable_value AS value FROM performance_schema.persisted_variables".to_owned(),
        "SELECT variable_name AS name, variable_source AS value FROM performance_schema.variables_info".to_owned(),
        "SELECT plugin_name AS name FROM information_schema.plugins WHERE plugin_status = 'ACTIVE'".to_owned(),
        format!(
            "SELECT user AS user, host AS host, plugin AS plugin, account_locked AS locked, password_expired AS expired, \
             COALESCE(password_lifetime, @@GLOBAL.default_password_lifetime) AS lifetime, ssl_type AS ssl_type, \
             EXISTS (SELECT 1 FROM mysql.role_edges WHERE from_user = '{KILL_ROLE}' AND to_user = user AND to_host = host) AS kill_role, \
             (user, host) IN (SELECT user, host FROM mysql.default_roles) AS default_role, \
             JSON_CONTAINS_PATH(user_attributes, 'one', '$.additional_password') AS second_password, \
             user_attributes->>'$.metadata.{GROUP_MARK_ATTRIBUTE}' AS mark \
             FROM mysql.user HAVING user IN ({names}) OR mark IS NOT NULL ORDER BY user, host"
        ),
        format!(
            "SELECT grantee AS grantee, '*' AS place, privilege_type AS privilege FROM information_schema.user_privileges WHERE {grantees} \
             UNION ALL SELECT grantee, table_schema, privilege_type FROM information_schema.schema_privileges WHERE {grantees}"
        ),
        "SHOW PRIVILEGES".to_owned(),
        "SHOW REPLICAS".to_owned(),
        format!("SELECT @@GLOBAL.gtid_executed AS executed, IS_USED_LOCK('bloodraven.lease') IS NOT NULL AS sidecar, \
         (SELECT host FROM information_schema.processlist WHERE id = IS_USED_LOCK('bloodraven.lease')) AS sidecar_from, \
         IS_USED_LOCK('bloodraven.shutdown_library') IS NOT NULL AS shutdown_library, \
         IS_USED_LOCK('bloodraven.guard') IS NOT NULL AS watches, EXISTS (SELECT 1 FROM information_schema.tables \
         WHERE table_type = 'BASE TABLE' AND table_schema NOT IN {system}) \
         AS has_data, (SELECT GROUP_CONCAT(event_schema, '.', event_name ORDER BY event_schema, event_name SEPARATOR ', ') \
         FROM information_schema.events WHERE status = 'ENABLED' AND event_schema <> 'bloodraven') AS events, \
         (SELECT GROUP_CONCAT(user, '@', host ORDER BY user, host SEPARATOR ', ') FROM mysql.user WHERE account_locked = 'N' \
         AND user NOT IN ('root', {names}) AND host NOT IN ('localhost', '127.0.0.1', '::1') AND (super_priv = 'Y' \
         OR (user, host) IN (WITH RECURSIVE holders AS (SELECT user, host FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN' \
         UNION SELECT to_user, to_host FROM mysql.role_edges JOIN holders ON (user, host) = (from_user, from_host)) \
         SELECT user, host FROM holders))) AS privileged, \
         (SELECT GROUP_CONCAT(QUOTE(user), '@', QUOTE(host) ORDER BY user, host SEPARATOR ', ') FROM mysql.user WHERE user IN ({remote}) \
         AND ssl_type = '' AND host NOT IN ('localhost', '127.0.0.1', '::1') AND NOT @@GLOBAL.require_secure_transport) AS unencrypted, \
         (SELECT GROUP_CONCAT(user, '@', host, ' on ', db ORDER BY user, host, db SEPARATOR ', ') FROM mysql.db WHERE INSTR(db, '_') \
         AND db IN (SELECT schema_name FROM information_schema.schemata) AND db <> 'performance_schema' \
         AND NOT @@GLOBAL.partial_revokes) AS wildcards"),
        "SELECT status AS status, event_definition AS body FROM information_schema.events WHERE event_schema = 'bloodraven' \
         AND event_name = 'lease_guard'"
            .to_owned(),
        "SHOW GLOBAL STATUS LIKE 'Ssl_server_not_after'".to_owned(),
        "WITH spaces AS (SELECT DISTINCT SUBSTRING_INDEX(name, '#', 1) AS name, encryption FROM information_schema.innodb_tablespaces \
         WHERE space_type IN ('Single', 'General') AND name NOT REGEXP '^(sys|bloodraven)/|/(#|fts_[0-9a-f]{16}_)') \
         SELECT NULL AS name FROM spaces WHERE encryption = 'Y' UNION SELECT name FROM (SELECT name FROM spaces WHERE encryption = 'N' \
         UNION SELECT CONVERT(CONCAT(table_schema, '/', table_name, ' (', engine, ')') USING utf8mb4) FROM information_schema.tables \
         WHERE engine IN ('MyISAM', 'CSV', 'ARCHIVE') AND table_schema <> 'mysql') AS plain \
         WHERE EXISTS (SELECT 1 FROM spaces WHERE encryption = 'Y') ORDER BY name"
            .to_owned(),
    ]
    .join("; ")
}

fn escape_like(text: &str) -> String {
    text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_")
}

impl Server {
    /// Parses the result sets of [`fact_queries`].
    ///
    /// # Errors
    /// Fails if a result set is missing or cannot be parsed.
    pub fn read(settings: ServerSettings, answers: &[Table]) -> Result<Self, FactsError> {
        let [
            persisted,
            origins,
            plugins,
            users,
            grants,
            privileges,
            replicas,
            state,
            guard,
            certificate,
            tablespaces,
        ] = answers
        else {
            return Err(FactsError::ResultSetCount(answers.len()));
        };
        let state = state.first().ok_or(FactsError::MissingState)?;
        let set = |name: &'static str, text: &str| {
            text.parse::<GtidSet>()
                .map_err(|source| FactsError::InvalidGtidSet { name, source })
        };
        Ok(Self {
            persisted: pairs(persisted, "name", "value"),
            origins: pairs(origins, "name", "value"),
            plugins: plugins.iter().map(|row| column_text(row, "name")).collect(),
            accounts: users.iter().map(|row| parse_account(row, grants)).collect(),
            privileges: privileges
                .iter()
                .map(|row| column_text(row, "privilege").to_ascii_uppercase())
                .collect(),
            replicas: replicas.iter().map(|row| column_text(row, "replica_uuid")).collect(),
            executed: set("executed", &column_text(state, "executed"))?,
            purged: set("purged", &settings.purged)?,
            settings,
            has_sidecar: column_text(state, "sidecar") == "1",
            sidecar_from: Some(without_port(&column_text(state, "sidecar_from"))).filter(|from| !from.is_empty()),
            has_shutdown_library: column_text(state, "shutdown_library") == "1",
            guard_watches: column_text(state, "watches") == "1",
            has_data: column_text(state, "has_data") == "1",
            enabled_events: state.get("events").cloned().flatten(),
            privileged_accounts: state.get("privileged").cloned().flatten(),
            unencrypted_accounts: state.get("unencrypted").cloned().flatten(),
            wildcard_grants: state.get("wildcards").cloned().flatten(),
            group_marks: users.iter().filter_map(|row| row.get("mark")?.clone()).collect(),
            guard: guard.first().map(|row| Guard {
                enabled: column_text(row, "status") == "ENABLED",
                body: column_text(row, "body"),
            }),
            // The encrypted tablespaces are represented by one row without a name.
            has_encrypted_tables: !tablespaces.is_empty(),
            unencrypted: tablespaces.iter().filter_map(|row| row.get("name")?.clone()).collect(),
            certificate_end: certificate
                .first()
                .map(|row| column_text(row, "value"))
                .filter(|end| !end.is_empty()),
        })
    }

    /// A variable's value; empty when the server does not have it.
    pub fn variable(&self, name: &str) -> &str {
        debug_assert!(VARIABLES.contains(&name), "{name} is not in the snapshot");
        self.settings.variables.get(name).map_or("", String::as_str)
    }

    /// Whether a boolean variable is on.
    pub fn is_on(&self, name: &str) -> bool {
        matches!(self.variable(name), "ON" | "1")
    }

    /// Whether the server rejects all writes, including those of administrators.
    pub fn is_fenced(&self) -> bool {
        self.is_on("read_only") && self.is_on("super_read_only")
    }
}

fn column_text(row: &Row, name: &str) -> String {
    row.get(name).cloned().flatten().unwrap_or_default()
}

/// Strips the client port that a TCP session's address ends with.
fn without_port(address: &str) -> String {
    let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
    host.to_owned()
}

fn pairs(rows: &[Row], name: &str, value: &str) -> BTreeMap<String, String> {
    rows.iter()
        .map(|row| (column_text(row, name).to_ascii_lowercase(), column_text(row, value)))
        .collect()
}

fn parse_account(row: &Row, grants: &[Row]) -> Account {
    let (user, host) = (column_text(row, "user"), column_text(row, "host"));
    let grantee = format!("'{user}'@'{host}'");
    let mut granted = BTreeMap::<String, BTreeSet<String>>::new();
    for grant in grants.iter().filter(|grant| column_text(grant, "grantee") == grantee) {
        let privileges = granted.entry(column_text(grant, "place")).or_default();
        privileges.insert(column_text(grant, "privilege").to_ascii_uppercase());
    }
    Account {
        plugin: column_text(row, "plugin"),
        locked: column_text(row, "locked") == "Y",
        expired: column_text(row, "expired") == "Y",
        expires: column_text(row, "lifetime") != "0",
        needs_certificate: matches!(column_text(row, "ssl_type").as_str(), "X509" | "SPECIFIED"),
        is_marked: row.get("mark").is_some_and(Option::is_some),
        has_kill_role: column_text(row, "kill_role") == "1",
        has_default_role: column_text(row, "default_role") == "1",
        has_second_password: column_text(row, "second_password") == "1",
        granted,
        user,
        host,
    }
}
