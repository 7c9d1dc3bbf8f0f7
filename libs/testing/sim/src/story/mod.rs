//! Simulation runs ("stories"): a seed generates a script, the script runs in a world, and the world reports invariant
//! violations.
//!
//! ```text
//! seed ─► Script (request, faults) ─► tell ─► Told { end, violations, journal }
//!                    ▲                             │
//!                    └────────── shrink ◄──────────┘
//! ```

mod act;
mod cache;
mod disturbance;
mod lease;
mod scenario;
mod script;
mod service;
mod shrink;
mod tell;
mod trace;

pub use act::deployment_hold;
pub use disturbance::{
    ApiFault, CacheFault, Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime,
};
pub use lease::{LEASE_FAULT_WINDOW_END, LeaseScenarioConfig};
pub use script::{FAULT_WINDOW_END, REQUEST_AT, ScenarioKind, Script};
pub use shrink::shrink;
pub use tell::{EndState, RunOptions, SimulationResult, run_script};
pub use trace::Trace;
