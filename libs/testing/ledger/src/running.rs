//! Starting, watching and stopping a run.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::{NoContext, Uuid};

use crate::clock::Timeline;
use crate::ordered::{Clients, Connections, LargeTransactions, RunningClients, Tables, Workload};
use crate::store::{Record, Recorder, RunHeader};
use crate::table::connection_options;
use crate::writer::{Shared, Target, Writer};
use crate::{LedgerError, MonotonicTime, Options, WriterNumber};

/// The minimum timeout of a transaction. The server keeps the session of an abandoned transaction while it waits for a lock or an
/// acknowledgement, so a short timeout would fill `max_connections`.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping run waits for the transactions in progress.
const TRANSACTION_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The transactions per second of one client.
const CLIENT_RATE: u32 = 10;

/// The ledger.
#[derive(Debug)]
pub struct Ledger;

/// An active run. Dropping it also stops the writers, but only [`LedgerRun::stop`] waits for the last record.
#[derive(Debug)]
pub struct LedgerRun {
    shared: Arc<Shared>,
    stop: DropGuard,
    restarts: Vec<Arc<Notify>>,
    writers: Vec<JoinHandle<()>>,
    records: Sender<Record>,
    recorder: Recorder,
    transactions: Option<(Workload, [RunningClients; 2])>,
}

/// The number of writes so far, by outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    /// Acknowledged by a server.
    pub acknowledged: u64,
    /// Refused by a server.
    pub refused: u64,
    /// Of unknown outcome.
    pub unknown: u64,
}

impl Ledger {
    /// Starts the writers. Records are appended to the SQLite file `store`, which is created if necessary. The table
    /// must exist ([`crate::prepare`]); until it does, writes fail with error 1146.
    ///
    /// # Errors
    /// [`LedgerError`] if an option is invalid, the store cannot be opened, or there is no tokio runtime.
    pub fn start(options: &Options, store: impl AsRef<Path>) -> Result<LedgerRun, LedgerError> {
        options.validate()?;
        let runtime = tokio::runtime::Handle::try_current().map_err(|source| LedgerError::NoRuntime { source })?;
        let shared = Arc::new(build_shared_state(options)?);
        let tables = options.transaction_tables()?;
        let (recorder, records) = Recorder::start(store.as_ref(), header(options, &shared))?;
        let stop = CancellationToken::new();
        let mut running = LedgerRun {
            shared: Arc::clone(&shared),
            stop: stop.clone().drop_guard(),
            restarts: Vec::with_capacity(options.writers),
            writers: Vec::with_capacity(options.writers),
            records: records.clone(),
            recorder,
            transactions: tables.map(|tables| start_transactions(options, tables, &shared, records.clone())),
        };
        let writers = shared.writers;
        let step = options.tick.checked_div(writers).unwrap_or(Duration::ZERO);
        for number in 0..writers {
            let restart = Arc::new(Notify::new());
            running.restarts.push(Arc::clone(&restart));
            let writer = Writer {
                number: WriterNumber(number),
                shared: Arc::clone(&shared),
                records: records.clone(),
                stop: stop.clone(),
                restart,
                phase: step.saturating_mul(number),
                sequence: 0,
                turn: 0,
                failing: false,
            };
            running.writers.push(runtime.spawn(writer.run()));
        }
        tracing::info!(run = shared.run_id, writers, tick = ?options.tick, endpoints = ?options.endpoints, "the ledger has started");
        Ok(running)
    }
}

impl LedgerRun {
    /// How many writes were acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.counts().acknowledged
    }

    /// Returns the number of writes so far, by outcome.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            acknowledged: self.shared.acknowledged.load(Ordering::Relaxed),
            refused: self.shared.refused.load(Ordering::Relaxed),
            unknown: self.shared.unknown.load(Ordering::Relaxed),
        }
    }

    /// Returns the current time on the ledger's timeline. Take it before and after a switchover, and pass both to
    /// [`crate::Report::outage_between`].
    #[must_use]
    pub fn now(&self) -> MonotonicTime {
        self.shared.timeline.now()
    }

    /// Restarts a client: the writer drops its connection and goes through the first endpoint again, as a restarted pod
    /// would (`SB-02`). False when there is no such writer.
    pub fn restart_writer(&self, writer: WriterNumber) -> bool {
        let restart = usize::try_from(writer.0)
            .ok()
            .and_then(|index| self.restarts.get(index));
        if let Some(restart) = restart {
            restart.notify_one();
        }
        restart.is_some()
    }

    /// Stops each writer after its current write, and waits until every record is in the store.
    ///
    /// # Errors
    /// [`LedgerError`] if the store failed at any time during the run, in which case its contents are incomplete.
    pub async fn stop(self) -> Result<Counts, LedgerError> {
        let Self {
            shared,
            stop,
            restarts: _,
            writers,
            records,
            recorder,
            transactions,
        } = self;
        if let Some((workload, clients)) = transactions {
            let _paused = tokio::time::timeout(TRANSACTION_STOP_TIMEOUT, workload.pause()).await;
            for clients in clients {
                clients.stop().await;
            }
        }
        drop(stop);
        let mut panicked = false;
        for writer in writers {
            panicked |= writer.await.is_err();
        }
        // If the store failed, its thread has exited, and `join` returns the cause.
        let sent = records.send(Record::Stopped {
            at: shared.timeline.stamp(),
        });
        drop(records);
        let joined = tokio::task::spawn_blocking(move || recorder.join()).await;
        joined.map_err(|_| LedgerError::Panicked {
            task: "the recording thread",
        })??;
        if panicked || sent.is_err() {
            return Err(LedgerError::Panicked { task: "a writer" });
        }
        let counts = Counts {
            acknowledged: shared.acknowledged.load(Ordering::Relaxed),
            refused: shared.refused.load(Ordering::Relaxed),
            unknown: shared.unknown.load(Ordering::Relaxed),
        };
        tracing::info!(run = shared.run_id, ?counts, "the ledger has stopped");
        Ok(counts)
    }
}

/// Starts the transactions. A fifth of them use a new connection, and the size of the large ones grows with the rate.
fn start_transactions(
    options: &Options,
    tables: Tables,
    shared: &Shared,
    records: Sender<Record>,
) -> (Workload, [RunningClients; 2]) {
    // Sending fails only if the store has failed, which `stop` reports.
    let sink = move |transaction| drop(records.send(Record::Transaction(transaction)));
    let workload = Workload::with_sink(tables, shared.timeline, Some(Box::new(sink)));
    let rate = options.transaction_rate;
    let shares = [
        (Connections::Pooled, rate - rate / 5),
        (Connections::PerRequest, rate / 5),
    ];
    let clients = shares.map(|(connections, per_second)| {
        workload.start(&Clients {
            endpoints: shared.endpoints.iter().map(|target| target.options.clone()).collect(),
            connections,
            count: per_second.div_ceil(CLIENT_RATE),
            per_second,
            timeout: options.statement_timeout.max(TRANSACTION_TIMEOUT),
            large: Some(LargeTransactions {
                every: 200,
                rows: 20 * u64::from(rate),
            }),
        })
    });
    (workload, clients)
}

fn build_shared_state(options: &Options) -> Result<Shared, LedgerError> {
    let table = options.table_name()?;
    let endpoints = options.parsed_endpoints()?;
    let timeline = Timeline::start();
    let targets = endpoints.iter().map(|endpoint| Target {
        name: endpoint.to_string(),
        options: connection_options(endpoint, &options.user, &options.password),
    });
    Ok(Shared {
        run_id: run_id(timeline.started_at()),
        timeline,
        insert: format!(
            "INSERT INTO {} (writer, write_key, server_uuid, sent_at) VALUES (?, ?, ?, ?)",
            table.quoted()
        ),
        endpoints: targets.collect(),
        writers: u32::try_from(options.writers).unwrap_or(u32::MAX),
        tick: options.tick,
        slot: options.slot,
        connect_timeout: options.connect_timeout,
        statement_timeout: options.statement_timeout,
        sessions: AtomicU64::new(0),
        acknowledged: AtomicU64::new(0),
        refused: AtomicU64::new(0),
        unknown: AtomicU64::new(0),
    })
}

/// Returns a unique run ID that sorts by start time.
fn run_id(started: MonotonicTime) -> String {
    let seconds = u64::try_from(started.as_nanoseconds() / 1_000_000_000).unwrap_or_default();
    let nanoseconds = u32::try_from(started.as_nanoseconds() % 1_000_000_000).unwrap_or_default();
    Uuid::new_v7(uuid::Timestamp::from_unix(NoContext, seconds, nanoseconds))
        .simple()
        .to_string()
}

fn header(options: &Options, shared: &Shared) -> RunHeader {
    RunHeader {
        run_id: shared.run_id.clone(),
        started_wall: shared.timeline.started_at().as_nanoseconds(),
        tick: options.tick,
        writers: options.writers,
        database: options.database.clone(),
        table: options.table.clone(),
        endpoints: options.endpoints.clone(),
    }
}
