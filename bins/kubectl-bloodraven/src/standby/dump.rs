//! Copies the source's schemas, rows and accounts into the head, from one snapshot.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_types::sql::quoted;
use bloodraven_types::text::counted;

use super::accounts::Accounts;
use super::checks::Source;
use super::sql::{self, SYSTEM_SCHEMAS, identifier};
use super::{Accepted, rows, snapshot};
use crate::promote::print_progress;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// `ER_TABLEACCESS_DENIED_ERROR`.
const ACCESS_DENIED: u16 = 1142;

const SOURCE_SETTINGS: &str = "SET SESSION time_zone = '+00:00', transaction_isolation = 'REPEATABLE-READ', max_execution_time = 0, \
     net_write_timeout = 3600, sql_select_limit = 18446744073709551615, sql_big_selects = 1, sql_quote_show_create = 1, \
     group_concat_max_len = 1048576 /*!80030 , show_gipk_in_create_table_and_information_schema = ON */";
/// The head accepts whatever the source has.
const HEAD_SETTINGS: &str = "SET SESSION time_zone = '+00:00', foreign_key_checks = 0, sql_require_primary_key = OFF, \
     innodb_strict_mode = OFF, explicit_defaults_for_timestamp = ON, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION', \
     collation_connection = 'utf8mb4_0900_ai_ci' /*!80030 , sql_generate_invisible_primary_key = OFF */ \
     /*!80400 , restrict_fk_on_non_standard_key = OFF */";

/// A table, view, routine, trigger or event.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Object {
    kind: String,
    schema: String,
    name: String,
    /// Tells a table from one of the same definition that has replaced it.
    created: String,
    /// The session's settings for its definition. `None` if the account may not read that.
    settings: Option<String>,
    /// The collation that its schema had when it was created, which its variables still use.
    schema_collation: String,
    definition: String,
}

/// The source's definitions, and a snapshot of its rows.
pub(super) struct Dump {
    session: Administrator,
    /// Each schema with its definition.
    schemas: Vec<(String, String)>,
    objects: Vec<Object>,
    accounts: Accounts,
    accepted: Accepted,
    /// The transactions in the snapshot.
    pub(super) executed: GtidSet,
}

impl Dump {
    /// Reads the definitions and opens the snapshot, before the head is changed.
    pub(super) async fn begin(source: &Source, accepted: Accepted) -> anyhow::Result<Self> {
        let (mut session, mut reader) = (source.connect().await?, source.connect().await?);
        session.query(SOURCE_SETTINGS).await?;
        let (schemas, objects) = (read_schemas(&mut session).await?, read_objects(&mut session).await?);
        let tables = || objects.iter().filter(|object| object.is_table());
        for table in tables().filter(|table| table.may_have_lost_characters()) {
            let problem = format!(
                "MySQL may have replaced emoji with ? in the definition of {}, which only a clone would keep",
                table.full_name()
            );
            eprintln!("warning: {}", accepted.require(&table.full_name(), problem)?);
        }
        let tables: Vec<String> = tables().map(Object::quoted).collect();
        let mut read_accounts = async || {
            Accounts::read(&mut reader)
                .await
                .context("cannot read the source's accounts")
        };
        let accounts = read_accounts().await?;
        let executed = snapshot::begin(&mut session, source, &tables).await?;
        // A snapshot does not cover accounts.
        ensure!(
            accounts == read_accounts().await?,
            "the source's accounts were changed just now; run this command again"
        );
        Ok(Self {
            session,
            schemas,
            objects,
            accounts,
            accepted,
            executed,
        })
    }

    /// Replaces the head's schemas, without a binary log. Returns the warnings.
    pub(super) async fn load(&mut self, head: &mut Administrator, start: Instant) -> anyhow::Result<Vec<String>> {
        head.query(HEAD_SETTINGS).await?;
        let existing =
            format!("SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN {SYSTEM_SCHEMAS}");
        for schema in sql::values(head, &existing).await? {
            head.query(&format!(
                "ALTER SCHEMA {0} READ ONLY = 0; DROP SCHEMA {0}",
                identifier(&schema)
            ))
            .await?;
        }
        // The group's own default for encryption applies, and a schema becomes read-only last.
        for (_, definition) in &self.schemas {
            head.query(&definition.replace("/*!80016 DEFAULT ENCRYPTION='N' */", ""))
                .await?;
        }
        let (tables, others): (Vec<&Object>, Vec<&Object>) = self.objects.iter().partition(|object| object.is_table());
        let (mut rows, mut reported, mut warnings) = (0, Instant::now(), Vec::new());
        for (index, table) in tables.iter().enumerate() {
            let mut report = |copied: u64| {
                rows += copied;
                if reported.elapsed() >= PROGRESS_INTERVAL {
                    reported = Instant::now();
                    print_progress(
                        start,
                        &format!("table {} of {}, {}", index + 1, tables.len(), counted(rows, "row")),
                    );
                }
            };
            let copied = async {
                create_table(head, table).await?;
                rows::copy(&mut self.session, head, (&table.schema, &table.name), &mut report).await
            };
            let different = copied
                .await
                .with_context(|| format!("cannot copy {}", table.full_name()))?;
            if !different.is_empty() {
                let problem = format!(
                    "the copy of {} has other values in {}",
                    table.full_name(),
                    different.join(", ")
                );
                warnings.push(self.accepted.require(&table.full_name(), problem)?);
            }
        }
        print_progress(
            start,
            &format!("copied {} of {}", counted(rows, "row"), counted(tables.len(), "table")),
        );
        warnings.extend(create_others(head, others).await?);
        head.query("SET SESSION sql_mode = ''").await?;
        warnings.extend(self.accounts.replace_foreign(head, &self.accepted).await?);
        for (schema, _) in self
            .schemas
            .iter()
            .filter(|(_, definition)| definition.contains("READ ONLY = 1"))
        {
            head.query(&format!("ALTER SCHEMA {} READ ONLY = 1", identifier(schema)))
                .await?;
        }
        self.check_definitions().await?;
        Ok(warnings)
    }

    /// A snapshot does not cover definitions.
    async fn check_definitions(&mut self) -> anyhow::Result<()> {
        self.session.query("COMMIT; SET NAMES utf8mb4").await?;
        let (schemas, objects) = (
            read_schemas(&mut self.session).await?,
            read_objects(&mut self.session).await?,
        );
        let comparable = |objects: &[Object]| Vec::from_iter(objects.iter().map(Object::without_counter));
        ensure!(
            schemas == self.schemas && comparable(&objects) == comparable(&self.objects),
            "the source's definitions were changed during the dump; hold back its DDL until the seed is complete"
        );
        Ok(())
    }
}

impl Object {
    fn is_table(&self) -> bool {
        self.kind == "TABLE"
    }

    fn quoted(&self) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(&self.name))
    }

    fn full_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// `SHOW CREATE TABLE` prints a character outside of utf8mb3 as one question mark in an ENUM or SET, and as four in an expression.
    fn may_have_lost_characters(&self) -> bool {
        let is_wide = ["utf8mb4", "utf16", "utf32", "gb18030"]
            .iter()
            .any(|charset| self.definition.contains(charset));
        let mut lines = self
            .definition
            .lines()
            .map(|line| line.split(" COMMENT").next().unwrap_or(line));
        is_wide
            && lines.any(|line| {
                let members = line.split_once("` enum(").or(line.split_once("` set("));
                line.contains("????") || members.is_some_and(|(_, members)| members.contains('?'))
            })
    }

    /// The object without the value of its `AUTO_INCREMENT` counter.
    fn without_counter(&self) -> Self {
        let mut object = self.clone();
        if let Some((before, after)) = self.definition.split_once("\n) ").filter(|_| self.is_table()) {
            let options = after.split(' ').filter(|word| !word.starts_with("AUTO_INCREMENT="));
            object.definition = format!("{before} {}", options.collect::<Vec<_>>().join(" "));
        }
        object
    }
}

async fn read_schemas(source: &mut Administrator) -> anyhow::Result<Vec<(String, String)>> {
    let list = format!(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN {SYSTEM_SCHEMAS} ORDER BY 1"
    );
    let mut schemas = Vec::new();
    for schema in sql::values(source, &list).await? {
        let shown = sql::row(source, &format!("SHOW CREATE SCHEMA {}", identifier(&schema))).await?;
        schemas.push((schema, shown.get("create database").to_owned()));
    }
    Ok(schemas)
}

/// The objects in an order in which they can be created. Amazon RDS replicates its own tables in the schema `mysql`.
async fn read_objects(source: &mut Administrator) -> anyhow::Result<Vec<Object>> {
    let list = format!(
        "SELECT IF(table_type = 'VIEW', 'VIEW', 'TABLE') AS kind, table_schema AS owner, table_name AS name, create_time AS created \
         FROM information_schema.tables WHERE table_schema NOT IN {SYSTEM_SCHEMAS} OR table_schema = 'mysql' AND table_name LIKE 'rds|_%' ESCAPE '|' \
         AND engine = 'InnoDB' ORDER BY 1, 2, 3; \
         SELECT routine_type AS kind, routine_schema AS owner, routine_name AS name FROM information_schema.routines \
         WHERE routine_schema NOT IN {SYSTEM_SCHEMAS} ORDER BY 1, 2, 3; \
         SELECT 'TRIGGER' AS kind, trigger_schema AS owner, trigger_name AS name FROM information_schema.triggers \
         WHERE trigger_schema NOT IN {SYSTEM_SCHEMAS} ORDER BY action_order, 2, 3; \
         SELECT 'EVENT' AS kind, event_schema AS owner, event_name AS name FROM information_schema.events \
         WHERE event_schema NOT IN {SYSTEM_SCHEMAS} ORDER BY 2, 3"
    );
    let mut objects = Vec::new();
    for row in sql::rows(source, &list).await? {
        let [kind, schema, name, created] =
            ["kind", "owner", "name", "created"].map(|column| row.get(column).to_owned());
        let mut object = Object {
            kind,
            schema,
            name,
            created,
            settings: None,
            schema_collation: String::new(),
            definition: String::new(),
        };
        // Without a current schema, the definition of a view names every schema.
        match sql::row(source, &format!("SHOW CREATE {} {}", object.kind, object.quoted())).await {
            Ok(shown) => {
                let column = format!("create {}", object.kind.to_lowercase());
                object.definition = [shown.get(&column), shown.get("sql original statement")].concat();
                shown.get("database collation").clone_into(&mut object.schema_collation);
                let names = ["sql_mode", "collation_connection", "time_zone"];
                let settings = names
                    .iter()
                    .filter(|name| !shown.get(name).is_empty() || **name == "sql_mode");
                let settings: Vec<String> = settings
                    .map(|name| format!("{name} = {}", quoted(shown.get(name))))
                    .collect();
                object.settings = (!object.definition.is_empty()).then(|| settings.join(", "));
            }
            Err(error)
                if !object.is_table()
                    && matches!(
                        error.downcast_ref(),
                        Some(AdministratorError::Refused {
                            code: ACCESS_DENIED,
                            ..
                        })
                    ) => {}
            Err(error) => return Err(error.context(format!("cannot read the definition of {}", object.quoted()))),
        }
        objects.push(object);
    }
    Ok(objects)
}

/// Creates an empty table, and its general tablespaces.
async fn create_table(head: &mut Administrator, table: &Object) -> anyhow::Result<()> {
    /// `ER_TABLESPACE_EXISTS`.
    const EXISTS: u16 = 1813;
    let options = table.definition.split_once("\n) ").map_or("", |(_, options)| options);
    let names = options
        .split("TABLESPACE ")
        .skip(1)
        .filter_map(|rest| Some(rest.trim_start_matches("= ").strip_prefix('`')?.split_once('`')?.0));
    for name in names.filter(|name| !name.starts_with("innodb_") && *name != "mysql") {
        match head.query(&format!("CREATE TABLESPACE {}", identifier(name))).await {
            Ok(_) | Err(AdministratorError::Refused { code: EXISTS, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    head.query(&format!(
        "USE {}; DROP TABLE IF EXISTS {}",
        identifier(&table.schema),
        table.quoted()
    ))
    .await?;
    head.query(&table.definition).await?;
    Ok(())
}

/// Creates what is not a table. A view can depend on another one, or on a function.
async fn create_others(head: &mut Administrator, mut objects: Vec<&Object>) -> anyhow::Result<Vec<String>> {
    let unread = objects.iter().filter(|object| object.settings.is_none());
    let mut warnings: Vec<String> = unread
        .map(|object| {
            format!(
                "the {} {} was left out, because the source's account may not read it",
                object.kind.to_lowercase(),
                object.quoted()
            )
        })
        .collect();
    loop {
        let mut failures = Vec::new();
        for (object, settings) in objects
            .iter()
            .filter_map(|object| Some((*object, object.settings.as_ref()?)))
        {
            head.query(&format!(
                "SET SESSION sql_mode = ''; USE {}; SET SESSION {settings}",
                identifier(&object.schema)
            ))
            .await?;
            let current = sql::row(head, "SELECT @@collation_database").await?;
            let is_changed = !object.schema_collation.is_empty() && object.schema_collation != current.only();
            if is_changed {
                head.query(&format!("ALTER SCHEMA COLLATE {}", quoted(&object.schema_collation)))
                    .await?;
            }
            let created = head.query(&object.definition).await;
            if is_changed {
                head.query(&format!("ALTER SCHEMA COLLATE {}", quoted(current.only())))
                    .await?;
            }
            match created {
                Ok(_) => {}
                Err(error @ AdministratorError::Refused { .. }) => failures.push((object, error)),
                Err(error) => return Err(error.into()),
            }
        }
        if !failures.is_empty() && failures.len() < objects.len() {
            objects = failures.into_iter().map(|(object, _)| object).collect();
            continue;
        }
        for (object, error) in failures {
            // The source can have a view of a table that is gone.
            if object.kind != "VIEW" {
                bail!(
                    "cannot create the {} {}: {error}",
                    object.kind.to_lowercase(),
                    object.quoted()
                );
            }
            warnings.push(format!("the view {} was left out: {error}", object.quoted()));
        }
        return Ok(warnings);
    }
}
