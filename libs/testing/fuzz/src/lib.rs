//! Fuzz targets for the parsers. No input may cause a panic, and any accepted input must round-trip.
//!
//! ```text
//! corpus/<target>/* ─► tests/corpus.rs     replayed and mutated by every test run
//!        ▲     └────► targets/ (cargo-fuzz) discovery, by hand:
//!        └── new findings      cargo +nightly fuzz run --fuzz-dir libs/testing/fuzz/targets gtid libs/testing/fuzz/corpus/gtid
//! ```
//!
//! Each function is one target. It reports a violated property to the fuzzer by panicking.
#![expect(clippy::panic, reason = "a target reports failures by panicking")]

mod targets;

pub use targets::{TARGETS, Target, annotation, envelope, gtid, marker, mysql, run_since};
