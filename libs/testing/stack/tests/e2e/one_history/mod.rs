//! A second fault before the first is repaired corrupts no data, and repairs do no harm.

mod caches;
mod kills;
mod reclones;
mod settings;
mod writable;
