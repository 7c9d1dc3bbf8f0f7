//! The statements with which an administrator puts the restored tables in the place of the group's own.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::table::Table;
use bloodraven_mysql_admin::table::dependents::ForeignKey;
use bloodraven_types::sql::quoted;
use bloodraven_types::text::listed;

use super::guards;
use super::names::{FOREIGN_KEY, Names, describe_renaming};
use super::source::{PARTIAL_TABLE, Source, SourceTable};
use crate::sql::{self, identifier};

/// The instructions are stored in the status, which every failover writes.
const MAX_INLINE_BYTES: usize = 2000;

#[derive(Default)]
pub(super) struct Swap {
    guards: Vec<String>,
    /// They try what comes after the rename on the copies, and undo it.
    rehearsal: Vec<String>,
    statements: Vec<String>,
    /// For each schema that still has some of the tables, the one that gets them. In a shared one, constraints' names could collide.
    replaced_schemas: BTreeMap<String, String>,
    triggers: Vec<String>,
    foreign_keys: Vec<String>,
    /// The keys that the group has added to the tables since, or has dropped from other tables.
    omitted_keys: Vec<String>,
    /// What became of the keys whose names are taken.
    renamings: Vec<String>,
}

impl Swap {
    /// No statement drops a table.
    pub(super) async fn plan(primary: &mut Administrator, source: &Source, schema: &str) -> Result<Self> {
        let restored = BTreeSet::from_iter(source.tables.iter().map(|one| &one.table));
        let mut live = BTreeSet::from_iter(Table::list(primary).await?.into_iter().map(|(table, _)| table));
        live.retain(|table| restored.contains(table));
        let mut swap = Self::default();
        for (name, collation) in &source.collations {
            let count = format!(
                "SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = {}",
                quoted(name)
            );
            if sql::value::<u8>(primary, &count).await? == 0 {
                swap.statements.push(format!(
                    "CREATE SCHEMA IF NOT EXISTS {} COLLATE {collation}",
                    identifier(name)
                ));
            }
        }
        let copies = Vec::from_iter(restored.iter().map(|table| table.in_schema(schema)));
        swap.guards = vec![
            guards::tables(&copies, copies.len()),
            guards::tables(restored.iter().copied(), live.len()),
            guards::triggers(&source.tables),
        ];
        for one in source
            .tables
            .iter()
            .filter(|one| live.contains(&one.table) && one.definition.contains(" AUTO_INCREMENT"))
        {
            swap.statements
                .push(keep_counter(&one.table, &one.table.in_schema(schema)));
        }
        for (number, name) in (1..).zip(BTreeSet::from_iter(live.iter().map(|table| &table.schema))) {
            let suffix = if number == 1 {
                String::new()
            } else {
                format!("{number}")
            };
            let replaced = format!("{schema}_replaced{suffix}");
            swap.statements.push(format!("CREATE SCHEMA {}", identifier(&replaced)));
            swap.replaced_schemas.insert(name.clone(), replaced);
        }
        let mut renames = Vec::new();
        for one in &source.tables {
            let name = one.table.quoted();
            if let Some(replaced) = swap.replaced(&one.table, &live) {
                // A table with triggers cannot move to another schema.
                swap.statements
                    .extend(one.triggers.iter().map(|trigger| trigger.drop_from(&one.table.schema)));
                renames.push(format!("{name} TO {}", replaced.quoted()));
            }
            renames.push(format!("{} TO {name}", one.table.in_schema(schema).quoted()));
        }
        swap.statements.push(format!("RENAME TABLE {}", renames.join(", ")));
        for SourceTable { table, triggers, .. } in &source.tables {
            for trigger in triggers {
                let drop = [trigger.drop_from(schema)];
                (swap.rehearsal).extend(drop.iter().chain(&trigger.create_in(schema)).chain(&drop).cloned());
                swap.statements.extend(trigger.create_in(&table.schema));
                swap.triggers.push(trigger.name.clone());
            }
        }
        let (present, names) = (
            ForeignKey::list(primary).await?,
            Names::read(primary, source, schema).await?,
        );
        let added = swap.plan_drops(&source.foreign_keys, &present, &restored, &live);
        let changed = restored.iter().copied().chain(added.iter().map(|key| &key.child));
        swap.guards.push(guards::writable_schemas(changed));
        let mut own = Vec::new();
        for mut key in added {
            swap.plan_trial(&key, &restored, schema);
            swap.foreign_keys.push(describe(&key));
            if restored.contains(&key.child) {
                let free = names.choose(FOREIGN_KEY, &key.child, &key.name);
                (swap.renamings).extend((free != key.name).then(|| describe_renaming(&key.child, &key.name, &free)));
                key.name = free;
                own.push(key.clone());
            }
            swap.statements.push(key.create());
        }
        swap.guards.push(guards::constraint_names(&source.tables, schema, &own));
        Ok(swap)
    }

    /// Where the swap puts the group's table, if it replaces that.
    fn replaced(&self, table: &Table, live: &BTreeSet<Table>) -> Option<Table> {
        let schema = self
            .replaced_schemas
            .get(&table.schema)
            .filter(|_| live.contains(table))?;
        Some(table.in_schema(schema))
    }

    /// A foreign key follows its renamed tables, on both of its ends. Returns the keys to add afterwards.
    fn plan_drops(
        &mut self,
        earlier: &[ForeignKey],
        present: &[ForeignKey],
        restored: &BTreeSet<&Table>,
        live: &BTreeSet<Table>,
    ) -> Vec<ForeignKey> {
        let mut added = Vec::from_iter(earlier.iter().filter(|key| restored.contains(&key.child)));
        let mut omitted = BTreeSet::from_iter(earlier.iter().map(describe));
        let moving = present
            .iter()
            .filter(|key| live.contains(&key.child) || live.contains(&key.parent));
        self.guards.push(guards::keys(live, &Vec::from_iter(moving)));
        for key in present {
            if let Some(replaced) = self.replaced(&key.child, live) {
                self.statements.push(key.drop_from(&replaced));
                omitted.insert(describe(key));
            } else if live.contains(&key.parent) {
                self.statements.push(key.drop_from(&key.child));
                added.push(key);
            } else {
                omitted.remove(&describe(key));
            }
        }
        for key in &added {
            omitted.remove(&describe(key));
        }
        self.omitted_keys = omitted.into_iter().collect();
        added.into_iter().cloned().collect()
    }

    /// Tries a key on an empty table like its child.
    fn plan_trial(&mut self, key: &ForeignKey, restored: &BTreeSet<&Table>, schema: &str) {
        let place = |table: &Table| {
            if restored.contains(table) {
                table.in_schema(schema)
            } else {
                table.clone()
            }
        };
        let (child, parent) = (place(&key.child), place(&key.parent));
        if !restored.contains(&key.child) || !restored.contains(&key.parent) {
            self.guards.push(guards::key_fits(key, &child, &parent));
        }
        let mut trial = key.clone();
        (trial.name, trial.parent) = (PARTIAL_TABLE.to_owned(), parent);
        trial.child = Table {
            schema: schema.to_owned(),
            name: PARTIAL_TABLE.to_owned(),
        };
        let (name, drop) = (
            trial.child.quoted(),
            format!("DROP TABLE IF EXISTS {}", trial.child.quoted()),
        );
        let create = format!("CREATE TABLE {name} LIKE {}", child.quoted());
        self.rehearsal.extend([drop.clone(), create, trial.create(), drop]);
    }

    /// For the `mysql` client. Without the checks, adding a key does not copy its table.
    pub(super) fn script(&self) -> String {
        let terminated = self
            .guards
            .iter()
            .chain(&self.rehearsal)
            .chain(&self.statements)
            .map(|statement| {
                if statement.starts_with("CREATE DEFINER") {
                    // The body can have semicolons, and end with a comment.
                    let statement = statement.trim_end_matches(';');
                    format!("DELIMITER ;;\n{statement}\n;;\nDELIMITER ;\nSET NAMES utf8mb4, sql_mode = '';\n")
                } else {
                    format!("{statement};\n")
                }
            });
        format!(
            "SET NAMES utf8mb4, sql_mode = '', foreign_key_checks = OFF, sql_require_primary_key = OFF, innodb_strict_mode = OFF, lock_wait_timeout = 31536000, \
             information_schema_stats_expiry = 0 /*!80400 , restrict_fk_on_non_standard_key = OFF */;\n{}",
            String::from_iter(terminated)
        )
    }

    /// A trigger's body can have secrets, so it stays in the database.
    pub(super) fn instructions(&self, record: &Table) -> Vec<String> {
        let mut lines = Vec::new();
        // A rename to unused names needs no guard, and ASCII needs no character set.
        let only_renames = self.replaced_schemas.is_empty() && self.triggers.is_empty() && self.foreign_keys.is_empty();
        let text = self.statements.concat();
        if only_renames && text.is_ascii() && text.len() <= MAX_INLINE_BYTES {
            lines.push("Copy the rows that you need, or swap the tables in with these statements:".to_owned());
            lines.extend(self.statements.iter().map(|statement| format!("  {statement};")));
        } else {
            lines.extend([
                "Copy the rows that you need, or stop the writes to these tables and swap them in, as root on the primary:".to_owned(),
                format!("  mysql --default-character-set=utf8mb4 --raw --skip-column-names --execute 'SELECT script FROM {}' > swap.sql", record.quoted()),
                "  mysql --binary-mode --comments < swap.sql".to_owned(),
            ]);
        }
        if !self.triggers.is_empty() {
            lines.push(format!(
                "The copies have no triggers. The script creates: {}",
                listed(&self.triggers)
            ));
        }
        if !self.foreign_keys.is_empty() {
            lines.push(format!(
                "The copies have no foreign keys. The script adds these, without looking for orphaned rows: {}",
                listed(&self.foreign_keys)
            ));
        }
        lines.extend(
            self.renamings
                .iter()
                .map(|renaming| format!("After a swap, {renaming}.")),
        );
        if !self.omitted_keys.is_empty() {
            lines.push(format!(
                "These foreign keys were added or dropped later, and are missing after a swap: {}",
                listed(&self.omitted_keys)
            ));
        }
        lines.extend(self.replaced_schemas.iter().map(|(name, schema)| {
            format!("A swap moves the present tables of {name}, with all later changes, to the schema {schema}.")
        }));
        lines.push(format!("Drop the schema {} when you no longer need it.", record.schema));
        lines
    }
}

fn describe(key: &ForeignKey) -> String {
    format!("{} of {}", key.name, key.child)
}

/// Other tables and systems may still refer to the IDs that the replaced table has assigned since.
fn keep_counter(live: &Table, copy: &Table) -> String {
    format!(
        "SET @raise = (SELECT CONCAT({}, IFNULL(MAX(auto_increment), 1)) FROM information_schema.tables WHERE {}); PREPARE raise FROM @raise; EXECUTE raise",
        quoted(&format!("ALTER TABLE {} AUTO_INCREMENT = ", copy.quoted())),
        guards::is_table_in("table_schema, table_name", [live, copy])
    )
}
