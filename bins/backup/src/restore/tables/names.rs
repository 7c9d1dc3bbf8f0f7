//! Finds names for the restored constraints. They must be unique in a schema, and a table that was renamed has taken its own along.

use std::collections::BTreeSet;

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::table::Table;
use bloodraven_types::sql::identifier;
use bloodraven_types::sql::tokens::tokens;

use super::guards;
use super::source::{PARTIAL_TABLE, Source, SourceTable};
use crate::progress::Progress;
use crate::sql;

pub(super) const CHECK: &str = "CHECK";
pub(super) const FOREIGN_KEY: &str = "FOREIGN KEY";
/// Leaves room for a suffix in MySQL's 64 characters.
const MAX_STEM_CHARS: usize = 50;

/// The constraints that a swap leaves in place, each as its kind, schema and lowercase name.
pub(super) struct Names {
    taken: BTreeSet<[String; 3]>,
    /// The schema of the copies.
    schema: String,
}

impl Names {
    pub(super) async fn read(primary: &mut Administrator, source: &Source, schema: &str) -> Result<Self> {
        let partial = Table {
            schema: schema.to_owned(),
            name: PARTIAL_TABLE.to_owned(),
        };
        let leaving = source.tables.iter().map(|one| &one.table).chain([&partial]);
        let query = format!(
            "SELECT constraint_type AS kind, table_schema AS owner, constraint_name AS name FROM information_schema.table_constraints \
             WHERE constraint_type IN ('{CHECK}', '{FOREIGN_KEY}') AND NOT {}",
            guards::is_table_in("table_schema, table_name", leaving)
        );
        let key = |row: &sql::Row| key(row.text("kind"), row.text("owner"), row.text("name"));
        Ok(Self {
            taken: sql::rows(primary, &query).await?.iter().map(key).collect(),
            schema: schema.to_owned(),
        })
    }

    /// The name itself if it is free in the table's schema and in that of the copies, and otherwise one with a suffix.
    pub(super) fn choose(&self, kind: &str, table: &Table, name: &str) -> String {
        let is_free = |name: &String| {
            let mut schemas = [&table.schema, &self.schema].into_iter();
            schemas.all(|schema| !self.taken.contains(&key(kind, schema, name)))
        };
        let stem = String::from_iter(name.chars().take(MAX_STEM_CHARS));
        let others = (1_u32..).map(|number| format!("{stem}_restored{number}"));
        std::iter::once(name.to_owned())
            .chain(others)
            .find(is_free)
            .unwrap_or_default()
    }

    /// The table's definition, with a free name for each check.
    pub(super) fn rename_checks(&self, one: &SourceTable, progress: &Progress) -> String {
        let mut definition = one.definition.clone();
        for window in Vec::from_iter(tokens(&one.definition)).windows(3).rev() {
            let [keyword, token, kind] = window else { continue };
            let Some(name) = token.name().filter(|_| keyword.is("CONSTRAINT") && kind.is(CHECK)) else {
                continue;
            };
            let free = self.choose(CHECK, &one.table, &name);
            if free != name {
                progress.warn(describe_renaming(&one.table, &name, &free));
                definition.replace_range(token.start..token.end(), &identifier(&free));
            }
        }
        definition
    }
}

pub(super) fn describe_renaming(table: &Table, name: &str, free: &str) -> String {
    format!("the constraint {name} of {table} is now named {free}, because another table has its name")
}

fn key(kind: &str, schema: &str, name: &str) -> [String; 3] {
    [kind.to_owned(), schema.to_owned(), name.to_lowercase()]
}
