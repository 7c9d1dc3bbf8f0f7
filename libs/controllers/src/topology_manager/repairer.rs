//! What is set right beside failovers: one task a group, so that no step of it is in the way of a look.

use std::sync::Arc;
use std::time::Duration;

use super::repair::{self, Blocked};
use bloodraven_failover::detection::PrimarySight;
use bloodraven_failover::repair::{Resolution, Seen, Wanted, wanted};
use bloodraven_failover::without_writer::WithoutWriter;
use bloodraven_ports::{Clock, Database, GroupStore, Sidecars};
use bloodraven_types::{EventReason, Group, SiteName, WriteLease};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::report::{Report, Reporter};
use super::steps::Generation;
use crate::common::step_context::StepContext;

/// What could not be done is tried again this often.
const AGAIN: Duration = Duration::from_secs(1);

/// Repairs one group.
pub(crate) struct Repairer<D: Database, S: GroupStore, C: Clock, K> {
    pub(crate) ctx: StepContext<D, S, C>,
    pub(crate) sidecars: K,
    pub(crate) report: Reporter,
    pub(crate) generation: Generation,
    /// The owner of the claim: this life of this process, so that two replicas are two.
    pub(crate) owner: String,
}

/// What is remembered between two passes.
#[derive(Default)]
struct Memory {
    /// The sight as it was, and since when on the monotonic clock.
    sight: Option<(PrimarySight, Duration)>,
    /// For how long no site has taken writes.
    without: WithoutWriter,
    told: Option<(EventReason, String)>,
    blocked: Option<String>,
}

impl<D: Database, S: GroupStore, C: Clock, K: Sidecars> Repairer<D, S, C, K> {
    /// Acts on what the sites say of the primary until cancelled.
    pub(crate) async fn run(
        self,
        group: watch::Receiver<Arc<Group>>,
        mut primary_sight: watch::Receiver<PrimarySight>,
        cancel: CancellationToken,
    ) {
        let mut memory = Memory::default();
        loop {
            let news = async {
                tokio::select! {
                    biased;
                    changed = primary_sight.changed() => changed.is_ok(),
                    () = self.ctx.clock.sleep(AGAIN) => true,
                }
            };
            match cancel.run_until_cancelled(news).await {
                Some(true) if group.has_changed().is_ok() => {}
                Some(_) | None => break,
            }
            let sight = primary_sight.borrow_and_update().clone();
            let known = group.borrow().clone();
            self.pass(&known, sight, &mut memory).await;
        }
    }

    async fn pass(&self, group: &Group, sight: PrimarySight, memory: &mut Memory) {
        let now = self.ctx.clock.monotonic();
        let since = match &memory.sight {
            Some((before, since)) if *before == sight => *since,
            Some(_) | None => now,
        };
        memory.sight = Some((sight.clone(), since));
        let without = memory.without.look(group, &sight, now);
        let lease = match sight {
            PrimarySight::NoPrimary => self.lease(group).await,
            PrimarySight::Present(_)
            | PrimarySight::Undecided
            | PrimarySight::Alive { .. }
            | PrimarySight::Lost(_)
            | PrimarySight::TotalLoss
            | PrimarySight::SplitBrain(_)
            | PrimarySight::ForeignWritable(_) => None,
        };
        let seen = Seen {
            sight: &sight,
            lasting: if sight == PrimarySight::NoPrimary {
                without
            } else {
                now.saturating_sub(since)
            },
            lease: lease.as_ref(),
            owner: &self.owner,
        };
        let wanted = wanted(group, &seen, self.ctx.clock.now());
        self.tell(group, &sight, &wanted, memory).await;
        let opens = matches!(wanted, Wanted::Reassert(_));
        let planned = wanted.deferred_by();
        let blocked = self.act(group, wanted).await;
        if let Some(blocked) = blocked
            .as_ref()
            .filter(|blocked| memory.blocked.as_ref() != Some(blocked))
        {
            match planned {
                Some(run) => super::loss_detector::deferred(&group.key, run),
                None => tracing::warn!(group = %group.key, detail = blocked, "a repair of the topology waits"),
            }
            if opens {
                let message = format!("no site takes writes, and none is opened: {blocked}");
                self.ctx
                    .store
                    .emit(group, EventReason::NoPrimaryDetected, &message)
                    .await;
            }
        }
        memory.blocked = blocked;
    }

    /// Carries out what is wanted; says what is in the way.
    async fn act(&self, group: &Group, wanted: Wanted) -> Option<String> {
        match wanted {
            Wanted::Nothing | Wanted::UndecidedSplit(_) | Wanted::NoPrimaryNamed | Wanted::ReassertLater { .. } => None,
            Wanted::Deferred { claim } => Some(format!("another program or run holds the sites: {claim}")),
            Wanted::FenceForeign(sites) => {
                let mut blocked = None;
                for site in &sites {
                    blocked = blocked.or(self.fence_foreign(group, site).await);
                }
                blocked
            }
            Wanted::ResolveSplit(resolution) => self.resolve(group, &resolution).await,
            Wanted::Reassert(named) => {
                let _step = self.generation.begin(&named.site)?;
                let done = repair::reassert(&self.ctx, &self.sidecars, &group.key, &self.owner).await;
                if let Ok(named) = &done {
                    (self.report)(&group.key, Report::Reasserted(&named.site));
                }
                in_the_way(done)
            }
        }
    }

    async fn fence_foreign(&self, group: &Group, site: &SiteName) -> Option<String> {
        let _step = self.generation.begin(site)?;
        let done = repair::fence_foreign(&self.ctx, &group.key, site).await;
        if done.is_ok() {
            (self.report)(&group.key, Report::Fenced(site, "never-promoted"));
        }
        in_the_way(done)
    }

    async fn resolve(&self, group: &Group, resolution: &Resolution) -> Option<String> {
        let mut blocked = None;
        for site in &resolution.fence {
            let Some(_step) = self.generation.begin(site) else {
                continue;
            };
            let done = repair::fence_second_writer(&self.ctx, &group.key, &self.owner, (resolution, site)).await;
            if done.is_ok() {
                (self.report)(&group.key, Report::Fenced(site, "split-brain"));
                (self.report)(&group.key, Report::SplitBrainResolved(&resolution.keep));
            }
            blocked = blocked.or(in_the_way(done));
        }
        blocked
    }

    /// Tells what begins, once.
    async fn tell(&self, group: &Group, sight: &PrimarySight, wanted: &Wanted, memory: &mut Memory) {
        let told = match sight {
            PrimarySight::TotalLoss => Some((EventReason::TotalLossDetected, "no site answers".to_owned())),
            PrimarySight::Present(_)
            | PrimarySight::Undecided
            | PrimarySight::Alive { .. }
            | PrimarySight::Lost(_)
            | PrimarySight::NoPrimary
            | PrimarySight::SplitBrain(_)
            | PrimarySight::ForeignWritable(_) => wanted.told(),
        };
        if told == memory.told {
            return;
        }
        if let Some((reason, message)) = &told {
            self.ctx.store.emit(group, *reason, message).await;
        }
        // What passes for a moment and comes back is not told twice.
        if told.is_some() || matches!(sight, PrimarySight::Present(_)) {
            memory.told = told;
        }
    }

    async fn lease(&self, group: &Group) -> Option<WriteLease> {
        if !group.spec.write_lease.enabled {
            return None;
        }
        self.ctx.store.read_lease(&group.key).await.ok().flatten()
    }
}

fn in_the_way<T>(done: Result<T, Blocked>) -> Option<String> {
    done.err().map(|blocked| blocked.to_string())
}
