//! Lists and kills application sessions.

use bloodraven_ports::{ApplicationSession, DatabaseError, KillResult, KillScope};
use bloodraven_types::session::NamedSession;
use bloodraven_types::sql::KILL_ROLE;

use super::MysqlSession;
use crate::guard::GUARD_LOCK;
use crate::rows;
use crate::settle::NO_SUCH_THREAD;
use crate::statement::{Statement, quoted};

/// `ER_KILL_DENIED_ERROR`: this account may not kill sessions of the target's account.
const KILL_DENIED: u16 = 1095;

/// Commands of non-application sessions: replicas and clone recipients reading from this server, and server threads.
const OTHER_COMMANDS: [&str; 4] = ["Binlog Dump", "Binlog Dump GTID", "Clone", "Daemon"];

/// Users of non-application sessions: server threads, internal accounts, and connections that are not yet
/// authenticated.
const OTHER_USERS: [&str; 6] = [
    "system user",
    "event_scheduler",
    "unauthenticated user",
    "mysql.session",
    "mysql.sys",
    "mysql.infoschema",
];

/// After this many sessions turn out to be closed already, fetching a new list is cheaper than continuing with the old
/// one.
const MAX_CLOSED: usize = 2;

/// `KILL` returns before the session's thread has exited. While any is still exiting, the server pauses for these
/// numbers of seconds before it lists the sessions, which is cheaper than another round trip.
const EXIT_PAUSES: [f64; 3] = [0.001, 0.004, 0.016];

/// The result of a batch of `KILL` statements.
struct KillBatch {
    denied: Vec<u64>,
    /// The result sets, if the batch ran to its end.
    results: Option<rows::ResultSets>,
}

impl MysqlSession {
    /// Kills the sessions, and returns the ids of those that the account may not kill.
    pub(super) async fn kill_sessions(
        &self,
        sessions: &[NamedSession],
        scope: KillScope,
    ) -> Result<Vec<u64>, DatabaseError> {
        if scope == KillScope::Applications {
            return Ok(self.kill_batch(sessions, &[]).await?.denied);
        }
        let killed = self.with_system_user(self.kill_batch(sessions, &[])).await?;
        Ok(killed.map_or_else(
            || sessions.iter().map(|session| session.id).collect(),
            |killed| killed.denied,
        ))
    }

    /// Awaits `statements` while the role with `SYSTEM_USER` is active. `None` if the account lacks that role.
    ///
    /// Only a role can lend `SYSTEM_USER` for one statement. The guard's event does not start on a read-only server, and
    /// `KILL` in a stored procedure is checked against its caller, not its definer.
    pub(super) async fn with_system_user<T>(
        &self,
        statements: impl Future<Output = Result<T, DatabaseError>>,
    ) -> Result<Option<T>, DatabaseError> {
        match self.run(Statement::read_only(format!("SET ROLE {KILL_ROLE}"))).await {
            Ok(_) => {}
            Err(DatabaseError::Refused { .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
        let result = statements.await;
        let restored = self.run(Statement::read_only("SET ROLE DEFAULT")).await;
        let result = result?;
        restored.map(|_| Some(result))
    }

    pub(super) async fn kill_and_list(&self, sessions: &[NamedSession]) -> Result<KillResult, DatabaseError> {
        let pause = |seconds| {
            format!(
                "DO SLEEP(IF(EXISTS (SELECT 1 FROM information_schema.processlist WHERE command = 'Killed'), {seconds}, 0))"
            )
        };
        let list = self.application_sessions_statement();
        let following = [EXIT_PAUSES.map(pause).join("; "), list.text().to_owned()];
        let KillBatch { denied, results } = self.kill_batch(sessions, &following).await?;
        let remaining = match results.and_then(|mut results| results.pop()) {
            Some(listed) => self.parse(&list, parse_application_sessions(&vec![listed]))?,
            None => self.list_application_sessions().await?,
        };
        Ok(KillResult { denied, remaining })
    }

    /// Sends one `KILL` per session in a single round trip. The server aborts the batch at the first error, which names
    /// the session, so the batch is resumed after that session. The oldest sessions come first, because they are the
    /// least likely to have closed. The statements in `following` are sent after the last `KILL`. They
    /// list the sessions again, so only a batch that has them may be cut short.
    async fn kill_batch(&self, sessions: &[NamedSession], following: &[String]) -> Result<KillBatch, DatabaseError> {
        let mut left: Vec<&NamedSession> = sessions.iter().collect();
        let (mut denied, mut closed) = (Vec::new(), 0);
        while !left.is_empty() && (closed < MAX_CLOSED || following.is_empty()) {
            let kills: Vec<String> = left
                .iter()
                .map(|session| format!("KILL CONNECTION {}", session.id))
                .chain(following.iter().cloned())
                .collect();
            let batch = Statement::mutating(kills.join("; ")).with_display_text("KILL CONNECTION");
            let error = match self.run(batch).await {
                Ok(results) => {
                    return Ok(KillBatch {
                        denied,
                        results: Some(results),
                    });
                }
                Err(error) => error,
            };
            let DatabaseError::Refused {
                code: code @ (NO_SUCH_THREAD | KILL_DENIED),
                detail,
                ..
            } = &error
            else {
                return Err(error);
            };
            let named = detail
                .split(|c: char| !c.is_ascii_digit())
                .find_map(|digits| digits.parse::<u64>().ok());
            let Some((index, failed)) = left
                .iter()
                .copied()
                .enumerate()
                .find(|(_, session)| Some(session.id) == named)
            else {
                return Err(error);
            };
            left.drain(..=index);
            if *code == KILL_DENIED {
                // `SYSTEM_USER` is a privilege of the account, so killing its other sessions would fail too.
                denied.push(failed.id);
                denied.extend(
                    left.extract_if(.., |session| session.user == failed.user)
                        .map(|session| session.id),
                );
            } else {
                closed += 1;
            }
        }
        Ok(KillBatch { denied, results: None })
    }

    /// Lists application sessions, oldest first.
    pub(super) async fn list_application_sessions(&self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        self.read(
            self.application_sessions_statement(),
            self.statement_timeout(),
            parse_application_sessions,
        )
        .await
    }

    /// Builds the query for application sessions. Administrators' sessions count too, because a fence also stops their
    /// writes. The guard's event is excluded: it runs for the lifetime of the server and must not be killed. The
    /// sidecar's sessions are also excluded; its account is identified by the session that holds the sidecar's lock.
    pub(super) fn application_sessions_statement(&self) -> Statement {
        let options = &self.connector.options;
        let own_users = [&options.user, &options.replication_user];
        let users = OTHER_USERS
            .into_iter()
            .chain(own_users.map(String::as_str))
            .map(quoted)
            .collect::<Vec<_>>()
            .join(", ");
        let commands = OTHER_COMMANDS.map(quoted).join(", ");
        Statement::read_only(format!(
            "SELECT id AS id, user AS user, host AS host, time AS time FROM information_schema.processlist \
             WHERE id <> CONNECTION_ID() AND command NOT IN ({commands}) AND user NOT IN ({users}, 'bloodraven_guard') \
             AND user NOT IN (SELECT user FROM information_schema.processlist WHERE id = IS_USED_LOCK('{GUARD_LOCK}')) ORDER BY id"
        ))
        .with_display_text("SELECT application sessions FROM information_schema.processlist")
    }
}

pub(super) fn parse_application_sessions(
    answer: &rows::ResultSets,
) -> Result<Vec<ApplicationSession>, rows::RowParseError> {
    let sessions = rows::rows(answer, 0).iter();
    sessions.map(rows::parse_application_session).collect()
}
