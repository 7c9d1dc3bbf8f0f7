//! One database server: its flags, its transactions, its channel, its sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{ApplicationSession, BlockerKind, BlockingSession, ServerExamination, ServerObservation};
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::observation::{EventStatus, GtidMode, ScheduledEvent};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{ServerUuid, SiteName};

use crate::mysqld::{Mysqld, Variable, Variables};
use crate::statement::Refusal;
use crate::transaction::Committed;

pub use crate::replica::Replica;
pub use crate::transaction::Transaction;

/// How every server is configured: it boots read-only.
const AS_CONFIGURED: Variables = Variables {
    read_only: true,
    super_read_only: true,
    offline_mode: false,
    event_scheduler: true,
};

/// How a server is reached by the controllers and by its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    /// It answers.
    #[default]
    Up,
    /// No server listens: a new session is refused at once, an old one is broken.
    Refusing,
    /// Nothing comes back.
    Silent,
}

/// A session of an application.
#[derive(Clone, Debug)]
pub struct Application {
    /// What the server lists.
    pub session: ApplicationSession,
    /// Whether the controllers may end it.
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
    /// The server does not notice that: the session stays until it is killed.
    pub(crate) lingers: bool,
    /// Statements that are on their way or running.
    pub(crate) pending: u32,
}

/// A database server.
#[derive(Clone, Debug)]
pub struct Server {
    /// The site that it stands at.
    pub site: SiteName,
    /// Its address, host and port.
    pub address: (String, u16),
    /// Which server it is.
    pub uuid: ServerUuid,
    /// Its sessions with their locks, and its variables.
    pub mysqld: Mysqld,
    /// Whether applications have tables there.
    pub has_tables: bool,
    /// What stands for the set in its answers, in place of the truth.
    pub told_set: Option<String>,
    /// Its channels.
    pub channels: Vec<Replica>,
    /// Sessions of applications.
    pub applications: Vec<Application>,
    /// What a fence would wait for.
    pub blockers: Vec<BlockingSession>,
    /// Whether its transactions have GTIDs.
    pub gtid_mode: GtidMode,
    /// What the pre-checks find beside its blockers; the source's side of semi-sync is in it.
    pub examination: ServerExamination,
    /// The settings that it reports to the fitness assessment.
    pub settings: ServerSettings,
    /// The replica's side of semi-sync; absent without its plugin.
    pub semi_sync_replica: Option<bool>,
    /// How it is reached.
    pub link: Link,
    /// Whether its process stands still: it answers no program and no client.
    pub frozen: bool,
    /// When it was started last, if it was since the world began.
    pub(crate) restarted_at: Option<Duration>,
    /// Until when a sidecar's session holds the guard's lock, unless it is heard of before.
    pub(crate) guarded_until: Duration,
    /// Until when the guard leaves it alone without that, as a sidecar has told it.
    pub(crate) told_until: Duration,
    /// The session of an application's XA transaction.
    pub(crate) xa_session: Option<u64>,
    /// `offline_mode` as the guard found it, while it fences.
    pub(crate) offline_before_guard: Option<bool>,
    /// Whether the session that holds the authority lock can be ended.
    pub authority_can_be_ended: bool,
    /// Commits whose clients wait for other sites to have received them.
    pub(crate) waiting: Vec<Committed>,
    /// A transaction that was committed before the world began has no place in the list of commits.
    pub(crate) executed: GtidSet,
    /// What it has executed that stands in no set.
    pub(crate) without_gtid: BTreeSet<Transaction>,
    /// The part of `executed` that its binary log shows to change no data.
    pub(crate) without_data: GtidSet,
    pub(crate) commits: Vec<Committed>,
    pub(crate) sessions: BTreeMap<u64, ServerSession>,
    pub(crate) authority: Option<u64>,
    /// The session that replaces the server's data.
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
            told_set: None,
            channels: Vec::new(),
            applications: Vec::new(),
            blockers: Vec::new(),
            gtid_mode: GtidMode::On,
            examination: in_order(),
            semi_sync_replica: None,
            link: Link::Up,
            frozen: false,
            restarted_at: None,
            guarded_until: Duration::ZERO,
            told_until: Duration::ZERO,
            xa_session: None,
            offline_before_guard: None,
            authority_can_be_ended: true,
            waiting: Vec::new(),
            executed: GtidSet::new(),
            without_gtid: BTreeSet::new(),
            without_data: GtidSet::new(),
            commits: Vec::new(),
            sessions: BTreeMap::new(),
            authority: None,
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

    /// What it has executed.
    pub const fn executed(&self) -> &GtidSet {
        &self.executed
    }

    /// Whether it has executed the transaction.
    pub fn has(&self, transaction: Transaction) -> bool {
        if !transaction.has_gtid {
            return self.without_gtid.contains(&transaction);
        }
        self.executed
            .contains_gtid(transaction.origin.as_uuid(), None, transaction.number)
    }

    /// Whether applications can write.
    pub const fn serves_writes(&self) -> bool {
        let variables = &self.mysqld.variables;
        !variables.read_only && !variables.super_read_only && !variables.offline_mode && !self.frozen
    }

    /// Whether a client can write. Where there is a write lease only what applications can do counts: a fence begins with
    /// shutting them out.
    pub(crate) const fn may_be_written(&self, leased: bool) -> bool {
        if leased {
            self.serves_writes()
        } else {
            !self.mysqld.variables.super_read_only && !self.is_shut_for_clone()
        }
    }

    /// Whether it takes nothing but the copy of another server's data.
    pub(crate) const fn is_shut_for_clone(&self) -> bool {
        let variables = &self.mysqld.variables;
        self.clone_session.is_some() && variables.read_only && variables.offline_mode
    }

    /// Makes it ready to be given another server's data: what it holds counts for nothing from here on.
    pub(crate) fn shut_for_clone(&mut self, session: u64, at: Duration) -> Result<(), Refusal> {
        if self.clone_session.is_some_and(|other| other != session) {
            return Err((0, "another session replaces the server's data"));
        }
        self.clone_session = Some(session);
        self.channels.iter_mut().for_each(Replica::stop);
        self.read_only = true;
        self.shut_out();
        self.super_read_only = false;
        let given_up = Transaction {
            origin: GIVEN_UP,
            number: 1,
            has_gtid: true,
        };
        self.apply(given_up, at);
        self.mysqld.roll_back_prepared();
        Ok(())
    }

    /// Holds what the donor holds, its channels included, and boots with it. It stays the server that it is.
    pub(crate) fn become_copy_of(&mut self, donor: &Self, at: Duration) {
        self.executed = donor.executed.clone();
        self.without_gtid.clone_from(&donor.without_gtid);
        self.commits.clone_from(&donor.commits);
        self.channels.clone_from(&donor.channels);
        let own = self.executed.only_from(self.uuid.as_uuid()).count();
        self.next_number = u64::try_from(own).unwrap_or(u64::MAX).saturating_add(1);
        self.restart(at);
    }

    /// What a client that connects finds.
    pub const fn answers(&self) -> Link {
        if self.frozen { Link::Silent } else { self.link }
    }

    /// `offline_mode=ON`, and commits wait for acknowledgements no more.
    pub(crate) fn shut_out(&mut self) {
        self.go_offline();
        self.let_go();
    }

    /// `offline_mode=ON`: sessions that are no administrator's end, with what they held. Commits that wait for acknowledgements wait on.
    pub(crate) fn go_offline(&mut self) {
        self.mysqld.set_at_once(Variable::OfflineMode, true);
        self.applications.clear();
        let mysqld = &self.mysqld;
        self.blockers.retain(|one| mysqld.is_connected(one.id));
    }

    /// What it has received and not applied yet.
    pub(crate) fn unapplied(&self) -> impl Iterator<Item = Transaction> {
        let relayed = self.channels.iter().flat_map(|channel| &channel.relay);
        relayed.map(|one| one.transaction).filter(|one| !self.has(*one))
    }

    /// Commits a transaction of its own, whatever its flags say.
    pub fn commit(&mut self, at: Duration) -> Transaction {
        let has_gtid = matches!(self.gtid_mode, GtidMode::On | GtidMode::OnPermissive);
        let transaction = Transaction {
            origin: self.uuid,
            number: if has_gtid {
                self.next_number
            } else {
                self.without_gtid.len() as u64 + 1
            },
            has_gtid,
        };
        self.apply(transaction, at);
        transaction
    }

    /// Applies a transaction of another server, or one of its own.
    pub fn apply(&mut self, transaction: Transaction, at: Duration) {
        let number = transaction.number;
        if !transaction.has_gtid {
            self.without_gtid.insert(transaction);
            self.commits.push(Committed { transaction, at });
            return;
        }
        // A number below one is no transaction; there is none in any world.
        if self
            .executed
            .insert_interval(transaction.origin.as_uuid(), None, number, number)
            .is_ok()
        {
            self.commits.push(Committed { transaction, at });
        }
        if transaction.origin == self.uuid {
            self.next_number = self.next_number.max(number + 1);
        }
    }

    /// Gives it transactions from before the world began.
    pub fn preload(&mut self, origin: ServerUuid, up_to: u64) {
        // No interval below one is asked for.
        let _ = self.executed.insert_interval(origin.as_uuid(), None, 1, up_to);
        if origin == self.uuid {
            self.next_number = self.next_number.max(up_to + 1);
        }
    }

    /// Makes it another server at the same address: a clone, or a restored backup. Its sessions are gone.
    pub fn replace(&mut self, uuid: ServerUuid) {
        self.uuid = uuid;
        self.next_number = 1;
        self.disconnect();
    }

    /// Starts it again as it boots: read-only, with its channels started and without sessions.
    pub fn restart(&mut self, at: Duration) {
        self.restarted_at = Some(at);
        self.frozen = false;
        self.disconnect();
        self.mysqld.restart(AS_CONFIGURED);
        self.offline_before_guard = None;
        // What was set at run time is gone, and both sides are off.
        self.let_go();
        self.semi_sync_replica = self.semi_sync_replica.map(|_| false);
        for channel in &mut self.channels {
            channel.io_started = true;
            channel.sql_started = true;
            channel.acknowledges = false;
            channel.up_at = at;
            channel.lose_relay_log();
        }
    }

    /// Ends every session of the controllers.
    pub fn disconnect(&mut self) {
        for id in std::mem::take(&mut self.sessions).into_keys() {
            self.mysqld.kill_session(id);
        }
        self.authority = None;
        self.clone_session = None;
        self.guarded_until = Duration::ZERO;
        self.told_until = Duration::ZERO;
    }

    /// Ends one session; the locks that it holds go with it.
    pub(crate) fn end_session(&mut self, id: u64) {
        self.sessions.remove(&id);
        self.mysqld.kill_session(id);
        if self.authority == Some(id) {
            self.authority = None;
        }
        if self.clone_session == Some(id) {
            self.clone_session = None;
        }
    }

    /// What a pre-check finds; `clients` are the replicas that acknowledge now.
    pub(crate) fn examined(&self, clients: u64, now: Duration) -> ServerExamination {
        let prepared = self.mysqld.prepared().map(|xid| format!("'{xid}'"));
        let told = self.examination.prepared.clone();
        // Locks and schema changes are shown from their first moment on, other work once it has gone on for a second.
        let is_shown = |one: &&BlockingSession| match one.kind {
            BlockerKind::TableLock | BlockerKind::SchemaChange | BlockerKind::BackupLock => true,
            BlockerKind::Statement | BlockerKind::SemiSyncAck => one.seconds >= 1,
        };
        ServerExamination {
            blockers: self.blockers.iter().filter(is_shown).cloned().collect(),
            prepared: told.map(|told| told.into_iter().chain(prepared).collect()),
            semi_sync: self.semi_sync(clients).source,
            uptime_seconds: self.restarted_at.map_or(self.examination.uptime_seconds, |started| {
                now.saturating_sub(started).as_secs()
            }),
            ..self.examination.clone()
        }
    }

    /// Whether it has received the transaction.
    pub(crate) fn knows(&self, transaction: Transaction) -> bool {
        let (origin, number) = (transaction.origin.as_uuid(), transaction.number);
        let mut channels = self.channels.iter();
        self.has(transaction) || channels.any(|channel| channel.received.contains_gtid(origin, None, number))
    }

    pub(crate) fn application_sessions(&self) -> Vec<ApplicationSession> {
        self.applications.iter().map(|one| one.session.clone()).collect()
    }

    /// What has kept a fence waiting for that long.
    pub(crate) fn blockers_of(&self, longer_than: Duration) -> Vec<BlockingSession> {
        let blockers = self.blockers.iter().cloned();
        blockers.filter(|one| one.seconds >= longer_than.as_secs()).collect()
    }

    pub(crate) fn enable_event(&mut self, event: &ScheduledEvent) {
        let events = self.examination.events.iter_mut();
        for own in events.filter(|own| own.full_name() == event.full_name()) {
            own.status = EventStatus::Enabled;
        }
    }

    /// Ends a session of whatever client.
    pub(crate) fn kill(&mut self, id: u64) -> Result<(), Refusal> {
        if self
            .applications
            .iter()
            .any(|one| one.session.id == id && !one.killable)
        {
            return Err((1095, "the session belongs to an account with more rights"));
        }
        self.end_application(id);
        self.end_session(id);
        Ok(())
    }

    /// Ends an application's session; one whose commit waits for an acknowledgement waits on.
    pub(crate) fn end_application(&mut self, id: u64) {
        self.applications.retain(|one| one.session.id != id);
        self.blockers
            .retain(|one| one.id != id || one.kind == BlockerKind::SemiSyncAck);
        self.mysqld.kill_session(id);
    }

    /// The answer to a look at everything. `connected` says of each channel whether its source can be reached.
    pub(crate) fn observation(&self, now: Duration, connected: &[bool]) -> ServerObservation {
        let channels = self
            .channels
            .iter()
            .zip(connected)
            .map(|(channel, connected)| channel.shown(now, *connected))
            .collect();
        let shown = self.mysqld.shown();
        ServerObservation {
            server_uuid: self.uuid,
            read_only: shown.read_only,
            super_read_only: shown.super_read_only,
            offline_mode: shown.offline_mode,
            clone_session: self.clone_session,
            gtid_mode: self.gtid_mode,
            gtid_executed: self.set_as_told(),
            channels,
        }
    }

    pub(crate) fn set_as_told(&self) -> String {
        self.told_set.clone().unwrap_or_else(|| self.executed.to_string())
    }
}

/// A server's variables are its own: `server.super_read_only`. What a look reads may differ.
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

/// A server in which the pre-checks find nothing.
fn in_order() -> ServerExamination {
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
