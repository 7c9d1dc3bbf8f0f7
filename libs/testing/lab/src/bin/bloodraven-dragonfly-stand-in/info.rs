//! The server's status commands: `INFO`, `ROLE` and `HELLO`.

use crate::node::{Node, State};
use crate::replica::{Link, LinkPhase};
use crate::resp::{Reply, upper};
use crate::store::DATABASES;

const REDIS_VERSION: &str = "7.4.0";
const VERSION: &str = "df-v1.40.1-stand-in";

/// The only report of the role that does not wait for a takeover.
pub(crate) fn hello(node: &Node, client_id: u64) -> Reply {
    let role = if node.state().link.is_some() { "slave" } else { "master" };
    let fields = [
        ("server", Reply::text("redis")),
        ("version", Reply::text(REDIS_VERSION)),
        ("dragonfly_version", Reply::text(VERSION)),
        ("proto", Reply::Integer(2)),
        ("id", Reply::count(client_id)),
        ("mode", Reply::text("standalone")),
        ("role", Reply::text(role)),
    ];
    Reply::Array(
        fields
            .into_iter()
            .flat_map(|(key, value)| [Reply::text(key), value])
            .collect(),
    )
}

pub(crate) async fn role(node: &Node) -> Reply {
    let _settled = node.role_change.lock().await;
    let state = node.state();
    let Some(link) = &state.link else {
        let replicas = state.replicas.values();
        let rows = replicas.map(|replica| Reply::texts([&replica.host, &replica.port.to_string(), replica.state()]));
        return Reply::Array(vec![Reply::text("master"), Reply::Array(rows.collect())]);
    };
    let phase = match link.phase {
        LinkPhase::Connecting | LinkPhase::Disabled => "connecting",
        LinkPhase::Greeted => "preparation",
        LinkPhase::FullSync => "full_sync",
        LinkPhase::Stable => "online",
    };
    Reply::texts(["slave", &link.master.host, &link.master.port.to_string(), phase])
}

pub(crate) async fn info(node: &Node, sections: &[Vec<u8>]) -> Reply {
    let is_requested = |title: &str| {
        let mut names = sections.iter().map(|name| upper(name));
        sections.is_empty() || names.any(|name| name == "ALL" || name.eq_ignore_ascii_case(title))
    };
    let _settled = node.role_change.lock().await;
    let state = node.state();
    let replication = state.link.as_ref().map_or_else(|| master(node, &state), replica);
    let all = [
        ("Server", server(node)),
        ("Persistence", persistence(&state)),
        ("Replication", replication),
        ("Keyspace", keyspace(&state)),
    ];
    let requested = all.into_iter().filter(|(title, _)| is_requested(title));
    let blocks: Vec<_> = requested
        .map(|(title, lines)| format!("# {title}\r\n{}\r\n", lines.join("\r\n")))
        .collect();
    Reply::text(blocks.join("\r\n"))
}

fn server(node: &Node) -> Vec<String> {
    vec![
        format!("redis_version:{REDIS_VERSION}"),
        format!("dragonfly_version:{VERSION}"),
        "redis_mode:standalone".to_owned(),
        format!("process_id:{}", std::process::id()),
        "thread_count:1".to_owned(),
        format!("tcp_port:{}", node.settings().port),
        format!("uptime_in_seconds:{}", node.started.elapsed().as_secs()),
    ]
}

/// As on the real server, the two `rdb_` fields do not show how `BGSAVE` has ended.
fn persistence(state: &State) -> Vec<String> {
    vec![
        format!("saving:{}", u8::from(state.is_saving)),
        format!("last_success_save:{}", state.last_success_save),
        format!("last_failed_save:{}", state.last_failed_save),
        format!(
            "rdb_bgsave_in_progress:{}",
            u8::from(state.is_saving || state.last_success_save + state.last_failed_save > 0)
        ),
        "rdb_last_bgsave_status:ok".to_owned(),
    ]
}

/// A master reports no offset here; `DFLY REPLICAOFFSET` has it.
fn master(node: &Node, state: &State) -> Vec<String> {
    let mut lines = vec![
        "role:master".to_owned(),
        format!("connected_slaves:{}", state.replicas.len()),
    ];
    for (number, replica) in state.replicas.values().enumerate() {
        let lag = replica
            .acknowledged
            .map_or(0, |offset| state.journal.unwrap_or(0).saturating_sub(offset));
        let (host, port, state) = (&replica.host, replica.port, replica.state());
        lines.push(format!("slave{number}:ip={host},port={port},state={state},lag={lag}"));
    }
    lines.push(format!("master_replid:{}", node.replication_id));
    lines
}

/// The link is "up" and the master's ID is known before the replica has any data. Only the offset shows that it is
/// synchronised.
fn replica(link: &Link) -> Vec<String> {
    let (status, offset) = match link.phase {
        LinkPhase::Connecting | LinkPhase::Disabled => ("down", link.offset),
        LinkPhase::Greeted | LinkPhase::FullSync => ("up", None),
        LinkPhase::Stable => ("up", link.offset),
    };
    let mut lines = vec![
        "role:slave".to_owned(),
        format!("master_host:{}", link.master.host),
        format!("master_port:{}", link.master.port),
        format!("master_link_status:{status}"),
        "master_last_io_seconds_ago:0".to_owned(),
        format!(
            "master_sync_in_progress:{}",
            u8::from(link.phase == LinkPhase::FullSync)
        ),
        format!("master_replid:{}", link.master_id),
    ];
    lines.extend(offset.map(|offset| format!("slave_repl_offset:{offset}")));
    lines.extend(["slave_priority:100".to_owned(), "slave_read_only:1".to_owned()]);
    lines
}

/// Database 0 is always listed, the others only when they have keys.
fn keyspace(state: &State) -> Vec<String> {
    let line = |db| {
        let keys = state.store.entries(db).count();
        let expires = state
            .store
            .entries(db)
            .filter(|(_, entry)| entry.expires_at.is_some())
            .count();
        (db == 0 || keys > 0).then(|| format!("db{db}:keys={keys},expires={expires},avg_ttl=-1"))
    };
    (0..DATABASES).filter_map(line).collect()
}
