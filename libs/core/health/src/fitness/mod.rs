//! Assesses each site's fitness for each job that it can have.
//!
//! ```text
//! settings ─► rules ─────► settings::assess ─┐
//! probes over time ──────► Tracker ──────────┴─► status.sites[].problems
//! ```
//!
//! [`bloodraven_group::fitness`] explains the problems, and reads them.

pub mod data_problems;
mod full_copy;
mod memory;
mod receive_lag;
mod reuse;
pub mod rules;
pub mod settings;
pub mod stall;
pub mod tables;
mod tracker;
pub mod unlogged;

pub use memory::describe_missing_tables;
pub use stall::Stall;
pub use tracker::{Inspection, Tracker};
