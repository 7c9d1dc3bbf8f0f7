//! Reads binary logs: finds and saves the tail of a former primary, and prints transactions as row changes.

mod print;
mod tail;
mod values;

pub use print::{PrintError, Printer};
pub use tail::{Cut, Tail, TailError, was_left_open};
