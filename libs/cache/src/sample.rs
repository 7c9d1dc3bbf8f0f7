//! Whether a restarted master still has the data of its replica.
//!
//! Offsets cannot show this, because the master has a new replication ID. Key counts cannot either: sessions expire as
//! fast as they are created, so an old snapshot has as many keys as a current one. The check therefore compares a
//! sample of the keys.

use bloodraven_ports::CacheError;
use redis::{Pipeline, Value, cmd};

use crate::connections::Connection;
use crate::info::databases;
use crate::observe::{malformed, number, section, text};

/// How many keys of each database are compared. `SCAN` returns them in the order of their hashes, so they are a random sample.
const SAMPLE_SIZE: usize = 1000;
/// The maximum number of `SCAN` calls per database. A sparse table yields few keys per call.
const MAX_SCANS: usize = 8;
/// A key that expires within this many milliseconds may have expired on the master already.
const EXPIRY_MARGIN_MS: i64 = 5000;

/// Whether `master` has every sampled key of `replica`. Changes the selected database of both connections.
pub(crate) async fn has_keys_of(master: &mut Connection, replica: &mut Connection) -> Result<bool, CacheError> {
    let keyspace = replica.query(&section("keyspace"), "INFO keyspace").await?;
    let databases = text(&keyspace).as_deref().and_then(databases);
    let databases = databases.ok_or_else(|| malformed(replica, "INFO keyspace", "no databases".to_owned()))?;
    for (database, _) in databases.into_iter().filter(|(_, keys)| *keys > 0) {
        let mut select = cmd("SELECT");
        select.arg(database);
        tokio::try_join!(master.query(&select, "SELECT"), replica.query(&select, "SELECT"))?;
        let keys = sample_keys(replica).await?;
        let found = query_each_key(master, "EXISTS", &keys).await?;
        let missing = keys
            .into_iter()
            .zip(found)
            .filter(|(_, found)| number(found) != Some(1));
        let missing: Vec<Vec<u8>> = missing.map(|(key, _)| key).collect();
        let is_live = |ttl: &Value| matches!(ttl, Value::Int(ttl) if *ttl == -1 || *ttl > EXPIRY_MARGIN_MS);
        if query_each_key(replica, "PTTL", &missing).await?.iter().any(is_live) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn sample_keys(connection: &mut Connection) -> Result<Vec<Vec<u8>>, CacheError> {
    let (mut keys, mut cursor) = (Vec::new(), 0_u64);
    for _ in 0..MAX_SCANS {
        let mut scan = cmd("SCAN");
        scan.arg(cursor).arg("COUNT").arg(SAMPLE_SIZE);
        let answer = connection.query(&scan, "SCAN").await?;
        let page: Result<(u64, Vec<Vec<u8>>), _> = redis::from_redis_value_ref(&answer);
        // The parser's message would quote keys, which may be session tokens.
        let (next, found) = page.map_err(|_| malformed(connection, "SCAN", "expected a cursor and keys".to_owned()))?;
        keys.extend(found);
        cursor = next;
        if cursor == 0 || keys.len() >= SAMPLE_SIZE {
            break;
        }
    }
    Ok(keys)
}

async fn query_each_key(
    connection: &mut Connection,
    command: &str,
    keys: &[Vec<u8>],
) -> Result<Vec<Value>, CacheError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut commands = Pipeline::new();
    for key in keys {
        commands.cmd(command).arg(key.as_slice());
    }
    connection.query_all(&commands, command).await
}
