//! Looking after a group's caches beside its runs: look, write what was seen, label, and do the one thing that is to be done.
//!
//! A promotion is announced by a conditioned write of the object before anything is sent, so that of several processes one
//! sends it, and none sends it twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::cache_topology::{CacheAction, CacheLook, CacheLooks, CachePlan, CacheTopology};
use bloodraven_failover::claim::{self, Claim};
use bloodraven_ports::{Cache, CacheAddress, CacheError, CacheLabels, CachePublication, Clock, Database, GroupStore};
use bloodraven_types::cache::{CachePromotionResult, DragonflyStatus};
use bloodraven_types::{EventReason, Group, SiteName};
use tokio::sync::watch;

use super::CacheContext;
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
    /// What did not work; the next pass looks again.
    pub errors: Vec<String>,
}

/// What looks after one group's caches, from pass to pass.
#[derive(Debug, Default)]
pub struct CacheReconciler {
    topology: CacheTopology,
    written: Option<DragonflyStatus>,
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
        report(&group, &Box::pin(reconciler.tend(&ctx, &group)).await);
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
        let looks = looks(ctx, group).await;
        let plan = self.topology.look(group, &looks, ctx.ctx.clock.now());
        for (reason, message) in &plan.events {
            ctx.ctx.store.emit(group, *reason, message).await;
        }
        self.label(ctx, group, &plan, &mut tended).await;
        let promotes = matches!(
            plan.action,
            Some(CacheAction::TakeOver { .. } | CacheAction::Lead { .. })
        );
        if !promotes {
            self.write(ctx, group, &plan.status, &mut tended).await;
        }
        for site in &plan.cut {
            if let Some(address) = CacheAddress::of(group, site) {
                let cut = ctx.cache.cut_clients(&address).await;
                tended.errors.extend(cut.err().map(|error| error.to_string()));
            }
        }
        // A role moves only when the Service no longer leads to the old master: its label is part of its fence.
        if let Some(action) = plan.action.filter(|_| !promotes || self.labelled.is_some()) {
            self.act(ctx, group, plan.status, action, &mut tended).await;
        }
        tended
    }

    /// Labels follow the plan. While a run owns the group they are its own.
    async fn label<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &CacheContext<K, L, D, S, C>,
        group: &Group,
        plan: &CachePlan,
        tended: &mut PassReport,
    ) {
        let Some(wanted) = &plan.labels else {
            self.labelled = None;
            return;
        };
        let labels: BTreeMap<SiteName, CacheLabels> = wanted
            .iter()
            .map(|(site, (role, traffic))| {
                let labels = CacheLabels {
                    role: *role,
                    traffic: *traffic,
                };
                (site.clone(), labels)
            })
            .collect();
        let now = ctx.ctx.clock.monotonic();
        let fresh = self
            .labelled
            .as_ref()
            .is_some_and(|(last, until)| *last == labels && now < *until);
        if fresh {
            return;
        }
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

    /// Writes what was seen, when it is not what the object says. Nothing is written beside a run: each write would make the status
    /// writer's next one a conflict.
    async fn write<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &CacheContext<K, L, D, S, C>,
        group: &Group,
        status: &DragonflyStatus,
        tended: &mut PassReport,
    ) {
        let known = group.status.dragonfly.as_deref();
        let same = known == Some(status) || (self.written.as_ref() == Some(status) && known.is_some());
        if same || matches!(claim::holder(group), Claim::Planned { .. }) {
            return;
        }
        match ctx.ctx.store.write_dragonfly(&group.key, &group.uid, status).await {
            Ok(()) => self.written = Some(status.clone()),
            Err(error) => tended.errors.push(error.to_string()),
        }
    }

    async fn act<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &CacheContext<K, L, D, S, C>,
        seen: &Group,
        status: DragonflyStatus,
        action: CacheAction,
        tended: &mut PassReport,
    ) {
        let _passed = ctx.gate.pass(&seen.key).await;
        // What was decided on may be over by now: the claim is read again, uncached, behind the gate (PF-DFY-06).
        let group = match ctx.ctx.store.get(&seen.key).await {
            Ok(group) => group,
            Err(error) => return tended.errors.push(error.to_string()),
        };
        let promotion = |group: &Group| group.status.dragonfly.as_ref().map(|status| status.promotion.clone());
        if group.uid != seen.uid
            || claim::holder(&group) != Claim::Free
            || group.status.active_site != seen.status.active_site
            || promotion(&group) != promotion(seen)
        {
            return;
        }
        match action {
            CacheAction::Follow { site, master } => attach(ctx, &group, &site, &master, tended).await,
            CacheAction::TakeOver { .. } | CacheAction::Lead { .. } => {
                if let Some(done) = promote(ctx, &group, status, action, tended).await {
                    self.written = Some(done);
                }
            }
        }
    }
}

async fn looks<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    group: &Group,
) -> CacheLooks {
    let addresses = CacheAddress::all(group);
    let looks = addresses.iter().map(|address| async {
        let look = match ctx.cache.observe(address).await {
            Ok(seen) => CacheLook::Seen(seen),
            Err(CacheError::Gone { .. }) => CacheLook::Gone,
            Err(CacheError::Loading { .. }) => CacheLook::Loading,
            Err(error @ CacheError::Silent { .. }) => CacheLook::Silent(error.to_string()),
            Err(error @ (CacheError::Refused { .. } | CacheError::Malformed { .. })) => {
                CacheLook::Refused(error.to_string())
            }
        };
        (address.site.clone(), look)
    });
    futures::future::join_all(looks).await.into_iter().collect()
}

async fn attach<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    group: &Group,
    site: &SiteName,
    master: &SiteName,
    tended: &mut PassReport,
) {
    let (Some(replica), Some(leading)) = (CacheAddress::of(group, site), CacheAddress::of(group, master)) else {
        return;
    };
    match ctx.cache.follow(&replica, &leading).await {
        Ok(()) => {
            let message = format!("the cache of \"{site}\" was made a replica of that of \"{master}\"");
            let reason = EventReason::DragonflyOldSiteReconfigured;
            ctx.ctx.store.emit(group, reason, &message).await;
            tended.attached = Some(site.clone());
        }
        Err(error) => tended.errors.push(error.to_string()),
    }
}
