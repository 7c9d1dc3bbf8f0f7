//! Sends the statements of planned changes.

use bloodraven_ports::{DatabaseError, DatabaseSession, Locked, ReplicationSource};
use bloodraven_reconcile::replica::{Change, Endpoint};

/// Makes the changes in order, and stops at the first error.
pub(crate) async fn apply(server: &mut Locked<impl DatabaseSession>, changes: &[Change]) -> Result<(), DatabaseError> {
    for change in changes {
        match change {
            Change::StopReceiver => server.stop_receiver().await,
            Change::StartReceiver => server.start_receiver().await,
            Change::StartApplier => server.apply_relay_log(false).await,
            Change::StartApplierBefore(file) => server.apply_relay_log_before(file).await,
            Change::StopThreads => server.stop_replica().await,
            Change::StartThreads => server.start_replica().await,
            Change::RepointReceiver(source) => server.repoint_receiver(&address(source)).await,
            Change::SetSource(source, expendable) => {
                server.change_source_discarding(&address(source), expendable).await
            }
            Change::FollowSource(source, expendable) => server.follow_source(source, expendable).await,
            Change::SetDelay(seconds) => server.set_source_delay(*seconds).await,
            Change::SetTls(tls) => server.set_channel_tls(tls).await,
            Change::Detach => server.detach_and_observe().await.map(drop),
            Change::Acknowledge(is_enabled) => server.set_semi_sync_replica(*is_enabled).await,
            Change::RequireAcknowledgements(count) => server.require_semi_sync_acks(*count).await,
            Change::StopWaiting => server.set_semi_sync_source(false).await,
        }?;
    }
    Ok(())
}

fn address(source: &Endpoint) -> ReplicationSource {
    ReplicationSource {
        host: source.host.clone(),
        port: source.port,
    }
}
