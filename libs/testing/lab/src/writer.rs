//! A MySQL client that writes in the background and records each result.
//!
//! Unlike the ledger, it runs the caller's statements over any kind of connection, never abandons a slow statement, and
//! shows its results while it runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Opts};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::wait::{TimedOut, Wait};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A writer's pace and its handling of errors. The default writes without a pause.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriterOptions {
    /// The pause after an acknowledged write.
    pub interval: Duration,
    /// The pause after a failed write or login.
    pub retry_interval: Duration,
    /// The reaction to an error from the server. After any other error the writer reconnects.
    pub after_rejection: AfterRejection,
}

/// A writer's reaction to an error from the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterRejection {
    /// Keep the session, as real clients do.
    #[default]
    Continue,
    /// Keep the session, and roll back its transaction.
    RollBack,
    /// Open a new session.
    Reconnect,
}

/// A write that the server acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct AcknowledgedWrite {
    /// The number of the attempt, from 1.
    pub number: u64,
    /// When the attempt began, on the clock that other processes use in their timestamps.
    pub sent_at: SystemTime,
    /// When the acknowledgement was read.
    pub acknowledged_at: Instant,
}

/// A writer's results, oldest first.
#[derive(Debug, Default)]
pub struct WriteLog {
    /// The acknowledged writes.
    pub acknowledged: Vec<AcknowledgedWrite>,
    /// The errors of failed statements and logins.
    pub errors: Vec<Error>,
}

/// Writes on one connection at a time, until it is stopped or dropped.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    task: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    server: Opts,
    options: WriterOptions,
    log: Mutex<WriteLog>,
    stop: CancellationToken,
}

impl Writer {
    /// Starts writing. `statement` returns the SQL for the number of an attempt.
    pub fn start(
        server: impl Into<Opts>,
        options: WriterOptions,
        statement: impl Fn(u64) -> String + Send + 'static,
    ) -> Self {
        let shared = Arc::new(Shared {
            server: server.into(),
            options,
            log: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&shared).write_until_stopped(statement));
        Self { shared, task }
    }

    /// The results so far. The writer blocks while the guard is held.
    pub fn log(&self) -> MutexGuard<'_, WriteLog> {
        self.shared.log()
    }

    /// Waits until `count` more writes are acknowledged.
    ///
    /// # Errors
    /// If that takes longer than `limit`.
    pub async fn wait_for_writes(&self, count: usize, limit: Duration) -> Result<(), TimedOut> {
        self.wait_for_more("acknowledged", count, limit, |log| log.acknowledged.len())
            .await
    }

    /// Waits until `count` more writes have failed.
    ///
    /// # Errors
    /// If that takes longer than `limit`.
    pub async fn wait_for_errors(&self, count: usize, limit: Duration) -> Result<(), TimedOut> {
        self.wait_for_more("failed", count, limit, |log| log.errors.len()).await
    }

    async fn wait_for_more(
        &self,
        kind: &str,
        count: usize,
        limit: Duration,
        total: fn(&WriteLog) -> usize,
    ) -> Result<(), TimedOut> {
        let wanted = total(&self.log()) + count;
        let wait = Wait::new(format!("{count} {kind} writes"), limit).every(POLL_INTERVAL);
        while total(&self.log()) < wanted {
            let last_error = format!("{:?}", self.log().errors.last());
            wait.retry_after(last_error).await?;
        }
        Ok(())
    }

    /// Stops after the current write, so that the log has the result of every write that was sent.
    pub async fn stop(self) -> WriteLog {
        self.shared.stop.cancel();
        self.task.join_all().await;
        std::mem::take(&mut self.shared.log())
    }
}

impl Shared {
    fn log(&self) -> MutexGuard<'_, WriteLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write_until_stopped(self: Arc<Self>, statement: impl Fn(u64) -> String) {
        let mut session = None;
        let mut number = 0;
        while !self.stop.is_cancelled() {
            number += 1;
            #[expect(
                clippy::disallowed_methods,
                reason = "compared with the timestamps of real processes"
            )]
            let sent_at = SystemTime::now();
            let pause = match self.write(&mut session, statement(number)).await {
                Ok(()) => {
                    self.log().acknowledged.push(AcknowledgedWrite {
                        number,
                        sent_at,
                        acknowledged_at: Instant::now(),
                    });
                    self.options.interval
                }
                Err(error) => {
                    self.log().errors.push(error);
                    self.options.retry_interval
                }
            };
            if pause.is_zero() {
                // Even an empty sleep lasts until the timer's next tick.
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Executes the statement, and leaves the connection in `session` if it is to be reused.
    async fn write(&self, session: &mut Option<Conn>, statement: String) -> Result<(), Error> {
        let mut connection = match session.take() {
            Some(connection) => connection,
            None => Conn::new(self.server.clone()).await?,
        };
        let result = connection.query_drop(statement).await;
        match (&result, self.options.after_rejection) {
            (Ok(()), _) | (Err(Error::Server(_)), AfterRejection::Continue) => {}
            (Err(Error::Server(_)), AfterRejection::RollBack) => connection.query_drop("ROLLBACK").await?,
            (Err(_), _) => return result,
        }
        *session = Some(connection);
        result
    }
}
