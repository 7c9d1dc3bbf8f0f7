//! Two pods for each controller on real servers: the standby takes over when the leader is killed, paused or stopped
//! gracefully, and no write is lost.

mod changes;
mod order;
