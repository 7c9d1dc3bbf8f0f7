//! Triggers and foreign keys, as the statements that drop and create them.

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_types::sql::quoted;

use super::Table;
use crate::sql::{self, identifier};

const FOREIGN_KEYS: &str = "SELECT k.table_schema AS schema_name, k.table_name AS table_name, k.constraint_name AS name, \
     k.referenced_table_schema AS parent_schema, k.referenced_table_name AS parent_table, r.delete_rule AS on_delete, r.update_rule AS on_update, \
     GROUP_CONCAT('`', REPLACE(k.column_name, '`', '``'), '`' ORDER BY k.ordinal_position) AS own_columns, \
     GROUP_CONCAT('`', REPLACE(k.referenced_column_name, '`', '``'), '`' ORDER BY k.ordinal_position) AS parent_columns \
     FROM information_schema.key_column_usage k JOIN information_schema.referential_constraints r \
     USING (constraint_schema, table_name, constraint_name) WHERE k.referenced_table_name IS NOT NULL GROUP BY 1, 2, 3, 4, 5, 6, 7 ORDER BY 1, 2, 3";

pub(crate) struct Trigger {
    pub(crate) name: String,
    /// The `CRC32` of its body.
    pub(crate) checksum: u32,
    pub(crate) drop: String,
    /// These change the session's schema and settings.
    pub(crate) create: [String; 3],
}

pub(crate) struct ForeignKey {
    pub(crate) name: String,
    pub(crate) child: Table,
    pub(crate) parent: Table,
    /// The quoted names in the child and in the parent, each separated by commas.
    pub(crate) columns: [String; 2],
    pub(crate) create: String,
}

impl Trigger {
    /// In the order in which they run.
    pub(crate) async fn list(session: &mut Administrator, table: &Table) -> Result<Vec<Self>> {
        let query = format!(
            "SELECT trigger_name AS name, CRC32(action_statement) AS crc FROM information_schema.triggers WHERE event_object_schema = {} AND event_object_table = {} \
             ORDER BY action_order, name",
            quoted(&table.schema),
            quoted(&table.name)
        );
        let (schema, mut triggers) = (identifier(&table.schema), Vec::new());
        for row in sql::rows(session, &query).await? {
            let name: String = row.get("name")?;
            let qualified = format!("{schema}.{}", identifier(&name));
            let shown = sql::row(session, &format!("SHOW CREATE TRIGGER {qualified}")).await?;
            let [mode, collation]: [String; 2] = [shown.get("sql_mode")?, shown.get("collation_connection")?];
            triggers.push(Self {
                name,
                checksum: row.get("crc")?,
                drop: format!("DROP TRIGGER IF EXISTS {qualified}"),
                create: [
                    format!("USE {schema}"),
                    format!(
                        "SET sql_mode = {}, collation_connection = {}",
                        quoted(&mode),
                        quoted(&collation)
                    ),
                    shown.get("sql original statement")?,
                ],
            });
        }
        Ok(triggers)
    }
}

impl ForeignKey {
    /// All of the server's.
    pub(crate) async fn list(session: &mut Administrator) -> Result<Vec<Self>> {
        let mut keys = Vec::new();
        for row in sql::rows(session, &format!("SET group_concat_max_len = 8192; {FOREIGN_KEYS}")).await? {
            let text = |column| row.get::<String>(column);
            let (name, child) = (text("name")?, Table::from_row(&row)?);
            let parent = Table {
                schema: text("parent_schema")?,
                name: text("parent_table")?,
            };
            let create = format!(
                "ALTER TABLE {} ADD CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}",
                child.quoted(),
                identifier(&name),
                text("own_columns")?,
                parent.quoted(),
                text("parent_columns")?,
                text("on_delete")?,
                text("on_update")?
            );
            keys.push(Self {
                name,
                child,
                parent,
                columns: [text("own_columns")?, text("parent_columns")?],
                create,
            });
        }
        Ok(keys)
    }

    /// The statement that drops the key from its table, which may have been renamed.
    pub(crate) fn drop_from(&self, table: &Table) -> String {
        format!(
            "ALTER TABLE {} DROP FOREIGN KEY {}",
            table.quoted(),
            identifier(&self.name)
        )
    }
}
