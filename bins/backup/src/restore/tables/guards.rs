//! The statements that stop a swap script before its first change, if it would fail halfway or discard a later definition.
//!
//! They are part of the script because it may run much later, and because only an administrator can see triggers.

use bloodraven_mysql_admin::table::Table;
use bloodraven_mysql_admin::table::dependents::ForeignKey;
use bloodraven_types::sql::quoted;

use super::names::{CHECK, FOREIGN_KEY};
use super::source::SourceTable;

/// Fails with the text that `query` selects, if any. Outside a stored program, only an invalid setting can do that.
fn refuse(query: &str) -> String {
    format!("SET foreign_key_checks = IFNULL((SELECT {query} LIMIT 1), 'OFF')")
}

/// The condition that the columns have the values of one of the rows.
fn is_in<const N: usize>(columns: &str, rows: impl Iterator<Item = [impl AsRef<str>; N]>) -> String {
    let rows = Vec::from_iter(rows.map(|row| row.map(|value| quoted(value.as_ref())).join(", ")));
    if rows.is_empty() {
        return "FALSE".to_owned();
    }
    format!("({columns}) IN (({}))", rows.join("), ("))
}

pub(super) fn is_table_in<'a>(columns: &str, tables: impl IntoIterator<Item = &'a Table>) -> String {
    is_in(columns, tables.into_iter().map(|table| [&table.schema, &table.name]))
}

/// Requires that exactly `count` of the tables exist.
pub(super) fn tables<'a>(tables: impl IntoIterator<Item = &'a Table>, count: usize) -> String {
    refuse(&format!(
        "IF(COUNT(*) = {count}, NULL, 'these tables were swapped, created or dropped since the restore') FROM information_schema.tables WHERE {}",
        is_table_in("table_schema, table_name", tables)
    ))
}

/// Requires that none of the tables is in a read-only schema.
pub(super) fn writable_schemas<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    refuse(&format!(
        "CONCAT('first set READ ONLY = 0 for the schema ', schema_name) FROM information_schema.schemata_extensions \
         WHERE options LIKE '%READ ONLY=1%' AND {}",
        is_in("schema_name", tables.map(|table| [&table.schema]))
    ))
}

/// Requires that each trigger on the tables, or with the name of a restored one, is that restored one.
pub(super) fn triggers(tables: &[SourceTable]) -> String {
    let all = tables
        .iter()
        .flat_map(|one| one.triggers.iter().map(|trigger| (&one.table, trigger)));
    let names = all.clone().map(|(table, trigger)| [&table.schema, &trigger.name]);
    let known = all.map(|(table, trigger)| {
        [
            table.schema.clone(),
            table.name.clone(),
            trigger.name.clone(),
            trigger.checksum.to_string(),
        ]
    });
    refuse(&format!(
        "CONCAT('first drop the newer trigger ', trigger_name, ' of ', event_object_table) FROM information_schema.triggers WHERE ({} OR {}) AND NOT ({})",
        is_table_in(
            "trigger_schema, event_object_table",
            tables.iter().map(|one| &one.table)
        ),
        is_in("trigger_schema, trigger_name", names),
        is_in(
            "trigger_schema, event_object_table, trigger_name, CRC32(action_statement)",
            known
        ),
    ))
}

/// Requires that the keys from and to the replaced tables are still the `known` ones. Another would follow its table.
pub(super) fn keys<'a>(replaced: impl IntoIterator<Item = &'a Table> + Copy, known: &[&ForeignKey]) -> String {
    let names = known.iter().map(|key| [&key.child.schema, &key.child.name, &key.name]);
    refuse(&format!(
        "IF(COUNT(*) = {} AND MIN({}) IS NOT FALSE, NULL, 'the foreign keys have changed since the restore; restore the tables again') \
         FROM information_schema.referential_constraints WHERE {} OR {}",
        known.len(),
        is_in("constraint_schema, table_name, constraint_name", names),
        is_table_in("constraint_schema, table_name", replaced),
        is_table_in("unique_constraint_schema, referenced_table_name", replaced),
    ))
}

/// Requires that no table which stays has a constraint with the name of one of the copies' checks, or of the `keys` that they get.
pub(super) fn constraint_names(tables: &[SourceTable], schema: &str, keys: &[ForeignKey]) -> String {
    let checks = tables.iter().map(|one| {
        format!(
            "SELECT {}, CAST(LOWER(constraint_name) AS BINARY) FROM information_schema.table_constraints WHERE {} AND constraint_type = '{CHECK}'",
            quoted(&one.table.schema),
            one.table.in_schema(schema).condition()
        )
    });
    let names = keys
        .iter()
        .map(|key| [key.child.schema.clone(), key.name.to_lowercase()]);
    refuse(&format!(
        "CONCAT('first rename or drop the constraint ', constraint_name, ' of ', table_name) FROM information_schema.table_constraints \
         WHERE NOT {} AND IF(constraint_type = '{CHECK}', (table_schema, CAST(LOWER(constraint_name) AS BINARY)) IN ({}), \
         constraint_type = '{FOREIGN_KEY}' AND {})",
        is_table_in("table_schema, table_name", tables.iter().map(|one| &one.table)),
        Vec::from_iter(checks).join(" UNION ALL "),
        is_in("table_schema, LOWER(constraint_name)", names),
    ))
}

/// Requires that the key's columns have matching types in these two tables, and an index in the parent, unless that is absent.
pub(super) fn key_fits(key: &ForeignKey, child: &Table, parent: &Table) -> String {
    let [own, referenced] = key.columns.each_ref().map(|names| {
        format!(
            "LOCATE(CONCAT('`', LOWER(REPLACE(column_name, '`', '``')), '`'), LOWER({}))",
            quoted(names)
        )
    });
    let [own_types, referenced_types] = [(child, &own), (parent, &referenced)].map(|(table, position)| {
        format!(
            "(SELECT GROUP_CONCAT(IFNULL(collation_name, REPLACE(data_type, 'var', '')), column_type LIKE '% unsigned%' ORDER BY {position}) \
             FROM information_schema.columns WHERE {} AND {position} > 0)",
            table.condition()
        )
    });
    refuse(&format!(
        "{} FROM information_schema.tables WHERE {1} AND NOT ({own_types} <=> {referenced_types} \
         AND EXISTS (SELECT 1 FROM information_schema.statistics WHERE {1} AND seq_in_index = 1 AND {referenced} = 1))",
        quoted(&format!(
            "first alter the copy to fit the foreign key {} from {child} to {parent}",
            key.name
        )),
        parent.condition(),
    ))
}
