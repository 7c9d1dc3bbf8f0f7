//! The ports: what the procedures ask of a database server, of a cache, of the group's record, of the write lease, of the bus, of
//! publication and of the clock, in the words of the domain.
//!
//! ```text
//! procedures ─► Database, Cache, GroupStore, Bus, Publication, Clock ◄─ adapters (real servers) and simulations
//! ```
//!
//! A port never decides. Each says what happened, and in particular what is *not* known to have happened.

mod allowed_hosts;
mod bus;
mod cache;
mod clock;
mod database;
mod leadership;
mod lease;
mod local;
mod password;
mod presence;
mod publication;
mod store;

pub use allowed_hosts::{AllowedHosts, HostNotAllowed, InvalidPattern};
pub use bloodraven_types::cache::CacheObservation;
pub use bloodraven_types::observation::{
    BlockerKind, BlockingSession, Channel, EventStatus, GuardObservation, OpenTransaction, ScheduledEvent, SemiSync,
    SemiSyncReplica, SemiSyncSource, ServerExamination, ServerObservation,
};
pub use bus::{Bus, BusError};
pub use cache::{Cache, CacheAddress, CacheError, CacheTaken, CacheTakeover, TakeoverError};
pub use clock::Clock;
pub use database::{
    ApplicationSession, AuthorityTaken, BlockedApplier, Database, DatabaseError, DatabaseSession, ReplicationSource,
    ServerAddress, TableLocks,
};
pub use leadership::{LeaderError, LeaderStore, Leadership};
pub use lease::{CERTIFICATE_END_TOLD_FROM, LeaseError, LeaseStore, SidecarError, Sidecars};
pub use local::{LocalDatabase, LocalError, LocalLook, SemiSyncWaits};
pub use password::Password;
pub use presence::{Actor, PresenceReply};
pub use publication::{
    CacheLabels, CachePod, CachePublication, DnsKeys, NodeTaints, PodLabels, PodRole, Publication, PublicationError,
    StillStands, TaintAction, TaintChange, TaintOutcome, client_address, stands,
};
pub use store::{AnnotationChanges, GroupStore, HoldEvent, HoldStore, SitesUpdate, StoreError};
