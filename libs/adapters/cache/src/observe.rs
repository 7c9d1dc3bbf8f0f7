//! Probes a server for its engine, role and replication offset.

use std::time::Duration;

use bloodraven_ports::{CacheAddress, CacheError};
use bloodraven_types::cache::{CacheEngine, CacheObservation, CacheReport, CacheRole};
use redis::{Cmd, Pipeline, Value, cmd};

use crate::connections::{Connection, Connections, text};
use crate::info::{Info, keys};

/// The channel to which Sentinel subscribes on every server that it monitors.
const SENTINEL_CHANNEL: &str = "__sentinel__:hello";

/// Probes a server and returns the connection with the report. The probe is read-only, so it is retried once on a new
/// connection in case the idle one was closed.
pub(crate) async fn connect(
    connections: &Connections,
    at: &CacheAddress,
) -> Result<(Connection, CacheReport), CacheError> {
    if let Some(mut connection) = connections.take_idle(at) {
        match observe(&mut connection).await {
            Err(CacheError::Unresponsive { .. }) => {}
            seen => return seen.map(|seen| (connection, seen)),
        }
    }
    let mut connection = connections.open(at).await?;
    let seen = observe(&mut connection).await?;
    Ok((connection, seen))
}

pub(crate) async fn observe(connection: &mut Connection) -> Result<CacheReport, CacheError> {
    let mut probe = Pipeline::new();
    probe
        .add_command(section("server"))
        .add_command(section("replication"))
        .add_command(section("keyspace"))
        .add_command(section("persistence"));
    probe.cmd("PUBSUB").arg("NUMSUB").arg(SENTINEL_CHANNEL);
    let answers = connection.query_each(&probe, "INFO").await?;
    let Ok([server, replication, keyspace, persistence, sentinels]) = <[_; 5]>::try_from(answers) else {
        return Err(malformed(connection, "INFO", "expected five replies".to_owned()));
    };
    let (server, replication) = (info(connection, &server?)?, info(connection, &replication?)?);
    let (engine, version) = server.engine().ok_or_else(|| {
        malformed(
            connection,
            "INFO server",
            "no Dragonfly, Valkey or Redis version".to_owned(),
        )
    })?;
    let role = replication
        .role()
        .ok_or_else(|| malformed(connection, "INFO replication", "no role".to_owned()))?;
    let persistence = info(connection, &persistence?)?;
    // Valkey and Redis answer `INFO` while they load their files, and count only the keys that they have read so far.
    if persistence.number("loading") == Some(1) && matches!(role, CacheRole::Master { .. }) {
        return Err(CacheError::Loading {
            site: connection.address.site.clone(),
        });
    }
    let mut seen = CacheObservation {
        engine,
        version,
        offset: offset(&replication, &role),
        replication_id: replication.get("master_replid").map(str::to_owned),
        role,
        keys: text(&keyspace?).as_deref().and_then(keys),
        survives_master_restart: false,
    };
    if engine == CacheEngine::Dragonfly && seen.is_master() {
        seen.offset = master_offset(connection).await?;
    }
    let mut report = CacheReport::from(seen);
    report.uptime = server.number("uptime_in_seconds").map(Duration::from_secs);
    report.has_append_only_file = engine != CacheEngine::Dragonfly && persistence.number("aof_enabled") == Some(1);
    // An ACL may forbid this command. The only consequence is that Sentinel goes undetected.
    let sentinels = sentinels.ok().and_then(|answer| number(answer.as_sequence()?.get(1)?));
    report.manager = sentinels.is_some_and(|count| count > 0).then(|| "Sentinel".to_owned());
    Ok(report)
}

/// `DFLY REPLICAOFFSET`: one number for each shard, whose sum compares with a replica's `slave_repl_offset`.
async fn master_offset(connection: &mut Connection) -> Result<Option<u64>, CacheError> {
    let mut command = cmd("DFLY");
    command.arg("REPLICAOFFSET");
    let answer = connection.query(&command, "DFLY REPLICAOFFSET").await?;
    if let Value::Array(shards) = &answer {
        return Ok(shards.iter().map(number).sum());
    }
    match number(&answer) {
        Some(single) => Ok(Some(single)),
        None => Err(malformed(connection, "DFLY REPLICAOFFSET", format!("{answer:?}"))),
    }
}

fn offset(replication: &Info, role: &CacheRole) -> Option<u64> {
    match role {
        CacheRole::Master { .. } => replication.number("master_repl_offset"),
        CacheRole::Replica(_) => replication.number("slave_repl_offset"),
    }
}

pub(crate) fn section(name: &str) -> Cmd {
    let mut command = cmd("INFO");
    command.arg(name);
    command
}

pub(crate) fn info(connection: &Connection, answer: &Value) -> Result<Info, CacheError> {
    let found = text(answer).ok_or_else(|| malformed(connection, "INFO", format!("{answer:?}")))?;
    Ok(Info::parse(&found))
}

pub(crate) fn number(value: &Value) -> Option<u64> {
    redis::from_redis_value_ref(value).ok()
}

pub(crate) fn malformed(connection: &Connection, command: &str, detail: String) -> CacheError {
    CacheError::Malformed {
        site: connection.address.site.clone(),
        command: command.to_owned(),
        detail,
    }
}
