//! The cache adapter for Dragonfly, Valkey and Redis. The engine is detected from each server's `INFO` output.
//!
//! ```text
//! observe ─► INFO server ─► which engine ─► role, replication ID, offset, keys
//! take over ─► Dragonfly: REPLTAKEOVER <seconds> to the replica, which replies on completion
//!           └► Valkey:    FAILOVER TO <host> <port> TIMEOUT <ms> to the master, which replies at once; then poll
//! ```
//!
//! The adapter never retries a command that changes state, makes no policy decisions, and puts a timeout on every wait.
//! A connection is discarded after a timeout, because the late reply could be mistaken for the reply to the next
//! command.

mod cache;
mod clients;
mod connections;
mod info;
mod observe;
mod options;
mod replication_user;
mod sample;
mod snapshot;
mod takeover;

pub use cache::RedisCache;
pub use options::{CacheCredentials, CacheOptions, CachePasswords, CacheTls, ClientIdentity};
