//! What a group's object and its servers' responses mean, so that no decision interprets the raw fields itself.

pub mod gtids;
pub mod primary;
pub mod probe_results;
pub mod recorded;
mod server;
pub mod work;

pub use server::{InvalidGtidSet, ServerView, points_to};
