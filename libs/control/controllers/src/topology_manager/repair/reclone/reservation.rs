//! Commits empty transactions with the GTIDs that a reclone discards. No claim is held, because that can take minutes.

use std::time::Duration;

use bloodraven_group::lineage::tombstones::tombstones_for;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::primary;
use bloodraven_group::view::work;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, DatabaseSession, GroupStore, Ports};
use bloodraven_reconcile::repair::reclone::reservation::Reservation;
use bloodraven_types::{Group, Reclone};

use super::survey_sites;
use crate::common::step_context::StepContext;
use crate::topology_manager::repair::{Blocked, address};

/// The reclone's timeouts are checked at this interval.
const STEP_DURATION: Duration = Duration::from_secs(10);
/// Each commit may wait for a distant site, so a batch grows only while it is faster than this.
const BATCH_DURATION: Duration = Duration::from_millis(500);
const MAX_BATCH: usize = 1024;

/// Refuses a reservation that could not complete, before the recipient is marked.
pub(super) async fn check_reservation<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reservation: &Reservation,
) -> Result<(), Blocked> {
    let mut grants = None;
    if let Some(primary) = primary::observed(group).filter(|_| reservation.has_tags()) {
        let mut session = ctx.sessions.take_verified(&address(group, primary)?).await?;
        grants = session.read_grants().await?;
        ctx.sessions.put(session);
    }
    Ok(reservation.check(grants.as_deref())?)
}

/// Reserves GTIDs for a while, if the recipient is marked. Returns whether some are left for the next step.
pub(super) async fn reserve_gtids<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: &Reclone,
) -> Result<bool, Blocked> {
    // The attempt reports a failed survey.
    let survey = survey_sites(ctx, group, &reclone.site).await;
    let reservation = survey.map(|survey| survey.reservation).unwrap_or_default();
    let is_due = reservation.is_recipient_marked && !reservation.gtids.is_empty();
    let Some(primary) = primary::observed(group).filter(|_| is_due) else {
        return Ok(false);
    };
    let mut session = ctx.sessions.take_verified(&address(group, primary)?).await?;
    let (mut left, mut batch_size) = (reservation.gtids.clone(), 1);
    let deadline = ctx.clock.monotonic() + STEP_DURATION;
    while !left.is_empty() && ctx.clock.monotonic() < deadline {
        let current = ctx.store.get(&group.key).await?;
        let semi_sync = session.read_semi_sync().await?.source;
        // `super_read_only` does not stop an empty transaction.
        let may_commit = claim::holder(&current) == Claim::Free
            && primary::current(&current) == Some(primary)
            && work::active_reclone(&current) == Some(reclone)
            && semi_sync.is_none_or(|source| !source.enabled || source.clients >= source.wait_for)
            && session.observe().await?.serves_writes();
        if !may_commit {
            break;
        }
        let batch = left.singletons().take(batch_size);
        let (batch, started) = (
            batch.fold(GtidSet::new(), |all, one| all.union(&one)),
            ctx.clock.monotonic(),
        );
        session.commit_empty_transactions(&tombstones_for(&batch)).await?;
        session.commit_empty_transactions(&batch).await?;
        left = left.subtract(&batch);
        if ctx.clock.monotonic().saturating_sub(started) < BATCH_DURATION {
            batch_size = (batch_size * 2).min(MAX_BATCH);
        }
    }
    ctx.sessions.put(session);
    if left.is_empty() {
        tracing::info!(group = %group.key, site = %reclone.site, gtids = %reservation.gtids, "committed empty transactions with the GTIDs that a reclone discards");
    }
    Ok(!left.is_empty())
}
