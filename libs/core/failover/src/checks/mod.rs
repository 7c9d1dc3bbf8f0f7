//! The checks of live servers that decide whether a failover may start or continue.

pub mod blocker_wait;
pub mod channel_tls;
pub mod emergency_gate;
pub mod judge;
pub mod lag;
pub mod preflight;
pub mod promotion_writes;
pub mod rollback_gate;
pub mod site_problems;
pub mod waits;
