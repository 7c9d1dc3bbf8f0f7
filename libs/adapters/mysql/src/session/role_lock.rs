//! The role lock: only the session that holds it may change a server's role.

use std::time::Duration;

use bloodraven_ports::{ApplicationSession, DatabaseError, KillScope, RoleLockAcquired};
use bloodraven_types::session::NamedSession;
use bloodraven_types::sql::KILL_ROLE;
use tokio::time::Instant;

use super::MysqlSession;
use super::applications::parse_application_sessions;
use crate::proxies::has_proxies_column;
use crate::rows::{ResultSets, RowParseError, column, only_row};
use crate::settle::NO_SUCH_THREAD;
use crate::statement::{ROLE_LOCK, Statement, quoted};

/// Interval between checks for a killed session. A check takes about 0.1 ms.
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl MysqlSession {
    /// Acquires the role lock, killing any other session that holds it.
    pub(super) async fn take_over_role_lock(&mut self) -> Result<RoleLockAcquired, DatabaseError> {
        let deadline = Instant::now() + self.statement_timeout();
        let mut ended = None;
        loop {
            let attempt = Statement::read_only(try_lock_statement()).with_display_text("SELECT GET_LOCK()");
            let attempt = self.read(attempt, self.statement_timeout(), parse_lock_attempt).await?;
            self.had_proxies = attempt.has_proxies;
            match (attempt.is_taken, attempt.holder) {
                (true, _) => return Ok(RoleLockAcquired { killed_holder: ended }),
                (false, Some(holder)) if Instant::now() >= deadline => return Err(self.lock_held_error(holder)),
                (false, Some(holder)) => {
                    self.kill_holder(holder, deadline).await?;
                    ended = Some(holder);
                }
                // The lock was released between `GET_LOCK` and `IS_USED_LOCK`.
                (false, None) => {}
            }
        }
    }

    pub(super) async fn read_protected_holder(&self) -> Result<Option<ApplicationSession>, DatabaseError> {
        let statement = Statement::read_only(format!(
            "SELECT id AS id, user AS user, host AS host, time AS time FROM information_schema.processlist \
             WHERE id = IS_USED_LOCK('{ROLE_LOCK}') AND user <> {} \
             AND NOT EXISTS (SELECT 1 FROM information_schema.applicable_roles WHERE role_name = '{KILL_ROLE}')",
            quoted(&self.connector.options.user)
        ))
        .with_display_text("SELECT the holder of the role lock");
        let mut holders = self
            .read(statement, self.statement_timeout(), parse_application_sessions)
            .await?;
        Ok(holders.pop())
    }

    /// Kills a session. Succeeds if the session no longer exists.
    pub(super) async fn kill_session(&self, session: u64) -> Result<(), DatabaseError> {
        match self.execute_change(&format!("KILL CONNECTION {session}")).await {
            Err(DatabaseError::Refused {
                code: NO_SUCH_THREAD, ..
            }) => Ok(()),
            outcome => outcome,
        }
    }

    /// Kills a session that may have `SYSTEM_USER`. The account activates its role for that only if it has to.
    pub(super) async fn kill_any_session(&self, session: u64) -> Result<(), DatabaseError> {
        match self.kill_session(session).await {
            Err(denied) if denied.is_kill_denied() => {
                let administrator = NamedSession {
                    id: session,
                    user: String::new(),
                    what: String::new(),
                };
                let survivors = self.kill_sessions(&[administrator], KillScope::Administrators).await?;
                if survivors.is_empty() { Ok(()) } else { Err(denied) }
            }
            outcome => outcome,
        }
    }

    /// Kills the holder of the role lock and waits until it disappears from the process list.
    async fn kill_holder(&self, holder: u64, deadline: Instant) -> Result<(), DatabaseError> {
        match self.kill_any_session(holder).await {
            Err(error) if error.is_kill_denied() => return Err(self.lock_held_error(holder)),
            outcome => outcome?,
        }
        loop {
            let statement = Statement::read_only(format!(
                "SELECT EXISTS (SELECT 1 FROM information_schema.processlist WHERE id = {holder}) AS is_listed"
            ));
            let is_listed: bool = self
                .read(statement, self.statement_timeout(), |answer| {
                    column(only_row(answer, 0)?, "is_listed")
                })
                .await?;
            if !is_listed {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(self.lock_held_error(holder));
            }
            tokio::time::sleep(KILL_POLL_INTERVAL).await;
        }
    }

    fn lock_held_error(&self, holder: u64) -> DatabaseError {
        DatabaseError::RoleLockHeld {
            site: self.connector.address.site.clone(),
            holder,
        }
    }
}

/// The statement that acquires the role lock if it is free. It also checks for proxies, which saves the fencer a round
/// trip.
pub(super) fn try_lock_statement() -> String {
    format!(
        "SELECT IF(IS_USED_LOCK('{ROLE_LOCK}') = CONNECTION_ID(), 1, GET_LOCK('{ROLE_LOCK}', 0)) AS taken, \
         IS_USED_LOCK('{ROLE_LOCK}') AS holder, {}",
        has_proxies_column()
    )
}

/// The result of [`try_lock_statement`].
pub(super) struct LockAttempt {
    pub(super) is_taken: bool,
    holder: Option<u64>,
    pub(super) has_proxies: bool,
}

pub(super) fn parse_lock_attempt(answer: &ResultSets) -> Result<LockAttempt, RowParseError> {
    let row = only_row(answer, 0)?;
    let taken: Option<bool> = column(row, "taken")?;
    Ok(LockAttempt {
        is_taken: taken.unwrap_or(false),
        holder: column(row, "holder")?,
        has_proxies: column(row, "has_proxies")?,
    })
}

pub(super) fn release_statement() -> String {
    format!("DO RELEASE_LOCK('{ROLE_LOCK}')")
}
