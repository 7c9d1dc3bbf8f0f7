//! Single-writer and data-loss guarantees in realistic scenarios. Each scenario runs on the full stack, is verified by
//! a ledger with a client on every candidate, and adds a row to the table that `cargo xtask test one_writer` prints.
//!
//! ```text
//! settled ─► clients on the Service and each candidate ─► scenario ─► writes resume ─► overlap, data loss, outage
//! ```

mod backup;
mod cut;
pub(crate) mod fixture;
mod pause;
mod planned;
mod power;
mod publishers;
mod rollback;
mod semi_sync;
mod sidecar;
mod xa;
