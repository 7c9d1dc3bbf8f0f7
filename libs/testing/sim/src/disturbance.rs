//! Disturbances: temporary or permanent faults and interventions that a script injects.

use std::fmt;
use std::time::Duration;

use bloodraven_types::Phase;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;

use crate::api::WriteFault;
use crate::cache_servers::TakeoverFault;
use crate::network::Node;
use crate::statement::{Fault, Kind};
use crate::work::Work;

/// A fault or intervention, and its schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disturbance {
    /// When the disturbance starts.
    pub when: StartTime,
    /// The fault or intervention.
    pub what: DisturbanceKind,
}

/// The start time of a disturbance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTime {
    /// A delay after the start of the simulation, or of the round.
    At(Duration),
    /// A delay after the first record in this phase is committed.
    In(Phase, Duration),
    /// A delay after an emergency failover enters this phase.
    During(EmergencyPhase, Duration),
    /// A delay after a restore first begins this step.
    Restoring(&'static str, Duration),
    /// A delay after a statement raises the wait count of a writable server.
    CountRaised(Duration),
}

/// A fault or intervention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DisturbanceKind {
    /// A fault in a process.
    Process(&'static str, ProcessFault),
    /// A temporary one-way network partition.
    Cut(Node, Node, Duration),
    /// The bus loses all stored messages.
    BusWiped,
    /// A bus message falsely reports that the primary is lost.
    FalseLossReport,
    /// Like `FalseLossReport`, but with the epoch from before the claim was first taken.
    StaleLossReport,
    /// The disturbances that follow in an `InSync` script belong to the next round.
    NextRound,
    /// A fault in the API server, labels or DNS.
    Api(ApiFault),
    /// A fault in a site's server.
    Server(&'static str, ServerFault),
    /// A change to the group object.
    Object(ObjectChange),
    /// A fault in a site's cache.
    Cache(&'static str, CacheFault),
}

/// A fault in a site's cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheFault {
    /// Subsequent takeovers fail, on any cache.
    Takeover(TakeoverFault),
    /// The cache freezes for this duration, then resumes serving clients.
    Frozen(Duration),
    /// The cache is down for this duration, then restarts as a master with some or all data lost.
    Down(Duration),
    /// The cache is down for this duration, then restarts empty with its original configuration, as a replica of the
    /// first master.
    BackAsConfigured(Duration),
    /// An administrator makes the running cache a replica of this site's cache.
    Repointed(&'static str),
    /// The cache is down until all faults are cleared.
    Ended,
}

/// A fault in a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessFault {
    /// The process crashes after this many more awaits, then restarts.
    Crashed(u64),
    /// The process freezes for this duration, then resumes with its state intact.
    Stopped(Duration),
    /// The process crashes immediately and stays down for this duration.
    Missing(Duration),
    /// The process freezes for this duration and the other controller pod takes over. Both then run briefly.
    TakenOver(Duration),
    /// A sidecar's certificate is rejected for this duration.
    CertificateExpired(Duration),
    /// The process's wall clock is stepped by this many milliseconds.
    ClockStepped(i64),
}

/// A fault in the API server, labels or DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiFault {
    /// A record write fails after this many more writes.
    Write(u32, WriteFault),
    /// The API server is unresponsive for this duration.
    Unresponsive(Duration),
    /// Status writes are rejected with this HTTP status for this duration.
    StatusForbidden(u16, Duration),
    /// Annotation writes are rejected with this HTTP status for this duration.
    AnnotationsForbidden(u16, Duration),
    /// Lease writes are rejected with this HTTP status for this duration. Reads succeed.
    LeaseForbidden(u16, Duration),
    /// Responses to lease writes are delayed by the first duration. The fault lasts for the second.
    LeaseLate(Duration, Duration),
    /// Label updates fail for this duration.
    LabelsFail(Duration),
    /// DNS updates fail for this duration.
    DnsFails(Duration),
}

/// A fault or intervention on a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerFault {
    /// After `skip` matching statements, the next `times` fail.
    Statements {
        /// The kind of statement to match; `None` matches any.
        kind: Option<Kind>,
        /// Number of matching statements that succeed first.
        skip: u32,
        /// Number of statements that fail.
        times: u32,
        /// How the statements fail.
        fault: Fault,
    },
    /// The server hangs for this duration.
    Hung(Duration),
    /// The server's process freezes for this duration and responds to neither controllers nor clients.
    Frozen(Duration),
    /// The server is down for this duration, then starts read-only.
    Down(Duration),
    /// Like `Down`, but the sidecar is down too, and nothing refuses or closes a connection.
    NodeLost(Duration),
    /// The server needs the first duration to receive each transaction. The fault lasts for the second.
    SlowLink(Duration, Duration),
    /// Each commit waits for the disk for the first duration. The fault lasts for the second.
    SlowDisk(Duration, Duration),
    /// The server restarts immediately, read-only.
    Restarted,
    /// Another server with the same data takes over the address.
    Replaced,
    /// The server commits an errant transaction.
    Errant,
    /// The server reports a malformed GTID set for this duration.
    Garbled(Duration),
    /// The applier lags by the first duration. The fault lasts for the second.
    Lag(Duration, Duration),
    /// The applier stops with an error for this duration.
    ApplierError(Duration),
    /// An administrator stops replication for this duration.
    ReplicaStopped(Duration),
    /// An application, administrator or backup runs work for this duration. Most kinds of work block a fence.
    Busy(Work, Duration),
    /// An application begins an XA transaction and writes in it.
    XaBegun,
    /// The application prepares its XA transaction.
    XaPrepared,
    /// The application commits its XA transaction, even if the server is fenced.
    XaCommitted,
    /// Adds this many application sessions. The flag says whether they can be killed.
    Sessions(u64, bool),
    /// The server is at `max_connections` for this duration. One more administrator can connect.
    Full(Duration),
    /// Client transactions have no GTIDs for this duration, because `gtid_mode` is not ON.
    WithoutGtids(Duration),
    /// An administrator makes the server writable manually.
    MadeWritableManually,
    /// An administrator fences the server manually.
    FencedManually,
}

/// A change to the group object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectChange {
    /// An annotation requests a planned failover.
    Request(String),
    /// The request annotation is removed.
    Cancel,
    /// A site stops being a candidate for this duration.
    Demoted(&'static str, Duration),
    /// A site becomes a candidate.
    Promotable(&'static str),
    /// A site is removed from the spec.
    Removed(&'static str),
    /// The group is deleted and recreated.
    Recreated,
    /// Another claimant takes the claim, if it is free, for this duration.
    Claimed(ClaimKind, Duration),
    /// Another controller records a failover to the site.
    FailedOver(&'static str),
    /// A deployment holds the group for this duration.
    Held(Duration),
    /// The automation hold is acknowledged, when there is one.
    HoldAcknowledged,
    /// The lease duration in the spec changes to this many seconds.
    LeaseTimeout(u64),
    /// A site is paused for good, unless one is already.
    Paused(&'static str),
    /// A site's pod is terminating for this duration.
    Terminating(&'static str, Duration),
    /// A restore is requested, in place of any running one.
    Restore,
    /// The restore is cancelled, unless it has discarded data.
    RestoreCancelled,
}

impl DisturbanceKind {
    /// The duration of the disturbance, or `None` for a one-time event.
    pub const fn duration(&self) -> Option<Duration> {
        match self {
            Self::Cut(_, _, length) => Some(*length),
            Self::Process(..) | Self::BusWiped | Self::FalseLossReport | Self::StaleLossReport | Self::NextRound => {
                None
            }
            Self::Api(api) => match api {
                ApiFault::Unresponsive(length)
                | ApiFault::StatusForbidden(_, length)
                | ApiFault::AnnotationsForbidden(_, length)
                | ApiFault::LeaseForbidden(_, length)
                | ApiFault::LeaseLate(_, length)
                | ApiFault::LabelsFail(length)
                | ApiFault::DnsFails(length) => Some(*length),
                ApiFault::Write(..) => None,
            },
            Self::Server(_, server) => match server {
                ServerFault::Hung(length)
                | ServerFault::Frozen(length)
                | ServerFault::Down(length)
                | ServerFault::NodeLost(length)
                | ServerFault::SlowLink(_, length)
                | ServerFault::SlowDisk(_, length)
                | ServerFault::Garbled(length)
                | ServerFault::Lag(_, length)
                | ServerFault::ApplierError(length)
                | ServerFault::ReplicaStopped(length)
                | ServerFault::Full(length)
                | ServerFault::WithoutGtids(length)
                | ServerFault::Busy(_, length) => Some(*length),
                ServerFault::Statements { .. }
                | ServerFault::Restarted
                | ServerFault::Replaced
                | ServerFault::Errant
                | ServerFault::Sessions(..)
                | ServerFault::XaBegun
                | ServerFault::XaPrepared
                | ServerFault::XaCommitted
                | ServerFault::MadeWritableManually
                | ServerFault::FencedManually => None,
            },
            Self::Cache(_, cache) => match cache {
                CacheFault::Frozen(length) | CacheFault::Down(length) | CacheFault::BackAsConfigured(length) => {
                    Some(*length)
                }
                CacheFault::Takeover(_) | CacheFault::Repointed(_) | CacheFault::Ended => None,
            },
            Self::Object(object) => match object {
                ObjectChange::Demoted(_, length)
                | ObjectChange::Claimed(_, length)
                | ObjectChange::Held(length)
                | ObjectChange::Terminating(_, length) => Some(*length),
                ObjectChange::Request(_)
                | ObjectChange::Cancel
                | ObjectChange::Removed(_)
                | ObjectChange::Promotable(_)
                | ObjectChange::Recreated
                | ObjectChange::FailedOver(_)
                | ObjectChange::LeaseTimeout(_)
                | ObjectChange::Paused(_)
                | ObjectChange::Restore
                | ObjectChange::RestoreCancelled
                | ObjectChange::HoldAcknowledged => None,
            },
        }
    }
}

impl fmt::Display for DisturbanceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(name, what) => write!(f, "{name} {what:?}"),
            Self::Cut(from, to, length) => write!(f, "network partition from {from:?} to {to:?} for {length:?}"),
            Self::BusWiped => f.write_str("the bus is wiped"),
            Self::FalseLossReport => f.write_str("a false fact reports that the primary is lost"),
            Self::StaleLossReport => f.write_str("a stale message reports that the primary is lost"),
            Self::NextRound => f.write_str("a round begins, in which \"iad\" and the primary swap names"),
            Self::Api(what) => write!(f, "API server {what:?}"),
            Self::Server(site, what) => write!(f, "server of \"{site}\" {what:?}"),
            Self::Object(what) => write!(f, "object {what:?}"),
            Self::Cache(site, what) => write!(f, "cache of \"{site}\" {what:?}"),
        }
    }
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.when {
            StartTime::At(at) => write!(f, "at {at:?}: {}", self.what),
            StartTime::In(phase, after) => write!(f, "{after:?} into {phase}: {}", self.what),
            StartTime::Restoring(step, after) => write!(f, "{after:?} into restore step {step}: {}", self.what),
            StartTime::CountRaised(after) => write!(f, "{after:?} after the count is raised: {}", self.what),
            StartTime::During(phase, after) => write!(f, "{after:?} into emergency phase {phase:?}: {}", self.what),
        }
    }
}
