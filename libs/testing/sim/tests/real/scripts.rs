//! Scripts in which two to four sessions interact on one server.

use std::time::Duration;

use bloodraven_sim::mysqld::{Statement, Variable};

/// A session. Applications have no privileges beyond their tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Client {
    App,
    OtherApp,
    Fencer,
    Admin,
}

/// A step of a script.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A session sends a statement, connecting first if necessary.
    Sends(Client, Statement),
    /// A session kills another one.
    Kills(Client, Client),
    /// Time passes until the session's statement completes.
    AwaitsResult(Client),
    /// A session is opened, or refused.
    Connects(Client),
    /// A client closes its session.
    Disconnects(Client),
    /// Sets `max_connections`.
    SetMaxConnections(usize),
    /// The server is killed and started again.
    Restarts,
}

use Client::{Admin, App, Fencer, OtherApp};
use Statement as S;
use Step::{AwaitsResult, Connects, Disconnects, Kills, Restarts, Sends, SetMaxConnections};

impl Client {
    pub(crate) const fn is_admin(self) -> bool {
        matches!(self, Self::Fencer | Self::Admin)
    }
}

const FENCE: Step = Sends(Fencer, S::Set(Variable::SuperReadOnly, true));
const UNFENCE: Step = Sends(Fencer, S::Set(Variable::ReadOnly, false));
const GO_OFFLINE: Step = Sends(Admin, S::Set(Variable::OfflineMode, true));
const GO_ONLINE: Step = Sends(Admin, S::Set(Variable::OfflineMode, false));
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
                Sends(App, WRITE),
                FENCE,
                Sends(App, WRITE),
                Sends(Admin, WRITE),
                Sends(Fencer, S::Set(Variable::SuperReadOnly, false)),
                Sends(App, WRITE),
                Sends(Admin, WRITE),
                UNFENCE,
                Sends(App, WRITE),
                Sends(App, S::Count("t")),
                Sends(App, S::Set(Variable::ReadOnly, true)),
            ],
        ),
        (
            "a fence beside a long write",
            vec![
                Sends(App, write_for(5)),
                FENCE,
                Sends(OtherApp, WRITE),
                AwaitsResult(Fencer),
                AwaitsResult(App),
                FENCE,
                Sends(App, S::Count("t")),
            ],
        ),
        (
            "a fence that comes through at the end of a write",
            vec![
                Sends(App, write_for(2)),
                FENCE,
                Sends(OtherApp, WRITE),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "one who fences, and one who opens meanwhile",
            vec![
                Sends(App, write_for(2)),
                FENCE,
                Sends(Admin, S::Set(Variable::SuperReadOnly, false)),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "read_only alone beside a write",
            vec![
                Sends(App, write_for(2)),
                Sends(Fencer, S::Set(Variable::ReadOnly, true)),
                AwaitsResult(Fencer),
                Sends(Admin, WRITE),
                FENCE,
            ],
        ),
        (
            "the writer is ended",
            vec![
                Sends(App, write_for(60)),
                FENCE,
                Kills(Admin, App),
                Sends(Admin, S::Count("t")),
            ],
        ),
        (
            "the fencer is ended while it waits",
            vec![Sends(App, write_for(2)), FENCE, Kills(Admin, Fencer), AwaitsResult(App)],
        ),
        (
            "the fencer goes away while it waits",
            vec![
                Sends(App, write_for(2)),
                FENCE,
                Disconnects(Fencer),
                Sends(Admin, S::IsLocked("guard")),
                AwaitsResult(App),
                Sends(Admin, WRITE),
            ],
        ),
        (
            "two who fence at a time",
            vec![
                Sends(App, write_for(2)),
                FENCE,
                Sends(Admin, S::Set(Variable::SuperReadOnly, true)),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "a commit that waits for an acknowledgement",
            vec![
                Sends(Admin, S::Set(Variable::SemiSync, true)),
                Sends(App, WRITE),
                FENCE,
                AwaitsResult(Fencer),
                Kills(Admin, App),
                FENCE,
                AwaitsResult(Fencer),
                Sends(Admin, S::Set(Variable::SemiSync, false)),
                FENCE,
                Sends(Admin, S::Count("t")),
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
                Sends(App, S::LockForWriting("t")),
                FENCE,
                AwaitsResult(Fencer),
                Sends(App, S::UnlockTables),
                FENCE,
            ],
        ),
        (
            "LOCK TABLES READ",
            vec![
                Sends(App, S::LockForReading("t")),
                FENCE,
                UNFENCE,
                Sends(OtherApp, WRITE),
                FENCE,
                AwaitsResult(OtherApp),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK of another session",
            vec![
                Sends(Admin, S::FlushAndLock),
                Sends(App, WRITE),
                FENCE,
                Sends(Admin, S::UnlockTables),
                Sends(App, S::Count("t")),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK of the fencer",
            vec![
                Sends(Fencer, S::FlushAndLock),
                Sends(Fencer, WRITE),
                FENCE,
                Sends(Fencer, S::UnlockTables),
                Sends(App, WRITE),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK beside a long write",
            vec![
                Sends(App, write_for(2)),
                Sends(Admin, S::FlushAndLock),
                Sends(OtherApp, WRITE),
                AwaitsResult(Admin),
                FENCE,
                Sends(Admin, S::UnlockTables),
            ],
        ),
        (
            "locks by name",
            vec![
                Sends(App, S::GetLock("guard")),
                Sends(Admin, S::GetLock("guard")),
                Sends(Admin, S::ReleaseLock("guard")),
                Sends(Admin, S::IsLocked("guard")),
                FENCE,
                Disconnects(App),
                Sends(Admin, S::GetLock("guard")),
            ],
        ),
    ]
}

/// `LOCK INSTANCE FOR BACKUP`, which every physical backup takes.
fn backups() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        (
            "a backup beside writes",
            vec![Sends(Admin, S::LockInstance), Sends(App, WRITE), FENCE, UNFENCE],
        ),
        (
            "a backup beside a schema change",
            vec![
                Sends(Admin, S::LockInstance),
                Sends(App, S::Alter("u")),
                FENCE,
                Sends(Admin, S::UnlockInstance),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "a backup on a replica",
            vec![
                Sends(Fencer, S::ChangeSource),
                Sends(Fencer, S::StartApplier),
                Sends(Admin, S::LockInstance),
                Sends(Fencer, S::StopReplica),
                Sends(Fencer, S::ResetReplica),
                FENCE,
                Kills(Fencer, Admin),
                Sends(Fencer, S::StopReplica),
                Sends(Fencer, S::ResetReplica),
            ],
        ),
        (
            "FLUSH TABLES WITH READ LOCK on a replica",
            vec![
                Sends(Fencer, S::ChangeSource),
                Sends(Fencer, S::StartApplier),
                Sends(Admin, S::FlushAndLock),
                Sends(Fencer, S::StopReplica),
                Sends(Fencer, S::ResetReplica),
            ],
        ),
        (
            "a backup beside the event scheduler",
            vec![
                Sends(Admin, S::CreateEvent),
                Sends(Admin, S::LockInstance),
                FENCE,
                AwaitsResult(Fencer),
                Sends(Fencer, S::Set(Variable::EventScheduler, false)),
                FENCE,
                UNFENCE,
                Sends(Fencer, S::Set(Variable::EventScheduler, true)),
                FENCE,
                Sends(Admin, S::UnlockInstance),
                AwaitsResult(Fencer),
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
                Sends(App, S::Begin),
                Sends(App, WRITE),
                FENCE,
                Sends(App, S::Commit),
                Sends(App, S::Count("t")),
            ],
        ),
        (
            "an open transaction of the fencer",
            vec![
                Sends(Fencer, S::Begin),
                Sends(Fencer, WRITE),
                FENCE,
                Sends(Fencer, S::Rollback),
                FENCE,
                Sends(Admin, S::Count("t")),
            ],
        ),
        (
            "a commit under FLUSH TABLES WITH READ LOCK",
            vec![
                Sends(App, S::Begin),
                Sends(App, WRITE),
                Sends(Admin, S::FlushAndLock),
                Sends(App, S::Commit),
                AwaitsResult(App),
                Sends(App, S::Commit),
                FENCE,
                Sends(Admin, S::UnlockTables),
                Sends(Admin, S::Count("t")),
            ],
        ),
        (
            "a schema change behind an open transaction",
            vec![
                Sends(App, S::Begin),
                Sends(App, WRITE),
                Sends(OtherApp, S::Alter("t")),
                FENCE,
                Sends(App, S::Rollback),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "a prepared transaction is committed after the fence",
            vec![
                Sends(App, S::XaStart(1)),
                Sends(App, WRITE),
                Sends(App, S::XaEnd(1)),
                Sends(App, S::XaPrepare(1)),
                Disconnects(App),
                FENCE,
                Sends(Admin, S::XaRecover),
                Sends(Admin, S::XaCommit(1)),
                Sends(Admin, S::Count("t")),
                Sends(Admin, S::XaCommit(1)),
            ],
        ),
        (
            "a transaction is prepared and committed after the fence",
            vec![
                Sends(App, S::XaStart(2)),
                Sends(App, WRITE),
                Sends(App, S::XaEnd(2)),
                FENCE,
                Sends(App, S::XaPrepare(2)),
                Sends(App, S::XaCommit(2)),
                Sends(Admin, S::Count("t")),
            ],
        ),
        (
            "a prepared transaction and a table",
            vec![
                Sends(App, S::XaStart(3)),
                Sends(App, WRITE),
                Sends(App, S::XaEnd(3)),
                Sends(App, S::XaPrepare(3)),
                Sends(OtherApp, S::Alter("t")),
                FENCE,
                Sends(Admin, S::XaRollback(3)),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "a prepared transaction under FLUSH TABLES WITH READ LOCK",
            vec![
                Sends(App, S::XaStart(4)),
                Sends(App, WRITE),
                Sends(App, S::XaEnd(4)),
                Sends(Admin, S::FlushAndLock),
                Sends(App, S::XaPrepare(4)),
                Sends(Admin, S::UnlockTables),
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
                Sends(App, write_for(60)),
                FENCE,
                GO_OFFLINE,
                Connects(OtherApp),
                GO_ONLINE,
                Connects(OtherApp),
                Sends(Admin, S::Count("t")),
            ],
        ),
        (
            "offline_mode leaves administrators alone",
            vec![
                Sends(Admin, write_for(5)),
                FENCE,
                AwaitsResult(Fencer),
                Sends(Fencer, S::Set(Variable::OfflineMode, true)),
                FENCE,
                AwaitsResult(Admin),
                AwaitsResult(Fencer),
            ],
        ),
        (
            "a transaction of a client that is thrown out",
            vec![
                Sends(App, S::Begin),
                Sends(App, WRITE),
                GO_OFFLINE,
                FENCE,
                Sends(Admin, S::Count("t")),
            ],
        ),
        (
            "a full server",
            vec![
                SetMaxConnections(3),
                Connects(App),
                Connects(Fencer),
                Connects(OtherApp),
                Connects(Admin),
                Disconnects(App),
                Connects(OtherApp),
            ],
        ),
        (
            "a restart",
            vec![
                Sends(App, S::XaStart(5)),
                Sends(App, WRITE),
                Sends(App, S::XaEnd(5)),
                Sends(App, S::XaPrepare(5)),
                Sends(OtherApp, S::Begin),
                Sends(OtherApp, WRITE),
                Sends(Admin, S::LockInstance),
                Sends(Fencer, S::Set(Variable::OfflineMode, true)),
                Restarts,
                Sends(App, WRITE),
                Sends(Admin, S::XaRecover),
                Sends(Admin, S::XaCommit(5)),
                Sends(Admin, S::Count("t")),
                UNFENCE,
                Sends(App, WRITE),
            ],
        ),
    ]
}
