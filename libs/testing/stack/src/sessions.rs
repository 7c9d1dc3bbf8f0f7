//! A test application that stores sessions in the stack's caches.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_lab::{ProcessName, ProcessState, TimedOut, Wait};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, RedisError, cmd, pipe};
use tokio::task::JoinHandle;

use crate::error::StackError;
use crate::stack::Stack;

/// Time allowed for the last sessions to reach a replica.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between session writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// Delay after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Time allowed for a response. A takeover blocks writes for its whole duration.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of keys per `MGET`.
const BATCH: usize = 500;

/// The number of databases that sessions are spread over.
const DATABASES: u64 = 4;
/// Interval between the supervisor's checks for caches that have exited.
const SUPERVISOR_INTERVAL: Duration = Duration::from_millis(50);

/// The number of the next writer's first session. Writers must not share keys, because that would hide a loss.
static FIRST_SESSION: AtomicU64 = AtomicU64::new(0);

/// A test application that writes session keys sequentially through the cache Service.
#[derive(Debug)]
pub struct SessionWriter {
    task: JoinHandle<()>,
    seen: Arc<Mutex<WriteLog>>,
}

#[derive(Debug, Default)]
struct WriteLog {
    acknowledged: BTreeSet<u64>,
    failing_since: Option<Instant>,
    failing: Duration,
}

/// The outcome of the session writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionReport {
    /// The number of acknowledged sessions.
    pub acknowledged: u64,
    /// The number of acknowledged sessions that the primary cache has at the end.
    pub kept: u64,
    /// The total time during which the client's writes failed.
    pub client_errors: Duration,
}

impl Stack {
    /// Starts an application that keeps its sessions in the cache.
    ///
    /// # Errors
    /// When the group has no cache.
    pub fn start_sessions(&self) -> Result<SessionWriter, StackError> {
        let service = self.cache_service().ok_or_else(|| no_cache("there is no Service"))?;
        let password = self.lab().credentials().valkey.password.clone();
        let seen = Arc::new(Mutex::new(WriteLog::default()));
        let task = tokio::spawn(write(service, password, Arc::clone(&seen)));
        Ok(SessionWriter { task, seen })
    }

    /// Runs `work` while restarting any cache that exits, as a container runtime would. Dragonfly exits after each
    /// takeover.
    ///
    /// # Errors
    /// When a cache cannot be started.
    pub async fn with_cache_supervisor<T>(&self, work: impl Future<Output = T>) -> Result<T, StackError> {
        let supervise = async {
            loop {
                for node in self.lab().valkey_nodes() {
                    let cache = ProcessName::valkey(&node.site);
                    if self.lab().process_state(&cache)? == ProcessState::Stopped {
                        self.lab().start(&cache).await?;
                    }
                }
                tokio::time::sleep(SUPERVISOR_INTERVAL).await;
            }
        };
        tokio::select! {
            done = Box::pin(work) => Ok(done),
            failed = Box::pin(supervise) => failed,
        }
    }

    /// Sends a command to a site's cache server.
    ///
    /// # Errors
    /// If the site has no cache server or the command fails.
    pub async fn query_cache<T: redis::FromRedisValue>(&self, site: &str, words: &[&str]) -> Result<T, StackError> {
        self.query_cache_database(site, 0, words).await
    }

    async fn query_cache_database<T: redis::FromRedisValue>(
        &self,
        site: &str,
        database: u64,
        words: &[&str],
    ) -> Result<T, StackError> {
        let mut nodes = self.lab().valkey_nodes().iter();
        let node = nodes
            .find(|node| node.site == site)
            .ok_or_else(|| no_cache("no such site"))?;
        let password = &self.lab().credentials().valkey.password;
        let asked = async {
            let mut connection = connect(node.address(), password).await?;
            if database > 0 {
                cmd("SELECT").arg(database).exec_async(&mut connection).await?;
            }
            let mut words = words.iter();
            let mut command = cmd(words.next().unwrap_or(&"PING"));
            words.for_each(|word| {
                command.arg(word);
            });
            command.query_async(&mut connection).await
        };
        asked.await.map_err(|error: RedisError| no_cache(&error.to_string()))
    }
}

/// Counts how many of these sessions a site's cache has.
async fn count_stored(stack: &Stack, site: &str, numbers: &[u64]) -> Result<u64, StackError> {
    let mut kept = 0;
    for database in 0..DATABASES {
        let numbers: Vec<u64> = numbers
            .iter()
            .copied()
            .filter(|number| number % DATABASES == database)
            .collect();
        for batch in numbers.chunks(BATCH) {
            let keys: Vec<String> = batch.iter().map(|number| key(*number)).collect();
            let words: Vec<&str> = std::iter::once("MGET").chain(keys.iter().map(String::as_str)).collect();
            let found: Vec<Option<String>> = stack.query_cache_database(site, database, &words).await?;
            let sound = |(found, number): &(Option<String>, &u64)| *found == Some(number.to_string());
            kept += found.into_iter().zip(batch).filter(sound).count() as u64;
        }
    }
    Ok(kept)
}

impl SessionWriter {
    /// The number of sessions acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.lock().acknowledged.len() as u64
    }

    /// Stops writing and counts the acknowledged sessions that the cache of `site` has. Can be called again to recount.
    ///
    /// # Errors
    /// If the cache does not respond.
    pub async fn stop(&self, stack: &Stack, site: &str) -> Result<SessionReport, StackError> {
        self.task.abort();
        let (numbers, client_errors) = {
            let seen = self.lock();
            let still = seen.failing_since.map_or(Duration::ZERO, |since| since.elapsed());
            let numbers: Vec<u64> = seen.acknowledged.iter().copied().collect();
            (numbers, seen.failing + still)
        };
        let wait = Wait::new("the sessions to replicate", REPLICATION_TIMEOUT).every(WRITE_INTERVAL);
        let mut kept = count_stored(stack, site, &numbers).await?;
        while kept < numbers.len() as u64 && wait.retry().await.is_ok() {
            kept = count_stored(stack, site, &numbers).await?;
        }
        Ok(SessionReport {
            acknowledged: numbers.len() as u64,
            kept,
            client_errors,
        })
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, WriteLog> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SessionWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl SessionReport {
    /// The number of acknowledged sessions that were lost.
    #[must_use]
    pub const fn lost(&self) -> u64 {
        self.acknowledged - self.kept
    }
}

fn key(number: u64) -> String {
    format!("session:{number}")
}

async fn write(service: SocketAddr, password: String, seen: Arc<Mutex<WriteLog>>) {
    let mut connection: Option<MultiplexedConnection> = None;
    for number in FIRST_SESSION.fetch_add(1 << 32, Ordering::Relaxed)..u64::MAX {
        loop {
            let written = write_one(&mut connection, service, &password, number).await;
            if record_write(&seen, number, written.is_ok()) {
                break;
            }
            connection = None;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

/// Records the outcome of a write and returns whether it was acknowledged.
fn record_write(seen: &Mutex<WriteLog>, number: u64, acknowledged: bool) -> bool {
    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    if acknowledged {
        seen.acknowledged.insert(number);
        if let Some(since) = seen.failing_since.take() {
            seen.failing += since.elapsed();
        }
    } else {
        seen.failing_since.get_or_insert_with(Instant::now);
    }
    acknowledged
}

async fn write_one(
    connection: &mut Option<MultiplexedConnection>,
    service: SocketAddr,
    password: &str,
    number: u64,
) -> Result<(), RedisError> {
    let open = match connection {
        Some(open) => open,
        None => connection.insert(connect(service, password).await?),
    };
    let mut commands = pipe();
    commands
        .cmd("SELECT")
        .arg(number % DATABASES)
        .cmd("SET")
        .arg(key(number))
        .arg(number);
    commands.exec_async(open).await
}

async fn connect(address: SocketAddr, password: &str) -> Result<MultiplexedConnection, RedisError> {
    let client = Client::open(format!("redis://:{password}@{address}/"))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(Duration::from_secs(2)))
        .set_response_timeout(Some(RESPONSE_TIMEOUT));
    client.get_multiplexed_async_connection_with_config(&config).await
}

fn no_cache(detail: &str) -> StackError {
    StackError::from(TimedOut {
        what: "a response from the cache".to_owned(),
        waited: Duration::ZERO,
        last: Some(detail.to_owned()),
    })
}
