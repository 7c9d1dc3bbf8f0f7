//! What can go wrong in a story, or is done to it: each one thing, at one moment, for a while or for good.

use std::fmt;
use std::time::Duration;

use bloodraven_types::Phase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::words::EmergencyPhase;

use crate::api::WriteFault;
use crate::cache::TakeoverFault;
use crate::network::Node;
use crate::statement::{Fault, Kind};
use crate::work::Work;

/// One thing that goes wrong, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disturbance {
    /// When.
    pub when: When,
    /// What.
    pub what: What,
}

/// A moment of a story.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// So long after the beginning.
    At(Duration),
    /// So long after the first record of that phase was committed.
    In(Phase, Duration),
    /// So long after an emergency came to that phase.
    During(EmergencyPhase, Duration),
}

/// Something that goes wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// To a process.
    Process(&'static str, OnProcess),
    /// Nothing gets from one place to the other for so long.
    Cut(Node, Node, Duration),
    /// The bus loses everything that it holds.
    BusWiped,
    /// A message on the bus says that the primary is lost, which it is not.
    UntrueLoss,
    /// The same, in words from before the claim was ever taken.
    OldLoss,
    /// To the API server, or to what is published.
    Api(OnApi),
    /// To a site's server.
    Server(&'static str, OnServer),
    /// To the object.
    Object(OnObject),
    /// To a site's cache.
    Cache(&'static str, OnCache),
}

/// What happens to a site's cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCache {
    /// The next takeovers go wrong, whichever cache is asked.
    Takeover(TakeoverFault),
    /// It stands still for so long, and serves its clients afterwards.
    Frozen(Duration),
    /// Its process is gone for so long, and comes back as a master with less or nothing.
    Down(Duration),
    /// Its process is gone for so long, and comes back with nothing, as the replica that its configuration makes it: of the cache that led
    /// first.
    BackAsConfigured(Duration),
    /// Its process is gone, and it is not started again before everything is healed.
    Ended,
}

/// What happens to a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnProcess {
    /// It is ended at its await of that number from then on, and begins again.
    Ended(u64),
    /// It stands still for so long and goes on with what it remembers.
    Stopped(Duration),
    /// It is ended at once, and is missing for so long.
    Missing(Duration),
    /// It stands still for so long, and the program's other replica takes over; then both act for a moment.
    TakenOver(Duration),
    /// No program accepts its certificate for so long: it is a sidecar's.
    CertificateEnded(Duration),
    /// Its wall clock is stepped by this many milliseconds.
    ClockStepped(i64),
}

/// What happens to the API server, or to what is published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnApi {
    /// The next write of the record after this many goes wrong.
    Write(u32, WriteFault),
    /// It does not answer for so long.
    Silent(Duration),
    /// It refuses writes to the status with this HTTP status for so long.
    StatusForbidden(u16, Duration),
    /// It refuses writes to the annotations with this HTTP status for so long.
    AnnotationsForbidden(u16, Duration),
    /// It refuses writes of the lease, which can be read, with this HTTP status for so long.
    LeaseForbidden(u16, Duration),
    /// Its answers to writes of the lease come so much later, for so long.
    LeaseLate(Duration, Duration),
    /// Labels cannot be set for so long.
    LabelsFail(Duration),
    /// The DNS record cannot be changed for so long.
    DnsFails(Duration),
}

/// What happens to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnServer {
    /// Statements go wrong: of one kind or of any, `times` of them after `skip`.
    Statements {
        /// The kind; any when there is none.
        kind: Option<Kind>,
        /// How many pass before.
        skip: u32,
        /// How many go wrong.
        times: u32,
        /// How.
        fault: Fault,
    },
    /// It hangs for so long.
    Hung(Duration),
    /// Its process stands still for so long: it answers no program and no client.
    Frozen(Duration),
    /// It is down for so long and boots read-only.
    Down(Duration),
    /// It is started again at once, read-only.
    Restarted,
    /// Another server stands at its address, with the same data.
    Replaced,
    /// A transaction is committed on it that no other site has.
    Errant,
    /// It tells a set that cannot be read, for so long.
    Garbled(Duration),
    /// It applies so much later, for so long.
    Lag(Duration, Duration),
    /// Its applier stands still with an error for so long.
    ApplierError(Duration),
    /// An administrator stops its replication for so long.
    ReplicaStopped(Duration),
    /// An application, an administrator or a backup works on it for so long: most of it is in a fence's way.
    Busy(Work, Duration),
    /// An application begins an XA transaction and writes in it.
    XaBegun,
    /// It prepares that.
    XaPrepared,
    /// It commits that, whether the server is fenced by then or not.
    XaCommitted,
    /// How many application sessions are on it, and whether they can be ended.
    Sessions(u64, bool),
    /// It has as many sessions as it takes for so long; one more administrator gets in.
    Full(Duration),
    /// Its clients' rows have no GTIDs for so long: `gtid_mode` is not ON.
    WithoutGtids(Duration),
    /// An administrator opens it by hand.
    OpenedByHand,
    /// An administrator fences it by hand.
    FencedByHand,
}

/// What happens to the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnObject {
    /// An annotation asks for a planned failover.
    Request(String),
    /// The annotation is removed.
    Cancel,
    /// A site is no candidate any more, for so long.
    Demoted(&'static str, Duration),
    /// A site becomes a candidate.
    Promotable(&'static str),
    /// A site is taken out of the spec.
    Removed(&'static str),
    /// The group is deleted and made again.
    Recreated,
    /// Another claimant takes the claim for so long, when it is free.
    Claimed(ClaimKind, Duration),
    /// Another program records a failover to the site.
    FailedOver(&'static str),
    /// A deployment holds the group for so long.
    Held(Duration),
    /// The automation hold is acknowledged, when there is one.
    HoldAcknowledged,
    /// The spec's lease becomes this many seconds long.
    LeaseTimeout(u64),
}

impl What {
    /// How long it lasts; nothing for what is done once.
    pub const fn lasts(&self) -> Option<Duration> {
        match self {
            Self::Cut(_, _, length) => Some(*length),
            Self::Process(..) | Self::BusWiped | Self::UntrueLoss | Self::OldLoss => None,
            Self::Api(api) => match api {
                OnApi::Silent(length)
                | OnApi::StatusForbidden(_, length)
                | OnApi::AnnotationsForbidden(_, length)
                | OnApi::LeaseForbidden(_, length)
                | OnApi::LeaseLate(_, length)
                | OnApi::LabelsFail(length)
                | OnApi::DnsFails(length) => Some(*length),
                OnApi::Write(..) => None,
            },
            Self::Server(_, server) => match server {
                OnServer::Hung(length)
                | OnServer::Frozen(length)
                | OnServer::Down(length)
                | OnServer::Garbled(length)
                | OnServer::Lag(_, length)
                | OnServer::ApplierError(length)
                | OnServer::ReplicaStopped(length)
                | OnServer::Full(length)
                | OnServer::WithoutGtids(length)
                | OnServer::Busy(_, length) => Some(*length),
                OnServer::Statements { .. }
                | OnServer::Restarted
                | OnServer::Replaced
                | OnServer::Errant
                | OnServer::Sessions(..)
                | OnServer::XaBegun
                | OnServer::XaPrepared
                | OnServer::XaCommitted
                | OnServer::OpenedByHand
                | OnServer::FencedByHand => None,
            },
            Self::Cache(_, cache) => match cache {
                OnCache::Frozen(length) | OnCache::Down(length) | OnCache::BackAsConfigured(length) => Some(*length),
                OnCache::Takeover(_) | OnCache::Ended => None,
            },
            Self::Object(object) => match object {
                OnObject::Demoted(_, length) | OnObject::Claimed(_, length) | OnObject::Held(length) => Some(*length),
                OnObject::Request(_)
                | OnObject::Cancel
                | OnObject::Removed(_)
                | OnObject::Promotable(_)
                | OnObject::Recreated
                | OnObject::FailedOver(_)
                | OnObject::LeaseTimeout(_)
                | OnObject::HoldAcknowledged => None,
            },
        }
    }
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(name, what) => write!(f, "{name} {what:?}"),
            Self::Cut(from, to, length) => write!(f, "nothing gets from {from:?} to {to:?} for {length:?}"),
            Self::BusWiped => f.write_str("the bus is wiped"),
            Self::UntrueLoss => f.write_str("a false fact tells that the primary is lost"),
            Self::OldLoss => f.write_str("an old message tells that the primary is lost"),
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
            When::At(at) => write!(f, "at {at:?}: {}", self.what),
            When::In(phase, after) => write!(f, "{after:?} into {phase}: {}", self.what),
            When::During(phase, after) => write!(f, "{after:?} into the emergency's {phase:?}: {}", self.what),
        }
    }
}
