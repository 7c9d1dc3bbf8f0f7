//! Reads the definitions of the source's schemas and of everything in them.

use anyhow::Context as _;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query::{self, ACCESS_DENIED, Row};
use bloodraven_mysql_admin::table::rows::SESSION_SETTINGS;
use bloodraven_mysql_admin::table::{Table, printing};
use bloodraven_types::source::provider::is_providers_table;
use bloodraven_types::sql::{identifier, quoted, system_schemas};

use crate::servers::differences::Difference;

/// MySQL's own tables in the schema `mysql`. Any other one there may be replicated, and so is copied.
const SYSTEM_TABLES: &str = "^(columns_priv|component|db|default_roles|engine_cost|func|global_grants|gtid_executed|help_.*|innodb_.*_stats|\
     ndb_.*|password_history|plugin|procs_priv|proxies_priv|replication_.*|role_edges|server_cost|servers|slave_.*|tables_priv|time_zone.*|user)$";
/// The IDs that neither MySQL nor a standard reserves.
const OWN_SYSTEMS: &str = "srs_id BETWEEN 32768 AND 59999999 OR srs_id BETWEEN 70000000 AND 1999999999";

/// A table, view, routine, trigger or event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) kind: String,
    pub(super) id: Table,
    /// Tells a table from one of the same definition that has replaced it.
    created: String,
    /// The session's settings for its definition. `None` if the account may not read that.
    pub(super) settings: Option<String>,
    /// The collation that its schema had when it was created, which its variables still use.
    pub(super) schema_collation: String,
    /// The character set in which it was written.
    client_character_set: String,
    pub(super) definition: String,
}

/// Everything but rows and accounts.
pub(crate) struct Definitions {
    /// Each schema with its definition.
    pub(super) schemas: Vec<(String, String)>,
    pub(super) objects: Vec<Object>,
    pub(super) reference_systems: Vec<ReferenceSystem>,
    /// The names of the loadable functions.
    pub(super) functions: Vec<String>,
}

/// A spatial reference system.
#[derive(PartialEq, Eq)]
pub(super) struct ReferenceSystem {
    pub(super) id: u32,
    /// Whether a user has defined it. The others come with MySQL, whose later releases may have corrected them.
    pub(super) is_own: bool,
    /// What follows the ID in its `CREATE` statement.
    pub(super) attributes: String,
}

impl Definitions {
    pub(crate) async fn read(source: &mut Administrator) -> anyhow::Result<Self> {
        source
            .query(&format!(
                "SET NAMES utf8mb4; {SESSION_SETTINGS}, sql_quote_show_create = ON"
            ))
            .await?;
        Ok(Self {
            schemas: read_schemas(source).await?,
            objects: read_objects(source).await?,
            reference_systems: read_reference_systems(source).await?,
            functions: query::values(source, "SELECT name FROM mysql.func").await?,
        })
    }

    /// The objects whose definitions cannot be read exactly.
    pub(crate) fn find_differences(&self) -> impl Iterator<Item = Difference> + use<> {
        let problem = |object: &Object| {
            let problem = if object.settings.is_none() {
                format!(
                    "the source's account may not read {object}; GRANT SHOW VIEW, SELECT, TRIGGER, EVENT ON *.* to it"
                )
            } else {
                let loss = object.possible_loss()?;
                format!("MySQL may have {loss} in the definition of {object}, which only a clone would keep")
            };
            Some(object.differs(problem))
        };
        Vec::from_iter(self.objects.iter().filter_map(problem)).into_iter()
    }

    /// The readable objects of these kinds, in the order of the kinds.
    pub(super) fn of_kinds<'a>(&'a self, kinds: &[&str]) -> Vec<&'a Object> {
        let of_kind =
            |kind| (self.objects.iter()).filter(move |object| object.kind == kind && object.settings.is_some());
        kinds.iter().copied().flat_map(of_kind).collect()
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let comparable = |objects: &[Object]| Vec::from_iter(objects.iter().map(Object::without_counter));
        self.schemas == other.schemas
            && self.reference_systems == other.reference_systems
            && comparable(&self.objects) == comparable(&other.objects)
    }
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the {} {}.{}",
            self.kind.to_lowercase(),
            self.id.schema,
            self.id.name
        )
    }
}

impl Object {
    pub(super) fn is_table(&self) -> bool {
        self.kind == "TABLE"
    }

    pub(super) fn differs(&self, problem: String) -> Difference {
        Difference::new(format!("{}.{}", self.id.schema, self.id.name), problem)
    }

    fn possible_loss(&self) -> Option<&'static str> {
        let checks = [printing::lost_emoji, printing::lost_bytes, printing::rounded_default];
        let in_table = checks
            .iter()
            .filter(|_| self.is_table())
            .find_map(|check| check(&self.definition));
        in_table.or_else(|| printing::converted_literal(&self.definition, &self.client_character_set))
    }

    /// The object without the value of its `AUTO_INCREMENT` counter.
    fn without_counter(&self) -> Self {
        let mut object = self.clone();
        if self.is_table() {
            object.definition = without_counter(&self.definition);
        }
        object
    }
}

/// A table's definition without the value of its `AUTO_INCREMENT` counter.
pub(super) fn without_counter(definition: &str) -> String {
    let (before, after) = definition.split_once("\n) ").unwrap_or((definition, ""));
    let options = after.split(' ').filter(|word| !word.starts_with("AUTO_INCREMENT="));
    format!("{before} {}", options.collect::<Vec<_>>().join(" "))
}

async fn read_schemas(source: &mut Administrator) -> anyhow::Result<Vec<(String, String)>> {
    let list = format!(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN {} ORDER BY 1",
        system_schemas()
    );
    let schemas = query::values(source, &list).await?;
    let show = Vec::from_iter(
        schemas
            .iter()
            .map(|name| format!("SHOW CREATE SCHEMA {}", identifier(name))),
    );
    let shown = schemas.into_iter().zip(query::row_of_each(source, &show).await);
    shown
        .map(|(name, row)| Ok((name, row?.get("create database")?)))
        .collect()
}

/// The triggers of a table are in the order in which they run.
async fn read_objects(source: &mut Administrator) -> anyhow::Result<Vec<Object>> {
    let system = system_schemas();
    let list = format!(
        "SELECT IF(table_type = 'VIEW', 'VIEW', 'TABLE') AS kind, table_schema AS schema_name, table_name AS table_name, create_time AS created \
         FROM information_schema.tables WHERE table_schema NOT IN {system} \
         OR table_schema = 'mysql' AND engine = 'InnoDB' AND table_name NOT REGEXP '{SYSTEM_TABLES}' ORDER BY 1, 2, 3; \
         SELECT routine_type AS kind, routine_schema AS schema_name, routine_name AS table_name FROM information_schema.routines \
         WHERE routine_schema NOT IN {system} ORDER BY 1, 2, 3; \
         SELECT 'TRIGGER' AS kind, trigger_schema AS schema_name, trigger_name AS table_name FROM information_schema.triggers \
         WHERE trigger_schema NOT IN {system} ORDER BY action_order, 2, 3; \
         SELECT 'EVENT' AS kind, event_schema AS schema_name, event_name AS table_name FROM information_schema.events \
         WHERE event_schema NOT IN {system} ORDER BY 2, 3"
    );
    let mut objects = Vec::new();
    for row in query::rows(source, &list).await? {
        let id = Table::from_row(&row)?;
        // A managed service may protect further tables of its own.
        let probe = format!("SELECT 1 FROM {} LIMIT 1", id.quoted());
        if is_providers_table(&id.schema, &id.name)
            || id.schema == "mysql" && query::refusal(source, &probe).await?.is_some()
        {
            continue;
        }
        objects.push(Object {
            kind: row.get("kind")?,
            id,
            created: row.text("created").to_owned(),
            settings: None,
            schema_collation: String::new(),
            client_character_set: String::new(),
            definition: String::new(),
        });
    }
    // Without a current schema, the definition of a view names every schema.
    let show = |object: &Object| format!("SHOW CREATE {} {}", object.kind, object.id.quoted());
    let shown = query::row_of_each(source, &Vec::from_iter(objects.iter().map(show))).await;
    for (object, shown) in objects.iter_mut().zip(shown) {
        match shown {
            Ok(shown) => {
                let column = format!("create {}", object.kind.to_lowercase());
                object.definition = [shown.text(&column), shown.text("sql original statement")].concat();
                shown
                    .text("database collation")
                    .clone_into(&mut object.schema_collation);
                shown
                    .text("character_set_client")
                    .clone_into(&mut object.client_character_set);
                let names = ["sql_mode", "collation_connection", "time_zone"].into_iter();
                let settings = names.filter(|name| !shown.text(name).is_empty() || *name == "sql_mode");
                let settings = Vec::from_iter(settings.map(|name| format!("{name} = {}", quoted(shown.text(name)))));
                object.settings = (!object.definition.is_empty()).then(|| settings.join(", "));
            }
            Err(error)
                if !object.is_table()
                    && query::error_code(&error).is_some_and(|code| ACCESS_DENIED.contains(&code)) => {}
            Err(error) => return Err(error.context(format!("cannot read the definition of {object}"))),
        }
    }
    Ok(objects)
}

async fn read_reference_systems(source: &mut Administrator) -> anyhow::Result<Vec<ReferenceSystem>> {
    let list = format!(
        "SELECT srs_id AS id, {OWN_SYSTEMS} AS is_own, srs_name AS name, definition AS definition, organization AS organization, \
         organization_coordsys_id AS number, description AS description FROM information_schema.st_spatial_reference_systems \
         WHERE srs_id > 0 ORDER BY 1"
    );
    let system = |row: &Row| {
        let mut attributes = format!(
            "NAME {} DEFINITION {}",
            quoted(row.text("name")),
            quoted(row.text("definition"))
        );
        if !row.text("organization").is_empty() {
            attributes += &format!(
                " ORGANIZATION {} IDENTIFIED BY {}",
                quoted(row.text("organization")),
                row.get::<u32>("number")?
            );
        }
        if !row.text("description").is_empty() {
            attributes += &format!(" DESCRIPTION {}", quoted(row.text("description")));
        }
        Ok(ReferenceSystem {
            id: row.get("id")?,
            is_own: row.text("is_own") == "1",
            attributes,
        })
    };
    let rows = query::rows(source, &list)
        .await
        .context("cannot read the spatial reference systems")?;
    rows.iter().map(system).collect()
}
