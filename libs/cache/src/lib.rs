//! Cache servers behind the cache port: Dragonfly and Valkey (or Redis), told apart by what each server says it is.
//!
//! ```text
//! observe ─► INFO server ─► which engine ─► role, history, offset, keys
//! take over ─► Dragonfly: REPLTAKEOVER <seconds> to the replica, answered when it is done
//!           └► Valkey:    FAILOVER TO <host> <port> TIMEOUT <ms> to the primary, answered when it has begun; then polled
//! ```
//!
//! It never repeats a command that changes something, never decides, and waits for nothing without a bound. A connection on
//! which an answer did not come is thrown away: the answer could be taken for that of the next command.

mod cache;
mod clients;
mod connections;
mod info;
mod observe;
mod options;
mod sample;
mod takeover;

pub use cache::RedisCache;
pub use options::{CacheLogin, CacheOptions, CachePasswords, CacheTls, ClientIdentity};
