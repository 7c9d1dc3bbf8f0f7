//! A model of mysqld's sessions, metadata locks, global variables and transactions, in virtual time. `tests/real`
//! runs the same statements against this model and a real server.
//!
//! ```text
//! send ─► steps (take a lock, work, commit) ─► response
//!              │ waits up to lock_wait_timeout for a lock that another session holds
//! ```

mod locks;
mod run;
mod session;
mod statement;

use std::collections::BTreeMap;
use std::time::Duration;

use locks::{Key, Locks, Mode, Owner};
use session::{PreparedTransaction, RunningStatement, Session};
pub use statement::{Refusal, Replication, Statement, StatementResult, Table, Variable, WaitState, Xid};

/// The default `max_connections`.
pub const MAX_CONNECTIONS: usize = 150;
/// How often the event of a server is due.
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// The session id of the event scheduler.
const SCHEDULER_SESSION: u64 = 0;
/// The session id that represents all application commits waiting for an acknowledgement. Those sessions are already
/// connected, so `max_connections` does not apply.
pub const WAITING_COMMITS_SESSION: u64 = u64::MAX;

/// The result of a statement.
pub type Outcome = Result<StatementResult, Refusal>;

/// The global variables that decide which sessions may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Variables {
    /// `read_only`.
    pub read_only: bool,
    /// `super_read_only`.
    pub super_read_only: bool,
    /// `offline_mode`.
    pub offline_mode: bool,
    /// `event_scheduler`.
    pub event_scheduler: bool,
}

/// A server.
#[derive(Clone, Debug)]
pub struct Mysqld {
    /// The effective values. A query may read different ones; see [`Self::visible_variables`].
    pub variables: Variables,
    /// The connection limit. One extra connection is reserved for an administrator.
    pub max_connections: usize,
    /// The state of the applier.
    pub replication: Replication,
    /// A session is waiting for the locks to set `super_read_only=ON`, and the variable already reads ON.
    asks_for_super_read_only: bool,
    /// Commits wait for an acknowledgement.
    semi_sync: bool,
    sessions: BTreeMap<u64, Session>,
    locks: Locks,
    user_locks: BTreeMap<&'static str, u64>,
    prepared: BTreeMap<Xid, PreparedTransaction>,
    rows: BTreeMap<Table, u64>,
    /// When the event is next due, if there is one.
    event_at: Option<Duration>,
    answers: Vec<(u64, Outcome)>,
    now: Duration,
}

impl Default for Variables {
    /// The variables of a writable server.
    fn default() -> Self {
        Self {
            read_only: false,
            super_read_only: false,
            offline_mode: false,
            event_scheduler: true,
        }
    }
}

impl Mysqld {
    /// A server that has just started with these variables.
    pub const fn new(variables: Variables) -> Self {
        Self {
            variables,
            max_connections: MAX_CONNECTIONS,
            replication: Replication::None,
            asks_for_super_read_only: false,
            semi_sync: false,
            sessions: BTreeMap::new(),
            locks: Locks::new(),
            user_locks: BTreeMap::new(),
            prepared: BTreeMap::new(),
            rows: BTreeMap::new(),
            event_at: None,
            answers: Vec::new(),
            now: Duration::ZERO,
        }
    }

    /// Opens a session with this id. An administrator has `CONNECTION_ADMIN`, `SYSTEM_VARIABLES_ADMIN` and `SUPER`.
    ///
    /// # Errors
    /// When the server is in offline mode or full.
    pub fn connect(&mut self, id: u64, is_admin: bool, lock_wait_timeout: Duration) -> Result<(), Refusal> {
        let places = self.max_connections + usize::from(is_admin);
        let taken = self
            .sessions
            .keys()
            .filter(|id| !matches!(**id, SCHEDULER_SESSION | WAITING_COMMITS_SESSION));
        if id != WAITING_COMMITS_SESSION && taken.count() >= places {
            return Err(Refusal::TooManyConnections);
        }
        if self.variables.offline_mode && !is_admin {
            return Err(Refusal::Offline);
        }
        self.sessions.insert(id, Session::new(is_admin, lock_wait_timeout));
        Ok(())
    }

    /// Disconnects the client. The server notices only between statements, so a running statement finishes first.
    pub fn close(&mut self, id: u64) {
        match self.sessions.get_mut(&id).map(|session| &mut session.running) {
            Some(Some(running)) => running.client_gone = true,
            Some(None) => self.remove_session(id),
            None => {}
        }
        self.run_until_blocked();
    }

    /// Sends a statement on a session. [`Self::take_results`] returns its result once it completes.
    pub fn send(&mut self, now: Duration, id: u64, statement: Statement) {
        self.advance(now);
        match self.begin(id, statement) {
            Ok(running) => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.running = Some(running);
                }
            }
            Err(refusal) => self.answers.push((id, Err(refusal))),
        }
        self.run_until_blocked();
    }

    /// Advances the server to `now`.
    pub fn advance(&mut self, now: Duration) {
        while let Some(next) = self.next_change_at().filter(|next| *next <= now) {
            self.now = self.now.max(next);
            self.run_until_blocked();
        }
        self.now = self.now.max(now);
    }

    /// The time of the next state change, assuming that no client sends anything.
    pub fn next_change_at(&self) -> Option<Duration> {
        let sessions = self.sessions.values().filter_map(Session::next_change_at);
        sessions.chain(self.next_event()).min()
    }

    /// Sets a variable immediately, like an administrator's `SET GLOBAL` that needs no lock.
    pub fn set_immediately(&mut self, variable: Variable, on: bool) {
        self.set(SCHEDULER_SESSION, variable, on);
        self.run_until_blocked();
    }

    /// Simulates applications using all remaining connections.
    pub fn exhaust_connections(&mut self) {
        self.max_connections = self.sessions.len();
    }

    /// Kills a session, even during a statement.
    pub fn kill_session(&mut self, id: u64) {
        self.kill(id);
        self.run_until_blocked();
    }

    /// Whether there is such a session.
    pub fn is_connected(&self, id: u64) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Whether any session is running a statement.
    pub fn is_busy(&self) -> bool {
        self.sessions.values().any(|session| session.running.is_some())
    }

    /// Whether a session has `LOCK INSTANCE FOR BACKUP`.
    pub fn is_locked_for_backup(&self) -> bool {
        !self.locks.is_free(Key::Backup, Mode::Write)
    }

    /// Whether the event scheduler is blocked, so that no event runs.
    pub fn is_scheduler_blocked(&self) -> bool {
        self.sessions.contains_key(&SCHEDULER_SESSION)
    }

    /// Schedules an event that runs every second.
    pub fn schedule_event(&mut self) {
        self.event_at = Some(self.now);
    }

    /// Takes the results of the statements that completed since the last call.
    pub fn take_results(&mut self) -> Vec<(u64, Outcome)> {
        std::mem::take(&mut self.answers)
    }

    /// The wait state of a session; `None` if it is idle.
    pub fn wait_state(&self, id: u64) -> Option<WaitState> {
        self.sessions
            .get(&id)?
            .running
            .as_ref()
            .map(RunningStatement::wait_state)
    }

    /// The variables as a query reads them.
    pub const fn visible_variables(&self) -> Variables {
        Variables {
            super_read_only: self.variables.super_read_only || self.asks_for_super_read_only,
            ..self.variables
        }
    }

    /// Whether a client's write is committed at once.
    pub fn accepts_writes(&self) -> bool {
        let open = !self.variables.read_only && !self.variables.offline_mode;
        let waited_for = |session: &Session| {
            let request = session.running.as_ref().and_then(RunningStatement::request);
            request.is_some_and(|request| request.key == Key::Global && request.mode == Mode::BlockWrites)
        };
        open && self.locks.is_free(Key::Global, Mode::Write)
            && self.locks.is_free(Key::Commit, Mode::Write)
            && !self.sessions.values().any(waited_for)
    }

    /// The sessions that would block a fence. The event scheduler appears as 0.
    pub fn fence_blockers(&self) -> Vec<u64> {
        let keys = [Key::Global, Key::Commit];
        let owners = keys
            .into_iter()
            .flat_map(|key| self.locks.blockers(key, Mode::BlockWrites));
        let mut sessions: Vec<u64> = owners
            .filter_map(|owner| match owner {
                Owner::Session(id) => Some(id),
                Owner::Prepared(_) => None,
            })
            .collect();
        sessions.dedup();
        sessions
    }

    /// The transactions that are prepared: `XA COMMIT` commits them on a fenced server too.
    pub fn prepared_xids(&self) -> impl Iterator<Item = Xid> {
        self.prepared.keys().copied()
    }

    /// Commits a prepared transaction. Returns whether it existed.
    pub fn commit_prepared(&mut self, xid: Xid) -> bool {
        self.locks.release_all(Owner::Prepared(xid));
        self.prepared.remove(&xid).is_some()
    }

    /// Rolls back all prepared transactions.
    pub fn roll_back_prepared(&mut self) {
        for xid in std::mem::take(&mut self.prepared).into_keys() {
            self.locks.release_all(Owner::Prepared(xid));
        }
        self.run_until_blocked();
    }

    /// Restarts the server with these variables. Sessions and locks are lost; prepared transactions survive.
    pub fn restart(&mut self, variables: Variables) {
        let lost = std::mem::take(&mut self.sessions);
        let lost = lost.into_iter().filter(|(_, session)| session.has_client());
        self.answers.extend(lost.map(|(id, _)| (id, Err(Refusal::Lost))));
        self.locks = Locks::new();
        self.user_locks.clear();
        self.semi_sync = false;
        self.variables = variables;
        self.asks_for_super_read_only = false;
    }

    /// When the event scheduler will next block on a lock. It affects other sessions only while it is blocked.
    fn next_event(&self) -> Option<Duration> {
        let at = self.event_at?;
        let runs = self.variables.event_scheduler && !self.variables.super_read_only;
        let idle = !self.sessions.contains_key(&SCHEDULER_SESSION);
        let waits = !self.locks.is_free(Key::Backup, Mode::Write);
        (runs && idle && waits).then_some(at.max(self.now))
    }
}
