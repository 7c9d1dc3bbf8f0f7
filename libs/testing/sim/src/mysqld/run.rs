//! How a statement runs: which locks it takes, in which order, and what it changes.

use std::time::Duration;

use super::locks::{Key, LockDuration, Mode, Owner, Request};
use super::session::{PreparedTransaction, RunningStatement, Session, Step, Transaction};
use super::statement::{Refusal, Replication, Statement, StatementResult, Table, Variable};
use super::{EVENT_INTERVAL, Mysqld, Outcome, SCHEDULER_SESSION};

const fn lock(key: Key, mode: Mode, duration: LockDuration) -> Step {
    Step::Lock(Request { key, mode, duration })
}

/// The locks that block all writes and commits for the duration of a statement.
const BLOCK_WRITES: [Step; 2] = [
    lock(Key::Global, Mode::BlockWrites, LockDuration::Statement),
    lock(Key::Commit, Mode::BlockWrites, LockDuration::Statement),
];
const COMMIT: [Step; 3] = [
    lock(Key::Commit, Mode::Write, LockDuration::Statement),
    Step::MayWrite,
    Step::Acknowledgement,
];
/// A schema change waits for a backup while it holds the global lock.
const CHANGE_SCHEMA: [Step; 3] = [
    Step::MayWrite,
    lock(Key::Global, Mode::Write, LockDuration::Statement),
    lock(Key::Backup, Mode::Write, LockDuration::Statement),
];

impl Mysqld {
    /// Plans the steps of a statement, or refuses it immediately.
    pub(super) fn begin(&mut self, id: u64, statement: Statement) -> Result<RunningStatement, Refusal> {
        let session = self.sessions.get(&id).ok_or(Refusal::Lost)?;
        let own = Owner::Session(id);
        let in_transaction = session.transaction != Transaction::None;
        let steps: Vec<Step> = match statement {
            Statement::Insert { .. } | Statement::Alter(_) | Statement::CreateEvent
                if self.locks.holds_read_lock(own) =>
            {
                return Err(Refusal::OwnReadLock);
            }
            Statement::Insert { into, takes } => {
                let write = [
                    Step::MayWrite,
                    lock(Key::Global, Mode::Write, LockDuration::Statement),
                    lock(Key::Table(into), Mode::Write, LockDuration::Transaction),
                    Step::Work(takes),
                ];
                let commit = if in_transaction { &[][..] } else { &COMMIT };
                [&write, commit].concat()
            }
            Statement::Count(table) => vec![lock(Key::Table(table), Mode::Read, LockDuration::Transaction)],
            Statement::Alter(table) => {
                let table = lock(Key::Table(table), Mode::Exclusive, LockDuration::Statement);
                [&CHANGE_SCHEMA[..], &[table], &COMMIT].concat()
            }
            Statement::CreateEvent => [&CHANGE_SCHEMA[..], &COMMIT].concat(),
            Statement::Commit if session.written.is_empty() => Vec::new(),
            Statement::Commit => COMMIT.to_vec(),
            Statement::XaCommit(xid) if !self.prepared.contains_key(&xid) => return Err(Refusal::UnknownXid),
            Statement::XaRollback(xid) if !self.has_xid(session, xid) => {
                return Err(Refusal::UnknownXid);
            }
            // Neither `XA PREPARE` nor `XA COMMIT` checks whether the server is read-only.
            Statement::XaPrepare(_) => vec![lock(Key::Commit, Mode::Write, LockDuration::Statement)],
            Statement::XaCommit(_) => vec![
                lock(Key::Commit, Mode::Write, LockDuration::Statement),
                Step::Acknowledgement,
            ],
            Statement::LockForReading(table) => {
                vec![lock(Key::Table(table), Mode::BlockWrites, LockDuration::Tables)]
            }
            Statement::LockForWriting(table) => vec![
                Step::MayWrite,
                lock(Key::Global, Mode::Write, LockDuration::Tables),
                lock(Key::Table(table), Mode::Exclusive, LockDuration::Tables),
            ],
            Statement::FlushAndLock => vec![
                lock(Key::Global, Mode::BlockWrites, LockDuration::Tables),
                lock(Key::Commit, Mode::BlockWrites, LockDuration::Tables),
            ],
            Statement::LockInstance => vec![lock(Key::Backup, Mode::BlockWrites, LockDuration::Instance)],
            Statement::Set(variable, on) => self.steps_of_set(id, variable, on)?,
            Statement::ResetReplica if self.replication == Replication::Running => {
                return Err(Refusal::ReplicationRuns);
            }
            Statement::StopReplica
                if self.replication == Replication::Running && !self.locks.is_free(Key::Backup, Mode::Write) =>
            {
                return Err(Refusal::LockedForBackup);
            }
            Statement::Kill(other) if !self.sessions.contains_key(&other) => return Err(Refusal::UnknownSession),
            Statement::Begin
            | Statement::Rollback
            | Statement::XaStart(_)
            | Statement::XaEnd(_)
            | Statement::XaRollback(_)
            | Statement::XaRecover
            | Statement::UnlockTables
            | Statement::UnlockInstance
            | Statement::ChangeSource
            | Statement::StartApplier
            | Statement::StopReplica
            | Statement::ResetReplica
            | Statement::Kill(_)
            | Statement::GetLock(_)
            | Statement::ReleaseLock(_)
            | Statement::IsLocked(_) => Vec::new(),
        };
        Ok(RunningStatement::new(statement, steps, self.now))
    }

    fn has_xid(&self, session: &Session, xid: u32) -> bool {
        session.transaction == Transaction::Xa(xid) || self.prepared.contains_key(&xid)
    }

    fn steps_of_set(&mut self, id: u64, variable: Variable, on: bool) -> Result<Vec<Step>, Refusal> {
        let own = Owner::Session(id);
        let session = self.sessions.get(&id).ok_or(Refusal::Lost)?;
        if !session.is_admin {
            return Err(Refusal::AccessDenied);
        }
        if !on || !matches!(variable, Variable::ReadOnly | Variable::SuperReadOnly) {
            return Ok(Vec::new());
        }
        if session.transaction != Transaction::None || self.locks.holds_tables(own) {
            return Err(Refusal::OwnLocks);
        }
        if self.locks.holds_read_lock(own) {
            return Ok(Vec::new());
        }
        let read_only = self.variables.read_only;
        Ok(match variable {
            Variable::SuperReadOnly if self.variables.super_read_only => Vec::new(),
            Variable::SuperReadOnly if !read_only => {
                self.asks_for_super_read_only = true;
                [&BLOCK_WRITES[..], &[Step::ReadOnlyIsSet], &BLOCK_WRITES].concat()
            }
            Variable::ReadOnly if read_only => Vec::new(),
            Variable::SuperReadOnly
            | Variable::ReadOnly
            | Variable::OfflineMode
            | Variable::EventScheduler
            | Variable::SemiSync => BLOCK_WRITES.to_vec(),
        })
    }

    /// Runs every session until it blocks or finishes.
    pub(super) fn run_until_blocked(&mut self) {
        self.wake_scheduler();
        loop {
            let running = self.sessions.iter().filter(|(_, session)| session.running.is_some());
            let mut ids: Vec<(Duration, u64)> = running
                .filter_map(|(id, session)| Some((session.running.as_ref()?.since, *id)))
                .collect();
            ids.sort_unstable();
            let moved = ids.into_iter().fold(false, |moved, (_, id)| self.step(id) || moved);
            if !moved {
                break;
            }
        }
    }

    /// Starts the scheduler's update of its event's last execution time, which locks like a schema change.
    fn wake_scheduler(&mut self) {
        if self.next_event().is_none_or(|at| at > self.now) {
            return;
        }
        let mut session = Session::new(true, Duration::MAX);
        let steps = CHANGE_SCHEMA.to_vec();
        session.running = Some(RunningStatement {
            client_gone: true,
            ..RunningStatement::new(Statement::CreateEvent, steps, self.now)
        });
        self.sessions.insert(SCHEDULER_SESSION, session);
    }

    /// Runs one step of a session's statement. Returns whether it made progress.
    fn step(&mut self, id: u64) -> bool {
        let now = self.now;
        let Some(session) = self.sessions.get(&id) else {
            return false;
        };
        let Some(running) = &session.running else { return false };
        let is_admin = session.is_admin;
        let refused = match running.steps.front().copied() {
            None => {
                self.finish(id);
                return true;
            }
            Some(Step::Lock(request)) => {
                let waiting: Vec<_> = self
                    .sessions
                    .iter()
                    .filter_map(|(id, session)| Some((Owner::Session(*id), session.running.as_ref()?.request()?)))
                    .collect();
                let in_time = running
                    .since
                    .checked_add(session.lock_wait_timeout)
                    .is_none_or(|end| now < end);
                if self.locks.try_acquire(Owner::Session(id), request, &waiting) {
                    None
                } else if in_time {
                    return false;
                } else {
                    Some(Refusal::LockWaitTimeout)
                }
            }
            Some(Step::Work(length)) if now < running.since + length => return false,
            Some(Step::Acknowledgement) if self.semi_sync => return false,
            Some(Step::MayWrite) => self.is_closed_to(is_admin).then_some(Refusal::ReadOnly),
            Some(Step::ReadOnlyIsSet) => {
                self.variables.read_only = true;
                self.asks_for_super_read_only = false;
                self.locks.release(Owner::Session(id), LockDuration::Statement);
                None
            }
            Some(Step::Work(_) | Step::Acknowledgement) => None,
        };
        if let Some(refusal) = refused {
            self.refuse(id, refusal);
        } else if let Some(running) = self.sessions.get_mut(&id).and_then(|session| session.running.as_mut()) {
            running.steps.pop_front();
            running.since = now;
        }
        true
    }

    const fn is_closed_to(&self, is_admin: bool) -> bool {
        self.variables.super_read_only || self.variables.read_only && !is_admin
    }

    /// Fails a running statement.
    fn refuse(&mut self, id: u64, refusal: Refusal) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let Some(running) = session.running.take() else { return };
        // A commit that fails, whether on a lock timeout or on a read-only server, is rolled back.
        if running.statement == Statement::Commit {
            session.transaction = Transaction::None;
            session.written.clear();
        }
        self.revert_failed_fence(&running);
        self.deliver_result(id, &running, Err(refusal));
    }

    /// Makes `super_read_only` read its effective value again after a fence fails.
    fn revert_failed_fence(&mut self, running: &RunningStatement) {
        if matches!(running.statement, Statement::Set(Variable::SuperReadOnly, _)) {
            self.asks_for_super_read_only = false;
        }
    }

    /// Completes a statement successfully.
    fn finish(&mut self, id: u64) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let Some(running) = session.running.take() else { return };
        let answer = self.take_effect(id, running.statement);
        self.deliver_result(id, &running, Ok(answer));
    }

    fn deliver_result(&mut self, id: u64, running: &RunningStatement, outcome: Outcome) {
        let own = Owner::Session(id);
        self.locks.release(own, LockDuration::Statement);
        let session = self.sessions.get(&id);
        if session.is_some_and(|session| session.transaction == Transaction::None) {
            self.locks.release(own, LockDuration::Transaction);
        }
        if running.client_gone {
            self.remove_session(id);
        } else {
            self.answers.push((id, outcome));
        }
        if id == SCHEDULER_SESSION {
            self.event_at = Some(self.now + EVENT_INTERVAL);
        }
    }

    fn take_effect(&mut self, id: u64, statement: Statement) -> StatementResult {
        let own = Owner::Session(id);
        match statement {
            Statement::Insert { into, .. } => self.write(id, into),
            Statement::Count(table) => {
                let session = self.sessions.get(&id);
                let own = session.map_or(0, |session| session.written.iter().filter(|one| **one == table).count());
                let rows = self.rows.get(table).copied().unwrap_or_default();
                return StatementResult::Number(rows + u64::try_from(own).unwrap_or_default());
            }
            Statement::Alter(_) | Statement::XaEnd(_) => {}
            Statement::CreateEvent => self.event_at = Some(self.now + EVENT_INTERVAL),
            Statement::Begin => self.begin_transaction(id, Transaction::Open),
            Statement::XaStart(xid) => self.begin_transaction(id, Transaction::Xa(xid)),
            Statement::Commit => {
                let written = self.end_transaction(id);
                self.commit_rows(written);
            }
            Statement::Rollback => drop(self.end_transaction(id)),
            Statement::XaPrepare(xid) => {
                let written = self.end_transaction(id);
                self.locks.transfer(own, Owner::Prepared(xid));
                self.prepared.insert(xid, PreparedTransaction { written });
            }
            Statement::XaCommit(xid) => {
                self.locks.release_all(Owner::Prepared(xid));
                let written = self.prepared.remove(&xid).map(|prepared| prepared.written);
                self.commit_rows(written.unwrap_or_default());
            }
            Statement::XaRollback(xid) => {
                self.locks.release_all(Owner::Prepared(xid));
                if self.prepared.remove(&xid).is_none() {
                    self.end_transaction(id);
                }
            }
            Statement::XaRecover => {
                return StatementResult::Number(u64::try_from(self.prepared.len()).unwrap_or_default());
            }
            Statement::LockForReading(_) | Statement::LockForWriting(_) | Statement::FlushAndLock => {}
            Statement::UnlockTables => self.locks.release(own, LockDuration::Tables),
            Statement::LockInstance => {}
            Statement::UnlockInstance => self.locks.release(own, LockDuration::Instance),
            Statement::ChangeSource | Statement::StopReplica if self.replication == Replication::Running => {
                self.replication = Replication::Stopped;
            }
            Statement::ChangeSource => self.replication = Replication::Stopped,
            Statement::StartApplier => self.replication = Replication::Running,
            Statement::StopReplica => {}
            Statement::ResetReplica => self.replication = Replication::None,
            Statement::Set(variable, on) => self.set(id, variable, on),
            Statement::Kill(other) => self.kill(other),
            Statement::GetLock(name) => {
                let holder = *self.user_locks.entry(name).or_insert(id);
                return StatementResult::Number(u64::from(holder == id));
            }
            Statement::ReleaseLock(name) => {
                self.user_locks.retain(|held, holder| *held != name || *holder != id);
            }
            Statement::IsLocked(name) => return StatementResult::Number(u64::from(self.user_locks.contains_key(name))),
        }
        StatementResult::Done
    }

    fn begin_transaction(&mut self, id: u64, transaction: Transaction) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.transaction = transaction;
        }
    }

    /// Ends the session's transaction and returns the rows that it wrote.
    fn end_transaction(&mut self, id: u64) -> Vec<Table> {
        let Some(session) = self.sessions.get_mut(&id) else {
            return Vec::new();
        };
        session.transaction = Transaction::None;
        std::mem::take(&mut session.written)
    }

    fn write(&mut self, id: u64, table: Table) {
        match self.sessions.get_mut(&id) {
            Some(session) if session.transaction != Transaction::None => session.written.push(table),
            Some(_) | None => self.commit_rows(vec![table]),
        }
    }

    fn commit_rows(&mut self, written: Vec<Table>) {
        for table in written {
            *self.rows.entry(table).or_default() += 1;
        }
    }

    pub(super) fn set(&mut self, id: u64, variable: Variable, on: bool) {
        match (variable, on) {
            (Variable::SuperReadOnly, true) => {
                self.variables.read_only = true;
                self.variables.super_read_only = true;
                self.asks_for_super_read_only = false;
            }
            (Variable::SuperReadOnly, false) => {
                self.variables.super_read_only = false;
                self.asks_for_super_read_only = false;
            }
            (Variable::ReadOnly, true) => self.variables.read_only = true,
            (Variable::ReadOnly, false) => {
                self.variables.read_only = false;
                self.variables.super_read_only = false;
            }
            (Variable::OfflineMode, on) => {
                self.variables.offline_mode = on;
                if on {
                    self.kill_non_admin_sessions(id);
                }
            }
            (Variable::EventScheduler, on) => {
                self.variables.event_scheduler = on;
                if !on {
                    self.remove_session(SCHEDULER_SESSION);
                }
            }
            (Variable::SemiSync, on) => self.semi_sync = on,
        }
    }

    /// Kills every session except those of administrators.
    fn kill_non_admin_sessions(&mut self, by: u64) {
        let others = self
            .sessions
            .iter()
            .filter(|(id, session)| **id != by && !session.is_admin);
        let others: Vec<u64> = others.map(|(id, _)| *id).collect();
        others.into_iter().for_each(|id| self.kill(id));
    }

    /// Kills a session. A commit that waits for an acknowledgement loses its client but keeps waiting.
    pub(super) fn kill(&mut self, id: u64) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let has_client = session.has_client();
        let commits = session
            .running
            .as_mut()
            .filter(|running| running.steps.front() == Some(&Step::Acknowledgement));
        match commits {
            Some(running) => running.client_gone = true,
            None => self.remove_session(id),
        }
        if has_client {
            self.answers.push((id, Err(Refusal::Lost)));
        }
    }

    /// Removes a session with its transaction and locks.
    pub(super) fn remove_session(&mut self, id: u64) {
        let running = self.sessions.remove(&id).and_then(|session| session.running);
        if let Some(running) = running {
            self.revert_failed_fence(&running);
        }
        self.locks.release_all(Owner::Session(id));
        self.user_locks.retain(|_, holder| *holder != id);
    }
}
