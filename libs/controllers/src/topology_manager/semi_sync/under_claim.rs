//! The only changes to semi-sync while maintenance holds the claim: those that let hanging commits complete.

use bloodraven_failover::durability::{self, AckDuty};
use bloodraven_failover::fitness;
use bloodraven_failover::ownership::claim::Claim;
use bloodraven_ports::{Channel, Clock, Database, DatabaseSession, GroupStore, SemiSync};
use bloodraven_types::Group;
use bloodraven_types::group::ClaimStatus;

use super::{Reconciliation, SemiSyncError};

impl<D: Database, S: GroupStore, C: Clock> Reconciliation<'_, D, S, C> {
    /// Whether the claim's owner is working on this site.
    pub(super) fn is_claimed_site(&self, group: &Group) -> bool {
        let beside = ClaimStatus::beside(group);
        let mut claims = group.status.claim.iter().chain(&beside);
        self.claim != Claim::Free && claims.any(|claim| claim.site.as_ref() == Some(&self.site.name))
    }

    /// Enlists a replica that already receives from the primary. A receiver that is stopped stays so, because the claim's
    /// owner may have stopped it.
    pub(super) async fn enlist_under_claim(
        &self,
        group: &Group,
        session: &mut D::Session,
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
        if matches!(session.observe().await?.channels.as_slice(), [channel] if receives(channel)) {
            self.enable_acknowledgements(group, session, replica).await?;
        }
        Ok(())
    }
}
