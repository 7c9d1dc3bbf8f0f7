//! Replaces `FEDERATED` tables with `BLACKHOLE` tables for the length of a replay.
//!
//! Their rows are on another server, which a replay must not change again. A replication filter would also skip their DDL,
//! and the rows of a later table with the same name. The engine is enabled for the replay only once no table can use it.

use anyhow::{Context as _, Result, ensure};
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::table::Table;
use bloodraven_mysql_admin::table::dependents::Trigger;
use bloodraven_types::sql::quoted;

use super::Scratch;
use crate::sql;

/// `ER_FOREIGN_DATA_STRING_INVALID_CANT_CREATE`, the error for a table whose `SERVER` was dropped.
const UNKNOWN_SERVER: u16 = 1432;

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

/// Returns whether there are such tables. The server has then been restarted.
pub(crate) async fn detach(scratch: &mut Scratch) -> Result<bool> {
    if list(&mut scratch.session, ORIGINAL).await?.is_empty() {
        return Ok(false);
    }
    scratch.restart_with("--federated=ON").await?;
    replace_all(scratch, ORIGINAL, SUBSTITUTE).await?;
    Ok(true)
}

/// Turns the remaining substitutes back. A restart here would empty the `MEMORY` tables.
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
    for table in list(&mut scratch.session, from).await? {
        let mut session = scratch.connect().await?;
        let replaced = replace(&mut session, &table, from, to).await;
        replaced.with_context(|| format!("cannot recreate the FEDERATED table {table}"))?;
        session.close().await;
    }
    Ok(())
}

async fn replace(session: &mut Administrator, table: &Table, from: Form, to: Form) -> Result<()> {
    session
        .query("SET sql_mode = 'NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES'")
        .await?;
    let definition = match table.exact_definition(session).await {
        // It cannot be opened, and `CREATE SERVER` is not logged, so the replay can only drop it.
        Err(error) if sql::error_code(&error) == Some(UNKNOWN_SERVER) => return Ok(()),
        definition => definition?,
    };
    let Some(definition) = convert(&definition, from, to) else {
        ensure!(
            from.engine == SUBSTITUTE.engine,
            "its definition has no connection string"
        );
        return Ok(());
    };
    let triggers = Trigger::list(session, table).await?;
    let (name, schema) = (table.quoted(), sql::identifier(&table.schema));
    let read_only = format!(
        "SELECT options LIKE '%READ ONLY=1%' FROM information_schema.schemata_extensions WHERE schema_name = {}",
        quoted(&table.schema)
    );
    let mut statements = vec![format!("DROP TABLE {name}; CREATE TABLE {name} {definition}")];
    statements.extend(triggers.iter().flat_map(|trigger| trigger.create_in(&table.schema)));
    // `ALTER SCHEMA` would wait for a prepared XA transaction, which a read-only schema cannot have.
    if sql::value::<u8>(session, &read_only).await? == 1 {
        statements.insert(0, format!("ALTER SCHEMA {schema} READ ONLY = 0"));
        statements.push(format!("ALTER SCHEMA {schema} READ ONLY = 1"));
    }
    for statement in statements {
        session.query(&statement).await?;
    }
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
