//! Discovery for one target; what has to hold is in the library.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| bloodraven_fuzz::run_since(bytes));
