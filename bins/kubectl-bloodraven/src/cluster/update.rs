//! Repeats a conditional write until no other writer comes between the read and the write.

use anyhow::{Result, bail};
use bloodraven_types::Group;

use super::api::ApiServer;

const MAX_ATTEMPTS: u32 = 20;

/// The result of one read and the write that was derived from it.
pub(crate) enum Attempt<T> {
    /// The write has succeeded, or none is needed.
    Done(T),
    /// Another writer came first, so the decision must be made again.
    Conflict,
}

/// Repeats `attempt`, which reads what it changes, until it has no conflict.
pub(crate) async fn retry_conflicts<T, F>(attempt: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<Attempt<T>>>,
{
    for _ in 0..MAX_ATTEMPTS {
        if let Attempt::Done(result) = Box::pin(attempt()).await? {
            return Ok(result);
        }
    }
    bail!("every attempt conflicted with another writer; try again")
}

impl ApiServer {
    /// Calls `attempt` with the current version of a group until it has no conflict.
    pub(crate) async fn update_group<T, F>(&self, name: &str, attempt: impl Fn(Group) -> F) -> Result<T>
    where
        F: Future<Output = Result<Attempt<T>>>,
    {
        retry_conflicts(|| async { Box::pin(attempt(self.group(name).await?)).await }).await
    }
}
