//! Kills and reports the sessions that block a fence beyond its grace period (X-FEN-01).
//!
//! The fence statement detects blockers itself: `super_read_only=ON` times out after waiting one second. Open
//! transactions, idle or not, do not block it; their `COMMIT` fails once the fence is in effect.

use std::time::Duration;

use bloodraven_ports::{BlockerKind, BlockingSession, Clock, DatabaseError, DatabaseSession};
use bloodraven_types::fact::NamedSession;

/// The grace period for a fence's blockers, and the sessions killed after it.
pub(crate) struct ClearedBlockers {
    began: Duration,
    grace: Duration,
    ended: Vec<NamedSession>,
    /// Sessions that the controllers' account may not kill.
    protected: Vec<NamedSession>,
}

impl ClearedBlockers {
    /// Starts the grace period at the monotonic time `began`.
    pub(crate) const fn begin(began: Duration, grace: Duration) -> Self {
        Self {
            began,
            grace,
            ended: Vec::new(),
            protected: Vec::new(),
        }
    }

    /// The monotonic time at which the grace period ends.
    pub(crate) fn grace_end(&self) -> Duration {
        self.began + self.grace
    }

    /// Lists proxied sessions that the run gives up on. The drain kills them, since the ids in a report are not trusted.
    pub(crate) fn record_abandoned(&mut self, sessions: Vec<NamedSession>) {
        self.ended.extend(sessions);
    }

    /// The sessions that were killed.
    pub(crate) fn killed_sessions(&self) -> &[NamedSession] {
        &self.ended
    }

    /// Lists the sessions that were killed or could not be killed, as a suffix for an error message.
    pub(crate) fn error_suffix(&self) -> String {
        let describe = |what: &str, sessions: &[NamedSession]| {
            let names: Vec<String> = sessions.iter().map(ToString::to_string).collect();
            if names.is_empty() {
                String::new()
            } else {
                format!("; {what}: {}", names.join(", "))
            }
        };
        let ended = describe("killed for blocking the fence", &self.ended);
        ended
            + &describe(
                "blocking the fence but not killable by the controllers' account",
                &self.protected,
            )
    }

    /// Applies the fence. If it is refused after the grace period, kills the blockers and tries once more. Blockers
    /// that take longer to exit are left for the next attempt.
    pub(crate) async fn set_super_read_only<S: DatabaseSession>(
        &mut self,
        session: &mut S,
        clock: &impl Clock,
    ) -> Result<(), DatabaseError> {
        match session.set_super_read_only().await {
            Err(refused @ DatabaseError::Refused { .. }) => self.retry_refused_fence(session, clock, refused).await,
            outcome => outcome,
        }
    }

    /// Kills the blockers of a refused fence and tries once more, or returns `refused` during the grace period.
    pub(crate) async fn retry_refused_fence<S: DatabaseSession>(
        &mut self,
        session: &mut S,
        clock: &impl Clock,
        refused: DatabaseError,
    ) -> Result<(), DatabaseError> {
        if clock.monotonic().saturating_sub(self.began) < self.grace {
            return Err(refused);
        }
        let blockers = session.fence_blockers(Duration::ZERO).await?;
        let (waiting, others): (Vec<_>, Vec<_>) = blockers
            .into_iter()
            .filter(|blocker| blocker.holds_up_fence)
            .partition(|blocker| blocker.kind == BlockerKind::SemiSyncAck);
        for blocker in &others {
            self.kill_blocker(session, blocker).await?;
        }
        if waiting.is_empty() {
            return session.set_super_read_only().await;
        }
        self.fence_with_unacknowledged_commits(session, &waiting, refused).await
    }

    async fn kill_blocker<S: DatabaseSession>(
        &mut self,
        session: &mut S,
        blocker: &BlockingSession,
    ) -> Result<(), DatabaseError> {
        match session.kill(blocker.id).await {
            Ok(()) => {
                tracing::warn!(site = %session.address().site, session = blocker.id, user = blocker.user, what = blocker.what, "killed a session that blocked the fence");
                remember(&mut self.ended, blocker);
                Ok(())
            }
            Err(error) if error.is_kill_denied() => {
                remember(&mut self.protected, blocker);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Fences past commits that wait for a semi-sync acknowledgement. Only disabling semi-sync ends that wait, and it
    /// would tell the waiting client that its commit is durable. The client is therefore killed first and gets an
    /// error. The commits then belong to the fenced set, which the target must apply. Semi-sync is enabled again right
    /// after the fence attempt, so that a rollback finds it on.
    async fn fence_with_unacknowledged_commits<S: DatabaseSession>(
        &mut self,
        session: &mut S,
        waiting: &[BlockingSession],
        refused: DatabaseError,
    ) -> Result<(), DatabaseError> {
        for blocker in waiting {
            match session.kill(blocker.id).await {
                Ok(()) => remember(&mut self.ended, blocker),
                Err(error) if error.is_kill_denied() => {
                    remember(&mut self.protected, blocker);
                    return Err(refused);
                }
                Err(error) => return Err(error),
            }
            tracing::warn!(site = %session.address().site, session = blocker.id, user = blocker.user, "killed a session that blocked the fence while its commit waited for a semi-sync acknowledgement; the commit was not confirmed to the client");
        }
        let fenced = session.fence_with_unacknowledged_commits().await;
        let restored = session.set_semi_sync_source(true).await;
        fenced.and(restored)
    }
}

fn remember(sessions: &mut Vec<NamedSession>, blocker: &BlockingSession) {
    if sessions.iter().all(|known| known.id != blocker.id) {
        sessions.push(NamedSession {
            id: blocker.id,
            user: blocker.user.clone(),
            what: blocker.what.clone(),
        });
    }
}
