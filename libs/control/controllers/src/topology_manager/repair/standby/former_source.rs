//! Looks for writes on the source of a group that was cut over.

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::standby::after_cutover;
use bloodraven_ports::{Clock, GroupStore, Ports, Sidecars, SourceRead};
use bloodraven_reconcile::standby::former_source;
use bloodraven_types::{EventReason, Group};

use super::Standby;
use crate::topology_manager::repair::Blocked;

/// Each look is a new login, and a provider's heartbeats make it a status write too.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);

impl<P: Ports, K: Sidecars> Standby<P, K> {
    /// Records the source's new transactions. A source that does not respond may simply have been shut down.
    pub(super) async fn watch_former_source(&mut self, known: &Group) -> Result<(), Blocked> {
        let (ctx, now) = (&self.ctx, self.ctx.clock.monotonic());
        let Some((spec, _)) = after_cutover::watched(known).filter(|_| now >= self.watch_at) else {
            return Ok(());
        };
        self.watch_at = now + WATCH_INTERVAL;
        let Ok(source) = ctx.sessions.read_source(known, SourceRead::State).await else {
            return Ok(());
        };
        let new = former_source::find_unexamined(known, &source);
        if new.is_empty() {
            return Ok(());
        }
        let writes = ctx.sessions.find_source_writes(known, spec, &new).await;
        let writes = writes.map_err(|error| Blocked::Other(error.to_string()))?;
        let mut group = ctx.store.get(&known.key).await?;
        let is_same = group.uid == known.uid && after_cutover::watched(&group).is_some_and(|(now, _)| now == spec);
        // A write would conflict with those of a failover. The next look finds the same transactions.
        let is_due = is_same && claim::holder(&group) == Claim::Free;
        let Some(status) = group.status.source.as_deref_mut().filter(|_| is_due) else {
            return Ok(());
        };
        let is_first = status.late_gtid.is_none();
        former_source::record(status, &new, &writes);
        let written = ctx.store.write_status(&group, &group.status).await?;
        if let Some(message) = after_cutover::describe_late_writes(&written).filter(|_| is_first) {
            tracing::warn!(group = %group.key, detail = message, "the former source has accepted writes");
            (ctx.store
                .emit_event(&written, EventReason::FormerSourceWritten, &message))
            .await;
        }
        Ok(())
    }
}
