//! Tests of the archive's decisions against a model of a group, and of its documents.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod world;

mod automatic;
mod format;
mod plans;
mod random;
mod requests;
mod retention;
mod windows;
