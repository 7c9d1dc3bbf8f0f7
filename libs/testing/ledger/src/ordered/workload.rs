//! The clients that run the transactions and record their outcomes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use uuid::{NoContext, Timestamp, Uuid};

use super::model::{Operation, Outcome, Transaction, TransactionId};
use super::sql::Tables;
use crate::classify::classify_error;
use crate::clock::Timeline;
use crate::{MonotonicTime, UnconfirmedKind};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failure. Clients share the machine with the controllers that end an outage.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a client keeps its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connections {
    /// Until a transaction fails.
    Pooled,
    /// For one transaction.
    PerRequest,
}

/// The frequency and size of large transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeTransactions {
    /// One in this many transactions is large.
    pub every: u64,
    /// The number of rows, of about 100 bytes each.
    pub rows: u64,
}

/// A set of identical clients.
#[derive(Clone)]
pub struct Clients {
    /// The servers to connect to. A client moves to the next one after each failure.
    pub endpoints: Vec<Opts>,
    /// How long each client keeps its connection.
    pub connections: Connections,
    /// The number of clients, each of which runs one transaction at a time.
    pub count: u32,
    /// The transactions per second of all clients together, if the server keeps up.
    pub per_second: u32,
    /// The timeout for connecting, for a transaction's statements, and for its `COMMIT`.
    pub timeout: Duration,
    /// Occasional large transactions.
    pub large: Option<LargeTransactions>,
}

impl Clients {
    /// Clients that keep their connections, with a timeout of 10 s and 2,000 rows in every 500th transaction.
    #[must_use]
    pub fn pooled(endpoint: Opts, count: u32, per_second: u32) -> Self {
        Self {
            endpoints: vec![endpoint],
            connections: Connections::Pooled,
            count,
            per_second,
            timeout: DEFAULT_TIMEOUT,
            large: Some(LargeTransactions {
                every: 500,
                rows: 2_000,
            }),
        }
    }

    /// Clients that connect for each transaction. While commits wait, new connections keep arriving until all `count` clients wait.
    #[must_use]
    pub fn per_request(endpoint: Opts, count: u32, per_second: u32) -> Self {
        Self {
            connections: Connections::PerRequest,
            large: None,
            ..Self::pooled(endpoint, count, per_second)
        }
    }
}

/// Running clients, which stop when this is dropped. Transactions in progress are then not recorded, and [`super::check()`] treats
/// them as of unknown outcome.
#[derive(Debug)]
#[must_use = "the clients stop when this is dropped"]
pub struct RunningClients {
    tasks: JoinSet<()>,
}

impl RunningClients {
    /// Stops the clients, and waits until they can record nothing more.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

/// No transaction starts until this is dropped.
#[derive(Debug)]
#[must_use = "the clients resume when this is dropped"]
pub struct Paused {
    _gate: OwnedRwLockWriteGuard<()>,
}

/// The record that all clients share. A clone refers to the same record.
#[derive(Clone)]
pub struct Workload(Arc<Shared>);

type Sink = Box<dyn Fn(Transaction) + Send + Sync>;

struct Shared {
    tables: Tables,
    timeline: Timeline,
    next_id: AtomicU64,
    acknowledged: AtomicU64,
    gate: Arc<RwLock<()>>,
    history: Mutex<Vec<Transaction>>,
    /// Receives the transactions instead of `history`.
    sink: Option<Sink>,
}

impl fmt::Debug for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Workload").field(&self.0.tables).finish()
    }
}

impl Workload {
    /// A workload without clients, which keeps its history in memory. See [`Tables::prepare`].
    #[must_use]
    pub fn new(tables: Tables) -> Self {
        Self::with_sink(tables, Timeline::start(), None)
    }

    pub(crate) fn with_sink(tables: Tables, timeline: Timeline, sink: Option<Sink>) -> Self {
        // A random first id lets several workloads share the tables.
        let (_, random) = Uuid::new_v7(Timestamp::from_unix(NoContext, 0, 0)).as_u64_pair();
        Self(Arc::new(Shared {
            tables,
            timeline,
            next_id: AtomicU64::new(random % (1 << 52)),
            acknowledged: AtomicU64::new(0),
            gate: Arc::default(),
            history: Mutex::default(),
            sink,
        }))
    }

    /// Starts more clients on the current tokio runtime.
    pub fn start(&self, clients: &Clients) -> RunningClients {
        let mut tasks = JoinSet::new();
        if let Some(spacing) = Duration::from_secs(1).checked_div(clients.per_second) {
            let spacing = spacing.max(Duration::from_micros(1));
            for number in 0..clients.count {
                tasks.spawn(
                    self.clone()
                        .run_client(clients.clone(), spacing * number, spacing * clients.count),
                );
            }
        }
        RunningClients { tasks }
    }

    /// Runs and records one transaction, and returns whether it was acknowledged. If not, discard the connection.
    pub async fn execute(&self, conn: &mut Conn, operation: Operation, limit: Duration) -> bool {
        self.attempt(conn, self.next_id(), operation, limit).await
    }

    /// Waits for the transactions in progress, and holds back new ones so that the sites can reach the same GTID set.
    pub async fn pause(&self) -> Paused {
        Paused {
            _gate: Arc::clone(&self.0.gate).write_owned().await,
        }
    }

    /// All finished transactions. While clients run, call this before reading the snapshot to check.
    #[must_use]
    pub fn history(&self) -> Vec<Transaction> {
        self.lock_history().clone()
    }

    /// The number of acknowledged transactions so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.0.acknowledged.load(Ordering::Relaxed)
    }

    /// The current time on the timeline of the history.
    #[must_use]
    pub fn now(&self) -> MonotonicTime {
        self.0.timeline.now()
    }

    /// Stops expecting transactions whose loss was permitted. If they are merged back later, that is still an anomaly.
    pub fn forget(&self, lost: &[Transaction]) {
        let lost: BTreeSet<TransactionId> = lost.iter().map(|transaction| transaction.id).collect();
        for transaction in self
            .lock_history()
            .iter_mut()
            .filter(|transaction| lost.contains(&transaction.id))
        {
            transaction.outcome = Outcome::Unknown;
        }
    }

    fn lock_history(&self) -> MutexGuard<'_, Vec<Transaction>> {
        self.0.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_id(&self) -> TransactionId {
        self.0.next_id.fetch_add(1, Ordering::Relaxed)
    }

    async fn run_client(self, clients: Clients, offset: Duration, period: Duration) {
        let mut ticks = interval_at(Instant::now() + offset, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        for endpoint in clients.endpoints.iter().cycle() {
            let mut pooled = None;
            loop {
                ticks.tick().await;
                let Some(conn) = self.request(&clients, endpoint, pooled.take()).await else {
                    break;
                };
                pooled = (clients.connections == Connections::Pooled).then_some(conn);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Runs one transaction, and returns the connection if it was acknowledged.
    async fn request(&self, clients: &Clients, endpoint: &Opts, pooled: Option<Conn>) -> Option<Conn> {
        let _running = self.0.gate.read().await;
        let mut conn = match pooled {
            Some(conn) => conn,
            None => timeout(clients.timeout, Conn::new(endpoint.clone())).await.ok()?.ok()?,
        };
        let id = self.next_id();
        let large = clients.large.filter(|large| id.is_multiple_of(large.every));
        let operation = large.map_or_else(|| Operation::small(id), |large| Operation::Large(large.rows));
        self.attempt(&mut conn, id, operation, clients.timeout)
            .await
            .then_some(conn)
    }

    async fn attempt(&self, conn: &mut Conn, id: TransactionId, operation: Operation, limit: Duration) -> bool {
        let sent = self.now();
        let outcome = match timeout(limit, self.0.tables.stage(conn, id, operation)).await {
            Ok(Ok(commit)) => match timeout(limit, conn.query_drop("COMMIT")).await {
                Ok(Ok(())) => Outcome::Acknowledged(commit),
                Ok(Err(error)) if classify_error(&error) == UnconfirmedKind::Refused => Outcome::Aborted,
                Ok(Err(_)) | Err(_) => Outcome::Unknown,
            },
            Ok(Err(error)) => {
                tracing::debug!(id, %error, "a transaction failed before its commit");
                Outcome::Aborted
            }
            Err(_) => Outcome::Aborted,
        };
        let transaction = Transaction {
            id,
            sent,
            ended: self.now(),
            outcome,
        };
        let is_acknowledged = transaction.commit().is_some();
        match &self.0.sink {
            Some(sink) => sink(transaction),
            None => self.lock_history().push(transaction),
        }
        self.0.acknowledged.fetch_add(is_acknowledged.into(), Ordering::Relaxed);
        is_acknowledged
    }
}
