//! The port on real servers.

use bloodraven_ports::{Cache, CacheAddress, CacheError, CacheTaken, CacheTakeover, TakeoverError};
use bloodraven_types::cache::CacheObservation;
use redis::{Cmd, Value, cmd};

use crate::connections::{Connection, Connections};
use crate::observe;
use crate::options::{CacheOptions, CachePasswords};
use crate::takeover;

/// Cache servers over the Redis protocol. Clones share connections and passwords.
#[derive(Clone)]
pub struct RedisCache {
    connections: Connections,
}

impl RedisCache {
    /// No connection yet.
    pub fn new(options: CacheOptions, passwords: CachePasswords) -> Self {
        Self {
            connections: Connections::new(options, passwords),
        }
    }

    /// One command on the warm connection, which stays warm if it was answered.
    async fn one(&self, at: &CacheAddress, command: &Cmd, shown: &str) -> Result<Value, CacheError> {
        let mut connection = self.connections.take(at).await?;
        let answer = connection.ask(command, shown).await;
        self.keep(connection, &answer);
        answer
    }

    fn keep<T>(&self, connection: Connection, answer: &Result<T, CacheError>) {
        match answer {
            Ok(_) | Err(CacheError::Refused { .. } | CacheError::Loading { .. }) => self.connections.put(connection),
            Err(CacheError::Silent { .. } | CacheError::Gone { .. } | CacheError::Malformed { .. }) => {}
        }
    }

    /// A look changes nothing, so it is repeated once on a new connection when the warm one was cut meanwhile.
    async fn look(&self, at: &CacheAddress) -> Result<CacheObservation, CacheError> {
        let mut connection = self.connections.take(at).await?;
        let seen = observe::observe(&mut connection).await;
        self.keep(connection, &seen);
        seen
    }
}

impl Cache for RedisCache {
    async fn observe(&self, at: &CacheAddress) -> Result<CacheObservation, CacheError> {
        match self.look(at).await {
            Err(CacheError::Silent { .. }) => {
                let mut connection = self.connections.open(at).await?;
                let seen = observe::observe(&mut connection).await;
                self.keep(connection, &seen);
                seen
            }
            seen => seen,
        }
    }

    async fn take_over(&self, takeover: &CacheTakeover) -> Result<CacheTaken, TakeoverError> {
        takeover::take_over(&self.connections, takeover).await
    }

    async fn follow(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<(), CacheError> {
        self.connections.allowed(master)?;
        if let Some(command) = self.connections.replica_login(replica) {
            self.one(replica, &command, "CONFIG SET masterauth").await?;
        }
        let mut command = cmd("REPLICAOF");
        command.arg(&master.host).arg(master.port);
        self.one(replica, &command, "REPLICAOF").await.map(drop)
    }

    async fn lead(&self, replica: &CacheAddress) -> Result<(), CacheError> {
        let mut command = cmd("REPLICAOF");
        command.arg("NO").arg("ONE");
        self.one(replica, &command, "REPLICAOF NO ONE").await.map(drop)
    }

    async fn cut_clients(&self, at: &CacheAddress) -> Result<u64, CacheError> {
        let mut command = cmd("CLIENT");
        command.arg("KILL").arg("TYPE").arg("NORMAL").arg("SKIPME").arg("yes");
        let answer = self.one(at, &command, "CLIENT KILL TYPE NORMAL").await?;
        redis::from_redis_value_ref(&answer).map_err(|error| CacheError::Malformed {
            site: at.site.clone(),
            command: "CLIENT KILL TYPE NORMAL".to_owned(),
            detail: error.to_string(),
        })
    }
}
