//! Labels and DNS of a world.

use std::collections::BTreeMap;

use bloodraven_ports::{PodLabels, Publication, PublicationError, ValidityCheck, always_valid};
use bloodraven_types::{Group, Phase, SiteName};

use crate::journal::Event;
use crate::mutant::Mutant;
use crate::world::World;

pub use crate::published::PublishedState;

/// The publication port of a world.
#[derive(Clone)]
pub struct SimPublication(World);

impl World {
    /// Labels and DNS of this world.
    pub fn publication(&self) -> SimPublication {
        SimPublication(self.clone())
    }
}

impl SimPublication {
    /// The target that the `PublishedEarly` mutant publishes before its promotion is recorded.
    fn early_target(&self, group: &Group) -> Option<SiteName> {
        let run = group.run().filter(|run| run.phase == Phase::Promoting)?;
        self.0
            .state()
            .has_mutant(Mutant::PublishedEarly)
            .then(|| run.target_site.clone())
    }
}

impl Publication for SimPublication {
    async fn set_labels(&self, group: &Group, labels: &BTreeMap<SiteName, PodLabels>) -> Result<u32, PublicationError> {
        let early = self.early_target(group);
        if let Some(target) = early {
            self.set_dns(group, &target, &always_valid).await?;
        }
        let mut state = self.0.state();
        if state.published.labels_fail {
            return Err(failed("the labels", group));
        }
        let known = &state.published.labels;
        let role = |labels: Option<&PodLabels>| labels?.role;
        let labels: BTreeMap<SiteName, PodLabels> = (labels.iter())
            .map(|(site, wanted)| {
                let role = wanted.role.or(role(known.get(site)));
                (site.clone(), PodLabels { role, ..*wanted })
            })
            .collect();
        let changed = labels
            .iter()
            .filter(|(site, wanted)| known.get(site) != Some(wanted))
            .count();
        let moved = labels.iter().any(|(site, wanted)| role(known.get(site)) != wanted.role);
        state.published.labels.extend(labels.clone());
        if moved {
            let roles = labels
                .iter()
                .filter_map(|(site, labels)| Some((site.clone(), labels.role?)))
                .collect();
            state.record_event(|| Event::Labelled(roles));
        }
        Ok(u32::try_from(changed).unwrap_or(u32::MAX))
    }

    async fn set_dns<'a>(
        &self,
        group: &Group,
        site: &SiteName,
        still: &'a ValidityCheck<'a>,
    ) -> Result<bool, PublicationError> {
        let seen = {
            let state = self.0.state();
            if state.published.dns_fails && state.has_mutant(Mutant::DnsFailureHidden) {
                return Ok(true);
            }
            if state.published.dns_fails {
                return Err(failed("the DNS record", group));
            }
            if state.published.dns.as_ref() == Some(site) {
                return Ok(false);
            }
            state.published.dns_changes
        };
        still().await.map_err(|cause| PublicationError {
            detail: cause.to_string(),
            ..failed("the DNS record", group)
        })?;
        let mut state = self.0.state();
        if state.published.dns_changes != seen {
            return Err(failed("the DNS record", group));
        }
        state.published.dns_changes += 1;
        state.published.dns = Some(site.clone());
        state.check_dns_update(site);
        state.record_event(|| Event::DnsUpdated(site.clone()));
        Ok(true)
    }
}

pub(crate) fn failed(what: &str, group: &Group) -> PublicationError {
    PublicationError {
        item: what.to_owned(),
        group: group.key.to_string(),
        detail: "injected fault".to_owned(),
    }
}
