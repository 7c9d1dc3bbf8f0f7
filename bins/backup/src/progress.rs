//! The progress of an operation, which its steps update without waiting for the API server.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;

const MAX_WARNINGS: usize = 50;
/// A step that warns about each table or statement must leave room for the later steps.
const MAX_STEP_WARNINGS: usize = 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(watch::Sender<Snapshot>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) step: &'static str,
    pub(crate) message: String,
    pub(crate) warnings: BTreeSet<String>,
    earlier_warning_count: usize,
}

impl Progress {
    pub(crate) fn begin(&self, step: &'static str, message: impl Into<String>) {
        let detail = message.into();
        tracing::info!(step, detail, "began a step");
        self.0.send_modify(|snapshot| {
            (snapshot.step, snapshot.message) = (step, detail);
            snapshot.earlier_warning_count = snapshot.warnings.len();
        });
    }

    pub(crate) fn report(&self, message: String) {
        self.0.send_modify(|snapshot| snapshot.message = message);
    }

    pub(crate) fn report_bytes(&self, done: u64, total: u64) {
        self.report(format!("{} of {} MiB", done.min(total) >> 20, total >> 20));
    }

    pub(crate) fn warn(&self, warning: String) {
        tracing::warn!(warning, "the operation has a warning");
        self.0.send_if_modified(|snapshot| {
            let limit = MAX_WARNINGS.min(snapshot.earlier_warning_count + MAX_STEP_WARNINGS);
            let has_room = snapshot.warnings.len() < limit;
            snapshot.warnings.insert(if has_room {
                warning
            } else {
                "the log has more warnings".to_owned()
            })
        });
    }

    /// Returns once nothing has changed during one whole `period`.
    pub(crate) async fn stalled(&self, period: Duration) -> Snapshot {
        loop {
            let before = self.snapshot();
            tokio::time::sleep(period).await;
            if before == self.snapshot() {
                return before;
            }
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.0.borrow().clone()
    }
}

/// Reports the bytes that pass through a reader or a writer.
pub(crate) struct Metered<T> {
    inner: T,
    progress: Progress,
    done: u64,
    total: u64,
}

impl<T> Metered<T> {
    pub(crate) const fn new(inner: T, progress: Progress, total: u64) -> Self {
        Self {
            inner,
            progress,
            done: 0,
            total,
        }
    }

    fn count(&mut self, bytes: usize) {
        let before = self.done >> 20;
        self.done += bytes as u64;
        if self.done >> 20 != before {
            self.progress.report_bytes(self.done, self.total);
        }
    }
}

impl<T: std::io::Read> std::io::Read for Metered<T> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.inner.read(buffer).inspect(|bytes| self.count(*bytes))
    }
}

impl<T: std::io::Write> std::io::Write for Metered<T> {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        self.inner.write(buffer).inspect(|bytes| self.count(*bytes))
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operation may take any time while its progress changes, but not while it repeats the same report.
    #[tokio::test(start_paused = true)]
    async fn only_unchanged_progress_is_a_stall() {
        let progress = Progress::default();
        let work = async {
            for second in 0..100 {
                progress.report(format!("table {}", second.min(50)));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            stalled = progress.stalled(Duration::from_secs(10)) => assert_eq!(stalled.message, "table 50"),
            () = work => panic!("the stall was not detected"),
        }
    }

    /// A step with many warnings does not displace those of a later step, and the omission is stated.
    #[test]
    fn each_step_has_room_for_warnings() {
        let progress = Progress::default();
        (0..100).for_each(|table| progress.warn(format!("converted {table}")));
        progress.begin("Archiving", "");
        progress.warn("cannot be undone".to_owned());
        let warnings = progress.snapshot().warnings;
        assert_eq!(warnings.len(), MAX_STEP_WARNINGS + 2);
        assert!(warnings.contains("cannot be undone") && warnings.contains("the log has more warnings"));
    }
}
