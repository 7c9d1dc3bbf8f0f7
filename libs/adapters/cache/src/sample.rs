//! Whether a restarted master still has the data of its replica.
//!
//! Offsets cannot show this, because the master has a new replication ID. Key counts cannot either: sessions expire as
//! fast as they are created, so an old snapshot has as many keys as a current one. The check therefore compares a
//! sample of the keys, with their expiry times and string values.

use bloodraven_ports::CacheError;
use redis::{Pipeline, Value, cmd};

use crate::connections::{Connection, text};
use crate::info::databases;
use crate::observe::{malformed, section};

/// How many keys of each database are compared. `SCAN` returns them in the order of their hashes, so they are a random sample.
const SAMPLE_SIZE: usize = 1000;
/// The maximum number of `SCAN` calls per database. A sparse table yields few keys per call.
const MAX_SCANS: usize = 8;
/// A key that expires within this many milliseconds may have expired on the master already.
const EXPIRY_MARGIN_MS: i64 = 5000;

/// How many values of each database are compared. They may be large.
const VALUE_SAMPLE_SIZE: usize = 100;

/// Whether `master` has the current version of every sampled key of `replica`. Changes the selected database of both connections.
pub(crate) async fn has_keys_of(master: &mut Connection, replica: &mut Connection) -> Result<bool, CacheError> {
    let keyspace = replica.query(&section("keyspace"), "INFO keyspace").await?;
    let databases = text(&keyspace).as_deref().and_then(databases);
    let databases = databases.ok_or_else(|| malformed(replica, "INFO keyspace", "no databases".to_owned()))?;
    for (database, _) in databases.into_iter().filter(|(_, keys)| *keys > 0) {
        let mut select = cmd("SELECT");
        select.arg(database);
        tokio::try_join!(master.query(&select, "SELECT"), replica.query(&select, "SELECT"))?;
        let keys = sample_keys(replica).await?;
        let (kept, expected) = tokio::try_join!(
            query_each_key(master, "PTTL", &keys),
            query_each_key(replica, "PTTL", &keys)
        )?;
        if kept
            .iter()
            .zip(&expected)
            .any(|(kept, expected)| is_missing_or_older(kept, expected))
            || has_other_values(master, replica, &keys).await?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Compares two replies to `PTTL`. An earlier expiry reveals a lost renewal, whatever the key's type.
fn is_missing_or_older(master: &Value, replica: &Value) -> bool {
    const NO_KEY: i64 = -2;
    const NO_EXPIRY: i64 = -1;
    let (&Value::Int(master), &Value::Int(replica)) = (master, replica) else {
        return false;
    };
    match (master, replica) {
        (NO_KEY, NO_EXPIRY) => true,
        (NO_EXPIRY, _) => false,
        _ => replica.saturating_sub(master.max(0)) > EXPIRY_MARGIN_MS,
    }
}

/// Whether a string differs. `MGET` returns nil for other types, and for a key that has just expired.
async fn has_other_values(
    master: &mut Connection,
    replica: &mut Connection,
    keys: &[Vec<u8>],
) -> Result<bool, CacheError> {
    let Some(keys) = keys.chunks(VALUE_SAMPLE_SIZE).next() else {
        return Ok(false);
    };
    let mut read = cmd("MGET");
    read.arg(keys);
    let (kept, expected) = match tokio::join!(master.query(&read, "MGET"), replica.query(&read, "MGET")) {
        // An ACL may forbid reading values.
        (Err(CacheError::Refused { .. }), _) | (_, Err(CacheError::Refused { .. })) => return Ok(false),
        (kept, expected) => (kept?, expected?),
    };
    let mut pairs = kept
        .as_sequence()
        .into_iter()
        .flatten()
        .zip(expected.as_sequence().into_iter().flatten());
    Ok(pairs.any(|pair| matches!(pair, (Value::BulkString(kept), Value::BulkString(expected)) if kept != expected)))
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A missing key or a lost renewal counts against the master, but an imminent expiry or a later renewal does not.
    #[test]
    fn expiry_times_reveal_an_old_snapshot() {
        let is_older = |(master, replica)| is_missing_or_older(&Value::Int(master), &Value::Int(replica));
        assert_eq!([(-2, -1), (-2, 60_000), (10_000, 60_000)].map(is_older), [true; 3]);
        assert_eq!(
            [(-1, -1), (-2, -2), (-2, 900), (59_000, 60_000), (90_000, 60_000)].map(is_older),
            [false; 5]
        );
    }
}
