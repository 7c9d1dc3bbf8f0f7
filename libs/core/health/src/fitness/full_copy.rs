//! Tracks which servers have the data that replication does not deliver (`status.sites[].fullCopy`).
//!
//! A replica that started empty has every GTID, but none of the rows that predate GTIDs. Only a clone transfers those,
//! and a promotion proves nothing about them.

use std::collections::BTreeMap;

use bloodraven_group::view::recorded::status_of;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::fitness::FullCopy;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, ServerUuid, SiteName};

/// The server of each site that has responded, and the evidence for it.
#[derive(Clone, Debug, Default)]
pub(super) struct FullCopies(BTreeMap<SiteName, (ServerUuid, Option<FullCopy>)>);

impl FullCopies {
    pub(super) fn from_status(group: &Group) -> Self {
        let recorded = |site: &SiteSpec| {
            let status = status_of(group, &site.name)?;
            Some((site.name.clone(), (status.server_uuid?, status.full_copy)))
        };
        Self(group.spec.sites.iter().filter_map(recorded).collect())
    }

    pub(super) fn get(&self, site: &SiteName) -> Option<FullCopy> {
        self.0.get(site)?.1
    }

    /// Records the server that responded at a site, and the effect of a reclone on it.
    pub(super) fn record_probe(&mut self, group: &Group, site: &SiteName, server: ServerUuid, is_primary: bool) {
        let same_server = self
            .0
            .get(site)
            .filter(|(known, _)| [*known, known.after_rewind()].contains(&server));
        let mut evidence = same_server.and_then(|(_, evidence)| *evidence);
        if let Some(reclone) = group
            .status
            .reclone
            .as_deref()
            .filter(|reclone| reclone.server_uuid == server)
        {
            let of_donor = reclone.donor.as_ref().and_then(|donor| self.get(donor));
            evidence = match reclone.phase {
                ReclonePhase::Preparing | ReclonePhase::Failed => evidence,
                ReclonePhase::Cloning => None,
                ReclonePhase::Rejoining => of_donor,
                ReclonePhase::Succeeded => evidence.or(of_donor),
            };
        }
        if is_primary && self.0.values().all(|(_, evidence)| evidence.is_none()) {
            evidence = Some(FullCopy::Original);
        }
        self.0.insert(site.clone(), (server, evidence));
    }

    /// Records that the primary has no tables, so replication will deliver all data. A primary that is not a full copy
    /// itself may only lack them.
    pub(super) fn record_empty_primary(&mut self, primary: &SiteName) {
        if self.get(primary).is_some() {
            for (_, evidence) in self.0.values_mut() {
                evidence.get_or_insert(FullCopy::Replicated);
            }
        }
    }
}
