//! Scans SQL text for the effects that no session tracker reports. This is a lexer and not a parser.

mod flow;
mod lexer;
mod programs;
mod storage;
mod words;

pub use self::lexer::{Dialect, Encoding};
use self::lexer::{Token, Tokens};
pub use self::programs::{Program, ProgramKind, Programs};
pub use self::storage::external_storage_clause;
pub use self::words::Words;

/// The keywords of the statements that activate triggers. They are among a statement's [`Words`].
pub const WRITE_VERBS: [&str; 5] = ["INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD"];

/// Values that describe a session's earlier statements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// `ROW_COUNT()`.
    pub row_count: bool,
    /// `FOUND_ROWS()`.
    pub found_rows: bool,
    /// The warnings and errors.
    pub warnings: bool,
    /// `LAST_INSERT_ID()`.
    pub last_insert_id: bool,
}

impl History {
    /// The values of its caller that a stored program or a view can read and that a move can destroy.
    pub const COUNTS: Self = Self {
        row_count: true,
        found_rows: true,
        warnings: false,
        last_insert_id: false,
    };

    /// The name of a value that is in both sets.
    pub fn common_with(self, other: Self) -> Option<&'static str> {
        [
            (self.row_count && other.row_count, "ROW_COUNT()"),
            (self.found_rows && other.found_rows, "FOUND_ROWS()"),
            (self.warnings && other.warnings, "the list of warnings"),
            (self.last_insert_id && other.last_insert_id, "LAST_INSERT_ID()"),
        ]
        .into_iter()
        .find_map(|(is_common, name)| is_common.then_some(name))
    }

    /// Whether the set has a value that no statement can restore on another server.
    pub const fn has_diagnostics(self) -> bool {
        self.row_count || self.found_rows || self.warnings
    }
}

/// The effects of one or more statements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The values of earlier commands that it reads.
    pub reads: History,
    /// The values of earlier commands that its stored programs read, according to [`Programs::add_effects`].
    pub programs_read: History,
    /// It may read an earlier command's `LAST_INSERT_ID()`, depending on a stored program or on its own inserts.
    pub may_read_insert_id: bool,
    /// It may change `LAST_INSERT_ID()`, even if it fails or its OK packet has no ID.
    pub may_set_insert_id: bool,
    /// It may create state that only the server knows, such as a user variable, a lock or a temporary table.
    pub may_hide_state: bool,
    /// It may leave a lock or a temporary table. The trackers do not report `CREATE TEMPORARY TABLE … SELECT`.
    pub may_pin: bool,
    /// It is more than `USE` or an assignment of plain values, so it may run a stored program.
    pub may_run_programs: bool,
    /// `CALL`.
    pub calls: bool,
    /// It may set a savepoint.
    pub may_set_savepoint: bool,
    /// If it succeeds, it ends the transaction and sets no savepoint afterwards.
    pub ends_transaction: bool,
    /// If it succeeds, it replaces `FOUND_ROWS()`.
    pub sets_found_rows: bool,
    /// If it returns a result set, it replaces `FOUND_ROWS()`.
    pub may_select: bool,
    /// `SQL_CALC_FOUND_ROWS`.
    pub counts_found_rows: bool,
    /// It sets a `session_track_*` variable.
    pub sets_trackers: bool,
    /// After that, it may change more than the variables that it names.
    pub evades_trackers: bool,
    /// `SET ROLE`.
    pub sets_role: bool,
    /// `KILL`, other than of the session itself.
    pub kills: bool,
    /// It has a string from which dynamic SQL can build a `KILL`.
    pub quotes_kill: bool,
    /// The same for `FOUND_ROWS()`.
    pub quotes_found_rows: bool,
    /// It prepares the text of a variable.
    pub prepares_unknown_text: bool,
    /// The last statement is `XA PREPARE`.
    pub prepares_xa: bool,
    /// Its keywords and identifiers.
    pub words: Words,
}

/// A `KILL` statement with a literal ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kill {
    /// The connection ID.
    pub id: u32,
    /// `KILL QUERY`.
    pub is_query: bool,
}

/// Finds the effects of `text`.
pub fn scan(text: &[u8], dialect: Dialect) -> Effects {
    let (mut effects, mut tokens) = (Effects::default(), Tokens::new(text, dialect));
    let is_ambiguous = scan_batch(&mut effects, &mut tokens) && text.contains(&b'\\');
    if is_ambiguous || tokens.has_optional_comment {
        // Where the later strings end, or which comments the server skips, is unknown, so every possibility counts.
        for other in Dialect::all().filter(|_| is_ambiguous).chain([dialect]) {
            scan_batch(&mut effects, &mut Tokens::new(text, other).for_oldest_server());
            scan_batch(&mut effects, &mut Tokens::new(text, other));
        }
        (effects.ends_transaction, effects.sets_found_rows) = (false, false);
    }
    effects
}

/// Whether a statement that begins with `text` may create, change or drop a stored program or a view.
pub fn may_change_definitions(text: &[u8]) -> bool {
    let verb = Tokens::new(text, Dialect::default()).for_oldest_server().next();
    verb.is_none_or(|verb| verb.is_any(&["CREATE", "ALTER", "DROP", "RENAME"]))
}

/// Returns whether a statement follows one that may change the dialect.
fn scan_batch(effects: &mut Effects, tokens: &mut Tokens<'_>) -> bool {
    // The values that the statements so far have replaced, or in the case of the insert ID may have.
    let (mut replaced, mut changes_dialect, mut is_ambiguous) = (History::default(), false, false);
    while let Some(verb) = tokens.find(|token| !token.is(";")) {
        is_ambiguous |= changes_dialect;
        effects.evades_trackers |= effects.sets_trackers && !verb.is_any(&["SET", "SELECT", "SHOW"]);
        let statement = scan_statement(effects, verb, tokens);
        changes_dialect |= statement.changes_dialect;
        let reads = statement.reads;
        if statement.is_definition {
            // The body of a stored program reads nothing yet, but the next command may run it.
            effects.may_read_insert_id = true;
        } else {
            effects.reads.row_count |= reads.row_count && !replaced.row_count;
            effects.reads.found_rows |= reads.found_rows && !replaced.found_rows;
            effects.reads.warnings |= reads.warnings && !replaced.warnings;
            effects.reads.last_insert_id |= reads.last_insert_id && !replaced.last_insert_id;
            effects.may_read_insert_id |= reads.last_insert_id;
        }
        // The server may skip a versioned comment, so a statement that starts in one proves nothing.
        let is_certain = !verb.is_conditional;
        effects.ends_transaction |= statement.ends_transaction && is_certain;
        replaced.row_count |= !verb.is("CALL");
        replaced.warnings |= !reads.warnings;
        replaced.found_rows |= is_certain && verb.is_any(&["SELECT", "DO", "TABLE", "("]);
        replaced.last_insert_id = effects.may_set_insert_id;
    }
    effects.sets_found_rows = replaced.found_rows;
    is_ambiguous
}

/// The effects of a statement that depend on its place in a batch.
#[derive(Default)]
struct Statement {
    reads: History,
    creates_table: bool,
    is_definition: bool,
    ends_transaction: bool,
    changes_dialect: bool,
}

fn scan_statement<'a>(effects: &mut Effects, verb: Token<'a>, tokens: &mut Tokens<'a>) -> Statement {
    let (mut statement, is_opaque) = (Statement::default(), verb.is_any(&["CALL", "EXECUTE"]));
    if is_opaque || verb.is("SAVEPOINT") {
        (effects.may_set_savepoint, effects.ends_transaction) = (true, false);
    }
    effects.prepares_xa = false;
    effects.calls |= verb.is("CALL");
    effects.may_pin |= is_opaque || verb.is_any(&["HANDLER", "FLUSH", "PREPARE"]);
    effects.may_run_programs |= !verb.is_any(&["SET", "USE"]);
    effects.may_select |= is_opaque || verb.is("WITH");
    effects.may_read_insert_id |= is_opaque;
    effects.may_set_insert_id |= is_opaque || verb.is_any(&["INSERT", "REPLACE", "LOAD", "CREATE", "ALTER"]);
    let writes = verb.is_any(&WRITE_VERBS);
    if writes {
        effects.words.insert(verb);
    }
    if verb.is("KILL") {
        let mut rest = tokens.clone().take_while(|token| !token.is(";"));
        effects.kills |= !rest.all(|token| token.is_any(&["QUERY", "CONNECTION", "CONNECTION_ID", "(", ")"]));
    }
    statement.ends_transaction = verb.is_any(&["COMMIT", "ROLLBACK"]);

    statement.reads.warnings = verb.is("GET");
    let has_clauses = verb.is_any(&["SET", "SHOW", "GET", "XA", "CREATE", "LOCK", "ROLLBACK", "PREPARE"]);
    let (mut before, mut previous) = (Token::NONE, verb);
    for token in tokens.take_while(|token| !token.is(";")) {
        let reads = &mut statement.reads;
        effects.words.insert(token);
        if previous.is("(") {
            let function = before.name();
            reads.row_count |= function.is("ROW_COUNT");
            reads.found_rows |= function.is("FOUND_ROWS");
            reads.last_insert_id |= function.is("LAST_INSERT_ID") && token.is(")");
            effects.may_set_insert_id |= function.is("LAST_INSERT_ID") && !token.is(")");
            effects.may_pin |= function.is_any(&[
                "GET_LOCK",
                "service_get_read_locks",
                "service_get_write_locks",
                "version_tokens_lock_shared",
                "version_tokens_lock_exclusive",
            ]);
            // Drivers compose their `sql_mode` with these.
            effects.may_run_programs |= !before.is_any(&["CONCAT", "REPLACE"]);
        } else if previous.is("@@") || (previous.is(".") && before.is_any(&["SESSION", "LOCAL"])) {
            reads.warnings |= token.name().is_any(&["warning_count", "error_count"]);
            reads.last_insert_id |= token.name().is_any(&["last_insert_id", "identity"]);
        }
        effects.counts_found_rows |= token.is("SQL_CALC_FOUND_ROWS");
        effects.may_hide_state |= token.is("@");
        if !writes && token.is_string() {
            effects.quotes_kill |= is_quoted_kill(token);
            effects.quotes_found_rows |= contains_ignoring_case(token.text, b"FOUND_ROWS(");
        }
        if has_clauses {
            scan_clause(effects, &mut statement, verb, previous, token);
        }
        (before, previous) = (previous, token);
    }
    effects.may_hide_state |= effects.may_pin || effects.sets_role;
    statement
}

/// Handles a token whose meaning depends on the statement's verb.
fn scan_clause(
    effects: &mut Effects,
    statement: &mut Statement,
    verb: Token<'_>,
    previous: Token<'_>,
    token: Token<'_>,
) {
    if verb.is("SET") {
        let name = token.name();
        effects.sets_trackers |= name.starts_with("session_track_");
        effects.evades_trackers |= effects.sets_trackers && token.is("TRANSACTION");
        effects.sets_role |= previous.is("SET") && token.is("ROLE");
        effects.may_hide_state |= previous.is("SET") && token.is("RESOURCE");
        // With this variable, `id IS NULL` selects the last inserted row.
        effects.may_read_insert_id |= name.is("sql_auto_is_null");
        statement.changes_dialect |= name.is_any(&["sql_mode", "NAMES"]) || name.starts_with("char");
    } else if verb.is("SHOW") {
        statement.reads.warnings |= previous.is_any(&["SHOW", ")"]) && token.is_any(&["WARNINGS", "ERRORS"]);
    } else if verb.is("GET") {
        statement.reads.row_count |= token.is("ROW_COUNT");
    } else if verb.is("CREATE") {
        effects.may_pin |= previous.is("CREATE") && token.is("TEMPORARY");
        statement.creates_table |= token.is("TABLE");
        statement.is_definition |=
            !statement.creates_table && token.is_any(&["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT", "VIEW"]);
    } else if verb.is("PREPARE") {
        // The session cannot move between here and `EXECUTE`.
        let mut inner = Tokens::new(token.unquoted(), Dialect::default());
        effects.kills |= inner.clone().next().is_some_and(|verb| verb.is("KILL"));
        effects.prepares_unknown_text |= token.is("@");
        statement.reads.found_rows |= inner.any(|token| token.name().is("FOUND_ROWS"));
    } else {
        effects.prepares_xa |= verb.is("XA") && token.is("PREPARE");
        effects.may_pin |= previous.is("LOCK") && token.is("INSTANCE");
        statement.ends_transaction &= !token.is("TO");
    }
}

fn contains_ignoring_case(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len().max(1))
        .any(|window| window.eq_ignore_ascii_case(part))
}

/// Whether the token is a string with a `KILL` statement, or with its beginning.
fn is_quoted_kill(token: Token<'_>) -> bool {
    let mut inner = Tokens::new(token.unquoted(), Dialect::default());
    let is_argument =
        |next: Token<'_>| next.is_any(&["QUERY", "CONNECTION"]) || !next.text.iter().any(u8::is_ascii_alphabetic);
    token.is_string() && inner.next().is_some_and(|verb| verb.is("KILL")) && inner.next().is_none_or(is_argument)
}

/// The names, in lowercase, that the `SET` statements in `text` assign to, other than those of user variables.
pub fn assigned_variables(text: &[u8], dialect: Dialect) -> Vec<String> {
    let (mut verb, mut before, mut previous) = (Token::NONE, Token::NONE, Token::NONE);
    let mut names = Vec::new();
    for token in Tokens::new(text, dialect) {
        if verb.text.is_empty() || previous.is(";") {
            verb = token;
        }
        let is_name = previous
            .name()
            .text
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        let is_target = before.is_any(&["SET", ",", "SESSION", "LOCAL", "@@", "."]);
        if verb.is("SET") && token.is_any(&["=", ":"]) && is_name && is_target {
            names.push(String::from_utf8_lossy(previous.name().text).to_ascii_lowercase());
        }
        (before, previous) = (previous, token);
    }
    names
}

/// Recognises a text that consists of one `KILL` statement.
pub fn parse_kill(text: &[u8]) -> Option<Kill> {
    let mut tokens = Tokens::new(text, Dialect::default()).peekable();
    tokens.next_if(|token| token.is("KILL"))?;
    let scope = tokens.next_if(|token| token.is_any(&["QUERY", "CONNECTION"]));
    let kill = Kill {
        id: std::str::from_utf8(tokens.next()?.unquoted()).ok()?.parse().ok()?,
        is_query: scope.is_some_and(|scope| scope.is("QUERY")),
    };
    tokens.all(|token| token.is(";")).then_some(kill)
}
