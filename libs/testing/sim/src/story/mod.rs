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
pub use disturbance::{Disturbance, OnApi, OnCache, OnObject, OnProcess, OnServer, What, When};
pub use lease::{TROUBLE_UNTIL, Terms};
pub use script::{FAULTS_UNTIL, Plot, REQUEST_AT, Script};
pub use shrink::shrink;
pub use tell::{EndState, Playback, Told, tell};
pub use trace::Trace;
