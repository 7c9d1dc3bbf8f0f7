//! Kills and reports the sessions that block a fence beyond its grace period (X-FEN-01).
//!
//! The fence statement detects blockers itself: `super_read_only=ON` times out after waiting one second. Open
//! transactions, idle or not, do not block it; their `COMMIT` fails once the fence is in effect.

use std::time::Duration;

use bloodraven_health::kills::{KillReason, Obstacle};
use bloodraven_ports::{BlockerKind, Clock, DatabaseError, DatabaseSession, Locked, Ports};
use bloodraven_types::Group;
use bloodraven_types::session::NamedSession;

use crate::common::kills::{self, Kills};
use crate::common::step_context::StepContext;

/// The grace period for a fence's blockers, and the sessions killed after it.
pub(crate) struct ClearedBlockers {
    obstacle: Obstacle,
    kills: Kills,
}

impl ClearedBlockers {
    /// Starts the grace period at the monotonic time `began`.
    pub(crate) fn begin(began: Duration, grace: Duration) -> Self {
        Self {
            obstacle: Obstacle::new(KillReason::BlocksFence, began + grace),
            kills: Kills::default(),
        }
    }

    /// The monotonic time at which the grace period ends.
    pub(crate) const fn grace_end(&self) -> Duration {
        self.obstacle.grace_end()
    }

    /// Lists proxied sessions that the run gives up on. The drain kills them, since the ids in a report are not trusted.
    pub(crate) fn record_abandoned(&mut self, sessions: Vec<NamedSession>) {
        self.kills.killed.extend(sessions);
    }

    /// The sessions that were killed.
    pub(crate) fn killed_sessions(&self) -> &[NamedSession] {
        &self.kills.killed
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
        let ended = describe("killed for blocking the fence", &self.kills.killed);
        ended
            + &describe(
                "blocking the fence but not killable by the controllers' account",
                &self.kills.protected,
            )
    }

    /// Applies the fence. If it is refused after the grace period, kills the blockers and tries once more. Blockers
    /// that take longer to exit are left for the next attempt.
    pub(crate) async fn set_super_read_only<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        session: &mut Locked<P::Session>,
    ) -> Result<(), DatabaseError> {
        match session.set_super_read_only().await {
            Err(refused @ DatabaseError::Refused { .. }) => {
                self.retry_refused_fence(ctx, group, session, refused).await
            }
            outcome => outcome,
        }
    }

    /// Kills the blockers of a refused fence and tries once more, or returns `refused` during the grace period.
    pub(crate) async fn retry_refused_fence<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        session: &mut Locked<P::Session>,
        refused: DatabaseError,
    ) -> Result<(), DatabaseError> {
        if ctx.clock.monotonic() < self.grace_end() {
            return Err(refused);
        }
        let mut blockers = session.fence_blockers(Duration::ZERO).await?;
        blockers.retain(|blocker| blocker.holds_up_fence);
        let suspects = kills::known_blockers(&blockers);
        self.kills
            .remove(ctx, group, session, &mut self.obstacle, suspects)
            .await?;
        blockers.retain(|blocker| blocker.kind == BlockerKind::SemiSyncAck);
        if blockers.is_empty() {
            return session.set_super_read_only().await;
        }
        // Only disabling semi-sync ends the wait for an acknowledgement, and it would tell a client that is still
        // connected that its commit is durable.
        let is_waiting = |protected: &NamedSession| blockers.iter().any(|blocker| blocker.id == protected.id);
        if self.kills.protected.iter().any(is_waiting) {
            return Err(refused);
        }
        // The commits then belong to the fenced set, which the target must apply. Semi-sync is enabled again right
        // away, so that a rollback finds it on.
        let fenced = session.fence_with_unacknowledged_commits().await;
        let restored = session.set_semi_sync_source(true).await;
        fenced.and(restored)
    }
}
