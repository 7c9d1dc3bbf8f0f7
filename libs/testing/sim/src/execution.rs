//! The effect of a statement on its server.

use std::time::Duration;

use bloodraven_ports::{AuthorityTaken, DatabaseError, ReplicationSource};

use crate::call::Call;
use crate::mutant::Mutant;
use crate::mysqld::Variable;
use crate::server::Server;
use crate::statement::{Answer, Kind, Statement, no_answer, refused};
use crate::world::WorldState;

/// Startup time of the replication threads.
const THREAD_STARTUP_TIME: Duration = Duration::from_millis(5);

impl WorldState {
    pub(crate) fn execute(&mut self, call: &Call, kind: Kind) -> Result<Answer, DatabaseError> {
        let (now, up_at) = (self.now, self.now + THREAD_STARTUP_TIME);
        if kind.changes() {
            self.next_arrival = Duration::ZERO;
        }
        // Compute everything that depends on other servers before this one is modified.
        let waits = self.waits_for_rest(&call.site) && !self.has_mutant(Mutant::RestWaitedFor);
        let leaves_shut = self.has_mutant(Mutant::OfflineModeLeftOn);
        let connected = self.connected(&call.site);
        let ackers = self.ackers(&call.site);
        let is_asked = self.is_asked_to_acknowledge(&call.site);
        self.hear(&call.site, &connected);
        let Some(server) = self.servers.get_mut(&call.site) else {
            return Err(no_answer(&call.site, kind, "there is no such server"));
        };
        let refuse = |(code, detail)| refused(&call.site, kind, code, detail);
        match &call.statement {
            Statement::Observe => return Ok(Answer::Observation(Box::new(server.observation(now, &connected)))),
            Statement::Executed | Statement::WaitForExecuted => {
                return Ok(Answer::Executed(server.uuid, server.reported_gtid_set()));
            }
            Statement::ApplicationSessions => return Ok(Answer::Applications(server.application_sessions())),
            Statement::FenceBlockers(longer_than) => return Ok(Answer::Blockers(server.blockers_of(*longer_than))),
            Statement::Examine => return Ok(Answer::Examination(Box::new(server.examined(ackers, now)))),
            Statement::SemiSync => return Ok(Answer::SemiSync(server.semi_sync_if(is_asked, ackers))),
            Statement::WaitsForRest => return Ok(Answer::Waits(waits)),
            Statement::ScheduledEvents => return Ok(Answer::Events(server.examination.events.clone())),
            Statement::TakeAuthority => return take_authority(server, call),
            Statement::CloneFrom(donor) => return self.clone_server(call, donor),
            Statement::ReleaseAuthority => {
                server.authority = server.authority.filter(|holder| *holder != call.session);
            }
            // These statements have already acquired their locks, so they succeed.
            Statement::SetSuperReadOnly | Statement::FenceUnacknowledged => server.fence(),
            Statement::OpenForWrites => {
                server.mysqld.set_at_once(Variable::ReadOnly, false);
                if server.clone_session.is_none() && !leaves_shut {
                    server.mysqld.set_at_once(Variable::OfflineMode, false);
                }
            }
            Statement::Kill(id) => server.kill(*id).map_err(refuse)?,
            Statement::SetSemiSyncSource(enabled) => {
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
            Statement::EndWaitingAppliers => server.stop_appliers(),
            Statement::ReceiveFrom(source) => server.receive_from(source, up_at),
            Statement::ApplyRelayLog { drop_delay } => server.apply_relay_log(*drop_delay, up_at).map_err(refuse)?,
            Statement::ResetReplicaAll => server.reset_replica_all().map_err(refuse)?,
            Statement::ChangeSource(source) => server.change_source(source).map_err(refuse)?,
            Statement::StartReplica => server.start_replica(up_at).map_err(refuse)?,
            Statement::EnableEvent(event) => server.enable_event(event),
            Statement::ShutForClone => server.shut_for_clone(call.session, now).map_err(refuse)?,
            Statement::LetIn => server.offline_mode &= leaves_shut,
        }
        Ok(Answer::Done)
    }

    /// Clones the donor. The server restarts immediately afterwards, so the caller never sees a successful response.
    fn clone_server(&mut self, call: &Call, source: &ReplicationSource) -> Result<Answer, DatabaseError> {
        let now = self.now;
        let kind = Kind::CloneFrom;
        let wanted = (source.host.clone(), source.port);
        let donor = self.servers.values().find(|server| server.address == wanted);
        let donor = donor.filter(|donor| self.sends(donor, &call.site)).cloned();
        let Some(server) = self.servers.get_mut(&call.site) else {
            return Err(no_answer(&call.site, kind, "there is no such server"));
        };
        if server.super_read_only {
            return Err(refused(&call.site, kind, 1290, "the server runs with super_read_only"));
        }
        let Some(donor) = donor else {
            return Err(refused(&call.site, kind, 3862, "the donor cannot be reached"));
        };
        if server.mysqld.prepared().next().is_some() {
            // Cloning must drop the tables that a prepared transaction has locked.
            return Err(refused(&call.site, kind, 1205, "Lock wait timeout exceeded"));
        }
        server.become_copy_of(&donor, now + THREAD_STARTUP_TIME);
        Err(no_answer(&call.site, kind, "the connection is broken"))
    }
}

/// Takes the role lock. The session that holds it is killed, along with any pending statement.
fn take_authority(server: &mut Server, call: &Call) -> Result<Answer, DatabaseError> {
    let holder = server.authority.filter(|holder| *holder != call.session);
    if let Some(holder) = holder {
        if !server.authority_can_be_ended {
            return Err(DatabaseError::AuthorityHeld {
                site: call.site.clone(),
                holder,
            });
        }
        server.end_session(holder);
    }
    server.authority = Some(call.session);
    Ok(Answer::Taken(AuthorityTaken { ended: holder }))
}
