//! Triggers and foreign keys, as the statements that drop and create them.

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_types::sql::{identifier, quoted};

use super::Table;
use super::printing::converted_literal;
use crate::query;

const FOREIGN_KEYS: &str = "SELECT k.table_schema AS schema_name, k.table_name AS table_name, k.constraint_name AS name, \
     k.referenced_table_schema AS parent_schema, k.referenced_table_name AS parent_table, r.delete_rule AS on_delete, r.update_rule AS on_update, \
     GROUP_CONCAT('`', REPLACE(k.column_name, '`', '``'), '`' ORDER BY k.ordinal_position) AS own_columns, \
     GROUP_CONCAT('`', REPLACE(k.referenced_column_name, '`', '``'), '`' ORDER BY k.ordinal_position) AS parent_columns \
     FROM information_schema.key_column_usage k JOIN information_schema.referential_constraints r \
     USING (constraint_schema, table_name, constraint_name) WHERE k.referenced_table_name IS NOT NULL GROUP BY 1, 2, 3, 4, 5, 6, 7 ORDER BY 1, 2, 3";

/// A trigger on a table.
pub struct Trigger {
    /// Its name in the schema of its table.
    pub name: String,
    /// The `CRC32` of its body.
    pub checksum: u32,
    /// What MySQL may have done to its text.
    pub possible_loss: Option<&'static str>,
    /// The statement that sets up a session for its definition.
    settings: String,
    definition: String,
}

/// A foreign key.
#[derive(Clone)]
pub struct ForeignKey {
    /// Its name, which is unique in the schema of the child.
    pub name: String,
    /// The table that has it.
    pub child: Table,
    /// The table that it refers to.
    pub parent: Table,
    /// The quoted names in the child and in the parent, each separated by commas.
    pub columns: [String; 2],
    /// Its `ON DELETE` and `ON UPDATE` clauses.
    actions: String,
}

impl Trigger {
    /// In the order in which they run.
    pub async fn list(session: &mut Administrator, table: &Table) -> Result<Vec<Self>> {
        let query = format!(
            "SELECT trigger_name AS name, CRC32(action_statement) AS crc FROM information_schema.triggers WHERE event_object_schema = {} AND event_object_table = {} \
             ORDER BY action_order, name",
            quoted(&table.schema),
            quoted(&table.name)
        );
        let (schema, mut triggers) = (identifier(&table.schema), Vec::new());
        for row in query::rows(session, &query).await? {
            let name: String = row.get("name")?;
            let qualified = format!("{schema}.{}", identifier(&name));
            let shown = query::row(session, &format!("SHOW CREATE TRIGGER {qualified}")).await?;
            let [mode, collation]: [String; 2] = [shown.get("sql_mode")?, shown.get("collation_connection")?];
            triggers.push(Self {
                name,
                checksum: row.get("crc")?,
                possible_loss: converted_literal(
                    shown.text("sql original statement"),
                    shown.text("character_set_client"),
                ),
                settings: format!(
                    "SET sql_mode = {}, collation_connection = {}",
                    quoted(&mode),
                    quoted(&collation)
                ),
                definition: shown.get("sql original statement")?,
            });
        }
        Ok(triggers)
    }

    /// The statements that create it in a schema. They change the session's schema and settings.
    pub fn create_in(&self, schema: &str) -> [String; 3] {
        [
            format!("USE {}", identifier(schema)),
            self.settings.clone(),
            self.definition.clone(),
        ]
    }

    /// The statement that drops it from a schema.
    pub fn drop_from(&self, schema: &str) -> String {
        format!(
            "DROP TRIGGER IF EXISTS {}.{}",
            identifier(schema),
            identifier(&self.name)
        )
    }
}

impl ForeignKey {
    /// All of the server's.
    pub async fn list(session: &mut Administrator) -> Result<Vec<Self>> {
        let mut keys = Vec::new();
        for row in query::rows(session, &format!("SET group_concat_max_len = 8192; {FOREIGN_KEYS}")).await? {
            let text = |column| row.get::<String>(column);
            let (name, child) = (text("name")?, Table::from_row(&row)?);
            let parent = Table {
                schema: text("parent_schema")?,
                name: text("parent_table")?,
            };
            keys.push(Self {
                name,
                child,
                parent,
                columns: [text("own_columns")?, text("parent_columns")?],
                actions: format!("ON DELETE {} ON UPDATE {}", text("on_delete")?, text("on_update")?),
            });
        }
        Ok(keys)
    }

    /// The statement that adds it.
    pub fn create(&self) -> String {
        let [own, referenced] = &self.columns;
        format!(
            "ALTER TABLE {} ADD CONSTRAINT {} FOREIGN KEY ({own}) REFERENCES {} ({referenced}) {}",
            self.child.quoted(),
            identifier(&self.name),
            self.parent.quoted(),
            self.actions
        )
    }

    /// The statement that drops the key from its table, which may have been renamed.
    pub fn drop_from(&self, table: &Table) -> String {
        format!(
            "ALTER TABLE {} DROP FOREIGN KEY {}",
            table.quoted(),
            identifier(&self.name)
        )
    }
}
