//! Mutants between a process and a server: skipped statements and falsified responses.
#![expect(clippy::wildcard_enum_match_arm, reason = "a mutant changes only one case")]

use bloodraven_group::standby;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Channel, DatabaseError, RoleLockAcquired, ServerObservation};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::observation::GtidMode;
use bloodraven_types::{LeaseState, Phase, PlannedFailover, SiteName};

use crate::database::STATEMENT_TIMEOUT;
use crate::mutant::Mutant;
use crate::process_names::{FENCER, LAG_WATCHER, PROBER, PROMOTER, RESTORE, TOPOLOGY_MANAGER};
use crate::scenario::ScenarioKind;
use crate::statement::{Kind, Response, Statement, refused};
use crate::world::WorldState;

/// A site's part in the latest run.
enum RunRole {
    Source,
    Target,
    Peer,
}

fn run_role(run: &PlannedFailover, site: &SiteName) -> RunRole {
    if run.source_site.as_ref() == Some(site) {
        RunRole::Source
    } else if run.target_site == *site {
        RunRole::Target
    } else {
        RunRole::Peer
    }
}

impl WorldState {
    /// The response that the mutant fabricates instead of sending the statement, if any.
    pub(crate) fn fabricate_response(&self, who: &str, site: &SiteName, statement: &Statement) -> Option<Response> {
        let mutant = self.mutant?;
        if self.skips_count_change(who, site, statement) {
            return Some(Response::Done);
        }
        if mutant == Mutant::OpenedUnprotected && matches!(statement, Statement::ProtectCommits(_)) {
            return Some(Response::Done);
        }
        if mutant == Mutant::RestoreWithoutLock && who == RESTORE && matches!(statement, Statement::AcquireRoleLock) {
            return Some(Response::Taken(RoleLockAcquired { killed_holder: None }));
        }
        let run = self.api.group().run()?;
        let kind = statement.kind();
        let fabricates = match mutant {
            Mutant::FenceNotSent => who == FENCER && kind == Kind::SetSuperReadOnly,
            Mutant::LockIgnored if kind == Kind::AcquireRoleLock => {
                return Some(Response::Taken(RoleLockAcquired { killed_holder: None }));
            }
            Mutant::RestoreNotDone => {
                let statements = matches!(kind, Kind::SetSuperReadOnly | Kind::ChangeSource | Kind::StartReplica);
                who == PROMOTER && run.phase == Phase::RollingBack && statements
            }
            _ => false,
        };
        fabricates.then_some(Response::Done)
    }

    /// Applies the mutant's bug to a response.
    pub(crate) fn corrupt_response(
        &mut self,
        who: &'static str,
        site: &SiteName,
        kind: Kind,
        result: Result<Response, DatabaseError>,
    ) -> Result<Response, DatabaseError> {
        let Some(mutant) = self.mutant else { return result };
        if let (Mutant::PreparedOverlooked, Ok(Response::Examination(examined))) = (mutant, &result) {
            let mut examined = examined.clone();
            examined.prepared = Some(Vec::new());
            return Ok(Response::Examination(examined));
        }
        if let (Mutant::GtidModeNotLookedAt, Ok(Response::Observation(seen))) = (mutant, &result) {
            let gtid_mode = GtidMode::On;
            return Ok(Response::Observation(Box::new(ServerObservation {
                gtid_mode,
                ..(**seen).clone()
            })));
        }
        if mutant.scenario_kind() != ScenarioKind::Planned {
            return result.map(|answer| self.corrupt_emergency_response(mutant, who, site, answer));
        }
        let Some(run) = self.api.group().run().cloned() else {
            return result;
        };
        match result {
            Ok(Response::Observation(mut observation)) => {
                self.corrupt_observation(mutant, &run, who, site, &mut observation);
                Ok(Response::Observation(observation))
            }
            Ok(Response::Executed(uuid, set)) => {
                let set = self.corrupt_gtid_set(mutant, &run, who, site, set);
                Ok(Response::Executed(uuid, set))
            }
            Err(error) => self.corrupt_error(mutant, &run, who, site, kind, error),
            other => other,
        }
    }

    /// Whether an emergency failover is about to revoke the lease.
    fn is_to_be_revoked(&self) -> bool {
        let run = self.api.group().status.emergency.as_deref();
        let held = self
            .api
            .lease
            .as_ref()
            .is_some_and(|lease| lease.state == LeaseState::Held);
        held && run.is_some_and(|run| run.phase == EmergencyPhase::Revoking)
    }

    fn corrupt_emergency_response(&self, mutant: Mutant, who: &str, site: &SiteName, mut answer: Response) -> Response {
        self.corrupt_evidence(mutant, who, site, &mut answer);
        let Response::Observation(mut seen) = answer else {
            return answer;
        };
        let former = self.api.lease.as_ref().map(|lease| &lease.holder.site);
        match mutant {
            Mutant::SourceTakenForFenced if who == PROBER && former == Some(site) => mark_read_only(&mut seen),
            Mutant::ToldLossBelieved if who == PROBER && self.is_to_be_revoked() => mark_read_only(&mut seen),
            Mutant::RestoreFenceAssumed if who == RESTORE => mark_read_only(&mut seen),
            Mutant::FormerPrimaryTakenForFenced if who == TOPOLOGY_MANAGER && standby::is_standby(self.api.group()) => {
                mark_read_only(&mut seen);
            }
            Mutant::OneFlagTakenForFence => seen.read_only |= seen.super_read_only,
            Mutant::RestartedAckerHeard => {
                for channel in &mut seen.channels {
                    channel.source_heard_milliseconds.get_or_insert(0);
                }
            }
            Mutant::ReceivedNotLookedAt if matches!(who, PROBER | PROMOTER) => {
                for channel in &mut seen.channels {
                    channel.retrieved_gtid_set.clear();
                }
            }
            Mutant::RelayTakenForApplied if matches!(who, PROBER | LAG_WATCHER | PROMOTER) => {
                let sets = seen.channels.iter().map(|channel| &channel.retrieved_gtid_set);
                let all = sets.chain([&seen.gtid_executed]).filter_map(|set| set.parse().ok());
                let all = all.fold(GtidSet::new(), |all, set: GtidSet| all.union(&set));
                seen.gtid_executed = all.to_string();
            }
            _ => {}
        }
        Response::Observation(seen)
    }

    fn corrupt_observation(
        &mut self,
        mutant: Mutant,
        run: &PlannedFailover,
        who: &'static str,
        site: &SiteName,
        seen: &mut ServerObservation,
    ) {
        let place = run_role(run, site);
        let fenced = run.fence.as_ref();
        match (mutant, place) {
            (Mutant::GateBlindToSource, RunRole::Source) if who == PROMOTER && run.phase == Phase::Promoting => {
                mark_read_only(seen);
                if let Some(fence) = fenced {
                    seen.server_uuid = fence.source_server_uuid;
                    seen.gtid_executed = fence.gtid_set.clone().unwrap_or_default();
                }
            }
            (Mutant::GateBlindToPeers, RunRole::Peer) if who == PROMOTER => mark_read_only(seen),
            (Mutant::FenceNotSent, RunRole::Source) if matches!(who, FENCER | LAG_WATCHER | PROMOTER) => {
                if self.history.assumes_fenced {
                    mark_read_only(seen);
                }
                self.history.assumes_fenced = run.phase == Phase::Fencing || self.history.assumes_fenced;
            }
            (Mutant::FenceErrorIgnored, RunRole::Source) if who == FENCER && self.history.assumes_fenced => {
                mark_read_only(seen);
            }
            (Mutant::StaleFencedSet, RunRole::Source) if who == FENCER => {
                let now = std::mem::replace(&mut self.history.last_set, seen.gtid_executed.clone());
                if seen.super_read_only && !now.is_empty() {
                    seen.gtid_executed = now;
                }
            }
            (Mutant::WrongServerAccepted, RunRole::Source) => {
                seen.server_uuid = fenced.map_or(seen.server_uuid, |fence| fence.source_server_uuid);
            }
            (Mutant::WrongServerAccepted, RunRole::Target) => {
                let promoted = run.promotion.as_ref();
                seen.server_uuid = promoted.map_or(seen.server_uuid, |promotion| promotion.target_server_uuid);
            }
            (Mutant::OpeningNotConfirmed, RunRole::Target) if who == PROMOTER && self.history.assumes_writable => {
                open(seen);
            }
            (Mutant::UnfenceNotConfirmed, RunRole::Source) if who == FENCER && self.history.assumes_writable => {
                open(seen)
            }
            (Mutant::RestoreNotDone, RunRole::Target) if run.phase == Phase::RollingBack => {
                mark_read_only(seen);
                seen.channels = vec![running_channel()];
            }
            (Mutant::BlindToErrantTransactions | Mutant::BlindToMissingTransactions, _) => {
                let set = std::mem::take(&mut seen.gtid_executed);
                seen.gtid_executed = self.corrupt_gtid_set(mutant, run, who, site, set);
            }
            _ => {}
        }
    }

    fn corrupt_gtid_set(
        &self,
        mutant: Mutant,
        run: &PlannedFailover,
        who: &str,
        site: &SiteName,
        set: String,
    ) -> String {
        let believes = matches!(
            mutant,
            Mutant::BlindToErrantTransactions | Mutant::BlindToMissingTransactions
        );
        let at_target = matches!(run_role(run, site), RunRole::Target) && matches!(who, LAG_WATCHER | PROMOTER);
        let fenced = run.fence.as_ref().and_then(|fence| fence.gtid_set.clone());
        let Some(fenced) = fenced.filter(|_| believes && at_target && run.phase != Phase::RollingBack) else {
            return set;
        };
        let (Ok(held), Ok(wanted)) = (
            set.parse::<bloodraven_gtid::GtidSet>(),
            fenced.parse::<bloodraven_gtid::GtidSet>(),
        ) else {
            return set;
        };
        let missing = mutant == Mutant::BlindToMissingTransactions;
        if missing && !held.contains(&wanted) {
            return fenced;
        }
        if missing {
            return set;
        }
        held.subtract(&held.subtract(&wanted)).to_string()
    }

    fn corrupt_error(
        &mut self,
        mutant: Mutant,
        run: &PlannedFailover,
        who: &'static str,
        site: &SiteName,
        kind: Kind,
        error: DatabaseError,
    ) -> Result<Response, DatabaseError> {
        match mutant {
            Mutant::FenceErrorIgnored if who == FENCER && kind == Kind::SetSuperReadOnly => {
                self.history.assumes_fenced = true;
                Ok(Response::Done)
            }
            Mutant::OpeningNotConfirmed if who == PROMOTER && kind == Kind::OpenForWrites => {
                self.history.assumes_writable = true;
                Ok(Response::Done)
            }
            Mutant::UnfenceNotConfirmed if who == FENCER && kind == Kind::OpenForWrites => {
                self.history.assumes_writable = true;
                Ok(Response::Done)
            }
            Mutant::PossibleWriteDenied if who == PROMOTER && kind == Kind::OpenForWrites => {
                Err(refused(site, kind, 1205, "the outcome is unknown"))
            }
            Mutant::SilenceIsConsent
                if who == PROMOTER && kind == Kind::Observe && matches!(run_role(run, site), RunRole::Peer) =>
            {
                let server = self.servers.get(site);
                let seen = server.map(|server| server.observation(self.now(), &[]));
                match seen {
                    Some(mut seen) => {
                        mark_read_only(&mut seen);
                        Ok(Response::Observation(Box::new(seen)))
                    }
                    None => Err(error),
                }
            }
            _ => Err(error),
        }
    }

    /// Whether the mutant treats the wait for the fenced GTID set as complete immediately.
    pub(crate) fn assumes_caught_up(&self) -> bool {
        self.has_mutant(Mutant::BlindToMissingTransactions)
    }

    /// The error that the mutant reports when it abandons a statement without killing it.
    pub(crate) fn abandonment_error(&self, site: &SiteName, kind: Kind) -> Option<DatabaseError> {
        self.has_mutant(Mutant::TimedOutStatementAbandoned)
            .then(|| DatabaseError::Killed {
                site: site.clone(),
                statement: kind.text().to_owned(),
                timeout: STATEMENT_TIMEOUT,
            })
    }
}

const fn mark_read_only(seen: &mut ServerObservation) {
    seen.read_only = true;
    seen.super_read_only = true;
}

const fn open(seen: &mut ServerObservation) {
    seen.read_only = false;
    seen.super_read_only = false;
}

fn running_channel() -> Channel {
    Channel {
        name: String::new(),
        source_host: "anywhere.example.org".to_owned(),
        source_port: 3306,
        source_uuid: None,
        io_running: true,
        sql_running: true,
        io_error: None,
        sql_error: None,
        delay_seconds: 0,
        retrieved_gtid_set: String::new(),
        source_heard_milliseconds: None,
        seconds_behind_source: Some(0),
    }
}
