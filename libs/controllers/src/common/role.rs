//! Stops a replica for an emergency failover, or starts one in the order that `spec.durability` requires.
//!
//! A server that becomes a replica disables the source side of semi-sync, because no site acknowledges its applier's
//! commits. Disabling takes a second, so the receiver is started first.

use bloodraven_failover::durability;
use bloodraven_ports::{DatabaseError, DatabaseSession, Ports, ReplicationSource, ServerObservation};
use bloodraven_types::latest::Group;

use crate::common::applier_locks::{self, ApplierChange};
use crate::common::partial_transaction::drop_partial_transaction;
use crate::common::step_context::StepContext;

/// Stops replication on the target of an emergency failover, and kills the sessions that prevent that.
pub(crate) async fn stop_for_emergency<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    session: &mut P::Session,
    others: impl Future<Output = Vec<ReplicationSource>>,
) -> Result<(), DatabaseError> {
    drop_partial_transaction(session, &ctx.clock, others).await?;
    applier_locks::force_change(ctx, group, session, ApplierChange::Stop).await
}

/// Disables the source side of semi-sync on a fenced server that must apply transactions in an emergency failover. A former
/// primary still has it enabled, and its applier would wait for acknowledgements. The promotion enables it again.
pub(crate) async fn let_applier_commit<S: DatabaseSession>(
    session: &mut S,
    group: &Group,
    server: &ServerObservation,
) -> Result<(), DatabaseError> {
    if durability::manages_semi_sync(group) && server.is_fenced() {
        session.set_semi_sync_source(false).await?;
    }
    Ok(())
}

/// Enables semi-sync acknowledgements, from the next connection on, if the replica is recorded as an acknowledger.
pub(crate) async fn enable_acknowledgements<S: DatabaseSession>(
    session: &mut S,
    group: &Group,
) -> Result<(), DatabaseError> {
    let site = &session.address().site;
    let is_acker = group
        .site(site)
        .is_some_and(|site| durability::is_acker(&group.spec, site));
    if is_acker && durability::is_listed_acker(group, site) {
        session.set_semi_sync_replica(true).await?;
    }
    Ok(())
}

/// Starts both threads of a replica whose source has just been set. An acknowledger sends acknowledgements from the
/// start.
pub(crate) async fn start_replica<S: DatabaseSession>(session: &mut S, group: &Group) -> Result<(), DatabaseError> {
    if durability::wait_count(&group.spec).is_some() {
        enable_acknowledgements(session, group).await?;
        session.start_receiver().await?;
        session.set_semi_sync_source(false).await?;
    }
    session.start_replica().await
}
