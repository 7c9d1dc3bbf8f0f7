//! Reconciles a group's caches outside planned failovers: polls them, writes the status, sets labels, and takes at most
//! one action.
//!
//! A promotion's intent is recorded with a conditional write before any command is sent, so only one process sends the
//! command, and only once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_cache_topology::upgrade::master_to_save;
use bloodraven_cache_topology::{CacheAction, CachePlan, CacheTopology, is_attached};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_ports::{Cache, CacheAddress, CacheError, CacheLabels, CachePublication, Clock, GroupStore, Ports};
use bloodraven_types::cache::{CachePromotionResult, DragonflyStatus};
use bloodraven_types::{EventReason, Group, SiteName};
use tokio::sync::watch;

use super::cache_probes::{MasterPods, add_pod_details, compare_restarted_master, probe_caches, protect_replicas};
use super::promotion::promote;
use super::{CacheContext, snapshot};
use crate::common::watched_groups::GroupWatchEvent;

/// How often unchanged labels are verified.
const LABEL_RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// How soon labels are verified after a change. The call that moves a label misses pods created since the last listing.
const LABEL_RECHECK_DELAY: Duration = Duration::from_secs(1);
/// How often a group's cache password is reloaded.
const PASSWORD_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The outcome of one reconciliation pass, for logs and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassReport {
    /// The target and result of a completed promotion.
    pub promoted: Option<(SiteName, CachePromotionResult)>,
    /// A cache that was attached.
    pub attached: Option<SiteName>,
    /// Whether a master that may serve clients responded in this pass.
    pub has_master: bool,
    /// Whether a master has failed in a way that may have lost sessions.
    pub lost_sessions: bool,
    /// Whether the next pass is due immediately, because this one changed a role or used an outdated group.
    pub is_unfinished: bool,
    /// The errors of this pass. The next pass retries.
    pub errors: Vec<String>,
}

/// Reconciles one group's caches, and keeps state between passes.
#[derive(Debug, Default)]
pub struct CacheReconciler {
    topology: CacheTopology,
    written: Option<DragonflyStatus>,
    pods: Option<MasterPods>,
    /// The labels last set, and the monotonic time at which to verify them.
    labelled: Option<(BTreeMap<SiteName, CacheLabels>, Duration)>,
}

/// Reports a group whose cache is not enabled as deleted, so that its caches are not reconciled.
#[must_use]
pub fn ignore_cacheless_group(news: GroupWatchEvent) -> GroupWatchEvent {
    match news {
        GroupWatchEvent::Applied(group) if group.spec.dragonfly.as_ref().is_none_or(|cache| !cache.enabled) => {
            GroupWatchEvent::Deleted(group.key.clone())
        }
        GroupWatchEvent::Applied(_) | GroupWatchEvent::Deleted(_) | GroupWatchEvent::Unreadable { .. } => news,
    }
}

/// Reconciles one group's caches at its poll interval until the group is deleted. `read_password` is awaited before the
/// first pass and periodically afterwards. `report` is called after each pass.
pub async fn run_cache_reconciler<K: Cache, L: CachePublication, P: Ports, F: Future<Output = ()>>(
    ctx: CacheContext<K, L, P>,
    latest: watch::Receiver<Arc<Group>>,
    read_password: impl Fn(Arc<Group>) -> F,
    report: impl Fn(&Group, &PassReport),
) {
    let mut reconciler = CacheReconciler::default();
    let mut password_due = Duration::ZERO;
    while latest.has_changed().is_ok() {
        let (group, now) = (Arc::clone(&latest.borrow()), ctx.ctx.clock.monotonic());
        if now >= password_due {
            password_due = now + PASSWORD_REFRESH_INTERVAL;
            read_password(Arc::clone(&group)).await;
        }
        if master_to_save(&latest.borrow()).is_some() {
            reconciler.labelled = None;
        }
        let saved = Box::pin(snapshot::save_and_hold(&ctx, &latest)).await;
        let group = Arc::clone(&latest.borrow());
        let mut outcome = Box::pin(reconciler.reconcile(&ctx, &group)).await;
        outcome.errors.extend(saved.err().map(|error| error.to_string()));
        report(&group, &outcome);
        // Clients have no cache between a promotion and the pass that labels the new master.
        for _ in 0..=group.spec.sites.len() {
            if !outcome.is_unfinished {
                break;
            }
            let Ok(group) = ctx.ctx.store.get(&group.key).await else {
                break;
            };
            outcome = Box::pin(reconciler.reconcile(&ctx, &group)).await;
            report(&group, &outcome);
        }
        ctx.ctx.clock.sleep(group.spec.poll_interval.get()).await;
    }
}

impl CacheReconciler {
    /// Runs one pass on the group as it was last read.
    pub async fn reconcile<K: Cache, L: CachePublication, P: Ports>(
        &mut self,
        ctx: &CacheContext<K, L, P>,
        group: &Group,
    ) -> PassReport {
        let mut outcome = PassReport::default();
        let mut probes = probe_caches(ctx, &CacheAddress::all(group)).await;
        add_pod_details(ctx, group, &mut probes, &mut self.pods).await;
        let compared = compare_restarted_master(ctx, group, &mut probes).await;
        outcome.errors.extend(compared.err().map(|error| error.to_string()));
        let protected = protect_replicas(&ctx.cache, group, &mut probes).await;
        outcome.errors.extend(protected.err().map(|error| error.to_string()));
        let mut topology = self.topology.clone();
        let plan = topology.evaluate(group, &probes, ctx.ctx.clock.now());
        outcome.has_master = plan.is_serving;
        // A master with another replication ID may run in a new pod, which has no labels yet.
        let recorded_id = group
            .status
            .dragonfly
            .as_ref()
            .and_then(|status| status.master_replication_id.as_ref());
        if plan.labels.is_none() || plan.status.master_replication_id.as_ref() != recorded_id {
            self.labelled = None;
        }
        if self.is_idle(group, &plan, ctx.ctx.clock.monotonic()) {
            self.topology = topology;
            return outcome;
        }
        // An entire planned failover may have run since the group was read. Holding the gate ensures that no takeover
        // happens after this read (PF-DFY-06).
        let _passed = ctx.gate.acquire(&group.key).await;
        match ctx.ctx.store.get(&group.key).await {
            Ok(current) if has_same_plan_inputs(&current, group) => {
                self.topology = topology;
                self.apply(ctx, &current, plan, &mut outcome).await;
            }
            Ok(_) => outcome.is_unfinished = true,
            Err(error) => outcome.errors.push(error.to_string()),
        }
        outcome
    }

    /// Whether the plan changes nothing.
    fn is_idle(&self, group: &Group, plan: &CachePlan, now: Duration) -> bool {
        let are_labels_due = labels(plan).is_some_and(|labels| self.are_labels_due(&labels, now));
        plan.action.is_none()
            && plan.events.is_empty()
            && plan.snapshot.is_none()
            && plan.disconnect_sites.is_empty()
            && !are_labels_due
            && !self.is_write_due(group, &plan.status)
    }

    fn are_labels_due(&self, labels: &BTreeMap<SiteName, CacheLabels>, now: Duration) -> bool {
        self.labelled
            .as_ref()
            .is_none_or(|(last, until)| last != labels || now >= *until)
    }

    /// The status is not written during a run, because each write would make the status writer's next write conflict.
    fn is_write_due(&self, group: &Group, status: &DragonflyStatus) -> bool {
        let known = group.status.dragonfly.as_deref();
        let same = known == Some(status) || (self.written.as_ref() == Some(status) && known.is_some());
        !same && !matches!(claim::holder(group), Claim::Planned { .. })
    }

    async fn apply<K: Cache, L: CachePublication, P: Ports>(
        &mut self,
        ctx: &CacheContext<K, L, P>,
        group: &Group,
        plan: CachePlan,
        outcome: &mut PassReport,
    ) {
        let store = &ctx.ctx.store;
        // The new status no longer shows that the master has restarted, so the verdict must not be written later.
        if let Some(verdict) = &plan.snapshot {
            match snapshot::record(ctx, group, verdict, Some(&plan.status)).await {
                Ok(()) => self.written = Some(plan.status.clone()),
                Err(error) => return outcome.errors.push(error.to_string()),
            }
        }
        for (reason, message) in &plan.events {
            store.emit_event(group, *reason, message).await;
        }
        outcome.lost_sessions = plan.lost_sessions;
        self.apply_labels(ctx, group, &plan, outcome).await;
        for address in plan
            .disconnect_sites
            .iter()
            .filter_map(|site| CacheAddress::of(group, site))
        {
            let cut = ctx.cache.disconnect_clients(&address).await;
            outcome.errors.extend(cut.err().map(|error| error.to_string()));
        }
        let promotes = matches!(
            plan.action,
            Some(CacheAction::TakeOver { .. } | CacheAction::Promote { .. })
        );
        if !promotes && self.is_write_due(group, &plan.status) {
            match store.write_dragonfly(&group.key, &group.uid, &plan.status).await {
                Ok(()) => self.written = Some(plan.status.clone()),
                Err(error) => return outcome.errors.push(error.to_string()),
            }
        }
        let is_labelled = self.labelled.is_some() || (promotes && label_master(ctx, group, &plan).await);
        match plan.action {
            Some(CacheAction::Attach { site, master }) => {
                let Some((replica, master)) = CacheAddress::of(group, &site).zip(CacheAddress::of(group, &master))
                else {
                    return;
                };
                match attach(
                    ctx,
                    group,
                    &replica,
                    &master,
                    plan.status.master_replication_id.as_ref(),
                )
                .await
                {
                    Ok(is_attached) => (outcome.attached, outcome.is_unfinished) = (is_attached.then_some(site), true),
                    Err(error) => outcome.errors.push(error.to_string()),
                }
            }
            // Promote only after the Service has stopped routing to the old master: removing its label is part of
            // fencing it.
            Some(action) if is_labelled => {
                self.written = promote(ctx, group, plan.status, action, outcome).await;
                outcome.is_unfinished = true;
            }
            Some(_) | None => {}
        }
    }

    /// Applies the plan's labels. While a run owns the group, the run sets the labels instead.
    async fn apply_labels<K: Cache, L: CachePublication, P: Ports>(
        &mut self,
        ctx: &CacheContext<K, L, P>,
        group: &Group,
        plan: &CachePlan,
        outcome: &mut PassReport,
    ) {
        let now = ctx.ctx.clock.monotonic();
        let Some(labels) = labels(plan).filter(|labels| self.are_labels_due(labels, now)) else {
            return;
        };
        match ctx.labels.set_cache_labels(group, &labels).await {
            Ok(changed) => {
                let rest = if changed > 0 {
                    LABEL_RECHECK_DELAY
                } else {
                    LABEL_RESYNC_INTERVAL
                };
                self.labelled = Some((labels, now + rest));
            }
            Err(error) => {
                self.labelled = None;
                outcome.errors.push(error.to_string());
            }
        }
    }
}

/// Labels only the recorded master, so that another site's pod, which refuses its labels, does not prevent a promotion.
async fn label_master<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    plan: &CachePlan,
) -> bool {
    let master = group
        .status
        .dragonfly
        .as_deref()
        .and_then(|status| status.active_site.as_ref());
    let Some(own) = master.and_then(|master| labels(plan)?.remove_entry(master)) else {
        return false;
    };
    ctx.labels.set_cache_labels(group, &BTreeMap::from([own])).await.is_ok()
}

fn labels(plan: &CachePlan) -> Option<BTreeMap<SiteName, CacheLabels>> {
    let labels = plan.labels.as_ref()?.iter();
    Some(
        labels
            .map(|(site, &(role, traffic))| (site.clone(), CacheLabels { role, traffic }))
            .collect(),
    )
}

/// Whether two versions of the group agree in every input of a plan.
fn has_same_plan_inputs(one: &Group, other: &Group) -> bool {
    one.uid == other.uid
        && one.spec == other.spec
        && one.epoch() == other.epoch()
        && claim::holder(one) == claim::holder(other)
        && one.status.active_site == other.status.active_site
        && one.status.dragonfly == other.status.dragonfly
        && one.status.cache_snapshot == other.status.cache_snapshot
}

/// Makes a cache a replica of the master, unless it has become one since it was read. The caller holds the gate.
///
/// Returns false if the master no longer has `master_id`, on which the decision was based. It may have restarted without its data.
pub(super) async fn attach<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    replica: &CacheAddress,
    master: &CacheAddress,
    master_id: Option<&String>,
) -> Result<bool, CacheError> {
    let seen = ctx.cache.observe(replica).await?;
    if is_attached(group, &seen, &master.site) {
        return Ok(true);
    }
    // Disconnect first, because Dragonfly rejects `CLIENT KILL` while it loads the master's data.
    if seen.is_master()
        && let Err(error) = ctx.cache.disconnect_clients(replica).await
    {
        tracing::warn!(group = %group.key, %error, "cannot disconnect the clients of a former master");
    }
    let leading = ctx.cache.observe(master).await?;
    if !leading.is_master() || leading.replication_id.as_ref() != master_id {
        return Ok(false);
    }
    ctx.cache.replicate_from(replica, master).await?;
    let message = format!(
        "the cache at \"{}\" was reconfigured as a replica of \"{}\"",
        replica.site, master.site
    );
    ctx.ctx
        .store
        .emit_event(group, EventReason::DragonflyOldSiteReconfigured, &message)
        .await;
    Ok(true)
}
