//! A second fault before the first is repaired corrupts no data, and repairs do no harm.

mod reclones;
mod settings;
