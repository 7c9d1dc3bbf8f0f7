//! Converts tables of other engines to InnoDB.

use anyhow::Result;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_mysql_admin::table::{MERGE, Table};

use crate::progress::Progress;
use crate::sql;

/// `ER_WRONG_AUTO_KEY`.
const WRONG_AUTO_KEY: u16 = 1075;

/// Rebuilds the table with InnoDB, and fails rather than change a value.
pub(crate) async fn convert_to_innodb(
    table: &Table,
    session: &mut Administrator,
    engine: &str,
    progress: &Progress,
) -> Result<()> {
    let alter = format!(
        "SET sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'; \
             ALTER TABLE {} ENGINE = InnoDB, ROW_FORMAT = DEFAULT, KEY_BLOCK_SIZE = 0",
        table.quoted()
    );
    let mut converted = session.query(&alter).await;
    // Only MyISAM can number the rows within each value of another column.
    if let Err(AdministratorError::Refused {
        code: WRONG_AUTO_KEY, ..
    }) = converted
    {
        let column = format!(
            "SELECT column_name FROM information_schema.columns WHERE {} AND extra LIKE '%auto_increment%'",
            table.condition()
        );
        let column = sql::identifier(&sql::value::<String>(session, &column).await?);
        converted = session.query(&format!("{alter}, ADD KEY ({column})")).await;
        progress.warn(format!(
            "with InnoDB, {table} numbers its new rows in one sequence, and no longer within each group"
        ));
    }
    if engine == MERGE {
        progress.warn(format!(
            "with InnoDB, {table} is a copy of its members' rows, and no longer shows their changes"
        ));
    }
    session.query("SET sql_mode = ''").await?;
    Ok(converted.map(drop)?)
}
