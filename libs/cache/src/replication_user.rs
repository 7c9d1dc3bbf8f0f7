//! Chooses the user with which a replica logs in to its master.
//!
//! A Valkey or Redis replica copies whatever its master has after a restart, even nothing. It therefore gets a user that exists
//! only in the master's memory. A restarted master rejects it until the controllers have compared their data.

use bloodraven_ports::{CacheAddress, CacheError};
use redis::{Pipeline, Value, cmd};
use secrecy::ExposeSecret;

use crate::connections::{Connection, Connections};
use crate::observe::{info, section, text};
use crate::options::CacheCredentials;

/// The user that `AUTH` logs in as when it is given only a password.
const DEFAULT_USER: &str = "default";
const VOLATILE_USER: &str = "bloodraven-replica";

/// A server's `masteruser` and `masterauth`. An empty text means that the setting is absent.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Login<'a> {
    user: &'a str,
    password: &'a str,
}

impl<'a> Login<'a> {
    fn of_group(credentials: Option<&'a CacheCredentials>) -> Self {
        credentials.map_or_else(Self::default, |credentials| Self {
            user: credentials.username.as_deref().unwrap_or_default(),
            password: credentials.password.expose_secret(),
        })
    }

    /// A replica without a password sends no `AUTH` at all.
    const fn volatile(self) -> Self {
        Self {
            user: VOLATILE_USER,
            password: if self.password.is_empty() {
                "none"
            } else {
                self.password
            },
        }
    }

    const fn effective_user(self) -> &'a str {
        if self.user.is_empty() { DEFAULT_USER } else { self.user }
    }

    /// Whether an administrator has given the server a replication account other than the group's.
    fn is_foreign_to(self, group: Self) -> bool {
        let is_groups = self.effective_user() == group.effective_user() && !group.password.is_empty();
        !self.password.is_empty() && self.user != VOLATILE_USER && !is_groups
    }
}

/// Makes a server replicate with the group's credentials, which every master accepts.
pub(crate) async fn use_group_user(connections: &Connections, connection: &mut Connection) -> Result<(), CacheError> {
    let credentials = connections.credentials(&connection.address);
    let group = Login::of_group(credentials.as_ref());
    set_login(connection, group, group).await.map(drop)
}

/// See [`bloodraven_ports::Cache::protect_replicas`].
pub(crate) async fn protect_replicas(
    connections: &Connections,
    master: &CacheAddress,
    replication_id: &str,
    replicas: &[CacheAddress],
) -> Result<bool, CacheError> {
    let credentials = connections.credentials(master);
    let group = Login::of_group(credentials.as_ref());
    let mut connection = connections.take(master).await?;
    // The connection does not outlive the process, so a restarted master cannot get the user.
    let replication = connection.query(&section("replication"), "INFO").await?;
    if info(&connection, &replication)?.get("master_replid") != Some(replication_id) {
        return Err(CacheError::Unresponsive {
            site: master.site.clone(),
            detail: "its replication ID has changed since it was probed".to_owned(),
        });
    }
    // A takeover would otherwise spend a round trip on this while writes are stopped.
    set_login(&mut connection, group, group).await?;
    let has_user = match create_volatile_user(&mut connection, group).await {
        Err(CacheError::Refused { .. }) => false,
        created => created?,
    };
    connections.put(connection);
    let (wanted, mut are_protected) = (if has_user { group.volatile() } else { group }, has_user);
    for replica in replicas {
        let mut connection = connections.take(replica).await?;
        are_protected &= set_login(&mut connection, group, wanted).await?;
        connections.put(connection);
    }
    Ok(are_protected)
}

/// Returns false if the user would let in clients that the server rejects so far.
async fn create_volatile_user(connection: &mut Connection, group: Login<'_>) -> Result<bool, CacheError> {
    if group.password.is_empty() {
        let own = connection.query(cmd("ACL").arg("WHOAMI"), "ACL WHOAMI").await?;
        if text(&own).as_deref() != Some(DEFAULT_USER) {
            return Ok(false);
        }
    }
    let mut command = cmd("ACL");
    command
        .arg(&[
            "SETUSER",
            VOLATILE_USER,
            "reset",
            "on",
            "+psync",
            "+sync",
            "+replconf",
            "+ping",
        ])
        .arg(format!(">{}", group.volatile().password));
    connection.query(&command, "ACL SETUSER").await.map(|_| true)
}

/// Returns whether the server now has the `wanted` login. A server that has its own replication account or rejects `CONFIG` is left
/// unchanged, because an administrator has configured it.
async fn set_login(connection: &mut Connection, group: Login<'_>, wanted: Login<'_>) -> Result<bool, CacheError> {
    let mut read = Pipeline::new();
    for name in ["masteruser", "masterauth"] {
        read.cmd("CONFIG").arg("GET").arg(name);
    }
    let answers = connection.query_each(&read, "CONFIG GET").await?;
    let [Ok(user), Ok(password)] = answers.as_slice() else {
        return Ok(false);
    };
    let current = Login {
        user: &setting(user),
        password: &setting(password),
    };
    if current.is_foreign_to(group) {
        return Ok(false);
    }
    let mut write = Pipeline::new();
    if current.effective_user() != wanted.effective_user() {
        write.cmd("CONFIG").arg("SET").arg("masteruser").arg(wanted.user);
    }
    if current.password != wanted.password {
        write.cmd("CONFIG").arg("SET").arg("masterauth").arg(wanted.password);
    }
    if write.is_empty() {
        return Ok(true);
    }
    Ok(connection
        .query_each(&write, "CONFIG SET")
        .await?
        .iter()
        .all(Result::is_ok))
}

/// The value in a `CONFIG GET` reply.
fn setting(answer: &Value) -> String {
    let pair: Vec<String> = redis::from_redis_value_ref(answer).unwrap_or_default();
    pair.into_iter().nth(1).unwrap_or_default()
}
