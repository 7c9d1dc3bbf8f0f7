//! A cache of API reads that never blocks. However many tabs show a group, each read happens once per interval, and
//! none happens while no tab does.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_types::GroupKey;

use crate::cluster::api::ApiServer;
use crate::cluster::failure::explain_api_error;

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A value that no tab has asked for in this time is dropped, so that a returning tab is not shown an old one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// One kind of value for each group that is being shown.
pub(super) struct Lookups<T>(Arc<Mutex<BTreeMap<GroupKey, Entry<T>>>>);

struct Entry<T> {
    asked_at: Instant,
    /// `None` while a read is in progress.
    read_at: Option<Instant>,
    result: Option<Result<Reading<T>, String>>,
}

#[derive(Clone)]
pub(super) struct Reading<T> {
    pub(super) value: T,
    /// When this value was first read.
    pub(super) since: Instant,
    /// Whether the read before that returned another value.
    pub(super) has_changed: bool,
}

impl<T> Default for Lookups<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + PartialEq + Send + 'static> Lookups<T> {
    /// Returns the latest result, or `None` before the first. Starts `read` if that result is older than `interval`.
    pub(super) fn get<F: Future<Output = anyhow::Result<T>> + Send + 'static>(
        &self,
        server: &ApiServer,
        key: &GroupKey,
        interval: Duration,
        read: impl FnOnce(ApiServer) -> F,
    ) -> Option<Result<Reading<T>, String>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, entry| entry.read_at.is_none() || entry.asked_at.elapsed() < IDLE_TIMEOUT);
        let is_new = !entries.contains_key(key);
        let entry = entries.entry(key.clone()).or_insert(Entry {
            asked_at: Instant::now(),
            read_at: None,
            result: None,
        });
        entry.asked_at = Instant::now();
        if is_new || entry.read_at.take_if(|time| time.elapsed() >= interval).is_some() {
            let (entries, key, address) = (Arc::clone(&self.0), key.clone(), server.address().to_owned());
            let read = read(server.in_namespace(&key.namespace));
            tokio::spawn(async move {
                let result = match tokio::time::timeout(READ_TIMEOUT, read).await {
                    Ok(result) => result.map_err(|error| format!("{:#}", explain_api_error(error, &address))),
                    Err(_) => Err(format!("the API server did not respond within {READ_TIMEOUT:?}")),
                };
                if let Some(entry) = entries.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&key) {
                    entry.record(result);
                }
            });
        }
        entry.result.clone()
    }
}

impl<T: PartialEq> Entry<T> {
    fn record(&mut self, result: Result<T, String>) {
        let before = self.result.take().and_then(Result::ok);
        self.read_at = Some(Instant::now());
        self.result = Some(result.map(|value| match before {
            Some(before) if before.value == value => before,
            before => Reading {
                value,
                since: Instant::now(),
                has_changed: before.is_some(),
            },
        }));
    }
}
