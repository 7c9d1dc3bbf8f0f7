//! The bus on real NATS servers.

mod common;
mod delivery;
mod outages;
mod permissions;
