//! Stale planners: former leaders that still run the topology manager's passes over the sites, with an old version of the group.
//! They freeze in the middle of a pass, most often after they have taken a role lock.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use bloodraven_controllers::replica;
use bloodraven_group::primary;
use bloodraven_reconcile::repair::reclone;
use bloodraven_types::{Group, SiteSpec, SiteState};

use super::context::ProcessContext;
use crate::history::StalePass;
use crate::step_context::SimContext;
use crate::world::WorldState;

const PASS_INTERVAL: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_millis(700);
const MAX_VIEW_AGE: Duration = Duration::from_secs(12);
const MAX_FREEZE: Duration = Duration::from_secs(12);
/// About as many awaits as a verification has.
const MAX_AWAITS_BEFORE_FREEZE: u64 = 45;

/// Runs passes until the faults are cleared.
pub(super) async fn run(mut role: ProcessContext) {
    let (world, ctx) = (role.world.clone(), role.world.step_context());
    let (mut view, mut refresh_at) = (world.group(), Duration::ZERO);
    while world.state().has_stale_planners {
        world.time.sleep(role.random.duration(&PASS_INTERVAL)).await;
        if world.time.now() >= refresh_at {
            view = world.group();
            if role.random.chance(60) {
                refresh_at = world.time.now() + role.random.duration(&(Duration::ZERO..=MAX_VIEW_AGE));
                if role.random.chance(400) {
                    mark_replicas_unreachable(&mut view);
                }
            }
        }
        let Some(source) = primary::observed_site(&view) else {
            continue;
        };
        let index = usize::try_from(role.random.below(view.spec.sites.len() as u64 + 1)).unwrap_or_default();
        let site = view.spec.sites.get(index).unwrap_or(source);
        world.state().begin_stale_pass(role.name, &view, site == source);
        with_freeze(&mut role, Box::pin(run_pass(&ctx, &view, source, site))).await;
    }
}

/// Shows the group as a leader on the primary's side of a partition has observed it.
fn mark_replicas_unreachable(view: &mut Group) {
    for site in view
        .status
        .sites
        .iter_mut()
        .filter(|site| site.state == SiteState::ReadOnly)
    {
        site.state = SiteState::Unreachable;
    }
}

async fn run_pass(ctx: &SimContext, view: &Group, source: &SiteSpec, site: &SiteSpec) {
    if site != source && reclone::replication_obstacle(view, &site.name).is_none() {
        replica::converge(ctx, view, source, site).await;
    }
    // A pass that fails is repeated by the next one.
    let _ = replica::reconcile_semi_sync(ctx, view, source, site).await;
}

/// Runs the pass, and may freeze the process at one of its awaits.
async fn with_freeze(role: &mut ProcessContext, pass: impl Future<Output = ()>) {
    let longest = MAX_FREEZE / if role.random.chance(500) { 1 } else { 8 };
    let length = role.random.duration(&(Duration::ZERO..=longest));
    let mut awaits = Some(role.random.below(MAX_AWAITS_BEFORE_FREEZE));
    let is_anywhere = role.random.chance(100);
    let mut pass = pin!(pass);
    poll_fn(|context| {
        let polled = pass.as_mut().poll(context);
        let mut state = role.world.state();
        if is_anywhere || (state.history.stale_passes.get(role.name)).is_some_and(|pass| pass.has_locked) {
            if awaits == Some(0) {
                state.freeze_process(role.name, length);
            }
            awaits = awaits.and_then(|left| left.checked_sub(1));
        }
        polled
    })
    .await;
}

impl WorldState {
    fn begin_stale_pass(&mut self, planner: &'static str, view: &Group, is_on_primary: bool) {
        let pass = StalePass {
            view: self.mutant.map(|_| Box::new(view.clone())),
            is_on_primary,
            has_locked: false,
        };
        self.history.stale_passes.insert(planner, pass);
    }
}
