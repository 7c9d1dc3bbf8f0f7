//! The primary's stored programs. The monitor reads them, because an application's account may run a program that it cannot see.

use std::collections::BTreeSet;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::sql::{Program, ProgramKind, Programs};

use crate::error::Error;
use crate::upstream::{Reply, Row, Upstream, query};

/// Counters whose sum grows when the catalog may have changed.
pub(crate) const VERSION_QUERY: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_create_function', 'Com_create_procedure', \
     'Com_create_trigger', 'Com_drop_function', 'Com_drop_procedure', 'Com_drop_trigger', 'Com_rename_table')";

/// The time limit keeps a huge catalog from delaying a failover, and bounds the memory.
const DEFINITIONS_QUERY: &str = "SELECT /*+ MAX_EXECUTION_TIME(1000) */ 'routine', CAST(routine_name AS BINARY), \
     CAST(routine_definition AS BINARY) FROM information_schema.routines WHERE routine_schema <> 'sys' \
     UNION SELECT 'trigger', CAST(event_object_table AS BINARY), CAST(action_statement AS BINARY) \
     FROM information_schema.triggers WHERE trigger_schema <> 'sys'";

#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) generation: u64,
    pub(crate) programs: Programs,
    /// The tables with triggers, or `None` if they are unknown.
    pub(crate) triggered_tables: Option<BTreeSet<Vec<u8>>>,
    /// Why programs may be missing.
    pub(crate) problem: Option<String>,
}

impl Catalog {
    pub(crate) async fn read(server: &mut Upstream, generation: u64) -> Result<Self, Error> {
        let replies = server.pipeline(&["SHOW GRANTS", DEFINITIONS_QUERY].map(query)).await?;
        let (grants, definitions) = match replies.as_slice() {
            [Ok(grants), Ok(definitions)] => (grants, definitions),
            [Err(error), _] | [_, Err(error)] => {
                return Ok(Self {
                    generation,
                    problem: Some(error.to_string()),
                    ..Self::default()
                });
            }
            _ => return Err(Malformed.into()),
        };
        let definitions: Vec<Program<'_>> = definitions.rows.iter().map(parse_program).collect();
        let has_global = |name| Grant::list(grants).any(|grant| grant.object == "*.*" && grant.has(name));
        let triggers = definitions
            .iter()
            .filter(|program| program.kind == ProgramKind::Trigger);
        Ok(Self {
            generation,
            programs: Programs::new(&definitions),
            triggered_tables: has_global("TRIGGER").then(|| triggers.map(|trigger| trigger.name.to_vec()).collect()),
            problem: (!has_global("TRIGGER") || !has_global("SHOW_ROUTINE"))
                .then(|| "grant SHOW_ROUTINE and TRIGGER on *.* to the proxy's account".to_owned()),
        })
    }
}

fn parse_program(row: &Row) -> Program<'_> {
    Program {
        kind: if row.text(0) == "trigger" {
            ProgramKind::Trigger
        } else {
            ProgramKind::Routine
        },
        name: row.bytes(1).unwrap_or_default(),
        body: row.bytes(2).unwrap_or_default(),
    }
}

/// Whether an account can see the triggers of every table that it can change, according to its `SHOW GRANTS`.
pub(crate) fn sees_own_triggers(grants: &Reply) -> bool {
    Grant::list(grants).all(|grant| {
        if grant.has("REVOKE") {
            !grant.has("TRIGGER")
        } else {
            grant.has("TRIGGER") || !["INSERT", "UPDATE", "DELETE"].iter().any(|name| grant.has(name))
        }
    })
}

/// A row of `SHOW GRANTS` that grants or partially revokes privileges.
struct Grant {
    privileges: String,
    object: String,
}

impl Grant {
    fn list(reply: &Reply) -> impl Iterator<Item = Self> {
        reply.rows.iter().filter_map(|row| {
            let text = row.text(0);
            let (privileges, rest) = text.split_once(" ON ")?;
            Some(Self {
                privileges: privileges.to_owned(),
                object: rest.split_once(" TO ").map_or(rest, |(object, _)| object).to_owned(),
            })
        })
    }

    fn has(&self, word: &str) -> bool {
        self.privileges.split([' ', ',']).any(|one| one == word)
    }
}
