//! Progress reporting for installations.

use crate::part::Part;

/// Receives progress updates, possibly from several parts concurrently.
pub trait Progress: Sync {
    /// Reports that a step of `part` has started or advanced.
    fn step(&self, part: Part, message: &str);
    /// `part` is finished.
    fn done(&self, part: Part, message: &str);
}

/// Discards all progress updates.
#[derive(Clone, Copy, Debug, Default)]
pub struct SilentProgress;

impl Progress for SilentProgress {
    fn step(&self, _part: Part, _message: &str) {}

    fn done(&self, _part: Part, _message: &str) {}
}
