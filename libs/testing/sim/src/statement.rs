//! The statements that a session can send, and their faults.

use std::time::Duration;

use bloodraven_ports::{
    ApplicationSession, BlockingSession, DatabaseError, ReplicationSource, RoleLockAcquired, SemiSync,
    ServerExamination, ServerObservation,
};
use bloodraven_types::observation::ScheduledEvent;
use bloodraven_types::{ServerUuid, SiteName};

/// A kind of statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "each variant is the port method of the same name")]
pub enum Kind {
    Open,
    Observe,
    Executed,
    AcquireRoleLock,
    ReleaseRoleLock,
    SetSuperReadOnly,
    OpenForWrites,
    ApplicationSessions,
    Kill,
    FenceBlockers,
    Examine,
    SetSemiSyncSource,
    SemiSync,
    ProtectCommits,
    SetSemiSyncReplica,
    FenceUnacknowledged,
    StopReceiver,
    StartReceiver,
    ReplicationLogin,
    WaitForExecuted,
    StopReplica,
    HasPartialTransaction,
    KillWaitingAppliers,
    ReceiveFrom,
    FollowSource,
    ResetReplicaAll,
    ChangeSource,
    StartReplica,
    ApplyRelayLog,
    ScheduledEvents,
    EnableEvent,
    PrepareForClone,
    CloneFrom,
    EnableOfflineMode,
    DisableOfflineMode,
}

/// A statement as it is sent.
#[derive(Clone, Debug)]
pub(crate) enum Statement {
    Observe,
    Executed,
    AcquireRoleLock,
    ReleaseRoleLock,
    SetSuperReadOnly,
    OpenForWrites,
    ApplicationSessions,
    Kill(u64),
    FenceBlockers(Duration),
    Examine,
    SetSemiSyncSource(bool),
    SemiSync,
    ProtectCommits(u32),
    SetSemiSyncReplica(bool),
    FenceUnacknowledged,
    StopReceiver,
    StartReceiver,
    /// The caller parses the set as the server would, and implements the wait by polling.
    WaitForExecuted,
    StopReplica,
    HasPartialTransaction,
    KillWaitingAppliers,
    ReceiveFrom(ReplicationSource),
    FollowSource(ReplicationSource, bloodraven_gtid::GtidSet),
    ResetReplicaAll(bloodraven_gtid::GtidSet),
    ChangeSource(ReplicationSource, bloodraven_gtid::GtidSet),
    StartReplica,
    ApplyRelayLog {
        drop_delay: bool,
        limit: Option<u64>,
    },
    ScheduledEvents,
    EnableEvent(ScheduledEvent),
    PrepareForClone {
        discards: bool,
    },
    CloneFrom(ReplicationSource),
    EnableOfflineMode,
    DisableOfflineMode,
}

/// The error number and message with which a server refuses a statement.
pub(crate) type Refusal = (u16, &'static str);

/// A server's response.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    Done,
    Observation(Box<ServerObservation>),
    Executed(ServerUuid, String),
    Taken(RoleLockAcquired),
    Applications(Vec<ApplicationSession>),
    Blockers(Vec<BlockingSession>),
    Examination(Box<ServerExamination>),
    SemiSync(SemiSync),
    Events(Vec<ScheduledEvent>),
    Waits(bool),
}

/// Whether a statement whose response is lost takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The statement never takes effect.
    Never,
    /// The statement takes effect before the caller times out.
    Before,
    /// The statement takes effect this long after the caller times out, unless the session is killed first.
    Later(Duration),
}

/// A fault in a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The server refuses the statement with this error number.
    Refuse(u16),
    /// The statement is delayed by this duration.
    Slow(Duration),
    /// The statement times out, and its session is killed and confirmed gone.
    Killed {
        /// Whether the statement took effect first.
        applied: bool,
    },
    /// The statement times out, and it is unknown whether its session is gone.
    Unsettled(Applied),
    /// The connection breaks and nothing arrives.
    Unreachable,
}

/// A fault that is armed for matching statements.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) site: SiteName,
    pub(crate) kind: Option<Kind>,
    pub(crate) skip: u32,
    pub(crate) times: u32,
    pub(crate) fault: Fault,
}

impl Kind {
    /// Whether the statement changes a role or the replication that a role depends on. These statements need the claim.
    pub const fn changes_role(self) -> bool {
        match self {
            Self::SetSuperReadOnly
            | Self::FenceUnacknowledged
            | Self::OpenForWrites
            | Self::StopReceiver
            | Self::StartReceiver
            | Self::StopReplica
            | Self::ReceiveFrom
            | Self::FollowSource
            | Self::KillWaitingAppliers
            | Self::ResetReplicaAll
            | Self::ChangeSource
            | Self::StartReplica
            | Self::ApplyRelayLog
            | Self::PrepareForClone
            | Self::EnableOfflineMode
            | Self::CloneFrom => true,
            Self::Open
            | Self::Observe
            | Self::Executed
            | Self::AcquireRoleLock
            | Self::ReleaseRoleLock
            | Self::ApplicationSessions
            | Self::Kill
            | Self::FenceBlockers
            | Self::Examine
            | Self::SetSemiSyncSource
            | Self::SemiSync
            | Self::ProtectCommits
            | Self::SetSemiSyncReplica
            | Self::ReplicationLogin
            | Self::WaitForExecuted
            | Self::HasPartialTransaction
            | Self::ScheduledEvents
            | Self::EnableEvent
            | Self::DisableOfflineMode => false,
        }
    }

    /// Whether the statement changes any state, so that a lost response leaves its outcome unknown.
    pub const fn changes_state(self) -> bool {
        self.changes_role()
            || matches!(
                self,
                Self::Kill
                    | Self::SetSemiSyncSource
                    | Self::ProtectCommits
                    | Self::SetSemiSyncReplica
                    | Self::EnableEvent
                    | Self::DisableOfflineMode
            )
    }

    /// The statement's text for messages.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Open => DatabaseError::LOGIN_STATEMENT,
            Self::Observe => "SELECT everything",
            Self::Executed => "SELECT @@server_uuid, @@GLOBAL.gtid_executed",
            Self::AcquireRoleLock => "SELECT GET_LOCK('bloodraven.authority')",
            Self::ReleaseRoleLock => "DO RELEASE_LOCK('bloodraven.authority')",
            Self::SetSuperReadOnly => "SET GLOBAL super_read_only = ON",
            Self::OpenForWrites => "SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF",
            Self::ApplicationSessions => "SELECT application sessions",
            Self::Kill => "KILL CONNECTION",
            Self::FenceBlockers => "SELECT what a fence would wait for",
            Self::Examine => "SELECT what a planned failover may meet",
            Self::SetSemiSyncSource => "SET GLOBAL rpl_semi_sync_source_enabled",
            Self::SemiSync => "SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_%'",
            Self::ProtectCommits => "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count, …",
            Self::SetSemiSyncReplica => "SET GLOBAL rpl_semi_sync_replica_enabled",
            Self::FenceUnacknowledged => "SET GLOBAL offline_mode = ON, …, GLOBAL super_read_only = ON",
            Self::StopReceiver => "STOP REPLICA IO_THREAD",
            Self::StartReceiver => "START REPLICA IO_THREAD",
            Self::ReplicationLogin => "(connect with the replication account)",
            Self::WaitForExecuted => "SELECT WAIT_FOR_EXECUTED_GTID_SET",
            Self::StopReplica => "STOP REPLICA",
            Self::HasPartialTransaction => "SHOW REPLICA STATUS",
            Self::KillWaitingAppliers => "KILL the appliers that wait",
            Self::ReceiveFrom => "CHANGE REPLICATION SOURCE TO; START REPLICA IO_THREAD",
            Self::FollowSource => "CHANGE REPLICATION SOURCE TO; START REPLICA USER",
            Self::ResetReplicaAll => "RESET REPLICA ALL",
            Self::ChangeSource => "CHANGE REPLICATION SOURCE TO",
            Self::StartReplica => "START REPLICA",
            Self::ApplyRelayLog => "START REPLICA SQL_THREAD",
            Self::ScheduledEvents => "SELECT events",
            Self::EnableEvent => "ALTER EVENT ENABLE",
            Self::PrepareForClone => "SELECT GET_LOCK('bloodraven.clone')",
            Self::CloneFrom => "CLONE INSTANCE",
            Self::EnableOfflineMode => "SET GLOBAL offline_mode = ON",
            Self::DisableOfflineMode => "SET GLOBAL offline_mode = OFF",
        }
    }
}

impl Statement {
    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Observe => Kind::Observe,
            Self::Executed => Kind::Executed,
            Self::AcquireRoleLock => Kind::AcquireRoleLock,
            Self::ReleaseRoleLock => Kind::ReleaseRoleLock,
            Self::SetSuperReadOnly => Kind::SetSuperReadOnly,
            Self::OpenForWrites => Kind::OpenForWrites,
            Self::ApplicationSessions => Kind::ApplicationSessions,
            Self::Kill(_) => Kind::Kill,
            Self::FenceBlockers(_) => Kind::FenceBlockers,
            Self::Examine => Kind::Examine,
            Self::SetSemiSyncSource(_) => Kind::SetSemiSyncSource,
            Self::SemiSync => Kind::SemiSync,
            Self::ProtectCommits(_) => Kind::ProtectCommits,
            Self::SetSemiSyncReplica(_) => Kind::SetSemiSyncReplica,
            Self::FenceUnacknowledged => Kind::FenceUnacknowledged,
            Self::StopReceiver => Kind::StopReceiver,
            Self::StartReceiver => Kind::StartReceiver,
            Self::WaitForExecuted => Kind::WaitForExecuted,
            Self::StopReplica => Kind::StopReplica,
            Self::HasPartialTransaction => Kind::HasPartialTransaction,
            Self::KillWaitingAppliers => Kind::KillWaitingAppliers,
            Self::ReceiveFrom(_) => Kind::ReceiveFrom,
            Self::FollowSource(..) => Kind::FollowSource,
            Self::ResetReplicaAll(_) => Kind::ResetReplicaAll,
            Self::ChangeSource(..) => Kind::ChangeSource,
            Self::StartReplica => Kind::StartReplica,
            Self::ApplyRelayLog { .. } => Kind::ApplyRelayLog,
            Self::ScheduledEvents => Kind::ScheduledEvents,
            Self::EnableEvent(_) => Kind::EnableEvent,
            Self::PrepareForClone { .. } => Kind::PrepareForClone,
            Self::CloneFrom(_) => Kind::CloneFrom,
            Self::EnableOfflineMode => Kind::EnableOfflineMode,
            Self::DisableOfflineMode => Kind::DisableOfflineMode,
        }
    }
}

impl Rule {
    /// Returns the fault if it applies to this statement, and counts the match.
    pub(crate) fn match_fault(&mut self, site: &SiteName, kind: Kind) -> Option<Fault> {
        if self.site != *site || self.kind.is_some_and(|waited| waited != kind) || self.times == 0 {
            return None;
        }
        if self.skip > 0 {
            self.skip -= 1;
            return None;
        }
        self.times -= 1;
        Some(self.fault.clone())
    }
}

pub(crate) fn refused(site: &SiteName, kind: Kind, code: u16, detail: &str) -> DatabaseError {
    DatabaseError::Refused {
        site: site.clone(),
        statement: kind.text().to_owned(),
        code,
        detail: detail.to_owned(),
    }
}

/// The port's error for a missing response: `Unreachable` for a read, `Unsettled` for a change.
pub(crate) fn no_response_error(site: &SiteName, kind: Kind, detail: &str) -> DatabaseError {
    let site = site.clone();
    let detail = detail.to_owned();
    if kind.changes_state() {
        DatabaseError::OutcomeUnknown {
            site,
            statement: kind.text().to_owned(),
            detail,
        }
    } else {
        DatabaseError::Unreachable { site, detail }
    }
}
