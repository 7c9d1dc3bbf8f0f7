//! A leadership term: work that can stop and start again while the process keeps running.
//!
//! `Context::start_term` returns a context for the term's tasks, checks and heartbeats, and a `Term` that aborts those
//! tasks or waits for them.

use tokio_util::sync::CancellationToken;

use crate::health::Health;
use crate::run::Context;
use crate::tasks::Tasks;

/// A handle for ending a term's work. Dropping it does not end the term.
#[derive(Debug)]
pub struct Term {
    cancel: CancellationToken,
    tasks: Tasks,
    health: Health,
}

impl<C> Context<C> {
    /// Creates a context for work that stops with the returned [`Term`] or with the process. A failure in that work
    /// still stops the process.
    pub fn start_term(&self) -> (Self, Term) {
        let cancel = self.cancel.child_token();
        let tasks = self.tasks.scope(cancel.clone());
        let health = self.health.scope();
        let term = Term {
            cancel: cancel.clone(),
            tasks: tasks.clone(),
            health: health.clone(),
        };
        let context = Self {
            cancel,
            tasks,
            health,
            ..self.with_config(self.config.clone())
        };
        (context, term)
    }
}

impl Term {
    /// Drops all of the term's tasks at their current await points, as a process exit would.
    pub fn abort(&self) {
        self.cancel.cancel();
        self.tasks.abort_all();
    }

    /// Waits until all of the term's tasks have exited. Cancel safe.
    pub async fn wait_for_tasks(&self) {
        self.tasks.wait_until_empty().await;
        self.health.remove_scoped_checks();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::expect_no_errors;

    fn scope() -> (Tasks, Term, tokio::sync::mpsc::UnboundedReceiver<crate::tasks::Failure>) {
        let cancel = CancellationToken::new();
        let (process, failures) = Tasks::new(cancel.clone());
        let cancel = cancel.child_token();
        let tasks = process.scope(cancel.clone());
        let health = Health::default().scope();
        (process, Term { cancel, tasks, health }, failures)
    }

    /// A cancelled term lets its tasks finish, and an abandoned term drops them. Neither is a process failure, and the
    /// process can name the term's running tasks.
    #[tokio::test(start_paused = true)]
    async fn a_term_ends_without_the_process() {
        let _errors = expect_no_errors();
        let (process, term, mut failures) = scope();
        let cancel = term.cancel.clone();
        term.tasks.spawn_loop("orders", async move {
            cancel.cancelled().await;
            tokio::time::sleep(Duration::from_secs(2)).await;
        });
        term.cancel.cancel();
        let began = tokio::time::Instant::now();
        term.wait_for_tasks().await;
        assert_eq!(began.elapsed(), Duration::from_secs(2));

        let (other, term, _) = scope();
        term.tasks.spawn_loop("stuck", std::future::pending::<()>());
        assert_eq!(other.running_task_names(), ["stuck"]);
        term.abort();
        term.wait_for_tasks().await;
        assert!(other.running_task_names().is_empty() && process.running_task_names().is_empty());
        assert!(failures.try_recv().is_err());
    }

    /// A term's checks no longer affect readiness after the term has ended.
    #[tokio::test]
    async fn checks_end_with_their_term() {
        let (_, term, _) = scope();
        let process = Health::default();
        process.register_check("bus").set_ready();
        let term = Term {
            health: process.scope(),
            ..term
        };
        let groups = term.health.register_check("groups");
        assert_eq!(process.readiness_failures().len(), 1);
        drop(groups);
        term.abort();
        term.wait_for_tasks().await;
        assert!(process.readiness_failures().is_empty());
    }
}
