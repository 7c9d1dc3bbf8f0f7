//! The session state that the proxy knows from the client's statements and the server's responses, and the decisions
//! that follow from it. This module has no I/O and no clock.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bloodraven_mysql_protocol::StatusFlags;
use bloodraven_mysql_protocol::reply::{Change, OkPacket};
use bloodraven_mysql_protocol::response::Part;
use bloodraven_mysql_protocol::sql::{Dialect, Effects, Encoding, History, Words};

use super::captured::{Captured, LOST_INSERT_ID};
use super::settings::{PARSER_VARIABLES, SCHEMA_COLLATION, Settings};

pub(super) const HIDDEN_STATE: &str = "state that only the server knew";

/// How the last response ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Ending {
    #[default]
    Ok,
    /// The status is current, but the trackers' reports are outstanding.
    Eof,
    /// The status is unknown too: a failed statement can start or end a transaction.
    Error,
}

/// The `ROW_COUNT()` of the client's last command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RowCount {
    #[default]
    Zero,
    /// After a result set or an error.
    MinusOne,
    /// Only a write could restore it.
    Positive,
}

/// Why a statement must not be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It reads this lost value. The session continues.
    Reads(&'static str),
    /// It may read a lost `LAST_INSERT_ID()`. The session ends, because a pool would otherwise keep a connection on which
    /// the statement always fails.
    MayReadInsertId,
    /// One of its stored programs or views may read this lost value. The session ends for the same reason.
    ProgramReads(&'static str),
}

#[derive(Default)]
pub(super) struct State {
    pub(super) settings: Arc<Settings>,
    pub(super) captured: Captured,
    pub(super) status: StatusFlags,
    pub(super) ending: Ending,
    pub(super) has_warnings: bool,
    pub(super) row_count: RowCount,
    has_table_locks: bool,
    has_transaction_characteristics: bool,
    has_prepared_xa: bool,
    /// With `autocommit = 0`, a savepoint can precede the first table access, and the status then shows no transaction.
    may_have_savepoint: bool,
    /// Why the last attempt to save the state failed. The next command or an administrator may remove the cause.
    pub(super) save_failure: Option<&'static str>,
    pub(super) dialect: Dialect,
    pub(super) may_have_fixed_timestamp: bool,
    /// Whether the last command may have left a lock, a temporary table or an SQL `PREPARE`.
    pub(super) is_suspect: bool,
    /// Whether the trackers' next reports may include changes by a stored program.
    may_have_run_programs: bool,
    has_result_set: bool,
    /// Whether a user variable may have the text of a `KILL`.
    may_have_kill_text: bool,
    /// The same for `FOUND_ROWS()`.
    may_have_found_rows_text: bool,
    /// The words of the statements that no survey has covered yet.
    pub(super) unsurveyed: Words,
    /// While a value is lost: the names through which a statement can run a stored program.
    programs: Vec<Vec<u8>>,
    /// The version of the server's catalog when those were listed.
    pub(super) catalog_version: u64,
    /// Whether the catalog has changed since.
    pub(super) has_unknown_programs: bool,
    /// Whether the monitor cannot read all programs, so that any of them may read a count.
    pub(super) has_unreadable_programs: bool,
    /// State that pins the session until it is reset.
    pub(super) permanent_pin: Option<&'static str>,
    /// Whether the last command hinted at state that only the server knows.
    pub(super) may_hide_state: bool,
    /// Whether `captured.last_insert_id` may be out of date.
    pub(super) has_new_insert_id: bool,
    /// Variables that may have changed without a report.
    pub(super) unreported: Vec<String>,
    /// The values that a move has destroyed. Reading one is an error, since the server would return a wrong value.
    pub(super) lost: History,
}

impl State {
    pub(super) fn set_schema(&mut self, schema: &[u8]) {
        Arc::make_mut(&mut self.settings).set_schema(schema);
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.status.contains(StatusFlags::SERVER_STATUS_IN_TRANS)
    }

    fn is_autocommit(&self) -> bool {
        self.status.contains(StatusFlags::SERVER_STATUS_AUTOCOMMIT)
    }

    /// Whether a `COM_PING` could change the result of [`Self::pin`].
    pub(super) fn needs_ping(&self) -> bool {
        match self.ending {
            Ending::Ok => false,
            Ending::Eof => !self.is_in_transaction(),
            Ending::Error => true,
        }
    }

    /// Why the session cannot move now.
    pub(super) fn pin(&self) -> Option<&'static str> {
        if self.has_table_locks {
            Some("LOCK TABLES")
        } else if self.is_in_transaction() {
            Some("an open transaction")
        } else if self.may_have_savepoint {
            Some("an open transaction that may have a savepoint")
        } else if self.has_prepared_xa {
            Some("a prepared XA transaction")
        } else if self.has_transaction_characteristics {
            Some("a pending SET TRANSACTION")
        } else if self.settings.get("gtid_next").is_some_and(|next| next != b"AUTOMATIC") {
            Some("SET gtid_next")
        } else {
            self.permanent_pin.or(self.save_failure)
        }
    }

    fn may_read_insert_id(&self, effects: &Effects) -> bool {
        // Another role may reach programs that are not listed.
        effects.may_read_insert_id
            || effects.sets_role
            || (effects.may_run_programs && self.has_unknown_programs)
            || self.names_program(effects)
    }

    fn names_program(&self, effects: &Effects) -> bool {
        effects.may_run_programs && self.programs.iter().any(|name| effects.words.may_contain(name))
    }

    fn read_by_programs(&self, effects: &Effects) -> History {
        if self.has_unreadable_programs && (effects.calls || self.names_program(effects)) {
            History::COUNTS
        } else {
            effects.programs_read
        }
    }

    /// The lost values that cannot be restored.
    pub(super) fn irrecoverable(&self) -> History {
        History {
            row_count: self.lost.row_count && self.row_count == RowCount::Positive,
            ..self.lost
        }
    }

    /// Whether `ROW_COUNT()` must be restored before this statement.
    pub(super) fn needs_row_count(&self, effects: &Effects) -> bool {
        self.lost.row_count && (effects.reads.row_count || self.read_by_programs(effects).row_count)
    }

    /// Whether the unreported variables must be read before this statement. That destroys `ROW_COUNT()` and the warnings,
    /// so it waits for a statement that reads neither, unless the statement would be refused without it.
    pub(super) fn prepare_refresh(&mut self, effects: &Effects) -> bool {
        // An OK packet also has an ID if the statement supplied it or updated a row, so only the server knows.
        if self.lost.last_insert_id && self.has_new_insert_id && self.may_read_insert_id(effects) {
            self.unreported.push("last_insert_id".to_owned());
            return true;
        }
        !self.unreported.is_empty()
            && !effects.reads.row_count
            && !effects.programs_read.row_count
            && !effects.reads.warnings
    }

    pub(super) fn refusal(&self, effects: &Effects) -> Option<Refusal> {
        if self.lost.last_insert_id && !effects.reads.last_insert_id && self.may_read_insert_id(effects) {
            return Some(Refusal::MayReadInsertId);
        }
        let lost = self.irrecoverable();
        let by_program = self
            .read_by_programs(effects)
            .common_with(lost)
            .map(Refusal::ProgramReads);
        let mut reads = effects.reads;
        reads.found_rows |=
            effects.prepares_unknown_text && (effects.quotes_found_rows || self.may_have_found_rows_text);
        reads.common_with(lost).map(Refusal::Reads).or(by_program)
    }

    pub(super) fn may_kill(&self, effects: &Effects) -> bool {
        effects.kills || (effects.prepares_unknown_text && (effects.quotes_kill || self.may_have_kill_text))
    }

    /// Records a statement that is about to be sent.
    pub(super) fn start_statement(&mut self, effects: &Effects) {
        self.has_result_set = false;
        self.lost.row_count = self.irrecoverable().row_count;
        self.may_have_kill_text |= effects.quotes_kill && effects.may_hide_state;
        self.may_have_found_rows_text |= effects.quotes_found_rows && effects.may_hide_state;
        self.may_have_run_programs =
            effects.may_run_programs || (self.may_have_run_programs && self.ending != Ending::Ok);
        if effects.may_run_programs {
            self.unsurveyed.extend(&effects.words);
        }
        // A transaction tracker that is enabled again has forgotten these.
        let has_tracked_state =
            self.has_table_locks || (self.has_transaction_characteristics && !self.is_in_transaction());
        if effects.evades_trackers || (effects.sets_trackers && has_tracked_state) {
            self.permanent_pin = Some("state from a time when it had changed the session trackers");
        }
    }

    /// Records a statement whose response is complete.
    pub(super) fn finish_statement(&mut self, effects: &Effects) {
        let has_succeeded = self.ending != Ending::Error;
        // A procedure that runs no statement keeps its caller's count.
        self.lost.row_count &= effects.calls && self.row_count == RowCount::Zero && !self.has_result_set;
        if self.lost.row_count {
            self.row_count = RowCount::Positive;
        }
        self.lost.warnings = false;
        if has_succeeded && (effects.sets_found_rows || (effects.may_select && self.has_result_set)) {
            self.lost.found_rows = false;
        }
        self.may_hide_state |= effects.may_hide_state;
        self.is_suspect |= effects.may_pin;
        self.has_new_insert_id |= effects.may_set_insert_id;
        self.has_prepared_xa = effects.prepares_xa && has_succeeded;
        self.captured.has_set_role |= effects.sets_role && has_succeeded;
        self.may_have_run_programs &= self.ending != Ending::Ok;
        self.may_have_savepoint |= effects.may_set_savepoint;
        if has_succeeded {
            self.may_have_savepoint &= !effects.ends_transaction;
            self.record_status(self.status, self.ending);
        }
    }

    /// Records one part of a response.
    pub(super) fn record_part(&mut self, part: &Part<'_>) {
        match *part {
            Part::Ok(ok) => {
                self.record_ok(&ok);
                self.has_warnings = ok.warnings > 0;
                self.row_count = match ok.affected_rows {
                    _ if ok.ends_result_set() => RowCount::MinusOne,
                    0 => RowCount::Zero,
                    _ => RowCount::Positive,
                };
            }
            Part::Eof { status, warnings } => {
                self.record_status(status, Ending::Eof);
                (self.has_warnings, self.row_count) = (warnings > 0, RowCount::MinusOne);
            }
            Part::Error => (self.ending, self.has_warnings, self.row_count) = (Ending::Error, true, RowCount::MinusOne),
            Part::Prepared { warnings, .. } => self.has_warnings |= warnings > 0,
            Part::Column => self.has_result_set = true,
            Part::LocalFile | Part::Row | Part::Other => {}
        }
    }

    /// Whether the last statement has left `ROW_COUNT()` at 0 and no warnings, as the proxy's own `SET` would.
    pub(super) fn has_blank_diagnostics(&self) -> bool {
        !self.has_warnings && self.row_count == RowCount::Zero && !self.has_result_set
    }

    fn record_status(&mut self, status: StatusFlags, ending: Ending) {
        (self.status, self.ending) = (status, ending);
        // A transaction that the status shows takes its savepoints with it when it ends.
        self.may_have_savepoint &= !self.is_autocommit() && !self.is_in_transaction();
    }

    pub(super) fn record_ok(&mut self, ok: &OkPacket<'_>) {
        self.record_status(ok.status, Ending::Ok);
        self.has_new_insert_id |= ok.last_insert_id != 0;
        let (mut has_changed, mut is_explained) = (false, false);
        for change in ok.changes() {
            match change {
                Change::Variable(b"statement_id", _) | Change::Other => {}
                Change::Variable(name, value) => {
                    is_explained = true;
                    let name = String::from_utf8_lossy(name);
                    self.record_variable(&name, value);
                    // A procedure restores these when it returns, without another report.
                    if ok.status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) && PARSER_VARIABLES.contains(&&*name)
                    {
                        self.unreported.push(name.into_owned());
                    }
                }
                Change::Schema(schema) => {
                    is_explained = true;
                    self.set_schema(schema);
                }
                Change::State => has_changed = true,
                Change::TransactionCharacteristics(statements) => {
                    is_explained |= !statements.is_empty();
                    self.has_transaction_characteristics = !statements.is_empty();
                }
                Change::TransactionState(state) => self.has_table_locks = state.contains(&b'L'),
            }
        }
        self.may_hide_state |= has_changed && !is_explained;
        self.is_suspect |= has_changed && self.may_have_run_programs;
    }

    /// Records the server's current `LAST_INSERT_ID()`.
    pub(super) fn record_insert_id(&mut self, id: u64) {
        (self.captured.last_insert_id, self.has_new_insert_id) = (id, false);
        self.lost.last_insert_id &= id == LOST_INSERT_ID;
        if !self.lost.last_insert_id && !self.has_unreadable_programs {
            self.programs = Vec::new();
        }
    }

    /// Records an assignment that the trackers may miss.
    pub(super) fn record_unreported(&mut self, name: &str) {
        match name {
            // A refresh would change these by assigning them to themselves, and their values are not needed.
            "timestamp" | "insert_id" | "rand_seed1" | "rand_seed2" => self.record_variable(name, b""),
            _ => self.unreported.push(name.to_owned()),
        }
    }

    pub(super) fn record_variable(&mut self, name: &str, value: &[u8]) {
        if name == "sql_mode" {
            self.dialect = self.dialect.with_sql_mode(value);
        } else if name == "character_set_client" {
            self.dialect.encoding = Encoding::of(value);
        }
        match name {
            // `SET NAMES` does not report its collation, which implies the character set.
            "character_set_connection" => self.unreported.push("collation_connection".to_owned()),
            "character_set_database" => self.unreported.push(SCHEMA_COLLATION.to_owned()),
            "last_insert_id" | "identity" => match String::from_utf8_lossy(value).parse() {
                Ok(id) => self.record_insert_id(id),
                Err(_) => self.has_new_insert_id = true,
            },
            // The report does not distinguish a fixed time from `DEFAULT`.
            "timestamp" => (self.may_have_fixed_timestamp, self.may_hide_state) = (true, true),
            // The server changes these without a report.
            "insert_id" => self.permanent_pin = Some("SET insert_id"),
            "rand_seed1" | "rand_seed2" => self.permanent_pin = Some("SET rand_seed"),
            "pseudo_thread_id" => self.permanent_pin = Some("SET pseudo_thread_id"),
            // These belong to the proxy.
            "session_track_system_variables"
            | "session_track_schema"
            | "session_track_state_change"
            | "session_track_transaction_info" => {}
            _ => Arc::make_mut(&mut self.settings).set(name, value),
        }
    }

    /// Records that a statement of the proxy has replaced `ROW_COUNT()` and the warnings.
    pub(super) fn lose_diagnostics(&mut self) {
        self.lost.row_count = true;
        self.lost.warnings |= self.has_warnings;
    }

    /// Records that a survey has followed the last command.
    pub(super) fn record_survey(&mut self) {
        // Otherwise the reports of a stored program's assignments are outstanding.
        if self.ending == Ending::Ok {
            self.unsurveyed = Words::default();
        }
    }

    /// Records that the server can no longer be queried. Fails with the state that the session cannot survive.
    pub(super) fn lose_server(&mut self) -> Result<(), &'static str> {
        let may_be_in_transaction = self.ending == Ending::Error && !self.is_autocommit();
        if let Some(what) = self.pin().or(may_be_in_transaction.then_some("an open transaction")) {
            return Err(what);
        }
        let depends_on_insert_id = self.settings.get("sql_auto_is_null") == Some(b"ON");
        if !self.unreported.is_empty() || (self.has_new_insert_id && depends_on_insert_id) {
            return Err(HIDDEN_STATE);
        }
        self.lose_diagnostics();
        (self.lost.found_rows, self.captured.found_rows) = (true, None);
        if std::mem::take(&mut self.has_new_insert_id) {
            (self.lost.last_insert_id, self.captured.last_insert_id) = (true, LOST_INSERT_ID);
        }
        Ok(())
    }

    /// Whether the session can only be restored after [`Self::record_programs`].
    pub(super) fn needs_programs(&self) -> bool {
        self.lost.last_insert_id || self.has_unreadable_programs || !self.unsurveyed.is_empty()
    }

    /// Takes the names of the stored functions, views and tables with triggers. Fails if one may have created state that
    /// was lost with the previous server.
    pub(super) fn record_programs(&mut self, names: Vec<Vec<u8>>) -> Result<(), &'static str> {
        if !self.unsurveyed.is_empty() && names.iter().any(|name| self.unsurveyed.may_contain(name)) {
            return Err("any state that a stored function or trigger had just created");
        }
        self.unsurveyed = Words::default();
        if self.lost.last_insert_id || self.has_unreadable_programs {
            self.programs = names;
        }
        Ok(())
    }
}
