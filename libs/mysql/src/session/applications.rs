//! Which sessions of a server do an application's work.

use bloodraven_ports::{ApplicationSession, DatabaseError};

use super::MysqlSession;
use super::authority::KILL_DENIED;
use crate::guard::GUARD_LOCK;
use crate::rows;
use crate::settle::NO_SUCH_THREAD;
use crate::statement::{Statement, quoted};

/// Commands that are no application's: replication and clones by other servers from this one, and the server's own threads.
const OTHER_COMMANDS: [&str; 4] = ["Binlog Dump", "Binlog Dump GTID", "Clone", "Daemon"];

/// Users that are no application's: the server's own threads, accounts that it uses itself, and connections that have not logged in yet.
const OTHER_USERS: [&str; 6] = [
    "system user",
    "event_scheduler",
    "unauthenticated user",
    "mysql.session",
    "mysql.sys",
    "mysql.infoschema",
];

/// After this many sessions that had closed already, a new list is cheaper than further attempts with the old one.
const MAX_CLOSED: usize = 2;

impl MysqlSession {
    /// Sends one `KILL` per session in a single round trip. The server abandons the batch at the first error and names the session in it,
    /// so the batch is resumed after that session. The oldest sessions come first, since they are the least likely to have closed.
    pub(super) async fn kill_batch(&self, sessions: &[ApplicationSession]) -> Result<Vec<u64>, DatabaseError> {
        let mut left: Vec<&ApplicationSession> = sessions.iter().collect();
        let (mut denied, mut closed) = (Vec::new(), 0);
        while !left.is_empty() && closed < MAX_CLOSED {
            let kills: Vec<String> = left
                .iter()
                .map(|session| format!("KILL CONNECTION {}", session.id))
                .collect();
            let Err(error) = self
                .run(Statement::changing(kills.join("; ")).shown_as("KILL CONNECTION"))
                .await
            else {
                break;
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
                // SYSTEM_USER is a privilege of the account, so its other sessions would cost one refusal each.
                denied.push(failed.id);
                denied.extend(
                    left.extract_if(.., |session| session.user == failed.user)
                        .map(|session| session.id),
                );
            } else {
                closed += 1;
            }
        }
        Ok(denied)
    }

    /// The sessions of applications, the oldest first.
    pub(super) async fn applications(&self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        self.read(
            self.application_sessions_statement(),
            self.statement_timeout(),
            |answer| {
                answer
                    .first()
                    .map_or(&[][..], Vec::as_slice)
                    .iter()
                    .map(rows::application_session)
                    .collect()
            },
        )
        .await
    }

    /// The processlist without all that is not an application: every other session counts as one, an administrator's included, since a
    /// fence stops it too. The guard's run is none either: it lasts as long as its server, and must not be ended. Nor are the sessions
    /// of the sidecar, whose account is that of the session holding its lock.
    fn application_sessions_statement(&self) -> Statement {
        let options = &self.connector.options;
        let own_users = [&options.user, &options.replication_user];
        let users = OTHER_USERS
            .into_iter()
            .chain(own_users.map(String::as_str))
            .map(quoted)
            .collect::<Vec<_>>()
            .join(", ");
        let commands = OTHER_COMMANDS.map(quoted).join(", ");
        Statement::reading(format!(
            "SELECT id AS id, user AS user, host AS host, time AS time FROM information_schema.processlist \
             WHERE id <> CONNECTION_ID() AND command NOT IN ({commands}) AND user NOT IN ({users}, 'bloodraven_guard') \
             AND user NOT IN (SELECT user FROM information_schema.processlist WHERE id = IS_USED_LOCK('{GUARD_LOCK}')) ORDER BY id"
        ))
        .shown_as("SELECT application sessions FROM information_schema.processlist")
    }
}
