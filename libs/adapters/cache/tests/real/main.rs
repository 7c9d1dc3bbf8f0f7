//! The adapter on real servers: Valkey from Debian, the Dragonfly stand-in, and a real Dragonfly if one is configured.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod dragonfly;
mod dragonfly_real;
mod fixture;
mod tls;
mod transcript;
mod valkey;
