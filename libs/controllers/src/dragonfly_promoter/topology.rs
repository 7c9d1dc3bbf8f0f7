//! Looking after a group's caches beside its runs: look, write what was seen, label, and do the one thing that is to be done.
//!
//! A promotion is announced by a conditioned write of the object before anything is sent, so that of several processes one
//! sends it, and none sends it twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::cache_topology::{CacheAction, CachePlan, CacheTopology, has_master, is_attached};
use bloodraven_failover::claim::{self, Claim};
use bloodraven_ports::{Cache, CacheAddress, CacheError, CacheLabels, CachePublication, Clock, Database, GroupStore};
use bloodraven_types::cache::{CachePromotionResult, DragonflyStatus};
use bloodraven_types::{EventReason, Group, SiteName};
use tokio::sync::watch;

use super::CacheContext;
use super::looks::{MasterPods, add_pod, compare_restarted, look_at};
use super::promotion::promote;
use crate::common::watched_groups::GroupNews;

/// How often labels are looked at that this process has not changed.
const RELABEL: Duration = Duration::from_secs(10);
/// The same after a change: the call that moves a label does not look for pods that have come since the last look.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How often the password of a group's caches is read anew.
const PASSWORD_EVERY: Duration = Duration::from_secs(30);

/// What one pass has done, for logs and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassReport {
    /// A promotion that ended: the site and how.
    pub promoted: Option<(SiteName, CachePromotionResult)>,
    /// A cache that was attached.
    pub attached: Option<SiteName>,
    /// Whether a master responded in this pass.
    pub has_master: bool,
    /// Whether a master has failed in a way that may have lost sessions.
    pub lost_sessions: bool,
    /// Whether the next pass is due at once, because this one has changed a role or rested on an outdated group.
    pub is_unfinished: bool,
    /// What did not work; the next pass looks again.
    pub errors: Vec<String>,
}

/// What looks after one group's caches, from pass to pass.
#[derive(Debug, Default)]
pub struct CacheReconciler {
    topology: CacheTopology,
    written: Option<DragonflyStatus>,
    pods: Option<MasterPods>,
    /// The labels as they were set last, and until when they need no look, monotonic.
    labelled: Option<(BTreeMap<SiteName, CacheLabels>, Duration)>,
}

/// A group that has no cache, or none any more, is not looked after.
#[must_use]
pub fn without_cache_is_gone(news: GroupNews) -> GroupNews {
    match news {
        GroupNews::Applied(group) if group.spec.dragonfly.as_ref().is_none_or(|cache| !cache.enabled) => {
            GroupNews::Gone(group.key.clone())
        }
        GroupNews::Applied(_) | GroupNews::Gone(_) | GroupNews::Unreadable { .. } => news,
    }
}

/// Looks after the caches of one group at its own pace, until the group is gone. `read_password` is awaited before the first pass and
/// every so often, and `report` hears what each pass has done.
pub async fn look_after<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock, F: Future<Output = ()>>(
    ctx: CacheContext<K, L, D, S, C>,
    latest: watch::Receiver<Arc<Group>>,
    read_password: impl Fn(Arc<Group>) -> F,
    report: impl Fn(&Group, &PassReport),
) {
    let mut reconciler = CacheReconciler::default();
    let mut password_due = Duration::ZERO;
    while latest.has_changed().is_ok() {
        let (group, now) = (Arc::clone(&latest.borrow()), ctx.ctx.clock.monotonic());
        if now >= password_due {
            password_due = now + PASSWORD_EVERY;
            read_password(Arc::clone(&group)).await;
        }
        let mut tended = Box::pin(reconciler.tend(&ctx, &group)).await;
        report(&group, &tended);
        // Clients have no cache between a promotion and the pass that labels the new master.
        for _ in 0..=group.spec.sites.len() {
            if !tended.is_unfinished {
                break;
            }
            let Ok(group) = ctx.ctx.store.get(&group.key).await else {
                break;
            };
            tended = Box::pin(reconciler.tend(&ctx, &group)).await;
            report(&group, &tended);
        }
        ctx.ctx.clock.sleep(group.spec.poll_interval.get()).await;
    }
}

impl CacheReconciler {
    /// One pass over the group as it was last read.
    pub async fn tend<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &CacheContext<K, L, D, S, C>,
        group: &Group,
    ) -> PassReport {
        let mut tended = PassReport::default();
        let mut looks = look_at(ctx, &CacheAddress::all(group)).await;
        add_pod(ctx, group, &mut looks, &mut self.pods).await;
        let compared = compare_restarted(ctx, group, &mut looks).await;
        tended.errors.extend(compared.err().map(|error| error.to_string()));
        let mut topology = self.topology.clone();
        let plan = topology.look(group, &looks, ctx.ctx.clock.now());
        tended.has_master = has_master(&plan.status);
        if plan.labels.is_none() {
            self.labelled = None;
        }
        if self.is_idle(group, &plan, ctx.ctx.clock.monotonic()) {
            self.topology = topology;
            return tended;
        }
        // A whole planned failover may have passed since the group was read. Behind the gate no takeover can follow this read (PF-DFY-06).
        let _passed = ctx.gate.pass(&group.key).await;
        match ctx.ctx.store.get(&group.key).await {
            Ok(current) if is_decided_alike(&current, group) => {
                self.topology = topology;
                self.apply(ctx, &current, plan, &mut tended).await;
            }
            Ok(_) => tended.is_unfinished = true,
            Err(error) => tended.errors.push(error.to_string()),
        }
        tended
    }

    /// Whether the plan changes nothing.
    fn is_idle(&self, group: &Group, plan: &CachePlan, now: Duration) -> bool {
        let are_labels_due = labels(plan).is_some_and(|labels| self.are_labels_due(&labels, now));
        plan.action.is_none()
            && plan.events.is_empty()
            && plan.cut.is_empty()
            && !are_labels_due
            && !self.is_write_due(group, &plan.status)
    }

    fn are_labels_due(&self, labels: &BTreeMap<SiteName, CacheLabels>, now: Duration) -> bool {
        self.labelled
            .as_ref()
            .is_none_or(|(last, until)| last != labels || now >= *until)
    }

    /// Nothing is written beside a run: each write would make the status writer's next one a conflict.
    fn is_write_due(&self, group: &Group, status: &DragonflyStatus) -> bool {
        let known = group.status.dragonfly.as_deref();
        let same = known == Some(status) || (self.written.as_ref() == Some(status) && known.is_some());
        !same && !matches!(claim::holder(group), Claim::Planned { .. })
    }

    async fn apply<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &CacheContext<K, L, D, S, C>,
        group: &Group,
        plan: CachePlan,
        tended: &mut PassReport,
    ) {
        let store = &ctx.ctx.store;
        for (reason, message) in &plan.events {
            store.emit(group, *reason, message).await;
        }
        tended.lost_sessions = plan.lost_sessions;
        self.label(ctx, group, &plan, tended).await;
        for address in plan.cut.iter().filter_map(|site| CacheAddress::of(group, site)) {
            let cut = ctx.cache.cut_clients(&address).await;
            tended.errors.extend(cut.err().map(|error| error.to_string()));
        }
        let promotes = matches!(
            plan.action,
            Some(CacheAction::TakeOver { .. } | CacheAction::Lead { .. })
        );
        if !promotes && self.is_write_due(group, &plan.status) {
            match store.write_dragonfly(&group.key, &group.uid, &plan.status).await {
                Ok(()) => self.written = Some(plan.status.clone()),
                Err(error) => return tended.errors.push(error.to_string()),
            }
        }
        match plan.action {
            Some(CacheAction::Follow { site, master }) => {
                let Some((replica, master)) = CacheAddress::of(group, &site).zip(CacheAddress::of(group, &master))
                else {
                    return;
                };
                match attach(ctx, group, &replica, &master).await {
                    Ok(()) => (tended.attached, tended.is_unfinished) = (Some(site), true),
                    Err(error) => tended.errors.push(error.to_string()),
                }
            }
            // A role moves only when the Service no longer leads to the old master: its label is part of its fence.
            Some(action) if self.labelled.is_some() => {
                self.written = promote(ctx, group, plan.status, action, tended).await;
                tended.is_unfinished = true;
            }
            Some(_) | None => {}
        }
    }

    /// Labels follow the plan. While a run owns the group they are its own.
    async fn label<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &CacheContext<K, L, D, S, C>,
        group: &Group,
        plan: &CachePlan,
        tended: &mut PassReport,
    ) {
        let now = ctx.ctx.clock.monotonic();
        let Some(labels) = labels(plan).filter(|labels| self.are_labels_due(labels, now)) else {
            return;
        };
        match ctx.labels.set_cache_labels(group, &labels).await {
            Ok(changed) => {
                let rest = if changed > 0 { LOOK_AGAIN } else { RELABEL };
                self.labelled = Some((labels, now + rest));
            }
            Err(error) => {
                self.labelled = None;
                tended.errors.push(error.to_string());
            }
        }
    }
}

fn labels(plan: &CachePlan) -> Option<BTreeMap<SiteName, CacheLabels>> {
    let labels = plan.labels.as_ref()?.iter();
    Some(
        labels
            .map(|(site, &(role, traffic))| (site.clone(), CacheLabels { role, traffic }))
            .collect(),
    )
}

/// Whether two versions of the group agree in everything that a plan rests on.
fn is_decided_alike(one: &Group, other: &Group) -> bool {
    one.uid == other.uid
        && one.spec == other.spec
        && one.epoch() == other.epoch()
        && claim::holder(one) == claim::holder(other)
        && one.status.active_site == other.status.active_site
        && one.status.dragonfly == other.status.dragonfly
}

/// Makes a cache a replica of the master, unless it has become one since it was read. The caller holds the gate.
pub(super) async fn attach<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    group: &Group,
    replica: &CacheAddress,
    master: &CacheAddress,
) -> Result<(), CacheError> {
    let seen = ctx.cache.observe(replica).await?;
    if is_attached(group, &seen, &master.site) {
        return Ok(());
    }
    // Before, since a Dragonfly refuses CLIENT KILL while it loads the master's data.
    if seen.is_master()
        && let Err(error) = ctx.cache.cut_clients(replica).await
    {
        tracing::warn!(group = %group.key, %error, "cannot disconnect the clients of a former master");
    }
    ctx.cache.follow(replica, master).await?;
    let message = format!(
        "the cache of \"{}\" was made a replica of that of \"{}\"",
        replica.site, master.site
    );
    ctx.ctx
        .store
        .emit(group, EventReason::DragonflyOldSiteReconfigured, &message)
        .await;
    Ok(())
}
