//! Authority over a server's role: a lock that one session has at a time.

use std::time::Duration;

use bloodraven_ports::{AuthorityTaken, DatabaseError};
use tokio::time::Instant;

use super::MysqlSession;
use crate::rows::{column, only_row};
use crate::settle::NO_SUCH_THREAD;
use crate::statement::{AUTHORITY_LOCK, Statement};

/// How often we look whether a killed session is gone; a look costs 0.1 ms.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// `ER_KILL_DENIED_ERROR`: the session belongs to an account that ours may not end.
pub(super) const KILL_DENIED: u16 = 1095;

impl MysqlSession {
    /// Takes the authority lock; another session that holds it is ended.
    pub(super) async fn take_lock(&self) -> Result<AuthorityTaken, DatabaseError> {
        let deadline = Instant::now() + self.statement_timeout();
        let mut ended = None;
        loop {
            match self.try_authority().await? {
                (true, _) => return Ok(AuthorityTaken { ended }),
                (false, Some(holder)) if Instant::now() >= deadline => return Err(self.authority_held(holder)),
                (false, Some(holder)) => {
                    self.end_holder(holder, deadline).await?;
                    ended = Some(holder);
                }
                // It was given back between the two looks.
                (false, None) => {}
            }
        }
    }

    /// Ends a session; one that is gone already is no error.
    pub(super) async fn end(&self, session: u64) -> Result<(), DatabaseError> {
        match self.change(&format!("KILL CONNECTION {session}")).await {
            Err(DatabaseError::Refused {
                code: NO_SUCH_THREAD, ..
            }) => Ok(()),
            outcome => outcome,
        }
    }

    /// Takes the authority lock if it is free or ours; else says which session holds it, if one still does.
    async fn try_authority(&self) -> Result<(bool, Option<u64>), DatabaseError> {
        let statement = Statement::reading(format!(
            "SELECT IF(IS_USED_LOCK('{AUTHORITY_LOCK}') = CONNECTION_ID(), 1, GET_LOCK('{AUTHORITY_LOCK}', 0)) AS taken, \
             IS_USED_LOCK('{AUTHORITY_LOCK}') AS holder"
        ));
        self.read(statement, self.statement_timeout(), |answer| {
            let row = only_row(answer, 0)?;
            let taken: Option<bool> = column(row, "taken")?;
            Ok((taken.unwrap_or(false), column(row, "holder")?))
        })
        .await
    }

    /// Ends the holder of the authority lock and waits until it is no longer listed.
    async fn end_holder(&self, holder: u64, deadline: Instant) -> Result<(), DatabaseError> {
        match self.end(holder).await {
            Err(DatabaseError::Refused { code: KILL_DENIED, .. }) => return Err(self.authority_held(holder)),
            outcome => outcome?,
        }
        loop {
            let statement = Statement::reading(format!(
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
                return Err(self.authority_held(holder));
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    fn authority_held(&self, holder: u64) -> DatabaseError {
        DatabaseError::AuthorityHeld {
            site: self.connector.address.site.clone(),
            holder,
        }
    }
}
