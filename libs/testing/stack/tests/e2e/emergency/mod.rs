//! Emergency failovers on real servers with default settings, verified by the ledger. The scenarios cover a killed or
//! partitioned primary, a dead, paused or missing sidecar, a cache, and outages of the API server or the bus.
//!
//! ```text
//! settled ─► writers ─► fault ─► status.emergency completes ─► writes resume ─► ledger verdict
//! ```

mod cache;
mod clocks;
mod cut;
mod fixture;
mod frozen;
mod killed;
mod outages;
mod semi_sync;
mod sidecars;
