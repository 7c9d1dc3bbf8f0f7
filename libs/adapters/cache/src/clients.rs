//! Disconnects clients: by type on Valkey and Redis, and individually on Dragonfly.

use std::net::SocketAddr;

use bloodraven_ports::CacheError;
use redis::{Pipeline, cmd};

use crate::connections::{Connection, text};
use crate::observe::{malformed, number};

/// How many clients one pipeline disconnects. Dragonfly searches all connections for each, and the pipeline has one timeout.
const KILL_BATCH_SIZE: usize = 256;

/// One line of `CLIENT LIST`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client<'a>(&'a str);

impl<'a> Client<'a> {
    fn field(self, name: &str) -> Option<&'a str> {
        self.0
            .split(' ')
            .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
    }

    /// Whether this is a replication connection: from a replica, or to this server's master.
    fn is_replication(self) -> bool {
        let name = self.field("name").unwrap_or_default();
        name.starts_with("repl_ctrl_")
            || name.starts_with("repl_flow_")
            || self.field("flags").is_some_and(|flags| flags.contains('M'))
    }

    /// Whether a reply has waited a second or more to be read. `REPLTAKEOVER` waits for such a client until its timeout.
    pub(crate) fn is_stalled(self) -> bool {
        self.field("send-wait-time").is_some_and(|seconds| seconds != "0")
    }
}

/// The server's end of this connection, on Valkey or Redis.
pub(crate) async fn local_address(connection: &mut Connection) -> Result<Option<SocketAddr>, CacheError> {
    let mut command = cmd("CLIENT");
    command.arg("INFO");
    let line = text(&connection.query(&command, "CLIENT INFO").await?).unwrap_or_default();
    Ok(Client(&line).field("laddr").and_then(|address| address.parse().ok()))
}

/// Disconnects the clients of a type on Valkey or Redis, except this one. Returns how many.
pub(crate) async fn kill_type(connection: &mut Connection, kind: &str) -> Result<u64, CacheError> {
    let mut command = cmd("CLIENT");
    command.arg("KILL").arg("TYPE").arg(kind).arg("SKIPME").arg("yes");
    let answer = connection.query(&command, "CLIENT KILL TYPE").await?;
    number(&answer).ok_or_else(|| malformed(connection, "CLIENT KILL TYPE", format!("{answer:?}")))
}

/// Disconnects the replicas at `host` from a Valkey or Redis server. Disconnects all replicas if `host` is an announced
/// name that matches no connection's address.
pub(crate) async fn kill_replica(connection: &mut Connection, host: &str) -> Result<(), CacheError> {
    let mut command = cmd("CLIENT");
    command.arg("LIST").arg("TYPE").arg("REPLICA");
    let list = text(&connection.query(&command, "CLIENT LIST").await?).unwrap_or_default();
    let addresses = list.lines().filter_map(|line| Client(line).field("addr"));
    let is_at_host = |address: &&str| {
        address
            .rsplit_once(':')
            .is_some_and(|(ip, _)| ip.trim_matches(['[', ']']) == host)
    };
    let mut kills = Pipeline::new();
    for address in addresses.filter(is_at_host) {
        kills.cmd("CLIENT").arg("KILL").arg("ADDR").arg(address);
    }
    if kills.is_empty() {
        return kill_type(connection, "REPLICA").await.map(drop);
    }
    connection.query_all(&kills, "CLIENT KILL ADDR").await.map(drop)
}

/// Disconnects the other application clients of a Dragonfly server for which `is_chosen` holds. Returns how many.
pub(crate) async fn kill_each(
    connection: &mut Connection,
    is_chosen: fn(Client<'_>) -> bool,
) -> Result<u64, CacheError> {
    let mut listing = Pipeline::new();
    listing.cmd("CLIENT").arg("ID").cmd("CLIENT").arg("LIST");
    let answers = connection.query_all(&listing, "CLIENT LIST").await?;
    let Some((own, list)) = answers.first().and_then(number).zip(answers.get(1).and_then(text)) else {
        return Err(malformed(connection, "CLIENT LIST", "no ID or no list".to_owned()));
    };
    let mut killed = 0;
    for batch in select_client_ids(&list, own, is_chosen).chunks(KILL_BATCH_SIZE) {
        let mut kills = Pipeline::new();
        for id in batch {
            kills.cmd("CLIENT").arg("KILL").arg("ID").arg(id);
        }
        for answer in connection.query_each(&kills, "CLIENT KILL ID").await? {
            match answer {
                Ok(count) => killed += number(&count).unwrap_or(0),
                // An admin-port connection cannot be killed from the client port, and does not belong to an
                // application.
                Err(CacheError::Refused { detail, .. }) if detail.contains("admin client") => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(killed)
}

fn select_client_ids(list: &str, own: u64, is_chosen: fn(Client<'_>) -> bool) -> Vec<u64> {
    let clients = list
        .lines()
        .map(Client)
        .filter(|client| !client.is_replication() && is_chosen(*client));
    let ids = clients.filter_map(|client| client.field("id")?.parse().ok());
    ids.filter(|id| *id != own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replication and the caller's own connection are spared, and only a client whose reply has waited counts as stalled.
    #[test]
    fn only_ordinary_clients_are_chosen() {
        let list = "id=1 addr=a:1 name=repl_ctrl_1 phase=readsock\nid=2 addr=a:2 name=repl_flow_1 send-wait-time=3\n\
                    id=3 addr=a:3 name= flags=M\nid=4 addr=a:4 name= phase=process\nid=5 addr=a:5 name=web send-wait-time=0\n\
                    id=6 addr=a:6 name= send-wait-time=12 phase=send\n";
        assert_eq!(select_client_ids(list, 4, |_| true), [5, 6]);
        assert_eq!(select_client_ids(list, 4, |client| client.is_stalled()), [6]);
    }
}
