//! Work that can end before the process does, and begin anew: what a replica does while it leads.
//!
//! ```text
//! Context::term ─► Context of the work ─► its tasks, checks and heartbeats
//!              └─► Term ─► abandon: at the next await;  ended: nothing of it is left
//! ```

use tokio_util::sync::CancellationToken;

use crate::health::Health;
use crate::run::Context;
use crate::tasks::Tasks;

/// How the work of one term is ended. Dropping it ends nothing.
#[derive(Debug)]
pub struct Term {
    cancel: CancellationToken,
    tasks: Tasks,
    health: Health,
}

impl<C> Context<C> {
    /// The same surroundings for work that ends with the returned [`Term`], or with the process. What fails in it stops the
    /// process, as everywhere.
    pub fn term(&self) -> (Self, Term) {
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
    /// Drops all of its tasks at the awaits where they are, as the end of a process does.
    pub fn abandon(&self) {
        self.cancel.cancel();
        self.tasks.abandon();
    }

    /// Waits until no task of it is left. Cancel safe.
    pub async fn ended(&self) {
        self.tasks.ended().await;
        self.health.forget();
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

    /// A term that stops with the process lets its tasks finish; one that is abandoned drops them where they are. Neither is a
    /// failure of the process, and a task that keeps it waiting is known by name.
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
        term.ended().await;
        assert_eq!(began.elapsed(), Duration::from_secs(2));

        let (other, term, _) = scope();
        term.tasks.spawn_loop("stuck", std::future::pending::<()>());
        assert_eq!(other.running(), ["stuck"]);
        term.abandon();
        term.ended().await;
        assert!(other.running().is_empty() && process.running().is_empty());
        assert!(failures.try_recv().is_err());
    }

    /// What made the term ready is no condition of the process's readiness any more once the term is over.
    #[tokio::test]
    async fn checks_end_with_their_term() {
        let (_, term, _) = scope();
        let process = Health::default();
        process.check("bus").ready();
        let term = Term {
            health: process.scope(),
            ..term
        };
        let groups = term.health.check("groups");
        assert_eq!(process.not_ready().len(), 1);
        drop(groups);
        term.abandon();
        term.ended().await;
        assert!(process.not_ready().is_empty());
    }
}
