//! Tests of the findings for a group and its servers, and of the steps that fix them.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a helper of a test fails by panicking"
)]

mod commands;
mod group;
mod guards;
mod hardening;
mod passwords;
mod primary;
mod servers;
mod tls;
mod world;
