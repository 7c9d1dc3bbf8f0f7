//! Access to the group's MySQL servers with an administrator's credentials.
//!
//! ```text
//! args ─► passwords ─► route (locate, forward) ─► reach (one session per site) ─► facts ─► plan ─► carry_out
//! ```

pub(crate) mod args;
mod authority;
pub(crate) mod carry_out;
pub(crate) mod certificates;
mod client;
mod forward;
mod locate;
pub(crate) mod passwords;
mod place;
pub(crate) mod reach;
mod route;
mod trust;
