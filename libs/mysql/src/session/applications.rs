//! Which sessions of a server do an application's work.

use bloodraven_ports::{ApplicationSession, DatabaseError};

use super::MysqlSession;
use crate::rows;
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

impl MysqlSession {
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
    /// fence stops it too. The guard's run is none either: it lasts as long as its server, and must not be ended.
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
             WHERE id <> CONNECTION_ID() AND command NOT IN ({commands}) AND user NOT IN ({users}, 'bloodraven_guard') ORDER BY id"
        ))
        .shown_as("SELECT application sessions FROM information_schema.processlist")
    }
}
