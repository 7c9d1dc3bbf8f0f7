//! The part of the report that covers the transactions of [`crate::ordered`] and the survivors' table contents.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::contents::{Comparison, Contents, compare};
use crate::ordered::{Anomaly, Outcome, Snapshot, Tables, Transaction, check};
use crate::table::{connect_within, with_timeout};
use crate::{LedgerError, ServerUuid, Survivor, TableName};

/// The outcome of the transactions in which order matters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderReport {
    /// The number of acknowledged transactions.
    pub acknowledged: usize,
    /// The number of acknowledged transactions that the first survivor lacks, by acknowledging server.
    pub lost: BTreeMap<ServerUuid, u64>,
    /// The number of transactions of unknown outcome that the first survivor lacks.
    pub unknown_absent: u64,
    /// The anomalies on the first survivor.
    pub anomalies: Vec<Anomaly>,
    /// The comparison of the survivors' tables whose names start with the name of the ledger's table.
    pub contents: Comparison,
}

impl OrderReport {
    /// Checks `history` against the first survivor, and compares all survivors. Call [`crate::read`] first, which waits for them to
    /// catch up.
    ///
    /// # Errors
    /// [`LedgerError`] naming the survivor that could not be read within `timeout`.
    pub async fn read(
        history: &[Transaction],
        survivors: &[Survivor],
        table: &TableName,
        timeout: Duration,
    ) -> Result<Self, LedgerError> {
        let (tables, databases) = (Tables::new(&table.database, &table.table)?, [table.database.as_str()]);
        let (mut snapshot, mut contents) = (None, Vec::new());
        for Survivor {
            name,
            endpoint,
            user,
            password,
        } in survivors
        {
            let mut conn = connect_within(endpoint, user, password, timeout).await?;
            if snapshot.is_none() {
                let read = Box::pin(Snapshot::read(&mut conn, &tables));
                snapshot = Some(with_timeout(name, "reading the transactions' tables", timeout, read).await?);
            }
            let read = Box::pin(Contents::read_matching(&mut conn, name, &databases, &table.table));
            contents.push(with_timeout(name, "computing table checksums", timeout, read).await?);
        }
        let snapshot = snapshot.ok_or(LedgerError::NothingToEvaluate {
            missing: "no survivor was named",
        })?;
        let verdict = check(history, &snapshot);
        let mut lost = BTreeMap::new();
        for commit in verdict.lost.iter().filter_map(Transaction::commit) {
            *lost.entry(commit.server.clone()).or_default() += 1;
        }
        let unknown = history
            .iter()
            .filter(|transaction| transaction.outcome == Outcome::Unknown);
        Ok(Self {
            acknowledged: verdict.acknowledged,
            lost,
            unknown_absent: unknown
                .map(|transaction| u64::from(!snapshot.contains(transaction.id)))
                .sum(),
            anomalies: verdict.anomalies,
            contents: compare(&contents),
        })
    }

    /// The number of acknowledged transactions that were lost.
    #[must_use]
    pub fn lost_count(&self) -> u64 {
        self.lost.values().sum()
    }

    /// The problems that asynchronous replication does not excuse.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let unverified = (self.acknowledged == 0)
            .then(|| "no transaction was acknowledged, so no order could be verified".to_owned());
        let anomalies = self.anomalies.iter().map(ToString::to_string);
        anomalies
            .chain(self.contents.differences.iter().cloned())
            .chain(unverified)
            .collect()
    }
}

impl fmt::Display for OrderReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = if self.anomalies.is_empty() {
            "one serial order"
        } else {
            "NO serial order"
        };
        writeln!(
            formatter,
            "transactions: {} acknowledged, {} lost, {order}",
            self.acknowledged,
            self.lost_count()
        )?;
        let sites: Vec<&str> = self.contents.compared.iter().map(String::as_str).collect();
        if sites.is_empty() {
            return writeln!(
                formatter,
                "table contents: not compared, because no two survivors have the same GTID set"
            );
        }
        let result = if self.contents.differences.is_empty() {
            "equal"
        } else {
            "DIFFERENT"
        };
        writeln!(formatter, "table contents: {result} on {}", sites.join(", "))
    }
}
