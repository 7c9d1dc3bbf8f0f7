//! The application. The ledger's clients run transactions in which order matters. Other clients insert rows, which never wait
//! for a row lock and so show where and when writes succeed: one through the Service, one behind the proxy, and one directly at
//! each site. The direct clients would find a second writer, whichever site the Service selects.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_ledger::ordered::{self, Clients, RunningClients, Tables};
use bloodraven_stack::Stack;
use bloodraven_stack::lab::MysqlAccount;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Rows go to these tables in turn. They are in several schemas, so that a filter can skip some of them.
pub(super) const TABLES: [&str; 4] = ["app.orders", "app.audit_log", "billing.invoices", "crm.contacts"];
pub(super) const SCHEMAS: [&str; 3] = ["app", "billing", "crm"];
pub(super) const MY_ISAM_TABLE: &str = "app.archive";
pub(super) const MY_ISAM_ROWS: usize = 100;

const POOLED_CLIENTS: u32 = 16;
const POOLED_PER_SECOND: u32 = 80;
const PER_REQUEST_CLIENTS: u32 = 4;
const PER_REQUEST_PER_SECOND: u32 = 5;
const SERVICE_WRITE_INTERVAL: Duration = Duration::from_millis(100);
const DIRECT_WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// Two direct clients are refused all the time, and each attempt costs a new connection.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(400);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(4);
/// Longer than the proxy's `hold-timeout`.
const PROXIED_STATEMENT_TIMEOUT: Duration = Duration::from_secs(35);
const IDENTIFY: &str = "SELECT @@server_id, CONNECTION_ID()";

/// The result of [`IDENTIFY`].
type ServerConnection = (u32, u64);

/// A row, whose table and content follow from its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) id: u64,
}

impl Row {
    pub(super) fn table(self) -> &'static str {
        let index = usize::try_from(self.id).unwrap_or_default() % TABLES.len();
        TABLES.get(index).copied().unwrap_or_default()
    }

    pub(super) fn payload(self) -> String {
        format!("{:016x}", self.id.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

/// An insert that a server acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Commit {
    pub(super) row: Row,
    pub(super) site: Arc<str>,
    /// Identifies the connection to the server.
    pub(super) session: u64,
    pub(super) sent: Instant,
    pub(super) acknowledged: Instant,
}

/// The running clients. They stop when this is dropped.
pub(super) struct Workload {
    pub(super) ordered: ordered::Workload,
    pub(super) tables: Tables,
    shared: Arc<Shared>,
    _clients: JoinSet<()>,
    _ordered_clients: [RunningClients; 2],
}

struct Shared {
    /// Site names by `server_id`.
    sites: Vec<(u32, Arc<str>)>,
    next_row: AtomicU64,
    next_session: AtomicU64,
    record: Mutex<Record>,
    /// Each insert holds a read lock.
    gate: RwLock<()>,
}

#[derive(Default)]
struct Record {
    commits: Vec<Commit>,
    last_through_service: Option<Commit>,
    last_through_proxy: Option<Instant>,
}

/// The statements that create the tables and let `user` write to them.
pub(super) fn schema(user: &str) -> Vec<String> {
    let for_table = |table: &str| {
        let schema = table.split('.').next().unwrap_or_default();
        [
            format!("CREATE DATABASE IF NOT EXISTS {schema}"),
            format!("GRANT ALL ON {schema}.* TO '{user}'@'%'"),
            format!("CREATE TABLE {table} (id BIGINT UNSIGNED PRIMARY KEY, payload CHAR(16) NOT NULL)"),
        ]
    };
    TABLES.into_iter().flat_map(for_table).collect()
}

/// The options with which the application connects to an address.
pub(super) fn client_options(stack: &Stack, address: SocketAddr) -> Opts {
    let options = OptsBuilder::from_opts(stack.lab().mysql_opts_at(address, MysqlAccount::App));
    // With these two given, connecting takes one query less.
    options
        .max_allowed_packet(Some(1 << 24))
        .wait_timeout(Some(28_800))
        .into()
}

impl Workload {
    pub(super) fn start(stack: &Stack, tables: Tables) -> Self {
        let nodes = stack.lab().sites();
        let shared = Arc::new(Shared {
            sites: nodes
                .iter()
                .map(|node| (node.server_id, node.site.as_str().into()))
                .collect(),
            next_row: AtomicU64::new(1),
            next_session: AtomicU64::new(1),
            record: Mutex::default(),
            gate: RwLock::default(),
        });
        let direct = nodes.iter().map(|node| (node.address(), Via::Direct));
        let proxied = stack.proxy_addresses().into_iter().map(|address| (address, Via::Proxy));
        let mut clients = JoinSet::new();
        for (address, via) in direct.chain(proxied).chain([(stack.service(), Via::Service)]) {
            let client = Client {
                options: client_options(stack, address),
                via,
                shared: Arc::clone(&shared),
            };
            clients.spawn(client.run());
        }
        let (ordered, service) = (
            ordered::Workload::new(tables.clone()),
            client_options(stack, stack.service()),
        );
        let ordered_clients = [
            ordered.start(&Clients::pooled(service.clone(), POOLED_CLIENTS, POOLED_PER_SECOND)),
            ordered.start(&Clients::per_request(
                service,
                PER_REQUEST_CLIENTS,
                PER_REQUEST_PER_SECOND,
            )),
        ];
        Self {
            ordered,
            tables,
            shared,
            _clients: clients,
            _ordered_clients: ordered_clients,
        }
    }

    /// Waits for the writes in progress, and holds back new ones until the result is dropped.
    pub(super) async fn pause(&self) -> (ordered::Paused, RwLockWriteGuard<'_, ()>) {
        tokio::join!(self.ordered.pause(), self.shared.gate.write())
    }

    /// All commits so far. Those of one session are in order.
    pub(super) fn commits(&self) -> Vec<Commit> {
        self.shared.record().commits.clone()
    }

    pub(super) fn last_service_commit(&self) -> Option<Commit> {
        self.shared.record().last_through_service.clone()
    }

    pub(super) fn has_proxied_commit_since(&self, since: Instant) -> bool {
        self.shared.record().last_through_proxy > Some(since)
    }

    /// Stops expecting rows whose loss was permitted and reported.
    pub(super) fn forget(&self, lost: &[Commit]) {
        let commits = &mut self.shared.record().commits;
        commits.retain(|commit| lost.iter().all(|lost| lost.row != commit.row));
    }
}

impl Shared {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Via {
    Direct,
    Service,
    Proxy,
}

struct Client {
    options: Opts,
    via: Via,
    shared: Arc<Shared>,
}

impl Client {
    async fn run(self) {
        loop {
            self.write_until_error().await;
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// A write that fails or times out promised nothing, so it is neither recorded nor repeated.
    async fn write_until_error(&self) -> Option<()> {
        let mut conn = timeout(STATEMENT_TIMEOUT, Conn::new(self.options.clone()))
            .await
            .ok()?
            .ok()?;
        let identify = conn.query_first(IDENTIFY);
        let mut server: ServerConnection = timeout(STATEMENT_TIMEOUT, identify).await.ok()?.ok()??;
        let new_session = || self.shared.next_session.fetch_add(1, Ordering::Relaxed);
        let mut session = new_session();
        let mut ticks = interval(if self.via == Via::Service {
            SERVICE_WRITE_INTERVAL
        } else {
            DIRECT_WRITE_INTERVAL
        });
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let _running = self.shared.gate.read().await;
            let row = Row {
                id: self.shared.next_row.fetch_add(1, Ordering::Relaxed),
            };
            let insert = format!(
                "INSERT INTO {} (id, payload) VALUES ({}, '{}')",
                row.table(),
                row.id,
                row.payload()
            );
            let sent = Instant::now();
            if self.via == Via::Proxy {
                let current = timeout(PROXIED_STATEMENT_TIMEOUT, insert_and_identify(&mut conn, &insert))
                    .await
                    .ok()??;
                if current != server {
                    (server, session) = (current, new_session());
                }
            } else {
                timeout(STATEMENT_TIMEOUT, conn.query_drop(insert)).await.ok()?.ok()?;
            }
            let (_, site) = self.shared.sites.iter().find(|(id, _)| *id == server.0)?;
            let commit = Commit {
                row,
                site: Arc::clone(site),
                session,
                sent,
                acknowledged: Instant::now(),
            };
            let mut record = self.shared.record();
            match self.via {
                Via::Direct => {}
                Via::Service => record.last_through_service = Some(commit.clone()),
                Via::Proxy => record.last_through_proxy = Some(commit.acknowledged),
            }
            record.commits.push(commit);
        }
    }
}

/// Sends both statements in one command, because the proxy may move the session between two commands.
async fn insert_and_identify(conn: &mut Conn, insert: &str) -> Option<ServerConnection> {
    let mut results = conn.query_iter(format!("{insert}; {IDENTIFY}")).await.ok()?;
    results.for_each(drop).await.ok()?;
    results.collect_and_drop().await.ok()?.pop()
}
