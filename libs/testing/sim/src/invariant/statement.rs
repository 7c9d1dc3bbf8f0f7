//! Invariants checked when a statement takes effect on a server.

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{deadlines, durability, primary, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{Phase, SiteName};

use super::Invariant;
use crate::call::Call;
use crate::mysqld::MAX_CONNECTIONS;
use crate::process_names::{RESTORE, TOPOLOGY_MANAGER};
use crate::server::{Link, Server};
use crate::statement::Kind;
use crate::world::WorldState;

/// Maximum delay between the check that justifies a statement and its effect: a claim read, another probe of a slow
/// server, the statement timeout, and the time the network can delay an abandoned request.
const MAX_STATEMENT_DELAY: Duration = Duration::from_secs(17);
/// Maximum age of a site's last probe when another site is made writable, provided that no process was frozen: the
/// slowest peer's response plus another claim read.
const MAX_EVIDENCE_AGE: Duration = Duration::from_secs(5);

impl WorldState {
    /// Checks a statement that took effect.
    pub(crate) fn check_statement(&mut self, call: &Call, kind: Kind) {
        if !kind.changes_role() {
            return;
        }
        self.check_session(call, kind);
        self.check_announcement(call, kind);
        if call.by == RESTORE {
            self.check_restore_statement(call, kind);
            return;
        }
        self.check_identity(call, kind);
        if kind == Kind::OpenForWrites {
            self.check_lease_expired(call);
            self.check_protection(call);
            self.check_made_writable(call);
            self.on_emergency_promotion(&call.site);
            self.check_replacement(&call.site);
        }
        if kind == Kind::OpenForWrites || kind == Kind::SetSuperReadOnly {
            self.history.made_writable_manually.remove(&call.site);
        }
        // Convergence also stops and starts replicas, so only these statements identify a run.
        if matches!(
            kind,
            Kind::OpenForWrites | Kind::SetSuperReadOnly | Kind::ResetReplicaAll
        ) {
            let group = self.api.group();
            let of_emergency = group
                .status
                .emergency
                .as_deref()
                .is_some_and(|run| claim::has_claim(group, run));
            // The topology manager repairs sites outside of runs.
            let of_run = !of_emergency && call.by != TOPOLOGY_MANAGER && !self.is_repaired(&call.site);
            let run_id = group.run().filter(|_| of_run).map(|run| run.run_id);
            self.history.acted_for = run_id.or(self.history.acted_for);
        }
    }

    /// Checks that a controller does not make a server writable without the semi-sync protection that the spec
    /// requires.
    fn check_protection(&mut self, call: &Call) {
        let floor = durability::floor(self.api.group());
        let waits_for = self.servers.get(&call.site).and_then(Server::required_acknowledgements);
        if !call.by.is_empty() && floor > 0 && waits_for.is_none() {
            self.record_violation(
                Invariant::Protected,
                format_args!("\"{}\" was made writable without semi-sync protection", call.site),
            );
        }
    }

    /// Checks that a process changes a role only under the server's role lock, on a live session (X-AUTH-01).
    fn check_session(&mut self, call: &Call, kind: Kind) {
        let holder = self.servers.get(&call.site).and_then(|server| server.role_lock_holder);
        if !call.by.is_empty() && holder != Some(call.session) {
            let what = format!("{} on \"{}\" without the role lock", kind.text(), call.site);
            self.record_violation(Invariant::RoleLockHeld, what);
        }
        if self.history.reported_killed.contains(&call.session) {
            let what = format!(
                "{} on \"{}\" took effect after it was reported as killed",
                kind.text(),
                call.site
            );
            self.record_violation(Invariant::KilledStatement, what);
        }
    }

    /// Checks that the source and every required peer responded to the promoter recently.
    fn check_evidence(&mut self, call: &Call) {
        let group = self.api.group();
        let asked =
            group.spec.sites.iter().filter(|site| {
                site.name != call.site && site.role.must_answer() && self.servers.contains_key(&site.name)
            });
        let unprobed = asked.map(|site| site.name.clone()).find(|site| {
            let seen = self.history.observed.get(&(call.by, site.clone())).copied();
            let since = seen.unwrap_or_default();
            seen.is_none_or(|seen| call.sent > seen + MAX_EVIDENCE_AGE) && !self.was_frozen_since(call.by, since)
        });
        if let Some(site) = unprobed {
            self.record_violation(
                Invariant::Evidence,
                format_args!(
                    "\"{}\" was made writable without a recent probe of \"{site}\"",
                    call.site
                ),
            );
        }
    }

    /// Checks that the committed record announces the statement, or did when the sender recently read it. A process
    /// that was frozen since that read is restrained only by the role lock, which in that case no other session has
    /// taken.
    fn check_announcement(&mut self, call: &Call, kind: Kind) {
        if self.is_announced(&call.site, kind) || call.by == RESTORE && restore::is_replacing_data(self.api.group()) {
            return;
        }
        let read = self.history.claim_read.get(call.by).copied();
        let excused =
            read.is_some_and(|read| self.now() <= read + MAX_STATEMENT_DELAY || self.was_frozen_since(call.by, read));
        if excused {
            return;
        }
        let phase = self.api.group().run().map(|run| run.phase);
        self.record_violation(
            Invariant::Announced,
            format_args!(
                "{} on \"{}\" in phase {phase:?}, which does not announce it",
                kind.text(),
                call.site
            ),
        );
    }

    /// Whether the committed object announces this kind of statement on `site`.
    fn is_announced(&self, site: &SiteName, kind: Kind) -> bool {
        let group = self.api.group();
        let unclaimed = claim::holder(group) == Claim::Free;
        let run = group.run();
        let at_source = |phase| run.is_some_and(|run| run.phase == phase && run.source_site.as_ref() == Some(site));
        let at_target = |phase| run.is_some_and(|run| run.phase == phase && run.target_site == *site);
        let is_other_acker = |phase| {
            let is_acker = group
                .site(site)
                .is_some_and(|site| durability::is_acker(&group.spec, site));
            is_acker && run.is_some_and(|run| run.phase == phase) && !at_source(phase) && !at_target(phase)
        };
        let by_emergency = self.is_emergency_in_phase(site, EmergencyPhase::Promoting);
        let draining = self.is_emergency_in_phase(site, EmergencyPhase::DrainingRelay);
        let may_repoint = self.may_be_repointed(site);
        let repaired = self.is_repaired(site);
        let primary = group.status.active_site.as_ref().filter(|primary| *primary != site);
        let is_enlisted = primary.is_some_and(|primary| durability::needs_acker_despite_claim(group, primary));
        match kind {
            Kind::FollowSource => unclaimed && primary::is_head(group, site),
            Kind::StopReplica | Kind::ResetReplicaAll if repaired && primary::is_head(group, site) => true,
            Kind::StopReceiver | Kind::StartReceiver | Kind::ReceiveFrom if is_enlisted => true,
            Kind::SetSuperReadOnly | Kind::FenceUnacknowledged => {
                at_source(Phase::Fencing) || at_target(Phase::RollingBack) || repaired
            }
            Kind::OpenForWrites => {
                at_target(Phase::Promoting) || at_source(Phase::RollingBack) || by_emergency || repaired
            }
            Kind::ResetReplicaAll => at_target(Phase::Promoting) || by_emergency,
            Kind::StopReplica | Kind::ReceiveFrom | Kind::KillWaitingAppliers => {
                at_target(Phase::Promoting) || unclaimed || by_emergency || draining || may_repoint
            }
            Kind::StopReceiver | Kind::StartReceiver if is_other_acker(Phase::Promoting) => true,
            Kind::StartReceiver if is_other_acker(Phase::RollingBack) => true,
            Kind::ApplyRelayLog => unclaimed || draining || may_repoint,
            Kind::StopReceiver => unclaimed || by_emergency || draining || may_repoint || self.may_stop_acknowledgers(),
            Kind::ChangeSource | Kind::StartReplica | Kind::StartReceiver => {
                at_target(Phase::RollingBack) || unclaimed || draining || may_repoint
            }
            Kind::PrepareForClone | Kind::CloneFrom => group
                .status
                .reclone
                .as_deref()
                .is_some_and(|reclone| reclone.site == *site && !reclone.phase.is_terminal()),
            Kind::EnableOfflineMode => false,
            Kind::Open
            | Kind::Observe
            | Kind::Executed
            | Kind::AcquireRoleLock
            | Kind::ReleaseRoleLock
            | Kind::ApplicationSessions
            | Kind::Kill
            | Kind::FenceBlockers
            | Kind::Examine
            | Kind::SetSemiSyncSource
            | Kind::SemiSync
            | Kind::ProtectCommits
            | Kind::SetSemiSyncReplica
            | Kind::ReplicationLogin
            | Kind::WaitForExecuted
            | Kind::HasPartialTransaction
            | Kind::ScheduledEvents
            | Kind::EnableEvent
            | Kind::DisableOfflineMode => true,
        }
    }

    /// Whether the topology manager holds the claim to repair `site`.
    fn is_repaired(&self, site: &SiteName) -> bool {
        let group = self.api.group();
        // A repair takes its claim outside the status when the status cannot be written or holds a waiting run.
        let mut claims = group.status.claim.clone().into_iter().chain(ClaimStatus::beside(group));
        let is_repair =
            |claim: ClaimStatus| claim.kind == Some(ClaimKind::Recovery) && claim.site.as_ref() == Some(site);
        claims.any(is_repair)
    }

    /// Whether `site` may be repointed to the newly writable primary to acknowledge its commits, so that clients do not
    /// wait.
    fn may_be_repointed(&self, site: &SiteName) -> bool {
        let group = self.api.group();
        let planned = group
            .run()
            .filter(|run| run.phase == Phase::Promoting)
            .map(|run| &run.target_site);
        let emergency = group.status.emergency.as_deref();
        let emergency = emergency.filter(|run| run.phase == EmergencyPhase::Promoting);
        let promoted = planned.or(emergency.and_then(|run| run.target_site.as_ref()));
        let opened = promoted.and_then(|promoted| self.servers.get(promoted));
        group.spec.wait_count().is_some()
            && opened.is_some_and(|opened| opened.accepts_writes() && opened.site != *site)
    }

    /// Whether an emergency failover may stop receivers: to keep the old primary from acknowledging further commits, or
    /// because they have lost contact with it.
    fn may_stop_acknowledgers(&self) -> bool {
        let run = self.api.group().status.emergency.as_deref();
        run.is_some_and(|run| matches!(run.phase, EmergencyPhase::Revoking | EmergencyPhase::WaitingForLease))
    }

    /// Checks that a run fences and makes writable only the servers that it recorded. If a server is replaced while a
    /// statement is in flight, the session breaks instead.
    fn check_identity(&mut self, call: &Call, kind: Kind) {
        let Some(run) = self.api.group().run() else { return };
        let fenced = run.fence.as_ref().map(|fence| fence.source_server_uuid);
        let promoted = run.promotion.as_ref().map(|promotion| promotion.target_server_uuid);
        let at_source = run.source_site.as_ref() == Some(&call.site);
        let expected = match (kind, run.phase) {
            (Kind::SetSuperReadOnly, Phase::Fencing) | (Kind::OpenForWrites, Phase::RollingBack) if at_source => fenced,
            (Kind::OpenForWrites, Phase::Promoting) => promoted,
            _ => return,
        };
        let found = self.servers.get(&call.site).map(|server| server.uuid);
        if expected.is_some() && expected != found {
            self.record_violation(
                Invariant::SameServer,
                format_args!(
                    "{} on \"{}\" reached server {found:?}, the record names {expected:?}",
                    kind.text(),
                    call.site
                ),
            );
        }
    }

    /// Checks that a target is made writable before its deadline, with exactly the fenced GTID set and every
    /// acknowledged write.
    fn check_made_writable(&mut self, call: &Call) {
        let Some(run) = self.api.group().run().cloned() else {
            return;
        };
        if run.phase != Phase::Promoting || run.target_site != call.site {
            return;
        }
        let (Some(promotion), Some(fence)) = (&run.promotion, &run.fence) else {
            return;
        };
        self.check_evidence(call);
        let Some(server) = self.servers.get(&call.site) else {
            return;
        };
        let late = self
            .wall_clock_of(call.by)
            .since(promotion.intent_time.after(deadlines::PROMOTION_TIMEOUT));
        let excused = self.was_frozen_since(call.by, self.now().saturating_sub(late + MAX_STATEMENT_DELAY));
        let disturbed = self.was_disturbed_since(&call.site, call.sent.saturating_sub(MAX_EVIDENCE_AGE));
        let fenced = fence.gtid_set.as_deref().unwrap_or_default().parse::<GtidSet>();
        let fenced = fenced.unwrap_or_default();
        let missing = fenced.subtract(server.executed());
        let beyond = server.executed().subtract(&fenced);
        let foreign = if self.history.made_writable_for.replace(run.run_id) == Some(run.run_id) {
            beyond.without(promotion.target_server_uuid.as_uuid())
        } else {
            beyond
        };
        let lost = self
            .history
            .acknowledged
            .iter()
            .find(|one| !one.is_exempt && !server.has_executed(one.transaction))
            .map(|one| one.transaction);
        if late > MAX_STATEMENT_DELAY && !excused {
            self.record_violation(
                Invariant::Deadline,
                format_args!("\"{}\" was made writable {late:?} after its deadline", call.site),
            );
        }
        if !(disturbed || missing.is_empty() && foreign.is_empty()) {
            self.record_violation(
                Invariant::ExactGtidSet,
                format_args!(
                    "\"{}\" lacks {missing} and has {foreign} beyond the fenced set",
                    call.site
                ),
            );
        }
        if let Some(lost) = lost {
            self.record_violation(
                Invariant::NoDataLoss,
                format_args!("\"{}\" was made writable without acknowledged {lost:?}", call.site),
            );
        }
    }

    /// Checks that at most one server accepts writes, so the target is never writable before the source is fenced. A
    /// site that an administrator made writable counts once the promoting process must have observed it.
    pub(crate) fn check_one_writer(&mut self, opened: Option<&Call>) {
        let is_seen = |site: &SiteName| {
            let since = self.history.made_writable_manually.get(site).copied();
            match (since, opened) {
                (None, _) => true,
                (Some(_), None) => false,
                (Some(since), Some(opened)) => {
                    let by = opened.by;
                    if self.api.group().site(site).is_none() {
                        return false;
                    }
                    let since = since.max(self.history.back_at.get(site).copied().unwrap_or_default());
                    let answers = self.servers.get(site).is_some_and(|server| {
                        server.reachability() == Link::Up && server.mysqld.max_connections == MAX_CONNECTIONS
                    }) && self.can_reach_site(by, site)
                        && self.can_receive_from_site(by, site);
                    answers
                        && opened.site != *site
                        && opened.sent > since + MAX_EVIDENCE_AGE
                        && !self.was_frozen_since(by, since)
                }
            }
        };
        let leased = self.api.group().spec.write_lease.enabled;
        let writers: Vec<&str> = self
            .servers
            .values()
            .filter(|server| {
                server.is_client_writable(leased) && !self.is_excused(&server.site) && is_seen(&server.site)
            })
            .filter(|server| !self.is_silenced(&server.site) || server.required_acknowledgements().is_none())
            .map(|server| server.site.as_str())
            .collect();
        if writers.len() > self.expected_writers {
            let writers = writers.join(", ");
            self.record_violation(
                Invariant::OneWriter,
                format_args!("more than one site accepts writes: {writers}"),
            );
        }
    }
}
