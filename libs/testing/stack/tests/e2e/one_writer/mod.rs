//! Single-writer and data-loss guarantees in realistic scenarios. Each scenario runs on the full stack, is verified by
//! a ledger with a client on every candidate, and adds a row to the table that `cargo xtask test one_writer` prints.
//!
//! ```text
//! settled ─► clients on the Service and each candidate ─► scenario ─► writes resume ─► overlap, lost rows, outage
//! ```

mod backup;
mod cut;
mod pause;
mod planned;
mod power;
mod publishers;
mod rollback;
pub(crate) mod scene;
mod semi_sync;
mod sidecar;
mod xa;
