//! Compares the definitions of tables and stored objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use anyhow::ensure;
use bloodraven_mysql::dictionary_scan_timeout;
use bloodraven_types::sql::{quoted, system_schemas};

use super::session::{Session, first, text};

/// In how many comparisons in a row an object must differ in the same way. DDL has no snapshots, so an object that is created
/// and dropped in a loop can look unchanged on the primary.
const CONFIRMATIONS: u32 = 10;

/// Each kind of object: its view in `information_schema`, the columns for its schema and name, and those that define it.
/// Left out are expressions, whose text depends on the server's version, and an event's status, which differs on a replica.
const SOURCES: [(&str, &str, &str, &str, &str); 9] = [
    ("'schema'", "schemata", "schema_name", "''", "1"),
    ("'table'", "tables", "table_schema", "table_name", "table_type, engine"),
    (
        "'table'",
        "columns",
        "table_schema",
        "table_name",
        "ordinal_position, column_name, is_nullable, REPLACE(collation_name, 'utf8_', 'utf8mb3_'), \
         REGEXP_REPLACE(CONVERT(column_type USING utf8mb4), '(int|year)[(][0-9]+[)]', '$1'), \
         IF(extra LIKE '%GENERATED%', '', CRC32(column_default)), extra",
    ),
    (
        "'table'",
        "statistics",
        "table_schema",
        "table_name",
        "index_name, seq_in_index, column_name, non_unique, sub_part, index_type, is_visible",
    ),
    (
        "'table'",
        "table_constraints",
        "table_schema",
        "table_name",
        "constraint_name, constraint_type",
    ),
    (
        "'table'",
        "referential_constraints",
        "constraint_schema",
        "table_name",
        "referenced_table_name, update_rule, delete_rule",
    ),
    (
        "'trigger'",
        "triggers",
        "trigger_schema",
        "trigger_name",
        "event_object_table, event_manipulation, action_timing, CRC32(action_statement)",
    ),
    (
        "LOWER(routine_type)",
        "routines",
        "routine_schema",
        "routine_name",
        "CRC32(routine_definition)",
    ),
    (
        "'event'",
        "events",
        "event_schema",
        "event_name",
        "CRC32(event_definition)",
    ),
];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) schema: String,
    /// Empty for the schema itself.
    pub(super) name: String,
    /// A view counts as a `table`.
    pub(super) kind: String,
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.name.is_empty() { "" } else { "." };
        write!(f, "{} {}{dot}{}", self.kind, self.schema, self.name)
    }
}

pub(super) async fn list_schemas(session: &mut Session) -> anyhow::Result<BTreeSet<String>> {
    let query = format!(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN {}",
        system_schemas()
    );
    Ok(session
        .query(&query)
        .await?
        .iter()
        .map(|row| text(row, "schema_name").to_owned())
        .collect())
}

/// A digest of each object's definition. This opens no table.
pub(super) async fn read_objects(session: &mut Session, schema: &str) -> anyhow::Result<BTreeMap<Object, String>> {
    let count = format!(
        "SELECT COUNT(*) AS total FROM information_schema.tables WHERE table_schema = {}",
        quoted(schema)
    );
    let limit = dictionary_scan_timeout(first(&session.query(&count).await?, "total").parse()?);
    let queries = SOURCES.map(|(kind, view, schema_column, name, definition)| {
        // The server derives the types of a view's columns, and versions do so differently.
        let only_tables = if view == "columns" {
            format!(
                "AND table_name NOT IN (SELECT table_name FROM information_schema.views WHERE table_schema = {})",
                quoted(schema)
            )
        } else {
            String::new()
        };
        format!(
            "SELECT /*+ MAX_EXECUTION_TIME({}) */ {kind} AS kind, {name} AS name, SUM(CRC32(CRC32(CONCAT_WS(BINARY ',', {definition})))) AS digest \
             FROM information_schema.{view} WHERE {schema_column} = {} {only_tables} GROUP BY 1, 2",
            limit.as_millis(),
            quoted(schema)
        )
    });
    let mut objects: BTreeMap<Object, String> = BTreeMap::new();
    for row in session.query_within(&queries.join("; "), limit).await? {
        let object = Object {
            schema: schema.to_owned(),
            name: text(&row, "name").to_owned(),
            kind: text(&row, "kind").to_owned(),
        };
        objects.entry(object).or_default().extend([text(&row, "digest"), " "]);
    }
    Ok(objects)
}

/// The objects of a schema in which the replica differs, and how.
pub(super) async fn compare(
    primary: &mut Session,
    replica: &mut Session,
    schema: &str,
    max_lag_wait: Duration,
) -> anyhow::Result<BTreeMap<Object, &'static str>> {
    let mut suspects = BTreeSet::new();
    for round in 0..CONFIRMATIONS {
        let wanted = read_objects(primary, schema).await?;
        let position = primary.position().await?;
        ensure!(
            replica.wait_for(&position, max_lag_wait).await?,
            "it did not catch up within --max-lag-wait"
        );
        let found = read_objects(replica, schema).await?;
        let objects = wanted.keys().chain(found.keys());
        let pairs = objects.map(|object| (object.clone(), wanted.get(object).cloned(), found.get(object).cloned()));
        suspects = pairs
            .filter(|pair| pair.1 != pair.2 && (round == 0 || suspects.contains(pair)))
            .collect();
        if suspects.is_empty() {
            break;
        }
        // Under SemiSync a replica can have DDL that the primary has not finished committing.
        ensure!(
            primary.wait_for(&position, max_lag_wait).await?,
            "the primary's commits hang"
        );
    }
    let describe = |(object, wanted, found): (Object, Option<String>, Option<String>)| match (wanted, found) {
        (_, None) => (object, "it is missing"),
        (None, _) => (object, "the primary does not have it"),
        _ => (object, "its definition differs"),
    };
    Ok(suspects.into_iter().map(describe).collect())
}
