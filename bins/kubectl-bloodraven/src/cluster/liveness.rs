//! Evidence that is fresher than a group's status: its write lease, and the controllers' leader Leases. The status itself
//! stops changing when the controllers die.
//!
//! Ages are measured on the API server's clock, because the clock of an administrator's machine may be off.

mod read;

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_health::status::readiness::TOPOLOGY_MANAGER;
use bloodraven_types::components::CONTROLLERS;
use bloodraven_types::lease::{HOLDER_ANNOTATION, STATE_ANNOTATION};
use bloodraven_types::{Group, HolderIdentity, LeaseState, SiteName, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

/// A standby pod takes over within this time after a leader's Lease has expired.
const TAKEOVER_ALLOWANCE: Duration = Duration::from_secs(3);
/// The API server's times have whole seconds.
const CLOCK_RESOLUTION: Duration = Duration::from_secs(1);
/// A planned failover releases the lease for a moment. Its record may be read after that moment, and the Lease during it.
const RELEASE_ALLOWANCE: Duration = Duration::from_secs(2);

/// The evidence about one group. The default is no evidence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Liveness {
    pub(crate) ended_lease: Option<EndedLease>,
    /// The controllers without a leader. `None` if their Leases are not visible.
    pub(crate) absent_controllers: Option<Vec<&'static str>>,
}

/// A write lease that no longer lets its holder accept writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EndedLease {
    pub(crate) holder: SiteName,
    /// `expired`, `was released` or `was revoked`.
    pub(crate) how: &'static str,
    pub(crate) time: Timestamp,
}

/// The Leases that the user may see.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    by_name: BTreeMap<String, Vec<Sighting>>,
}

#[derive(Clone, Debug)]
struct Sighting {
    lease: Lease,
    written: Timestamp,
    /// The time from the last write until the read.
    age: Duration,
}

impl Liveness {
    pub(crate) fn absent(&self) -> &[&'static str] {
        self.absent_controllers.as_deref().unwrap_or_default()
    }
}

impl Leases {
    /// The Leases as they were at `now`.
    pub(crate) fn new(leases: Vec<Lease>, now: Timestamp) -> Self {
        let mut by_name = BTreeMap::<String, Vec<Sighting>>::new();
        for lease in leases {
            let managers = lease.managed_fields().iter();
            let stored = managers.filter_map(|manager| Some(manager.time.as_ref()?.0)).max();
            let renewed = || Some(lease.spec.as_ref()?.renew_time.as_ref()?.0);
            if let Some(written) = stored.or_else(renewed).map(bloodraven_crd::from_api_time) {
                let age = now.since(written);
                by_name
                    .entry(lease.name_any())
                    .or_default()
                    .push(Sighting { lease, written, age });
            }
        }
        Self { by_name }
    }

    pub(crate) fn liveness(&self, group: &Group) -> Liveness {
        Liveness {
            ended_lease: self.ended_lease(group),
            absent_controllers: self.absent_controllers(group),
        }
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &Sighting> + use<'_> {
        self.by_name.get(name).into_iter().flatten()
    }

    fn ended_lease(&self, group: &Group) -> Option<EndedLease> {
        let mut named = self.named(&format!("mysql-{}-writer", group.key.name));
        let seen = named.find(|seen| seen.lease.metadata.namespace.as_ref() == Some(&group.key.namespace))?;
        let annotations = seen.lease.annotations();
        let holder: HolderIdentity = annotations.get(HOLDER_ANNOTATION)?.parse().ok()?;
        let state = annotations.get(STATE_ANNOTATION)?;
        let (how, lasted, allowance) = if state == LeaseState::Held.as_str() {
            ("expired", seen.duration(), CLOCK_RESOLUTION)
        } else if state == LeaseState::Released.as_str() {
            ("was released", Duration::ZERO, RELEASE_ALLOWANCE)
        } else {
            ("was revoked", Duration::ZERO, RELEASE_ALLOWANCE)
        };
        (group.spec.write_lease.enabled && seen.age >= lasted + allowance).then(|| EndedLease {
            holder: holder.site,
            how,
            time: seen.written.after(lasted),
        })
    }

    fn absent_controllers(&self, group: &Group) -> Option<Vec<&'static str>> {
        // A Lease covers one namespace or all of them, and an uninstalled release leaves its Leases behind.
        let newest = |name: &str| {
            let own = self.named(&format!("bloodraven-{name}.{}", group.key.namespace));
            own.chain(self.named(&format!("bloodraven-{name}")))
                .min_by_key(|seen| seen.age)
        };
        let limit = |seen: &Sighting| seen.duration() + TAKEOVER_ALLOWANCE;
        let manager = newest(TOPOLOGY_MANAGER)?;
        let probed = group.status.sites.iter().filter_map(|site| site.last_seen).max();
        if manager.age > limit(manager) && probed > Some(manager.written.after(limit(manager))) {
            // The status is newer than this Lease, so the controllers run where the user cannot see them.
            return None;
        }
        let has_cache = group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled);
        let names = CONTROLLERS.iter().map(|controller| controller.name);
        let needed = names.filter(|name| has_cache || *name != "dragonfly-promoter");
        Some(
            needed
                .filter(|name| newest(name).is_some_and(|seen| seen.age > limit(seen)))
                .collect(),
        )
    }
}

impl Sighting {
    fn duration(&self) -> Duration {
        let seconds = self.lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
        Duration::from_secs(
            seconds
                .and_then(|seconds| u64::try_from(seconds).ok())
                .unwrap_or_default(),
        )
    }
}
