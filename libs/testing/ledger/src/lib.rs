//! The ledger writes during a failover as an application would, records every acknowledgement outside the group, and
//! then checks whether the acknowledged writes survived.
//!
//! [`Ledger::start`] runs writers that hold **one connection each**, insert one row per tick and record each
//! acknowledged write in a SQLite file that a failover cannot affect. [`report`] compares that file with the surviving
//! history. It reports the write outage, whether two servers acknowledged writes at once, and which acknowledged writes
//! are intact, GONE or STOLEN. [`evaluate`] does the same without network I/O.
//!
//! # What is recorded
//!
//! Every write has a unique key and **one attempt**: a failed write is never retried under the same key. Each key
//! therefore has exactly one of three outcomes.
//! * *acknowledged*: the server returned OK. The timestamp is taken on arrival, not when the record is stored.
//! * *refused*: the server returned an error that means the row was not committed, such as 1290.
//! * *unknown*: the connection was lost, or the statement timed out, before the response arrived; or the response is an error
//!   that leaves the commit undecided. An unknown write was not acknowledged, so its absence is not data loss.
//!
//! # Data loss
//!
//! An acknowledgement guarantees that row `id` holds the write's key. In the surviving history the write is *intact*
//! (same key), *STOLEN* (the id holds another key) or *GONE* (the id does not exist).
//!
//! See [`overlap`] and [`outage`] for the definitions of overlap and write outage.
//!
//! # Order
//!
//! With [`Options::transaction_rate`], a run also executes the contended transactions of [`ordered`]. The report then verifies
//! that they have one order, and that survivors with equal GTID sets have equal [`contents`].
//!
//! # Use
//!
//! ```no_run
//! use bloodraven_ledger::{Ledger, Options, Survivor, connect, prepare, report};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let options = Options::new(vec!["127.0.0.1:3306".to_owned()], "app", "secret".into());
//! let mut primary = connect("127.0.0.1:20000", &options.user, &options.password).await?;
//! prepare(&mut primary, &options.table_name()?).await?;
//!
//! let store = std::path::Path::new("ledger.sqlite");
//! let running = Ledger::start(&options, store)?;
//! let before = running.now();
//! // … the switchover …
//! let after = running.now();
//! running.stop().await?;
//!
//! let (name, endpoint) = ("pdx".to_owned(), "127.0.0.1:20002".to_owned());
//! let survivor = Survivor { name, endpoint, user: options.user, password: options.password };
//! let report = report(&[store], &[survivor]).await?;
//! println!("{report}");
//! println!("{:?}", report.outage_between(before, after));
//! assert!(report.is_clean());
//! # Ok(())
//! # }
//! ```

mod classify;
mod clock;
pub mod contents;
mod display;
mod error;
mod evaluation;
mod history;
mod identifiers;
mod load;
mod options;
mod order_report;
pub mod ordered;
pub mod outage;
pub mod overlap;
mod report;
mod running;
mod store;
mod table;
mod table_name;
mod verdict;
mod writer;

pub use classify::UnconfirmedKind;
pub use clock::MonotonicTime;
pub use error::LedgerError;
pub use evaluation::evaluate;
pub use history::{
    AcknowledgedWrite, Activity, ConnectFailure, History, SessionNumber, UnconfirmedWrite, WriterNumber,
};
pub use identifiers::{ServerUuid, WriteKey};
pub use load::load;
pub use options::{Endpoint, Options};
pub use order_report::OrderReport;
pub use report::{DamagedWrite, ErrorCount, Period, Presence, Report, ServerReport, SurvivorReport, WriterReport};
pub use running::{Counts, Ledger, LedgerRun};
pub use table::{DEFAULT_TIMEOUT, SurvivingRow, SurvivingTable, Survivor, connect, prepare, prepare_within, read};
pub use table_name::TableName;
pub use verdict::{report, report_within};
