//! One site: the task that looks at it, with its own interval and its own sessions, so that no site's silence slows another's detection (report B38); and
//! beside it the task that keeps the site at the primary, whose statements may take long and must not delay a look.

use std::sync::Arc;
use std::time::Duration;

use super::converge::{self, Converged};
use super::semi_sync::{self, SemiSyncError};
use crate::common::{inspection, probe};
use bloodraven_failover::claim::{self, Claim};
use bloodraven_failover::detection::Look;
use bloodraven_failover::fitness::Inspection;
use bloodraven_failover::{durability, reclone};
use bloodraven_ports::{Clock, Database, GroupStore};
use bloodraven_types::group::{FailoverRecord, SiteSpec};
use bloodraven_types::{Group, Phase, SiteName, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::report::{Report, Reporter};
use super::steps::{Generation, Step};
use crate::common::step_context::StepContext;

/// A look has its poll's interval to be answered in, within these bounds: a site that swallows packets is so found out as fast
/// as one that refuses them.
const SHORTEST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(2);

/// What is told of a site.
pub(crate) struct SiteUpdate {
    pub(crate) site: SiteName,
    pub(crate) what: SiteChange,
}

/// What it is.
pub(crate) enum SiteChange {
    /// A probe, and the topology generation at which it began.
    Look(Look, u64),
    /// Its commits and settings.
    Inspected(Box<Inspection>),
    /// What became of its replication from that primary.
    Converged(SiteName, Converged),
    /// What keeps it from doing its part of `spec.durability`; nothing when it does.
    SemiSync(Option<String>),

    /// What keeps its sidecar from doing its part; nothing when it does.
    Sidecar(Option<String>),
    /// When the first of its sidecar's certificates ends.
    Certificate(Timestamp),
}

/// What the tasks of a site work with.
#[derive(Clone)]
pub(crate) struct Site<D: Database, S: GroupStore, C: Clock> {
    pub(crate) ctx: StepContext<D, S, C>,
    pub(crate) site: SiteSpec,
    pub(crate) group: watch::Receiver<Arc<Group>>,
    pub(crate) news: mpsc::Sender<SiteUpdate>,
    pub(crate) report: Reporter,
    pub(crate) cancel: CancellationToken,
}

impl<D: Database, S: GroupStore, C: Clock> Site<D, S, C> {
    /// Looks at the site until cancelled, and says in `answered` which of its looks had an answer.
    pub(crate) async fn look(mut self, answered: [watch::Sender<bool>; 2]) {
        let interval = self
            .group
            .borrow()
            .spec
            .poll_interval
            .get()
            .max(Duration::from_millis(100));
        let clock = self.ctx.clock.clone();
        let mut due = clock.monotonic();
        let mut recorded = primary_as_recorded(&self.group.borrow());
        let cancel = self.cancel.clone();
        loop {
            // A recorded failover and another active site are looked at without waiting for the next poll: a follower that is not
            // re-pointed yet would receive from a former primary that comes back what the new one has never had.
            let next = async {
                tokio::select! {
                    biased;
                    () = clock.sleep(due.saturating_sub(clock.monotonic())) => {
                        due = clock.monotonic() + interval;
                        true
                    }
                    changed = moved(&mut self.group, &mut recorded) => changed,
                }
            };
            match cancel.run_until_cancelled(next).await {
                Some(true) => {}
                Some(false) | None => break,
            }
            let began = clock.monotonic();
            let known = self.group.borrow().clone();
            let deadline = known.spec.poll_interval.get().clamp(SHORTEST, LONGEST);
            let look = probe::detect(&self.ctx, &self.site, deadline).await;
            let took = clock.monotonic().saturating_sub(began);
            let site = &self.site.name;
            (self.report)(&known.key, Report::Polled { site, took });
            let has_answered = matches!(look, Look::Answered(_));
            if !self
                .tell(SiteChange::Look(look, known.status.topology_generation))
                .await
            {
                break;
            }
            for task in &answered {
                task.send_replace(has_answered);
            }
        }
    }

    /// Reads the site's commits and settings after each successful probe. This is a task of its own, so that a statement that hangs delays
    /// neither the probes nor the repairs.
    pub(crate) async fn inspect(self, mut answered: watch::Receiver<bool>) {
        while matches!(self.cancel.run_until_cancelled(answered.changed()).await, Some(Ok(()))) {
            if !*answered.borrow_and_update() {
                continue;
            }
            let known = self.group.borrow().clone();
            match inspection::inspect(&self.ctx, &known, &self.site).await {
                Ok(found) => {
                    if *answered.borrow() && !self.tell(SiteChange::Inspected(Box::new(found))).await {
                        return;
                    }
                }
                Err(error) => {
                    tracing::debug!(group = %known.key, site = %self.site.name, %error, "the site's settings were not read")
                }
            }
        }
    }

    /// Keeps the site at the primary, and the primary's commits as durable as the spec asks for, after each look that had an answer,
    /// until cancelled or no looks come any more.
    pub(crate) async fn follow(self, mut answered: watch::Receiver<bool>, generation: Generation) {
        while matches!(self.cancel.run_until_cancelled(answered.changed()).await, Some(Ok(()))) {
            if !*answered.borrow_and_update() {
                continue;
            }
            let known = self.group.borrow().clone();
            let Some(primary) = unclaimed_primary(&known) else {
                continue;
            };
            let converged = follow(&self.ctx, &known, primary, &self.site, &generation).await;
            let kept = reconcile_semi_sync(&self.ctx, &known, primary, &self.site, &generation).await;

            // Of a site that has fallen silent meanwhile nothing is known any more.
            if !*answered.borrow() {
                continue;
            }
            for news in [
                converged.map(|converged| SiteChange::Converged(primary.name.clone(), converged)),
                kept.map(SiteChange::SemiSync),
            ]
            .into_iter()
            .flatten()
            {
                if !self.tell(news).await {
                    return;
                }
            }
        }
    }

    /// Whether the group's task still listens.
    async fn tell(&self, what: SiteChange) -> bool {
        let news = SiteUpdate {
            site: self.site.name.clone(),
            what,
        };
        self.news.send(news).await.is_ok()
    }
}

/// The last failover, and the site that takes writes.
type RecordedPrimary = (Option<FailoverRecord>, Option<SiteName>);

fn primary_as_recorded(group: &Group) -> RecordedPrimary {
    (group.status.last_failover.clone(), group.status.active_site.clone())
}

/// Waits until the object says something else of the primary. Whether there is still a group to look for.
async fn moved(group: &mut watch::Receiver<Arc<Group>>, known: &mut RecordedPrimary) -> bool {
    loop {
        if group.changed().await.is_err() {
            return false;
        }
        let now = primary_as_recorded(&group.borrow_and_update());
        if now != *known {
            *known = now;
            return true;
        }
    }
}

/// The primary, while the claim is free (PF-CLM-02).
fn unclaimed_primary(group: &Group) -> Option<&SiteSpec> {
    if claim::holder(group) != Claim::Free {
        return None;
    }
    group.site(group.status.active_site.as_ref()?)
}

/// Begins a step of the followers' convergence. It rests for a claim that is asked for, and only until then: after the run, every follower has to be
/// brought to the new primary at once.
fn begin_upkeep<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteSpec,
    generation: &Generation,
) -> Option<Step> {
    if group.run().is_some_and(|run| run.phase == Phase::Admitting) {
        generation.begin_upkeep(&site.name, ctx.clock.monotonic())
    } else {
        generation.begin(&site.name)
    }
}

/// Keeps a follower at the primary (PF-TOP-04).
async fn follow<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
    generation: &Generation,
) -> Option<Converged> {
    if primary.name == site.name {
        return None;
    }
    if let Some((state, reason, detail)) = reclone::standing(group, &site.name) {
        return Some(Converged {
            state,
            reason,
            divergent: None,
            detail: Some(detail),
        });
    }
    // A replaced generation's step on this site goes first: two that re-point one follower would undo each other.
    let _step = begin_upkeep(ctx, group, site, generation)?;
    converge::converge(ctx, &group.key, primary, site).await
}

/// Keeps the site's part of semi-sync replication.
async fn reconcile_semi_sync<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
    generation: &Generation,
) -> Option<Option<String>> {
    if durability::wait_count(&group.spec).is_none() && group.status.semi_sync.is_none() {
        return Some(None);
    }
    let _step = begin_upkeep(ctx, group, site, generation)?;
    match semi_sync::reconcile(ctx, group, primary, site).await {
        Ok(problem) => Some(problem),
        Err(error @ (SemiSyncError::Busy | SemiSyncError::Store(_))) => {
            tracing::debug!(group = %group.key, site = %site.name, %error, "semi-sync is looked at again");
            None
        }
        Err(SemiSyncError::Server(error)) => Some(Some(error.to_string())),
    }
}
