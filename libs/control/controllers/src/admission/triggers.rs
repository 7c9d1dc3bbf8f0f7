//! Requests a planned failover when the primary's pod is terminating, or when a scheduled failover is due. Moves the cache
//! master away from a terminating pod.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_failover::planned::triggers;
use bloodraven_group::ownership::hold::is_revoked;
use bloodraven_group::primary;
use bloodraven_ports::{Clock, GroupStore, SitePod, StoreError};
use bloodraven_types::pods::{is_cache_pod, is_mysql_pod};
use bloodraven_types::{EventReason, Group, GroupKey, SiteName, SiteSpec};

/// The minimum time between two requests or failed writes for one group, so that a refused request is not repeated
/// in a tight loop.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Writes the annotations that [`triggers`] asks for.
pub struct Triggers<S, C> {
    store: S,
    clock: C,
    /// `None` until the pods have been listed, so that a restarted controller does not end a handover.
    terminating: Option<Vec<SitePod>>,
    /// Likewise for the Leases.
    stopping: Option<BTreeMap<GroupKey, SiteName>>,
    /// The pods that share a namespace with a terminating one.
    running: Vec<SitePod>,
    terminating_caches: Vec<SitePod>,
    backoffs: BTreeMap<GroupKey, Backoff>,
}

/// A pause in the writes to one group.
struct Backoff {
    /// The monotonic time at which the pause ends.
    until: Duration,
    /// The pause also ends with this primary's role, because its successor may be terminating too.
    primary: Option<SiteName>,
}

impl<S: GroupStore, C: Clock> Triggers<S, C> {
    /// Creates the triggers, without any knowledge of pods.
    pub const fn new(store: S, clock: C) -> Self {
        Self {
            store,
            clock,
            terminating: None,
            stopping: None,
            running: Vec::new(),
            terminating_caches: Vec::new(),
            backoffs: BTreeMap::new(),
        }
    }

    /// Replaces the list of pods. Returns whether the terminating ones have changed.
    pub(super) fn set_terminating(&mut self, pods: Vec<SitePod>) -> bool {
        let (terminating, running) = pods.into_iter().partition(|pod| pod.is_terminating);
        self.running = running;
        self.terminating.replace(terminating) != self.terminating
    }

    /// Replaces the list of the caches' pods.
    pub(super) fn set_caches(&mut self, mut pods: Vec<SitePod>) {
        pods.retain(|pod| pod.is_terminating);
        self.terminating_caches = pods;
    }

    /// Replaces the primaries that are about to be stopped.
    pub(super) fn set_stopping(&mut self, primaries: BTreeMap<GroupKey, SiteName>) {
        self.stopping = Some(primaries);
    }

    /// Makes the writes that are due.
    pub(super) async fn write_due(&mut self, groups: &BTreeMap<GroupKey, Group>) {
        let now = self.clock.monotonic();
        self.backoffs.retain(|_, backoff| backoff.until > now);
        for group in groups.values() {
            let backoff = self.backoffs.get(&group.key);
            if backoff.is_none_or(|backoff| backoff.primary.as_ref() != primary::published(group)) {
                self.write_if_due(group).await;
            }
        }
    }

    async fn write_if_due(&mut self, group: &Group) {
        let (terminating, now) = (self.terminating_sites(group), self.clock.now());
        let handover = terminating.and_then(|sites| triggers::for_termination(group, &sites, now));
        let (trigger, cause) = match (handover, triggers::for_schedule(group, now)) {
            (Some(trigger), _) => (trigger, "the primary's pod is terminating"),
            // A hold would defer the request without a time limit, so the schedule waits instead.
            (None, Some(trigger)) if trigger.request().is_some() && self.may_be_held(group).await => {
                return self.back_off(group);
            }
            (None, Some(trigger)) => (trigger, "a scheduled failover is due"),
            (None, None) => match triggers::for_cache_termination(group, &self.terminating_cache_sites(group), now) {
                Some(trigger) => (trigger, "the cache master's pod is terminating"),
                None => return,
            },
        };
        // The write is conditional, so a decision on an outdated version of the group has no effect.
        match self.store.write_annotations(group, &trigger.changes).await {
            Ok(_) => {
                if let Some(message) = &trigger.rejection {
                    tracing::warn!(group = %group.key, detail = message, "dropped a scheduled failover");
                    self.store
                        .emit_event(group, EventReason::PlannedFailoverRejected, message)
                        .await;
                }
                let Some(request) = trigger.request() else { return };
                tracing::info!(group = %group.key, request, cause, "requested a planned failover");
            }
            Err(StoreError::Conflict { .. }) => return,
            Err(error) => tracing::warn!(group = %group.key, %error, cause, "cannot annotate the group; retrying"),
        }
        self.back_off(group);
    }

    async fn may_be_held(&self, group: &Group) -> bool {
        !self
            .store
            .deployment_holds(group)
            .await
            .is_ok_and(|holds| holds.iter().all(|hold| is_revoked(hold, group)))
    }

    fn back_off(&mut self, group: &Group) {
        let until = self.clock.monotonic() + RETRY_INTERVAL;
        let primary = primary::published(group).cloned();
        self.backoffs.insert(group.key.clone(), Backoff { until, primary });
    }

    fn terminating_sites(&self, group: &Group) -> Option<BTreeSet<SiteName>> {
        let announced = self.stopping.as_ref().map(|stopping| stopping.get(&group.key));
        let is_terminating = |site: &&SiteSpec| announced == Some(Some(&site.name)) || self.is_deleted(group, site);
        let sites = group.spec.sites.iter().filter(is_terminating);
        let sites: BTreeSet<_> = sites.map(|site| site.name.clone()).collect();
        (self.terminating.is_some() && (announced.is_some() || !sites.is_empty())).then_some(sites)
    }

    fn terminating_cache_sites(&self, group: &Group) -> BTreeSet<SiteName> {
        let pods = self
            .terminating_caches
            .iter()
            .filter(|pod| pod.namespace == group.key.namespace);
        let sites = pods.filter_map(|pod| {
            group
                .spec
                .sites
                .iter()
                .find(|site| is_cache_pod(group, site, &pod.labels))
        });
        sites.map(|site| site.name.clone()).collect()
    }

    /// Whether the pod that runs the site's server is deleted. Other pods, such as a backup's, can have the same labels.
    fn is_deleted(&self, group: &Group, site: &SiteSpec) -> bool {
        let matches = |pod: &&SitePod| pod.namespace == group.key.namespace && is_mysql_pod(group, site, &pod.labels);
        self.terminating.iter().flatten().filter(matches).any(|deleted| {
            let mut running = self.running.iter().filter(matches);
            running.all(|other| deleted.is_in_stateful_set && !other.is_in_stateful_set)
        })
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_types::annotation::{PLANNED_FAILOVER, TERMINATING_PRIMARY};
    use bloodraven_types::pods::{INSTANCE_LABEL, NAME_LABEL, SITE_LABEL};

    use super::*;

    fn watched(group: Group) -> BTreeMap<GroupKey, Group> {
        BTreeMap::from([(group.key.clone(), group)])
    }

    fn change(key: &str, value: Option<&str>) -> BTreeMap<String, Option<String>> {
        BTreeMap::from([(key.to_owned(), value.map(str::to_owned))])
    }

    fn primary_pod(group: &Group) -> SitePod {
        let labels = [
            (NAME_LABEL, "mysql"),
            (INSTANCE_LABEL, group.key.name.as_str()),
            (SITE_LABEL, group.status.active_site.as_ref().unwrap().as_str()),
        ];
        SitePod {
            namespace: group.key.namespace.clone(),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            is_terminating: true,
            is_in_stateful_set: true,
        }
    }

    /// Another pod with the primary's labels neither causes a handover nor prevents one.
    #[test]
    fn only_the_servers_own_pod_counts() {
        let world = WorldBuilder::new(1).build();
        let group = world.group();
        let pod = |is_in_stateful_set, is_terminating| SitePod {
            is_in_stateful_set,
            is_terminating,
            ..primary_pod(&group)
        };
        let mut triggers = Triggers::new(world.store(), world.clock());
        triggers.set_stopping(BTreeMap::new());
        for (pods, expected) in [
            (vec![pod(true, false), pod(false, true)], 0),
            (vec![pod(false, false), pod(false, true)], 0),
            (vec![pod(true, false), pod(true, true)], 0),
            (vec![pod(true, true), pod(false, false)], 1),
            (vec![pod(false, true)], 1),
        ] {
            triggers.set_terminating(pods.clone());
            assert_eq!(triggers.terminating_sites(&group).unwrap().len(), expected, "{pods:?}");
        }
    }

    /// A decision on an outdated group writes nothing, and does not delay the decision on the current one.
    #[test]
    fn a_stale_group_is_not_written() {
        let world = WorldBuilder::new(1).build();
        let (store, stale) = (world.store(), world.group());
        let mut triggers = Triggers::new(world.store(), world.clock());
        triggers.set_terminating(vec![primary_pod(&stale)]);
        let scenario = async {
            let unrelated = change("example.com/note", Some("changed"));
            let current = store.write_annotations(&stale, &unrelated).await.unwrap();
            triggers.write_due(&watched(stale.clone())).await;
            assert_eq!(world.group().annotations, current.annotations);
            triggers.write_due(&watched(world.group())).await;
            assert!(world.group().annotation(PLANNED_FAILOVER).is_some());
        };
        world.run(Box::pin(scenario)).unwrap();
    }

    /// A refused request is repeated only after the retry interval.
    #[test]
    fn a_refused_request_is_repeated_after_the_interval() {
        let world = WorldBuilder::new(1).build();
        let store = world.store();
        let mut triggers = Triggers::new(world.store(), world.clock());
        triggers.set_terminating(vec![primary_pod(&world.group())]);
        let scenario = async {
            triggers.write_due(&watched(world.group())).await;
            assert!(world.group().annotation(PLANNED_FAILOVER).is_some());
            let refusal = change(PLANNED_FAILOVER, None);
            store.write_annotations(&world.group(), &refusal).await.unwrap();
            for is_repeated in [false, true] {
                world.time.sleep(RETRY_INTERVAL / 2).await;
                triggers.write_due(&watched(world.group())).await;
                assert_eq!(world.group().annotation(PLANNED_FAILOVER).is_some(), is_repeated);
            }
        };
        world.run(Box::pin(scenario)).unwrap();
    }

    /// A restarted controller keeps the annotation until it has listed the pods and Leases, and ignores other namespaces.
    #[test]
    fn the_annotation_is_kept_until_the_pods_are_listed() {
        let world = WorldBuilder::new(1).build();
        let (store, group) = (world.store(), world.group());
        let primary = group.status.active_site.as_ref().map(SiteName::as_str);
        let mut triggers = Triggers::new(world.store(), world.clock());
        let scenario = async {
            let marking = change(TERMINATING_PRIMARY, primary);
            store.write_annotations(&group, &marking).await.unwrap();
            triggers.write_due(&watched(world.group())).await;
            assert_eq!(world.group().annotation(TERMINATING_PRIMARY), primary);
            triggers.set_terminating(vec![SitePod {
                namespace: "elsewhere".to_owned(),
                ..primary_pod(&group)
            }]);
            triggers.write_due(&watched(world.group())).await;
            assert_eq!(world.group().annotation(TERMINATING_PRIMARY), primary);
            triggers.set_stopping(BTreeMap::new());
            triggers.write_due(&watched(world.group())).await;
            assert_eq!(world.group().annotations, group.annotations);
        };
        world.run(Box::pin(scenario)).unwrap();
    }
}
