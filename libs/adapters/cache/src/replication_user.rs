//! Chooses the user with which a replica logs in to its master.
//!
//! A Valkey or Redis replica copies whatever its master has after a restart, even nothing. It therefore gets a user that exists
//! only in the master's memory. A restarted master rejects it until the controllers have compared their data.

use bloodraven_ports::{CacheAddress, CacheError};
use redis::{Pipeline, Value, cmd};
use secrecy::ExposeSecret;

use crate::connections::{Connection, Connections, text};
use crate::observe::{info, section};

/// The user that `AUTH` logs in as when it is given only a password.
const DEFAULT_USER: &str = "default";
const VOLATILE_USER: &str = "bloodraven-replica";
/// The statistics of the commands that write the users to a file.
const STORING_COMMANDS: [&str; 2] = ["cmdstat_config|rewrite", "cmdstat_acl|save"];

/// A server's `masteruser` and `masterauth`. An empty text means that the setting is absent.
#[derive(Default)]
struct Login {
    user: String,
    password: String,
}

impl Login {
    fn of_group(connections: &Connections, address: &CacheAddress) -> Self {
        connections
            .credentials(address)
            .map_or_else(Self::default, |credentials| Self {
                user: credentials.username.unwrap_or_default(),
                password: credentials.password.expose_secret().to_owned(),
            })
    }

    /// `None` if the server has its own replication account or rejects `CONFIG`. An administrator has configured it then.
    async fn read(connection: &mut Connection, group: &Self) -> Result<Option<Self>, CacheError> {
        let mut read = Pipeline::new();
        for name in ["masteruser", "masterauth"] {
            read.cmd("CONFIG").arg("GET").arg(name);
        }
        let answers = connection.query_each(&read, "CONFIG GET").await?;
        let [Ok(user), Ok(password)] = answers.as_slice() else {
            return Ok(None);
        };
        let login = Self {
            user: setting(user),
            password: setting(password),
        };
        let is_groups = login.effective_user() == group.effective_user() && !group.password.is_empty();
        Ok((login.password.is_empty() || login.user == VOLATILE_USER || is_groups).then_some(login))
    }

    /// Returns whether the server now has this login.
    async fn write(&self, connection: &mut Connection, group: &Self) -> Result<bool, CacheError> {
        let Some(current) = Self::read(connection, group).await? else {
            return Ok(false);
        };
        let mut write = Pipeline::new();
        if current.effective_user() != self.effective_user() {
            write.cmd("CONFIG").arg("SET").arg("masteruser").arg(&self.user);
        }
        if current.password != self.password {
            write.cmd("CONFIG").arg("SET").arg("masterauth").arg(&self.password);
        }
        Ok(write.is_empty()
            || connection
                .query_each(&write, "CONFIG SET")
                .await?
                .iter()
                .all(Result::is_ok))
    }

    fn effective_user(&self) -> &str {
        if self.user.is_empty() { DEFAULT_USER } else { &self.user }
    }
}

/// Makes a server replicate with the group's credentials, which every master accepts.
pub(crate) async fn use_group_user(connections: &Connections, connection: &mut Connection) -> Result<(), CacheError> {
    let group = Login::of_group(connections, &connection.address);
    group.write(connection, &group).await.map(drop)
}

/// Lets a master log in to the target of its takeover. It keeps the volatile user if it can, so that it is never unprotected.
pub(crate) async fn prepare_handover(
    connections: &Connections,
    source: &mut Connection,
    target: &mut Connection,
) -> Result<(), CacheError> {
    let group = Login::of_group(connections, &source.address);
    match Login::read(source, &group).await? {
        Some(login)
            if login.user != VOLATILE_USER || !create_volatile_user(target, &login.password, &group).await? =>
        {
            group.write(source, &group).await.map(drop)
        }
        Some(_) | None => Ok(()),
    }
}

/// See [`bloodraven_ports::Cache::protect_replicas`].
pub(crate) async fn protect_replicas(
    connections: &Connections,
    master: &CacheAddress,
    replication_id: &str,
    replicas: &[CacheAddress],
) -> Result<bool, CacheError> {
    let (group, mut connection) = (Login::of_group(connections, master), connections.take(master).await?);
    // The connection does not outlive the process, so a restarted master cannot get the user.
    let replication = connection.query(&section("replication"), "INFO").await?;
    if info(&connection, &replication)?.get("master_replid") != Some(replication_id) {
        return Err(CacheError::Unresponsive {
            site: master.site.clone(),
            detail: "its replication ID has changed since it was probed".to_owned(),
        });
    }
    let statistics = connection.query(&section("commandstats"), "INFO").await?;
    let statistics = info(&connection, &statistics)?;
    // The password changes whenever it may have been stored.
    let stores = STORING_COMMANDS
        .map(|name| statistics.get(name).unwrap_or_default())
        .concat();
    let volatile = Login {
        user: VOLATILE_USER.to_owned(),
        password: format!("{}:{replication_id}:{stores}", group.password),
    };
    let mut are_protected = create_volatile_user(&mut connection, &volatile.password, &group).await?;
    let wanted = if are_protected { &volatile } else { &group };
    wanted.write(&mut connection, &group).await?;
    connections.put(connection);
    for replica in replicas {
        let mut connection = connections.take(replica).await?;
        are_protected &= wanted.write(&mut connection, &group).await?;
        connections.put(connection);
    }
    Ok(are_protected)
}

/// Returns false if the server refuses, or if the user would let in clients that it rejects so far.
async fn create_volatile_user(connection: &mut Connection, password: &str, group: &Login) -> Result<bool, CacheError> {
    let created = async {
        if group.password.is_empty() {
            let own = connection.query(cmd("ACL").arg("WHOAMI"), "ACL WHOAMI").await?;
            if text(&own).as_deref() != Some(DEFAULT_USER) {
                return Ok(false);
            }
        }
        let mut command = cmd("ACL");
        command
            .arg(&["SETUSER", VOLATILE_USER, "reset", "on"])
            .arg(&["+psync", "+sync", "+replconf", "+ping"]);
        connection
            .query(command.arg(format!(">{password}")), "ACL SETUSER")
            .await
            .map(|_| true)
    };
    match created.await {
        Err(CacheError::Refused { .. }) => Ok(false),
        created => created,
    }
}

/// The value in a `CONFIG GET` reply.
fn setting(answer: &Value) -> String {
    let pair: Vec<String> = redis::from_redis_value_ref(answer).unwrap_or_default();
    pair.into_iter().nth(1).unwrap_or_default()
}
