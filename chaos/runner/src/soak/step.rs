//! The steps that episodes are made of, and their properties. `inject` executes them.

use std::fmt;
use std::time::Duration;

use bloodraven_stack::Component;

/// A site, identified by its role when a step starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    /// The `PrimaryCandidate` that is not the primary.
    Candidate,
    DisasterRecovery,
}

/// A setting, an administrator's action, a fault, or a request for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The argument of `CHANGE REPLICATION FILTER`.
    Filter(&'static str),
    SourceDelay,
    Compression,
    EventSchedulerOff,
    ExtraChannel,
    NamedChannel,

    DumpLocks,
    GlobalReadLock,
    Ddl,
    /// The kind of log that is flushed on every site.
    FlushLogs(&'static str),
    PurgeBinaryLogs,
    ResetBinaryLogs,
    /// The length of the new replication password.
    RotatePassword(usize),
    LockReplicationAccount,
    /// `IO_THREAD` or `SQL_THREAD`.
    StopThread(&'static str),
    IdleRootSession,
    IdleSessions,
    PauseSite,
    ReapplyGroup,
    DeleteLease,

    KillServer,
    FreezeServer,
    KillSidecar,
    FreezeSidecar,
    KillController(Component),
    FreezeController(Component),
    Isolate,
    CutReplicas,
    /// Milliseconds in each direction.
    ReplicaLatency(u64),
    /// Milliseconds in each direction.
    NetworkLatency(u64),
    /// Milliseconds for each write of a controller.
    ApiLatency(u64),

    PlannedFailover,
}

/// An action at a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) role: Role,
    /// The step is undone after this time. `None` means at the end of its round or episode.
    pub(super) duration: Option<Duration>,
}

impl Action {
    pub(super) const fn at(self, role: Role) -> Step {
        Step {
            action: self,
            role,
            duration: None,
        }
    }

    /// Whether the action cannot be undone completely, so that the next episode needs a new group.
    pub(super) const fn is_permanent(self) -> bool {
        matches!(
            self,
            Self::Filter(_)
                | Self::NamedChannel
                | Self::FlushLogs(_)
                | Self::ResetBinaryLogs
                | Self::RotatePassword(_)
                | Self::LockReplicationAccount
        )
    }

    /// Whether the site is out of service while the action is in effect.
    pub(super) const fn disables_site(self) -> bool {
        matches!(self, Self::KillServer | Self::Isolate | Self::PauseSite)
    }

    /// Whether the status cannot be updated while the action is in effect.
    pub(super) const fn stops_controller(self) -> bool {
        matches!(self, Self::KillController(_) | Self::FreezeController(_))
    }

    /// Keywords by which the status can name this action, if only an administrator can restore writes by undoing it. No other
    /// action is an acceptable reason for a write outage.
    pub(super) const fn cause_keywords(self) -> &'static [&'static str] {
        if matches!(self, Self::Filter(_)) {
            &["filter", "replicate_"]
        } else if matches!(self, Self::NamedChannel | Self::ExtraChannel) {
            &["channel"]
        } else if matches!(self, Self::RotatePassword(length) if length > 32) {
            &["password"]
        } else if matches!(self, Self::LockReplicationAccount) {
            &["account is locked", "access denied", "3118"]
        } else {
            &[]
        }
    }
}

impl Step {
    pub(super) const fn with_duration(mut self, seconds: u64) -> Self {
        self.duration = Some(Duration::from_secs(seconds));
        self
    }

    /// The minimum time to observe the group after the step, because writes can continue for a while before the step takes effect.
    pub(super) fn min_observation(self) -> Duration {
        let outlasts_lease = matches!(
            self.action,
            Action::Isolate | Action::KillSidecar | Action::FreezeSidecar
        );
        let seconds = if outlasts_lease && self.role == Role::Primary && self.duration.is_none() {
            12
        } else if self.action == Action::ResetBinaryLogs {
            // Long enough for the primary to pass the transaction number that it had before.
            12
        } else if matches!(self.action, Action::CutReplicas | Action::LockReplicationAccount) {
            4
        } else {
            1
        };
        Duration::from_secs(seconds)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let site = match self.role {
            Role::Primary => "the primary",
            Role::Candidate => "the other candidate",
            Role::DisasterRecovery => "the DR site",
        };
        let text = match self.action {
            Action::Filter(filter) => format!("set {filter} on {site}"),
            Action::SourceDelay => format!("set SOURCE_DELAY=3600 on {site}"),
            Action::Compression => format!("compress the replication connection of {site}"),
            Action::EventSchedulerOff => format!("set event_scheduler=OFF on {site}"),
            Action::ExtraChannel => format!("add a second replication channel on {site}"),
            Action::NamedChannel => format!("move {site} to a named replication channel"),
            Action::DumpLocks => format!("hold the table locks of mysqldump on {site}"),
            Action::GlobalReadLock => format!("hold FLUSH TABLES WITH READ LOCK on {site}"),
            Action::Ddl => format!("create, rebuild and drop tables on {site}"),
            Action::FlushLogs(kind) => format!("run FLUSH {kind} LOGS on every site"),
            Action::PurgeBinaryLogs => format!("purge the binary logs of {site}"),
            Action::ResetBinaryLogs => format!("run RESET BINARY LOGS AND GTIDS on {site}"),
            Action::RotatePassword(length) => format!("rotate the replication password to {length} characters"),
            Action::LockReplicationAccount => format!("lock the replication account on {site}"),
            Action::StopThread(thread) => format!("run STOP REPLICA {thread} on {site}"),
            Action::IdleRootSession => format!("keep an idle root session on {site}"),
            Action::IdleSessions => format!("keep 100 idle application sessions on {site}"),
            Action::PauseSite => format!("pause {site} with kubectl bloodraven"),
            Action::ReapplyGroup => "delete the group object and apply it again".to_owned(),
            Action::DeleteLease => "delete the write Lease".to_owned(),
            Action::KillServer => format!("kill mysqld of {site}"),
            Action::FreezeServer => format!("freeze mysqld of {site}"),
            Action::KillSidecar => format!("kill the sidecar of {site}"),
            Action::FreezeSidecar => format!("freeze the sidecar of {site}"),
            Action::KillController(program) => format!("kill {program}"),
            Action::FreezeController(program) => format!("freeze {program}"),
            Action::Isolate => format!("cut {site} off from all but its applications"),
            Action::CutReplicas => format!("cut only the replication links of {site}"),
            Action::ReplicaLatency(ms) => format!("delay the replication link of {site} by {ms} ms each way"),
            Action::NetworkLatency(ms) => format!("delay all links to the sites by {ms} ms each way"),
            Action::ApiLatency(ms) => format!("delay the controllers' writes to the API server by {ms} ms"),
            Action::PlannedFailover => format!("request a planned failover to {site}"),
        };
        match self.duration {
            Some(duration) => write!(formatter, "{text} for {} s", duration.as_secs()),
            None => formatter.write_str(&text),
        }
    }
}
