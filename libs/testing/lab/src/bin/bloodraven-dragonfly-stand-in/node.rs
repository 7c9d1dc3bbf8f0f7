//! The server's state: its data, its role, its replicas and its clients.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::ErrorKind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::Mutex as AsyncMutex;
use tokio_util::sync::CancellationToken;

use crate::clients::Client;
use crate::master::Replica;
use crate::replica::Link;
use crate::resp::Parts;
use crate::settings::Settings;
use crate::store::{Change, DATABASES, Store, now};

/// The offset at which a journal starts.
pub(crate) const FIRST_OFFSET: u64 = 1;

/// The server.
pub(crate) struct Node {
    /// Fixed for the life of the process: a server that becomes a master again reports the same ID as before.
    pub(crate) replication_id: String,
    pub(crate) started: Instant,
    /// Held during a takeover or a role change. `INFO`, `ROLE` and `CLIENT LIST` wait for it, as on the real server.
    pub(crate) role_change: AsyncMutex<()>,
    /// Makes the process exit with status 0, without a snapshot.
    pub(crate) exit: CancellationToken,
    settings: Mutex<Settings>,
    state: Mutex<State>,
    client_ids: AtomicU64,
}

/// The server's mutable state.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) store: Store,
    /// The link to the master; a master has none.
    pub(crate) link: Option<Link>,
    /// The journal's offset. The journal starts, and writes are counted, only once a replica attaches or this server is
    /// promoted.
    pub(crate) journal: Option<u64>,
    /// Locked for the replica that takes over: only `PING` and administrative commands are served.
    pub(crate) taken_over: bool,
    /// The end of `CLIENT PAUSE`.
    pub(crate) paused_until: Option<Instant>,
    /// Whether `BGSAVE` is in progress.
    pub(crate) is_saving: bool,
    /// In seconds since the epoch, or 0.
    pub(crate) last_success_save: i64,
    pub(crate) last_failed_save: i64,
    /// By session number.
    pub(crate) replicas: BTreeMap<u64, Replica>,
    pub(crate) last_session: u64,
    pub(crate) clients: BTreeMap<u64, Arc<Client>>,
}

impl Node {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            replication_id: random_id(),
            started: Instant::now(),
            role_change: AsyncMutex::new(()),
            exit: CancellationToken::new(),
            settings: Mutex::new(settings),
            state: Mutex::default(),
            client_ids: AtomicU64::new(1),
        }
    }

    pub(crate) fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn next_client_id(&self) -> u64 {
        self.client_ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Loads the snapshot, however old it is (danger C).
    pub(crate) fn load_snapshot(&self) -> std::io::Result<()> {
        let Some(path) = self.settings().snapshot_path() else {
            return Ok(());
        };
        let records: Vec<Parts> = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        println!("loaded {} keys from {}", records.len(), path.display());
        let mut state = self.state();
        for change in records.iter().filter_map(|record| Change::decode(record)) {
            state.store.apply(change);
        }
        Ok(())
    }

    /// Replaces the snapshot atomically, so that a kill during the write leaves the previous one.
    pub(crate) fn save_snapshot(&self) -> std::io::Result<()> {
        let path = self.settings().snapshot_path();
        let path = path.ok_or_else(|| std::io::Error::other("filename is not specified"))?;
        let temporary = path.with_added_extension("tmp");
        std::fs::write(&temporary, serde_json::to_vec(&self.state().store.dump())?)?;
        std::fs::rename(temporary, path)
    }

    /// A clean shutdown saves the current data, even on a replica that has never synchronised.
    pub(crate) fn save_at_exit(&self) -> std::io::Result<()> {
        if self.settings().snapshot_path().is_none() {
            return Ok(());
        }
        self.save_snapshot()
    }
}

impl State {
    /// Applies a change and records it in the journal.
    pub(crate) fn write(&mut self, change: Change) {
        if let Some(offset) = &mut self.journal {
            *offset += 1;
            for replica in self.replicas.values() {
                replica.send(change.encode());
            }
        }
        self.store.apply(change);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }

    pub(crate) fn delete_expired_keys(&mut self) {
        if self.link.is_some() || self.taken_over || self.is_paused() {
            return;
        }
        let now = now();
        for db in 0..DATABASES {
            let expired = self.store.entries(db).filter(|(_, entry)| entry.is_expired(now));
            let expired: Vec<_> = expired.map(|(key, _)| vec![key.clone()]).collect();
            for keys in expired {
                self.write(Change::Delete { db, keys });
            }
        }
    }

    /// Continues the master's offsets in this replica's own journal.
    pub(crate) fn start_journal_at_link_offset(&mut self) {
        if let Some(link) = &self.link {
            self.journal = Some(link.offset.unwrap_or(FIRST_OFFSET));
        }
    }

    /// Makes a replica a master with the data that it has, even in the middle of a full synchronisation.
    pub(crate) fn promote(&mut self) {
        self.start_journal_at_link_offset();
        self.link = None;
    }
}

/// Forty random hexadecimal digits, seeded like the standard library's hash maps.
fn random_id() -> String {
    let random = || RandomState::new().build_hasher().finish();
    format!("{:016x}{:016x}{:08x}", random(), random(), std::process::id())
}
