//! The store: a SQLite file outside the group, written by a dedicated thread so that recording never slows a writer.
//!
//! The thread commits everything that has arrived since its last commit in one batch. A record waits only for the
//! previous commit, which keeps the delay well below 50 ms. A commit in WAL mode writes to the page cache, so a
//! committed record survives a kill of the ledger. The file is not flushed until the run ends, because flushing would
//! compete with the servers being measured. A write that was acknowledged just before a kill and not yet recorded is
//! found by its key in the surviving history and reported as *unrecorded*.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags, Transaction, TransactionBehavior, params};

use crate::clock::Stamp;
use crate::{LedgerError, SessionNumber, UnconfirmedKind, WriterNumber, ordered};

/// The format of the file; a store of another format is refused.
pub(crate) const FORMAT_VERSION: i64 = 1;

/// The maximum number of records per commit, so that a burst does not lock the file for long.
const MAX_BATCH_SIZE: usize = 2_048;

const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS run (
  run_id TEXT PRIMARY KEY, started_wall_ns INTEGER NOT NULL, stopped_ns INTEGER, tick_ns INTEGER NOT NULL,
  writers INTEGER NOT NULL, database_name TEXT NOT NULL, table_name TEXT NOT NULL, endpoints TEXT NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS session (
  run_id TEXT NOT NULL REFERENCES run, session INTEGER NOT NULL, writer INTEGER NOT NULL, endpoint TEXT NOT NULL,
  server_uuid TEXT NOT NULL, server_host TEXT NOT NULL, server_port INTEGER NOT NULL,
  opened_ns INTEGER NOT NULL, opened_wall_ns INTEGER NOT NULL, PRIMARY KEY (run_id, session)
) STRICT;
CREATE TABLE IF NOT EXISTS attempt (
  write_key TEXT PRIMARY KEY, run_id TEXT NOT NULL REFERENCES run, session INTEGER NOT NULL, writer INTEGER NOT NULL,
  outcome TEXT NOT NULL CHECK (outcome IN ('acknowledged', 'refused', 'unknown')), id INTEGER,
  sent_ns INTEGER NOT NULL, sent_wall_ns INTEGER NOT NULL, ended_ns INTEGER NOT NULL, ended_wall_ns INTEGER NOT NULL,
  code TEXT, message TEXT, CHECK ((outcome = 'acknowledged') = (id IS NOT NULL))
) STRICT;
CREATE TABLE IF NOT EXISTS connect_failure (
  run_id TEXT NOT NULL REFERENCES run, writer INTEGER NOT NULL, endpoint TEXT NOT NULL,
  at_ns INTEGER NOT NULL, at_wall_ns INTEGER NOT NULL, code TEXT NOT NULL, message TEXT NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS ordered_transaction (run_id TEXT NOT NULL REFERENCES run, json TEXT NOT NULL) STRICT;
";

/// A run's metadata, stored as its first record.
#[derive(Debug)]
pub(crate) struct RunHeader {
    pub(crate) run_id: String,
    pub(crate) started_wall: i64,
    pub(crate) tick: Duration,
    pub(crate) writers: usize,
    pub(crate) database: String,
    pub(crate) table: String,
    pub(crate) endpoints: Vec<String>,
}

/// One record in the store.
#[derive(Debug)]
pub(crate) enum Record {
    /// A connection is ready to write.
    Session(SessionRecord),
    /// A write has finished, with any outcome.
    Attempt(AttemptRecord),
    /// A transaction has finished, with any outcome.
    Transaction(ordered::Transaction),
    /// A connection attempt failed.
    ConnectFailure {
        writer: WriterNumber,
        endpoint: String,
        at: Stamp,
        code: String,
        message: String,
    },
    /// The writers have stopped.
    Stopped { at: Stamp },
}

/// A connection and the identity of its server.
#[derive(Debug)]
pub(crate) struct SessionRecord {
    pub(crate) session: SessionNumber,
    pub(crate) writer: WriterNumber,
    pub(crate) endpoint: String,
    pub(crate) server_uuid: String,
    pub(crate) server_host: String,
    pub(crate) server_port: u16,
    pub(crate) opened: Stamp,
}

/// A write and its outcome.
#[derive(Debug)]
pub(crate) struct AttemptRecord {
    pub(crate) session: SessionNumber,
    pub(crate) writer: WriterNumber,
    pub(crate) key: String,
    pub(crate) sent: Stamp,
    pub(crate) ended: Stamp,
    pub(crate) outcome: Outcome,
}

/// The outcome that the client saw.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The row was committed under this id.
    Acknowledged { id: u64 },
    /// The write was not acknowledged.
    Unconfirmed {
        kind: UnconfirmedKind,
        code: String,
        message: String,
    },
}

/// The thread that owns the file.
#[derive(Debug)]
pub(crate) struct Recorder {
    thread: JoinHandle<Result<(), LedgerError>>,
}

impl Recorder {
    /// Opens or creates the store, records the run and starts the thread, which exits when the last sender is dropped.
    pub(crate) fn start(path: &Path, header: RunHeader) -> Result<(Self, Sender<Record>), LedgerError> {
        let store = Store { path: path.to_owned() };
        let connection = store.create(&header)?;
        let (sender, receiver) = channel();
        let thread = std::thread::Builder::new()
            .name("ledger-store".to_owned())
            .spawn(move || {
                let finished =
                    record_all(connection, &receiver, &header.run_id).map_err(|source| store.sqlite_error(source));
                if let Err(error) = &finished {
                    tracing::error!(%error, "the store no longer accepts records; stopping the writers");
                }
                finished
            })
            .map_err(|source| LedgerError::Thread { source })?;
        Ok((Self { thread }, sender))
    }

    /// Waits until every record is committed; blocks the calling thread.
    pub(crate) fn join(self) -> Result<(), LedgerError> {
        self.thread.join().map_err(|_| LedgerError::Panicked {
            task: "the recording thread",
        })?
    }
}

/// A store's file.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    path: PathBuf,
}

impl Store {
    /// Opens a store that exists.
    pub(crate) fn open(path: &Path) -> Result<(Self, Connection), LedgerError> {
        let store = Self { path: path.to_owned() };
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags).map_err(|source| store.sqlite_error(source))?;
        let found = store.configure_connection(&connection)?;
        store.check_format(found)?;
        Ok((store, connection))
    }

    /// The store's name in messages.
    pub(crate) fn name(&self) -> String {
        self.path.display().to_string()
    }

    /// An SQLite error with the store's name.
    pub(crate) fn sqlite_error(&self, source: rusqlite::Error) -> LedgerError {
        LedgerError::Store {
            path: self.name(),
            source,
        }
    }

    fn create(&self, header: &RunHeader) -> Result<Connection, LedgerError> {
        let mut connection = Connection::open(&self.path).map_err(|source| self.sqlite_error(source))?;
        let found = self.configure_connection(&connection)?;
        if found != 0 {
            self.check_format(found)?;
        }
        begin_run(&mut connection, header).map_err(|source| self.sqlite_error(source))?;
        Ok(connection)
    }

    fn configure_connection(&self, connection: &Connection) -> Result<i64, LedgerError> {
        let read = || -> Result<i64, rusqlite::Error> {
            connection.busy_timeout(Duration::from_secs(10))?;
            // `PRAGMA journal_mode` returns a row, so it must be run as a query.
            connection.query_row("PRAGMA journal_mode = WAL", [], |_| Ok(()))?;
            connection.pragma_update(None, "synchronous", "OFF")?;
            connection.pragma_query_value(None, "user_version", |row| row.get(0))
        };
        read().map_err(|source| self.sqlite_error(source))
    }

    fn check_format(&self, found: i64) -> Result<(), LedgerError> {
        if found == FORMAT_VERSION {
            return Ok(());
        }
        Err(LedgerError::StoreFormat {
            path: self.name(),
            found,
            expected: FORMAT_VERSION,
        })
    }
}

fn begin_run(connection: &mut Connection, header: &RunHeader) -> Result<(), rusqlite::Error> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute_batch(SCHEMA)?;
    transaction.pragma_update(None, "user_version", FORMAT_VERSION)?;
    transaction.execute(
        "INSERT INTO run (run_id, started_wall_ns, tick_ns, writers, database_name, table_name, endpoints)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
        params![
            header.run_id,
            header.started_wall,
            i64::try_from(header.tick.as_nanos()).unwrap_or(i64::MAX),
            i64::try_from(header.writers).unwrap_or(i64::MAX),
            header.database,
            header.table,
            header.endpoints.join(" "),
        ],
    )?;
    transaction.commit()
}

fn record_all(mut connection: Connection, records: &Receiver<Record>, run_id: &str) -> Result<(), rusqlite::Error> {
    while let Ok(first) = records.recv() {
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        insert(&transaction, run_id, &first)?;
        for record in records.try_iter().take(MAX_BATCH_SIZE) {
            insert(&transaction, run_id, &record)?;
        }
        transaction.commit()?;
    }
    // Flush a finished run and merge the WAL into the main file. If a reader has the store open the WAL remains, which
    // is harmless.
    connection.pragma_update(None, "synchronous", "FULL")?;
    connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))
}

fn insert(transaction: &Transaction<'_>, run_id: &str, record: &Record) -> Result<(), rusqlite::Error> {
    match record {
        Record::Session(session) => insert_session(transaction, run_id, session),
        Record::Attempt(attempt) => insert_attempt(transaction, run_id, attempt),
        Record::ConnectFailure {
            writer,
            endpoint,
            at,
            code,
            message,
        } => transaction
            .prepare_cached(
                "INSERT INTO connect_failure (run_id, writer, endpoint, at_ns, at_wall_ns, code, message)
                 VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
            )?
            .execute(params![
                run_id,
                writer.0,
                endpoint,
                at.monotonic,
                at.wall,
                code,
                message
            ])
            .map(drop),
        Record::Transaction(finished) => {
            let json = serde_json::to_string(finished)
                .map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
            let mut insert =
                transaction.prepare_cached("INSERT INTO ordered_transaction (run_id, json) VALUES (?1, ?2)")?;
            insert.execute(params![run_id, json]).map(drop)
        }
        Record::Stopped { at } => transaction
            .prepare_cached("UPDATE run SET stopped_ns = ?2 WHERE run_id = ?1")?
            .execute(params![run_id, at.monotonic])
            .map(drop),
    }
}

fn insert_session(transaction: &Transaction<'_>, run_id: &str, record: &SessionRecord) -> Result<(), rusqlite::Error> {
    transaction
        .prepare_cached(
            "INSERT INTO session (run_id, session, writer, endpoint, server_uuid, server_host, server_port, opened_ns,
             opened_wall_ns) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)",
        )?
        .execute(params![
            run_id,
            to_i64(record.session.0),
            record.writer.0,
            record.endpoint,
            record.server_uuid,
            record.server_host,
            record.server_port,
            record.opened.monotonic,
            record.opened.wall,
        ])
        .map(drop)
}

fn insert_attempt(transaction: &Transaction<'_>, run_id: &str, record: &AttemptRecord) -> Result<(), rusqlite::Error> {
    let (outcome, id, code, message) = match &record.outcome {
        Outcome::Acknowledged { id } => ("acknowledged", Some(to_i64(*id)), None, None),
        Outcome::Unconfirmed {
            kind: UnconfirmedKind::Refused,
            code,
            message,
        } => ("refused", None, Some(code), Some(message)),
        Outcome::Unconfirmed {
            kind: UnconfirmedKind::Unknown,
            code,
            message,
        } => ("unknown", None, Some(code), Some(message)),
    };
    transaction
        .prepare_cached(
            "INSERT INTO attempt (write_key, run_id, session, writer, outcome, id, sent_ns, sent_wall_ns, ended_ns,
             ended_wall_ns, code, message) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12)",
        )?
        .execute(params![
            record.key,
            run_id,
            to_i64(record.session.0),
            record.writer.0,
            outcome,
            id,
            record.sent.monotonic,
            record.sent.wall,
            record.ended.monotonic,
            record.ended.wall,
            code,
            message,
        ])
        .map(drop)
}

/// SQLite's integers are signed; ids and session numbers stay far below the limit.
fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Instant;

    use super::*;
    use crate::load::load;
    use crate::{MonotonicTime, UnconfirmedKind};

    const STARTED: i64 = 1_767_261_600_000_000_000;

    fn header(run_id: &str) -> RunHeader {
        RunHeader {
            run_id: run_id.to_owned(),
            started_wall: STARTED,
            tick: Duration::from_millis(10),
            writers: 1,
            database: "app".to_owned(),
            table: "ledger".to_owned(),
            endpoints: vec!["127.0.0.1:3306".to_owned()],
        }
    }

    /// Builds a stamp with a wrong wall-clock time, as after a clock step. No calculation may use that time.
    fn stamp(monotonic: i64) -> Stamp {
        Stamp { monotonic, wall: 0 }
    }

    fn session(number: u64, server: &str) -> Record {
        Record::Session(SessionRecord {
            session: SessionNumber(number),
            writer: WriterNumber(0),
            endpoint: "127.0.0.1:3306".to_owned(),
            server_uuid: server.to_owned(),
            server_host: "host".to_owned(),
            server_port: 3306,
            opened: stamp(0),
        })
    }

    fn attempt(session: u64, key: &str, sent: i64, outcome: Outcome) -> Record {
        Record::Attempt(AttemptRecord {
            session: SessionNumber(session),
            writer: WriterNumber(0),
            key: key.to_owned(),
            sent: stamp(sent),
            ended: stamp(sent + 1),
            outcome,
        })
    }

    fn unconfirmed(kind: UnconfirmedKind) -> Outcome {
        Outcome::Unconfirmed {
            kind,
            code: "1290".to_owned(),
            message: "read-only".to_owned(),
        }
    }

    /// Records are read back unchanged, timed by the run's monotonic clock. A second run appends to the same file with
    /// separate sessions (spec: SB-01).
    #[test]
    fn a_store_returns_its_records() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.sqlite");
        for run in ["a", "b"] {
            let (recorder, records) = Recorder::start(&path, header(run)).unwrap();
            records.send(session(0, "iad")).unwrap();
            records
                .send(attempt(0, &format!("{run}-0-0"), 5, Outcome::Acknowledged { id: 7 }))
                .unwrap();
            records
                .send(attempt(
                    0,
                    &format!("{run}-0-1"),
                    6,
                    unconfirmed(UnconfirmedKind::Refused),
                ))
                .unwrap();
            records
                .send(attempt(
                    0,
                    &format!("{run}-0-2"),
                    7,
                    unconfirmed(UnconfirmedKind::Unknown),
                ))
                .unwrap();
            let (endpoint, code, message) = ("x:1".to_owned(), "connection-lost".to_owned(), "gone".to_owned());
            let failure = Record::ConnectFailure {
                writer: WriterNumber(0),
                endpoint,
                at: stamp(9),
                code,
                message,
            };
            records.send(failure).unwrap();
            records.send(Record::Stopped { at: stamp(10) }).unwrap();
            drop(records);
            recorder.join().unwrap();
        }
        let (history, table) = load(&path).unwrap();
        assert_eq!(table.quoted(), "`app`.`ledger`");
        assert_eq!(history.activities.len(), 2);
        assert_eq!(
            history.activities[0].stopped,
            Some(MonotonicTime::from_nanoseconds(STARTED + 10))
        );
        let kept: Vec<_> = history
            .acknowledged
            .iter()
            .map(|write| (write.key.as_str(), write.session.0))
            .collect();
        assert_eq!(kept, [("a-0-0", 0), ("b-0-0", 1)]);
        let first = &history.acknowledged[0];
        assert_eq!(
            (first.id, first.sent, first.server.as_str()),
            (7, MonotonicTime::from_nanoseconds(STARTED + 5), "iad")
        );
        let kinds: Vec<_> = history.unconfirmed.iter().map(|write| write.kind).take(2).collect();
        assert_eq!(kinds, [UnconfirmedKind::Refused, UnconfirmedKind::Unknown]);
        assert_eq!(history.connect_failures.len(), 2);
        assert_eq!(history.servers.values().next().map(String::as_str), Some("host:3306"));
    }

    /// Records reach the file during the run without a stop or flush, so killing the ledger loses nothing that was
    /// recorded (spec: SB-01).
    #[test]
    fn records_are_committed_automatically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.sqlite");
        let (recorder, records) = Recorder::start(&path, header("a")).unwrap();
        records.send(session(0, "iad")).unwrap();
        records
            .send(attempt(0, "a-0-0", 5, Outcome::Acknowledged { id: 7 }))
            .unwrap();
        let deadline = Instant::now() + Duration::from_secs(10);
        while load(&path).unwrap().0.acknowledged.is_empty() {
            assert!(Instant::now() < deadline, "the record was not committed");
            std::thread::yield_now();
        }
        assert_eq!(load(&path).unwrap().0.activities[0].stopped, None);
        drop(records);
        recorder.join().unwrap();
    }

    /// A store from the first release is read completely and accepts another run. spec: X-VER-01
    #[test]
    fn a_store_of_the_first_release_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.sqlite");
        let released = Connection::open(&path).unwrap();
        released
            .execute_batch(include_str!("../tests/golden/released.sql"))
            .unwrap();
        drop(released);
        let (recorder, records) = Recorder::start(&path, header("b")).unwrap();
        records.send(session(0, "iad")).unwrap();
        records
            .send(attempt(0, "b-0-0", 5, Outcome::Acknowledged { id: 8 }))
            .unwrap();
        drop(records);
        recorder.join().unwrap();
        let (history, _) = load(&path).unwrap();
        let kept: Vec<_> = history
            .acknowledged
            .iter()
            .map(|write| (write.key.as_str(), write.id))
            .collect();
        assert_eq!(kept, [("a-0-0", 7), ("b-0-0", 8)]);
        assert_eq!((history.unconfirmed.len(), history.connect_failures.len()), (1, 1));
    }

    /// A file of another format is refused, not misread.
    #[test]
    fn another_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.sqlite");
        Connection::open(&path)
            .unwrap()
            .pragma_update(None, "user_version", FORMAT_VERSION + 1)
            .unwrap();
        assert_matches!(load(&path), Err(LedgerError::StoreFormat { .. }));
        assert_matches!(
            Recorder::start(&path, header("a")),
            Err(LedgerError::StoreFormat { .. })
        );
    }
}
