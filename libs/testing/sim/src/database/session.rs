//! The statements of the database port, on a simulated session.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    ApplicationSession, BlockingSession, DatabaseError, DatabaseSession, FenceReadBack, GuardObservation, KillResult,
    KillScope, LockWait, OutsideDonor, ReplicationSource, RoleKey, RoleLockAcquired, RoleStatements, SemiSync,
    ServerAddress, ServerExamination, ServerObservation, SessionSnapshot,
};
use bloodraven_types::ServerUuid;
use bloodraven_types::inspection::{ChannelSettings, CommitActivity, ServerSettings, TableInventory};
use bloodraven_types::observation::ScheduledEvent;
use bloodraven_types::progress::Completion;
use bloodraven_types::relay_log::RelayLogFiles;
use bloodraven_types::session::NamedSession;
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::ChannelTls;

use super::{SimSession, WAIT_POLL_INTERVAL};
use crate::mutant::Mutant;
use crate::server::{Link, Server};
use crate::statement::{Kind, Response, Statement, no_response_error, refused};

impl SimSession {
    /// Makes one round trip, then accesses the server model directly.
    async fn inspect<T>(&mut self, read: impl FnOnce(&mut Server, Duration) -> T) -> Result<T, DatabaseError> {
        self.read_executed_text().await?;
        let mut state = self.world.state();
        let now = state.now();
        let answer = state.server(self.site.as_str()).map(|server| read(server, now));
        answer.ok_or_else(|| self.unexpected(Kind::Executed))
    }

    async fn read_executed_text(&mut self) -> Result<(ServerUuid, String), DatabaseError> {
        let Response::Executed(uuid, set) = self.call(Statement::Executed).await? else {
            return Err(self.unexpected(Kind::Executed));
        };
        Ok((uuid, set))
    }
}

impl DatabaseSession for SimSession {
    fn address(&self) -> &ServerAddress {
        &self.address
    }

    fn role_statements(&mut self, _: RoleKey) -> &mut impl RoleStatements {
        self
    }

    async fn observe(&mut self) -> Result<ServerObservation, DatabaseError> {
        let answer = self.call(Statement::Observe).await?;
        let Response::Observation(observation) = answer else {
            return Err(self.unexpected(Kind::Observe));
        };
        Ok(*observation)
    }

    async fn read_gtid_executed(&mut self) -> Result<(ServerUuid, GtidSet), DatabaseError> {
        let (uuid, set) = self.read_executed_text().await?;
        Ok((uuid, set.parse().map_err(|_| self.unexpected(Kind::Executed))?))
    }

    async fn read_gtid_purged(&mut self) -> Result<GtidSet, DatabaseError> {
        let purged = self.examine().await?.gtid_purged;
        purged.parse().map_err(|_| self.unexpected(Kind::Executed))
    }

    async fn ping(&mut self) -> Result<(), DatabaseError> {
        self.read_executed_text().await.map(drop)
    }

    async fn relay_log_files(&mut self) -> Result<RelayLogFiles, DatabaseError> {
        self.read_executed_text().await?;
        let state = self.world.state();
        let channel = state.servers.get(&self.site).and_then(|server| server.channels.first());
        Ok(channel.map_or_else(RelayLogFiles::default, |channel| {
            let is_stopped = !channel.sql_started || channel.sql_error.is_some();
            channel.files.describe(is_stopped.then_some(channel.relay.len()))
        }))
    }

    async fn has_tables(&mut self) -> Result<bool, DatabaseError> {
        self.read_executed_text().await?;
        let state = self.world.state();
        Ok(state.servers.get(&self.site).is_some_and(|server| server.has_tables))
    }

    /// Every simulated server has the guard's event. The event runs while the scheduler is on; a read-only server need
    /// not be running it yet.
    async fn read_guard_state(&mut self) -> Result<GuardObservation, DatabaseError> {
        self.read_executed_text().await?;
        let state = self.world.state();
        let server = state.servers.get(&self.site);
        let runs = server.is_some_and(|server| server.event_scheduler) && !state.has_mutant(Mutant::GuardMissing);
        Ok(GuardObservation {
            event_enabled: true,
            scheduler_on: server.is_some_and(|server| server.event_scheduler),
            lock_held: server.is_some_and(|server| server.guarded_until > state.now()),
            watches: runs || server.is_some_and(|server| server.read_only),
        })
    }

    async fn is_role_lock_held(&mut self) -> Result<bool, DatabaseError> {
        self.inspect(|server, _| server.role_lock_holder.is_some()).await
    }

    async fn protected_role_lock_holder(&mut self) -> Result<Option<ApplicationSession>, DatabaseError> {
        let holder = self.inspect(|server, _| server.role_lock_holder.filter(|_| !server.role_lock_holder_killable));
        Ok(holder.await?.map(|id| ApplicationSession {
            id,
            user: "root".to_owned(),
            host: "localhost".to_owned(),
            seconds: 0,
        }))
    }

    async fn observe_and_list_sessions(&mut self) -> Result<SessionSnapshot, DatabaseError> {
        Ok(SessionSnapshot {
            observed: self.observe().await?,
            applications: self.in_batch().application_sessions().await,
        })
    }

    async fn wait_and_read_gtid_executed(
        &mut self,
        gtid_set: &str,
        timeout: Duration,
    ) -> Result<(ServerUuid, String), DatabaseError> {
        self.wait_for_executed(gtid_set, timeout).await?;
        self.in_batch().read_executed_text().await
    }

    async fn application_sessions(&mut self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        let answer = self.call(Statement::ApplicationSessions).await?;
        let Response::Applications(sessions) = answer else {
            return Err(self.unexpected(Kind::ApplicationSessions));
        };
        Ok(sessions)
    }

    async fn kill(&mut self, session: u64) -> Result<(), DatabaseError> {
        self.execute(Statement::Kill(session)).await
    }

    async fn kill_all_and_list(&mut self, sessions: &[NamedSession]) -> Result<KillResult, DatabaseError> {
        Ok(KillResult {
            denied: self.kill_all(sessions, KillScope::Applications).await?,
            remaining: self.in_batch().application_sessions().await?,
        })
    }

    /// The simulated account lacks the role for killing administrators.
    async fn kill_all(&mut self, sessions: &[NamedSession], _scope: KillScope) -> Result<Vec<u64>, DatabaseError> {
        let mut denied = Vec::new();
        for (index, session) in sessions.iter().enumerate() {
            self.continues_batch = index > 0;
            match self.kill(session.id).await {
                Err(error) if error.is_kill_denied() => denied.push(session.id),
                killed => killed?,
            }
        }
        Ok(denied)
    }

    async fn settings(&mut self) -> Result<ServerSettings, DatabaseError> {
        self.inspect(|server, now| server.reported_settings(now)).await
    }

    async fn last_unlogged_session(&mut self) -> Result<Option<bloodraven_types::Timestamp>, DatabaseError> {
        self.inspect(|server, _| server.settings.last_unlogged_session).await
    }

    async fn channel_settings(&mut self) -> Result<Vec<ChannelSettings>, DatabaseError> {
        self.inspect(|server, now| server.reported_channels(now)).await
    }

    async fn commit_activity(&mut self) -> Result<CommitActivity, DatabaseError> {
        let mut activity = CommitActivity {
            semi_sync: self.read_semi_sync().await?.source,
            ..CommitActivity::default()
        };
        self.inspect(|server, now| {
            activity.waiting = server.waiting_commit(now);
            activity.in_progress = server.owned_gtid_set().to_string();
            activity.gtid_executed = server.reported_gtid_set();
        })
        .await?;
        // The release of a commit that has waited for long needs this set too, and is no part of the mutants.
        if activity.waiting.is_none() && (self.world.state()).overlooks_commits_in_progress(self.world.process_name()) {
            activity.in_progress.clear();
        }
        Ok(activity)
    }

    async fn blocked_applier(&mut self) -> Result<Option<LockWait>, DatabaseError> {
        let holder = self.inspect(|server, _| server.applier_blocker()).await?;
        Ok(holder.map(|holder| LockWait {
            state: "Waiting for table metadata lock".to_owned(),
            duration: Duration::ZERO,
            is_global: false,
            holders: vec![holder],
            are_holders_known: true,
        }))
    }

    async fn blocked_writes(&mut self) -> Result<Option<LockWait>, DatabaseError> {
        // A simulated dump blocks only the applier.
        Ok(None)
    }

    async fn has_no_data_changes(&mut self, transactions: &GtidSet) -> Result<bool, DatabaseError> {
        let is_blind = self.world.state().has_mutant(Mutant::ErrantTakenForEmpty);
        self.inspect(|server, _| is_blind || server.without_data.contains(transactions))
            .await
    }

    async fn commit_empty_transactions(&mut self, transactions: &GtidSet) -> Result<(), DatabaseError> {
        self.inspect(|server, now| server.commit_empty(transactions, now)).await
    }

    async fn start_event_scheduler(&mut self) -> Result<(), DatabaseError> {
        self.inspect(|server, _| server.event_scheduler = true).await
    }

    async fn fence_blockers(&mut self, longer_than: Duration) -> Result<Vec<BlockingSession>, DatabaseError> {
        let answer = self.call(Statement::FenceBlockers(longer_than)).await?;
        let Response::Blockers(blockers) = answer else {
            return Err(self.unexpected(Kind::FenceBlockers));
        };
        Ok(blockers)
    }

    async fn examine(&mut self) -> Result<ServerExamination, DatabaseError> {
        let answer = self.call(Statement::Examine).await?;
        let Response::Examination(examination) = answer else {
            return Err(self.unexpected(Kind::Examine));
        };
        Ok(*examination)
    }

    async fn read_semi_sync(&mut self) -> Result<SemiSync, DatabaseError> {
        let answer = self.call(Statement::SemiSync).await?;
        let Response::SemiSync(semi_sync) = answer else {
            return Err(self.unexpected(Kind::SemiSync));
        };
        Ok(semi_sync)
    }

    async fn wait_for_executed(&mut self, gtid_set: &str, timeout: Duration) -> Result<bool, DatabaseError> {
        let Ok(wanted) = gtid_set.parse::<GtidSet>() else {
            return Err(refused(&self.site, Kind::WaitForExecuted, 1772, "malformed GTID set"));
        };
        let end = self.world.time.now() + timeout;
        self.execute(Statement::WaitForExecuted).await?;
        loop {
            let (gone, applied) = {
                let state = self.world.state();
                let server = state.servers.get(&self.site);
                let cut = !state.can_reach_site(self.world.process_name(), &self.site);
                let gone = cut
                    || server.is_none_or(|one| one.reachability() != Link::Up || !one.sessions.contains_key(&self.id));
                let applied = server.is_some_and(|one| one.visible_gtid_set().contains(&wanted));
                (gone, applied || state.assumes_caught_up())
            };
            if gone {
                self.broken = true;
                return Err(no_response_error(
                    &self.site,
                    Kind::WaitForExecuted,
                    "the connection is broken",
                ));
            }
            let now = self.world.time.now();
            if applied || now >= end {
                return Ok(applied);
            }
            self.world
                .time
                .sleep(WAIT_POLL_INTERVAL.min(end.saturating_sub(now)))
                .await;
        }
    }

    async fn has_unapplied_relay_log(&mut self) -> Result<bool, DatabaseError> {
        let answer = self.call(Statement::HasPartialTransaction).await?;
        let Response::Waits(waits) = answer else {
            return Err(self.unexpected(Kind::HasPartialTransaction));
        };
        Ok(waits)
    }

    /// Simulated receivers take no connection slot, so only the time passes.
    async fn raise_connection_limit(&mut self, duration: Duration) -> Result<(), DatabaseError> {
        self.ping().await?;
        self.world.time.sleep(duration).await;
        Ok(())
    }

    /// Like a server without the Performance Schema.
    async fn binlog_bytes_written(&mut self) -> Result<u64, DatabaseError> {
        self.inspect(|_, _| 0).await
    }

    async fn scheduled_events(&mut self) -> Result<Vec<ScheduledEvent>, DatabaseError> {
        let answer = self.call(Statement::ScheduledEvents).await?;
        let Response::Events(events) = answer else {
            return Err(self.unexpected(Kind::ScheduledEvents));
        };
        Ok(events)
    }

    async fn list_tables(&mut self) -> Result<Option<BTreeMap<String, String>>, DatabaseError> {
        let names = self.table_inventory().await?.innodb.into_iter();
        Ok(Some(names.map(|name| (name, String::new())).collect()))
    }

    /// The simulated data has no size.
    async fn clone_progress(&mut self) -> Result<Option<Completion>, DatabaseError> {
        self.inspect(|_, _| Some(Completion::default())).await
    }

    /// A simulated clone takes no time, unless its statement is delayed.
    async fn is_clone_running(&mut self) -> Result<bool, DatabaseError> {
        self.inspect(|server, _| {
            server
                .clone_session
                .and_then(|id| server.sessions.get(&id))
                .is_some_and(|session| session.pending > 0)
        })
        .await
    }

    /// Simulated channels are not encrypted.
    async fn channel_tls(&mut self) -> Result<Option<ChannelTls>, DatabaseError> {
        let state = self.world.state();
        Ok(state
            .servers
            .get(&self.site)
            .filter(|server| !server.channels.is_empty())
            .map(|_| ChannelTls::default()))
    }

    async fn read_grants(&mut self) -> Result<Option<Vec<String>>, DatabaseError> {
        let state = self.world.state();
        Ok(state
            .servers
            .get(&self.site)
            .map(|server| server.examination.grants.clone()))
    }

    async fn table_inventory(&mut self) -> Result<TableInventory, DatabaseError> {
        self.inspect(|server, _| server.tables.clone()).await
    }
}

impl RoleStatements for SimSession {
    async fn acquire_role_lock(&mut self) -> Result<RoleLockAcquired, DatabaseError> {
        self.may_hold_role_lock = true;
        if let Some(pass) = self
            .world
            .state()
            .history
            .stale_passes
            .get_mut(self.world.process_name())
        {
            pass.has_locked = true;
        }
        let answer = self.call(Statement::AcquireRoleLock).await?;
        let Response::Taken(taken) = answer else {
            return Err(self.unexpected(Kind::AcquireRoleLock));
        };
        Ok(taken)
    }

    async fn acquire_role_lock_and_observe(&mut self) -> Result<(RoleLockAcquired, ServerObservation), DatabaseError> {
        Ok((self.acquire_role_lock().await?, self.in_batch().observe().await?))
    }

    async fn release_role_lock(&mut self) -> Result<(), DatabaseError> {
        if self.may_hold_role_lock {
            self.execute(Statement::ReleaseRoleLock).await?;
            self.may_hold_role_lock = false;
        }
        Ok(())
    }

    async fn observe_and_release_role_lock(&mut self) -> Result<ServerObservation, DatabaseError> {
        let observed = self.observe().await?;
        self.in_batch().execute(Statement::ReleaseRoleLock).await?;
        self.may_hold_role_lock = false;
        Ok(observed)
    }

    async fn fence_and_read_back(&mut self) -> Result<FenceReadBack, DatabaseError> {
        self.set_super_read_only().await?;
        Ok(FenceReadBack {
            observed: self.in_batch().observe().await?,
            prepared_xa: self.in_batch().list_prepared_xa().await?,
        })
    }

    async fn detach_and_observe(&mut self) -> Result<(ServerObservation, GuardObservation), DatabaseError> {
        self.stop_replica().await?;
        self.in_batch().reset_replica_all().await?;
        Ok((
            self.in_batch().observe().await?,
            self.in_batch().read_guard_state().await?,
        ))
    }

    async fn set_super_read_only(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::SetSuperReadOnly).await
    }

    async fn make_writable(&mut self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        let readers = self
            .world
            .state()
            .servers
            .get(&self.site)
            .map(Server::application_sessions);
        self.execute(Statement::OpenForWrites).await?;
        Ok(readers.unwrap_or_default())
    }

    async fn set_channel_tls(&mut self, _: &ChannelTls) -> Result<(), DatabaseError> {
        let outcome = self.inspect(|server, _| server.set_channel_tls()).await?;
        outcome.map_err(|(code, detail)| DatabaseError::Refused {
            site: self.site.clone(),
            statement: "CHANGE REPLICATION SOURCE TO SOURCE_SSL".to_owned(),
            code,
            detail: detail.to_owned(),
        })
    }

    async fn set_source_delay(&mut self, seconds: u64) -> Result<(), DatabaseError> {
        let outcome = self
            .inspect(|server, _| server.set_source_delay(Duration::from_secs(seconds)))
            .await?;
        outcome.map_err(|(code, detail)| DatabaseError::Refused {
            site: self.site.clone(),
            statement: "CHANGE REPLICATION SOURCE TO SOURCE_DELAY".to_owned(),
            code,
            detail: detail.to_owned(),
        })
    }

    async fn require_semi_sync_acks(&mut self, wait_count: u32) -> Result<(), DatabaseError> {
        self.execute(Statement::ProtectCommits(wait_count)).await
    }

    async fn set_semi_sync_source(&mut self, enabled: bool) -> Result<(), DatabaseError> {
        self.execute(Statement::SetSemiSyncSource(enabled)).await
    }

    async fn set_semi_sync_replica(&mut self, enabled: bool) -> Result<(), DatabaseError> {
        self.execute(Statement::SetSemiSyncReplica(enabled)).await
    }

    async fn fence_with_unacknowledged_commits(&mut self) -> Result<(), DatabaseError> {
        let outcome = self.execute(Statement::FenceUnacknowledged).await;
        if matches!(outcome, Err(DatabaseError::Refused { .. })) {
            self.set_semi_sync_source(true).await?;
            self.disable_offline_mode().await?;
        }
        outcome
    }

    async fn stop_replica(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::StopReplica).await
    }

    async fn kill_waiting_appliers(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::KillWaitingAppliers).await
    }

    async fn repoint_receiver(&mut self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        self.execute(Statement::ReceiveFrom(source.clone())).await
    }

    async fn reset_replica_discarding(&mut self, expendable: &GtidSet) -> Result<(), DatabaseError> {
        self.execute(Statement::ResetReplicaAll(expendable.clone())).await
    }

    async fn change_source_discarding(
        &mut self,
        source: &ReplicationSource,
        expendable: &GtidSet,
    ) -> Result<(), DatabaseError> {
        self.execute(Statement::ChangeSource(source.clone(), expendable.clone()))
            .await
    }

    async fn apply_relay_log(&mut self, drop_delay: bool) -> Result<(), DatabaseError> {
        let limit = None;
        self.execute(Statement::ApplyRelayLog { drop_delay, limit }).await
    }

    async fn apply_relay_log_before(&mut self, file: &str) -> Result<(), DatabaseError> {
        let (_, number) = RelayLogFiles::parse_name(file).ok_or_else(|| self.unexpected(Kind::ApplyRelayLog))?;
        let (drop_delay, limit) = (false, Some(number));
        self.execute(Statement::ApplyRelayLog { drop_delay, limit }).await
    }

    async fn stop_receiver(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::StopReceiver).await
    }

    async fn start_receiver(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::StartReceiver).await
    }

    async fn start_replica(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::StartReplica).await
    }

    async fn enable_event(&mut self, event: &ScheduledEvent) -> Result<(), DatabaseError> {
        self.execute(Statement::EnableEvent(event.clone())).await
    }

    async fn close_to_applications(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::PrepareForClone { discards: false }).await
    }

    async fn prepare_for_clone(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::PrepareForClone { discards: true }).await
    }

    async fn clone_from(&mut self, donor: &ReplicationSource) -> Result<(), DatabaseError> {
        self.execute(Statement::CloneFrom(donor.clone())).await
    }

    async fn disable_offline_mode(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::DisableOfflineMode).await
    }

    async fn enable_offline_mode(&mut self) -> Result<(), DatabaseError> {
        self.execute(Statement::EnableOfflineMode).await
    }

    async fn follow_source(&mut self, source: &SourceSpec, expendable: &GtidSet) -> Result<(), DatabaseError> {
        let source = ReplicationSource {
            host: source.host.clone(),
            port: source.port,
        };
        self.execute(Statement::FollowSource(source, expendable.clone())).await
    }

    async fn clone_from_outside(&mut self, donor: &OutsideDonor) -> Result<(), DatabaseError> {
        self.execute(Statement::CloneFrom(donor.address.clone())).await
    }
}
