//! Follows the statements and blocks of a stored program or a batch, to tell whose row counts an expression would read.

use super::History;
use super::lexer::Token;

/// The beginnings of statements and conditions that may keep `ROW_COUNT()`.
const CONTROL_VERBS: [&str; 18] = [
    "", "CALL", "SET", "DECLARE", "GET", "RETURN", "LEAVE", "ITERATE", "OPEN", "FETCH", "CLOSE", "IF", "ELSEIF",
    "CASE", "WHEN", "WHILE", "UNTIL", "END",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockKind {
    /// It runs, or one of its branches does.
    Certain,
    Optional,
    /// It is declared first, but runs after another statement.
    Handler,
}

struct Block {
    kind: BlockKind,
    /// [`Flow::replaced`] at its start.
    at_entry: History,
    /// The counts that every path to its end so far has replaced.
    at_exit: History,
}

impl Block {
    fn add_exit(&mut self, replaced: History) {
        self.at_exit.row_count &= replaced.row_count;
        self.at_exit.found_rows &= replaced.found_rows;
    }
}

pub(super) struct Flow<'a> {
    /// The first keyword of the current statement or condition. Empty between them.
    pub(super) verb: Token<'a>,
    /// The counts that are no longer the caller's, whichever branches have run.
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
        if token.is_any(&["BEGIN", "LOOP", "REPEAT", "CASE"]) {
            self.open_block(BlockKind::Certain);
        } else if token.is_any(&["IF", "WHILE"]) {
            self.open_block(BlockKind::Optional);
        } else if token.is("LEAVE") {
            self.blocks.iter_mut().for_each(|block| block.add_exit(self.replaced));
        } else if token.is_any(&["END", "UNTIL"]) {
            self.close_block();
        } else if let Some(block) = self
            .blocks
            .last_mut()
            .filter(|_| token.is_any(&["ELSEIF", "WHEN", "ELSE"]))
        {
            block.add_exit(std::mem::replace(&mut self.replaced, block.at_entry));
            if token.is("ELSE") {
                block.kind = BlockKind::Certain;
            }
        }
        if token.is_any(&["BEGIN", "LOOP", "REPEAT", "ELSE"]) {
            self.verb = Token::NONE;
        }
    }

    fn open_block(&mut self, kind: BlockKind) {
        self.blocks.push(Block {
            kind,
            at_entry: self.replaced,
            at_exit: History::COUNTS,
        });
    }

    fn close_block(&mut self) {
        if let Some(mut block) = self.blocks.pop() {
            block.add_exit(self.replaced);
            self.replaced = if block.kind == BlockKind::Certain {
                block.at_exit
            } else {
                block.at_entry
            };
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
        } else if self.verb.is("DECLARE") && previous.is("HANDLER") && token.is("FOR") {
            self.open_block(BlockKind::Handler);
            (self.replaced.row_count, self.is_in_condition_list) = (true, true);
        }
    }

    fn end_statement(&mut self) {
        self.replaced.row_count |= !self.verb.is_any(if self.is_body { &CONTROL_VERBS } else { &["CALL"] });
        self.replaced.found_rows |= self
            .verb
            .is_any(&["SELECT", "WITH", "(", "TABLE", "DO", "SHOW", "OPEN", "EXECUTE"]);
        if self.blocks.last().is_some_and(|block| block.kind == BlockKind::Handler) {
            self.close_block();
        }
        (self.verb, self.case_depth) = (Token::NONE, 0);
    }
}
