//! Code shared by several controllers: sessions, the role lock, the command slot, the step context, watched groups and
//! leader election.

pub mod admissions;
pub mod command_slot;
pub mod commands;
pub mod errant;
pub mod error_log;
pub(crate) mod fence_blockers;
pub(crate) mod inspection;
pub mod leading;
pub mod lease;
pub mod mailboxes;
pub mod missing_data;
pub mod pace;
pub(crate) mod partial_transaction;
pub(crate) mod prepared;
pub mod probe;
pub(crate) mod proxies;
pub mod restarts;
pub(crate) mod role;
pub mod role_lock;
pub mod sessions;
pub mod step_context;
pub(crate) mod stop_receiver;
pub mod time;
pub mod watched_groups;
