//! Two pods for each controller on real servers: the standby takes over when the leader is killed, paused or stopped
//! gracefully, and no write is lost.

mod binary_logs;
mod changes;
mod growth;
mod order;
