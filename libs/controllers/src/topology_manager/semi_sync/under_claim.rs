//! The only changes to semi-sync while maintenance holds the claim: those that let hanging commits complete.

use bloodraven_failover::durability::{self, AckDuty};
use bloodraven_failover::ownership::claim::Claim;
use bloodraven_failover::planned::spare_ackers;
use bloodraven_failover::repair::reclone;
use bloodraven_failover::{fitness, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Channel, Clock, DatabaseSession, Ports, SemiSync, ServerAddress, ServerObservation};
use bloodraven_types::group::{ClaimStatus, SiteSpec};
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::latest::Group;

use super::{Reconciliation, SemiSyncError};
use crate::common::partial_transaction::replication_source;
use crate::topology_manager::converge::{
    STOPPED_RECEIVER_MAX_BACKOFF, compare_with_primary, is_current_primary, points_to, reason_to_skip,
};

impl<P: Ports> Reconciliation<'_, P> {
    /// Whether the claim's owner is working on this site.
    pub(super) fn is_claimed_site(&self, group: &Group) -> bool {
        let beside = ClaimStatus::beside(group);
        let mut claims = group.status.claim.iter().chain(&beside);
        self.claim != Claim::Free && claims.any(|claim| claim.site.as_ref() == Some(&self.site.name))
    }

    /// Makes a replica acknowledge, or releases the commits that the replicas already have.
    pub(super) async fn enlist_under_claim(
        &self,
        group: &Group,
        session: &mut P::Session,
        found: SemiSync,
    ) -> Result<(), SemiSyncError> {
        if self.is_claimed_site(group) || !durability::needs_acker_despite_claim(group, self.primary) {
            return Err(SemiSyncError::Busy);
        }
        if self.site.name == *self.primary {
            if found
                .source
                .is_some_and(|source| source.waiting > 0 && source.clients >= source.wait_for)
            {
                self.release_received_commits(group, session).await?;
            }
            return Ok(());
        }
        let is_eligible = durability::ack_duty(group, self.primary, self.site) == AckDuty::Acknowledge;
        let Some(replica) = found.replica.filter(|_| is_eligible) else {
            return Ok(());
        };
        let primary = fitness::status_of(group, self.primary).and_then(|status| status.server_uuid);
        let receives = |channel: &Channel| channel.io_running && primary.is_some() && channel.source_uuid == primary;
        let observed = session.observe().await?;
        let (Some(primary), [channel]) = (group.site(self.primary), observed.channels.as_slice()) else {
            return Ok(());
        };
        if receives(channel) {
            return self.enable_acknowledgements(group, session, replica).await.map(drop);
        }
        let (site, now) = (&self.site.name, self.ctx.clock.monotonic());
        if is_stranded(group, primary, session, channel).await?
            && self.lacks_acknowledgements(group, primary).await?
            && self.may_connect(group, primary, session, &observed).await?
            && (self.ctx.restarts).try_restart_with_max_backoff(STOPPED_RECEIVER_MAX_BACKOFF, self.key, site, now)
        {
            self.connect_receiver(group, primary, session, channel, replica.enabled)
                .await?;
        }
        Ok(())
    }

    /// Changes only the receiver, which keeps the relay log and works under a backup lock.
    async fn connect_receiver(
        &self,
        group: &Group,
        primary: &SiteSpec,
        session: &mut P::Session,
        channel: &Channel,
        is_enabled: bool,
    ) -> Result<(), SemiSyncError> {
        let site = &self.site.name;
        self.list_acker(group, is_enabled).await?;
        let group = self.take_role_lock_as_acker(session).await?;
        let is_unchanged = |now: &Channel| {
            now.sql_running && now.source_host == channel.source_host && now.source_port == channel.source_port
        };
        if fitness::is_paused(&group, site) || !session.observe().await?.channels.iter().any(is_unchanged) {
            return Err(SemiSyncError::Busy);
        }
        tracing::info!(group = %self.key, %site, primary = %self.primary, "replication source convergence started");
        session.set_semi_sync_replica(true).await?;
        if points_to(channel, primary) {
            session.start_receiver().await?;
        } else {
            session.stop_receiver().await?;
            session.repoint_receiver(&replication_source(primary)).await?;
        }
        Ok(session.release_role_lock().await?)
    }

    /// The status also reports blocked commits for a full disk, and for a moment after they have resumed.
    async fn lacks_acknowledgements(&self, group: &Group, primary: &SiteSpec) -> Result<bool, SemiSyncError> {
        let address = ServerAddress::administrative(group, primary);
        let mut session = self.ctx.sessions.take_verified(&address).await?;
        let activity = session.commit_activity().await?;
        self.ctx.sessions.put(session);
        // The primary still counts a replica whose connection broke without notice.
        Ok(
            (activity.waiting).is_some_and(|commit| commit.cause == CommitWait::Acknowledgement)
                || (activity.semi_sync).is_some_and(|source| source.enabled && source.clients < source.wait_for),
        )
    }

    /// Whether convergence would connect the replica to the primary if the claim were free.
    async fn may_connect(
        &self,
        group: &Group,
        primary: &SiteSpec,
        session: &mut P::Session,
        observed: &ServerObservation,
    ) -> Result<bool, SemiSyncError> {
        // A restore may have taken the claim from an emergency failover, and relies on the receivers that it has stopped.
        Ok(!restore::is_replacing_data(group)
            && is_current_primary(group, self.primary)
            && reclone::replication_obstacle(group, &self.site.name).is_none()
            && reason_to_skip(group, session).await?.is_none()
            && compare_with_primary(self.ctx, group, primary, session, observed, &GtidSet::new())
                .await?
                .is_none())
    }
}

/// Whether the replica is as a controller may have left it: a spare of an abandoned planned failover, or with the receiver
/// stopped by an interrupted step. Those steps leave the applier running, so the claim's owner can rely on `STOP REPLICA`.
async fn is_stranded(
    group: &Group,
    primary: &SiteSpec,
    session: &mut impl DatabaseSession,
    channel: &Channel,
) -> Result<bool, SemiSyncError> {
    if !channel.sql_running {
        return Ok(false);
    }
    if !points_to(channel, primary) {
        return Ok(spare_ackers::abandoned_target(group).is_some_and(|target| points_to(channel, target)));
    }
    let settings = session.channel_settings().await?;
    Ok(!channel.io_running && !settings.iter().any(|channel| channel.connecting))
}
