//! The statements that change a server's role or its replication channel.

use bloodraven_gtid::GtidSet;
use bloodraven_types::observation::{GuardObservation, ScheduledEvent, ServerObservation};
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::ChannelTls;

use super::address::ReplicationSource;
use super::error::DatabaseError;
use super::values::{ApplicationSession, FenceReadBack, OutsideDonor, RoleLockAcquired};

/// The part of a session that adapters implement, and that procedures reach only through [`Locked`](crate::Locked). The
/// rules of [`DatabaseSession`](crate::DatabaseSession) for timeouts and batches apply.
///
/// MySQL deletes the relay log when a channel is reset, or changed while both of its threads are stopped. A call that
/// would delete unapplied transactions fails with [`DatabaseError::Refused`], unless it names them as expendable.
pub trait RoleStatements: Send {
    /// Takes the role lock, `GET_LOCK('bloodraven.authority')`, on this session. Another session that holds it is first
    /// killed and verified gone (X-AUTH-01). The lock lasts as long as the session.
    fn acquire_role_lock(&mut self) -> impl Future<Output = Result<RoleLockAcquired, DatabaseError>> + Send;

    /// `acquire_role_lock`, then `observe`. Detects a hung session as quickly as `ping`.
    fn acquire_role_lock_and_observe(
        &mut self,
    ) -> impl Future<Output = Result<(RoleLockAcquired, ServerObservation), DatabaseError>> + Send;

    /// Releases the role lock. Sends nothing if the session has already released it.
    fn release_role_lock(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `observe`, then `release_role_lock`.
    fn observe_and_release_role_lock(
        &mut self,
    ) -> impl Future<Output = Result<ServerObservation, DatabaseError>> + Send;

    /// Sets `super_read_only=ON` under `lock_wait_timeout=1`. The caller must verify the result with `observe`.
    fn set_super_read_only(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `set_super_read_only`, `observe`, then `list_prepared_xa`.
    fn fence_and_read_back(&mut self) -> impl Future<Output = Result<FenceReadBack, DatabaseError>> + Send;

    /// Sets `super_read_only=OFF`, then `read_only=OFF`, then `offline_mode=OFF`, because a fence may have left the
    /// server in offline mode. The result is not verified. Returns the application sessions that were open just
    /// before, if the server can list them.
    fn make_writable(&mut self) -> impl Future<Output = Result<Vec<ApplicationSession>, DatabaseError>> + Send;

    /// Makes commits wait for `wait_count` acknowledgements, and only if that succeeds makes the server writable.
    fn make_writable_with_acks(
        &mut self,
        wait_count: u32,
    ) -> impl Future<Output = Result<Vec<ApplicationSession>, DatabaseError>> + Send {
        async move {
            self.require_semi_sync_acks(wait_count).await?;
            self.make_writable().await
        }
    }

    /// Replaces the TLS settings of a channel whose receiver is stopped.
    fn set_channel_tls(&mut self, tls: &ChannelTls) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Stops the applier and sets `SOURCE_DELAY`.
    fn set_source_delay(&mut self, seconds: u64) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Makes each commit wait until `wait_count` replicas have received it, before any client can see it and with no
    /// fallback to asynchronous replication. Fails if the plugin is not loaded.
    fn require_semi_sync_acks(&mut self, wait_count: u32) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Enables or disables the source side of semi-sync replication. Disabling it is the only way to end a wait for an
    /// acknowledgement, because a killed session keeps waiting (report B19). The waiting commits are then acknowledged
    /// to their clients, unless those were disconnected first. Does nothing if the plugin is not loaded.
    fn set_semi_sync_source(&mut self, enabled: bool) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Enables or disables the replica side of semi-sync replication. Takes effect when the receiver restarts.
    fn set_semi_sync_replica(&mut self, enabled: bool) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Fences a server whose commits wait for acknowledgements that will not arrive. One statement first disconnects
    /// all unprivileged clients, so that those commits are not acknowledged to them. It then ends the waits, sets
    /// `super_read_only`, and accepts connections again.
    fn fence_with_unacknowledged_commits(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `STOP REPLICA` for all channels.
    fn stop_replica(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Kills appliers that are waiting for more events. Fails if neither the account nor its kill role has `SYSTEM_USER`.
    fn kill_waiting_appliers(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Gives a stopped receiver this source and the current credentials, and starts it. The applier keeps running, and
    /// so the relay log is kept.
    fn repoint_receiver(
        &mut self,
        source: &ReplicationSource,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `RESET REPLICA ALL` for all channels.
    fn reset_replica_all(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send {
        async { self.reset_replica_discarding(&GtidSet::new()).await }
    }

    /// Like `reset_replica_all`, for a relay log that may hold the unapplied transactions `expendable`, and no others.
    fn reset_replica_discarding(
        &mut self,
        expendable: &GtidSet,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `stop_replica`, `reset_replica_all`, `observe`, then `read_guard_state`.
    fn detach_and_observe(
        &mut self,
    ) -> impl Future<Output = Result<(ServerObservation, GuardObservation), DatabaseError>> + Send;

    /// Runs `CHANGE REPLICATION SOURCE TO` with GTID auto-positioning, without resetting metadata. The connection uses
    /// the configured TLS settings, and is never less secure than before (X-TLS-01).
    fn change_source(&mut self, source: &ReplicationSource) -> impl Future<Output = Result<(), DatabaseError>> + Send {
        async { self.change_source_discarding(source, &GtidSet::new()).await }
    }

    /// Like `change_source`, for a relay log that may hold the unapplied transactions `expendable`, and no others.
    fn change_source_discarding(
        &mut self,
        source: &ReplicationSource,
        expendable: &GtidSet,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Starts the appliers to apply the relay log. With `drop_delay`, they ignore their configured delay. No received
    /// transaction is discarded.
    fn apply_relay_log(&mut self, drop_delay: bool) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Starts the applier, which stops without an error when it reaches the relay log file with this name. It leaves out the
    /// tables of a managed service.
    fn apply_relay_log_before(&mut self, file: &str) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `STOP REPLICA IO_THREAD` for all channels, after which the replica neither receives nor acknowledges anything.
    fn stop_receiver(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `START REPLICA IO_THREAD`.
    fn start_receiver(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `START REPLICA`.
    fn start_replica(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Enables an event on this server. It stays disabled on the replicas, like every replicated event.
    fn enable_event(&mut self, event: &ScheduledEvent) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Stops replication and the event scheduler, and lets only administrators connect and write, for as long as this session lasts.
    /// `read_only` stays ON.
    fn close_to_applications(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Prepares the server to receive a clone, for as long as this session lasts. A clone requires
    /// `super_read_only=OFF`, so applications are locked out first and `read_only` stays ON. The server executes
    /// [`GIVEN_UP`](bloodraven_types::reclone::GIVEN_UP), so that no controller treats its data as complete from then
    /// on.
    fn prepare_for_clone(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Replaces the server's data with a clone of the donor. The server then exits and its supervisor restarts it. The
    /// clone continues even if the caller stops waiting or disconnects. An immediate response indicates an error.
    fn clone_from(&mut self, donor: &ReplicationSource) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Sets `offline_mode=OFF`, so that applications and replicas can connect again.
    fn disable_offline_mode(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Sets `offline_mode=ON`, which disconnects applications and replicas and keeps them out.
    fn enable_offline_mode(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Like `clone_from`, for a server outside the group. The connection is encrypted, but the donor's certificate is not
    /// verified.
    fn clone_from_outside(&mut self, donor: &OutsideDonor) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Points a stopped receiver at the outside source of a standby group, and starts it. The channel stores no account, and
    /// tries only once to reconnect. Unless the applier runs, this deletes the relay log, which may hold only the `expendable`
    /// transactions, and starts the applier so that it stops before the first file of the new connection.
    fn follow_source(
        &mut self,
        source: &SourceSpec,
        expendable: &GtidSet,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;
}
