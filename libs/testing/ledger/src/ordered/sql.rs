//! The workload's statements: creating the tables, running a transaction and reading a snapshot.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::model::{ACCOUNTS, Commit, Entry, LISTS, List, Operation, Snapshot, State, TransactionId};
use crate::{LedgerError, ServerUuid, TableName};

/// The rows in each `INSERT` of a large transaction.
const ROWS_PER_INSERT: u16 = 5_000;

/// The names of the workload's tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tables {
    database: String,
    journal: String,
    lists: String,
    accounts: String,
    tickets: String,
    bulk: String,
}

impl Tables {
    /// The tables `PREFIX_journal`, `PREFIX_lists`, `PREFIX_accounts`, `PREFIX_tickets` and `PREFIX_bulk`.
    ///
    /// # Errors
    /// [`LedgerError::Option`] if a name is invalid.
    pub fn new(database: &str, prefix: &str) -> Result<Self, LedgerError> {
        let name = |suffix| TableName::new(database, &format!("{prefix}_{suffix}")).map(|name| name.quoted());
        Ok(Self {
            database: TableName::new(database, prefix)?.quoted_database(),
            journal: name("journal")?,
            lists: name("lists")?,
            accounts: name("accounts")?,
            tickets: name("tickets")?,
            bulk: name("bulk")?,
        })
    }

    /// Creates the database, the tables and their initial rows, unless they exist.
    ///
    /// # Errors
    /// If the server refuses; 1290 if it is not the writable primary.
    pub async fn prepare(&self, conn: &mut Conn) -> Result<(), Error> {
        let create =
            |table: &str, columns: &str| format!("CREATE TABLE IF NOT EXISTS {table} ({columns}) ENGINE = InnoDB");
        let fill = |table: &str, rows: u64| {
            let rows: Vec<String> = (0..rows).map(|id| format!("({id})")).collect();
            format!("INSERT IGNORE INTO {table} (id) VALUES {}", rows.join(","))
        };
        let statements = [
            format!("CREATE DATABASE IF NOT EXISTS {}", self.database),
            create(&self.journal, "id BIGINT PRIMARY KEY, entry VARCHAR(255) NOT NULL"),
            create(
                &self.lists,
                "id INT PRIMARY KEY, length BIGINT NOT NULL DEFAULT 0, newest VARCHAR(255) NOT NULL DEFAULT '[]'",
            ),
            create(&self.accounts, "id INT PRIMARY KEY, balance BIGINT NOT NULL DEFAULT 0"),
            create(
                &self.tickets,
                "id BIGINT AUTO_INCREMENT PRIMARY KEY, list INT NOT NULL, seat INT NOT NULL, holder BIGINT NOT NULL, \
                 UNIQUE (list, seat)",
            ),
            create(
                &self.bulk,
                "id INT PRIMARY KEY, writer BIGINT NOT NULL, padding VARBINARY(88) NOT NULL",
            ),
            fill(&self.lists, LISTS),
            fill(&self.accounts, ACCOUNTS),
        ];
        for statement in statements {
            conn.query_drop(statement).await?;
        }
        Ok(())
    }

    /// Runs a transaction up to, but not including, its `COMMIT`.
    pub(super) async fn stage(
        &self,
        conn: &mut Conn,
        id: TransactionId,
        operation: Operation,
    ) -> Result<Commit, Error> {
        let (lists, key) = (&self.lists, operation.list(id));
        conn.query_drop("BEGIN").await?;
        // The server is identified inside the transaction, because a proxy may move the session between two transactions.
        let read =
            format!("SELECT @@server_uuid, @@server_id, length, newest FROM {lists} WHERE id = {key} FOR UPDATE");
        let row: Option<(String, u32, u64, String)> = conn.query_first(read).await?;
        let (server, server_id, length, newest) =
            row.ok_or_else(|| Error::Other(format!("{lists} has no row {key}").into()))?;
        let mut list = List {
            length,
            newest: from_json(&newest)?,
        };
        let mut entry = list.append(id, operation);
        let newest = to_json(&list.newest)?;
        conn.query_drop(format!(
            "UPDATE {lists} SET length = length + 1, newest = '{newest}' WHERE id = {key}"
        ))
        .await?;
        for statement in self.statements(id, &entry) {
            conn.query_drop(statement).await?;
        }
        entry.ticket = conn
            .last_insert_id()
            .filter(|_| matches!(operation, Operation::Book(_)));
        conn.query_drop(format!(
            "INSERT INTO {} (id, entry) VALUES ({id}, '{}')",
            self.journal,
            to_json(&entry)?
        ))
        .await?;
        Ok(Commit {
            server: ServerUuid::from(server),
            server_id,
            entry,
        })
    }

    fn statements(&self, id: TransactionId, entry: &Entry) -> Vec<String> {
        let Self {
            accounts,
            tickets,
            bulk,
            ..
        } = self;
        let list = entry.list;
        match entry.operation {
            Operation::Append => Vec::new(),
            Operation::Transfer { from, to, amount } => vec![format!(
                "UPDATE {accounts} SET balance = balance + IF(id = {to}, {amount}, -{amount}) WHERE id IN ({from}, {to})"
            )],
            Operation::Book(seat) => vec![format!(
                "REPLACE INTO {tickets} (list, seat, holder) VALUES ({list}, {seat}, {id})"
            )],
            Operation::Cancel(seat) => vec![format!("DELETE FROM {tickets} WHERE list = {list} AND seat = {seat}")],
            Operation::Large(rows) => {
                let inserts = (0..rows).step_by(ROWS_PER_INSERT.into()).map(|first| {
                    let batch = first..rows.min(first + u64::from(ROWS_PER_INSERT));
                    let values: Vec<String> = batch.map(|row| format!("({row},{id},'{row:088}')")).collect();
                    format!("INSERT INTO {bulk} (id, writer, padding) VALUES {}", values.join(","))
                });
                [format!("DELETE FROM {bulk}")].into_iter().chain(inserts).collect()
            }
        }
    }
}

impl Snapshot {
    /// Reads all tables in one consistent snapshot, so clients and replication may keep running.
    ///
    /// # Errors
    /// If a table cannot be read. Discard the connection then, because its transaction may still be open.
    pub async fn read(conn: &mut Conn, tables: &Tables) -> Result<Self, Error> {
        let Tables {
            journal,
            lists,
            accounts,
            tickets,
            bulk,
            ..
        } = tables;
        conn.query_drop("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            .await?;
        conn.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            .await?;
        let journal: Vec<(u64, String)> = conn.query(format!("SELECT id, entry FROM {journal}")).await?;
        let lists: Vec<(u64, u64, String)> = conn.query(format!("SELECT id, length, newest FROM {lists}")).await?;
        let balances: Vec<(u64, i64)> = conn.query(format!("SELECT id, balance FROM {accounts}")).await?;
        let tickets: Vec<(u64, u64, u64, u64)> = conn
            .query(format!("SELECT list, seat, id, holder FROM {tickets}"))
            .await?;
        let bulk: Vec<(u64, u64)> = conn
            .query(format!("SELECT writer, COUNT(*) FROM {bulk} GROUP BY writer"))
            .await?;
        conn.query_drop("COMMIT").await?;

        let journal = journal
            .into_iter()
            .map(|(id, entry)| from_json(&entry).map(|entry| (id, entry)));
        let lists = lists
            .into_iter()
            .map(|(id, length, newest)| from_json(&newest).map(|newest| (id, List { length, newest })));
        let tickets = tickets
            .into_iter()
            .map(|(list, seat, id, holder)| ((list, seat), (Some(id), holder)));
        Ok(Self {
            journal: journal.collect::<Result<_, _>>()?,
            state: State {
                lists: lists.collect::<Result<_, _>>()?,
                balances: balances.into_iter().collect(),
                tickets: tickets.collect(),
                bulk: bulk.into_iter().collect(),
            },
        })
    }
}

fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| Error::Other(format!("invalid value {text:?}: {error}").into()))
}

fn to_json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|error| Error::Other(error.into()))
}
