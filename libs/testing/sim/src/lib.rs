//! A deterministic simulation behind the ports: database servers, an API server, a bus, labels, DNS and a clock.
//!
//! ```text
//! the control loops of libs/control/controllers ─► ports ─► World { servers, object, bus, labels } ─► Journal, violations
//!                                                      ▲
//!                              seed ─► latency, loss, duplicates, crashes; time advances only when all tasks wait
//! ```
//!
//! The same seed produces the same simulation on every machine. The world checks its invariants continuously and
//! records each [violation](World::violations), such as two writable sites or a role change that no committed record
//! announces.

mod acknowledgement;
pub mod api;
mod blocking;
pub mod bus;
mod bus_state;
pub mod cache;
mod cache_servers;
mod call;
pub mod campaign;
mod channels;
pub mod clock;
mod contents;
pub mod database;
mod disturbance;
mod execution;
mod fault_point;
pub mod fixture;
mod guard;
mod history;
mod hooks;
mod inspection;
pub mod invariant;
pub mod journal;
pub mod lease;
mod manual;
pub mod mutant;
mod mutation;
pub mod mysqld;
pub mod network;
mod outside;
mod process_control;
mod process_names;
pub mod processes;
pub mod publication;
mod published;
pub mod random;
mod relay_files;
mod replica;
mod replication;
mod requests;
mod restore_state;
pub mod scenario;
mod semi_sync;
pub mod server;
mod server_queries;
mod sidecar_queue;
pub mod sidecars;
mod sites;
pub mod statement;
mod step_context;
pub mod store;
pub mod time;
mod traffic;
mod transaction;
mod violation;
mod work;
mod world;

pub use fault_point::FaultPoint;
pub use fixture::WorldBuilder;
pub use journal::{Event, Journal, Writer};
pub use processes::{Plan, Processes};
pub use statement::{Applied, Fault, Kind};
pub use step_context::{SimContext, SimPorts};
pub use work::Work;
pub use world::{World, WorldState};
