//! The primary's stored programs. The monitor reads them, because an application's account may run a program that it cannot see.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::sql::{Dialect, Program, ProgramKind, Programs, may_change_definitions};
use bloodraven_types::sql::grants::Grants;
use tokio::time::Instant;

use crate::error::Error;
use crate::upstream::{Reply, Row, Upstream, query};

/// The query for [`parse_version`].
pub(crate) const VERSION_QUERY: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_create_function', 'Com_create_procedure', \
     'Com_create_trigger', 'Com_create_view', 'Com_drop_function', 'Com_drop_procedure', 'Com_drop_trigger', 'Com_rename_table')";

/// The server counts a statement when it starts, so the version includes those that still wait, for example for a lock.
const RUNNING_QUERY: &str =
    "SELECT CAST(processlist_info AS BINARY) FROM performance_schema.threads WHERE processlist_info IS NOT NULL";

/// The query for [`parse_program`]. The time limit keeps a huge catalog from delaying a failover, and bounds the memory.
/// It leaves out the server's own programs, whose user variables only cache `sys_config`.
const DEFINITIONS_QUERY: &str = "SELECT /*+ MAX_EXECUTION_TIME(1000) */ routine_type, routine_schema, CAST(routine_name AS BINARY), \
     CAST(routine_definition AS BINARY), CAST(routine_name AS BINARY) FROM information_schema.routines \
     WHERE routine_type IN ('PROCEDURE', 'FUNCTION') \
     AND (routine_schema <> 'sys' OR definer <> 'mysql.sys@localhost' OR routine_name = 'execute_prepared_stmt') \
     UNION ALL SELECT event_manipulation, trigger_schema, CAST(event_object_table AS BINARY), CAST(action_statement AS BINARY), \
     CAST(trigger_name AS BINARY) FROM information_schema.triggers \
     WHERE trigger_schema <> 'sys' OR definer <> 'mysql.sys@localhost' \
     UNION ALL SELECT 'VIEW', table_schema, CAST(table_name AS BINARY), CAST(view_definition AS BINARY), NULL \
     FROM information_schema.views WHERE table_schema <> 'information_schema' \
     AND (table_schema <> 'sys' OR definer <> 'mysql.sys@localhost')";
/// The same limit for reading the original texts.
const ORIGINALS_TIMEOUT: Duration = Duration::from_secs(1);
/// The commands of one round trip must fit into the socket's buffer.
const BATCH_SIZE: usize = 100;

#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) generation: u64,
    pub(crate) version: u64,
    pub(crate) programs: Programs,
    /// The tables with triggers, or `None` if they are unknown.
    pub(crate) triggered_tables: Option<BTreeSet<Vec<u8>>>,
    /// A schema with a view whose definition cannot be read.
    pub(crate) unreadable_schema: Option<String>,
    /// Whether it is certain that no function, trigger or view can leave state that only a survey would find.
    pub(crate) is_stateless: bool,
    /// Whether there is any function, trigger or view.
    pub(crate) has_implicit_programs: bool,
    /// Whether a statement that may change a program was running, so that the catalog must be read again.
    pub(crate) is_provisional: bool,
    /// Why programs may be missing.
    pub(crate) problem: Option<String>,
}

impl Catalog {
    pub(crate) async fn read(server: &mut Upstream, generation: u64, version: u64) -> Result<Self, Error> {
        let mut catalog = Self {
            generation,
            version,
            ..Self::default()
        };
        let queries = ["SHOW GRANTS", RUNNING_QUERY, DEFINITIONS_QUERY].map(query);
        let replies = server.pipeline(&queries).await?;
        let (grants, running, rows) = match replies.as_slice() {
            [Ok(grants), Ok(running), Ok(definitions)] => (grants, &running.rows, &definitions.rows),
            [Err(error), _, _] | [_, Err(error), _] | [_, _, Err(error)] => {
                return Ok(Self {
                    problem: Some(error.to_string()),
                    ..catalog
                });
            }
            _ => return Err(Malformed.into()),
        };
        let mut definitions = rows.iter().map(parse_program).collect::<Result<Vec<_>, _>>()?;
        let has_global = |name| parse_grants(grants).has_global(name);
        let triggers = definitions.iter().filter(|program| object_type(program) == "TRIGGER");
        catalog.triggered_tables =
            has_global("TRIGGER").then(|| triggers.map(|trigger| trigger.name.clone()).collect());
        catalog.problem = (!has_global("TRIGGER") || !has_global("SHOW_ROUTINE"))
            .then(|| "grant SHOW_ROUTINE and TRIGGER on *.* to the proxy's account".to_owned());
        let unreadable = definitions
            .iter()
            .find(|program| program.kind == ProgramKind::View && program.body.is_empty());
        catalog.unreadable_schema = unreadable.map(|view| String::from_utf8_lossy(&view.schema).into_owned());
        catalog.is_provisional = running
            .iter()
            .filter_map(|row| row.bytes(0))
            .any(may_change_definitions);
        catalog.has_implicit_programs = definitions.iter().any(|program| program.kind != ProgramKind::Procedure);
        catalog.analyze(server, &mut definitions, rows).await?;
        catalog.is_stateless =
            catalog.problem.is_none() && !catalog.is_provisional && !definitions.iter().any(Program::may_hide_state);
        Ok(catalog)
    }

    /// `information_schema` has removed the escapes from the strings of a body, so the bodies that matter are read again.
    async fn analyze(&mut self, server: &mut Upstream, definitions: &mut [Program], rows: &[Row]) -> Result<(), Error> {
        let mut are_exact: Vec<bool> = definitions
            .iter()
            .map(|program| program.kind == ProgramKind::View)
            .collect();
        let started = Instant::now();
        loop {
            self.programs = Programs::new(definitions);
            let mut inexact = Vec::new();
            for ((program, row), is_exact) in definitions.iter_mut().zip(rows).zip(&mut are_exact) {
                if !*is_exact
                    && program.body.iter().any(is_quote)
                    && (may_be_truncated(program) || self.programs.may_matter(&program.body))
                {
                    *is_exact = true;
                    let [schema, name] = [1, 4].map(|column| row.text(column).replace('`', "``"));
                    inexact.push((
                        query(format!("SHOW CREATE {} `{schema}`.`{name}`", object_type(program))),
                        program,
                    ));
                }
            }
            if inexact.is_empty() {
                return Ok(());
            }
            for batch in inexact.chunks_mut(BATCH_SIZE) {
                if started.elapsed() > ORIGINALS_TIMEOUT {
                    self.problem = Some("reading their definitions takes too long".to_owned());
                    return Ok(());
                }
                let commands: Vec<_> = batch.iter().map(|(command, _)| command.clone()).collect();
                for (reply, (_, program)) in server.pipeline(&commands).await?.iter().zip(batch) {
                    // Otherwise the program is being dropped.
                    if let Ok(reply) = reply {
                        restore_body(program, reply.first_row()?);
                    }
                }
            }
        }
    }
}

/// A number that grows when the catalog may have changed.
pub(crate) fn parse_version(counters: &Reply) -> Result<u64, Malformed> {
    counters.rows.iter().map(|row| row.number::<u64>(1)).sum()
}

fn parse_program(row: &Row) -> Result<Program, Malformed> {
    let kind = match row.text(0).as_str() {
        "PROCEDURE" => ProgramKind::Procedure,
        "FUNCTION" => ProgramKind::Function,
        "INSERT" => ProgramKind::InsertTrigger,
        "UPDATE" => ProgramKind::UpdateTrigger,
        "DELETE" => ProgramKind::DeleteTrigger,
        "VIEW" => ProgramKind::View,
        _ => return Err(Malformed),
    };
    let [schema, name, body] = [1, 2, 3].map(|column| row.bytes(column).unwrap_or_default().to_vec());
    Ok(Program {
        kind,
        schema,
        name,
        body,
        dialect: Dialect::default(),
    })
}

const fn object_type(program: &Program) -> &'static str {
    match program.kind {
        ProgramKind::Procedure => "PROCEDURE",
        ProgramKind::Function => "FUNCTION",
        ProgramKind::View => "VIEW",
        ProgramKind::InsertTrigger | ProgramKind::UpdateTrigger | ProgramKind::DeleteTrigger => "TRIGGER",
    }
}

/// `information_schema` ends the body of a routine at the first NUL in a string.
fn may_be_truncated(program: &Program) -> bool {
    let last_word = program.body.rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
    matches!(program.kind, ProgramKind::Procedure | ProgramKind::Function) && !last_word.eq_ignore_ascii_case(b"END")
}

fn is_quote(byte: &u8) -> bool {
    b"'\"".contains(byte)
}

/// Takes the body from a row of `SHOW CREATE`. Up to its first string it has the same text there.
fn restore_body(program: &mut Program, row: &Row) {
    let (text, head) = (
        row.bytes(2).unwrap_or_default(),
        program.body.split(is_quote).next().unwrap_or_default(),
    );
    let mut tails = (0..text.len()).filter_map(|start| text.get(start..));
    if let Some(body) = tails.find(|tail| tail.starts_with(head)) {
        (program.body, program.dialect) = (
            body.to_vec(),
            Dialect::default().with_sql_mode(row.bytes(1).unwrap_or_default()),
        );
    }
}

/// Whether an account can see the triggers of every table that it can change, according to its `SHOW GRANTS`.
pub(crate) fn sees_own_triggers(grants: &Reply) -> bool {
    parse_grants(grants).0.iter().all(|grant| {
        if grant.is_revoke {
            !grant.has("TRIGGER")
        } else {
            grant.has("TRIGGER") || !["INSERT", "UPDATE", "DELETE"].iter().any(|name| grant.has(name))
        }
    })
}

fn parse_grants(reply: &Reply) -> Grants {
    Grants::parse(reply.rows.iter().map(|row| row.text(0)))
}
