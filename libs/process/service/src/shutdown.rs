//! Graceful shutdown: waits for a signal, a failure or the end of all work, then drains within the grace period.

use std::fmt;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::format_error_chain;
use crate::tasks::{Failure, FailureKind, Tasks};

/// A signal that asks the process to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Interrupt,
    Terminate,
}

impl Signal {
    fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        }
    }

    /// The exit code that a shell reports for a process killed by this signal.
    const fn exit_code(self) -> u8 {
        match self {
            Self::Interrupt => 128 + 2,
            Self::Terminate => 128 + 15,
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How the process ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShutdownOutcome {
    /// All tasks stopped cleanly.
    Clean,
    /// A task failed, and the remaining tasks were drained.
    Failed,
    /// The grace period ran out; these tasks were still running.
    Stuck(Vec<String>),
    /// A second signal came while draining.
    Forced(Signal),
}

impl ShutdownOutcome {
    /// The exit code: 0 clean, 1 failed or stuck, 128 + n forced by signal n.
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Clean => 0,
            Self::Failed | Self::Stuck(_) => 1,
            Self::Forced(signal) => signal.exit_code(),
        }
    }
}

/// Installs the signal handlers and returns the stream of stop signals.
///
/// # Errors
///
/// Fails if the handlers cannot be installed.
pub(crate) fn install_signal_handlers() -> std::io::Result<impl Stream<Item = Signal> + Unpin> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(futures::stream::poll_fn(move |context| {
        if interrupt.poll_recv(context).is_ready() {
            return std::task::Poll::Ready(Some(Signal::Interrupt));
        }
        terminate.poll_recv(context).map(|_| Some(Signal::Terminate))
    }))
}

/// Supervises the tasks until the process must exit, and returns the outcome.
pub(crate) async fn supervise(
    tasks: &Tasks,
    mut failures: mpsc::UnboundedReceiver<Failure>,
    cancel: &CancellationToken,
    mut signals: impl Stream<Item = Signal> + Unpin,
    grace: Duration,
) -> ShutdownOutcome {
    let mut failed = false;
    tokio::select! {
        // Check for a failure first, since it may be the reason that all tasks have ended.
        biased;
        Some(failure) = failures.recv() => {
            log_failure(&failure);
            failed = true;
        }
        Some(signal) = signals.next() => {
            tracing::info!(%signal, graceSeconds = grace.as_secs_f64(), "stopping");
        }
        () = cancel.cancelled() => tracing::info!("stopping at the request of a task"),
        () = tasks.wait_until_empty() => tracing::info!("all tasks have ended"),
    }
    cancel.cancel();
    let deadline = tokio::time::sleep(grace);
    tokio::pin!(deadline);
    loop {
        tokio::select! {
            biased;
            Some(failure) = failures.recv() => {
                log_failure(&failure);
                failed = true;
            }
            () = tasks.wait_until_empty() => break,
            Some(signal) = signals.next() => {
                tracing::warn!(%signal, waitingFor = tasks.running_task_names().join(", "), "received a second signal; exiting immediately");
                return ShutdownOutcome::Forced(signal);
            }
            () = &mut deadline => {
                let waiting_for = tasks.running_task_names();
                let names = waiting_for.join(", ");
                tracing::error!(waitingFor = names, graceSeconds = grace.as_secs_f64(), "tasks did not stop in time");
                return ShutdownOutcome::Stuck(waiting_for);
            }
        }
    }
    // The last task may have failed and exited between two polls.
    while let Ok(failure) = failures.try_recv() {
        log_failure(&failure);
        failed = true;
    }
    if failed {
        ShutdownOutcome::Failed
    } else {
        ShutdownOutcome::Clean
    }
}

/// Logs the failure of a task, here and nowhere else.
fn log_failure(failure: &Failure) {
    let task = &*failure.task;
    match &failure.kind {
        FailureKind::Error(error) => tracing::error!(task, error = format_error_chain(error.as_ref()), "task failed"),
        FailureKind::ExitedEarly => tracing::error!(task, "task exited unexpectedly before shutdown"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BoxError;
    use crate::testing::expect_no_errors;

    struct Fixture {
        tasks: Tasks,
        failures: mpsc::UnboundedReceiver<Failure>,
        cancel: CancellationToken,
    }

    const GRACE: Duration = Duration::from_secs(10);

    fn fixture() -> Fixture {
        let cancel = CancellationToken::new();
        let (tasks, failures) = Tasks::new(cancel.clone());
        Fixture {
            tasks,
            failures,
            cancel,
        }
    }

    impl Fixture {
        /// Runs to the end with these signals, each after its delay.
        async fn run_to_end(self, signals: impl IntoIterator<Item = (u64, Signal)>) -> ShutdownOutcome {
            let signals: Vec<_> = signals.into_iter().collect();
            let signals = futures::stream::iter(signals)
                .then(async |(seconds, signal)| {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    signal
                })
                .chain(futures::stream::pending());
            supervise(&self.tasks, self.failures, &self.cancel, Box::pin(signals), GRACE).await
        }
    }

    /// A signal cancels the tasks, and shutdown is clean if all of them stop.
    #[tokio::test(start_paused = true)]
    async fn a_signal_stops_all_tasks_in_order() {
        let _errors = expect_no_errors();
        let fixture = fixture();
        for name in ["poll", "renew"] {
            let cancel = fixture.cancel.clone();
            fixture.tasks.spawn_loop(name, async move { cancel.cancelled().await });
        }
        assert_eq!(
            fixture.run_to_end([(1, Signal::Terminate)]).await,
            ShutdownOutcome::Clean
        );
    }

    /// Only tasks that ignore cancellation are named when the grace period expires.
    #[tokio::test(start_paused = true)]
    async fn a_stuck_task_is_named() {
        let errors = expect_no_errors();
        errors.allow("tasks did not stop in time");
        let fixture = fixture();
        let cancel = fixture.cancel.clone();
        fixture.tasks.spawn("polite", async move { cancel.cancelled().await });
        fixture.tasks.spawn("stubborn", std::future::pending::<()>());
        let before = tokio::time::Instant::now();
        let ending = fixture.run_to_end([(0, Signal::Terminate)]).await;
        assert_eq!(ending, ShutdownOutcome::Stuck(vec!["stubborn".to_owned()]));
        assert_eq!(ending.exit_code(), 1);
        assert_eq!(before.elapsed(), GRACE);
        assert!(errors.errors().concat().contains("waitingFor=\"stubborn\""));
    }

    /// The second signal ends the process within the grace period.
    #[tokio::test(start_paused = true)]
    async fn a_second_signal_ends_at_once() {
        let _errors = expect_no_errors();
        let fixture = fixture();
        fixture.tasks.spawn("stubborn", std::future::pending::<()>());
        let before = tokio::time::Instant::now();
        let ending = fixture
            .run_to_end([(1, Signal::Terminate), (2, Signal::Interrupt)])
            .await;
        assert_eq!(ending, ShutdownOutcome::Forced(Signal::Interrupt));
        assert_eq!(ending.exit_code(), 130);
        assert_eq!(before.elapsed(), Duration::from_secs(3));
    }

    /// A task's error is logged once, with its causes, and stops the other tasks gracefully.
    #[tokio::test(start_paused = true)]
    async fn an_error_stops_the_process() {
        let errors = expect_no_errors();
        errors.allow("task failed");
        let fixture = fixture();
        let cancel = fixture.cancel.clone();
        fixture
            .tasks
            .spawn_loop("other", async move { cancel.cancelled().await });
        fixture
            .tasks
            .spawn("reader", async { Err::<(), BoxError>("the bus is gone".into()) });
        let ending = fixture.run_to_end([]).await;
        assert_eq!((ending.exit_code(), ending), (1, ShutdownOutcome::Failed));
        assert_eq!(
            errors.errors(),
            ["task failed task=\"reader\" error=\"the bus is gone\""]
        );
    }

    /// A loop that returns before shutdown is a failure. An ordinary task that returns is not.
    #[tokio::test(start_paused = true)]
    async fn a_loop_must_not_end_early() {
        let errors = expect_no_errors();
        errors.allow("task=\"loop\"");
        let with_loop = fixture();
        with_loop.tasks.spawn_loop("loop", async {});
        assert_eq!(with_loop.run_to_end([]).await, ShutdownOutcome::Failed);

        let with_work = fixture();
        with_work.tasks.spawn("work", async {});
        assert_eq!(with_work.run_to_end([]).await, ShutdownOutcome::Clean);
    }

    /// Cancelling the token from within stops the process like a signal does.
    #[tokio::test(start_paused = true)]
    async fn a_task_can_ask_for_the_stop() {
        let _errors = expect_no_errors();
        let fixture = fixture();
        let cancel = fixture.cancel.clone();
        fixture.tasks.spawn("main", async move { cancel.cancel() });
        assert_eq!(fixture.run_to_end([]).await, ShutdownOutcome::Clean);
    }
}
