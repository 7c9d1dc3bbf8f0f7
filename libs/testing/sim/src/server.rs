//! One database server: its flags, its transactions, its channel, its sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use bloodraven_group::site_data;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{ApplicationSession, BlockerKind, BlockingSession, ServerExamination};
use bloodraven_types::inspection::{ServerSettings, TableInventory};
use bloodraven_types::observation::{EventStatus, GtidMode, ScheduledEvent};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{ServerUuid, SiteName};

use crate::contents::Contents;
use crate::mysqld::{Mysqld, Variable, Variables};
pub use crate::replica::Replica;
use crate::statement::Refusal;
pub use crate::transaction::Transaction;
use crate::transaction::{Change, CommittedTransaction, PendingCommit};

/// The startup configuration of every server: read-only.
const STARTUP_VARIABLES: Variables = Variables {
    read_only: true,
    super_read_only: true,
    offline_mode: false,
    event_scheduler: true,
};

/// A server's reachability from the controllers and its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    /// The server responds.
    #[default]
    Up,
    /// Nothing is listening: new connections are refused immediately, and existing ones break.
    Refusing,
    /// Requests time out.
    Unresponsive,
}

/// A session of an application.
#[derive(Clone, Debug)]
pub struct Application {
    /// The session's process list entry.
    pub session: ApplicationSession,
    /// Whether the controllers may kill the session.
    pub killable: bool,
    /// Whether it holds table locks that the replication applier waits for, as `mysqldump` does.
    pub blocks_applier: bool,
}

impl Application {
    /// A session of the usual application.
    pub(crate) fn new(id: u64, killable: bool) -> Self {
        let session = ApplicationSession {
            id,
            user: "orders".to_owned(),
            host: "198.51.100.7".to_owned(),
            seconds: 1,
        };
        Self {
            session,
            killable,
            blocks_applier: false,
        }
    }
}

/// A session of a controller, as the server knows it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerSession {
    /// The client is gone.
    pub(crate) orphaned: bool,
    /// The server has not noticed the disconnect, so the session stays until it is killed.
    pub(crate) lingers: bool,
    /// The number of statements in flight or running.
    pub(crate) pending: u32,
}

/// A database server.
#[derive(Clone, Debug)]
pub struct Server {
    /// The server's site.
    pub site: SiteName,
    /// The host and port.
    pub address: (String, u16),
    /// The `server_uuid`.
    pub uuid: ServerUuid,
    /// The sessions, locks and variables.
    pub mysqld: Mysqld,
    /// Whether the server has application tables.
    pub has_tables: bool,
    /// The tables that a test has defined.
    pub tables: TableInventory,
    /// If set, the text that the server reports instead of its real `gtid_executed`.
    pub gtid_set_override: Option<String>,
    /// The replication channels.
    pub channels: Vec<Replica>,
    /// Sessions of applications.
    pub applications: Vec<Application>,
    /// The sessions that would block a fence.
    pub blockers: Vec<BlockingSession>,
    /// The `gtid_mode`.
    pub gtid_mode: GtidMode,
    /// The pre-check results other than blockers, including the source side of semi-sync.
    pub examination: ServerExamination,
    /// The settings reported to the fitness assessment.
    pub settings: ServerSettings,
    /// The replica's side of semi-sync; absent without its plugin.
    pub semi_sync_replica: Option<bool>,
    /// Whether a controller has turned the source side of semi-sync off.
    pub is_semi_sync_turned_off: bool,
    /// The server's reachability.
    pub link: Link,
    /// Whether the process is frozen and responds to neither controllers nor clients.
    pub frozen: bool,
    /// Whether the server's node is lost, so that nothing refuses or closes a connection.
    pub(crate) is_node_lost: bool,
    /// When the server last restarted, if it did during the simulation.
    pub(crate) restarted_at: Option<Duration>,
    /// When the sidecar's session loses the guard lock, unless it is active before then.
    pub(crate) guarded_until: Duration,
    /// The deadline, set by the sidecar, before which the guard does not fence even if the guard lock is free.
    pub(crate) guard_deadline: Duration,
    /// The session of an application's XA transaction.
    pub(crate) xa_session: Option<u64>,
    /// The value of `offline_mode` to restore after the guard's fence.
    pub(crate) offline_before_guard: Option<bool>,
    /// Whether commits waited for acknowledgements before the guard's fence.
    pub(crate) waited_before_guard: bool,
    /// Whether the session that holds the role lock can be killed.
    pub role_lock_holder_killable: bool,
    /// Commits that are waiting for semi-sync acknowledgements.
    pub(crate) waiting: Vec<PendingCommit>,
    /// Commits that wait only for the disk. They succeed without an acknowledgement, even if semi-sync is enabled meanwhile.
    pub(crate) flushing: Vec<PendingCommit>,
    /// How long a commit waits for the disk.
    pub(crate) flush_time: Duration,
    /// How much of the binary log each replica has acknowledged. That still counts after the replica is gone.
    pub(crate) acknowledged_positions: BTreeMap<SiteName, usize>,
    /// The semi-sync clients, and when each was last connected.
    pub(crate) semi_sync_clients: BTreeMap<SiteName, Duration>,
    /// The time that the server needs to receive one transaction.
    pub(crate) receive_interval: Duration,
    /// When it can receive the next one.
    pub(crate) next_receive_at: Duration,
    /// The second in which the server started. No restart takes less than one.
    pub(crate) start_second: u64,
    /// The executed GTID set. Unlike `commits`, it includes transactions from before the simulation.
    pub(crate) executed: GtidSet,
    /// The part of `executed` that is in no binary log, because it came with a clone or a restore.
    pub(crate) purged: GtidSet,
    /// The effect of the transactions in `executed`.
    pub(crate) contents: Contents,
    /// The first applied transaction whose before image did not match.
    pub(crate) first_conflict: Option<Transaction>,
    /// Executed transactions that have no GTID.
    pub(crate) without_gtid: BTreeSet<Transaction>,
    /// The part of `executed` that its binary log shows to change no data.
    pub(crate) without_data: GtidSet,
    pub(crate) commits: Vec<CommittedTransaction>,
    pub(crate) sessions: BTreeMap<u64, ServerSession>,
    pub(crate) role_lock_holder: Option<u64>,
    /// The session that is cloning data onto this server.
    pub(crate) clone_session: Option<u64>,
    next_number: u64,
}

impl Server {
    /// A writable server without sessions, transactions or channels.
    pub fn new(site: SiteName, address: (String, u16), uuid: ServerUuid) -> Self {
        Self {
            site,
            address,
            uuid,
            mysqld: Mysqld::new(Variables::default()),
            has_tables: true,
            tables: TableInventory::default(),
            gtid_set_override: None,
            channels: Vec::new(),
            applications: Vec::new(),
            blockers: Vec::new(),
            gtid_mode: GtidMode::On,
            examination: clean_examination(),
            semi_sync_replica: None,
            is_semi_sync_turned_off: false,
            link: Link::Up,
            frozen: false,
            is_node_lost: false,
            restarted_at: None,
            guarded_until: Duration::ZERO,
            guard_deadline: Duration::ZERO,
            xa_session: None,
            offline_before_guard: None,
            waited_before_guard: false,
            role_lock_holder_killable: true,
            waiting: Vec::new(),
            flushing: Vec::new(),
            flush_time: Duration::ZERO,
            acknowledged_positions: BTreeMap::new(),
            semi_sync_clients: BTreeMap::new(),
            receive_interval: Duration::ZERO,
            next_receive_at: Duration::ZERO,
            start_second: 0,
            executed: GtidSet::new(),
            purged: GtidSet::new(),
            contents: Contents::default(),
            first_conflict: None,
            without_gtid: BTreeSet::new(),
            without_data: GtidSet::new(),
            commits: Vec::new(),
            sessions: BTreeMap::new(),
            role_lock_holder: None,
            clone_session: None,
            next_number: 1,
            settings: ServerSettings::default(),
        }
    }

    /// Sets both flags, as `super_read_only` does.
    pub fn fence(&mut self) {
        self.read_only = true;
        self.super_read_only = true;
    }

    /// Clears both flags.
    pub fn open(&mut self) {
        self.read_only = false;
        self.super_read_only = false;
    }

    /// The executed GTID set.
    pub const fn executed(&self) -> &GtidSet {
        &self.executed
    }

    /// Whether the server has executed the transaction.
    pub fn has_executed(&self, transaction: Transaction) -> bool {
        if !transaction.has_gtid {
            return self.without_gtid.contains(&transaction);
        }
        self.executed
            .contains_gtid(transaction.origin.as_uuid(), None, transaction.number)
    }

    /// Whether applications can write.
    pub const fn accepts_writes(&self) -> bool {
        let variables = &self.mysqld.variables;
        !variables.read_only && !variables.super_read_only && !variables.offline_mode && !self.frozen
    }

    /// Whether a client can write. With a write lease, only applications count, because a fence starts by disconnecting
    /// them.
    pub(crate) fn is_client_writable(&self, leased: bool) -> bool {
        if leased {
            self.accepts_writes()
        } else {
            // The end of a failed clone's session admits nobody whom the clone has kept out.
            let is_shut = self.read_only && self.offline_mode && site_data::has_discarded_data(&self.executed);
            !(self.super_read_only || is_shut)
        }
    }

    /// Whether the server accepts nothing but a clone.
    pub(crate) const fn is_shut_for_clone(&self) -> bool {
        let variables = &self.mysqld.variables;
        self.clone_session.is_some() && variables.read_only && variables.offline_mode
    }

    /// Prepares the server to receive a clone, and marks its current data as abandoned.
    pub(crate) fn close_to_applications(&mut self, session: u64) -> Result<(), Refusal> {
        if self.clone_session.is_some_and(|other| other != session) {
            return Err((0, "another session replaces the server's data"));
        }
        self.clone_session = Some(session);
        self.channels.iter_mut().for_each(Replica::stop);
        self.read_only = true;
        self.block_applications();
        self.super_read_only = false;
        Ok(())
    }

    /// Commits the GTID that marks the data as discarded.
    pub(crate) fn give_up_data(&mut self, at: Duration) {
        let given_up = Transaction {
            origin: GIVEN_UP,
            number: 1,
            has_gtid: true,
            change: Change::Nothing,
        };
        self.apply(given_up, at);
        self.mysqld.roll_back_prepared();
    }

    /// Copies the donor's data and channels, then restarts. The server keeps its own UUID.
    pub(crate) fn become_clone_of(&mut self, donor: &Self, at: Duration) {
        self.executed = donor.executed.clone();
        // A clone has no binary logs, so it cannot send a replica any transaction that it was given.
        self.purged = donor.executed.clone();
        self.examination.gtid_purged = self.purged.to_string();
        self.contents = donor.contents;
        self.without_gtid.clone_from(&donor.without_gtid);
        self.commits.clone_from(&donor.commits);
        self.channels.clone_from(&donor.channels);
        self.tables.clone_from(&donor.tables);
        let own = self.executed.only_from(self.uuid.as_uuid()).count();
        self.next_number = u64::try_from(own).unwrap_or(u64::MAX).saturating_add(1);
        self.restart(at);
    }

    /// The reachability that a connecting client observes.
    pub const fn reachability(&self) -> Link {
        if self.frozen { Link::Unresponsive } else { self.link }
    }

    /// Sets `offline_mode=ON` and releases the commits that wait for acknowledgements.
    pub(crate) fn block_applications(&mut self) {
        self.go_offline();
        self.release_waiting_commits();
    }

    /// Sets `offline_mode=ON`, which kills non-administrator sessions and releases their locks. Commits that wait for
    /// acknowledgements keep waiting.
    pub(crate) fn go_offline(&mut self) {
        self.mysqld.set_immediately(Variable::OfflineMode, true);
        self.applications.clear();
        let mysqld = &self.mysqld;
        self.blockers.retain(|one| mysqld.is_connected(one.id));
    }

    /// The transactions received but not yet applied.
    pub(crate) fn unapplied_transactions(&self) -> impl Iterator<Item = Transaction> {
        let relayed = self.channels.iter().flat_map(|channel| &channel.relay);
        relayed
            .map(|one| one.transaction)
            .filter(|one| !self.has_executed(*one))
    }

    /// Commits a local insert, ignoring the read-only flags.
    pub fn commit(&mut self, at: Duration) -> Transaction {
        self.commit_change(at, |_, _| Change::Insert)
    }

    /// Commits a local transaction, whose change is computed from the current contents.
    pub(crate) fn commit_change(&mut self, at: Duration, change: fn(Contents, Transaction) -> Change) -> Transaction {
        let has_gtid = matches!(self.gtid_mode, GtidMode::On | GtidMode::OnPermissive);
        let mut transaction = Transaction {
            origin: self.uuid,
            number: if has_gtid {
                self.next_number
            } else {
                self.without_gtid.len() as u64 + 1
            },
            has_gtid,
            change: Change::Nothing,
        };
        transaction.change = change(self.contents, transaction);
        self.apply(transaction, at);
        transaction
    }

    /// Applies a replicated or local transaction.
    pub fn apply(&mut self, transaction: Transaction, at: Duration) {
        let number = transaction.number;
        if !transaction.has_gtid {
            self.without_gtid.insert(transaction);
            self.commits.push(CommittedTransaction { transaction, at });
            return;
        }
        if !self.has_executed(transaction) && !self.contents.apply(transaction) {
            self.first_conflict.get_or_insert(transaction);
        }
        // Transaction numbers start at 1, so the interval is valid.
        if self
            .executed
            .insert_interval(transaction.origin.as_uuid(), None, number, number)
            .is_ok()
        {
            self.commits.push(CommittedTransaction { transaction, at });
        }
        if transaction.origin == self.uuid {
            self.next_number = self.next_number.max(number + 1);
        }
    }

    /// Adds transactions from before the simulation started.
    pub fn preload(&mut self, origin: ServerUuid, up_to: u64) {
        // Callers never pass an `up_to` below 1, so the interval is valid.
        let _ = self.executed.insert_interval(origin.as_uuid(), None, 1, up_to);
        if origin == self.uuid {
            self.next_number = self.next_number.max(up_to + 1);
        }
    }

    /// Replaces the server with another at the same address, such as a clone or a restored backup. Its sessions are
    /// lost.
    pub fn replace(&mut self, uuid: ServerUuid) {
        self.uuid = uuid;
        self.next_number = 1;
        self.disconnect();
    }

    /// Restarts the server: read-only, with its channels started and no sessions.
    pub fn restart(&mut self, at: Duration) {
        self.restarted_at = Some(at);
        self.start_second = self.start_second.max(at.as_secs()) + 1;
        self.frozen = false;
        self.disconnect();
        self.mysqld.restart(STARTUP_VARIABLES);
        self.offline_before_guard = None;
        // Runtime settings are lost, so both sides of semi-sync are off.
        self.reset_semi_sync();
        for channel in &mut self.channels {
            channel.io_started = true;
            channel.sql_started = true;
            channel.acknowledges = false;
            if channel.connects_once {
                channel.io_error = Some(crate::replica::NO_ACCOUNT.to_owned());
            }
            channel.up_at = at;
            channel.lose_relay_log();
        }
    }

    /// Kills every controller session.
    pub fn disconnect(&mut self) {
        for id in std::mem::take(&mut self.sessions).into_keys() {
            self.mysqld.kill_session(id);
        }
        self.role_lock_holder = None;
        self.clone_session = None;
        self.guarded_until = Duration::ZERO;
        self.guard_deadline = Duration::ZERO;
    }

    /// Kills one session and releases its locks.
    pub(crate) fn kill_session(&mut self, id: u64) {
        self.sessions.remove(&id);
        self.mysqld.kill_session(id);
        if self.role_lock_holder == Some(id) {
            self.role_lock_holder = None;
        }
        if self.clone_session == Some(id) {
            self.clone_session = None;
        }
    }

    /// Whether the server has received the transaction.
    pub(crate) fn has_received(&self, transaction: Transaction) -> bool {
        let (origin, number) = (transaction.origin.as_uuid(), transaction.number);
        let mut channels = self.channels.iter();
        self.has_executed(transaction) || channels.any(|channel| channel.received.contains_gtid(origin, None, number))
    }

    pub(crate) fn enable_event(&mut self, event: &ScheduledEvent) {
        let events = self.examination.events.iter_mut();
        for own in events.filter(|own| own.full_name() == event.full_name()) {
            own.status = EventStatus::Enabled;
        }
    }

    /// Kills any client's session.
    pub(crate) fn kill(&mut self, id: u64) -> Result<(), Refusal> {
        if self
            .applications
            .iter()
            .any(|one| one.session.id == id && !one.killable)
        {
            return Err((1095, "the session belongs to an account with more privileges"));
        }
        self.kill_application(id);
        self.kill_session(id);
        Ok(())
    }

    /// Kills an application's session. A commit that waits for an acknowledgement keeps waiting.
    pub(crate) fn kill_application(&mut self, id: u64) {
        self.applications.retain(|one| one.session.id != id);
        self.blockers
            .retain(|one| one.id != id || one.kind == BlockerKind::SemiSyncAck);
        self.mysqld.kill_session(id);
    }
}

/// Exposes the effective variables as fields, such as `server.super_read_only`. A query may read different values.
impl Deref for Server {
    type Target = Variables;

    fn deref(&self) -> &Variables {
        &self.mysqld.variables
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Variables {
        &mut self.mysqld.variables
    }
}

/// Pre-check results without any problems.
fn clean_examination() -> ServerExamination {
    ServerExamination {
        blockers: Vec::new(),
        sees_locks: true,
        transactions: Vec::new(),
        prepared: Some(Vec::new()),
        semi_sync: None,
        gtid_purged: String::new(),
        log_bin: true,
        log_replica_updates: true,
        event_scheduler: true,
        events: Vec::new(),
        grants: vec!["GRANT ALL PRIVILEGES ON *.* TO `bloodraven`@`%`".to_owned()],
        uptime_seconds: 86_400,
    }
}
