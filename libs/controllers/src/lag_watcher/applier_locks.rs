//! Kills the sessions that block a replication applier during an emergency failover, such as a dump that holds table locks.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_ports::{Clock, DatabaseError, DatabaseSession};
use bloodraven_types::SiteName;
use bloodraven_types::fact::NamedSession;

/// Tracks blocked appliers and the sessions that were killed to unblock them.
#[derive(Default)]
pub(super) struct ApplierLocks {
    /// Monotonic time at which each site's applier was first seen blocked.
    waiting_since: BTreeMap<SiteName, Duration>,
    killed: Vec<NamedSession>,
}

impl ApplierLocks {
    pub(super) fn killed_sessions(&self) -> Vec<NamedSession> {
        self.killed.clone()
    }

    /// Kills the sessions that have blocked the applier for `grace`. They are readers, so no data is lost. Returns a
    /// message for the administrator if only sessions remain that the controllers' account may not kill.
    pub(super) async fn kill_blockers(
        &mut self,
        session: &mut impl DatabaseSession,
        clock: &impl Clock,
        grace: Duration,
    ) -> Result<Option<String>, DatabaseError> {
        let site = session.address().site.clone();
        let Some(blocked) = session.blocked_applier().await? else {
            self.waiting_since.remove(&site);
            return Ok(None);
        };
        let now = clock.monotonic();
        if now.saturating_sub(*self.waiting_since.entry(site.clone()).or_insert(now)) < grace {
            return Ok(None);
        }
        let denied = session.kill_all(&blocked.sessions).await?;
        let (protected, killed): (Vec<_>, Vec<_>) =
            blocked.sessions.iter().partition(|holder| denied.contains(&holder.id));
        if let (Some(first), true) = (protected.first(), killed.is_empty()) {
            let kills: Vec<String> = protected.iter().map(|holder| format!("KILL {}", holder.id)).collect();
            return Ok(Some(format!(
                "the applier of \"{site}\" is blocked in state {:?}, and the controllers' account may not kill session {} of {} (SYSTEM_USER); run on that site: {}",
                blocked.state,
                first.id,
                first.user,
                kills.join("; ")
            )));
        }
        for holder in killed {
            if self.killed.iter().all(|known| known.id != holder.id) {
                tracing::warn!(%site, session = holder.id, user = holder.user, state = blocked.state, "killed a session that blocked the replication applier");
                self.killed.push(NamedSession {
                    id: holder.id,
                    user: holder.user.clone(),
                    what: format!("on \"{site}\", from {}", holder.host),
                });
            }
        }
        Ok(None)
    }
}
