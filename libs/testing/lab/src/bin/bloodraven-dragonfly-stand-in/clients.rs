//! Client connections, and the `CLIENT` command that lists and kills them.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::node::Node;
use crate::resp::{Connection, Reply, SYNTAX_ERROR, parse, text, upper};
use crate::{commands, master};

/// An accepted connection, a replica's included.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    /// Closes the connection.
    pub(crate) kill: CancellationToken,
    local_address: SocketAddr,
    connected: Instant,
    session: Mutex<Session>,
}

/// The state of a connection.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) authenticated: bool,
    pub(crate) db: usize,
    pub(crate) name: String,
    pub(crate) channels: BTreeSet<Vec<u8>>,
    pub(crate) phase: Phase,
    library_name: String,
    library_version: String,
    last_request: Option<Instant>,
}

/// The activity that a connection is blocked on.
#[derive(Clone, Copy, Default)]
pub(crate) enum Phase {
    #[default]
    Reading,
    Processing,
    /// The socket is full because the client does not read its replies.
    Sending {
        since: Instant,
        /// Whether more requests are waiting behind the reply.
        pipelined: bool,
    },
}

impl Client {
    pub(crate) fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection's line in `CLIENT LIST`.
    fn describe(&self) -> String {
        let session = self.session();
        let (mut wait, mut pipeline, mut flags) = (String::new(), "", String::new());
        let phase = match session.phase {
            Phase::Reading => "readsock",
            Phase::Processing => "process",
            Phase::Sending { since, pipelined } => {
                wait = format!(" send-wait-time={}", since.elapsed().as_secs());
                if pipelined {
                    // Queued requests are not parsed ahead here, so their number is not known.
                    pipeline = " pipeline=1";
                    flags.push('a');
                }
                "send"
            }
        };
        if !session.channels.is_empty() {
            flags.push('P');
        }
        if !flags.is_empty() {
            flags.insert_str(0, " flags=");
        }
        format!(
            "id={} addr={} laddr={} name={}{wait} tid=0{pipeline} age={} idle={} db={}{flags} phase={phase} lib-name={} lib-ver={}\n",
            self.id,
            self.address,
            self.local_address,
            session.name,
            self.connected.elapsed().as_secs(),
            session.last_request.unwrap_or(self.connected).elapsed().as_secs(),
            session.db,
            session.library_name,
            session.library_version,
        )
    }
}

/// Serves a connection until it closes or is killed.
pub(crate) async fn serve(node: Arc<Node>, stream: TcpStream) -> std::io::Result<()> {
    let client = Arc::new(Client {
        id: node.next_client_id(),
        address: stream.peer_addr()?,
        kill: CancellationToken::new(),
        local_address: stream.local_addr()?,
        connected: Instant::now(),
        session: Mutex::default(),
    });
    let connection = Connection::new(stream)?;
    node.state().clients.insert(client.id, Arc::clone(&client));
    let served = serve_requests(&node, &client, connection);
    if let Some(Err(error)) = client.kill.run_until_cancelled(served).await {
        println!("client {}: {error}", client.address);
    }
    node.state().clients.remove(&client.id);
    Ok(())
}

async fn serve_requests(node: &Arc<Node>, client: &Arc<Client>, mut connection: Connection) -> std::io::Result<()> {
    while let Some(request) = connection.read().await? {
        if request.is_empty() {
            continue;
        }
        if let Some(handshake) = master::Handshake::parse(&request)
            && commands::is_authenticated(node, client)
        {
            return master::serve(node, client, connection, handshake).await;
        }
        client.session().phase = Phase::Processing;
        client.session().last_request = Some(Instant::now());
        // A command completes even when its connection is killed, so it runs in a task of its own.
        let executed = tokio::spawn(commands::execute(Arc::clone(node), Arc::clone(client), request));
        match executed.await? {
            Some(reply) if !client.kill.is_cancelled() => send(client, &mut connection, &reply).await?,
            Some(_) | None => break,
        }
        client.session().phase = Phase::Reading;
    }
    Ok(())
}

async fn send(client: &Client, connection: &mut Connection, reply: &Reply) -> std::io::Result<()> {
    let bytes = reply.to_bytes();
    let written = match connection.writer.try_write(&bytes) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
        written => written?,
    };
    let (_, rest) = bytes.split_at(written);
    if !rest.is_empty() {
        client.session().phase = Phase::Sending {
            since: Instant::now(),
            pipelined: !connection.reader.buffer().is_empty(),
        };
        connection.writer.write_all(rest).await?;
    }
    Ok(())
}

/// `CLIENT`.
pub(crate) async fn execute(node: &Node, client: &Client, subcommand: &str, arguments: &[Vec<u8>]) -> Reply {
    match (subcommand, arguments) {
        ("ID", []) => Reply::count(client.id),
        ("SETNAME", [name]) => {
            client.session().name = text(name);
            Reply::ok()
        }
        ("SETINFO", [key, value]) => {
            match &*upper(key) {
                "LIB-NAME" => client.session().library_name = text(value),
                "LIB-VER" => client.session().library_version = text(value),
                _ => return Reply::error(SYNTAX_ERROR),
            }
            Reply::ok()
        }
        ("LIST", []) => {
            let _settled = node.role_change.lock().await;
            let state = node.state();
            let accepted = state.clients.values().map(|client| client.describe());
            let outgoing = state.link.iter().map(|link| link.describe());
            Reply::text(accepted.chain(outgoing).collect::<String>())
        }
        ("PAUSE", [milliseconds, mode]) if upper(mode) == "WRITE" => pause(node, milliseconds),
        ("UNPAUSE", []) => {
            node.state().paused_until = None;
            Reply::ok()
        }
        ("KILL", [address]) if address.contains(&b':') => {
            kill(node, |other| other.address.to_string() == text(address))
        }
        ("KILL", [filter, value]) => kill_by_filter(node, &upper(filter), value).await,
        ("ID" | "SETNAME" | "SETINFO" | "LIST" | "KILL" | "PAUSE" | "UNPAUSE", _) => Reply::error(SYNTAX_ERROR),
        _ => Reply::unknown_subcommand("CLIENT", subcommand),
    }
}

/// The real server waits for the commands in flight, and gives up on a client that does not read its replies.
fn pause(node: &Node, milliseconds: &[u8]) -> Reply {
    let Some(duration) = parse(milliseconds).map(Duration::from_millis) else {
        return Reply::error("ERR value is not an integer or out of range");
    };
    let mut state = node.state();
    if state
        .clients
        .values()
        .any(|client| matches!(client.session().phase, Phase::Sending { .. }))
    {
        return Reply::error("ERR Failed to pause all running clients");
    }
    state.paused_until = state.paused_until.max(Some(Instant::now() + duration));
    Reply::ok()
}

/// The real server has no `TYPE`, `USER` or `SKIPME` filter.
async fn kill_by_filter(node: &Node, filter: &str, value: &[u8]) -> Reply {
    match (filter, parse::<u32>(value).map(u64::from)) {
        ("ADDR", _) => kill(node, |other| other.address.to_string() == text(value)),
        ("LADDR", _) => kill(node, |other| other.local_address.to_string() == text(value)),
        ("ID", Some(id)) => {
            let _settled = node.role_change.lock().await;
            if node.state().link.as_ref().is_some_and(|link| link.client_id == id) {
                return Reply::error("ERR Cannot kill master link; use REPLICAOF NO ONE");
            }
            kill(node, |other| other.id == id)
        }
        _ => Reply::error(SYNTAX_ERROR),
    }
}

/// Spares neither the caller nor the connections of replicas.
fn kill(node: &Node, matches: impl Fn(&Client) -> bool) -> Reply {
    let mut state = node.state();
    let killed = state.clients.extract_if(.., |_, client| matches(client));
    Reply::count(killed.inspect(|(_, client)| client.kill.cancel()).count())
}
