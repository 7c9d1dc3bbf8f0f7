//! Scripts in which two to four sessions interact on one server.

use std::time::Duration;

use bloodraven_sim::mysqld::{Statement, Variable};

/// A session. Applications have no privileges beyond their tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Who {
    App,
    OtherApp,
    Fencer,
    Admin,
}

/// A step of a script.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A session sends a statement, connecting first if necessary.
    Does(Who, Statement),
    /// A session kills another one.
    Kills(Who, Who),
    /// Time passes until the session's statement completes.
    IsAnswered(Who),
    /// A session is opened, or refused.
    Connects(Who),
    /// A client closes its session.
    Leaves(Who),
    /// Sets `max_connections`.
    HasPlaces(usize),
    /// The server is killed and started again.
    Restarts,
}

use Statement as S;
use Step::{Connects, Does, HasPlaces, IsAnswered, Kills, Leaves, Restarts};
use Who::{Admin, App, Fencer, OtherApp};

impl Who {
    pub(crate) const fn is_admin(self) -> bool {
        matches!(self, Self::Fencer | Self::Admin)
    }
}

const FENCE: Step = Does(Fencer, S::Set(Variable::SuperReadOnly, true));
const UNFENCE: Step = Does(Fencer, S::Set(Variable::ReadOnly, false));
const SHUT_OUT: Step = Does(Admin, S::Set(Variable::OfflineMode, true));
const LET_IN: Step = Does(Admin, S::Set(Variable::OfflineMode, false));
const WRITE: S = S::Insert {
    into: "t",
    takes: Duration::ZERO,
};

/// A write that runs for `seconds` before it commits.
const fn write_for(seconds: u64) -> S {
    S::Insert {
        into: "t",
        takes: Duration::from_secs(seconds),
    }
}

/// Every script with its name.
pub(crate) fn scripts() -> Vec<(&'static str, Vec<Step>)> {
    [fences(), locks(), backups(), transactions(), sessions()].concat()
}

/// Fences with concurrent writes.
fn fences() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        (
            "a fence and what is written after it",
            vec![
                Does(App, WRITE),
                FENCE,
                Does(App, WRITE),
                Does(Admin, WRITE),
                Does(Fencer, S::Set(Variable::SuperReadOnly, false)),
                Does(App, WRITE),
                Does(Admin, WRITE),
                UNFENCE,
                Does(App, WRITE),
                Does(App, S::Count("t")),
                Does(App, S::Set(Variable::ReadOnly, true)),
            ],
        ),
        (
            "a fence beside a long write",
            vec![
                Does(App, write_for(5)),
                FENCE,
                Does(OtherApp, WRITE),
                IsAnswered(Fencer),
                IsAnswered(App),
                FENCE,
                Does(App, S::Count("t")),
            ],
        ),
        (
            "a fence that comes through at the end of a write",
            vec![
                Does(App, write_for(2)),
                FENCE,
                Does(OtherApp, WRITE),
                IsAnswered(Fencer),
            ],
        ),
        (
            "one who fences, and one who opens meanwhile",
            vec![
                Does(App, write_for(2)),
                FENCE,
                Does(Admin, S::Set(Variable::SuperReadOnly, false)),
                IsAnswered(Fencer),
            ],
        ),
        (
            "read_only alone beside a write",
            vec![
                Does(App, write_for(2)),
                Does(Fencer, S::Set(Variable::ReadOnly, true)),
                IsAnswered(Fencer),
                Does(Admin, WRITE),
                FENCE,
            ],
        ),
        (
            "the writer is ended",
            vec![
                Does(App, write_for(60)),
                FENCE,
                Kills(Admin, App),
                Does(Admin, S::Count("t")),
            ],
        ),
        (
            "the fencer is ended while it waits",
            vec![Does(App, write_for(2)), FENCE, Kills(Admin, Fencer), IsAnswered(App)],
        ),
        (
            "the fencer goes away while it waits",
            vec![
                Does(App, write_for(2)),
                FENCE,
                Leaves(Fencer),
                Does(Admin, S::IsLocked("guard")),
                IsAnswered(App),
                Does(Admin, WRITE),
            ],
        ),
        (
            "two who fence at a time",
            vec![
                Does(App, write_for(2)),
                FENCE,
                Does(Admin, S::Set(Variable::SuperReadOnly, true)),
                IsAnswered(Fencer),
            ],
        ),
        (
            "a commit that waits for an acknowledgement",
            vec![
                Does(Admin, S::Set(Variable::SemiSync, true)),
                Does(App, WRITE),
                FENCE,
                IsAnswered(Fencer),
                Kills(Admin, App),
                FENCE,
                IsAnswered(Fencer),
                Does(Admin, S::Set(Variable::SemiSync, false)),
                FENCE,
                Does(Admin, S::Count("t")),
            ],
        ),
    ]
}

/// Locks held by idle sessions.
fn locks() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        (
            "LOCK TABLES WRITE",
            vec![
                Does(App, S::LockForWriting("t")),
                FENCE,
                IsAnswered(Fencer),
                Does(App, S::UnlockTables),
                FENCE,
            ],
        ),
        (
            "LOCK TABLES READ",
            vec![
                Does(App, S::LockForReading("t")),
                FENCE,
                UNFENCE,
                Does(OtherApp, WRITE),
                FENCE,
                IsAnswered(OtherApp),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK of another session",
            vec![
                Does(Admin, S::FlushAndLock),
                Does(App, WRITE),
                FENCE,
                Does(Admin, S::UnlockTables),
                Does(App, S::Count("t")),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK of the fencer",
            vec![
                Does(Fencer, S::FlushAndLock),
                Does(Fencer, WRITE),
                FENCE,
                Does(Fencer, S::UnlockTables),
                Does(App, WRITE),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK beside a long write",
            vec![
                Does(App, write_for(2)),
                Does(Admin, S::FlushAndLock),
                Does(OtherApp, WRITE),
                IsAnswered(Admin),
                FENCE,
                Does(Admin, S::UnlockTables),
            ],
        ),
        (
            "locks by name",
            vec![
                Does(App, S::GetLock("guard")),
                Does(Admin, S::GetLock("guard")),
                Does(Admin, S::ReleaseLock("guard")),
                Does(Admin, S::IsLocked("guard")),
                FENCE,
                Leaves(App),
                Does(Admin, S::GetLock("guard")),
            ],
        ),
    ]
}

/// `LOCK INSTANCE FOR BACKUP`, which every physical backup takes.
fn backups() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        (
            "a backup beside writes",
            vec![Does(Admin, S::LockInstance), Does(App, WRITE), FENCE, UNFENCE],
        ),
        (
            "a backup beside a schema change",
            vec![
                Does(Admin, S::LockInstance),
                Does(App, S::Alter("u")),
                FENCE,
                Does(Admin, S::UnlockInstance),
                IsAnswered(Fencer),
            ],
        ),
        (
            "a backup on a replica",
            vec![
                Does(Fencer, S::ChangeSource),
                Does(Fencer, S::StartApplier),
                Does(Admin, S::LockInstance),
                Does(Fencer, S::StopReplica),
                Does(Fencer, S::ResetReplica),
                FENCE,
                Kills(Fencer, Admin),
                Does(Fencer, S::StopReplica),
                Does(Fencer, S::ResetReplica),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK on a replica",
            vec![
                Does(Fencer, S::ChangeSource),
                Does(Fencer, S::StartApplier),
                Does(Admin, S::FlushAndLock),
                Does(Fencer, S::StopReplica),
                Does(Fencer, S::ResetReplica),
            ],
        ),
        (
            "a backup beside the event scheduler",
            vec![
                Does(Admin, S::CreateEvent),
                Does(Admin, S::LockInstance),
                FENCE,
                IsAnswered(Fencer),
                Does(Fencer, S::Set(Variable::EventScheduler, false)),
                FENCE,
                UNFENCE,
                Does(Fencer, S::Set(Variable::EventScheduler, true)),
                FENCE,
                Does(Admin, S::UnlockInstance),
                IsAnswered(Fencer),
            ],
        ),
    ]
}

/// Transactions that are open when the fence is applied.
fn transactions() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        (
            "an open transaction",
            vec![
                Does(App, S::Begin),
                Does(App, WRITE),
                FENCE,
                Does(App, S::Commit),
                Does(App, S::Count("t")),
            ],
        ),
        (
            "an open transaction of the fencer",
            vec![
                Does(Fencer, S::Begin),
                Does(Fencer, WRITE),
                FENCE,
                Does(Fencer, S::Rollback),
                FENCE,
                Does(Admin, S::Count("t")),
            ],
        ),
        (
            "a commit under FLUSH TABLES WITH READ LOCK",
            vec![
                Does(App, S::Begin),
                Does(App, WRITE),
                Does(Admin, S::FlushAndLock),
                Does(App, S::Commit),
                IsAnswered(App),
                Does(App, S::Commit),
                FENCE,
                Does(Admin, S::UnlockTables),
                Does(Admin, S::Count("t")),
            ],
        ),
        (
            "a schema change behind an open transaction",
            vec![
                Does(App, S::Begin),
                Does(App, WRITE),
                Does(OtherApp, S::Alter("t")),
                FENCE,
                Does(App, S::Rollback),
                IsAnswered(Fencer),
            ],
        ),
        (
            "a prepared transaction is committed after the fence",
            vec![
                Does(App, S::XaStart(1)),
                Does(App, WRITE),
                Does(App, S::XaEnd(1)),
                Does(App, S::XaPrepare(1)),
                Leaves(App),
                FENCE,
                Does(Admin, S::XaRecover),
                Does(Admin, S::XaCommit(1)),
                Does(Admin, S::Count("t")),
                Does(Admin, S::XaCommit(1)),
            ],
        ),
        (
            "a transaction is prepared and committed after the fence",
            vec![
                Does(App, S::XaStart(2)),
                Does(App, WRITE),
                Does(App, S::XaEnd(2)),
                FENCE,
                Does(App, S::XaPrepare(2)),
                Does(App, S::XaCommit(2)),
                Does(Admin, S::Count("t")),
            ],
        ),
        (
            "a prepared transaction and a table",
            vec![
                Does(App, S::XaStart(3)),
                Does(App, WRITE),
                Does(App, S::XaEnd(3)),
                Does(App, S::XaPrepare(3)),
                Does(OtherApp, S::Alter("t")),
                FENCE,
                Does(Admin, S::XaRollback(3)),
                IsAnswered(Fencer),
            ],
        ),
        (
            "a prepared transaction under FLUSH TABLES WITH READ LOCK",
            vec![
                Does(App, S::XaStart(4)),
                Does(App, WRITE),
                Does(App, S::XaEnd(4)),
                Does(Admin, S::FlushAndLock),
                Does(App, S::XaPrepare(4)),
                Does(Admin, S::UnlockTables),
            ],
        ),
    ]
}

/// Connection limits, `offline_mode`, and the state that survives a restart.
fn sessions() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        (
            "offline_mode ends applications",
            vec![
                Does(App, write_for(60)),
                FENCE,
                SHUT_OUT,
                Connects(OtherApp),
                LET_IN,
                Connects(OtherApp),
                Does(Admin, S::Count("t")),
            ],
        ),
        (
            "offline_mode leaves administrators alone",
            vec![
                Does(Admin, write_for(5)),
                FENCE,
                IsAnswered(Fencer),
                Does(Fencer, S::Set(Variable::OfflineMode, true)),
                FENCE,
                IsAnswered(Admin),
                IsAnswered(Fencer),
            ],
        ),
        (
            "a transaction of a client that is thrown out",
            vec![
                Does(App, S::Begin),
                Does(App, WRITE),
                SHUT_OUT,
                FENCE,
                Does(Admin, S::Count("t")),
            ],
        ),
        (
            "a full server",
            vec![
                HasPlaces(3),
                Connects(App),
                Connects(Fencer),
                Connects(OtherApp),
                Connects(Admin),
                Leaves(App),
                Connects(OtherApp),
            ],
        ),
        (
            "a restart",
            vec![
                Does(App, S::XaStart(5)),
                Does(App, WRITE),
                Does(App, S::XaEnd(5)),
                Does(App, S::XaPrepare(5)),
                Does(OtherApp, S::Begin),
                Does(OtherApp, WRITE),
                Does(Admin, S::LockInstance),
                Does(Fencer, S::Set(Variable::OfflineMode, true)),
                Restarts,
                Does(App, WRITE),
                Does(Admin, S::XaRecover),
                Does(Admin, S::XaCommit(5)),
                Does(Admin, S::Count("t")),
                UNFENCE,
                Does(App, WRITE),
            ],
        ),
    ]
}
