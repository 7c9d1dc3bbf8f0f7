//! Derives from the status what still needs a server's binary logs. Any site may become a source, so the rules are the same
//! for the primary and for replicas.

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::view::recorded::{self, status_of};
use bloodraven_group::view::work::active_reclone;
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, SiteName, Timestamp};

/// The topology manager refreshes the status at least every 45 s. A wrong clock only makes logs stay longer.
const MAX_STATUS_AGE: Duration = Duration::from_secs(120);

/// The consumers of one server's binary logs.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    consumers: Vec<Consumer>,
    /// The server's own errant transactions, which `errant` reads from its logs. Their rows stay in the tables.
    errant: GtidSet,
    /// A failover starts and stops receivers itself, and would wait for one that the sidecar has stopped.
    pub(super) is_failing_over: bool,
}

#[derive(Clone, Debug)]
struct Consumer {
    name: String,
    /// The transactions that it has. `None` if it may need any log.
    position: Option<GtidSet>,
}

impl Needs {
    /// `group` is the last one that was read, however long ago.
    pub fn of(group: Option<&Group>, own: &SiteName, now: Timestamp) -> Self {
        let errant = group.and_then(|group| recorded::divergent(status_of(group, own)?)?.ok());
        let mut needs = Self {
            consumers: Vec::new(),
            errant: errant.unwrap_or_default(),
            is_failing_over: false,
        };
        let is_current = |group: &&Group| {
            let mut seen = group.status.sites.iter().filter_map(|site| site.last_seen);
            seen.any(|time| now.since(time) < MAX_STATUS_AGE)
        };
        let Some(group) = group.filter(is_current) else {
            needs.add(
                "the other sites, while the controllers or the API server are down",
                None,
            );
            return needs;
        };
        for site in group.spec.sites.iter().filter(|site| site.name != *own) {
            let status = status_of(group, &site.name);
            if active_reclone(group).is_some_and(|reclone| reclone.site == site.name) {
                needs.add(format!("the clone of site \"{}\"", site.name), None);
            } else if status.is_none_or(|status| status.recovery_state != Some(RecoveryState::NeedsReclone)) {
                let executed = status.and_then(recorded::executed);
                needs.add(format!("site \"{}\"", site.name), Some(executed.unwrap_or_default()));
            }
        }
        if let Some(backup) = &group.status.backup {
            needs.add(
                "the archive",
                backup.archive.gtid_set.as_ref().and_then(|set| set.parse().ok()),
            );
        }
        let holder = claim::holder(group);
        needs.is_failing_over = matches!(
            holder,
            Claim::Planned { .. }
                | Claim::Other {
                    kind: ClaimKind::Emergency,
                    ..
                }
        );
        if holder != Claim::Free {
            needs.add("the failover or other operation that holds the claim", None);
        }
        needs
    }

    /// The consumers that need some of these transactions. One that lacks a purged transaction cannot use later logs either.
    pub(super) fn holders(&self, transactions: &GtidSet, purged: &GtidSet) -> Vec<String> {
        let holds = |consumer: &&Consumer| {
            let position = consumer.position.as_ref();
            position.is_none_or(|position| position.contains(purged) && !position.contains(transactions))
        };
        let holders = self.consumers.iter().filter(holds);
        let errant = (!self.errant.intersect(transactions).is_empty()).then(|| "its errant transactions".to_owned());
        holders.map(|consumer| consumer.name.clone()).chain(errant).collect()
    }

    fn add(&mut self, name: impl Into<String>, position: Option<GtidSet>) {
        let name = name.into();
        self.consumers.push(Consumer { name, position });
    }
}
