//! A cargo-fuzz target. The properties that it checks are in `libs/testing/fuzz/src`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| bloodraven_fuzz::mysql(bytes));
