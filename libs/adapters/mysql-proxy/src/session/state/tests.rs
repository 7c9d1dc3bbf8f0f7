//! The state's decisions for given statements and responses.

use bloodraven_mysql_protocol::sql::scan;

use super::*;
use crate::session::captured::split_roles;

/// OK packets.
const MANUAL_COMMIT: &[u8] = &[0, 0, 0, 0, 0, 0, 0];
const IN_TRANSACTION: &[u8] = &[0, 0, 0, 1, 0, 0, 0];
const AUTOCOMMIT: &[u8] = &[0, 0, 0, 2, 0, 0, 0];
const WITH_INSERT_ID: &[u8] = &[0, 1, 9, 2, 0, 0, 0];
const STATE_CHANGED: &[u8] = &[0, 0, 0, 2, 0x40, 0, 0, 0, 3, 2, 1, b'1'];
const ERROR: &[u8] = &[0xff];

fn effects(text: &str) -> Effects {
    scan(text.as_bytes(), Dialect::default())
}

impl State {
    fn then(mut self, text: &str, response: &[u8]) -> Self {
        self.start_statement(&effects(text));
        self.record_part(&OkPacket::parse(response).map_or(Part::Error, Part::Ok));
        self.finish_statement(&effects(text));
        self
    }
}

fn after(text: &str, response: &[u8]) -> State {
    State::default().then(text, response)
}

fn with_lost_insert_id() -> State {
    let mut state = after("INSERT INTO t VALUES ()", WITH_INSERT_ID);
    state.lose_server().unwrap();
    state.record_programs(vec![b"audited".to_vec()]).unwrap();
    state
}

/// A lost `ROW_COUNT()` stays lost after a procedure that may have left it unchanged.
#[test]
fn an_idle_procedure_keeps_a_lost_row_count() {
    for (text, response, is_lost) in [
        ("CALL p()", AUTOCOMMIT, true),
        ("CALL p()", WITH_INSERT_ID, false),
        ("DO 1", AUTOCOMMIT, false),
    ] {
        let refusal = with_lost_insert_id()
            .then(text, response)
            .refusal(&effects("SELECT ROW_COUNT()"));
        assert_eq!(refusal.is_some(), is_lost, "{text}");
    }
}

/// A savepoint pins although the status shows no transaction, also from a procedure or a batch that fails later.
#[test]
fn a_savepoint_pins() {
    for (text, response) in [
        ("SAVEPOINT s", MANUAL_COMMIT),
        ("COMMIT; CALL p()", MANUAL_COMMIT),
        ("SAVEPOINT s; DO x; COMMIT", ERROR),
    ] {
        assert!(after(text, response).pin().is_some(), "{text}");
    }
    assert_eq!(after("SAVEPOINT s", AUTOCOMMIT).pin(), None);
}

/// Only the end of the transaction removes a savepoint's pin.
#[test]
fn a_savepoint_ends_with_its_transaction() {
    let saved = || after("SAVEPOINT s", MANUAL_COMMIT);
    for (text, stays) in [
        ("ROLLBACK WORK TO s", true),
        ("/*!99999 COMMIT */", true),
        ("DO 1", true),
        ("ROLLBACK", false),
        ("COMMIT", false),
    ] {
        assert_eq!(saved().then(text, MANUAL_COMMIT).pin().is_some(), stays, "{text}");
    }
    assert_eq!(
        saved()
            .then("TABLE t", IN_TRANSACTION)
            .then("DROP TABLE t", MANUAL_COMMIT)
            .pin(),
        None
    );
}

/// A certain read of a lost insert ID is refused, and a possible one ends the session.
#[test]
fn a_lost_insert_id_is_never_read() {
    let (certain, possible) = (Some(Refusal::Reads("LAST_INSERT_ID()")), Some(Refusal::MayReadInsertId));
    for (text, expected) in [
        ("DO 1; SELECT LAST_INSERT_ID()", certain),
        ("CREATE TABLE u SELECT @@identity AS event", certain),
        ("INSERT INTO t VALUES (); SELECT LAST_INSERT_ID()", possible),
        ("CALL p()", possible),
        ("DELETE FROM `Audited`", possible),
        ("INSERT INTO t VALUES ('audited')", None),
    ] {
        assert_eq!(with_lost_insert_id().refusal(&effects(text)), expected, "{text}");
    }
}

/// An ID in an OK packet does not prove that the lost one was replaced, but the server's value does.
#[test]
fn only_the_server_proves_a_new_insert_id() {
    let read = effects("SELECT LAST_INSERT_ID()");
    for (reported, is_refused) in [(LOST_INSERT_ID, true), (9, false)] {
        let mut state = with_lost_insert_id().then("REPLACE t VALUES (9)", WITH_INSERT_ID);
        assert!(state.refusal(&read).is_some() && state.prepare_refresh(&read));
        state.record_variable("last_insert_id", reported.to_string().as_bytes());
        assert_eq!(state.refusal(&read).is_some(), is_refused);
    }
}

/// A lost `FOUND_ROWS()` stays lost until a query succeeds.
#[test]
fn only_a_query_replaces_found_rows() {
    for (text, response, is_lost) in [
        ("SHOW WARNINGS", AUTOCOMMIT, true),
        ("SELECT x", ERROR, true),
        ("SELECT 1", AUTOCOMMIT, false),
    ] {
        assert_eq!(
            with_lost_insert_id().then(text, response).lost.found_rows,
            is_lost,
            "{text}"
        );
    }
}

/// A session that has used a stored function survives the loss of its server only if a survey came in between.
#[test]
fn a_stored_function_needs_a_survey() {
    for is_surveyed in [false, true] {
        let mut state = after("DO f()", AUTOCOMMIT);
        if is_surveyed {
            state.record_survey();
        }
        state.lose_server().unwrap();
        assert_eq!(state.record_programs(vec![b"f".to_vec()]).is_ok(), is_surveyed);
    }
}

/// A failed statement may have opened a transaction, unless `autocommit` is on.
#[test]
fn an_error_hides_the_transaction_status() {
    assert!(
        after("DO 1", MANUAL_COMMIT)
            .then("DELETE FROM t", ERROR)
            .lose_server()
            .is_err()
    );
    assert!(
        after("DO 1", AUTOCOMMIT)
            .then("DELETE FROM t", ERROR)
            .lose_server()
            .is_ok()
    );
}

/// A reported change may be a temporary table unless it can only stem from a plain assignment.
#[test]
fn changes_by_programs_are_suspect() {
    assert!(!after("SET @a = 1, sql_mode = CONCAT(@@sql_mode, '')", STATE_CHANGED).is_suspect);
    assert!(after("SET unique_checks = f()", STATE_CHANGED).is_suspect);
    assert!(after("DO f()", ERROR).then("SET @a = 1", STATE_CHANGED).is_suspect);
}

/// Reconfiguring the trackers pins a session only if they may have missed more than its assignments.
#[test]
fn untracked_statements_pin() {
    assert_eq!(
        after("SET session_track_schema = 0; SET autocommit = 1", AUTOCOMMIT).pin(),
        None
    );
    assert!(
        after("SET session_track_schema = 0; USE other", AUTOCOMMIT)
            .pin()
            .is_some()
    );
}

/// `SET ROLE NONE` is restored only if the client sent it.
#[test]
fn no_roles_are_restored_only_on_request() {
    for (text, expected) in [("DO 1", None), ("SET ROLE NONE", Some("SET ROLE NONE"))] {
        let mut captured = after(text, AUTOCOMMIT).captured;
        captured.record_roles("NONE".to_owned());
        assert_eq!(captured.role_statement().as_deref(), expected);
    }
}

/// A comma in the name of a role does not split it.
#[test]
fn roles_are_split_outside_quotes() {
    assert_eq!(split_roles("`a``,b`@`%`,`c`@`%`"), ["`a``,b`@`%`", "`c`@`%`"]);
}

/// Dynamic SQL needs a lost `FOUND_ROWS()` only if the session has assigned a text that calls it.
#[test]
fn dynamic_sql_is_judged_by_its_text() {
    for (text, refusal) in [
        ("SELECT 1", None),
        ("SELECT found_rows()", Some(Refusal::Reads("FOUND_ROWS()"))),
    ] {
        let mut state = after(&format!("SET @s = '{text}'"), AUTOCOMMIT);
        state.lost.found_rows = true;
        assert_eq!(state.refusal(&effects("PREPARE s FROM @s")), refusal);
    }
}

/// A program whose name is not ASCII concerns only the statements that have such a name.
#[test]
fn an_unusual_name_does_not_match_every_statement() {
    let mut state = with_lost_insert_id();
    state.record_programs(vec!["übersicht".into()]).unwrap();
    assert_eq!(state.refusal(&effects("SELECT 'ü' FROM `t`")), None);
    assert_eq!(
        state.refusal(&effects("TABLE Übersicht")),
        Some(Refusal::MayReadInsertId)
    );
}
