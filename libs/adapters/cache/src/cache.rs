//! The implementation of the `Cache` port for real servers.

use std::time::Duration;

use bloodraven_ports::{Cache, CacheAddress, CacheError, CacheTakeover, ConfirmedTakeover, TakeoverError};
use bloodraven_types::cache::{CacheEngine, CacheReport};
use redis::{Pipeline, cmd};

use crate::connections::{self, Connection, Connections};
use crate::options::{CacheOptions, CachePasswords};
use crate::{clients, observe, replication_user, sample, snapshot, takeover};

/// Cache servers over the Redis protocol. Clones share connections and passwords.
#[derive(Clone)]
pub struct RedisCache {
    connections: Connections,
}

impl RedisCache {
    /// Creates a client. Connections are opened on first use.
    pub fn new(options: CacheOptions, passwords: CachePasswords) -> Self {
        Self {
            connections: Connections::new(options, passwords),
        }
    }

    /// Returns the connection to the pool if the server responded on it.
    fn release_connection<T>(&self, connection: Connection, answer: Result<T, CacheError>) -> Result<T, CacheError> {
        match answer {
            Ok(_) | Err(CacheError::Refused { .. } | CacheError::Loading { .. }) => self.connections.put(connection),
            Err(CacheError::Unresponsive { .. } | CacheError::Exited { .. } | CacheError::Malformed { .. }) => {}
        }
        answer
    }
}

/// Sends `REPLICAOF`, and restarts a connection attempt that hangs.
///
/// Valkey and Redis ignore a `REPLICAOF` that names their current master, and wait a minute for a TCP connection. That happens when a
/// Service still routed the first packet to the master's deleted pod. Naming another port for an instant cancels the attempt, and keeps
/// the data and the offset.
async fn replicate_from(connection: &mut Connection, master: &CacheAddress) -> Result<(), CacheError> {
    let replicaof = |port: u16| cmd("REPLICAOF").arg(&master.host).arg(port).to_owned();
    let reply = connection.query(&replicaof(master.port), "REPLICAOF").await?;
    if !connections::text(&reply).is_some_and(|reply| reply.contains("Already connected")) {
        return Ok(());
    }
    let role = connection.query(&cmd("ROLE"), "ROLE").await?;
    let state = role.as_sequence().and_then(|fields| connections::text(fields.get(3)?));
    if state.as_deref() == Some("connecting") {
        let mut commands = Pipeline::new();
        commands.add_command(replicaof(0)).add_command(replicaof(master.port));
        connection.query_all(&commands, "REPLICAOF").await?;
    }
    Ok(())
}

impl Cache for RedisCache {
    async fn observe(&self, at: &CacheAddress) -> Result<CacheReport, CacheError> {
        let (connection, seen) = observe::connect(&self.connections, at).await?;
        self.release_connection(connection, Ok(seen))
    }

    async fn has_keys_of(&self, master: &CacheAddress, replica: &CacheAddress) -> Result<bool, CacheError> {
        let (mut master, mut replica) =
            tokio::try_join!(self.connections.open(master), self.connections.open(replica))?;
        sample::has_keys_of(&mut master, &mut replica).await
    }

    async fn is_online(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<bool, CacheError> {
        let seen = self.observe(master).await?;
        // Dragonfly's takeover uses the replica's own connection, so the master's replica list does not matter.
        Ok(seen.engine == CacheEngine::Dragonfly
            || takeover::find_replica_entry(&self.connections, replica, &seen)
                .await
                .is_some_and(|listed| listed.online))
    }

    async fn take_over(&self, takeover: &CacheTakeover) -> Result<ConfirmedTakeover, TakeoverError> {
        takeover::take_over(&self.connections, takeover).await
    }

    async fn replicate_from(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<(), CacheError> {
        self.connections.check_allowed(master)?;
        let mut connection = self.connections.take(replica).await?;
        replication_user::use_group_user(&self.connections, &mut connection).await?;
        let answer = replicate_from(&mut connection, master).await;
        self.release_connection(connection, answer)
    }

    async fn protect_replicas(
        &self,
        master: &CacheAddress,
        replication_id: &str,
        replicas: &[CacheAddress],
    ) -> Result<bool, CacheError> {
        replication_user::protect_replicas(&self.connections, master, replication_id, replicas).await
    }

    async fn reconnect(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<(), CacheError> {
        let (mut connection, seen) = observe::connect(&self.connections, master).await?;
        if seen.engine == CacheEngine::Dragonfly {
            self.connections.put(connection);
            return self.replicate_from(replica, master).await;
        }
        // Valkey and Redis ignore a `REPLICAOF` that names their current master. Neither end of a stalled connection
        // would notice the other closing it, so both ends close it.
        if let Some(listed) = takeover::find_replica_entry(&self.connections, replica, &seen).await {
            clients::kill_replica(&mut connection, &listed.host).await?;
        }
        self.connections.put(connection);
        let (mut connection, _) = observe::connect(&self.connections, replica).await?;
        let answer = clients::kill_type(&mut connection, "MASTER").await;
        self.release_connection(connection, answer).map(drop)
    }

    async fn promote(&self, replica: &CacheAddress) -> Result<(), CacheError> {
        let mut connection = self.connections.take(replica).await?;
        let mut command = cmd("REPLICAOF");
        command.arg("NO").arg("ONE");
        let answer = connection.query(&command, "REPLICAOF NO ONE").await;
        self.release_connection(connection, answer).map(drop)
    }

    async fn disconnect_clients(&self, at: &CacheAddress) -> Result<u64, CacheError> {
        let (mut connection, seen) = observe::connect(&self.connections, at).await?;
        let answer = match seen.engine {
            CacheEngine::Dragonfly => clients::kill_each(&mut connection, |_| true).await,
            CacheEngine::Valkey | CacheEngine::Redis => clients::kill_type(&mut connection, "NORMAL").await,
        };
        self.release_connection(connection, answer)
    }

    async fn disconnect_stalled_clients(&self, at: &CacheAddress) -> Result<u64, CacheError> {
        let (mut connection, seen) = observe::connect(&self.connections, at).await?;
        let answer = match seen.engine {
            CacheEngine::Dragonfly => clients::kill_each(&mut connection, |client| client.is_stalled()).await,
            // These engines buffer replies, so no client can block their failover.
            CacheEngine::Valkey | CacheEngine::Redis => Ok(0),
        };
        self.release_connection(connection, answer)
    }

    async fn pause_writes(&self, at: &CacheAddress, duration: Duration) -> Result<(), CacheError> {
        let mut connection = self.connections.take(at).await?;
        let mut command = cmd("CLIENT");
        command.arg("PAUSE").arg(duration.as_millis().to_string()).arg("WRITE");
        let answer = connection.query(&command, "CLIENT PAUSE").await;
        self.release_connection(connection, answer).map(drop)
    }

    async fn resume_writes(&self, at: &CacheAddress) -> Result<(), CacheError> {
        let mut connection = self.connections.take(at).await?;
        let answer = connection.query(cmd("CLIENT").arg("UNPAUSE"), "CLIENT UNPAUSE").await;
        self.release_connection(connection, answer).map(drop)
    }

    async fn start_save(&self, at: &CacheAddress) -> Result<bool, CacheError> {
        let mut connection = self.connections.take(at).await?;
        let answer = snapshot::start(&mut connection).await;
        self.release_connection(connection, answer)
    }

    async fn save_result(&self, at: &CacheAddress) -> Result<Option<bool>, CacheError> {
        let mut connection = self.connections.take(at).await?;
        let answer = snapshot::result(&mut connection).await;
        self.release_connection(connection, answer)
    }
}
