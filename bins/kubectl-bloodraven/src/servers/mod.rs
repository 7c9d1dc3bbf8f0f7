//! Access to the group's MySQL servers with an administrator's credentials, and to a standby's source.
//!
//! ```text
//! args ─► passwords ─► route (locate, forward, pins) ─► connections (one per site) ─► facts ─► plan ─► execute
//! ```

pub(crate) mod accounts;
pub(crate) mod args;
mod ca;
pub(crate) mod certificate_secrets;
pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod connections;
pub(crate) mod differences;
pub(crate) mod download;
pub(crate) mod dump;
pub(crate) mod execute;
mod forward;
mod locate;
pub(crate) mod login;
pub(crate) mod passwords;
pub(crate) mod pins;
pub(crate) mod restarts;
pub(crate) mod route;
pub(crate) mod rows;
pub(crate) mod source;
mod trust;
