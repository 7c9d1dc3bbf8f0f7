//! A workload in which order matters, and its checker.
//!
//! Inserts commute, so they survive when two histories are merged or an old row image is applied late. These transactions do
//! not. Each one reads one of a few contended lists, appends its own id, performs an [`Operation`], and records all of that in a
//! journal table. As in Jepsen's Elle, the lists reveal the order of the commits. [`check()`] verifies that there is only one such
//! order, that every client saw it, and that replaying it produces the tables.
//!
//! ```no_run
//! use bloodraven_ledger::ordered::{Clients, Snapshot, Tables, Workload, check};
//!
//! # async fn example(service: mysql_async::Opts) -> Result<(), Box<dyn std::error::Error>> {
//! let mut primary = mysql_async::Conn::new(service.clone()).await?;
//! let tables = Tables::new("app", "ledger")?;
//! tables.prepare(&mut primary).await?;
//!
//! let workload = Workload::new(tables.clone());
//! let _clients = workload.start(&Clients::pooled(service, 16, 200));
//! // … faults …
//! let history = workload.history();
//! let verdict = check(&history, &Snapshot::read(&mut primary, &tables).await?);
//! assert!(verdict.is_clean(), "{verdict}");
//! # Ok(())
//! # }
//! ```

mod check;
mod model;
mod sql;
mod workload;

pub use check::{Anomaly, AnomalyKind, Verdict, check};
pub use model::{Commit, Operation, Outcome, Snapshot, Transaction, TransactionId};
pub use sql::Tables;
pub use workload::{Clients, Connections, LargeTransactions, Paused, RunningClients, Workload};
