//! One writer, and nothing lost, in situations that real servers get into: each is played on the whole stack, judged by a ledger with a
//! client at every candidate, and leaves a row of the table that `cargo xtask test one_writer` prints.
//!
//! ```text
//! settled ─► clients at the Service and at each candidate ─► the situation ─► writes go on ─► overlap, rows gone, time without a writer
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
