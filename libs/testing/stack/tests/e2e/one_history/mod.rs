//! A second fault before the first is repaired corrupts no data, and repairs do no harm.

mod caches;
mod kills;
mod lineage;
mod reclones;
mod repairs;
pub(crate) mod settings;
mod stalls;
mod writable;
