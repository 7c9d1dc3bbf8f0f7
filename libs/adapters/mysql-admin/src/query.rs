//! Typed results for an administrator's session.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use bloodraven_mysql::{Administrator, AdministratorError, TextRows};
use bloodraven_types::progress::Completion;
use bloodraven_types::reclone::CLONE_PROGRESS_QUERY;
use bloodraven_types::sql::grants::Grants;

/// The errors for a missing privilege on a schema or a table.
pub const ACCESS_DENIED: [u16; 2] = [1044, 1142];
const STATEMENTS_PER_QUERY: usize = 100;

/// One row, by lowercase column name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row(pub BTreeMap<String, Option<String>>);

impl Row {
    /// Parses a column. NULL is the empty string.
    pub fn get<T: FromStr<Err: Display>>(&self, column: &str) -> Result<T> {
        let text = (self.0.get(column)).with_context(|| format!("the server returned no column {column}"))?;
        let value = text.as_deref().unwrap_or_default().parse();
        value.map_err(|error| anyhow!("the server returned an invalid {column}: {error}"))
    }

    /// A column's text, which is empty for NULL and for a column that this kind of row lacks.
    pub fn text(&self, column: &str) -> &str {
        self.0.get(column).and_then(Option::as_deref).unwrap_or_default()
    }

    /// The text of a row that has one column.
    pub fn only(&self) -> &str {
        self.0.values().flatten().next().map_or("", String::as_str)
    }
}

/// The rows of all statements in `sql`.
pub async fn rows(session: &mut Administrator, sql: &str) -> Result<Vec<Row>> {
    Ok(session.query(sql).await?.into_iter().flatten().map(Row).collect())
}

/// The last row.
pub async fn row(session: &mut Administrator, sql: &str) -> Result<Row> {
    rows(session, sql).await?.pop().context("the server returned no row")
}

/// The last row of each statement, or its error. Many statements share a round trip.
pub async fn row_of_each(session: &mut Administrator, statements: &[String]) -> Vec<Result<Row>> {
    let mut found = Vec::new();
    for batch in statements.chunks(STATEMENTS_PER_QUERY) {
        if let Ok(results) = session.query(&batch.join("; ")).await {
            let last = |mut rows: TextRows| rows.pop().map(Row).context("the server returned no row");
            found.extend(results.into_iter().map(last));
        } else {
            // An error does not say which statement has failed.
            for statement in batch {
                found.push(row(session, statement).await);
            }
        }
    }
    found
}

/// The value of an expression.
pub async fn value<T: FromStr<Err: Display>>(session: &mut Administrator, expression: &str) -> Result<T> {
    (row(session, &format!("SELECT ({expression}) AS value")).await?).get("value")
}

/// The values of a query with one column.
pub async fn values(session: &mut Administrator, sql: &str) -> Result<Vec<String>> {
    let rows = rows(session, sql).await?;
    Ok(rows.iter().map(|row| row.only().to_owned()).collect())
}

/// The bytes that the latest clone into this server has copied.
pub async fn clone_progress(session: &mut Administrator) -> Result<Completion> {
    let row = row(session, CLONE_PROGRESS_QUERY).await?;
    Ok(Completion {
        done: row.get("done")?,
        total: row.get("total")?,
        elapsed: Duration::from_secs(row.get("seconds")?),
    })
}

/// The privileges of the session, with those of its active roles.
pub async fn grants(session: &mut Administrator) -> Result<Grants> {
    Ok(Grants::parse(values(session, "SHOW GRANTS").await?))
}

/// The server's number for the error, if it has rejected a statement.
pub fn error_code(error: &anyhow::Error) -> Option<u16> {
    match error.downcast_ref()? {
        AdministratorError::Refused { code, .. } => Some(*code),
        AdministratorError::Unreachable(_) => None,
    }
}

/// Runs statements, and returns the server's number and message if it rejects one.
pub async fn refusal(session: &mut Administrator, sql: &str) -> Result<Option<(u16, String)>> {
    match session.query(sql).await {
        Err(AdministratorError::Refused { code, detail }) => Ok(Some((code, detail))),
        other => Ok(other.map(|_| None)?),
    }
}

/// Whether the account lacks a privilege for a statement that changes nothing.
pub async fn is_denied(session: &mut Administrator, statement: &str) -> Result<bool> {
    Ok((refusal(session, statement).await?).is_some_and(|(code, _)| ACCESS_DENIED.contains(&code)))
}

/// Without the global `SELECT` privilege, `information_schema` silently omits objects.
pub async fn sees_all_schemas(session: &mut Administrator) -> Result<bool> {
    Ok(!is_denied(session, "SELECT 1 FROM bloodraven_absent.absent").await?)
}
