//! Prepares the replication threads of a site for an emergency failover.

use bloodraven_group::durability;
use bloodraven_ports::{DatabaseError, DatabaseSession, Locked, Ports, ReplicationSource, ServerObservation};
use bloodraven_types::Group;

use crate::common::applier_locks::{self, ApplierChange};
use crate::common::partial_transaction::drop_partial_transaction;
use crate::common::step_context::StepContext;

/// Stops replication on the target of an emergency failover, and kills the sessions that prevent that.
pub(crate) async fn stop_for_emergency<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    session: &mut Locked<P::Session>,
    others: impl Future<Output = Vec<ReplicationSource>>,
) -> Result<(), DatabaseError> {
    drop_partial_transaction(session, &ctx.clock, others).await?;
    applier_locks::force_change(ctx, group, session, ApplierChange::Stop).await
}

/// Disables the source side of semi-sync on a fenced server that must apply transactions in an emergency failover. A former
/// primary still has it enabled, and its applier would wait for acknowledgements. The promotion enables it again.
pub(crate) async fn let_applier_commit<S: DatabaseSession>(
    session: &mut Locked<S>,
    group: &Group,
    server: &ServerObservation,
) -> Result<(), DatabaseError> {
    if durability::manages_semi_sync(group) && server.is_fenced() {
        session.set_semi_sync_source(false).await?;
    }
    Ok(())
}
