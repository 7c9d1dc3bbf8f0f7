//! Statements that are blocked by locks inside a server, and the sessions that hold those locks.
//!
//! ```text
//! controller, sidecar, guard ─► Mysqld ─► completes at once, or blocks ─► collect_results: completed, timed out or lost
//! application workload ──────────┘ holds the lock until it commits
//! ```

use std::time::Duration;

use bloodraven_ports::{BlockerKind, BlockingSession};
use bloodraven_types::SiteName;

use crate::call::Call;
use crate::mysqld::{self, Refusal, Variable, WAITING_COMMITS_SESSION};
use crate::server::{Application, Link, Server};
use crate::statement::{Kind, Statement, no_response_error, refused};
use crate::work::Work;
use crate::world::WorldState;

/// The lock wait timeout of the controllers, sidecars and guard.
pub(crate) const LOCK_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The XA transaction of an application.
const XID: mysqld::Xid = 1;
/// The connection that a sidecar fences on.
pub(crate) const SIDECAR_SESSION: u64 = u64::MAX - 1;
/// The session of the guard's event.
pub(crate) const GUARD_SESSION: u64 = u64::MAX - 2;

impl Statement {
    /// The equivalent statement in the server's lock model, if this statement can block on a lock.
    pub(crate) const fn to_lock_model(&self) -> Option<mysqld::Statement> {
        match self {
            Self::SetSuperReadOnly | Self::FenceUnacknowledged => {
                Some(mysqld::Statement::Set(Variable::SuperReadOnly, true))
            }
            // Every change of an event takes the locks of a schema change.
            Self::EnableEvent(_) => Some(mysqld::Statement::CreateEvent),
            Self::Observe
            | Self::Executed
            | Self::AcquireRoleLock
            | Self::ReleaseRoleLock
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
            | Self::HasPartialTransaction
            | Self::KillWaitingAppliers
            | Self::ReceiveFrom(_)
            | Self::FollowSource(..)
            | Self::ResetReplicaAll(_)
            | Self::ChangeSource(..)
            | Self::StartReplica
            | Self::ApplyRelayLog { .. }
            | Self::ScheduledEvents
            | Self::PrepareForClone { .. }
            | Self::CloneFrom(_)
            | Self::EnableOfflineMode
            | Self::DisableOfflineMode => None,
        }
    }
}

impl Server {
    /// Kills the sessions that do this kind of work.
    pub(crate) fn kill_work(&mut self, work: Work) {
        let expected = work.to_blocking_session(0, 0);
        let own = |one: &BlockingSession| one.user == expected.user && one.kind == expected.kind;
        for one in self.blockers.iter().filter(|one| own(one)) {
            self.mysqld.kill_session(one.id);
        }
        self.blockers.retain(|one| !own(one));
    }

    /// Kills and rolls back every write statement, including those of administrators.
    pub(crate) fn kill_writers(&mut self) {
        let writes = |one: &BlockingSession| one.kind == BlockerKind::Statement;
        for one in self.blockers.iter().filter(|one| writes(one)) {
            self.mysqld.kill_session(one.id);
        }
        self.blockers.retain(|one| !writes(one));
    }

    /// Kills every session that blocks a fence, including administrators, whom `offline_mode` does not disconnect.
    pub(crate) fn kill_blocking_sessions(&mut self) {
        for id in self.mysqld.fence_blockers() {
            self.mysqld.kill_session(id);
            self.blockers.retain(|one| one.id != id);
        }
    }

    /// Kills all working sessions and rolls back prepared transactions, so that nothing blocks a fence.
    pub(crate) fn kill_all_work(&mut self) {
        for one in std::mem::take(&mut self.blockers) {
            self.mysqld.kill_session(one.id);
        }
        self.mysqld.roll_back_prepared();
    }

    /// Prepares the application's XA transaction unless its session was killed; a fence alone does not prevent this.
    /// From then on, the binary log has it as a separate transaction.
    pub(crate) fn prepare_xa(&mut self, at: Duration) {
        let (writer, statement) = (self.xa_session, mysqld::Statement::XaPrepare(XID));
        if let Some(id) = writer.filter(|id| self.mysqld.is_connected(*id)) {
            self.mysqld.send(Duration::ZERO, id, statement);
            if self.mysqld.prepared_xids().next().is_some() {
                self.commit(at);
            }
        }
    }

    /// Holds the commit locks for as long as any commit waits for an acknowledgement.
    pub(crate) fn hold_commits(&mut self) {
        let held = self.mysqld.is_connected(WAITING_COMMITS_SESSION);
        if self.waiting.is_empty() && held {
            self.mysqld.set_immediately(Variable::SemiSync, false);
            self.mysqld.kill_session(WAITING_COMMITS_SESSION);
        } else if !self.waiting.is_empty() && !held {
            self.mysqld.set_immediately(Variable::SemiSync, true);
            // Connect as an administrator, because `offline_mode` does not terminate a session that waits in its
            // commit.
            let _ = self.mysqld.connect(WAITING_COMMITS_SESSION, true, Duration::MAX);
            let write = Work::Writes.statement(Duration::ZERO);
            self.mysqld.send(Duration::ZERO, WAITING_COMMITS_SESSION, write);
        }
    }
}

impl WorldState {
    /// Starts a controller's statement, which may block on a lock.
    pub(crate) fn begin_call(&mut self, call: Call, statement: mysqld::Statement) {
        let (site, session, now) = (call.site.clone(), call.session, self.now());
        let shuts_out = matches!(call.statement, Statement::FenceUnacknowledged);
        self.blocked_statements.insert((site.clone(), session), call);
        if let Some(server) = self.servers.get_mut(&site) {
            if shuts_out {
                server.block_applications();
            }
            server.mysqld.send(now, session, statement);
        }
        self.collect_results(&site);
    }

    /// Whether a session's statement is blocked in its server.
    pub(crate) fn is_blocked(&self, site: &SiteName, session: u64) -> bool {
        self.blocked_statements.contains_key(&(site.clone(), session))
    }

    /// Sends a statement on the sidecar's or guard's own connection.
    pub(crate) fn send_locally(&mut self, site: &SiteName, session: u64, statement: mysqld::Statement) {
        let now = self.now();
        self.local_results.remove(&(site.clone(), session));
        if let Some(server) = self.servers.get_mut(site) {
            if !server.mysqld.is_connected(session) {
                // An administrator on the administrative port is never refused.
                let _ = server.mysqld.connect(session, true, LOCK_WAIT_TIMEOUT);
            }
            server.mysqld.send(now, session, statement);
        }
        self.collect_results(site);
    }

    /// Takes the result of a local statement; `None` while it is blocked.
    pub(crate) fn take_local_result(&mut self, site: &SiteName, session: u64) -> Option<mysqld::Outcome> {
        self.local_results.remove(&(site.clone(), session))
    }

    /// Starts a session that works for `length`, and returns its id.
    pub fn begin_work(&mut self, site: &str, work: Work, length: Duration) -> Option<u64> {
        let (now, id) = (self.now(), self.next_session);
        self.next_session += 1;
        let server = self.server(site)?;
        server.mysqld.connect(id, work.is_admin(), Duration::MAX).ok()?;
        server.mysqld.send(now, id, work.statement(length));
        server.blockers.push(work.to_blocking_session(id, length.as_secs()));
        self.collect_results(&SiteName::new(site));
        Some(id)
    }

    /// Advances every server that is not frozen, and delivers the results of statements that were blocked.
    pub(crate) fn advance_servers(&mut self) {
        let busy = self.servers.values().filter(|server| !server.frozen);
        let sites: Vec<SiteName> = busy.map(|server| server.site.clone()).collect();
        let now = self.now();
        for site in &sites {
            if let Some(server) = self.servers.get_mut(site) {
                server.mysqld.advance(now);
            }
            self.collect_results(site);
        }
        self.has_running_statements = self.servers.values().any(|server| server.mysqld.is_busy());
    }

    fn collect_results(&mut self, site: &SiteName) {
        self.has_running_statements = true;
        let answers = self.servers.get_mut(site).map(|server| server.mysqld.take_results());
        for (session, outcome) in answers.unwrap_or_default() {
            let key = (site.clone(), session);
            if let Some(call) = self.blocked_statements.remove(&key) {
                self.complete_call(&call, outcome);
            } else if matches!(session, SIDECAR_SESSION | GUARD_SESSION) {
                self.local_results.insert(key, outcome);
            } else if session != WAITING_COMMITS_SESSION {
                self.complete_work(site, session, outcome);
            }
        }
    }

    /// Starts an application's XA transaction and writes in it.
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

    /// Commits the prepared transaction. `XA COMMIT` ignores both `read_only` and `super_read_only`.
    pub(crate) fn commit_xa(&mut self, site: &SiteName) {
        let server = self
            .servers
            .get_mut(site)
            .filter(|server| server.reachability() == Link::Up);
        if server.is_some_and(|server| server.mysqld.commit_prepared(XID)) {
            self.commit_for_client(site);
        }
    }

    fn complete_call(&mut self, call: &Call, outcome: mysqld::Outcome) {
        let (site, kind) = (&call.site, call.statement.kind());
        // The server stops at the first failing part of the statement, so after a failure `offline_mode` stays on until
        // a controller clears it.
        if kind == Kind::FenceUnacknowledged && outcome.is_ok() {
            self.change(site.as_str(), |server| server.offline_mode = false);
        }
        let result = match outcome {
            Ok(_) => self.execute(call, kind),
            Err(Refusal::Lost) => Err(no_response_error(site, kind, "the connection is broken")),
            Err(refusal) => Err(refused(site, kind, refusal.number(), &refusal.to_string())),
        };
        self.finish_call(call, result);
    }

    /// Completes an application's long-running write and, on success, commits it for the client.
    fn complete_work(&mut self, site: &SiteName, session: u64, outcome: mysqld::Outcome) {
        let Some(server) = self.servers.get_mut(site) else {
            return;
        };
        let at_work = |one: &BlockingSession| one.id == session;
        let Some(blocker) = server.blockers.iter().find(|one| at_work(one)).cloned() else {
            return;
        };
        // An idle session holds its locks until it disconnects.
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
