//! Compares table contents between sites. Sites with equal GTID sets must have equal tables, because every failover decision
//! relies on the GTID sets alone.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use serde::{Deserialize, Serialize};

/// A restart empties a `MEMORY` table, so its contents are not expected to match.
const COLUMNS: &str = "SELECT table_name, column_name FROM information_schema.columns \
    JOIN information_schema.tables USING (table_schema, table_name) \
    WHERE table_schema = ? AND table_type = 'BASE TABLE' AND engine <> 'MEMORY' ORDER BY ordinal_position";

/// A checksum of each table of one site, and the GTID set that they belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    site: String,
    /// `None` if the site committed while its tables were read.
    executed: Option<String>,
    /// The row count and checksum, by table.
    tables: BTreeMap<String, (u64, String)>,
}

/// The result of [`compare`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The sites that have the same GTID set as another site. Nothing is known about the others.
    pub compared: BTreeSet<String>,
    /// A description of each table that differs between two such sites.
    pub differences: Vec<String>,
}

impl Contents {
    /// Reads every table in `databases`. Stop the writers and let the site catch up first, or it cannot be compared.
    ///
    /// # Errors
    /// If a table cannot be read.
    pub async fn read(conn: &mut Conn, site: &str, databases: &[&str]) -> Result<Self, Error> {
        Self::read_matching(conn, site, databases, "").await
    }

    /// Like [`Contents::read`], but only for the tables whose names start with `prefix`.
    pub(crate) async fn read_matching(
        conn: &mut Conn,
        site: &str,
        databases: &[&str],
        prefix: &str,
    ) -> Result<Self, Error> {
        let before: Option<String> = conn.query_first("SELECT @@GLOBAL.gtid_executed").await?;
        let mut tables = BTreeMap::new();
        for database in databases {
            let columns: Vec<(String, String)> = conn.exec(COLUMNS, (*database,)).await?;
            let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for (table, column) in columns {
                if table.starts_with(prefix) {
                    values
                        .entry(table)
                        .or_default()
                        .push(format!("QUOTE(CAST({} AS BINARY))", quote(&column)));
                }
            }
            for (table, values) in values {
                let checksum = format!(
                    "SELECT COUNT(*), IFNULL(SUM(CAST(CONV(LEFT(SHA2(CONCAT({}), 256), 15), 16, 10) AS UNSIGNED)), 0) FROM {}.{}",
                    values.join(", "),
                    quote(database),
                    quote(&table)
                );
                tables.insert(
                    format!("{database}.{table}"),
                    conn.query_first(checksum).await?.unwrap_or_default(),
                );
            }
        }
        // A commit's rows become visible just before its GTID moves from `gtid_owned` to `gtid_executed`.
        let owned: Option<String> = conn.query_first("SELECT @@GLOBAL.gtid_owned").await?;
        let after: Option<String> = conn.query_first("SELECT @@GLOBAL.gtid_executed").await?;
        let is_stable = before == after && owned.is_none_or(|owned| owned.is_empty());
        Ok(Self {
            site: site.to_owned(),
            executed: after.filter(|_| is_stable),
            tables,
        })
    }

    fn describe(&self, table: &str) -> String {
        match self.tables.get(table) {
            Some((rows, checksum)) => format!("{} has {rows} rows with checksum {checksum}", self.site),
            None => format!("{} has no such table", self.site),
        }
    }
}

/// Compares each site with the first one that has the same GTID set. MySQL prints equal sets identically.
#[must_use]
pub fn compare(sites: &[Contents]) -> Comparison {
    let mut comparison = Comparison::default();
    for (index, site) in sites.iter().enumerate().filter(|(_, site)| site.executed.is_some()) {
        let Some(first) = sites.iter().take(index).find(|first| first.executed == site.executed) else {
            continue;
        };
        comparison.compared.extend([first.site.clone(), site.site.clone()]);
        for table in first.tables.keys().chain(site.tables.keys()).collect::<BTreeSet<_>>() {
            if first.tables.get(table) != site.tables.get(table) {
                let (first, site) = (first.describe(table), site.describe(table));
                comparison.differences.push(format!(
                    "{table} differs although the GTID sets are equal: {first}, {site}"
                ));
            }
        }
    }
    comparison
}

fn quote(identifier: &str) -> String {
    format!("`{}`", identifier.replace('`', "``"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(site: &str, executed: Option<&str>, checksum: Option<&str>) -> Contents {
        let table = checksum.map(|checksum| ("app.t".to_owned(), (1, checksum.to_owned())));
        Contents {
            site: site.to_owned(),
            executed: executed.map(str::to_owned),
            tables: table.into_iter().collect(),
        }
    }

    /// A changed or missing table is a difference, also between two sites that both lag.
    #[test]
    fn equal_gtid_sets_need_equal_tables() {
        for (checksum, differences) in [(Some("7"), 0), (Some("8"), 1), (None, 1)] {
            let sites = [
                site("iad", Some("a:1-2"), Some("9")),
                site("pdx", Some("a:1"), Some("7")),
                site("ord", Some("a:1"), checksum),
            ];
            let comparison = compare(&sites);
            assert_eq!(Vec::from_iter(comparison.compared), ["ord", "pdx"]);
            assert_eq!(comparison.differences.len(), differences);
        }
    }

    /// Sites that committed while they were read are not reported as compared.
    #[test]
    fn changing_sites_are_not_compared() {
        assert_eq!(
            compare(&[site("iad", None, Some("1")), site("pdx", None, Some("2"))]),
            Comparison::default()
        );
    }
}
