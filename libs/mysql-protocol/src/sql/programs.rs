//! Finds the stored programs that depend on values which a move destroys: their caller's row counts, or a connection ID.

use std::collections::HashMap;

use super::lexer::{Dialect, Token, Tokens};
use super::{Effects, WRITE_VERBS, is_quoted_kill};

/// How a statement runs a stored program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProgramKind {
    /// It calls the function or procedure by name.
    Routine,
    /// It writes to the trigger's table.
    Trigger,
}

/// The definition of a stored program.
#[derive(Clone, Copy, Debug)]
pub struct Program<'a> {
    /// What `name` refers to.
    pub kind: ProgramKind,
    /// The name of the routine, or of the trigger's table, without the schema.
    pub name: &'a [u8],
    /// The statement or block that it runs.
    pub body: &'a [u8],
}

/// What a program does, including through the programs that it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Behavior {
    reads_row_count: bool,
    reads_found_rows: bool,
    kills: bool,
    quotes_kill: bool,
    prepares: bool,
}

impl Behavior {
    fn add(&mut self, other: Self) {
        self.reads_row_count |= other.reads_row_count;
        self.reads_found_rows |= other.reads_found_rows;
        self.kills |= other.kills;
        self.quotes_kill |= other.quotes_kill;
        self.prepares |= other.prepares;
    }
}

/// The programs with any such behavior, by their names in lowercase. Most servers have none.
#[derive(Debug, Default)]
pub struct Programs(HashMap<(ProgramKind, Vec<u8>), Behavior>);

impl Programs {
    /// Analyzes the definitions.
    pub fn new(definitions: &[Program<'_>]) -> Self {
        let (mut known, mut has_grown) = (Self::default(), true);
        // Each pass follows at least one more level of calls.
        while std::mem::take(&mut has_grown) {
            for program in definitions {
                let found = known.scan(Tokens::new(program.body, Dialect::default()), true);
                if found != Behavior::default() {
                    let entry = known
                        .0
                        .entry((program.kind, program.name.to_ascii_lowercase()))
                        .or_default();
                    let before = *entry;
                    entry.add(found);
                    has_grown |= *entry != before;
                }
            }
        }
        known
    }

    /// Adds the effects of the programs that `text` runs.
    pub fn add_effects(&self, text: &[u8], dialect: Dialect, effects: &mut Effects) {
        if self.0.keys().any(|(_, name)| effects.words.may_contain(name)) {
            let found = self.scan(Tokens::new(text, dialect), false);
            effects.programs_read.row_count |= found.reads_row_count;
            effects.programs_read.found_rows |= found.reads_found_rows;
            effects.kills |= found.kills;
            effects.quotes_kill |= found.quotes_kill;
            effects.prepares_unknown_text |= found.prepares;
        }
    }

    fn behavior_of(&self, kind: ProgramKind, name: Token<'_>) -> Behavior {
        let key = (kind, name.name().text.to_ascii_lowercase());
        self.0.get(&key).copied().unwrap_or_default()
    }

    /// A row count belongs to the caller until a statement that sets it has ended. Branches are not followed: a program that
    /// skips such a statement and then reads the count gets an arbitrary value on any connection.
    fn scan(&self, tokens: Tokens<'_>, is_body: bool) -> Behavior {
        let (mut found, mut statement, mut previous) = (Behavior::default(), Keywords::default(), Token::NONE);
        let (mut has_row_count, mut has_found_rows, mut is_in_handler_block) = (false, false, false);
        for token in tokens {
            let mut here = if is_body {
                direct_behavior(previous, token)
            } else {
                Behavior::default()
            };
            if token.is("(") && !statement.names_routine {
                here.add(self.behavior_of(ProgramKind::Routine, previous));
            } else if statement.calls {
                here.add(self.behavior_of(ProgramKind::Routine, token));
            } else if statement.writes {
                here.add(self.behavior_of(ProgramKind::Trigger, token));
            }
            // A handler is declared first, but runs after another statement.
            let is_in_handler = statement.declares_handler || is_in_handler_block;
            here.reads_row_count &= !has_row_count && !is_in_handler;
            here.reads_found_rows &= !has_found_rows && !is_in_handler;
            found.add(here);
            statement.record(previous, token);
            is_in_handler_block |= statement.declares_handler && token.is("BEGIN");
            if token.is(";") {
                if !statement.declares && !is_in_handler {
                    has_found_rows |= statement.selects || statement.calls;
                    has_row_count |= has_found_rows || statement.writes || !is_body;
                }
                is_in_handler_block &= !previous.is("END");
                statement = Keywords::default();
            }
            previous = token;
        }
        found
    }
}

/// What the keywords of a statement have shown so far.
#[derive(Default)]
struct Keywords {
    calls: bool,
    writes: bool,
    selects: bool,
    declares: bool,
    declares_handler: bool,
    /// As in `CREATE FUNCTION f(`, which is no call.
    names_routine: bool,
}

impl Keywords {
    fn record(&mut self, previous: Token<'_>, token: Token<'_>) {
        self.calls |= token.is("CALL");
        self.writes |= token.is_any(&WRITE_VERBS) && !previous.is("FOR");
        self.selects |= token.is_any(&["SELECT", "EXECUTE", "OPEN"]);
        self.declares |= token.is("DECLARE");
        self.declares_handler |= previous.is("HANDLER") && token.is("FOR");
        self.names_routine |= token.is_any(&["FUNCTION", "PROCEDURE"]);
    }
}

fn direct_behavior(previous: Token<'_>, token: Token<'_>) -> Behavior {
    let starts_statement = previous.is_any(&["", ";", "BEGIN", "THEN", "ELSE", "DO", "LOOP", "REPEAT"]);
    Behavior {
        reads_row_count: token.is("(") && previous.name().is("ROW_COUNT"),
        reads_found_rows: token.is("(") && previous.name().is("FOUND_ROWS"),
        kills: starts_statement && token.is("KILL"),
        quotes_kill: is_quoted_kill(token),
        prepares: starts_statement && token.is("PREPARE"),
    }
}

#[cfg(test)]
mod tests {
    use super::ProgramKind::{Routine, Trigger};
    use super::*;

    /// The effects of `text`, if the procedure `p` has this body.
    fn effects(body: &str, text: &str) -> Effects {
        let definitions = [
            (Routine, "p", body),
            (Trigger, "audited", "SET NEW.n = changed()"),
            (Routine, "Changed", "RETURN ROW_COUNT()"),
        ];
        let programs = Programs::new(&definitions.map(|(kind, name, body)| Program {
            kind,
            name: name.as_bytes(),
            body: body.as_bytes(),
        }));
        let mut effects = crate::sql::scan(text.as_bytes(), Dialect::default());
        programs.add_effects(text.as_bytes(), Dialect::default(), &mut effects);
        effects
    }

    /// A program reads its caller's count only before a statement of its own has replaced it.
    #[test]
    fn only_an_early_read_is_the_callers() {
        let handler = "BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; SELECT ROW_COUNT(); END;";
        for (body, reads) in [
            ("INSERT INTO log VALUES (ROW_COUNT())", true),
            ("INSERT INTO audited VALUES (1)", true),
            ("BEGIN DECLARE c CURSOR FOR SELECT 1; DO changed(); END", true),
            (&format!("{handler} SELECT ROW_COUNT(); END"), true),
            (&format!("{handler} DELETE FROM t; END"), false),
            ("BEGIN UPDATE t SET n = 1; SELECT ROW_COUNT(), changed(); END", false),
            ("SELECT row_count FROM t -- not ROW_COUNT()", false),
        ] {
            assert_eq!(effects(body, "CALL app.p").programs_read.row_count, reads, "{body}");
        }
    }

    /// A statement that only names a program does not run it.
    #[test]
    fn a_name_is_no_call() {
        for (text, reads) in [
            ("SELECT `CHANGED` ()", true),
            ("UPDATE app.audited SET n = 1", true),
            ("SELECT changed FROM audited FOR UPDATE", false),
            ("CREATE FUNCTION other.changed() RETURNS INT RETURN 1", false),
            ("DO 1; SELECT changed()", false),
        ] {
            assert_eq!(effects("DO 1", text).programs_read.row_count, reads, "{text}");
        }
    }

    /// `KILL` is found as a statement and as dynamic SQL, but not in comments or other text.
    #[test]
    fn kills_are_found() {
        for (body, kills) in [
            ("BEGIN IF 1 THEN KILL QUERY id; END IF; END", true),
            ("BEGIN SET @s = CONCAT('KILL ', id); PREPARE s FROM @s; END", true),
            (
                "BEGIN /* kill old rows */ SET @t = 'Kill Bill'; PREPARE s FROM @s; END",
                false,
            ),
        ] {
            let found = effects(body, "CALL p()");
            assert_eq!(
                found.kills || found.quotes_kill && found.prepares_unknown_text,
                kills,
                "{body}"
            );
        }
    }
}
