//! Whether a restarted master still has the data of its replica.
//!
//! Offsets cannot say so, since the master has a new replication ID. Nor can the number of keys: sessions expire as fast as they are
//! created, so an old snapshot has as many as a current one. A sample of the keys themselves can.

use bloodraven_ports::CacheError;
use redis::{Pipeline, Value, cmd};

use crate::connections::Connection;
use crate::info::databases;
use crate::observe::{malformed, number, section, text};

/// How many keys of each database are compared. `SCAN` returns them in the order of their hashes, so they are a random sample.
const SAMPLE: usize = 1000;
/// How many `SCAN` calls are made for one database at most. A sparse table yields few keys in each.
const SCANS: usize = 8;
/// A key that expires within this many milliseconds may have expired on the master already.
const EXPIRES_SOON: i64 = 5000;

/// Whether `master` has every sampled key of `replica`. Leaves both connections in any database.
pub(crate) async fn has_keys_of(master: &mut Connection, replica: &mut Connection) -> Result<bool, CacheError> {
    let keyspace = replica.ask(&section("keyspace"), "INFO keyspace").await?;
    let databases = text(&keyspace).as_deref().and_then(databases);
    let databases = databases.ok_or_else(|| malformed(replica, "INFO keyspace", "no databases".to_owned()))?;
    for (database, _) in databases.into_iter().filter(|(_, keys)| *keys > 0) {
        let mut select = cmd("SELECT");
        select.arg(database);
        tokio::try_join!(master.ask(&select, "SELECT"), replica.ask(&select, "SELECT"))?;
        let keys = sample(replica).await?;
        let found = for_each(master, "EXISTS", &keys).await?;
        let missing = keys
            .into_iter()
            .zip(found)
            .filter(|(_, found)| number(found) != Some(1));
        let missing: Vec<Vec<u8>> = missing.map(|(key, _)| key).collect();
        let is_live = |ttl: &Value| matches!(ttl, Value::Int(ttl) if *ttl == -1 || *ttl > EXPIRES_SOON);
        if for_each(replica, "PTTL", &missing).await?.iter().any(is_live) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn sample(connection: &mut Connection) -> Result<Vec<Vec<u8>>, CacheError> {
    let (mut keys, mut cursor) = (Vec::new(), 0_u64);
    for _ in 0..SCANS {
        let mut scan = cmd("SCAN");
        scan.arg(cursor).arg("COUNT").arg(SAMPLE);
        let answer = connection.ask(&scan, "SCAN").await?;
        let page: Result<(u64, Vec<Vec<u8>>), _> = redis::from_redis_value_ref(&answer);
        // The parser's message would quote keys, which may be session tokens.
        let (next, found) = page.map_err(|_| malformed(connection, "SCAN", "no cursor and keys".to_owned()))?;
        keys.extend(found);
        cursor = next;
        if cursor == 0 || keys.len() >= SAMPLE {
            break;
        }
    }
    Ok(keys)
}

async fn for_each(connection: &mut Connection, command: &str, keys: &[Vec<u8>]) -> Result<Vec<Value>, CacheError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut commands = Pipeline::new();
    for key in keys {
        commands.cmd(command).arg(key.as_slice());
    }
    connection.ask_all(&commands, command).await
}
