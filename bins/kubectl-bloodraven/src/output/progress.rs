//! The lines with which a long command reports its steps.

use std::time::Instant;

/// Prints a line with the time since `start`.
pub(crate) fn print_progress(start: Instant, line: &str) {
    println!("[{:>7.3}s] {line}", start.elapsed().as_secs_f64());
}
