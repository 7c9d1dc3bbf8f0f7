//! Removes a member whose server has exited, so that a failover need not wait for it.
//!
//! A member that is merely unreachable stays listed: it can reconnect and acknowledge unnoticed. A server that has exited cannot,
//! because its next run acknowledges only after a write of the record. Its sidecar's report thus takes the place of the
//! statement that disables acknowledgements, provided that the report is about a time after the generation was read.

use bloodraven_group::{durability, fitness};
use bloodraven_types::{Group, SiteName, SiteSpec, SiteState, Timestamp};

use super::rules::can_do_without;
use crate::replica::desired::Desired;
use crate::replica::evidence::Evidence;
use crate::replica::record::{Generation, RecordChange};
use crate::replica::step::{Actions, Decision, Plan};

/// Runs on the primary, with the group as it was before the site's server was found to have exited.
#[derive(Clone, Debug)]
pub struct StoppedMember(pub SiteName);

impl StoppedMember {
    /// The members whose sidecars are worth asking.
    pub fn suspects<'a>(group: &'a Group, primary: &SiteName) -> Vec<&'a SiteSpec> {
        let is_possible =
            durability::may_change_count(group) && durability::available_members(group, primary).next().is_some();
        let is_suspect = |site: &&SiteSpec| {
            site.name != *primary
                && durability::is_listed_acker(group, &site.name)
                // Its option file may make it acknowledge as soon as it starts.
                && !durability::is_unverified(group, &site.name)
                && fitness::status_of(group, &site.name)
                    .is_some_and(|status| status.state == SiteState::Unreachable)
        };
        group
            .spec
            .sites
            .iter()
            .filter(|_| is_possible)
            .filter(is_suspect)
            .collect()
    }
}

impl Plan for StoppedMember {
    type Output = ();

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, _: Timestamp) -> Decision<Self> {
        let exclusion = RecordChange::Exclude(self.0.clone(), Generation::of(desired.group));
        Actions::NONE
            .and_if(can_do_without(desired, evidence, &self.0, false)?, exclusion)
            .done(())
    }
}
