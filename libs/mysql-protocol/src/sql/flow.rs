//! Follows the statements and blocks of a stored program or a batch, to tell whose row counts an expression would read.

use super::History;
use super::lexer::Token;

/// The beginnings of statements and conditions that keep `ROW_COUNT()`.
const CONTROL_VERBS: [&str; 17] = [
    "", "SET", "DECLARE", "GET", "RETURN", "LEAVE", "ITERATE", "OPEN", "FETCH", "CLOSE", "IF", "ELSEIF", "CASE",
    "WHEN", "WHILE", "UNTIL", "END",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    Plain,
    Conditional,
    /// It is declared first, but runs after another statement. The value is [`Flow::replaced`] outside it.
    Handler(History),
}

pub(super) struct Flow<'a> {
    /// The first keyword of the current statement or condition. Empty between them.
    pub(super) verb: Token<'a>,
    /// The counts that are no longer the caller's. A write counts even in a branch, because a program that reads
    /// `ROW_COUNT()` after that branch means its own.
    pub(super) replaced: History,
    is_body: bool,
    blocks: Vec<Block>,
    /// The open `CASE` expressions, whose keywords are also those of statements.
    case_depth: u32,
    is_in_condition_list: bool,
}

impl<'a> Flow<'a> {
    pub(super) fn new(is_body: bool) -> Self {
        Self {
            verb: Token::NONE,
            replaced: History::default(),
            is_body,
            blocks: Vec::new(),
            case_depth: 0,
            is_in_condition_list: false,
        }
    }

    pub(super) fn advance(&mut self, previous: Token<'a>, token: Token<'a>) {
        if token.is(";") {
            self.end_statement();
        } else if self.is_in_condition_list {
            if !token.is(",") && !previous.is_any(&["FOR", ",", "SQLSTATE", "VALUE", "NOT"]) {
                self.is_in_condition_list = false;
                self.start_statement(token);
            }
        } else if self.verb.is("") || (self.verb.is("WITH") && previous.is(")") && token.is_any(&["UPDATE", "DELETE"]))
        {
            self.start_statement(token);
        } else if self.is_body {
            self.continue_statement(previous, token);
        }
    }

    fn start_statement(&mut self, token: Token<'a>) {
        self.verb = token;
        if !self.is_body {
            return;
        }
        if token.is_any(&["BEGIN", "LOOP", "REPEAT"]) {
            self.blocks.push(Block::Plain);
            self.verb = Token::NONE;
        } else if token.is_any(&["IF", "CASE", "WHILE"]) {
            self.blocks.push(Block::Conditional);
        } else if token.is("ELSE") {
            self.verb = Token::NONE;
        } else if token.is_any(&["END", "UNTIL"]) {
            self.blocks.pop();
        }
    }

    fn continue_statement(&mut self, previous: Token<'a>, token: Token<'a>) {
        let ends_label = token.is(":") && previous.text == self.verb.text;
        let ends_condition = token.is(if self.verb.is("WHILE") { "DO" } else { "THEN" }) && self.case_depth == 0;
        if ends_label || ends_condition {
            self.verb = Token::NONE;
        } else if token.is("CASE") {
            self.case_depth += 1;
        } else if token.is("END") {
            self.case_depth = self.case_depth.saturating_sub(1);
        } else if self.verb.is("SELECT") && token.is("INTO") {
            self.verb = token;
        } else if self.verb.is("DECLARE") && previous.is("HANDLER") && token.is("FOR") {
            self.blocks.push(Block::Handler(self.replaced));
            (
                self.replaced.row_count,
                self.replaced.found_rows,
                self.is_in_condition_list,
            ) = (true, true, true);
        }
    }

    fn end_statement(&mut self) {
        let is_optional_output = self.verb.is("SELECT") && self.blocks.contains(&Block::Conditional);
        self.replaced.row_count |= !self.is_body || !(self.verb.is_any(&CONTROL_VERBS) || is_optional_output);
        self.replaced.found_rows |= self.verb.is_any(&[
            "SELECT", "INTO", "WITH", "(", "TABLE", "DO", "SHOW", "OPEN", "CALL", "EXECUTE",
        ]);
        if let Some(Block::Handler(outside)) = self.blocks.pop_if(|block| matches!(block, Block::Handler(_))) {
            self.replaced = outside;
        }
        (self.verb, self.case_depth) = (Token::NONE, 0);
    }
}
