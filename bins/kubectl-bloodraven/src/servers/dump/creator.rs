//! Creates the source's definitions on the head: first as a trial in schemas of other names, and then for good.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query;
use bloodraven_mysql_admin::table::Table;
use bloodraven_mysql_admin::table::rows::SESSION_SETTINGS;
use bloodraven_types::sql::tokens::{Token, tokens};
use bloodraven_types::sql::{identifier, quoted, system_schemas};
use bloodraven_types::text::counted;

use super::definitions::{Definitions, Object};
use crate::output::progress::Meter;
use crate::servers::differences::Difference;

/// Besides those for the rows. The head accepts whatever the source has.
const SETTINGS: &str = "foreign_key_checks = OFF, sql_require_primary_key = OFF, innodb_strict_mode = OFF, \
     collation_connection = 'utf8mb4_0900_ai_ci' /*!80030 , sql_generate_invisible_primary_key = OFF */ \
     /*!80400 , restrict_fk_on_non_standard_key = OFF */";
/// A view can be built on another one only if that one's definer has its privileges, and those are granted on existing views. So
/// every view first runs as its invoker.
const AS_INVOKER: &str = "` SQL SECURITY INVOKER VIEW `";
const AS_DEFINER: &str = "` SQL SECURITY DEFINER VIEW `";
const TRIAL_PREFIX: &str = "_bloodraven_trial_";
const TABLES_PER_DROP: usize = 100;
/// The functions that MySQL 9.6 has moved into a component.
const OPTIONAL_FUNCTIONS: [&str; 3] = ["md5", "sha", "sha1"];
/// `ER_SP_DOES_NOT_EXIST`.
const NO_SUCH_FUNCTION: u16 = 1305;

/// What must exist before the rows, in an order in which it can be created.
pub(super) const BEFORE_ROWS: [&str; 5] = ["TABLE", "FUNCTION", "PROCEDURE", "VIEW", "EVENT"];
/// The rows already have the effects of the triggers.
pub(super) const AFTER_ROWS: [&str; 1] = ["TRIGGER"];

/// A session with the head, which writes no binary log.
pub(super) struct Creator<'a> {
    head: &'a mut Administrator,
    definitions: &'a Definitions,
    /// In a trial, the schema that stands in for each of the source's, by its lowercase name if the head ignores case.
    stand_ins: BTreeMap<String, String>,
    /// The source's objects, spelled in the same way.
    known: BTreeSet<[String; 2]>,
    ignores_case: bool,
    /// The statements that remove what is outside of the schemas.
    undo: Vec<String>,
    /// The views that await [`Self::restore_definers`], each after those that it uses.
    pub(super) views: Vec<Object>,
}

/// Prepares a session of the head for definitions and rows.
pub(super) async fn set_up(head: &mut Administrator) -> Result<()> {
    Ok(head.query(&format!("{SESSION_SETTINGS}, {SETTINGS}")).await.map(drop)?)
}

/// Creates every definition beside the head's own data, and removes it again. Returns those that fail.
pub(super) async fn try_all(
    head: &mut Administrator,
    definitions: &Definitions,
    start: Instant,
) -> Result<Vec<Difference>> {
    let trials = format!("LEFT(schema_name, {}) = '{TRIAL_PREFIX}'", TRIAL_PREFIX.len());
    let mut creator = Creator::new(head, definitions).await?;
    let schemas = definitions
        .schemas
        .iter()
        .map(|(name, _)| name.as_str())
        .chain(["mysql"]);
    let stand_ins = schemas
        .enumerate()
        .map(|(index, name)| (creator.fold(name), format!("{TRIAL_PREFIX}{index}")));
    creator.stand_ins = stand_ins.collect();
    drop_schemas(creator.head, &trials, start).await?;
    let tried = async {
        let place = identifier(&creator.place("mysql"));
        creator
            .head
            .query(&format!("CREATE SCHEMA {place}; USE {place}"))
            .await?;
        let mut failures = creator.find_missing_functions().await?;
        creator.create_schemas().await?;
        let refused = creator.create(&[&BEFORE_ROWS[..], &AFTER_ROWS].concat(), start).await?;
        failures.extend(refused.into_iter().map(|(_, failure)| failure));
        anyhow::Ok(failures)
    };
    let failures = tried.await;
    drop_schemas(creator.head, &trials, start).await?;
    for statement in &creator.undo {
        creator.head.query(statement).await?;
    }
    failures
}

/// Drops those of the application's schemas that meet a condition. `DROP SCHEMA` reports no progress, so their tables go first.
pub(super) async fn drop_schemas(head: &mut Administrator, condition: &str, start: Instant) -> Result<()> {
    let system = system_schemas();
    let list = format!(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN {system} AND {condition}"
    );
    let schemas = Vec::from_iter(query::values(head, &list).await?.iter().map(|name| identifier(name)));
    for schema in &schemas {
        head.query(&format!("ALTER SCHEMA {schema} READ ONLY = 0")).await?;
    }
    let tables = format!(
        "SELECT table_schema AS schema_name, table_name AS table_name FROM information_schema.tables \
         WHERE table_type = 'BASE TABLE' AND table_schema IN ({list})"
    );
    let tables = query::rows(head, &tables).await?;
    let tables: Vec<Table> = tables.iter().map(Table::from_row).collect::<Result<_>>()?;
    let meter = Meter::new("dropping", counted(tables.len(), "table"), tables.len() as u64);
    let drop_all = async {
        for batch in tables.chunks(TABLES_PER_DROP) {
            let names = Vec::from_iter(batch.iter().map(Table::quoted)).join(", ");
            head.query(&format!("DROP TABLE IF EXISTS {names}")).await?;
            meter.advance(batch.len() as u64);
        }
        for schema in &schemas {
            head.query(&format!("DROP SCHEMA {schema}")).await?;
        }
        Ok(())
    };
    meter.show_during(start, drop_all).await
}

impl<'a> Creator<'a> {
    pub(super) async fn new(head: &'a mut Administrator, definitions: &'a Definitions) -> Result<Self> {
        set_up(head).await?;
        let mut creator = Self {
            ignores_case: query::value::<u8>(head, "@@lower_case_table_names").await? > 0,
            head,
            definitions,
            stand_ins: BTreeMap::new(),
            known: BTreeSet::new(),
            undo: Vec::new(),
            views: Vec::new(),
        };
        let names = definitions
            .objects
            .iter()
            .map(|object| [&object.id.schema, &object.id.name]);
        creator.known = names.map(|parts| parts.map(|part| creator.fold(part))).collect();
        Ok(creator)
    }

    /// Also creates the spatial reference systems that the head lacks. The group's own default for encryption applies.
    pub(super) async fn create_schemas(&mut self) -> Result<()> {
        let list = "SELECT srs_id FROM information_schema.st_spatial_reference_systems";
        let existing = BTreeSet::from_iter(query::values(self.head, list).await?);
        for system in &self.definitions.reference_systems {
            let (id, is_missing) = (system.id, !existing.contains(&system.id.to_string()));
            if is_missing || system.is_own && self.stand_ins.is_empty() {
                let create = format!("CREATE OR REPLACE SPATIAL REFERENCE SYSTEM {id} {}", system.attributes);
                // A table that needs the system reports its absence.
                if query::refusal(self.head, &create).await?.is_none() {
                    self.undo.push(format!("DROP SPATIAL REFERENCE SYSTEM {id}"));
                }
            }
        }
        for (name, definition) in &self.definitions.schemas {
            let definition = definition.replacen(&identifier(name), &identifier(&self.place(name)), 1);
            (self
                .head
                .query(&definition.replace("/*!80016 DEFAULT ENCRYPTION='N' */", "")))
            .await?;
        }
        Ok(())
    }

    /// Creates the objects of these kinds, and returns those that fail.
    pub(super) async fn create(&mut self, kinds: &[&str], start: Instant) -> Result<Vec<(&'a Object, Difference)>> {
        // Even without a binary log, the server refuses a function that does not say that it is deterministic.
        const TRUST: &str = "GLOBAL log_bin_trust_function_creators";
        (self.head.query(&format!(
            "SET @trust = @@GLOBAL.log_bin_trust_function_creators; SET {TRUST} = ON"
        )))
        .await?;
        let objects = self.definitions.of_kinds(kinds);
        let meter = Meter::new("creating", counted(objects.len(), "object"), objects.len() as u64);
        let created = meter.show_during(start, self.create_each(objects, &meter)).await;
        self.head.query(&format!("SET {TRUST} = @trust")).await?;
        set_up(self.head).await?;
        created
    }

    /// A view can depend on another one, so views are tried until none is added.
    async fn create_each(
        &mut self,
        mut objects: Vec<&'a Object>,
        meter: &Meter,
    ) -> Result<Vec<(&'a Object, Difference)>> {
        let mut failures = Vec::new();
        loop {
            let mut views = Vec::new();
            let count = objects.iter().filter(|object| object.kind == "VIEW").count();
            for object in objects {
                let definition = match object.kind.as_str() {
                    "VIEW" => object.definition.replacen(AS_DEFINER, AS_INVOKER, 1),
                    _ => object.definition.clone(),
                };
                let Some(error) = self.create_one(object, &definition).await? else {
                    meter.advance(1);
                    self.views
                        .extend((definition != object.definition).then(|| object.clone()));
                    continue;
                };
                let failure = object.differs(format!("the group cannot create {object}: {error}"));
                if object.kind == "VIEW" {
                    views.push((object, failure));
                } else {
                    failures.push((object, failure));
                }
            }
            if views.is_empty() || views.len() == count {
                failures.extend(views);
                return Ok(failures);
            }
            objects = views.into_iter().map(|(object, _)| object).collect();
        }
    }

    /// Lets these views run as their definers. Each comes before those that it uses, whose definers may not exist on the source either.
    pub(super) async fn restore_definers(&mut self, views: &[Object]) -> Result<Vec<Difference>> {
        let mut failures = Vec::new();
        for view in views.iter().rev() {
            if let Some(error) = (self.create_one(view, &view.definition.replacen("CREATE", "ALTER", 1))).await? {
                self.head.query(&format!("DROP VIEW {}", view.id.quoted())).await?;
                failures.push(view.differs(format!("the group cannot create {view}: {error}")));
            }
        }
        set_up(self.head).await?;
        Ok(failures)
    }

    /// Returns the server's refusal.
    async fn create_one(&mut self, object: &Object, definition: &str) -> Result<Option<String>> {
        let (schema, name) = (self.place(&object.id.schema), identifier(&object.id.name));
        let definition = self.redirect(definition);
        let enter = format!("SET sql_mode = ''; USE {}", identifier(&schema));
        let refusal = if object.is_table() {
            (self.head.query(&format!("{enter}; {SESSION_SETTINGS}, {SETTINGS}"))).await?;
            self.create_tablespaces(&object.definition).await?;
            // The schema `mysql` may have the table of an earlier seed.
            query::refusal(self.head, &format!("DROP TABLE IF EXISTS {name}; {definition}")).await?
        } else {
            self.head.query(&enter).await?;
            self.create_program(object, &definition).await?
        };
        if object.kind == "EVENT" && !self.stand_ins.is_empty() {
            // It must never run, even if the trial is interrupted.
            self.head.query(&format!("DROP EVENT IF EXISTS {name}")).await?;
        }
        let own_names = |text: String| {
            let names = self.stand_ins.iter();
            names.fold(text, |text, (name, stand_in)| {
                text.replace(&format!("{stand_in}."), &format!("{name}."))
            })
        };
        Ok(refusal.map(|(code, detail)| format!("error {code}: {}", own_names(detail))))
    }

    async fn create_program(&mut self, object: &Object, definition: &str) -> Result<Option<(u16, String)>> {
        let current: String = query::value(self.head, "@@collation_database").await?;
        let is_changed = !object.schema_collation.is_empty() && object.schema_collation != current;
        let collate = |collation: &str| format!("ALTER SCHEMA COLLATE {}", quoted(collation));
        if is_changed {
            self.head.query(&collate(&object.schema_collation)).await?;
        }
        let settings = format!("SET {}", object.settings.as_deref().unwrap_or_default());
        let refusal = match query::refusal(self.head, &settings).await? {
            None => query::refusal(self.head, definition).await?,
            refusal => refusal,
        };
        if is_changed {
            self.head.query(&collate(&current)).await?;
        }
        Ok(refusal)
    }

    /// Creates a table's general tablespaces. If that fails, the table reports it.
    async fn create_tablespaces(&mut self, definition: &str) -> Result<()> {
        let options = Vec::from_iter(tokens(definition).filter(|token| !token.is("=")));
        let after = |word: &'static str| {
            options
                .windows(2)
                .filter(move |pair| pair.first().is_some_and(|first| first.is(word)))
        };
        let encryption = after("ENCRYPTION").find_map(|pair| Some(format!("ENCRYPTION = {}", pair.last()?.text)));
        let names = BTreeSet::from_iter(after("TABLESPACE").filter_map(|pair| pair.last()?.name()));
        for name in names
            .iter()
            .filter(|name| !name.starts_with("innodb_") && *name != "mysql")
        {
            let create = format!(
                "CREATE TABLESPACE {} {}",
                identifier(name),
                encryption.as_deref().unwrap_or_default()
            );
            if query::refusal(self.head, &create).await?.is_none() {
                self.undo.push(format!("DROP TABLESPACE {}", identifier(name)));
            }
        }
        Ok(())
    }

    /// The server looks a function up only when a stored program calls it.
    async fn find_missing_functions(&mut self) -> Result<Vec<Difference>> {
        let mut missing = Vec::new();
        for name in self
            .definitions
            .functions
            .iter()
            .map(String::as_str)
            .chain(OPTIONAL_FUNCTIONS)
        {
            let call = format!("SELECT {}(NULL) FROM DUAL WHERE FALSE", identifier(name));
            let is_own = |object: &Object| object.kind == "FUNCTION" && object.id.name.eq_ignore_ascii_case(name);
            let is_unknown = matches!(query::refusal(self.head, &call).await?, Some((NO_SUCH_FUNCTION, _)));
            missing.extend((is_unknown && !self.definitions.objects.iter().any(is_own)).then_some(name));
        }
        let call = |object: &Object| {
            let all = Vec::from_iter(tokens(&object.definition));
            let is_called = |name: &&&str| {
                all.windows(2)
                    .any(|pair| matches!(pair, [word, next] if word.is(name) && next.is("(")))
            };
            let name = missing.iter().find(is_called)?;
            Some(object.differs(format!(
                "{object} calls the function {name}, which the group lacks; install it on every site"
            )))
        };
        let programs = self
            .definitions
            .of_kinds(&["FUNCTION", "PROCEDURE", "TRIGGER", "EVENT"]);
        Ok(programs.into_iter().filter_map(call).collect())
    }

    fn fold(&self, name: &str) -> String {
        if self.ignores_case {
            name.to_lowercase()
        } else {
            name.to_owned()
        }
    }

    /// The schema that gets the objects of this one.
    fn place(&self, schema: &str) -> String {
        self.stand_ins
            .get(&self.fold(schema))
            .cloned()
            .unwrap_or_else(|| schema.to_owned())
    }

    /// Makes a definition refer to the trial's copies of the source's objects.
    fn redirect(&self, definition: &str) -> String {
        let (all, mut redirected, mut copied) = (Vec::from_iter(tokens(definition)), String::new(), 0);
        let name = |token: &Token<'_>| Some(self.fold(&token.name().filter(|_| token.text.starts_with('`'))?));
        for window in all.windows(4) {
            let [before, schema, dot, object] = window else {
                continue;
            };
            let parts = name(schema)
                .zip(name(object))
                .filter(|_| dot.is(".") && !before.is("."));
            let known = parts
                .map(<[String; 2]>::from)
                .filter(|parts| self.known.contains(parts));
            if let Some(stand_in) = known.and_then(|[schema, _]| self.stand_ins.get(&schema)) {
                redirected.extend([
                    definition.get(copied..schema.start).unwrap_or_default(),
                    &identifier(stand_in),
                ]);
                copied = schema.end();
            }
        }
        redirected + definition.get(copied..).unwrap_or_default()
    }
}
