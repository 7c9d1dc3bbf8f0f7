//! Finds the stored programs that depend on values which a move destroys: their caller's row counts, or a connection ID.

use std::collections::HashMap;

use super::flow::Flow;
use super::lexer::{Dialect, Token, Tokens};
use super::{Effects, WRITE_VERBS, contains_ignoring_case, is_quoted_kill};

/// How a statement runs a stored program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProgramKind {
    /// With `CALL`.
    Procedure,
    /// In an expression.
    Function,
    /// By inserting into the trigger's table.
    InsertTrigger,
    /// By updating it.
    UpdateTrigger,
    /// By deleting from it.
    DeleteTrigger,
    /// By naming it.
    View,
}

/// The definition of a stored program.
#[derive(Clone, Debug)]
pub struct Program {
    /// What `name` refers to.
    pub kind: ProgramKind,
    /// Its schema, which is also the default one of its statements.
    pub schema: Vec<u8>,
    /// The name of the routine or view, or of the trigger's table.
    pub name: Vec<u8>,
    /// The statement or block that it runs. Empty for a view whose definition cannot be read.
    pub body: Vec<u8>,
    /// The settings with which it was created.
    pub dialect: Dialect,
}

impl Program {
    /// Whether a statement that shows no sign of it could leave a user variable, a lock or a temporary table by running this
    /// program. The search ignores where strings end, and a body that cannot be read counts.
    pub fn may_hide_state(&self) -> bool {
        let words = ["@", "_LOCK", "TEMPORARY", "CALL"].map(str::as_bytes);
        let has_word = words.iter().any(|word| contains_ignoring_case(&self.body, word));
        self.kind != ProgramKind::Procedure && (has_word || self.body.is_empty())
    }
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

/// The programs with any such behavior, by kind and name and then by schema, in lowercase.
#[derive(Debug, Default)]
pub struct Programs(HashMap<(ProgramKind, Vec<u8>), HashMap<Vec<u8>, Behavior>>);

impl Programs {
    /// Analyzes the definitions.
    pub fn new(definitions: &[Program]) -> Self {
        let (mut known, mut has_grown) = (Self::default(), true);
        // Each pass follows at least one more level of calls.
        while std::mem::take(&mut has_grown) {
            for program in definitions {
                let mut found = known.scan(Tokens::new(&program.body, program.dialect), &program.schema, true);
                if program.kind == ProgramKind::View {
                    if program.body.is_empty() {
                        found = known.reached_through(program, ProgramKind::Function);
                        (found.reads_row_count, found.reads_found_rows) = (true, true);
                    }
                    for kind in [
                        ProgramKind::InsertTrigger,
                        ProgramKind::UpdateTrigger,
                        ProgramKind::DeleteTrigger,
                    ] {
                        has_grown |= known.record(kind, program, known.reached_through(program, kind));
                    }
                }
                has_grown |= known.record(program.kind, program, found);
            }
        }
        known
    }

    /// Returns whether the behavior is new.
    fn record(&mut self, kind: ProgramKind, program: &Program, found: Behavior) -> bool {
        if found == Behavior::default() {
            return false;
        }
        let mut has_grown = false;
        // A doubled quote splits a name into several tokens.
        for part in program.name.split(|byte| *byte == b'`') {
            let schemas = self.0.entry((kind, part.to_ascii_lowercase())).or_default();
            let entry = schemas.entry(program.schema.to_ascii_lowercase()).or_default();
            let before = *entry;
            entry.add(found);
            has_grown |= *entry != before;
        }
        has_grown
    }

    /// The behavior of the programs of one kind that a view may name.
    fn reached_through(&self, view: &Program, kind: ProgramKind) -> Behavior {
        let (mut found, mut recent) = (Behavior::default(), [Token::NONE; 3]);
        if view.body.is_empty() {
            let all = self.0.iter().filter(|((other, _), _)| *other == kind);
            all.flat_map(|(_, schemas)| schemas.values())
                .for_each(|one| found.add(*one));
        }
        for token in Tokens::new(&view.body, view.dialect) {
            let [_, before, previous] = recent;
            recent = [before, previous, token];
            found.add(self.behavior_of(kind, recent, &view.schema).unwrap_or_default());
        }
        found
    }

    /// Whether a body could have any such behavior, wherever its strings end.
    pub fn may_matter(&self, body: &[u8]) -> bool {
        let keywords = ["ROW_COUNT", "FOUND_ROWS", "KILL", "PREPARE"].map(str::as_bytes);
        let mut words = keywords
            .into_iter()
            .chain(self.0.keys().map(|(_, name)| name.as_slice()));
        words.any(|word| contains_ignoring_case(body, word))
    }

    /// Adds the effects of the programs that `text` runs in the default schema `schema`.
    pub fn add_effects(&self, text: &[u8], dialect: Dialect, schema: &[u8], effects: &mut Effects) {
        // Every `CALL` may pin, so most statements need no search for the names of procedures.
        let mut candidates = self
            .0
            .keys()
            .filter(|(kind, _)| *kind != ProgramKind::Procedure || effects.may_pin);
        if candidates.any(|(_, name)| effects.words.may_contain(name)) {
            let found = self.scan(Tokens::new(text, dialect), schema, false);
            effects.programs_read.row_count |= found.reads_row_count;
            effects.programs_read.found_rows |= found.reads_found_rows;
            effects.kills |= found.kills;
            effects.quotes_kill |= found.quotes_kill;
            effects.prepares_unknown_text |= found.prepares;
        }
    }

    /// The behavior of the program that the last of these tokens names.
    fn behavior_of(
        &self,
        kind: ProgramKind,
        [qualifier, dot, name]: [Token<'_>; 3],
        schema: &[u8],
    ) -> Option<Behavior> {
        let schema = if dot.is(".") { qualifier.name().text } else { schema };
        self.0
            .get(&(kind, name.name().text.to_ascii_lowercase()))?
            .get(&schema.to_ascii_lowercase())
            .copied()
    }

    fn scan<'a>(&self, tokens: Tokens<'a>, mut schema: &'a [u8], is_body: bool) -> Behavior {
        let (mut found, mut flow, mut recent) = (Behavior::default(), Flow::new(is_body), [Token::NONE; 3]);
        // Whether the statement is past the names of what it calls or changes, and what an upsert of its table would do.
        let (mut is_past_targets, mut is_definition, mut on_update) = (false, false, None);
        for token in tokens {
            let [_, before, previous] = recent;
            let name = [before, previous, token];
            let earlier = flow.verb;
            flow.advance(previous, token);
            let verb = flow.verb;
            if verb.text != earlier.text {
                (is_past_targets, is_definition, on_update) = (false, false, None);
            }
            is_past_targets |= token.is_any(&["SET", "WHERE", "SELECT", "VALUES"])
                || (token.is("(") && verb.is_any(&["CALL", "INSERT"]));
            is_definition |= verb.is("CREATE") && token.is_any(&["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT", "VIEW"]);
            let mut here = if is_body {
                direct_behavior(verb, previous, token)
            } else {
                Behavior::default()
            };
            if verb.is("USE") {
                schema = token.name().text;
            } else if token.is("(") && !is_definition {
                here.add(
                    self.behavior_of(ProgramKind::Function, recent, schema)
                        .unwrap_or_default(),
                );
            } else if !is_past_targets {
                for kind in kinds_run_by(verb) {
                    here.add(self.behavior_of(*kind, name, schema).unwrap_or_default());
                }
                if verb.is_any(&WRITE_VERBS) {
                    on_update = on_update.or_else(|| self.behavior_of(ProgramKind::UpdateTrigger, name, schema));
                }
            } else if previous.is("KEY") && token.is("UPDATE") {
                here.add(on_update.unwrap_or_default());
            }
            if !is_definition
                && !previous.is_any(&["AS", "SELECT"])
                && !verb.is_any(&["USE", "SHOW", "DESCRIBE", "DESC", "ALTER", "DROP"])
            {
                here.add(self.behavior_of(ProgramKind::View, name, schema).unwrap_or_default());
            }
            here.reads_row_count &= !flow.replaced.row_count;
            here.reads_found_rows &= !flow.replaced.found_rows;
            found.add(here);
            recent = name;
        }
        found
    }
}

fn kinds_run_by(verb: Token<'_>) -> &'static [ProgramKind] {
    use ProgramKind::{DeleteTrigger, InsertTrigger, Procedure, UpdateTrigger};
    const KINDS: [(&str, &[ProgramKind]); 6] = [
        ("CALL", &[Procedure]),
        ("INSERT", &[InsertTrigger]),
        ("UPDATE", &[UpdateTrigger]),
        ("DELETE", &[DeleteTrigger]),
        ("REPLACE", &[InsertTrigger, DeleteTrigger]),
        ("LOAD", &[InsertTrigger, DeleteTrigger]),
    ];
    KINDS
        .iter()
        .find(|(name, _)| verb.is(name))
        .map_or(&[], |(_, kinds)| kinds)
}

fn direct_behavior(verb: Token<'_>, previous: Token<'_>, token: Token<'_>) -> Behavior {
    let calls = |function| token.is("(") && previous.name().is(function);
    Behavior {
        reads_row_count: calls("ROW_COUNT") || (verb.is("GET") && token.is("ROW_COUNT")),
        reads_found_rows: calls("FOUND_ROWS"),
        kills: verb.is("KILL"),
        quotes_kill: is_quoted_kill(token),
        prepares: verb.is("PREPARE"),
    }
}

#[cfg(test)]
mod tests {
    use super::ProgramKind::{Function, InsertTrigger, Procedure, UpdateTrigger, View};
    use super::*;

    /// The effects of `text`, if the procedure `p` has this body.
    fn effects(body: &str, text: &str) -> Effects {
        let definitions = [
            (Procedure, "p", body),
            (InsertTrigger, "audited", "SET NEW.n = counted()"),
            (UpdateTrigger, "edited", "SET NEW.n = ROW_COUNT()"),
            (Function, "Counted", "RETURN ROW_COUNT()"),
            (View, "outer_view", "select 1 from `app`.`counting`"),
            (View, "counting", "select `app`.`counted`() AS `n`"),
            (View, "of_audited", "select `n` from `app`.`audited`"),
            (View, "unreadable", ""),
            (View, "odd`name", ""),
        ];
        let programs = Programs::new(&definitions.map(|(kind, name, body)| Program {
            kind,
            schema: "app".into(),
            name: name.into(),
            body: body.into(),
            dialect: Dialect::default(),
        }));
        let mut effects = crate::sql::scan(text.as_bytes(), Dialect::default());
        programs.add_effects(text.as_bytes(), Dialect::default(), b"app", &mut effects);
        effects
    }

    /// A program reads its caller's count only before a statement of its own has replaced it.
    #[test]
    fn only_an_early_read_is_the_callers() {
        let handler =
            "DECLARE EXIT HANDLER FOR NOT FOUND, SQLSTATE '23000' IF 1 THEN ROLLBACK; SELECT ROW_COUNT(); END IF";
        for (statements, reads) in [
            ("INSERT INTO log VALUES (ROW_COUNT())", true),
            ("INSERT INTO audited VALUES (1)", true),
            ("GET DIAGNOSTICS n = ROW_COUNT", true),
            ("CALL idle(); SELECT ROW_COUNT()", true),
            (
                "DECLARE c CURSOR FOR SELECT 1; SET n = REPLACE(CASE WHEN 1 THEN 2 END, 1, 2); DO counted()",
                true,
            ),
            ("IF @debug THEN SELECT 1; END IF; DO counted()", true),
            (&format!("{handler}; SELECT ROW_COUNT()"), true),
            (&format!("{handler}; DELETE FROM t"), false),
            ("TRUNCATE t; SELECT ROW_COUNT(), counted()", false),
            (
                "IF a THEN UPDATE t SET n = 1; ELSEIF b THEN DELETE FROM t; END IF; SELECT ROW_COUNT()",
                true,
            ),
            (
                "IF a THEN DELETE FROM t; ELSE DELETE FROM u; END IF; DO counted()",
                false,
            ),
            ("IF a THEN DELETE FROM t; ELSE DO counted(); END IF", true),
            (
                "CASE a WHEN 1 THEN DELETE FROM t; WHEN 2 THEN DELETE FROM u; END CASE; DO counted()",
                false,
            ),
            (
                "l: LOOP IF a THEN LEAVE l; END IF; DELETE FROM t; END LOOP; DO counted()",
                true,
            ),
            ("IF a THEN LEAVE main; END IF; DELETE FROM t; DO counted()", false),
            ("REPEAT DELETE FROM t LIMIT 9; UNTIL ROW_COUNT() = 0 END REPEAT", false),
            ("SELECT row_count FROM t /* not ROW_COUNT() */", false),
        ] {
            let found = effects(&format!("main: BEGIN {statements}; END"), "CALL app.p");
            assert_eq!(found.programs_read.row_count, reads, "{statements}");
        }
    }

    /// A statement that only names a program, or uses a table in another way than its trigger's, does not run it.
    #[test]
    fn a_name_is_no_call() {
        for (text, reads) in [
            ("SELECT `COUNTED` ()", true),
            ("REPLACE app.audited SET n = 1", true),
            ("WITH c AS (SELECT 1) UPDATE edited SET n = 1", true),
            ("INSERT INTO edited VALUES (1) ON DUPLICATE KEY UPDATE n = 2", true),
            ("INSERT INTO edited SELECT counted FROM audited FOR UPDATE", false),
            ("DELETE FROM audited", false),
            ("SELECT * FROM outer_view", true),
            ("INSERT INTO of_audited VALUES (1)", true),
            ("SELECT * FROM of_audited", false),
            ("TABLE unreadable", true),
            ("TABLE `odd``name`", true),
            ("SELECT 1 AS unreadable", false),
            ("SHOW COLUMNS FROM unreadable", false),
            ("SELECT other.counted()", false),
            ("CREATE FUNCTION f() RETURNS INT RETURN counted()", false),
            ("DO 1; SELECT counted()", false),
        ] {
            assert_eq!(effects("DO 1", text).programs_read.row_count, reads, "{text}");
        }
    }

    /// `KILL` is found as a statement and as dynamic SQL, but not in comments or other text.
    #[test]
    fn kills_are_found() {
        for (body, kills) in [
            (
                "WHILE 1 DO CASE n WHEN 1 THEN DO 1; ELSE KILL QUERY id; END CASE; END WHILE",
                true,
            ),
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
