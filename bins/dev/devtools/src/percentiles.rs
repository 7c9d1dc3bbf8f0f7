//! Summarizes the times that a benchmark has measured.

use std::time::Duration;

use serde::Serialize;

/// Nearest-rank percentiles in milliseconds. With up to 99 samples, `p99` is the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Percentiles {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

impl Percentiles {
    pub(crate) fn of(durations: impl IntoIterator<Item = Duration>) -> Self {
        let mut sorted = Vec::from_iter(durations);
        sorted.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (sorted.len() * percent).div_ceil(100);
            let duration = sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default();
            (duration.as_secs_f64() * 10_000.0).round() / 10.0
        };
        Self {
            p50: percentile(50),
            p99: percentile(99),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Percentiles are values that were measured, and the 99th of a small sample is its maximum.
    #[test]
    fn percentiles_use_the_nearest_rank() {
        let of = |count| Percentiles::of((1..=count).rev().map(Duration::from_millis));
        assert_eq!(of(1), Percentiles { p50: 1.0, p99: 1.0 });
        assert_eq!(of(30), Percentiles { p50: 15.0, p99: 30.0 });
        assert_eq!(of(200), Percentiles { p50: 100.0, p99: 198.0 });
    }
}
