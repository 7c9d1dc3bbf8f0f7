//! Sequences of statements that are sent in one round trip, because they run during a write outage.
//!
//! The server aborts a batch at its first error, and the error does not say which statement failed. Where a later
//! statement is expected to fail on some servers, the statements are then repeated one at a time.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    ApplicationSession, DatabaseError, DatabaseSession as _, FenceReadBack, GuardObservation, RoleLockAcquired,
    RoleStatements, ServerObservation, SessionSnapshot,
};
use tokio::time::Instant;

use super::MysqlSession;
use super::applications::parse_application_sessions;
use super::cloning::CLONE_LOCK;
use super::role_lock::{parse_lock_attempt, release_statement, try_lock_statement};
use crate::examine::{PREPARED_XA_QUERY, parse_prepared_xids};
use crate::guard;
use crate::relay_log;
use crate::rows::{OBSERVATION_QUERY, OBSERVATION_RESULT_SETS, ResultSets, RowParseError, parse_observation};
use crate::semi_sync::enable_source_statement;
use crate::statement::{FENCE, LOCK_WAIT_TIMEOUT_ERROR, Statement};

/// Maximum time for a statement that must not arrive late to reach the server. The write lease depends on this limit:
/// after twice this time, a sidecar releases the lease of a server that has not become writable.
const MAX_STATEMENT_TRANSIT: Duration = Duration::from_secs(5);
/// An invalid value for an ON/OFF variable, used to make a late statement fail. The server's error quotes it.
const TOO_LATE: u8 = 99;

/// The result of a batch that contains the observation query.
struct Observed {
    before: ResultSets,
    observation: ServerObservation,
    after: ResultSets,
}

impl MysqlSession {
    /// An SQL expression for an ON/OFF variable: `value`, or an invalid value if the statement arrives late. After a
    /// network partition, a statement can arrive minutes after its sender timed out.
    pub(super) async fn value_unless_late(&mut self, value: &str) -> Result<String, DatabaseError> {
        if self.seen_at.is_none() {
            self.observe().await?;
        }
        let age = self.seen_at.map_or(Duration::ZERO, |seen_at| seen_at.elapsed());
        let max_age = (age + MAX_STATEMENT_TRANSIT).as_micros();
        Ok(format!(
            "IF(TIMESTAMPDIFF(MICROSECOND, @bloodraven_seen, UTC_TIMESTAMP(6)) > {max_age}, {TOO_LATE}, {value})"
        ))
    }

    pub(super) async fn lock_and_observe(&mut self) -> Result<(RoleLockAcquired, ServerObservation), DatabaseError> {
        let statement = Statement::read_only(format!("{}; {OBSERVATION_QUERY}", try_lock_statement()))
            .with_display_text("SELECT GET_LOCK() and the server's state");
        self.may_hold_role_lock = true;
        let mut result = self.run_and_observe(&statement, 1, self.ping_timeout()).await?;
        let attempt = self.parse(&statement, parse_lock_attempt(&result.before))?;
        self.had_proxies = attempt.has_proxies;
        if attempt.is_taken {
            self.read_applier_errors(&mut result.observation).await?;
            return Ok((RoleLockAcquired { killed_holder: None }, result.observation));
        }
        Ok((self.acquire_role_lock().await?, self.observe().await?))
    }

    pub(super) async fn observe_and_unlock(&mut self) -> Result<ServerObservation, DatabaseError> {
        let statement = Statement::read_only(format!("{OBSERVATION_QUERY}; {}", release_statement()));
        let result = self.run_and_observe(&statement, 0, self.statement_timeout()).await?;
        self.may_hold_role_lock = false;
        Ok(result.observation)
    }

    pub(super) async fn fence_and_observe(&mut self) -> Result<FenceReadBack, DatabaseError> {
        let statement =
            Statement::mutating(format!("{FENCE}; {OBSERVATION_QUERY}; {PREPARED_XA_QUERY}")).with_display_text(FENCE);
        match self.run_and_observe(&statement, 1, self.statement_timeout()).await {
            Ok(result) => {
                return Ok(FenceReadBack {
                    prepared_xa: Some(self.parse(&statement, parse_prepared_xids(&result.after))?),
                    observed: result.observation,
                });
            }
            Err(
                error @ DatabaseError::Refused {
                    code: LOCK_WAIT_TIMEOUT_ERROR,
                    ..
                },
            ) => self.fence_past_event_scheduler(error).await?,
            // `XA RECOVER` needs a privilege of its own.
            Err(DatabaseError::Refused { .. }) => self.set_super_read_only().await?,
            Err(error) => return Err(error),
        }
        Ok(FenceReadBack {
            observed: self.observe().await?,
            prepared_xa: self.list_prepared_xa().await?,
        })
    }

    pub(super) async fn observe_with_sessions(&mut self) -> Result<SessionSnapshot, DatabaseError> {
        let list = self.application_sessions_statement();
        let statement = Statement::read_only(format!("{OBSERVATION_QUERY}; {}", list.text()))
            .with_display_text(list.display_text());
        match self.run_and_observe(&statement, 0, self.statement_timeout()).await {
            Ok(result) => Ok(SessionSnapshot {
                applications: self.parse(&statement, parse_application_sessions(&result.after)),
                observed: result.observation,
            }),
            Err(DatabaseError::Refused { .. }) => Ok(SessionSnapshot {
                observed: self.observe().await?,
                applications: self.list_application_sessions().await,
            }),
            Err(error) => Err(error),
        }
    }

    /// Returns the application sessions that were open just before the change, which does not depend on the list.
    pub(super) async fn list_sessions_and_unfence(
        &mut self,
        wait_count: Option<u32>,
    ) -> Result<Vec<ApplicationSession>, DatabaseError> {
        // Before 8.0.28, `read_only=OFF` alone also makes the server writable, but does not restart the event
        // scheduler, which stopped while the server was read-only.
        //
        // A fence may have left `offline_mode` on. It needs to stay on only during a clone.
        //
        // When a late statement arrives, another site may already be writable. A `SET` with one invalid assignment
        // changes nothing.
        let is_cloning = format!("@@GLOBAL.offline_mode AND IS_USED_LOCK('{CLONE_LOCK}') IS NOT NULL");
        let offline_mode = self.value_unless_late(&is_cloning).await?;
        let change =
            format!("SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF, GLOBAL offline_mode = {offline_mode}");
        let (list, acks) = (
            self.application_sessions_statement(),
            wait_count.map(enable_source_statement),
        );
        let batch: Vec<&str> = [Some(list.text()), acks.as_deref(), Some(&change)]
            .into_iter()
            .flatten()
            .collect();
        match self
            .run(Statement::mutating(batch.join("; ")).with_display_text(&change))
            .await
        {
            // A parse error must not make the caller believe that the change had no effect.
            Ok(answer) => Ok(parse_application_sessions(&answer).unwrap_or_default()),
            Err(DatabaseError::Refused { .. }) => match acks {
                // The server may know only the old names of the variables.
                Some(acks) => {
                    self.set_semi_sync(&acks).await?;
                    let sessions = self.list_application_sessions().await.unwrap_or_default();
                    self.execute_change(&change).await.map(|()| sessions)
                }
                None => self.execute_change(&change).await.map(|()| Vec::new()),
            },
            Err(error) => Err(error),
        }
    }

    pub(super) async fn detach(&mut self) -> Result<(ServerObservation, GuardObservation), DatabaseError> {
        // By the time that a late batch runs, the source may accept writes again. The reset would then discard
        // transactions that this server has acknowledged but not applied.
        let in_time = self.value_unless_late("@@SESSION.sql_notes").await?;
        let check = relay_log::check_statement(&GtidSet::new());
        let text = format!(
            "STOP REPLICA; SET SESSION sql_notes = {in_time}; {check}; RESET REPLICA ALL; {OBSERVATION_QUERY}; {}",
            guard::observation_query()
        );
        let statement = Statement::mutating(text).with_display_text("STOP REPLICA; RESET REPLICA ALL");
        let result = self.run_and_observe(&statement, 4, self.statement_timeout()).await?;
        Ok((
            result.observation,
            self.parse(&statement, guard::parse_observation(&result.after))?,
        ))
    }

    /// Runs a batch in which `preceding` statements come before the observation query.
    async fn run_and_observe(
        &mut self,
        statement: &Statement,
        preceding: usize,
        timeout: Duration,
    ) -> Result<Observed, DatabaseError> {
        // A batch that fails may have stored a newer time on the server, which `seen_at` would not match.
        self.seen_at = None;
        let mut sets = self.run_within(statement.clone(), timeout).await?.into_iter();
        let before = sets.by_ref().take(preceding).collect();
        let observation = sets.by_ref().take(OBSERVATION_RESULT_SETS).collect();
        let observation = self.parse(statement, parse_observation(&observation))?;
        self.seen_at = Some(Instant::now());
        Ok(Observed {
            before,
            observation,
            after: sets.collect(),
        })
    }

    pub(super) fn parse<T>(&self, statement: &Statement, parsed: Result<T, RowParseError>) -> Result<T, DatabaseError> {
        parsed.map_err(|detail| DatabaseError::Malformed {
            site: self.connector.address.site.clone(),
            statement: statement.display_text().to_owned(),
            detail,
        })
    }
}
