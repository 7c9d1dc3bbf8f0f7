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
    /// The other candidate and the DR site exchange their roles in the spec.
    SwapRoles,
    Reclone,
    /// An empty fourth site joins with this role.
    AddSite(&'static str),

    MyIsamTable,
    MemoryTable,
    /// Clients that connect for each request, and fill `max_connections` within seconds if commits wait.
    ConnectionPressure,
    /// The number of rows, of about 100 bytes each.
    LargeTransaction(u64),

    KillServer,
    FreezeServer,
    KillSidecar,
    FreezeSidecar,
    KillController(Component),
    FreezeController(Component),
    Isolate,
    ReplaceVolume,
    /// Milliseconds for each sync of the binary log. On a replica this slows the applier, but not the receiver.
    SlowDisk(u64),
    CutReplicas,
    ResetReplicas,
    /// Mbit/s on the link by which the site replicates.
    Bandwidth(u32),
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
    /// The time between the previous step and this one.
    pub(super) delay: Duration,
    /// The step is undone after this time. `None` means at the end of its round or episode.
    pub(super) duration: Option<Duration>,
}

impl Action {
    pub(super) const fn at(self, role: Role) -> Step {
        Step {
            action: self,
            role,
            delay: Duration::ZERO,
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
                | Self::SwapRoles
                | Self::MyIsamTable
                | Self::MemoryTable
        )
    }

    /// Whether the action may leave a site that no suggested command returns to service.
    pub(super) const fn may_prevent_repair(self) -> bool {
        self.is_permanent() && !matches!(self, Self::MemoryTable | Self::SwapRoles)
    }

    /// Whether the site is out of service while the action is in effect.
    pub(super) const fn disables_site(self) -> bool {
        matches!(self, Self::KillServer | Self::Isolate | Self::PauseSite)
    }

    /// Whether the site's server or sidecar is unavailable while the action is in effect.
    pub(super) const fn takes_site_away(self) -> bool {
        self.disables_site() || matches!(self, Self::FreezeServer | Self::KillSidecar | Self::FreezeSidecar)
    }

    /// Whether `Ready` may stay `True` without commits: the status cannot be updated, or a commit is slow but not stuck.
    pub(super) const fn suspends_ready_check(self) -> bool {
        matches!(
            self,
            Self::KillController(_) | Self::FreezeController(_) | Self::Bandwidth(_)
        )
    }

    /// Keywords by which the status can name this action, if only an administrator can restore writes by undoing it.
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

    pub(super) const fn after(mut self, seconds: u64) -> Self {
        self.delay = Duration::from_secs(seconds);
        self
    }

    /// Whether the step is only work for the primary, or a fault of a replica or a replication link that destroys nothing.
    pub(super) fn is_harmless(self) -> bool {
        let is_site_fault = self.action.takes_site_away() || matches!(self.action, Action::SlowDisk(_));
        (is_site_fault && self.role != Role::Primary)
            || matches!(
                self.action,
                Action::Ddl
                    | Action::MyIsamTable
                    | Action::MemoryTable
                    | Action::ConnectionPressure
                    | Action::LargeTransaction(_)
                    | Action::IdleSessions
                    | Action::StopThread(_)
                    | Action::CutReplicas
                    | Action::ResetReplicas
                    | Action::Bandwidth(_)
                    | Action::ReplicaLatency(_)
            )
    }

    /// Whether the step can keep a replica from acknowledging commits in time: its own site, or every replica if it is at the primary.
    pub(super) fn hinders_acknowledgements(self) -> bool {
        if self.role == Role::Primary {
            matches!(
                self.action,
                Action::CutReplicas
                    | Action::ResetReplicas
                    | Action::LockReplicationAccount
                    | Action::RotatePassword(_)
                    | Action::ResetBinaryLogs
            )
        } else {
            self.action.disables_site()
                || matches!(
                    self.action,
                    Action::FreezeServer
                        | Action::NamedChannel
                        | Action::ExtraChannel
                        | Action::StopThread(_)
                        | Action::Reclone
                        | Action::ReplaceVolume
                        | Action::Bandwidth(_)
                        | Action::ReplicaLatency(_)
                )
        }
    }

    /// Whether the step destroys something that a safe failover needs, even after it has been undone: a relay log, a site's
    /// data, or the record of the last writer.
    pub(super) fn destroys_evidence(self) -> bool {
        let is_timed = self.duration.is_some();
        (is_timed && self.role != Role::Primary && self.action == Action::KillServer)
            || matches!(
                self.action,
                Action::ReplaceVolume
                    | Action::ResetBinaryLogs
                    | Action::PurgeBinaryLogs
                    | Action::ReapplyGroup
                    | Action::DeleteLease
            )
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
        } else if matches!(
            self.action,
            Action::LockReplicationAccount | Action::ReplaceVolume | Action::Reclone | Action::SwapRoles
        ) {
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
            Action::SwapRoles => "swap the roles of the other candidate and the DR site".to_owned(),
            Action::Reclone => format!("request a reclone of {site}"),
            Action::AddSite(role) => format!("add an empty {role} site"),
            Action::MyIsamTable => "create and fill a MyISAM table".to_owned(),
            Action::MemoryTable => "create a MEMORY table and keep reading it on every site".to_owned(),
            Action::ConnectionPressure => "lower max_connections and open 30 connections a second".to_owned(),
            Action::LargeTransaction(rows) => format!("commit {rows} rows in one transaction"),
            Action::ReplaceVolume => format!("restart {site} on an empty volume"),
            Action::SlowDisk(ms) => format!("add {ms} ms to each commit of {site}"),
            Action::ResetReplicas => format!("reset the replication connections of {site}"),
            Action::Bandwidth(mbit) => format!("limit the replication link of {site} to {mbit} Mbit/s"),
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
        if !self.delay.is_zero() {
            write!(formatter, "{} s later, ", self.delay.as_secs())?;
        }
        match self.duration {
            Some(duration) => write!(formatter, "{text} for {} s", duration.as_secs()),
            None => formatter.write_str(&text),
        }
    }
}
