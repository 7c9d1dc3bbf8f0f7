//! Scans SQL text for the effects that no session tracker reports. This is a lexer and not a parser, and it cannot see
//! into stored programs.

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
    /// The values that the first statement reads. Later statements read those of their predecessor.
    pub reads: History,
    /// It may create state that only the server knows, such as a user variable, a lock or a temporary table.
    pub may_hide_state: bool,
    /// `LAST_INSERT_ID(expr)`.
    pub sets_last_insert_id: bool,
    /// `SQL_CALC_FOUND_ROWS`.
    pub counts_found_rows: bool,
    /// It sets a `session_track_*` variable.
    pub sets_trackers: bool,
    /// `SET RESOURCE GROUP`.
    pub sets_resource_group: bool,
    /// It creates a temporary table with `ENGINE = BLACKHOLE`, of which the server shows no trace.
    pub creates_blackhole_table: bool,
    /// The last statement is `XA PREPARE`.
    pub prepares_xa: bool,
}

/// A `KILL` statement with a literal ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kill {
    /// The connection ID.
    pub id: u32,
    /// `KILL QUERY`.
    pub is_query: bool,
}

/// Finds the effects of `text`. `backslash_escapes` is false under the SQL mode `NO_BACKSLASH_ESCAPES`.
pub fn scan(text: &[u8], backslash_escapes: bool) -> Effects {
    let mut effects = Effects::default();
    let (mut verb, mut before, mut previous) = (Token::NONE, Token::NONE, Token::NONE);
    let (mut is_first, mut is_temporary, mut reads) = (true, false, History::default());
    for token in Tokens::new(text, backslash_escapes) {
        if token.is(";") {
            (verb, is_first, is_temporary) = (Token::NONE, false, false);
            continue;
        }
        if verb.0.is_empty() {
            verb = token;
            effects.prepares_xa = false;
            effects.may_hide_state |= verb.is_any(&["CALL", "HANDLER", "PREPARE", "EXECUTE", "FLUSH"]);
        }
        if previous.is("(") {
            reads.row_count |= before.is("ROW_COUNT");
            reads.found_rows |= before.is("FOUND_ROWS");
            reads.last_insert_id |= before.is("LAST_INSERT_ID") && token.is(")");
            effects.sets_last_insert_id |= before.is("LAST_INSERT_ID") && !token.is(")");
            effects.may_hide_state |= before.is_any(&["GET_LOCK", "service_get_read_locks", "service_get_write_locks"]);
        } else if previous.is("@@") || (previous.is(".") && before.is_any(&["SESSION", "LOCAL"])) {
            reads.warnings |= token.is_any(&["warning_count", "error_count"]);
            reads.last_insert_id |= token.is_any(&["last_insert_id", "identity"]);
        }
        if verb.is("SET") {
            effects.sets_trackers |= token.starts_with("session_track_");
            effects.sets_resource_group |= previous.is("SET") && token.is("RESOURCE");
            effects.may_hide_state |= previous.is("SET") && token.is("ROLE");
        } else if verb.is("SHOW") {
            reads.warnings |= previous.is_any(&["SHOW", ")"]) && token.is_any(&["WARNINGS", "ERRORS"]);
        } else if verb.is("GET") {
            reads.warnings = true;
            reads.row_count |= token.is("ROW_COUNT");
        }
        effects.prepares_xa |= verb.is("XA") && token.is("PREPARE");
        effects.counts_found_rows |= token.is("SQL_CALC_FOUND_ROWS");
        is_temporary |= previous.is("CREATE") && token.is("TEMPORARY");
        effects.creates_blackhole_table |= is_temporary
            && (previous.is("ENGINE") || before.is("ENGINE"))
            && token.is_any(&["BLACKHOLE", "'BLACKHOLE'", "\"BLACKHOLE\"", "`BLACKHOLE`"]);
        effects.may_hide_state |= token.is("@") || is_temporary || (previous.is("LOCK") && token.is("INSTANCE"));
        // The definition of a stored program reads nothing yet.
        if is_first && !verb.is("CREATE") {
            effects.reads = reads;
        }
        (before, previous) = (previous, token);
    }
    effects
}

/// The names, in lowercase, that the `SET` statements in `text` assign to, other than those of user variables.
pub fn assigned_variables(text: &[u8], backslash_escapes: bool) -> Vec<String> {
    let (mut verb, mut before, mut previous) = (Token::NONE, Token::NONE, Token::NONE);
    let mut names = Vec::new();
    for token in Tokens::new(text, backslash_escapes) {
        if verb.0.is_empty() || previous.is(";") {
            verb = token;
        }
        let is_name = previous
            .0
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        let is_target = before.is_any(&["SET", ",", "SESSION", "LOCAL", "@@", "."]);
        if verb.is("SET") && token.is_any(&["=", ":"]) && is_name && is_target {
            names.push(String::from_utf8_lossy(previous.0).to_ascii_lowercase());
        }
        (before, previous) = (previous, token);
    }
    names
}

/// Recognises a text that consists of one `KILL` statement.
pub fn parse_kill(text: &[u8]) -> Option<Kill> {
    let mut tokens = Tokens::new(text, true).peekable();
    tokens.next_if(|token| token.is("KILL"))?;
    let scope = tokens.next_if(|token| token.is_any(&["QUERY", "CONNECTION"]));
    let kill = Kill {
        id: std::str::from_utf8(tokens.next()?.0).ok()?.parse().ok()?,
        is_query: scope.is_some_and(|scope| scope.is("QUERY")),
    };
    tokens.all(|token| token.is(";")).then_some(kill)
}

/// A word, a quoted text with its quotes, `@@`, or one other character.
#[derive(Clone, Copy)]
struct Token<'a>(&'a [u8]);

impl Token<'_> {
    const NONE: Self = Self(&[]);

    #[inline]
    fn is(self, word: &str) -> bool {
        self.0.eq_ignore_ascii_case(word.as_bytes())
    }

    #[inline]
    fn is_any(self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    fn starts_with(self, prefix: &str) -> bool {
        self.0.get(..prefix.len()).is_some_and(|head| Token(head).is(prefix))
    }
}

struct Tokens<'a> {
    rest: &'a [u8],
    backslash_escapes: bool,
    /// Inside `/*! … */`, whose content the server executes.
    is_in_versioned_comment: bool,
}

impl<'a> Tokens<'a> {
    const fn new(rest: &'a [u8], backslash_escapes: bool) -> Self {
        Self {
            rest,
            backslash_escapes,
            is_in_versioned_comment: false,
        }
    }

    /// The length of a quoted text. A doubled quote starts another token, which makes no difference here.
    fn quoted_length(&self, quote: u8) -> usize {
        let mut length = 1;
        while let Some(&byte) = self.rest.get(length) {
            length += 1;
            if byte == quote {
                break;
            }
            length += usize::from(byte == b'\\' && self.backslash_escapes && quote != b'`');
        }
        length
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let is_word = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
        loop {
            let rest = self.rest;
            let (length, is_token) = match rest {
                [] => return None,
                [0..=b' ', ..] => (1, false),
                [b'/', b'*', b'!', tail @ ..] => {
                    self.is_in_versioned_comment = true;
                    (3 + tail.iter().take_while(|byte| byte.is_ascii_digit()).count(), false)
                }
                [b'*', b'/', ..] if self.is_in_versioned_comment => {
                    self.is_in_versioned_comment = false;
                    (2, false)
                }
                [b'/', b'*', tail @ ..] => (4 + tail.windows(2).take_while(|pair| pair != b"*/").count(), false),
                [b'#', ..] | [b'-', b'-', 0..=b' ', ..] => {
                    (rest.iter().take_while(|byte| **byte != b'\n').count(), false)
                }
                [quote @ (b'\'' | b'"' | b'`'), ..] => (self.quoted_length(*quote), true),
                [b'@', b'@', ..] => (2, true),
                _ => (rest.iter().take_while(is_word).count().max(1), true),
            };
            let token = self.rest.split_off(..length.min(rest.len()))?;
            if is_token {
                return Some(Token(token));
            }
        }
    }
}
