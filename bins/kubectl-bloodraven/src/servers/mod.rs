//! Access to the group's MySQL servers with an administrator's credentials.
//!
//! ```text
//! args ─► passwords ─► reach (one session per site) ─► facts ─► bloodraven-setup plans ─► carry_out (executes)
//! ```

pub(crate) mod args;
mod authority;
pub(crate) mod carry_out;
pub(crate) mod certificates;
mod client;
pub(crate) mod passwords;
mod place;
pub(crate) mod reach;
mod trust;
