//! Implements [`DatabaseSession`]: maps each call to SQL statements and converts the results to the port's types.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::proxy::RegisteredProxy;
use bloodraven_ports::{
    ApplicationSession, BlockingSession, DatabaseError, DatabaseSession, FenceReadBack, GuardObservation, KillResult,
    KillScope, LockWait, OutsideDonor, ReplicationSource, RoleKey, RoleLockAcquired, RoleStatements, ServerAddress,
    ServerObservation, SessionSnapshot,
};
use bloodraven_types::ServerUuid;
use bloodraven_types::applier_error::ApplierError;
use bloodraven_types::inspection::{ChannelSettings, CommitActivity, ServerSettings, TableInventory};
use bloodraven_types::observation::{ScheduledEvent, SemiSync, ServerExamination};
use bloodraven_types::progress::Completion;
use bloodraven_types::relay_log::RelayLogFiles;
use bloodraven_types::session::NamedSession;
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::ChannelTls;
use tokio::time::Instant;

use super::MysqlSession;
use super::role_lock::release_statement;
use crate::blockers::{self, LOCKS_QUERY, STATEMENTS_QUERY};
use crate::guard::{self, RESTART_EVENT_SCHEDULER};
use crate::rows::{self, OBSERVATION_QUERY, ResultSets, RowParseError, column, only_row, parse_column};
use crate::statement::{FENCE, LOCK_WAIT_TIMEOUT_ERROR, ROLE_LOCK, Statement, quoted};
use crate::{examine, proxies, semi_sync};

const GTID_EXECUTED_QUERY: &str = "SELECT @@server_uuid AS server_uuid, @@GLOBAL.gtid_executed AS gtid_executed";

/// `information_schema.tables` lists only the tables on which the account has privileges. With `PROCESS`,
/// `innodb_tables` lists all of them.
const HAS_TABLES_QUERY: &str = "SELECT EXISTS (SELECT 1 FROM information_schema.innodb_tables WHERE name LIKE '%/%' \
     AND SUBSTRING_INDEX(name, '/', 1) NOT IN ('mysql', 'sys', 'bloodraven')) AS has_tables";

impl DatabaseSession for MysqlSession {
    fn address(&self) -> &ServerAddress {
        &self.connector.address
    }

    fn role_statements(&mut self, _: RoleKey) -> &mut impl RoleStatements {
        self
    }

    async fn observe(&mut self) -> Result<ServerObservation, DatabaseError> {
        let statement = Statement::read_only(OBSERVATION_QUERY);
        let mut seen = self
            .read(statement, self.statement_timeout(), rows::parse_observation)
            .await?;
        self.seen_at = Some(Instant::now());
        self.read_applier_errors(&mut seen).await?;
        Ok(seen)
    }

    async fn read_gtid_executed(&mut self) -> Result<(ServerUuid, GtidSet), DatabaseError> {
        let statement = Statement::read_only(GTID_EXECUTED_QUERY);
        self.read(statement, self.statement_timeout(), |answer| {
            parse_gtid_executed(answer, 0)
        })
        .await
    }

    async fn read_gtid_purged(&mut self) -> Result<GtidSet, DatabaseError> {
        let statement = Statement::read_only("SELECT @@GLOBAL.gtid_purged AS gtid_purged");
        self.read(statement, self.statement_timeout(), |answer| {
            parse_column(only_row(answer, 0)?, "gtid_purged")
        })
        .await
    }

    async fn relay_log_files(&mut self) -> Result<RelayLogFiles, DatabaseError> {
        self.read_relay_log_files().await
    }

    async fn has_tables(&mut self) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(HAS_TABLES_QUERY).with_display_text("SELECT whether there are tables");
        self.read(statement, self.statement_timeout(), |answer| {
            column::<u8>(only_row(answer, 0)?, "has_tables").map(|found| found == 1)
        })
        .await
    }

    async fn list_tables(&mut self) -> Result<Option<BTreeMap<String, String>>, DatabaseError> {
        self.read_table_list().await
    }

    async fn ping(&mut self) -> Result<(), DatabaseError> {
        self.run_within(Statement::read_only("SELECT 1"), self.ping_timeout())
            .await
            .map(drop)
    }

    async fn read_guard_state(&mut self) -> Result<GuardObservation, DatabaseError> {
        let statement = Statement::read_only(guard::observation_query())
            .with_display_text("SELECT the state of the write lease guard");
        self.read(statement, self.statement_timeout(), guard::parse_observation)
            .await
    }

    async fn is_role_lock_held(&mut self) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(format!("SELECT IS_USED_LOCK('{ROLE_LOCK}') IS NOT NULL AS is_held"));
        self.read(statement, self.statement_timeout(), |answer| {
            column(only_row(answer, 0)?, "is_held")
        })
        .await
    }

    async fn protected_role_lock_holder(&mut self) -> Result<Option<ApplicationSession>, DatabaseError> {
        self.read_protected_holder().await
    }

    async fn observe_and_list_sessions(&mut self) -> Result<SessionSnapshot, DatabaseError> {
        self.observe_with_sessions().await
    }

    async fn application_sessions(&mut self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        self.list_application_sessions().await
    }

    async fn kill(&mut self, session: u64) -> Result<(), DatabaseError> {
        self.kill_session(session).await
    }

    async fn kill_all(&mut self, sessions: &[NamedSession], scope: KillScope) -> Result<Vec<u64>, DatabaseError> {
        self.kill_sessions(sessions, scope).await
    }

    async fn kill_all_and_list(&mut self, sessions: &[NamedSession]) -> Result<KillResult, DatabaseError> {
        self.kill_and_list(sessions).await
    }

    async fn settings(&mut self) -> Result<ServerSettings, DatabaseError> {
        self.read_settings().await
    }

    async fn last_unlogged_session(&mut self) -> Result<Option<bloodraven_types::Timestamp>, DatabaseError> {
        self.read_last_unlogged_session().await
    }

    async fn channel_settings(&mut self) -> Result<Vec<ChannelSettings>, DatabaseError> {
        self.read_channel_settings().await
    }

    async fn commit_activity(&mut self) -> Result<CommitActivity, DatabaseError> {
        self.read_commit_activity().await
    }

    fn applier_error(&self) -> Option<ApplierError> {
        self.applier_error.clone()
    }

    async fn blocked_writes(&mut self) -> Result<Option<LockWait>, DatabaseError> {
        self.read_blocked_writes().await
    }

    async fn blocked_applier(&mut self) -> Result<Option<LockWait>, DatabaseError> {
        self.read_blocked_applier().await
    }

    async fn has_no_data_changes(&mut self, transactions: &GtidSet) -> Result<bool, DatabaseError> {
        self.prove_no_data(transactions).await
    }

    async fn commit_empty_transactions(&mut self, transactions: &GtidSet) -> Result<(), DatabaseError> {
        Self::commit_empty_transactions(self, transactions).await
    }

    async fn start_event_scheduler(&mut self) -> Result<(), DatabaseError> {
        self.execute_change("SET GLOBAL event_scheduler = ON").await
    }

    async fn fence_blockers(&mut self, longer_than: Duration) -> Result<Vec<BlockingSession>, DatabaseError> {
        let statement = Statement::read_only(format!("{STATEMENTS_QUERY}; {LOCKS_QUERY}")).with_display_text(
            "SELECT sessions that would block a fence FROM information_schema.processlist and metadata_locks",
        );
        self.read(statement, self.statement_timeout(), |answer| {
            blockers::blockers(answer, longer_than)
        })
        .await
    }

    fn had_proxies_at_role_lock(&self) -> bool {
        self.had_proxies
    }

    async fn has_proxies(&mut self) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(format!("SELECT {}", proxies::has_proxies_column()))
            .with_display_text("SELECT IS_USED_LOCK() of the proxies");
        self.read(statement, self.statement_timeout(), |answer| {
            column(only_row(answer, 0)?, "has_proxies")
        })
        .await
    }

    async fn proxy_reports(&mut self) -> Result<Vec<RegisteredProxy>, DatabaseError> {
        let statement = Statement::read_only(proxies::reports_query())
            .with_display_text("SELECT the proxies' reports FROM performance_schema.user_variables_by_thread");
        match self
            .read(statement, self.statement_timeout(), proxies::parse_reports)
            .await
        {
            Err(error @ DatabaseError::Refused { .. }) => {
                tracing::warn!(%error, "cannot read the proxies' reports; sessions that cannot move will get errors");
                Ok(Vec::new())
            }
            outcome => outcome,
        }
    }

    async fn list_prepared_xa(&mut self) -> Result<Option<Vec<String>>, DatabaseError> {
        let statement = Statement::read_only(examine::PREPARED_XA_QUERY);
        match self
            .read(statement, self.statement_timeout(), examine::parse_prepared_xids)
            .await
        {
            Ok(prepared) => Ok(Some(prepared)),
            // `XA RECOVER` needs its own privilege. The examination reports that it is missing.
            Err(DatabaseError::Refused { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn examine(&mut self) -> Result<ServerExamination, DatabaseError> {
        let prepared = self.list_prepared_xa().await?;
        let statement = Statement::read_only(examine::statement())
            .with_display_text("SELECT the server state for the planned failover pre-checks");
        self.read(statement, self.statement_timeout(), |answer| {
            examine::parse_examination(answer, prepared)
        })
        .await
    }

    async fn read_semi_sync(&mut self) -> Result<SemiSync, DatabaseError> {
        let statement = Statement::read_only(format!("{}; {}", semi_sync::STATE_QUERY, semi_sync::SERVER_QUERY));
        self.read(statement, self.statement_timeout(), |answer| {
            Ok(SemiSync {
                server: Some(semi_sync::parse_server(only_row(answer, 2)?)?),
                ..semi_sync::parse_state(answer.first(), answer.get(1))?
            })
        })
        .await
    }

    async fn wait_for_executed(&mut self, gtid_set: &str, timeout: Duration) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(wait_query(gtid_set, timeout));
        let limit = timeout + self.statement_timeout();
        let timed_out: bool = self
            .read(statement, limit, |answer| column(only_row(answer, 0)?, "timed_out"))
            .await?;
        Ok(!timed_out)
    }

    async fn wait_and_read_gtid_executed(
        &mut self,
        gtid_set: &str,
        timeout: Duration,
    ) -> Result<(ServerUuid, String), DatabaseError> {
        let statement = Statement::read_only(format!("{}; {GTID_EXECUTED_QUERY}", wait_query(gtid_set, timeout)));
        let limit = timeout + self.statement_timeout();
        self.read(statement, limit, |answer| parse_gtid_executed(answer, 1))
            .await
    }

    async fn has_unapplied_relay_log(&mut self) -> Result<bool, DatabaseError> {
        let channels = Statement::read_only(rows::CHANNELS_QUERY);
        self.read(channels, self.statement_timeout(), rows::is_behind).await
    }

    async fn channel_tls(&mut self) -> Result<Option<ChannelTls>, DatabaseError> {
        self.read_channel_tls().await
    }

    async fn read_grants(&mut self) -> Result<Option<Vec<String>>, DatabaseError> {
        let parse = |answer: &ResultSets| rows::rows(answer, 0).iter().map(examine::parse_grant).collect();
        let statement = Statement::read_only("SHOW GRANTS");
        self.read(statement, self.statement_timeout(), parse).await.map(Some)
    }

    async fn raise_connection_limit(&mut self, duration: Duration) -> Result<(), DatabaseError> {
        self.admit_more_connections(duration).await
    }

    async fn binlog_bytes_written(&mut self) -> Result<u64, DatabaseError> {
        let statement = Statement::read_only(
            "SELECT COALESCE(MAX(sum_number_of_bytes_write), 0) AS written \
             FROM performance_schema.file_summary_by_event_name WHERE event_name = 'wait/io/file/sql/binlog'",
        );
        self.read(statement, self.statement_timeout(), |answer| {
            column(only_row(answer, 0)?, "written")
        })
        .await
    }

    async fn scheduled_events(&mut self) -> Result<Vec<ScheduledEvent>, DatabaseError> {
        self.read(
            Statement::read_only(examine::EVENTS_QUERY),
            self.statement_timeout(),
            examine::parse_events,
        )
        .await
    }

    async fn clone_progress(&mut self) -> Result<Option<Completion>, DatabaseError> {
        self.read_clone_progress().await
    }

    async fn is_clone_running(&mut self) -> Result<bool, DatabaseError> {
        self.is_clone_session_busy().await
    }

    async fn table_inventory(&mut self) -> Result<TableInventory, DatabaseError> {
        self.read_table_inventory().await
    }
}

impl RoleStatements for MysqlSession {
    async fn acquire_role_lock(&mut self) -> Result<RoleLockAcquired, DatabaseError> {
        self.may_hold_role_lock = true;
        self.take_over_role_lock().await
    }

    async fn acquire_role_lock_and_observe(&mut self) -> Result<(RoleLockAcquired, ServerObservation), DatabaseError> {
        self.lock_and_observe().await
    }

    async fn release_role_lock(&mut self) -> Result<(), DatabaseError> {
        if self.may_hold_role_lock {
            self.run(Statement::read_only(release_statement())).await?;
            self.may_hold_role_lock = false;
        }
        Ok(())
    }

    async fn observe_and_release_role_lock(&mut self) -> Result<ServerObservation, DatabaseError> {
        self.observe_and_unlock().await
    }

    async fn set_super_read_only(&mut self) -> Result<(), DatabaseError> {
        match self.execute_change(FENCE).await {
            Err(
                error @ DatabaseError::Refused {
                    code: LOCK_WAIT_TIMEOUT_ERROR,
                    ..
                },
            ) => self.fence_past_event_scheduler(error).await,
            outcome => outcome,
        }
    }

    async fn fence_and_read_back(&mut self) -> Result<FenceReadBack, DatabaseError> {
        self.fence_and_observe().await
    }

    async fn make_writable(&mut self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        self.list_sessions_and_unfence(None).await
    }

    async fn make_writable_with_acks(&mut self, wait_count: u32) -> Result<Vec<ApplicationSession>, DatabaseError> {
        self.list_sessions_and_unfence(Some(wait_count)).await
    }

    async fn set_channel_tls(&mut self, tls: &ChannelTls) -> Result<(), DatabaseError> {
        self.set_tls(tls).await
    }

    async fn set_source_delay(&mut self, seconds: u64) -> Result<(), DatabaseError> {
        self.set_delay(seconds).await
    }

    async fn require_semi_sync_acks(&mut self, wait_count: u32) -> Result<(), DatabaseError> {
        self.set_semi_sync(&semi_sync::enable_source_statement(wait_count))
            .await
    }

    async fn set_semi_sync_source(&mut self, enabled: bool) -> Result<(), DatabaseError> {
        self.switch_semi_sync(&semi_sync::switch_source_statement(enabled))
            .await
    }

    async fn set_semi_sync_replica(&mut self, enabled: bool) -> Result<(), DatabaseError> {
        let value = if enabled { "ON" } else { "OFF" };
        self.switch_semi_sync(&format!("SET GLOBAL rpl_semi_sync_replica_enabled = {value}"))
            .await
    }

    async fn fence_with_unacknowledged_commits(&mut self) -> Result<(), DatabaseError> {
        self.fence_without_acknowledgements().await
    }

    async fn stop_replica(&mut self) -> Result<(), DatabaseError> {
        self.execute_change("STOP REPLICA").await
    }

    async fn kill_waiting_appliers(&mut self) -> Result<(), DatabaseError> {
        Self::kill_waiting_appliers(self).await
    }

    async fn repoint_receiver(&mut self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        self.start_receiving_from(source).await
    }

    async fn reset_replica_discarding(&mut self, expendable: &GtidSet) -> Result<(), DatabaseError> {
        self.reset_channel("RESET REPLICA ALL", expendable).await
    }

    async fn detach_and_observe(&mut self) -> Result<(ServerObservation, GuardObservation), DatabaseError> {
        self.detach().await
    }

    async fn change_source_discarding(
        &mut self,
        source: &ReplicationSource,
        expendable: &GtidSet,
    ) -> Result<(), DatabaseError> {
        self.replicate_from(source, expendable).await
    }

    async fn apply_relay_log(&mut self, drop_delay: bool) -> Result<(), DatabaseError> {
        self.start_applier(drop_delay).await
    }

    async fn apply_relay_log_before(&mut self, file: &str) -> Result<(), DatabaseError> {
        self.start_applier_before(file).await
    }

    async fn stop_receiver(&mut self) -> Result<(), DatabaseError> {
        self.execute_change("STOP REPLICA IO_THREAD").await
    }

    async fn start_receiver(&mut self) -> Result<(), DatabaseError> {
        self.execute_change("START REPLICA IO_THREAD").await
    }

    async fn start_replica(&mut self) -> Result<(), DatabaseError> {
        self.start_threads("START REPLICA").await
    }

    async fn enable_event(&mut self, event: &ScheduledEvent) -> Result<(), DatabaseError> {
        /// `ER_SPECIFIC_ACCESS_DENIED_ERROR`: the definer has `SYSTEM_USER`, which the account has only through a role.
        const NEEDS_PRIVILEGE: u16 = 1227;
        let denied = match self.run(Statement::enable_event(event)).await {
            Err(
                denied @ DatabaseError::Refused {
                    code: NEEDS_PRIVILEGE, ..
                },
            ) => denied,
            outcome => return outcome.map(drop),
        };
        let enable = self.run(Statement::enable_event(event));
        self.with_system_user(enable).await?.ok_or(denied).map(drop)
    }

    async fn close_to_applications(&mut self) -> Result<(), DatabaseError> {
        self.close(", GLOBAL event_scheduler = OFF", "DO 0").await
    }

    async fn prepare_for_clone(&mut self) -> Result<(), DatabaseError> {
        Self::prepare_for_clone(self).await
    }

    async fn clone_from(&mut self, donor: &ReplicationSource) -> Result<(), DatabaseError> {
        self.run_clone(donor).await
    }

    async fn disable_offline_mode(&mut self) -> Result<(), DatabaseError> {
        self.execute_change("SET GLOBAL offline_mode = OFF").await
    }

    async fn enable_offline_mode(&mut self) -> Result<(), DatabaseError> {
        self.execute_change("SET GLOBAL offline_mode = ON").await
    }

    async fn follow_source(&mut self, source: &SourceSpec, expendable: &GtidSet) -> Result<(), DatabaseError> {
        self.start_following(source, expendable).await
    }

    async fn clone_from_outside(&mut self, donor: &OutsideDonor) -> Result<(), DatabaseError> {
        self.run_outside_clone(donor).await
    }
}

impl MysqlSession {
    /// Repeats a fence that timed out with the error `refused`, if the event scheduler blocked it.
    pub(super) async fn fence_past_event_scheduler(&self, refused: DatabaseError) -> Result<(), DatabaseError> {
        if !self.is_fence_blocked_by_scheduler().await? {
            return Err(refused);
        }
        tracing::warn!(site = %self.connector.address.site, "the event scheduler is waiting for a lock and blocks the fence; restarting the scheduler");
        self.execute_change(&format!("{RESTART_EVENT_SCHEDULER} {FENCE}")).await
    }

    /// Whether the event scheduler is waiting for a lock. While it waits behind a backup lock, it holds a global lock
    /// that blocks a fence.
    async fn is_fence_blocked_by_scheduler(&self) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(
            "SELECT EXISTS (SELECT 1 FROM information_schema.processlist WHERE user = 'event_scheduler' AND state LIKE 'Waiting for%lock') AS wait",
        );
        self.read(statement, self.statement_timeout(), |answer| {
            column(only_row(answer, 0)?, "wait")
        })
        .await
    }
}

fn wait_query(gtid_set: &str, timeout: Duration) -> String {
    // The server treats a timeout of zero as unlimited.
    let seconds = timeout.max(Duration::from_millis(1)).as_secs_f64();
    format!(
        "SELECT WAIT_FOR_EXECUTED_GTID_SET({}, {seconds:.3}) AS timed_out",
        quoted(gtid_set)
    )
}

fn parse_gtid_executed<T: FromStr<Err: Display>>(
    answer: &ResultSets,
    index: usize,
) -> Result<(ServerUuid, T), RowParseError> {
    let row = only_row(answer, index)?;
    Ok((parse_column(row, "server_uuid")?, parse_column(row, "gtid_executed")?))
}
