//! A writer keeps one connection open as an application would, writes once per tick, and records every write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, Statement};
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::{Stamp, Timeline};
use crate::store::{AttemptRecord, Outcome, Record, SessionRecord};
use crate::{SessionNumber, UnconfirmedKind, WriterNumber, classify};

/// The state that all writers of a run share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) run_id: String,
    pub(crate) timeline: Timeline,
    pub(crate) insert: String,
    pub(crate) endpoints: Vec<Target>,
    pub(crate) writers: u32,
    pub(crate) tick: Duration,
    pub(crate) slot: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) statement_timeout: Duration,
    pub(crate) sessions: AtomicU64,
    pub(crate) acknowledged: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) unknown: AtomicU64,
}

/// An endpoint to connect to.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) options: Opts,
}

/// A writer before and while it runs.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) number: WriterNumber,
    pub(crate) shared: Arc<Shared>,
    pub(crate) records: Sender<Record>,
    pub(crate) stop: CancellationToken,
    pub(crate) restart: Arc<Notify>,
    /// How long this writer waits before its first write, so that the writers' ticks interleave.
    pub(crate) phase: Duration,
    /// The number of the next write's key.
    pub(crate) sequence: u64,
    /// How many times the writer has moved on to the next endpoint.
    pub(crate) turn: usize,
    /// Whether an attempt has failed since the last acknowledged write.
    pub(crate) failing: bool,
}

/// A connection that is ready to write.
struct Session {
    number: SessionNumber,
    conn: Conn,
    insert: Statement,
    server_uuid: String,
}

/// Why a connection was closed.
enum CloseReason {
    Stopped,
    Restarted,
    Failed,
}

/// The store's thread has exited, so the writer must stop.
struct StoreGone;

impl Writer {
    /// Writes until it is stopped or the store is gone.
    pub(crate) async fn run(mut self) {
        if self.sleep(self.phase).await && self.write_until_stopped().await.is_err() {
            tracing::error!(
                writer = self.number.0,
                "a writer has stopped because the store no longer accepts records"
            );
        }
    }

    async fn write_until_stopped(&mut self) -> Result<(), StoreGone> {
        loop {
            let end = match self.open().await? {
                Some(session) => self.write_on_session(session).await?,
                None if self.stop.is_cancelled() => CloseReason::Stopped,
                None => CloseReason::Failed,
            };
            match end {
                CloseReason::Stopped => return Ok(()),
                CloseReason::Restarted => self.turn = 0,
                CloseReason::Failed => {
                    self.turn = self.turn.wrapping_add(1);
                    let is_first = !std::mem::replace(&mut self.failing, true);
                    if !is_first && !self.sleep(self.time_until_slot()).await {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Connects, identifies the server and prepares the statement. Returns `None` if that fails or the run is stopped.
    async fn open(&self) -> Result<Option<Session>, StoreGone> {
        let Some(target) = self
            .shared
            .endpoints
            .get(self.turn.checked_rem(self.shared.endpoints.len()).unwrap_or(0))
        else {
            return Ok(None);
        };
        let opened = tokio::select! {
            () = self.stop.cancelled() => return Ok(None),
            opened = timeout(self.shared.connect_timeout, connect_and_prepare(target, &self.shared.insert)) => opened,
        };
        let at = self.shared.timeline.stamp();
        let (code, message) = match opened {
            Ok(Ok(Connected {
                conn,
                insert,
                server_uuid,
                server_host,
                server_port,
            })) => {
                let number = SessionNumber(self.shared.sessions.fetch_add(1, Ordering::Relaxed));
                tracing::debug!(
                    writer = self.number.0,
                    endpoint = target.name,
                    server_uuid,
                    "a writer is connected"
                );
                self.record(Record::Session(SessionRecord {
                    session: number,
                    writer: self.number,
                    endpoint: target.name.clone(),
                    server_uuid: server_uuid.clone(),
                    server_host,
                    server_port,
                    opened: at,
                }))?;
                return Ok(Some(Session {
                    number,
                    conn,
                    insert,
                    server_uuid,
                }));
            }
            Ok(Err(error)) => (classify::error_code(&error), error.to_string()),
            Err(elapsed) => (classify::CONNECT_TIMEOUT.to_owned(), elapsed.to_string()),
        };
        tracing::debug!(
            writer = self.number.0,
            endpoint = target.name,
            code,
            message,
            "a writer could not connect"
        );
        let endpoint = target.name.clone();
        self.record(Record::ConnectFailure {
            writer: self.number,
            endpoint,
            at,
            code,
            message,
        })?;
        Ok(None)
    }

    /// Writes once per tick over one connection, for as long as the server acknowledges.
    async fn write_on_session(&mut self, mut session: Session) -> Result<CloseReason, StoreGone> {
        // The first tick fires immediately, so that the outage ends with the first write that the new primary can
        // accept.
        let mut ticks = interval(self.shared.tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => {
                    if let Err(error) = session.conn.disconnect().await {
                        tracing::debug!(writer = self.number.0, %error, "the connection did not close cleanly");
                    }
                    return Ok(CloseReason::Stopped);
                }
                () = self.restart.notified() => return Ok(CloseReason::Restarted),
                _ = ticks.tick() => {}
            }
            if !self.write(&mut session).await? {
                return Ok(CloseReason::Failed);
            }
        }
    }

    /// Performs one write with a new key. Returns false if the connection must not be reused.
    async fn write(&mut self, session: &mut Session) -> Result<bool, StoreGone> {
        let key = format!("{}-{}-{}", self.shared.run_id, self.number.0, self.sequence);
        self.sequence = self.sequence.wrapping_add(1);
        let sent = self.shared.timeline.stamp();
        let row = (
            self.number.0,
            key.as_str(),
            session.server_uuid.as_str(),
            sent.wall / 1_000,
        );
        let answer = timeout(
            self.shared.statement_timeout,
            session.conn.exec_drop(&session.insert, row),
        )
        .await;
        let ended = self.shared.timeline.stamp();
        let outcome = match answer {
            Ok(Ok(())) => session.conn.last_insert_id().map_or_else(
                || {
                    unknown(
                        classify::NO_ID,
                        "the server acknowledged an INSERT without an id".to_owned(),
                    )
                },
                |id| Outcome::Acknowledged { id },
            ),
            Ok(Err(error)) => Outcome::Unconfirmed {
                kind: classify::classify_error(&error),
                code: classify::error_code(&error),
                message: error.to_string(),
            },
            Err(elapsed) => unknown(classify::STATEMENT_TIMEOUT, elapsed.to_string()),
        };
        self.record_attempt(session.number, key, sent, ended, outcome)
    }

    fn record_attempt(
        &mut self,
        session: SessionNumber,
        key: String,
        sent: Stamp,
        ended: Stamp,
        outcome: Outcome,
    ) -> Result<bool, StoreGone> {
        let acknowledged = match &outcome {
            Outcome::Acknowledged { .. } => {
                self.failing = false;
                self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                true
            }
            Outcome::Unconfirmed { kind, code, message } => {
                tracing::debug!(
                    writer = self.number.0,
                    ?kind,
                    code,
                    message,
                    "a write was not acknowledged"
                );
                let counter = match kind {
                    UnconfirmedKind::Refused => &self.shared.refused,
                    UnconfirmedKind::Unknown => &self.shared.unknown,
                };
                counter.fetch_add(1, Ordering::Relaxed);
                false
            }
        };
        let writer = self.number;
        self.record(Record::Attempt(AttemptRecord {
            session,
            writer,
            key,
            sent,
            ended,
            outcome,
        }))?;
        Ok(acknowledged)
    }

    fn record(&self, record: Record) -> Result<(), StoreGone> {
        self.records.send(record).map_err(|_| StoreGone)
    }

    fn time_until_slot(&self) -> Duration {
        time_until_slot(
            self.shared.slot,
            self.shared.timeline.elapsed(),
            self.number.0,
            self.shared.writers,
        )
    }

    /// Waits; false when the run was stopped meanwhile.
    async fn sleep(&self, pause: Duration) -> bool {
        tokio::select! {
            () = self.stop.cancelled() => false,
            () = tokio::time::sleep(pause) => true,
        }
    }
}

/// A new connection, its prepared `INSERT`, and the identity of its server.
struct Connected {
    conn: Conn,
    insert: Statement,
    server_uuid: String,
    server_host: String,
    server_port: u16,
}

/// Connects, identifies the server and prepares the `INSERT`.
async fn connect_and_prepare(target: &Target, insert: &str) -> Result<Connected, mysql_async::Error> {
    let mut conn = Conn::new(target.options.clone()).await?;
    let (server_uuid, server_host, server_port) =
        conn.query_first("SELECT @@server_uuid, @@hostname, @@port")
            .await?
            .ok_or_else(|| mysql_async::Error::Other("the server did not return its identity".into()))?;
    let insert = conn.prep(insert).await?;
    Ok(Connected {
        conn,
        insert,
        server_uuid,
        server_host,
        server_port,
    })
}

fn unknown(code: &str, message: String) -> Outcome {
    Outcome::Unconfirmed {
        kind: UnconfirmedKind::Unknown,
        code: code.to_owned(),
        message,
    }
}

/// Returns the time until the writer's next slot, given the time `elapsed` since the start of the run. Never zero.
fn time_until_slot(slot: Duration, elapsed: Duration, writer: u32, writers: u32) -> Duration {
    let round = slot.saturating_mul(writers.max(1)).as_nanos();
    let begins = slot.saturating_mul(writer).as_nanos();
    let into_round = elapsed.as_nanos() % round;
    let left = (begins + round - into_round) % round;
    Duration::from_nanos_u128(if left == 0 { round } else { left })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// During an outage one writer retries every 10 ms, each in its own slot, regardless of when it started waiting.
    #[test]
    fn writers_take_turns() {
        let slot = Duration::from_millis(10);
        let slots = |writer: u32, began: u64| {
            let mut at = Duration::from_micros(began);
            std::iter::repeat_with(move || {
                at += time_until_slot(slot, at, writer, 4);
                at.as_millis()
            })
        };
        let mut all: Vec<_> = [(0, 0), (1, 70), (2, 39_999), (3, 30_000)]
            .into_iter()
            .flat_map(|(writer, began)| slots(writer, began).take_while(|at| *at < 200))
            .filter(|at| *at >= 80)
            .collect();
        all.sort_unstable();
        assert_eq!(all, (8..20).map(|slot| slot * 10).collect::<Vec<_>>());
        assert_eq!(
            time_until_slot(slot, Duration::from_millis(3), 0, 1),
            Duration::from_millis(7)
        );
    }
}
