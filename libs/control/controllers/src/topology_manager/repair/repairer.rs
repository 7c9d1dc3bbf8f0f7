//! Runs repairs outside failovers. Each group has its own repair task, so that no repair delays a probe.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_health::detection::PrimaryState;
use bloodraven_health::without_writer::WriteOutage;
use bloodraven_ports::{Clock, GroupStore, LeaseStore, Ports, Sidecars, StoreError};
use bloodraven_reconcile::repair::{ObservedState, RepairDecision, Resolution, choose_repair};
use bloodraven_types::{EventReason, Group, SiteName, WriteLease};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::common::step_context::StepContext;
use crate::topology_manager::observe::loss_detector::log_deferred;
use crate::topology_manager::repair::{self, Blocked};
use crate::topology_manager::report::{Report, Reporter};
use crate::topology_manager::steps::Generation;

/// How often a blocked repair is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Repairs one group.
pub(crate) struct Repairer<P: Ports, K> {
    pub(crate) ctx: StepContext<P>,
    pub(crate) sidecars: K,
    pub(crate) report: Reporter,
    pub(crate) generation: Generation,
    /// The claim owner. Unique to this process, so that two controller pods never share a claim.
    pub(crate) owner: String,
}

/// State kept between passes.
#[derive(Default)]
struct PassState {
    /// The primary's last observed state, and when it was first seen on the monotonic clock.
    sight: Option<(PrimaryState, Duration)>,
    /// How long no site has accepted writes.
    without: WriteOutage,
    told: Option<(EventReason, String)>,
    blocked: Option<String>,
}

impl<P: Ports, K: Sidecars> Repairer<P, K> {
    /// Acts on the primary's observed state until cancelled.
    pub(crate) async fn run(
        self,
        group: watch::Receiver<Arc<Group>>,
        mut primary_sight: watch::Receiver<PrimaryState>,
        cancel: CancellationToken,
    ) {
        let mut memory = PassState::default();
        loop {
            let news = async {
                tokio::select! {
                    biased;
                    changed = primary_sight.changed() => changed.is_ok(),
                    () = self.ctx.clock.sleep(RETRY_INTERVAL) => true,
                }
            };
            match cancel.run_until_cancelled(news).await {
                Some(true) if group.has_changed().is_ok() => {}
                Some(_) | None => break,
            }
            let sight = primary_sight.borrow_and_update().clone();
            let known = group.borrow().clone();
            self.run_pass(&known, sight, &mut memory).await;
        }
    }

    async fn run_pass(&self, group: &Group, sight: PrimaryState, memory: &mut PassState) {
        let now = self.ctx.clock.monotonic();
        let since = match &memory.sight {
            Some((before, since)) if *before == sight => *since,
            Some(_) | None => now,
        };
        memory.sight = Some((sight.clone(), since));
        let without = memory.without.record_primary_state(group, &sight, now);
        let lease = match sight {
            PrimaryState::NoPrimary => self.read_lease(group).await,
            PrimaryState::Present(_)
            | PrimaryState::Undecided
            | PrimaryState::Alive { .. }
            | PrimaryState::Lost(_)
            | PrimaryState::TotalLoss
            | PrimaryState::SplitBrain(_)
            | PrimaryState::ForeignWritable(_) => None,
        };
        let seen = ObservedState {
            primary_state: &sight,
            duration: if sight == PrimaryState::NoPrimary {
                without
            } else {
                now.saturating_sub(since)
            },
            lease: lease.as_ref(),
            owner: &self.owner,
        };
        let wanted = choose_repair(group, &seen, self.ctx.clock.now());
        self.emit_event(group, &sight, &wanted, memory).await;
        let opens = matches!(wanted, RepairDecision::Reassert(_));
        let planned = wanted.deferred_by();
        // Boxed, because the future is large and most groups never need it.
        let blocked = Box::pin(self.perform_repair(group, wanted)).await;
        if let Some(blocked) = blocked
            .as_ref()
            .filter(|blocked| memory.blocked.as_ref() != Some(blocked))
        {
            match planned {
                Some(run) => log_deferred(&group.key, run),
                None => tracing::warn!(group = %group.key, detail = blocked, "topology repair is blocked"),
            }
            if opens {
                let message = format!("no site is writable, and none can be made writable: {blocked}");
                self.ctx
                    .store
                    .emit_event(group, EventReason::NoPrimaryDetected, &message)
                    .await;
            }
        }
        memory.blocked = blocked;
    }

    /// Performs the repair. Returns the reason if it is blocked.
    async fn perform_repair(&self, group: &Group, wanted: RepairDecision) -> Option<String> {
        match wanted {
            RepairDecision::Nothing
            | RepairDecision::UndecidedSplit(_)
            | RepairDecision::PrimaryUnknown
            | RepairDecision::ReassertLater { .. } => None,
            RepairDecision::Deferred { claim } => Some(format!("another controller or run holds the claim: {claim}")),
            RepairDecision::FenceForeign(sites) => {
                let mut blocked = None;
                for site in &sites {
                    blocked = blocked.or(self.fence_foreign(group, site).await);
                }
                blocked
            }
            RepairDecision::ResolveSplit(resolution) => self.resolve_split_brain(group, &resolution).await,
            RepairDecision::Reassert(named) => {
                let _step = self.generation.begin(&named.site)?;
                let done = repair::reassert(&self.ctx, &self.sidecars, &group.key, &self.owner).await;
                if let Ok(named) = &done {
                    (self.report)(&group.key, Report::Reasserted(&named.site));
                }
                blocked_reason(done)
            }
        }
    }

    async fn fence_foreign(&self, group: &Group, site: &SiteName) -> Option<String> {
        let _step = self.generation.begin(site)?;
        let done = repair::fence_foreign(&self.ctx, &group.key, site).await;
        if done.is_ok() {
            (self.report)(&group.key, Report::Fenced(site, "never-promoted"));
        }
        blocked_reason(done)
    }

    async fn resolve_split_brain(&self, group: &Group, resolution: &Resolution) -> Option<String> {
        let mut blocked = None;
        for site in &resolution.fence {
            let Some(_step) = self.generation.begin(site) else {
                continue;
            };
            let done = repair::fence_second_writer(&self.ctx, &group.key, &self.owner, resolution, site).await;
            if done.is_ok() {
                (self.report)(&group.key, Report::Fenced(site, "split-brain"));
                (self.report)(&group.key, Report::SplitBrainResolved(&resolution.keep));
            }
            blocked = blocked.or(blocked_reason(done));
        }
        blocked
    }

    /// Emits one Event when a condition begins.
    async fn emit_event(&self, group: &Group, sight: &PrimaryState, wanted: &RepairDecision, memory: &mut PassState) {
        let told = match sight {
            PrimaryState::TotalLoss if group.status.sites.iter().all(|site| site.last_seen.is_none()) => Some((
                EventReason::TotalLossDetected,
                "no site has responded yet, which is expected while a new group starts".to_owned(),
            )),
            PrimaryState::TotalLoss => Some((EventReason::TotalLossDetected, "no site responds".to_owned())),
            PrimaryState::Present(_)
            | PrimaryState::Undecided
            | PrimaryState::Alive { .. }
            | PrimaryState::Lost(_)
            | PrimaryState::NoPrimary
            | PrimaryState::SplitBrain(_)
            | PrimaryState::ForeignWritable(_) => wanted.to_event(),
        };
        if told == memory.told {
            return;
        }
        if let Some((reason, message)) = &told {
            self.ctx.store.emit_event(group, *reason, message).await;
        }
        // A condition that clears briefly and returns is not reported twice.
        if told.is_some() || matches!(sight, PrimaryState::Present(_)) {
            memory.told = told;
        }
    }

    async fn read_lease(&self, group: &Group) -> Option<WriteLease> {
        if !group.spec.write_lease.enabled {
            return None;
        }
        self.ctx.store.read_lease(&group.key).await.ok().flatten()
    }
}

/// A write conflict is no obstacle: the next pass reads the group again.
fn blocked_reason<T>(done: Result<T, Blocked>) -> Option<String> {
    done.err()
        .filter(|blocked| !matches!(blocked, Blocked::Store(StoreError::Conflict { .. })))
        .map(|blocked| blocked.to_string())
}
