//! What must hold of the caches.

use std::time::Duration;

use bloodraven_failover::claim::{self, Claim};
use bloodraven_ports::CacheTakeover;
use bloodraven_types::cache::CachePhase;
use bloodraven_types::record::Sessions;
use bloodraven_types::{Group, Phase, PlannedFailover, SiteName, StepState};

use super::Invariant;
use crate::cache::{CacheAnswers, SimCaches};
use crate::world::{World, WorldState};

/// A claim that was read so long ago may still move a cache: as old as it may be when the command is sent, and the way there.
const CLAIM_COUNTS_FOR: Duration = Duration::from_millis(200);

impl WorldState {
    /// The record says that the sessions are preserved: the takeover has moved all that clients were told of.
    pub(super) fn judge_sessions(&mut self, last: Option<&PlannedFailover>, next: &PlannedFailover) {
        let preserved = |run: &PlannedFailover| {
            run.dragonfly.as_ref().and_then(|cache| cache.sessions) == Some(Sessions::Preserved)
        };
        if preserved(next) && !last.is_some_and(preserved) && self.caches().moved_all != Some(true) {
            self.violate(
                Invariant::TrueSessions,
                "sessions count as preserved and are not all there",
            );
        }
    }
}

impl World {
    /// The story is over, with everything healed for long enough.
    pub(crate) fn judge_caches(&self, quiet: bool) {
        let group = self.group();
        let mut state = self.state();
        let violations = state.caches().violations();
        for violation in violations {
            state.violate(Invariant::OneTakeover, violation);
        }
        if claim::holder(&group) == Claim::Free && !is_settled(&state, &group) {
            let detail = format!("{:?}, labels {:?}", group.status.dragonfly, state.caches().labels);
            state.violate(Invariant::CachesSettle, detail);
        }
        let sessions = group.run().and_then(|run| run.dragonfly.as_ref()?.sessions);
        if quiet && sessions != Some(Sessions::Preserved) {
            state.violate(
                Invariant::Progress,
                format_args!("nothing went wrong, and the sessions are {sessions:?}"),
            );
        }
    }
}

impl SimCaches {
    /// A takeover arrives: it must be announced by the record or by the status, once, and be given the group's seconds.
    pub(crate) fn judge_takeover(&self, takeover: &CacheTakeover) {
        let group = self.world.group();
        let (announced, whose) = announcement(&group);
        let budget = group
            .spec
            .dragonfly
            .as_ref()
            .map_or(Duration::ZERO, |cache| cache.planned_failover.max_sync_wait.get());
        // A promoter that read the object a moment before an administrator made it anew is not to blame.
        let rivalled = {
            let state = self.world.state();
            let lately = state.now().saturating_sub(CLAIM_COUNTS_FOR);
            state.witness.rival.is_some_and(|at| at >= lately)
        };
        let mut caches = self.state();
        if !announced && !rivalled {
            caches.violate("a takeover that nothing announces");
        }
        let asked = caches.asked.entry(whose).or_default();
        *asked += 1;
        if *asked > 1 {
            caches.violate("a second takeover");
        }
        if takeover.timeout_seconds > budget.as_secs() + 1 {
            let seconds = takeover.timeout_seconds;
            caches.violate(format!("a takeover of {seconds} s, where {budget:?} are allowed"));
        }
    }

    /// A replica is set free: its old master must be gone, or its site must have lost MySQL's role on the record.
    pub(crate) fn judge_lead(&self, replica: &SiteName) {
        let group = self.world.group();
        let mut caches = self.state();
        if claim::holder(&group) != Claim::Free && !announced_before_the_run(&group) {
            caches.violate("a replica is set free while a run or a program owns the group");
        }
        let Some(master) = caches.servers.get(replica).and_then(|server| server.follows.clone()) else {
            return;
        };
        let lives = caches
            .servers
            .get(&master)
            .is_some_and(|server| server.follows.is_none() && server.answers != CacheAnswers::Gone);
        let moved = group
            .status
            .active_site
            .as_ref()
            .is_some_and(|active| *active != master)
            && group
                .status
                .last_failover
                .as_ref()
                .is_some_and(|last| last.target != master);
        let same = caches.servers.get(&master).map(|server| server.history)
            == caches.servers.get(replica).map(|server| server.history);
        if lives && same && !moved {
            caches.violate(format!(
                "\"{replica}\" is set free while its master at \"{master}\" lives"
            ));
        }
    }
}

/// Whether a promotion beside the runs was announced while the claim was free: then a run that has taken it since waits.
fn announced_before_the_run(group: &Group) -> bool {
    let promotion = group
        .status
        .dragonfly
        .as_deref()
        .and_then(|status| status.promotion.as_ref());
    let claimed = group.run().and_then(|run| run.claim_time);
    promotion.is_some_and(|promotion| {
        promotion.state == StepState::Intended && claimed.is_some_and(|claimed| claimed >= promotion.intent_time)
    })
}

/// Whether the object announces a takeover, and by whose intent.
fn announcement(group: &Group) -> (bool, String) {
    let run = group.run().filter(|run| run.phase == Phase::PromotingDragonfly);
    let intended = run.and_then(|run| run.dragonfly.as_ref()?.takeover.as_ref());
    if let (Some(run), Some(takeover)) = (run, intended) {
        return (takeover.state == StepState::Intended, run.run_id.to_string());
    }
    let promotion = group
        .status
        .dragonfly
        .as_deref()
        .and_then(|status| status.promotion.as_ref());
    match promotion {
        Some(promotion) => (
            promotion.state == StepState::Intended,
            promotion.intent_time.to_string(),
        ),
        None => (false, String::new()),
    }
}

/// One leads and the Service leads there, or the status says what is wrong.
fn is_settled(state: &WorldState, group: &Group) -> bool {
    let Some(status) = group.status.dragonfly.as_deref() else {
        return false;
    };
    match (status.phase, &status.active_site) {
        (CachePhase::Ready, Some(site)) => state.caches().is_served_by(group, site),
        // Caches that follow each other do so for ever: one of them is to lead.
        (CachePhase::Degraded, _) => !status.message.is_empty() && !state.caches().no_cache_leads(),
        (_, _) => false,
    }
}
