//! Reconciles labels, DNS and taints with a group's status, outside any run: on every change and periodically.
//!
//! Each kind of publication has its own task, so that an unresponsive name server does not delay label updates.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_health::status::roles;
use bloodraven_ports::{Clock, GroupStore, NodeTaints, Publication, PublicationError};
use bloodraven_types::{Group, SiteState};
use tokio::sync::watch;

use super::{Publisher, publish};
use crate::common::pace::Pace;

/// How often failed publications are retried, and the nominal interval at which external changes are reverted.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before checking again after a label change, which misses pods that were created since the last listing.
const RELABEL_RECHECK_DELAY: Duration = Duration::from_secs(1);
/// How long the taints of a deleted group may remain.
const TAINT_SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// A kind of resource that is published for a group.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// The labels of its pods.
    Labels,
    /// Its DNS record.
    DnsRecord,
    /// The taints of its nodes.
    Taints,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Labels, Self::DnsRecord, Self::Taints];

    /// The name used in log messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::DnsRecord => "DNS record",
            Self::Taints => "node taints",
        }
    }

    /// Whether `now` must be published after `last`. Most changes to a group are irrelevant here, and each would cost
    /// several API requests. The version that was published last is never due again, even if it failed: a failure is
    /// retried with the next version or at the next resync.
    fn is_due(self, failed: bool, last: &Arc<Group>, now: &Arc<Group>) -> bool {
        !Arc::ptr_eq(last, now) && (failed || self.has_relevant_change(last, now))
    }

    /// Whether the desired publication may differ between the two versions. A server that comes back may have a new pod
    /// without labels.
    fn has_relevant_change(self, last: &Group, now: &Group) -> bool {
        let states = |group: &Group| -> Vec<SiteState> { group.status.sites.iter().map(|site| site.state).collect() };
        let differs = match self {
            Self::Labels => publish::pod_labels(last) != publish::pod_labels(now) || states(last) != states(now),
            Self::DnsRecord => publish::dns_target(last) != publish::dns_target(now),
            Self::Taints => roles::read_only_nodes(last) != roles::read_only_nodes(now),
        };
        differs || last.spec != now.spec
    }
}

impl<S: GroupStore, P: Publication + NodeTaints, C: Clock> Publisher<S, P, C> {
    /// Keeps one kind of publication in sync with the latest version of a group, for as long as the group exists.
    pub async fn keep_in_sync(self, kind: Kind, mut groups: watch::Receiver<Arc<Group>>, pace: Pace) {
        let mut failing: Option<String> = None;
        let (mut group, mut next) = (Arc::clone(&groups.borrow()), Duration::ZERO);
        loop {
            let failed = failing.is_some();
            let resync = async {
                if !next.is_zero() {
                    self.clock.sleep(next).await;
                }
                pace.background_slot().await
            };
            // Clients wait for a change to be published, so only a resync queues behind other groups.
            let slot = tokio::select! {
                biased;
                changed = groups.wait_for(|now| kind.is_due(failed, &group, now)) => match changed {
                    Ok(_) => None,
                    Err(_) => break,
                },
                slot = resync => Some(slot),
            };
            group = Arc::clone(&groups.borrow_and_update());
            let reconcile = Box::pin(self.reconcile(kind, &group));
            let result = match slot {
                Some(slot) => slot.run(&self.clock, reconcile).await,
                None => reconcile.await,
            };
            next = match result {
                Ok(true) => RELABEL_RECHECK_DELAY,
                Ok(false) => pace.until_routine(RESYNC_INTERVAL, self.clock.monotonic()),
                Err(_) => pace.until_turn(RESYNC_INTERVAL, self.clock.monotonic()),
            };
            let failure = result.err().map(|error| error.to_string());
            match &failure {
                // Log a persistent failure only once.
                Some(error) if failing.as_ref() != Some(error) => {
                    tracing::warn!(group = %group.key, error, "publication is incomplete; retrying");
                }
                None if failing.is_some() => {
                    tracing::info!(group = %group.key, kept = kind.name(), "publication is complete again");
                }
                Some(_) | None => {}
            }
            failing = failure;
        }
    }

    /// Applies the group's desired state. Returns whether any pod was relabelled.
    async fn reconcile(&self, kind: Kind, group: &Group) -> Result<bool, PublicationError> {
        match kind {
            Kind::Labels => {
                let pods = publish::reconcile_labels(&self.publication, group).await?;
                if pods > 0 {
                    tracing::info!(group = %group.key, pods, "role labels moved");
                }
                return Ok(pods > 0);
            }
            Kind::DnsRecord => {
                if let Some(site) = publish::reconcile_dns_record(&self.store, &self.publication, group).await? {
                    tracing::info!(group = %group.key, %site, "DNS reconciled to active site");
                }
            }
            Kind::Taints => {
                let outcome = publish::reconcile_taints(&self.publication, group).await;
                outcome.problem.map_or(Ok(()), Err)?;
            }
        }
        Ok(false)
    }

    /// Periodically removes taints that no group needs. Keeps running without permission to list nodes, which is
    /// reported separately for each group that needs it.
    pub async fn sweep_taints(self) {
        loop {
            match publish::clear_former_taints(&self.store, &self.publication).await {
                Ok(outcomes) => {
                    for error in outcomes.into_iter().filter_map(|outcome| outcome.problem) {
                        tracing::warn!(%error, "cannot remove stale node taints; will retry");
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot check for stale node taints"),
            }
            self.clock.sleep(TAINT_SWEEP_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_types::SiteName;

    use super::*;

    /// Only relevant changes are published. A change of server state counts for labels, because the pod may be new. A
    /// failure waits for the next version instead of retrying in a tight loop.
    #[test]
    fn only_changes_are_published() {
        let mut group = WorldBuilder::new(1).build().group();
        for site in &mut group.spec.sites {
            site.taint_node_selector = [("zone".to_owned(), site.name.to_string())].into();
        }
        let at_iad = Arc::new(group.clone());
        let same = Arc::new(group.clone());
        let mut lost = group.clone();
        lost.status.sites[1].state = SiteState::Unreachable;
        let lost = Arc::new(lost);
        group.status.active_site = Some(SiteName::new("pdx"));
        let at_pdx = Arc::new(group);
        for kind in Kind::ALL {
            let due = |failed: bool, now: &Arc<Group>| kind.is_due(failed, &at_iad, now);
            assert!(due(false, &at_pdx), "{kind:?}");
            assert!(!due(false, &same) && due(true, &same), "{kind:?}");
            assert!(!due(true, &at_iad), "{kind:?}: the version that just failed");
            assert_eq!(due(false, &lost), matches!(kind, Kind::Labels), "{kind:?}");
        }
    }
}
