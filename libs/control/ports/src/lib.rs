//! The ports: the interfaces through which the procedures use MySQL servers, caches, the group's status, the write
//! lease, the message bus, publication and the clock.
//!
//! ```text
//! procedures ─► Database, Cache, GroupStore, Bus, Publication, Clock ◄─ adapters (real servers) and simulations
//! ```
//!
//! A port makes no decisions. It reports results, and in particular when a result is *unknown*.

mod allowed_hosts;
mod bus;
mod cache;
mod clock;
mod connection_limit;
mod containment;
mod credentials;
mod database;
mod leadership;
mod lease;
mod local;
mod password;
mod policy;
mod ports;
mod presence;
pub mod proxy;
mod publication;
mod store;

pub use allowed_hosts::{AllowedHosts, HostNotAllowed, InvalidPattern};
pub use bloodraven_types::cache::CacheObservation;
pub use bloodraven_types::observation::{
    BlockerKind, BlockingSession, Channel, EventStatus, GuardObservation, OpenTransaction, ScheduledEvent, SemiSync,
    SemiSyncReplica, SemiSyncSource, ServerExamination, ServerObservation,
};
pub use bus::{Bus, BusError};
pub use cache::{Cache, CacheAddress, CacheError, CacheTakeover, ConfirmedTakeover, TakeoverError};
pub use clock::Clock;
pub use connection_limit::{ConnectionLimit, ConnectionSlot};
pub use containment::{ContainedPanic, contain_panic, is_panic_contained};
pub use credentials::{CredentialsError, GroupAccess, GroupSecret, GroupSecrets, SecretAge};
pub use database::{
    ApplicationSession, Authority, Database, DatabaseError, DatabaseSession, FenceReadBack, HostResponse, KillResult,
    KillScope, LockWait, Locked, OutsideDonor, ReplicationSource, RoleKey, RoleLock, RoleLockAcquired, RoleStatements,
    ServerAddress, SessionSnapshot, SourceError, SourceRead,
};
pub use leadership::{LeaderError, LeaderStore, Leadership};
pub use lease::{CERTIFICATE_EXPIRY_WARNING_PERIOD, LeaseChange, LeaseError, LeaseStore, SidecarError, Sidecars};
pub use local::{LocalDatabase, LocalError, LocalProbe, LocalSemiSync, SemiSyncWaits};
pub use password::Password;
pub use policy::{InvalidEntry, Policy, PolicyViolation};
pub use ports::Ports;
pub use presence::{Actor, PresenceReply};
pub use publication::{
    CacheLabels, CachePod, CachePublication, ClientAddressError, DnsKeys, NodeTaints, PodLabels, PodRole, Publication,
    PublicationError, StaleDecision, TaintAction, TaintChange, TaintOutcome, ValidityCheck, always_valid,
    client_address,
};
pub use store::{AnnotationChanges, GroupStore, HoldEvent, HoldStore, SitePod, SitesUpdate, StoreError};
