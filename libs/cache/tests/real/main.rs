//! The adapter on real servers: Valkey from Debian, the stand-in for Dragonfly, and the real Dragonfly where one is named.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod dragonfly;
mod dragonfly_real;
mod fixture;
mod tls;
mod transcript;
mod valkey;
