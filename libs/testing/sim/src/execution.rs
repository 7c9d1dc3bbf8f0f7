//! The effect of a statement on its server.

use std::time::Duration;

use bloodraven_ports::{DatabaseError, ReplicationSource, RoleLockAcquired};

use crate::call::Call;
use crate::mutant::Mutant;
use crate::mysqld::Variable;
use crate::process_names::RESTORE;
use crate::server::Server;
use crate::statement::{Kind, Response, Statement, no_response_error, refused};
use crate::world::WorldState;

/// Startup time of the replication threads.
const THREAD_STARTUP_TIME: Duration = Duration::from_millis(5);

impl WorldState {
    pub(crate) fn execute(&mut self, call: &Call, kind: Kind) -> Result<Response, DatabaseError> {
        let (now, up_at) = (self.now, self.now + THREAD_STARTUP_TIME);
        if kind.changes_state() {
            self.next_arrival = Duration::ZERO;
        }
        // Compute everything that depends on other servers before this one is modified.
        let waits = self.has_partial_transaction(&call.site) && !self.has_mutant(Mutant::RestWaitedFor);
        let leaves_shut = self.has_mutant(Mutant::OfflineModeLeftOn);
        // These mutants stand for misreading the relay log everywhere, including in the adapter's check.
        let checks_relay_log =
            !self.has_mutant(Mutant::ReceivedNotLookedAt) && !self.has_mutant(Mutant::RelayTakenForApplied);
        self.check_weakening(call);
        self.end_lost_connections(&call.site);
        let connected = self.channel_connectivity(&call.site);
        let ackers = self.count_semi_sync_clients(&call.site);
        let is_asked = self.is_asked_to_acknowledge(&call.site);
        self.record_heartbeats(&call.site, &connected);
        let Some(server) = self.servers.get_mut(&call.site) else {
            return Err(no_response_error(&call.site, kind, "there is no such server"));
        };
        let refuse = |(code, detail)| refused(&call.site, kind, code, detail);
        if checks_relay_log {
            server.check_relay_log_before(&call.statement).map_err(refuse)?;
        }
        match &call.statement {
            Statement::Observe => return Ok(Response::Observation(Box::new(server.observation(now, &connected)))),
            Statement::Executed | Statement::WaitForExecuted => {
                return Ok(Response::Executed(server.uuid, server.reported_gtid_set()));
            }
            Statement::ApplicationSessions => return Ok(Response::Applications(server.application_sessions())),
            Statement::FenceBlockers(longer_than) => return Ok(Response::Blockers(server.blockers_of(*longer_than))),
            Statement::Examine => return Ok(Response::Examination(Box::new(server.examine(ackers, now)))),
            Statement::SemiSync => return Ok(Response::SemiSync(server.semi_sync_if(is_asked, ackers))),
            Statement::HasPartialTransaction => return Ok(Response::Waits(waits)),
            Statement::ScheduledEvents => return Ok(Response::Events(server.examination.events.clone())),
            Statement::AcquireRoleLock => return acquire_role_lock(server, call),
            Statement::CloneFrom(donor) if call.by == RESTORE => {
                // A clone never succeeds visibly, and its restart ends the role lock.
                self.check_statement(call, kind);
                return self.clone_server(call, donor);
            }
            Statement::CloneFrom(donor) => return self.clone_server(call, donor),
            Statement::ReleaseRoleLock => {
                server.role_lock_holder = server.role_lock_holder.filter(|holder| *holder != call.session);
            }
            // These statements have already acquired their locks, so they succeed.
            Statement::SetSuperReadOnly | Statement::FenceUnacknowledged => server.fence(),
            Statement::OpenForWrites => {
                server.mysqld.set_immediately(Variable::ReadOnly, false);
                if server.clone_session.is_none() && !leaves_shut {
                    server.mysqld.set_immediately(Variable::OfflineMode, false);
                }
            }
            Statement::Kill(id) => server.kill(*id).map_err(refuse)?,
            Statement::SetSemiSyncSource(enabled) => {
                server.is_semi_sync_turned_off = !enabled;
                server.switch_semi_sync(*enabled);
                if !enabled {
                    self.acknowledge_all_waiting(&call.site);
                }
            }
            Statement::ProtectCommits(wait_count) => server.protect_commits(*wait_count).map_err(refuse)?,
            Statement::SetSemiSyncReplica(enabled) => {
                server.semi_sync_replica = server.semi_sync_replica.map(|_| *enabled);
            }
            Statement::StopReceiver => server.stop_receivers(),
            Statement::StartReceiver => server.start_receivers(up_at),
            Statement::StopReplica => server.stop_replica().map_err(refuse)?,
            Statement::KillWaitingAppliers => server.stop_appliers(),
            Statement::ReceiveFrom(source) => server.receive_from(source, up_at),
            Statement::FollowSource(source, _) => server.follow_source(source, up_at).map_err(refuse)?,
            Statement::ApplyRelayLog { drop_delay, limit } => {
                server.apply_relay_log(*drop_delay, *limit, up_at).map_err(refuse)?
            }
            Statement::ResetReplicaAll(_) => server.reset_replica_all().map_err(refuse)?,
            Statement::ChangeSource(source, _) => server.change_source(source).map_err(refuse)?,
            Statement::StartReplica => server.start_replica(up_at).map_err(refuse)?,
            Statement::EnableEvent(event) => server.enable_event(event),
            Statement::PrepareForClone { discards } => {
                server.close_to_applications(call.session).map_err(refuse)?;
                if *discards {
                    server.give_up_data(now);
                }
            }
            Statement::EnableOfflineMode => server.go_offline(),
            Statement::DisableOfflineMode => server.offline_mode &= leaves_shut,
        }
        Ok(Response::Done)
    }

    /// Clones the donor. The server restarts immediately afterwards, so the caller never sees a successful response.
    fn clone_server(&mut self, call: &Call, source: &ReplicationSource) -> Result<Response, DatabaseError> {
        let now = self.now;
        let kind = Kind::CloneFrom;
        let wanted = (source.host.clone(), source.port);
        let donor = self
            .servers
            .values()
            .chain(&self.restore.donor)
            .find(|server| server.address == wanted);
        let donor = donor.filter(|donor| self.is_reachable_from(donor, &call.site)).cloned();
        let Some(server) = self.servers.get_mut(&call.site) else {
            return Err(no_response_error(&call.site, kind, "there is no such server"));
        };
        if server.super_read_only {
            return Err(refused(&call.site, kind, 1290, "the server runs with super_read_only"));
        }
        let Some(donor) = donor else {
            return Err(refused(&call.site, kind, 3862, "the donor cannot be reached"));
        };
        if server.mysqld.prepared_xids().next().is_some() {
            // Cloning must drop the tables that a prepared transaction has locked.
            return Err(refused(&call.site, kind, 1205, "Lock wait timeout exceeded"));
        }
        server.become_clone_of(&donor, now + THREAD_STARTUP_TIME);
        Err(no_response_error(&call.site, kind, "the connection is broken"))
    }
}

/// Takes the role lock. The session that holds it is killed, along with any pending statement.
fn acquire_role_lock(server: &mut Server, call: &Call) -> Result<Response, DatabaseError> {
    let holder = server.role_lock_holder.filter(|holder| *holder != call.session);
    if let Some(holder) = holder {
        if !server.role_lock_holder_killable {
            return Err(DatabaseError::RoleLockHeld {
                site: call.site.clone(),
                holder,
            });
        }
        server.kill_session(holder);
    }
    server.role_lock_holder = Some(call.session);
    Ok(Response::Taken(RoleLockAcquired { killed_holder: holder }))
}
