//! Invariants for the caches.

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_ports::CacheTakeover;
use bloodraven_types::cache::CachePhase;
use bloodraven_types::record::Sessions;
use bloodraven_types::{Group, Phase, PlannedFailover, SiteName, StepState};

use super::Invariant;
use crate::cache::{CacheReachability, SimCaches};
use crate::world::{World, WorldState};

/// How long a claim read still authorizes a cache takeover: its maximum age when the command is sent, plus the network
/// delay.
const MAX_CLAIM_AGE: Duration = Duration::from_millis(200);

impl WorldState {
    /// Checks that a record reports sessions as preserved only if the takeover moved every acknowledged write.
    pub(super) fn check_sessions(&mut self, last: Option<&PlannedFailover>, next: &PlannedFailover) {
        let preserved = |run: &PlannedFailover| {
            run.dragonfly.as_ref().and_then(|cache| cache.sessions) == Some(Sessions::Preserved)
        };
        if preserved(next) && !last.is_some_and(preserved) && self.caches().moved_all != Some(true) {
            self.record_violation(
                Invariant::SessionsPreserved,
                "sessions are reported as preserved, but some were lost",
            );
        }
    }
}

impl World {
    /// Checks the caches at the end of a simulation, after they have had time to recover from all faults.
    pub(crate) fn check_caches(&self, quiet: bool) {
        let group = self.group();
        let mut state = self.state();
        let violations = state.caches().violations();
        for violation in violations {
            state.record_violation(Invariant::OneTakeover, violation);
        }
        if claim::holder(&group) == Claim::Free && !is_settled(&state, &group) {
            let detail = format!("{:?}, labels {:?}", group.status.dragonfly, state.caches().labels);
            state.record_violation(Invariant::CachesSettle, detail);
        }
        let sessions = group.run().and_then(|run| run.dragonfly.as_ref()?.sessions);
        if quiet && sessions != Some(Sessions::Preserved) {
            state.record_violation(
                Invariant::Progress,
                format_args!("no faults were injected, but the sessions are {sessions:?}"),
            );
        }
    }
}

impl SimCaches {
    /// Checks an incoming takeover: the record or status must announce it, it must be the first for that intent, and
    /// its timeout must fit the group's budget.
    pub(crate) fn check_takeover(&self, takeover: &CacheTakeover) {
        let group = self.world.group();
        let (announced, whose) = announcement(&group);
        let budget = group
            .spec
            .dragonfly
            .as_ref()
            .map_or(Duration::ZERO, |cache| cache.planned_failover.max_sync_wait.get());
        // Excuse a promoter that read the object just before an administrator recreated it.
        let has_rival = {
            let state = self.world.state();
            let recent_since = state.now().saturating_sub(MAX_CLAIM_AGE);
            state.history.rival.is_some_and(|at| at >= recent_since)
        };
        let mut caches = self.state();
        if !announced && !has_rival {
            caches.record_violation("a takeover was not announced in the record or status");
        }
        let asked = caches.takeover_requests.entry(whose).or_default();
        *asked += 1;
        if *asked > 1 {
            caches.record_violation("a takeover was requested twice");
        }
        if takeover.timeout_seconds > budget.as_secs() + 1 {
            let seconds = takeover.timeout_seconds;
            caches.record_violation(format!("takeover timeout is {seconds} s (limit {budget:?})"));
        }
    }

    /// Checks the promotion of a cache replica: its old master must be gone, or the record must show that the master's
    /// site is no longer the MySQL primary.
    pub(crate) fn check_cache_promotion(&self, replica: &SiteName) {
        let group = self.world.group();
        let mut caches = self.state();
        if claim::holder(&group) != Claim::Free && !was_announced_before_run(&group) {
            caches.record_violation("a cache replica was promoted while a run or controller holds the claim");
        }
        let Some(master) = caches.servers.get(replica).and_then(|server| server.replica_of.clone()) else {
            return;
        };
        let is_master_running = caches
            .servers
            .get(&master)
            .is_some_and(|server| server.replica_of.is_none() && server.reachability != CacheReachability::Gone);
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
        let same = caches.servers.get(&master).map(|server| server.replication_id)
            == caches.servers.get(replica).map(|server| server.replication_id);
        if is_master_running && same && !moved {
            caches.record_violation(format!(
                "\"{replica}\" was promoted while its master at \"{master}\" is still running"
            ));
        }
    }
}

/// Whether a cache promotion outside a run was announced while the claim was free. A run that took the claim later
/// waits for that promotion.
fn was_announced_before_run(group: &Group) -> bool {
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

/// Returns whether the object announces a takeover, and a key that identifies the intent.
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

/// Whether the Service routes to a single master, or the status explains the problem.
fn is_settled(state: &WorldState, group: &Group) -> bool {
    let Some(status) = group.status.dragonfly.as_deref() else {
        return false;
    };
    match (status.phase, &status.active_site) {
        (CachePhase::Ready, Some(site)) => state.caches().is_served_by(group, site),
        // A replication cycle never resolves without help, so one cache must have been made master.
        (CachePhase::Degraded, _) => !status.message.is_empty() && !state.caches().has_no_master(),
        (_, _) => false,
    }
}
