//! A client that writes to one server continuously and records the time of each acknowledgement.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bloodraven_stack::Stack;
use bloodraven_stack::lab::MysqlAccount;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tokio::task::JoinHandle;

use crate::support::eventually;

/// Interval between writes, and therefore the resolution of the measured end of writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Writes until it is dropped, ignoring errors.
pub(crate) struct Writer {
    acknowledged: Arc<Mutex<Vec<Instant>>>,
    task: JoinHandle<()>,
}

impl Writer {
    /// Creates the table and starts writing.
    pub(crate) async fn start(stack: &Stack, site: &str) -> Self {
        let options = stack.lab().mysql_opts(site, MysqlAccount::App).unwrap();
        let mut first = Conn::new(options.clone()).await.unwrap();
        first
            .query_drop("CREATE TABLE IF NOT EXISTS written (id BIGINT AUTO_INCREMENT PRIMARY KEY)")
            .await
            .unwrap();
        let acknowledged: Arc<Mutex<Vec<Instant>>> = Arc::default();
        let noted = Arc::clone(&acknowledged);
        let task = tokio::spawn(async move {
            let mut connection = Some(first);
            loop {
                let open = match connection.take() {
                    Some(open) => Ok(open),
                    None => Conn::new(options.clone()).await,
                };
                if let Ok(mut open) = open
                    && open.query_drop("INSERT INTO written () VALUES ()").await.is_ok()
                {
                    noted.lock().unwrap().push(Instant::now());
                    connection = Some(open);
                }
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
        });
        let writer = Self { acknowledged, task };
        writer.wait_for_write(Duration::from_secs(5)).await;
        writer
    }

    /// When the last write was acknowledged.
    pub(crate) fn last_acknowledged_at(&self) -> Instant {
        *self.acknowledged.lock().unwrap().last().unwrap()
    }

    /// The longest time between two acknowledgements since `since`, until now.
    pub(crate) fn longest_gap(&self, since: Instant) -> Duration {
        let acknowledged = self.acknowledged.lock().unwrap();
        let times: Vec<Instant> = acknowledged.iter().copied().filter(|at| *at >= since).collect();
        let ends = std::iter::once(since).chain(times.iter().copied());
        ends.zip(times.iter().copied().chain([Instant::now()]))
            .map(|(from, to)| to.saturating_duration_since(from))
            .max()
            .unwrap_or_default()
    }

    /// Waits until no write has been acknowledged for 1.5 s, and returns the time of the last acknowledgement.
    pub(crate) async fn wait_until_writes_stop(&self, limit: Duration) -> Instant {
        let began = Instant::now();
        while self.last_acknowledged_at().elapsed() < Duration::from_millis(1_500) {
            assert!(began.elapsed() < limit, "writes are acknowledged after {limit:?}");
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
        self.last_acknowledged_at()
    }

    /// Waits until a write is acknowledged.
    pub(crate) async fn wait_for_write(&self, limit: Duration) {
        let began = Instant::now();
        let is_newer = async || {
            Ok(self
                .acknowledged
                .lock()
                .unwrap()
                .last()
                .filter(|last| **last > began)
                .map(drop))
        };
        eventually("a write", limit, is_newer).await.unwrap();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
