//! What a group's object and its servers' responses mean, so that no decision interprets the raw fields itself.

pub mod legacy_block;
pub mod recorded;
mod server;
pub mod settlement;
pub mod work;

pub use server::{InvalidGtidSet, ServerView, points_to};
