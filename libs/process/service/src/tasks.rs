//! Supervised tasks. Every task has a name, an error in any task shuts the process down gracefully, and tasks that
//! delay shutdown are logged by name. Panics never reach this module, because the panic hook exits the process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

use crate::error::BoxError;

/// Spawns a component's tasks. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tasks {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    tracker: TaskTracker,
    cancel: CancellationToken,
    /// Cancelled to drop the tasks at their current await point.
    abandon: CancellationToken,
    failures: mpsc::UnboundedSender<Failure>,
    /// Shared by all scopes, so that any task that delays shutdown can be named.
    running: Arc<Mutex<RunningTasks>>,
}

#[derive(Debug, Default)]
struct RunningTasks {
    next: u64,
    names: BTreeMap<u64, Arc<str>>,
}

/// A task failure that stops the process.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) task: Arc<str>,
    pub(crate) kind: FailureKind,
}

#[derive(Debug)]
pub(crate) enum FailureKind {
    /// The task returned an error.
    Error(BoxError),
    /// The task had to run until shutdown but returned early.
    ExitedEarly,
}

/// What a task may return: nothing, or a result.
pub trait TaskOutput: Send {
    /// The outcome as a result.
    ///
    /// # Errors
    ///
    /// The error of the task.
    fn into_result(self) -> Result<(), BoxError>;
}

impl TaskOutput for () {
    fn into_result(self) -> Result<(), BoxError> {
        Ok(())
    }
}

impl<E: Into<BoxError> + Send> TaskOutput for Result<(), E> {
    fn into_result(self) -> Result<(), BoxError> {
        self.map_err(Into::into)
    }
}

impl Tasks {
    pub(crate) fn new(cancel: CancellationToken) -> (Self, mpsc::UnboundedReceiver<Failure>) {
        let (failures, receiver) = mpsc::unbounded_channel();
        let shared = Shared {
            tracker: TaskTracker::new(),
            cancel,
            abandon: CancellationToken::new(),
            failures,
            running: Arc::default(),
        };
        (
            Self {
                shared: Arc::new(shared),
            },
            receiver,
        )
    }

    /// Creates a scope for tasks that can stop before the process does. They stop on `cancel`, which must also be
    /// cancelled on process shutdown. A failure in the scope still stops the process.
    pub(crate) fn scope(&self, cancel: CancellationToken) -> Self {
        let shared = Shared {
            tracker: TaskTracker::new(),
            cancel,
            abandon: CancellationToken::new(),
            failures: self.shared.failures.clone(),
            running: Arc::clone(&self.shared.running),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Drops every task at its current await point.
    pub(crate) fn abort_all(&self) {
        self.shared.abandon.cancel();
    }

    /// Runs work that may end at any time, such as the actor of one group. Returning an error stops the process.
    pub fn spawn<F>(&self, name: impl Into<Arc<str>>, future: F)
    where
        F: Future + Send + 'static,
        F::Output: TaskOutput,
    {
        self.start(name.into(), future.map(TaskOutput::into_result).boxed(), false);
    }

    /// Runs a loop that must last until shutdown. Returning earlier, even successfully, stops the process: a restart is
    /// better than silently running without the loop.
    pub fn spawn_loop<F>(&self, name: impl Into<Arc<str>>, future: F)
    where
        F: Future + Send + 'static,
        F::Output: TaskOutput,
    {
        self.start(name.into(), future.map(TaskOutput::into_result).boxed(), true);
    }

    /// The names of the tasks that have not ended, oldest first.
    pub fn running_task_names(&self) -> Vec<String> {
        self.lock().names.values().map(ToString::to_string).collect()
    }

    /// Waits until no task is left. Tasks spawned meanwhile are waited for too.
    pub(crate) async fn wait_until_empty(&self) {
        self.shared.tracker.close();
        self.shared.tracker.wait().await;
    }

    /// Takes a boxed future, so that the runtime's code for a task is compiled once and not for each kind of task.
    fn start(&self, name: Arc<str>, future: BoxFuture<'static, Result<(), BoxError>>, must_last: bool) {
        let entry = TaskRegistration::new(Arc::clone(&self.shared), Arc::clone(&name));
        let span = tracing::info_span!("task", task = %name);
        let shared = Arc::clone(&self.shared);
        let work = async move {
            let kind = match shared.abandon.run_until_cancelled(future).await {
                Some(Ok(())) if must_last && !shared.cancel.is_cancelled() => Some(FailureKind::ExitedEarly),
                Some(Ok(())) | None => None,
                Some(Err(error)) => Some(FailureKind::Error(error)),
            };
            if let Some(kind) = kind {
                // The supervisor stops receiving after the drain, when the process is exiting anyway.
                let _ = shared.failures.send(Failure { task: name, kind });
            }
            drop(entry);
        };
        self.shared.tracker.spawn(work.instrument(span));
    }

    fn lock(&self) -> MutexGuard<'_, RunningTasks> {
        self.shared.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps a task in the list of running tasks until dropped.
struct TaskRegistration {
    shared: Arc<Shared>,
    id: u64,
}

impl TaskRegistration {
    fn new(shared: Arc<Shared>, name: Arc<str>) -> Self {
        let mut running = shared.running.lock().unwrap_or_else(PoisonError::into_inner);
        let id = running.next;
        running.next += 1;
        running.names.insert(id, name);
        drop(running);
        Self { shared, id }
    }
}

impl Drop for TaskRegistration {
    fn drop(&mut self) {
        self.shared
            .running
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .names
            .remove(&self.id);
    }
}
