//! The progress of an operation, which its steps update without waiting for the API server.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bloodraven_types::progress::Completion;
use tokio::sync::watch;
use tokio::time::Instant;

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
    /// When the step began, and how much of its work is done.
    work: Option<(Instant, u64)>,
}

impl Progress {
    pub(crate) fn begin(&self, step: &'static str, message: impl Into<String>) {
        let detail = message.into();
        tracing::info!(step, detail, "began a step");
        self.0.send_modify(|snapshot| {
            (snapshot.step, snapshot.message) = (step, detail);
            snapshot.earlier_warning_count = snapshot.warnings.len();
            snapshot.work = Some((Instant::now(), 0));
        });
    }

    pub(crate) fn report(&self, message: String) {
        self.0.send_modify(|snapshot| snapshot.message = message);
    }

    /// Reports a part of the step's work. The time left changes only with it, or a stall would look like progress.
    pub(crate) fn report_work(&self, done: u64, total: u64, describe: impl FnOnce(Completion) -> String) {
        self.0.send_modify(|snapshot| {
            let (began, before) = snapshot.work.get_or_insert_with(|| (Instant::now(), 0));
            if std::mem::replace(before, done) != done {
                let elapsed = began.elapsed();
                snapshot.message = describe(Completion { done, total, elapsed });
            }
        });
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

/// The work of several sessions, whose statements report nothing until they end.
pub(crate) struct SharedWork {
    pub(crate) total: u64,
    earlier: u64,
    sessions: u64,
    begun: AtomicU64,
    done: AtomicU64,
}

impl SharedWork {
    /// `earlier` is the part of the `total` that is already done.
    pub(crate) const fn new(earlier: u64, total: u64, sessions: usize) -> Self {
        Self {
            total,
            earlier,
            sessions: sessions as u64,
            begun: AtomicU64::new(earlier),
            done: AtomicU64::new(earlier),
        }
    }

    pub(crate) fn begin(&self, work: u64) {
        self.begun.fetch_add(work, Ordering::Relaxed);
    }

    /// The work of all sessions, if each has come as far as the one that has done `own`. An estimate never claims the end.
    pub(crate) fn estimate(&self, own: u64) -> u64 {
        let limit = self.begun.load(Ordering::Relaxed).min(self.total.saturating_sub(1));
        let done = (self.earlier + own * self.sessions).min(limit);
        self.done.fetch_max(done, Ordering::Relaxed).max(done)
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
            (self.progress).report_work(self.done, self.total, Completion::describe_bytes);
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

    /// An operation may take any time while its progress changes, but not while it reports the same work.
    #[tokio::test(start_paused = true)]
    async fn only_unchanged_progress_is_a_stall() {
        let progress = Progress::default();
        let work = async {
            for second in 0..100 {
                progress.report_work(second.min(50), 100, |completion| completion.describe("it"));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            stalled = progress.stalled(Duration::from_secs(10)) => assert_eq!(stalled.message, "50% of it, about 50 s left"),
            () = work => panic!("the stall was not detected"),
        }
    }

    /// A session that is still reading a large table counts as having kept pace with the other one.
    #[test]
    fn an_unfinished_statement_counts_as_work() {
        let work = SharedWork::new(0, 100, 2);
        work.begin(50);
        let estimates = [10, 20, 30, 40, 50].map(|own| {
            work.begin(10);
            work.estimate(own)
        });
        assert_eq!(estimates, [20, 40, 60, 80, 99]);
        assert_eq!(work.estimate(5), 99);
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
