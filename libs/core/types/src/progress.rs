//! How far a long task has come, and how long the rest will take.

use std::time::Duration;

/// An earlier rate is mostly that of the task's start.
const MIN_ELAPSED: Duration = Duration::from_secs(2);

/// The part of a task that is done, in any unit of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Completion {
    /// The work so far.
    pub done: u64,
    /// All work, which may be an estimate.
    pub total: u64,
    /// The time that the work so far has taken.
    pub elapsed: Duration,
}

impl Completion {
    /// The percentage, rounded down.
    pub fn percent(self) -> u128 {
        (u128::from(self.done.min(self.total)) * 100)
            .checked_div(self.total.into())
            .unwrap_or_default()
    }

    /// Such as `40% of 12 tables, about 3 min left`.
    pub fn describe(self, whole: impl std::fmt::Display) -> String {
        let left = self.seconds_left().map(|seconds| match seconds.div_ceil(60) {
            ..=2 => format!(", about {} s left", seconds.next_multiple_of(5)),
            minutes @ ..120 => format!(", about {minutes} min left"),
            minutes => format!(", about {} h {} min left", minutes / 60, minutes % 60),
        });
        format!("{}% of {whole}{}", self.percent(), left.unwrap_or_default())
    }

    /// The same for work in bytes.
    pub fn describe_bytes(self) -> String {
        self.describe(format_args!("{} MiB", self.total.div_ceil(1 << 20)))
    }

    /// At the average rate so far.
    fn seconds_left(self) -> Option<u128> {
        let rest = self.total.saturating_sub(self.done);
        let is_known = self.done > 0 && rest > 0 && self.elapsed >= MIN_ELAPSED;
        is_known.then(|| (self.elapsed.as_millis().saturating_mul(rest.into())).div_ceil(u128::from(self.done) * 1000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time left follows from the rate so far, and is left out without a rate or beyond the estimated total.
    #[test]
    fn the_time_left_is_stated_once_it_is_known() {
        for (done, total, seconds, expected) in [
            (25, 100, 4, "25% of it, about 15 s left"),
            (50, 100, 121, "50% of it, about 3 min left"),
            (1, 100, 100, "1% of it, about 2 h 45 min left"),
            (25, 100, 1, "25% of it"),
            (0, 100, 60, "0% of it"),
            (120, 100, 60, "100% of it"),
            (0, 0, 60, "0% of it"),
        ] {
            let elapsed = Duration::from_secs(seconds);
            assert_eq!(Completion { done, total, elapsed }.describe("it"), expected);
        }
    }
}
