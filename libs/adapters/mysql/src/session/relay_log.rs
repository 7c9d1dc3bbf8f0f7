//! Lists the files of the relay log, and lets the applier run up to one of them.

use bloodraven_ports::DatabaseError;
use bloodraven_types::relay_log::{RelayLogFile, RelayLogFiles};
use bloodraven_types::source::provider::TABLE_PATTERNS;

use super::MysqlSession;
use crate::rows::{self, ResultSets, RowParseError, column, rows};
use crate::statement::{Statement, quoted};

/// The most files that are listed. Each takes a round trip.
const MAX_FILES: usize = 16;
/// `ER_ERROR_WHEN_EXECUTING_COMMAND`: the file does not exist, or cannot be read.
const NO_SUCH_FILE: u16 = 1220;
/// `ER_REPLICA_CHANNEL_SQL_THREAD_MUST_STOP`.
const APPLIER_RUNS: u16 = 3085;

impl MysqlSession {
    /// MySQL has no statement that lists the files, so their numbers are tried in turn.
    pub(super) async fn read_relay_log_files(&self) -> Result<RelayLogFiles, DatabaseError> {
        let status = Statement::read_only(rows::CHANNELS_QUERY);
        let (mut log, first) = self.read(status, self.statement_timeout(), parse_status).await?;
        let Some(first) = first else { return Ok(log) };
        for number in (first..).take(MAX_FILES) {
            let name = quoted(&log.name(number));
            let header = Statement::read_only(format!("SHOW RELAYLOG EVENTS IN {name} LIMIT 2"));
            let parse = |answer: &ResultSets| parse_header(number, answer);
            match self.read(header, self.statement_timeout(), parse).await {
                Err(DatabaseError::Refused { code: NO_SUCH_FILE, .. }) => break,
                file => log.files.push(file?),
            }
        }
        log.is_cut_short = log.files.len() == MAX_FILES;
        // The applier's own file is damaged. Starting the applier reports that.
        if log.files.is_empty() {
            log.files.push(RelayLogFile::new(first, String::new()));
        }
        Ok(log)
    }

    /// A restart removes the applier's limit, so it must also discard the relay log.
    pub(super) async fn require_relay_log_recovery(&self) -> Result<(), DatabaseError> {
        let statement = Statement::read_only("SELECT @@GLOBAL.relay_log_recovery AS is_on");
        let parse = |answer: &ResultSets| column::<bool>(rows::only_row(answer, 0)?, "is_on");
        if self.read(statement, self.statement_timeout(), parse).await? {
            return Ok(());
        }
        Err(DatabaseError::Unsupported {
            site: self.connector.address.site.clone(),
            detail: "the head has relay_log_recovery=OFF, so a restart could merge two histories; set it to ON, and restart the server"
                .to_owned(),
        })
    }

    /// MySQL forgets a filter at a restart, and accepts one only while the applier is stopped.
    pub(super) async fn start_applier_before(&self, file: &str) -> Result<(), DatabaseError> {
        let filter = format!(
            "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ({}) FOR CHANNEL ''",
            TABLE_PATTERNS.map(quoted).join(", ")
        );
        match self.execute_change(&filter).await {
            Ok(()) | Err(DatabaseError::Refused { code: APPLIER_RUNS, .. }) => {}
            Err(error) => return Err(error),
        }
        let start = format!(
            "START REPLICA SQL_THREAD UNTIL RELAY_LOG_FILE={}, RELAY_LOG_POS={}",
            quoted(file),
            RelayLogFiles::LIMIT_POSITION
        );
        self.start_threads(&start).await
    }
}

/// Also returns the number of the file that a stopped applier is in.
fn parse_status(answer: &ResultSets) -> Result<(RelayLogFiles, Option<u64>), RowParseError> {
    let mut log = RelayLogFiles::default();
    let Some(row) = rows(answer, 0).first() else {
        return Ok((log, None));
    };
    let text = |name| column::<Option<String>>(row, name).map(Option::unwrap_or_default);
    if RelayLogFiles::is_limit(&text("Until_Condition")?, &text("Until_Log_Pos")?) {
        log.limit = RelayLogFiles::parse_name(&text("Until_Log_File")?).map(|(_, number)| number);
    }
    let (current, is_stopped) = (text("Relay_Log_File")?, text("Replica_SQL_Running")? != "Yes");
    let (base_name, number) = RelayLogFiles::parse_name(&current).unzip();
    base_name.unwrap_or_default().clone_into(&mut log.base_name);
    Ok((log, number.filter(|_| is_stopped)))
}

fn parse_header(number: u64, answer: &ResultSets) -> Result<RelayLogFile, RowParseError> {
    let mut file = RelayLogFile::new(number, String::new());
    for event in rows(answer, 0) {
        if column::<String>(event, "Event_type")? == "Previous_gtids" {
            file.previous_gtids = column(event, "Info")?;
        }
    }
    Ok(file)
}
