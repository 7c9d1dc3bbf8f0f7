//! Simulation runs: a seed generates a script, the script runs in a world, and the world reports invariant violations.
//!
//! ```text
//! seed ─► Script (request, faults) ─► run_script ─► SimulationResult { end, violations, journal }
//!                    ▲                                         │
//!                    └──────────────── shrink ◄────────────────┘
//! ```

mod cache;
mod combinations;
mod handover;
mod in_sync;
mod inject;
mod lease;
mod restore;
mod run;
mod script;
mod service;
mod shrink;
mod standby;
mod trace;

pub use crate::disturbance::{
    ApiFault, CacheFault, Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime,
};
pub use in_sync::InSyncConfig;
pub use inject::deployment_hold;
pub use lease::{LEASE_FAULT_WINDOW_END, LeaseScenarioConfig};
pub use run::{EndState, RunOptions, SimulationResult, run_script};
pub use script::{FAULT_WINDOW_END, REQUEST_AT, ScenarioKind, Script};
pub use shrink::shrink;
pub use trace::Trace;
