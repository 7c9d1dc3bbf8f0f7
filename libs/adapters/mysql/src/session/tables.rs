//! Lists a server's tables, and finds those whose rows a clone does not copy.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_ports::DatabaseError;
use bloodraven_types::inspection::TableInventory;

use super::MysqlSession;
use crate::rows::{column, display_column, only_row, rows};
use crate::statement::Statement;

/// Reads no definition. The first count needs only `PROCESS`, and the second includes views and other engines.
const TABLE_COUNT_QUERY: &str = "SELECT GREATEST((SELECT COUNT(*) FROM information_schema.innodb_datafiles), \
     (SELECT COUNT(*) FROM information_schema.tables)) AS total";

/// Needs only `PROCESS`. Full-text indexes and running DDL statements have tables whose names differ between servers.
const INNODB_QUERY: &str = "SELECT DISTINCT REPLACE(SUBSTRING_INDEX(name, '#', 1), '/', '.') AS name FROM information_schema.innodb_tables \
     WHERE name LIKE '%/%' AND name NOT REGEXP '^(mysql|sys|bloodraven)/|/(#|fts_[0-9a-f]{16}_)'";

/// Needs a privilege on each table. `SHOW VIEW` is one that gives no access to data.
///
/// An empty MEMORY table loses nothing. Its rows are not counted on a replica, where opening it can log an errant
/// `TRUNCATE`.
const OTHER_ENGINES_QUERY: &str = "SELECT CONCAT(table_schema, '.', table_name, ' (', engine, ')') AS name FROM information_schema.tables \
     WHERE CASE WHEN engine IS NULL OR engine IN ('InnoDB', 'PERFORMANCE_SCHEMA', 'BLACKHOLE', 'FEDERATED') THEN 0 \
     WHEN table_schema = 'mysql' AND table_name IN ('general_log', 'slow_log') THEN 0 \
     WHEN engine <> 'MEMORY' THEN 1 WHEN @@GLOBAL.read_only THEN 0 ELSE table_rows > 0 END";

/// For an account without that privilege: the data files that other engines have opened since the server started.
const OPENED_FILES_QUERY: &str = "SELECT CONCAT(REPLACE(SUBSTRING_INDEX(SUBSTRING_INDEX(file_name, '/', -2), '.', 1), '/', '.'), ' (', \
     ELT(FIELD(RIGHT(file_name, 3), 'MYD', 'CSV', 'ARZ', 'MRG'), 'MyISAM', 'CSV', 'ARCHIVE', 'MRG_MYISAM'), ')') AS name \
     FROM performance_schema.file_instances WHERE RIGHT(file_name, 4) IN ('.MYD', '.CSV', '.ARZ', '.MRG') \
     AND event_name NOT LIKE 'wait/io/file/sql/%' AND file_name NOT REGEXP '/#sql|/mysql/(general|slow)_log[.]' \
     AND NOT EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = 'mysql' AND table_name = 'user')";

/// The server logs `Non innodb table: app.t is not cloned and is empty.` when it first starts with the cloned data.
/// `MY-010116` marks a start, since the table also has the entries of earlier runs.
const EMPTIED_QUERY: &str = "SELECT SUBSTRING_INDEX(SUBSTRING_INDEX(data, 'table: ', -1), ' is not cloned', 1) AS name \
     FROM performance_schema.error_log WHERE error_code = 'MY-013461' \
     AND logged >= ALL (SELECT logged FROM performance_schema.error_log WHERE error_code = 'MY-010116')";

/// Whether the server is a primary on which none of these queries can find anything. A replica need not qualify, since
/// it cannot receive the privilege while its replication is broken.
const IS_HIDDEN_QUERY: &str = "SELECT NOT (@@GLOBAL.read_only OR @@GLOBAL.performance_schema AND @@GLOBAL.log_error_verbosity > 1 \
     OR EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = 'mysql' AND table_name = 'user')) AS is_hidden";

/// Lists only the schemas on which the account has a privilege, such as `SHOW VIEW`.
const READ_ONLY_SCHEMAS_QUERY: &str =
    "SELECT schema_name AS name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%'";

/// A sample bounds the cost: the server reads the statistics only of the tables that the join returns.
const ROW_ESTIMATES_QUERY: &str = "SELECT CONCAT(table_schema, '.', table_name) AS name, IFNULL(table_rows, 0) AS estimate \
     FROM (SELECT table_schema, table_name FROM information_schema.tables WHERE engine = 'InnoDB' \
     AND table_schema NOT IN ('mysql', 'sys', 'bloodraven') ORDER BY 1, 2 LIMIT 1000) AS sample \
     JOIN information_schema.tables USING (table_schema, table_name)";

/// A keyring is a component or, before MySQL 8.4, usually a plugin.
const ENCRYPTION_QUERY: &str = "SELECT @@GLOBAL.innodb_redo_log_encrypt \
     OR EXISTS (SELECT 1 FROM information_schema.innodb_tablespaces WHERE encryption = 'Y') AS is_encrypted, \
     EXISTS (SELECT 1 FROM performance_schema.keyring_component_status WHERE status_key = 'Component_status' AND status_value = 'Active') \
     OR EXISTS (SELECT 1 FROM information_schema.plugins WHERE plugin_type = 'KEYRING' AND plugin_status = 'ACTIVE') AS has_keyring";

/// Unlike [`INNODB_QUERY`], this omits a table whose creation is not committed. It opens no table. `mysql.user` is listed
/// to show that the account sees all of them.
const TABLE_LIST_QUERY: &str = "SELECT CONCAT(table_schema, '.', table_name) AS name, CAST(create_time AS CHAR) AS created \
     FROM information_schema.tables WHERE table_type = 'BASE TABLE' \
     AND (table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'bloodraven') OR table_schema = 'mysql' AND table_name = 'user')";

/// The time limit for queries that read the definitions of this many tables. Each table gets ten times what it typically takes.
pub fn dictionary_scan_timeout(tables: u32) -> Duration {
    Duration::from_secs(60) + Duration::from_millis(10) * tables
}

impl MysqlSession {
    /// The time limit for a query that visits every table.
    pub(super) async fn scan_timeout(&self) -> Result<Duration, DatabaseError> {
        let statement = Statement::read_only(TABLE_COUNT_QUERY).with_display_text("SELECT the number of tables");
        let count = self.read(statement, dictionary_scan_timeout(0), |answer| {
            column(only_row(answer, 0)?, "total")
        });
        count.await.map(dictionary_scan_timeout)
    }

    pub(super) async fn has_keyring(&self) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(ENCRYPTION_QUERY).with_display_text("SELECT the state of the keyring");
        self.read(statement, self.scan_timeout().await?, |answer| {
            let row = only_row(answer, 0)?;
            Ok(column(row, "has_keyring")? || column(row, "is_encrypted")?)
        })
        .await
    }

    pub(super) async fn read_table_list(&self) -> Result<Option<BTreeMap<String, String>>, DatabaseError> {
        let statement = Statement::read_only(TABLE_LIST_QUERY).with_display_text("SELECT the names of the tables");
        self.read(statement, self.scan_timeout().await?, |answer| {
            let mut tables = BTreeMap::new();
            for row in rows(answer, 0) {
                tables.insert(display_column(row, "name")?, display_column(row, "created")?);
            }
            Ok(tables.remove("mysql.user").map(|_| tables))
        })
        .await
    }

    pub(super) async fn read_table_inventory(&mut self) -> Result<TableInventory, DatabaseError> {
        let statement = Statement::read_only(format!(
            "SET SESSION information_schema_stats_expiry = 0; {INNODB_QUERY}; {OTHER_ENGINES_QUERY}; {OPENED_FILES_QUERY}; {EMPTIED_QUERY}; \
             {IS_HIDDEN_QUERY}; {READ_ONLY_SCHEMAS_QUERY}; {ROW_ESTIMATES_QUERY}; {ENCRYPTION_QUERY}"
        ))
        .with_display_text("SELECT the tables and their storage engines");
        let tables = self.read(statement, self.scan_timeout().await?, |answer| {
            let names = |index| rows(answer, index).iter().map(|row| display_column(row, "name"));
            let mut tables = TableInventory {
                innodb: names(1).collect::<Result<_, _>>()?,
                uncloneable: names(2).chain(names(3)).collect::<Result<_, _>>()?,
                emptied: names(4).collect::<Result<_, _>>()?,
                read_only_schemas: names(6).collect::<Result<_, _>>()?,
                ..TableInventory::default()
            };
            for row in rows(answer, 7) {
                tables
                    .row_estimates
                    .insert(display_column(row, "name")?, column(row, "estimate")?);
            }
            tables.is_encrypted = column(only_row(answer, 8)?, "is_encrypted")?;
            tables.has_keyring = column(only_row(answer, 8)?, "has_keyring")?;
            let is_hidden: bool = column(only_row(answer, 5)?, "is_hidden")?;
            Ok((!is_hidden).then_some(tables))
        });
        let mut tables = tables.await?.ok_or_else(|| DatabaseError::Unsupported {
            site: self.connector.address.site.clone(),
            detail: "the controllers' account lacks SHOW VIEW, so it cannot find the tables that a clone would leave empty; to grant \
                     it, run kubectl bloodraven prepare"
                .to_owned(),
        })?;
        if tables.is_encrypted {
            tables.undecryptable = self.read_undecryptable().await?;
            // MySQL 8.0 lists a keyring component only with the Performance Schema.
            tables.has_keyring |= tables.undecryptable.is_empty();
        }
        Ok(tables)
    }
}
