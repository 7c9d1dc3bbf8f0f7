//! Executes the controllers' statements on a simulated server. Result sets have as many columns as the real ones,
//! because parsing them is a large part of what is measured.

use std::borrow::Cow;
use std::sync::Arc;

use super::group::{MYSQL_PORT, SITES, Server, SimulatedGroup, State};

pub(super) const VERSION: &str = "8.4.0";

/// The columns of `SHOW REPLICA STATUS` that are empty on a healthy replica.
const EMPTY_COLUMNS: &str = "Replica_IO_State Source_User Source_Log_File Relay_Log_File Relay_Source_Log_File \
    Replicate_Do_DB Replicate_Ignore_DB Replicate_Do_Table Replicate_Ignore_Table Replicate_Wild_Do_Table \
    Replicate_Wild_Ignore_Table Last_Error Until_Log_File Source_SSL_CA_File Source_SSL_CA_Path Source_SSL_Cert \
    Source_SSL_Cipher Source_SSL_Key Last_IO_Error Last_SQL_Error Replicate_Ignore_Server_Ids Source_Info_File \
    Replica_SQL_Running_State Source_Bind Last_IO_Error_Timestamp Last_SQL_Error_Timestamp Source_SSL_Crl \
    Source_SSL_Crlpath Replicate_Rewrite_DB Channel_Name Source_TLS_Version Source_public_key_path Network_Namespace \
    Source_SSL_Allowed Source_SSL_Verify_Server_Cert";
/// Those that are zero.
const ZERO_COLUMNS: &str = "Connect_Retry Read_Source_Log_Pos Relay_Log_Pos Last_Errno Skip_Counter \
    Exec_Source_Log_Pos Relay_Log_Space Until_Log_Pos Seconds_Behind_Source Last_IO_Errno Last_SQL_Errno \
    Source_Server_Id SQL_Delay SQL_Remaining_Delay Source_Retry_Count Get_Source_public_key";
const VARIABLES: &str = "log_bin=ON log_replica_updates=ON binlog_format=ROW binlog_error_action=ABORT_SERVER \
    init_connect= init_replica= replica_skip_errors=OFF replica_exec_mode=STRICT replica_type_conversions= \
    sql_replica_skip_counter=0 lower_case_table_names=0 event_scheduler=ON transaction_read_only=OFF \
    innodb_read_only=OFF innodb_force_recovery=0 version=8.4.0";
/// The beginnings of the statements that change nothing.
const WITHOUT_RESULT: [&str; 4] = ["SET NAMES", "SET @", "SET SESSION", "DO RELEASE_LOCK"];
/// The beginnings of the statements that list things which a healthy server does not have.
const WITHOUT_ROWS: [&str; 11] = [
    "SELECT 1",
    "SELECT id AS id",
    "SELECT a.channel_name",
    "SELECT filter_name",
    "SELECT event_schema",
    "SHOW GLOBAL VARIABLES LIKE 'rpl",
    "SHOW GLOBAL STATUS LIKE 'Rpl",
    "SHOW BINARY LOG STATUS",
    "SHOW BINLOG EVENTS",
    "WITH start AS",
    "XA RECOVER",
];

type Value = Option<Cow<'static, str>>;

/// The result of a statement. Without columns it is a plain OK.
#[derive(Default)]
pub(super) struct ResultSet {
    pub(super) columns: Vec<&'static str>,
    pub(super) rows: Vec<Vec<Value>>,
}

/// A client's session on one server.
pub(super) struct Session {
    group: Arc<SimulatedGroup>,
    site: usize,
    pub(super) id: u32,
}

impl Session {
    pub(super) const fn new(group: Arc<SimulatedGroup>, site: usize, id: u32) -> Self {
        Self { group, site, id }
    }

    pub(super) fn is_isolated(&self) -> bool {
        self.group.is_isolated(self.site)
    }

    /// Returns `None` for a statement that is not simulated, which fails the benchmark.
    pub(super) fn execute(&self, statement: &str) -> Option<ResultSet> {
        let mut state = self.group.lock();
        let result = self.read(&mut state, statement);
        let result = result.or_else(|| self.change(&mut state, statement).then(ResultSet::default));
        if result.is_none() {
            // Options may include a password.
            state.unknown_statement = statement.split("PASSWORD").next().map(str::to_owned);
        }
        result
    }

    fn read(&self, state: &mut State, statement: &str) -> Option<ResultSet> {
        let begins = |prefix| statement.starts_with(prefix);
        let server = state.server(self.site);
        Some(if begins("SELECT @@server_uuid") || begins("SELECT @@GLOBAL.gtid_") {
            state.commit();
            self.select_variables(statement, &state.server(self.site))
        } else if begins("SELECT @@GLOBAL.server_uuid") {
            row([
                ("server_uuid", text(self.group.server_uuid(self.site))),
                ("start_time", text("1")),
            ])
        } else if begins("SHOW REPLICA STATUS") {
            self.replica_status(&server)
        } else if begins("SELECT CHANNEL_NAME") {
            let source = server.source.map(|source| state.server(source));
            let silence = source.map(|source| source.isolated_at.map_or(0, |at| at.elapsed().as_millis()));
            let heard = |silence| row([("channel_name", text("")), ("heard_milliseconds", number(silence))]);
            silence.map(heard).unwrap_or_default()
        } else if begins("SHOW GLOBAL VARIABLES WHERE") {
            let variables = VARIABLES.split(' ').filter_map(|pair| pair.split_once('='));
            let rows = variables.map(|(name, value)| vec![text(name), text(value)]);
            ResultSet {
                columns: vec!["Variable_name", "Value"],
                rows: rows.chain([vec![text("server_id"), number(self.site + 1)]]).collect(),
            }
        } else if begins("SHOW GLOBAL STATUS WHERE") {
            row([("Variable_name", text("Com_reset")), ("Value", text("0"))])
        } else if begins("SHOW GRANTS") {
            row([("Grants", text("GRANT ALL PRIVILEGES ON *.* TO bloodraven"))])
        } else if begins("SELECT COUNT(*) AS event_enabled") {
            row(["event_enabled", "scheduler_on", "lock_held", "watches"].map(|name| (name, text("1"))))
        } else if begins("SELECT IF(IS_USED_LOCK") {
            row([
                ("taken", text("1")),
                ("holder", number(self.id)),
                ("has_proxies", text("0")),
            ])
        } else if statement.ends_with("AS is_held") {
            row([("is_held", text("0"))])
        } else if statement.ends_with("AS has_proxies") {
            row([("has_proxies", text("0"))])
        } else if statement.ends_with("AS has_tables") {
            row([("has_tables", text("1"))])
        } else if begins("SELECT GREATEST(") {
            row([("total", text("1"))])
        } else if begins("SELECT CONCAT(table_schema") {
            row([("name", text("mysql.user")), ("created", text(""))])
        } else if WITHOUT_ROWS.into_iter().any(begins) {
            ResultSet {
                columns: vec!["name"],
                rows: Vec::new(),
            }
        } else if WITHOUT_RESULT.into_iter().any(begins) {
            ResultSet::default()
        } else {
            return None;
        })
    }

    /// Returns whether the statement is known.
    fn change(&self, state: &mut State, statement: &str) -> bool {
        let mut server = state.server(self.site);
        match statement {
            "STOP REPLICA" => (server.io_running, server.sql_running) = (false, false),
            "START REPLICA" => (server.io_running, server.sql_running) = (true, true),
            "STOP REPLICA IO_THREAD" => server.io_running = false,
            "START REPLICA IO_THREAD" => server.io_running = true,
            "START REPLICA SQL_THREAD" => server.sql_running = true,
            "RESET REPLICA ALL" => server.source = None,
            _ if statement.starts_with("CHANGE REPLICATION SOURCE TO SOURCE_HOST") => {
                let is_named = |site: &usize| statement.contains(&format!("'{}'", self.group.host(*site)));
                server.source = (0..SITES.len()).find(is_named);
            }
            _ if statement.starts_with("SET GLOBAL super_read_only = OFF") => {
                state.make_writable(self.site);
                return true;
            }
            _ => return false,
        }
        state.update(self.site, |stored| *stored = server);
        true
    }

    /// The system variables and functions that the statement selects, by their aliases.
    fn select_variables(&self, statement: &str, server: &Server) -> ResultSet {
        let read_only = text(if server.is_writable { "0" } else { "1" });
        let all = [
            ("server_uuid", text(self.group.server_uuid(self.site))),
            ("read_only", read_only.clone()),
            ("super_read_only", read_only),
            ("offline_mode", text("0")),
            ("clone_session", None),
            ("gtid_mode", text("ON")),
            ("gtid_executed", self.gtid_set(server)),
            ("gtid_owned", text("")),
            ("gtid_purged", text("")),
            ("purged", text("")),
            ("connection_id", number(self.id)),
            ("version", text(VERSION)),
            ("token", number(self.id)),
            ("locked", text("1")),
            ("group_mark", text(self.group.key.to_string())),
        ];
        let aliases = statement
            .split(" AS ")
            .skip(1)
            .filter_map(|rest| rest.split(',').next());
        row(aliases.filter_map(|alias| all.iter().find(|(name, _)| *name == alias).cloned()))
    }

    fn replica_status(&self, server: &Server) -> ResultSet {
        let source = server.source.unwrap_or_default();
        let running = |is_running| text(if is_running { "Yes" } else { "No" });
        let values = [
            ("Source_Host", text(self.group.host(source).to_string())),
            ("Source_Port", number(MYSQL_PORT)),
            ("Source_UUID", text(self.group.server_uuid(source))),
            ("Replica_IO_Running", running(server.io_running)),
            ("Replica_SQL_Running", running(server.sql_running)),
            ("Until_Condition", text("None")),
            ("Auto_Position", text("1")),
            ("Retrieved_Gtid_Set", self.gtid_set(server)),
            ("Executed_Gtid_Set", self.gtid_set(server)),
        ];
        let constant = |names: &'static str, value: &'static str| names.split(' ').map(move |name| (name, text(value)));
        let mut status = row(values
            .into_iter()
            .chain(constant(EMPTY_COLUMNS, ""))
            .chain(constant(ZERO_COLUMNS, "0")));
        status.rows.retain(|_| server.source.is_some());
        status
    }

    fn gtid_set(&self, server: &Server) -> Value {
        let counts = server.executed.iter().enumerate().filter(|(_, count)| **count > 0);
        let sets = counts.map(|(site, count)| format!("{}:1-{count}", self.group.server_uuid(site)));
        text(sets.collect::<Vec<_>>().join(",\n"))
    }
}

fn row(columns: impl IntoIterator<Item = (&'static str, Value)>) -> ResultSet {
    let (columns, values) = columns.into_iter().unzip();
    ResultSet {
        columns,
        rows: vec![values],
    }
}

fn text(value: impl Into<Cow<'static, str>>) -> Value {
    Some(value.into())
}

fn number(value: impl ToString) -> Value {
    text(value.to_string())
}
