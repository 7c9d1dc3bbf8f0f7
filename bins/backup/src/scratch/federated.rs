//! Replaces `FEDERATED` tables with `BLACKHOLE` tables for the length of a replay.
//!
//! Their rows are on another server, which a replay must not change again. A replication filter would also skip their DDL,
//! and the rows of a later table with the same name. The engine is enabled only while no transaction is replayed.

use anyhow::{Context as _, Result};
use bloodraven_mysql::Administrator;
use bloodraven_types::sql::quoted;

use super::Scratch;
use crate::sql;
use crate::table::Table;
use crate::table::dependents::Trigger;

/// How a definition shows what a table is.
#[derive(Clone, Copy)]
struct Form {
    engine: &'static str,
    connection: &'static str,
}

const ORIGINAL: Form = Form {
    engine: "FEDERATED",
    connection: " CONNECTION='",
};
/// Every engine stores the connection string, so its prefix identifies a substitute even after a `RENAME`.
const SUBSTITUTE: Form = Form {
    engine: "BLACKHOLE",
    connection: " CONNECTION='bloodraven-replay:",
};

/// Returns whether there are substitutes. The server has then been restarted.
pub(crate) async fn detach(scratch: &mut Scratch) -> Result<bool> {
    if list(&mut scratch.session, ORIGINAL).await?.is_empty() {
        return Ok(false);
    }
    replace_all(scratch, ORIGINAL, SUBSTITUTE).await?;
    Ok(true)
}

/// Turns the remaining substitutes back, and restarts the server.
pub(crate) async fn attach(scratch: &mut Scratch) -> Result<()> {
    replace_all(scratch, SUBSTITUTE, ORIGINAL).await
}

async fn list(session: &mut Administrator, Form { engine, .. }: Form) -> Result<Vec<Table>> {
    let query = format!(
        "SELECT table_schema AS schema_name, table_name AS table_name FROM information_schema.tables WHERE engine = '{engine}'"
    );
    sql::rows(session, &query).await?.iter().map(Table::from_row).collect()
}

async fn replace_all(scratch: &mut Scratch, from: Form, to: Form) -> Result<()> {
    scratch.restart_with("--federated=ON").await?;
    for table in list(&mut scratch.session, from).await? {
        let mut session = scratch.connect().await?;
        let replaced = replace(&mut session, &table, from, to).await;
        replaced.with_context(|| format!("cannot recreate the FEDERATED table {table}"))?;
        session.close().await;
    }
    scratch.restart_with("--federated=OFF").await
}

async fn replace(session: &mut Administrator, table: &Table, from: Form, to: Form) -> Result<()> {
    session
        .query("SET sql_mode = 'NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES'")
        .await?;
    let definition = match table.exact_definition(session).await {
        // A table whose server was dropped cannot be opened, and so has not been written to either.
        Err(error) if sql::error_code(&error).is_some() && from.engine == ORIGINAL.engine => return Ok(()),
        definition => definition?,
    };
    let Some(definition) = convert(&definition, from, to) else {
        return Ok(());
    };
    let triggers = Trigger::list(session, table).await?;
    let (name, schema) = (table.quoted(), sql::identifier(&table.schema));
    let read_only = format!(
        "SELECT options LIKE '%READ ONLY=1%' FROM information_schema.schemata_extensions WHERE schema_name = {}",
        quoted(&table.schema)
    );
    let read_only: u8 = sql::value(session, &read_only).await?;
    session
        .query(&format!(
            "ALTER SCHEMA {schema} READ ONLY = 0; DROP TABLE {name}; CREATE TABLE {name} {definition}"
        ))
        .await?;
    for statement in triggers.iter().flat_map(|trigger| &trigger.create) {
        session.query(statement).await?;
    }
    session
        .query(&format!("ALTER SCHEMA {schema} READ ONLY = {read_only}"))
        .await?;
    Ok(())
}

/// The connection string is the last option but for rare attributes, and follows the comment.
fn convert(definition: &str, from: Form, to: Form) -> Option<String> {
    let (columns, options) = definition.rsplit_once(&format!("\n) ENGINE={}", from.engine))?;
    let (before, after) = options.rsplit_once(from.connection)?;
    Some(format!(
        "{columns}\n) ENGINE={}{before}{}{after}",
        to.engine, to.connection
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A definition comes back unchanged, and an application's own `BLACKHOLE` table is no substitute.
    #[test]
    fn only_substitutes_are_turned_back() {
        let original = "(\n  `id` int\n) ENGINE=FEDERATED COMMENT='was CONNECTION=''old/t''' CONNECTION='new/t'";
        let substitute = convert(original, ORIGINAL, SUBSTITUTE).unwrap();
        assert!(
            substitute.ends_with("BLACKHOLE COMMENT='was CONNECTION=''old/t''' CONNECTION='bloodraven-replay:new/t'")
        );
        assert_eq!(convert(&substitute, SUBSTITUTE, ORIGINAL).unwrap(), original);
        assert_eq!(
            convert(&original.replace("FEDERATED", "BLACKHOLE"), SUBSTITUTE, ORIGINAL),
            None
        );
    }
}
