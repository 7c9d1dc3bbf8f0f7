//! Tests of archives in a directory, and of the providers' clients against a mock on the loopback interface.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod fixture;
mod mock;

mod damage;
mod keys;
mod outages;
mod providers;
mod prune;
mod stores;
mod writing;
