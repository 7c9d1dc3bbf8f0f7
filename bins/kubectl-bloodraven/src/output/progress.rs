//! The lines with which a long command reports its steps.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bloodraven_types::progress::Completion;

/// The time between two lines about one step.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Prints a line with the time since `start`.
pub(crate) fn print_progress(start: Instant, line: &str) {
    println!("[{:>7.3}s] {line}", start.elapsed().as_secs_f64());
}

/// Calls `report` regularly until `work` has ended.
pub(crate) async fn report_during<T>(work: impl Future<Output = T>, mut report: impl AsyncFnMut()) -> T {
    let reports = async {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            report().await;
        }
    };
    tokio::select! {
        result = work => result,
        never = reports => never,
    }
}

/// Counts the work of a step, and estimates its end.
pub(crate) struct Meter {
    action: &'static str,
    whole: String,
    began: Instant,
    total: u64,
    done: AtomicU64,
}

impl Meter {
    /// `total` is the estimated work for the `whole`, in the unit of [`Self::advance`].
    pub(crate) fn new(action: &'static str, whole: String, total: u64) -> Self {
        Self {
            action,
            whole,
            began: Instant::now(),
            total,
            done: AtomicU64::new(0),
        }
    }

    pub(crate) fn advance(&self, work: u64) {
        self.done.fetch_add(work, Ordering::Relaxed);
    }

    pub(crate) async fn show_during<T>(&self, start: Instant, work: impl Future<Output = T>) -> T {
        report_during(work, async || print_progress(start, &self.describe())).await
    }

    pub(crate) fn describe(&self) -> String {
        let completion = Completion {
            // The total may have been too low.
            done: self.done.load(Ordering::Relaxed).min(self.total.saturating_sub(1)),
            total: self.total,
            elapsed: self.began.elapsed(),
        };
        format!("{}: {}", self.action, completion.describe(&self.whole))
    }
}
