//! Small queries on the source and the head.

use std::collections::BTreeMap;

use anyhow::Context as _;
use bloodraven_mysql::Administrator;

/// The schemas that every server has its own of.
pub(super) const SYSTEM_SCHEMAS: &str = "('mysql', 'sys', 'information_schema', 'performance_schema', 'bloodraven')";

/// A row, by lowercase column name. NULL is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Row(BTreeMap<String, Option<String>>);

impl Row {
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).and_then(Option::as_deref).unwrap_or_default()
    }

    /// The value of a row that has one column.
    pub(super) fn only(&self) -> &str {
        self.0.values().flatten().next().map_or("", String::as_str)
    }
}

/// The rows of all statements.
pub(super) async fn rows(session: &mut Administrator, text: &str) -> anyhow::Result<Vec<Row>> {
    Ok(session.query(text).await?.into_iter().flatten().map(Row).collect())
}

pub(super) async fn row(session: &mut Administrator, text: &str) -> anyhow::Result<Row> {
    rows(session, text).await?.pop().context("the server returned no row")
}

/// The values of a query with one column.
pub(super) async fn values(session: &mut Administrator, text: &str) -> anyhow::Result<Vec<String>> {
    Ok(rows(session, text)
        .await?
        .iter()
        .map(|row| row.only().to_owned())
        .collect())
}

pub(super) fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The account's privileges on all schemas.
pub(super) async fn global_privileges(session: &mut Administrator) -> anyhow::Result<Vec<String>> {
    let grants = values(session, "SHOW GRANTS").await?;
    let global = grants
        .iter()
        .filter_map(|grant| grant.strip_prefix("GRANT ")?.split_once(" ON *.* TO "));
    let names = global
        .flat_map(|(names, _)| names.split(','))
        .map(|name| name.trim().to_owned());
    // A partial revoke hides a schema.
    Ok(names
        .filter(|name| name != "SELECT" || !grants.iter().any(|grant| is_hiding(grant)))
        .collect())
}

fn is_hiding(grant: &str) -> bool {
    grant.starts_with("REVOKE")
        && grant.contains("SELECT")
        && !grant.contains(" ON `mysql`.")
        && !grant.contains(" ON `sys`.")
}
