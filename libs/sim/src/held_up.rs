//! Statements of a world that wait behind locks inside their servers, and the sessions that hold the locks.
//!
//! ```text
//! controller, sidecar, guard ─► Mysqld ─► answered at once, or held up ─► hear_servers: answered, timed out, or lost
//! application at work ───────────┘ holds the lock meanwhile, and commits at its end
//! ```

use std::time::Duration;

use bloodraven_ports::{BlockerKind, BlockingSession};
use bloodraven_types::SiteName;

use crate::call::Call;
use crate::mysqld::{self, COMMITS, Refusal, Variable};
use crate::server::{Application, Link, Server};
use crate::statement::{Kind, Statement, no_answer, refused};
use crate::work::Work;
use crate::world::WorldState;

/// How long the controllers, the sidecars and the guard wait for a lock.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(1);
/// The XA transaction of an application.
const XID: mysqld::Xid = 1;
/// The connection that a sidecar fences on.
pub(crate) const SIDECAR: u64 = u64::MAX - 1;
/// The session of the guard's event.
pub(crate) const GUARD: u64 = u64::MAX - 2;

impl Statement {
    /// As it is to the locks of its server, where it may have to wait for any.
    pub(crate) const fn under_locks(&self) -> Option<mysqld::Statement> {
        match self {
            Self::SetSuperReadOnly | Self::FenceUnacknowledged => {
                Some(mysqld::Statement::Set(Variable::SuperReadOnly, true))
            }
            // Every change of an event takes the locks of a schema change.
            Self::EnableEvent(_) => Some(mysqld::Statement::CreateEvent),
            Self::Observe
            | Self::Executed
            | Self::TakeAuthority
            | Self::ReleaseAuthority
            | Self::OpenForWrites
            | Self::ApplicationSessions
            | Self::Kill(_)
            | Self::FenceBlockers(_)
            | Self::Examine
            | Self::SetSemiSyncSource(_)
            | Self::SemiSync
            | Self::ProtectCommits(_)
            | Self::SetSemiSyncReplica(_)
            | Self::StopReceiver
            | Self::StartReceiver
            | Self::WaitForExecuted
            | Self::StopReplica
            | Self::WaitsForRest
            | Self::EndWaitingAppliers
            | Self::ReceiveFrom(_)
            | Self::ResetReplicaAll
            | Self::ChangeSource(_)
            | Self::StartReplica
            | Self::ApplyRelayLog { .. }
            | Self::ScheduledEvents
            | Self::ShutForClone
            | Self::CloneFrom(_)
            | Self::LetIn => None,
        }
    }
}

impl Server {
    /// The session that does that work ends it.
    pub(crate) fn end_work(&mut self, work: Work) {
        let told = work.told(0, 0);
        let own = |one: &BlockingSession| one.user == told.user && one.kind == told.kind;
        for one in self.blockers.iter().filter(|one| own(one)) {
            self.mysqld.kill_session(one.id);
        }
        self.blockers.retain(|one| !own(one));
    }

    /// Ends every statement that writes, those of administrators too, and rolls it back.
    pub(crate) fn end_writers(&mut self) {
        let writes = |one: &BlockingSession| one.kind == BlockerKind::Statement;
        for one in self.blockers.iter().filter(|one| writes(one)) {
            self.mysqld.kill_session(one.id);
        }
        self.blockers.retain(|one| !writes(one));
    }

    /// Ends administrators too: `offline_mode` leaves them alone.
    pub(crate) fn end_blocking_sessions(&mut self) {
        for id in self.mysqld.in_the_way_of_fence() {
            self.mysqld.kill_session(id);
            self.blockers.retain(|one| one.id != id);
        }
    }

    /// No session is in a fence's way any more.
    pub(crate) fn end_all_work(&mut self) {
        for one in std::mem::take(&mut self.blockers) {
            self.mysqld.kill_session(one.id);
        }
        self.mysqld.roll_back_prepared();
    }

    /// The application's XA transaction is prepared, if its session was not ended: a fence alone does not stop that.
    /// It is in the binary log from then on, as a transaction of its own.
    pub(crate) fn prepare_xa(&mut self, at: Duration) {
        let (writer, statement) = (self.xa_session, mysqld::Statement::XaPrepare(XID));
        if let Some(id) = writer.filter(|id| self.mysqld.is_connected(*id)) {
            self.mysqld.send(Duration::ZERO, id, statement);
            if self.mysqld.prepared().next().is_some() {
                self.commit(at);
            }
        }
    }

    /// Commits that wait for acknowledgements hold their locks for as long as there are any.
    pub(crate) fn hold_commits(&mut self) {
        let held = self.mysqld.is_connected(COMMITS);
        if self.waiting.is_empty() && held {
            self.mysqld.set_at_once(Variable::SemiSync, false);
            self.mysqld.kill_session(COMMITS);
        } else if !self.waiting.is_empty() && !held {
            self.mysqld.set_at_once(Variable::SemiSync, true);
            // As an administrator's session: `offline_mode` does not end a session that waits in its commit.
            let _ = self.mysqld.connect(COMMITS, true, Duration::MAX);
            let write = Work::Writes.statement(Duration::ZERO);
            self.mysqld.send(Duration::ZERO, COMMITS, write);
        }
    }
}

impl WorldState {
    /// A statement of a controller begins, and perhaps waits.
    pub(crate) fn begin_call(&mut self, call: Call, statement: mysqld::Statement) {
        let (site, session, now) = (call.site.clone(), call.session, self.now());
        let shuts_out = matches!(call.statement, Statement::FenceUnacknowledged);
        self.held_up.insert((site.clone(), session), call);
        if let Some(server) = self.servers.get_mut(&site) {
            if shuts_out {
                server.shut_out();
            }
            server.mysqld.send(now, session, statement);
        }
        self.hear_server(&site);
    }

    /// Whether a session's statement waits in its server.
    pub(crate) fn is_held_up(&self, site: &SiteName, session: u64) -> bool {
        self.held_up.contains_key(&(site.clone(), session))
    }

    /// The sidecar or the guard sends a statement on a connection of its own.
    pub(crate) fn ask_locally(&mut self, site: &SiteName, session: u64, statement: mysqld::Statement) {
        let now = self.now();
        self.local_answers.remove(&(site.clone(), session));
        if let Some(server) = self.servers.get_mut(site) {
            if !server.mysqld.is_connected(session) {
                // An administrator on the administrative port is never refused.
                let _ = server.mysqld.connect(session, true, LOCK_WAIT);
            }
            server.mysqld.send(now, session, statement);
        }
        self.hear_server(site);
    }

    /// What came of it; nothing as long as it waits.
    pub(crate) fn local_answer(&mut self, site: &SiteName, session: u64) -> Option<mysqld::Outcome> {
        self.local_answers.remove(&(site.clone(), session))
    }

    /// A session works on a server for so long. Its id.
    pub fn begin_work(&mut self, site: &str, work: Work, length: Duration) -> Option<u64> {
        let (now, id) = (self.now(), self.next_session);
        self.next_session += 1;
        let server = self.server(site)?;
        server.mysqld.connect(id, work.is_admin(), Duration::MAX).ok()?;
        server.mysqld.send(now, id, work.statement(length));
        server.blockers.push(work.told(id, length.as_secs()));
        self.hear_server(&SiteName::new(site));
        Some(id)
    }

    /// Servers go on, and the sessions that waited in them are answered.
    pub(crate) fn hear_servers(&mut self) {
        let busy = self.servers.values().filter(|server| !server.frozen);
        let sites: Vec<SiteName> = busy.map(|server| server.site.clone()).collect();
        let now = self.now();
        for site in &sites {
            if let Some(server) = self.servers.get_mut(site) {
                server.mysqld.advance(now);
            }
            self.hear_server(site);
        }
        self.stirring = self.servers.values().any(|server| server.mysqld.is_busy());
    }

    fn hear_server(&mut self, site: &SiteName) {
        self.stirring = true;
        let answers = self.servers.get_mut(site).map(|server| server.mysqld.take_answers());
        for (session, outcome) in answers.unwrap_or_default() {
            let key = (site.clone(), session);
            if let Some(call) = self.held_up.remove(&key) {
                self.end_call(&call, outcome);
            } else if matches!(session, SIDECAR | GUARD) {
                self.local_answers.insert(key, outcome);
            } else if session != COMMITS {
                self.end_work(site, session, outcome);
            }
        }
    }

    /// An application writes in an XA transaction.
    pub(crate) fn begin_xa(&mut self, site: &str) {
        let id = self.next_session;
        self.next_session += 1;
        self.change(site, |server| {
            if server.mysqld.connect(id, false, Duration::MAX).is_err() {
                return;
            }
            server.xa_session = Some(id);
            server.applications.push(Application::new(id, true));
            let write = Work::Writes.statement(Duration::ZERO);
            for statement in [mysqld::Statement::XaStart(XID), write, mysqld::Statement::XaEnd(XID)] {
                server.mysqld.send(Duration::ZERO, id, statement);
            }
        });
    }

    /// `XA COMMIT` asks neither for `read_only` nor for `super_read_only`.
    pub(crate) fn commit_xa(&mut self, site: &SiteName) {
        let server = self.servers.get_mut(site).filter(|server| server.answers() == Link::Up);
        if server.is_some_and(|server| server.mysqld.commit_prepared(XID)) {
            self.commit_for_client(site);
        }
    }

    fn end_call(&mut self, call: &Call, outcome: mysqld::Outcome) {
        let (site, kind) = (&call.site, call.statement.kind());
        // A server stops at the first part of the statement that fails: its clients stay shut out until a program lets them in.
        if kind == Kind::FenceUnacknowledged && outcome.is_ok() {
            self.change(site.as_str(), |server| server.offline_mode = false);
        }
        let result = match outcome {
            Ok(_) => self.execute(call, kind),
            Err(Refusal::Lost) => Err(no_answer(site, kind, "the connection is broken")),
            Err(refusal) => Err(refused(site, kind, refusal.number(), &refusal.to_string())),
        };
        self.conclude(call, result);
    }

    /// An application is told that what it wrote for long is committed.
    fn end_work(&mut self, site: &SiteName, session: u64, outcome: mysqld::Outcome) {
        let Some(server) = self.servers.get_mut(site) else {
            return;
        };
        let at_work = |one: &BlockingSession| one.id == session;
        let Some(blocker) = server.blockers.iter().find(|one| at_work(one)).cloned() else {
            return;
        };
        // Locks of a session that does nothing are held until it ends.
        if blocker.kind != BlockerKind::Statement {
            return;
        }
        server.blockers.retain(|one| !at_work(one));
        server.mysqld.kill_session(session);
        if outcome.is_ok() {
            self.commit_for_client(site);
        }
    }
}
