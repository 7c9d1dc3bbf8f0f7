//! Every outcome of a planned failover on real servers, and the resulting server state.
//!
//! Outcomes that do not interfere share a stack. Each test checks the ledger, the status and which site ends up
//! writable, and also Events and metrics where a rejection is visible nowhere else.

mod blocked;
mod bounded_outage;
mod left_fenced;
mod not_started;
mod published;
mod rolled_back;
mod succeeded;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_stack::lab::{AfterRejection, WriteLog, Writer, WriterOptions};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder};

use crate::support::TestResult;

/// Starts inserting numbered rows into the existing table `app.<table>`.
fn start_writer(server: OptsBuilder, table: &'static str) -> Writer {
    let options = WriterOptions {
        interval: Duration::from_millis(5),
        retry_interval: Duration::from_millis(5),
        after_rejection: AfterRejection::Continue,
    };
    Writer::start(server, options, move |id| {
        format!("INSERT INTO app.{table} (id) VALUES ({id})")
    })
}

/// Checks that every acknowledged row is in the table of a server.
async fn assert_stored(written: &WriteLog, server: &mut Conn, table: &str) -> TestResult {
    let stored: Vec<u64> = server.query(format!("SELECT id FROM app.{table}")).await?;
    let stored = BTreeSet::from_iter(stored);
    let acknowledged = written.acknowledged.iter().map(|write| write.number);
    let missing: Vec<u64> = acknowledged.filter(|id| !stored.contains(id)).collect();
    assert!(missing.is_empty(), "acknowledged rows that are gone: {missing:?}");
    Ok(())
}
