//! The replicas that cannot wait for the topology manager's next pass after a promotion.

use bloodraven_group::{durability, fitness};
use bloodraven_types::{Group, RunRef, Timestamp};

use super::repoint::attach;
use crate::repair::reclone;
use crate::replica::desired::{Desired, Mandate};
use crate::replica::evidence::Evidence;
use crate::replica::step::{Actions, Decision, Locking, Plan};

/// The sites to repoint to the primary that this run has just promoted.
///
/// After an emergency failover, that is every site. One that is still connected to the lost primary would, once the link
/// recovers, receive transactions that no other site has, and could no longer replicate from any other. After a planned
/// failover the old primary sends nothing new, but under `SemiSync` the new primary's clients wait for an acknowledger.
pub fn sites_to_repoint<'a>(group: &'a Group, about: &RunRef) -> Vec<Desired<'a>> {
    let Some(source) = durability::promotion_target(group, about).and_then(|name| group.site(name)) else {
        return Vec::new();
    };
    let is_emergency = group
        .status
        .emergency
        .as_deref()
        .is_some_and(|run| run.run_id == about.run_id);
    let sites = group.spec.sites.iter().filter(|site| {
        site.name != source.name
            && (is_emergency || durability::is_acker(&group.spec, site))
            && reclone::replication_obstacle(group, &site.name).is_none()
            // If it has just returned, it must not begin to acknowledge before the status excludes it.
            && durability::lost_former_primary(group) != Some(&site.name)
    });
    sites
        .map(|site| Desired {
            group,
            site,
            source,
            mandate: Mandate::AfterPromotion(about.clone()),
        })
        .collect()
}

/// Attaches the old primary of a planned failover if it is still as the fence left it, and returns whether it did. The gate has
/// proven that the new primary has the fenced set, so this needs none of the round trips of a comparison.
#[derive(Clone, Copy, Debug, Default)]
pub struct FencedSource;

impl Plan for FencedSource {
    type Output = bool;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, _: Timestamp) -> Decision<Self> {
        let group = evidence.group(desired);
        let run = group.run().filter(|run| {
            matches!(&desired.mandate, Mandate::AfterPromotion(about) if about.run_id == run.run_id)
                && run.source_site.as_ref() == Some(desired.name())
        });
        let Some(fence) = run.and_then(|run| run.fence.as_ref()) else {
            return Actions::NONE.done(false);
        };
        if evidence.locked.is_none() {
            return Actions::of(Locking::Immediate).then(Self);
        }
        let server = evidence.server()?;
        let is_unchanged = server.server_uuid == fence.source_server_uuid
            && server.is_fenced()
            && server.channels.is_empty()
            && fence.gtid_set.as_ref() == Some(&server.gtid_executed);
        if is_unchanged && !fitness::is_paused(group, desired.name()) {
            attach(desired, group).done(true)
        } else {
            Actions::NONE.done(false)
        }
    }
}
