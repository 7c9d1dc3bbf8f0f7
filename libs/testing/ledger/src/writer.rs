//! A writer keeps one connection open as an application would, writes once per tick, and records every write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, Statement, Value};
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
    endpoint: String,
    server: ServerConnection,
}

const IDENTIFY: &str = "SELECT @@server_uuid, @@hostname, @@port, CONNECTION_ID()";

/// The server's end of a session. A proxy may replace it between two writes.
#[derive(PartialEq, Eq)]
struct ServerConnection {
    uuid: String,
    host: String,
    port: u16,
    id: u32,
}

impl ServerConnection {
    /// Reads the result of [`IDENTIFY`].
    fn from_row(row: Option<(String, String, u16, u32)>) -> Result<Self, mysql_async::Error> {
        let missing = || mysql_async::Error::Other("the server did not return its identity".into());
        let (uuid, host, port, id) = row.ok_or_else(missing)?;
        Ok(Self { uuid, host, port, id })
    }
}

impl Session {
    /// Inserts a row and returns its id. Behind a proxy, whose greeting has another connection ID than the server's,
    /// the same command also identifies the server that acknowledged it.
    async fn insert(
        &mut self,
        statement: &str,
        row: Vec<Value>,
    ) -> Result<(Option<u64>, Option<ServerConnection>), mysql_async::Error> {
        if self.conn.id() == self.server.id {
            self.conn.exec_drop(&self.insert, row).await?;
            return Ok((self.conn.last_insert_id(), None));
        }
        let text = row.iter().fold(statement.to_owned(), |text, value| {
            text.replacen('?', &value.as_sql(false), 1)
        });
        let mut results = self.conn.query_iter(format!("{text}; {IDENTIFY}")).await?;
        let id = results.last_insert_id();
        results.for_each(drop).await?;
        // The row is stored by now, so an error must not count as a refusal.
        let rows = results
            .collect_and_drop()
            .await
            .map_err(|error| mysql_async::Error::Other(error.into()))?;
        Ok((id, Some(ServerConnection::from_row(rows.into_iter().next())?)))
    }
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
            Ok(Ok(Connected { conn, insert, server })) => {
                return Ok(Some(Session {
                    number: self.record_session(&target.name, &server, at)?,
                    conn,
                    insert,
                    endpoint: target.name.clone(),
                    server,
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

    fn record_session(
        &self,
        endpoint: &str,
        server: &ServerConnection,
        opened: Stamp,
    ) -> Result<SessionNumber, StoreGone> {
        let session = SessionNumber(self.shared.sessions.fetch_add(1, Ordering::Relaxed));
        tracing::debug!(
            writer = self.number.0,
            endpoint,
            server_uuid = server.uuid,
            "a writer is connected"
        );
        self.record(Record::Session(SessionRecord {
            session,
            writer: self.number,
            endpoint: endpoint.to_owned(),
            server_uuid: server.uuid.clone(),
            server_host: server.host.clone(),
            server_port: server.port,
            opened,
        }))?;
        Ok(session)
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
        let row = vec![
            self.number.0.into(),
            key.as_str().into(),
            session.server.uuid.as_str().into(),
            (sent.wall / 1_000).into(),
        ];
        let mut answer = timeout(self.shared.statement_timeout, session.insert(&self.shared.insert, row)).await;
        let ended = self.shared.timeline.stamp();
        if let Ok(Ok((_, server))) = &mut answer
            && let Some(moved) = server.take_if(|server| *server != session.server)
        {
            session.number = self.record_session(&session.endpoint, &moved, sent)?;
            session.server = moved;
        }
        let outcome = match answer {
            Ok(Ok((id, _))) => id.map_or_else(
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
    server: ServerConnection,
}

/// Connects, identifies the server and prepares the `INSERT`.
async fn connect_and_prepare(target: &Target, insert: &str) -> Result<Connected, mysql_async::Error> {
    let mut conn = Conn::new(target.options.clone()).await?;
    let server = ServerConnection::from_row(conn.query_first(IDENTIFY).await?)?;
    let insert = conn.prep(insert).await?;
    Ok(Connected { conn, insert, server })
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
