//! A client separate from the ledger that inserts one row at a time on one connection and records each acknowledgement.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_types::Timestamp;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::support::{TestResult, WAIT_TIMEOUT, eventually, now};

/// Pause between two rows, and before reconnecting.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// The acknowledged and the rejected writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteLog {
    /// The acknowledged rows with the time at which they were sent; the acknowledgement may be read much later.
    pub(crate) acknowledged: Vec<(u64, Timestamp)>,
    /// The errors of the rejected rows.
    pub(crate) refused: Vec<(Timestamp, String)>,
}

/// A client that writes until it is stopped.
pub(crate) struct Writer {
    written: Arc<Mutex<WriteLog>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Writer {
    /// Starts writing to the existing table `app.<table>`. The statement `first` runs on every new connection.
    pub(crate) fn start(opts: Opts, table: &'static str, first: &'static str) -> Self {
        let written = Arc::new(Mutex::new(WriteLog::default()));
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(write(opts, table, first, Arc::clone(&written), stopped));
        Self { written, stop, task }
    }

    /// Waits until another row is acknowledged.
    pub(crate) async fn wait_for_write(&self) -> TestResult {
        let before = self.snapshot().acknowledged.len();
        eventually("a write that is acknowledged", WAIT_TIMEOUT, async || {
            Ok((self.snapshot().acknowledged.len() > before).then_some(()))
        })
        .await
    }

    /// Returns the writes acknowledged and rejected so far.
    pub(crate) fn snapshot(&self) -> WriteLog {
        self.written.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops the client.
    pub(crate) async fn stop(self) -> TestResult<WriteLog> {
        // The send fails only if the client has already stopped.
        let _ = self.stop.send(());
        self.task.await?;
        let written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(written.clone())
    }
}

impl WriteLog {
    /// Checks that every acknowledged row is in the table of a server.
    pub(crate) async fn assert_stored_on(&self, server: &mut Conn, table: &str) -> TestResult {
        let there: BTreeSet<u64> = server
            .query(format!("SELECT id FROM app.{table}"))
            .await?
            .into_iter()
            .collect();
        let missing: Vec<u64> = self
            .acknowledged
            .iter()
            .map(|(id, _)| *id)
            .filter(|id| !there.contains(id))
            .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(format!("acknowledged rows that are gone: {missing:?}").into())
        }
    }
}

async fn write(
    opts: Opts,
    table: &'static str,
    first: &'static str,
    written: Arc<Mutex<WriteLog>>,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut session: Option<Conn> = None;
    for id in 1_u64.. {
        if stopped.try_recv().is_ok() {
            break;
        }
        let sent = now();
        let outcome = insert(&opts, &mut session, table, first, id).await;
        {
            let mut written = written.lock().unwrap_or_else(PoisonError::into_inner);
            match outcome {
                Ok(()) => written.acknowledged.push((id, sent)),
                Err(error) => written.refused.push((now(), error.to_string())),
            }
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

async fn insert(
    opts: &Opts,
    session: &mut Option<Conn>,
    table: &str,
    first: &str,
    id: u64,
) -> Result<(), mysql_async::Error> {
    let mut connection = match session.take() {
        Some(connection) => connection,
        None => {
            let mut connection = Conn::new(opts.clone()).await?;
            if !first.is_empty() {
                connection.query_drop(first).await?;
            }
            connection
        }
    };
    let outcome = connection
        .query_drop(format!("INSERT INTO app.{table} (id) VALUES ({id})"))
        .await;
    // A rejected row leaves the connection usable, so keep it, as real clients do.
    if matches!(outcome, Ok(()) | Err(mysql_async::Error::Server(_))) {
        *session = Some(connection);
    }
    outcome
}
