//! The checks of live servers that decide whether a failover may start or continue.

pub(crate) mod answers;
pub mod blocker_wait;
pub mod channel_tls;
pub mod gtids;
pub mod judge;
pub mod lag;
pub mod preflight;
pub mod waits;
