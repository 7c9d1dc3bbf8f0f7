//! The master's side of replication and of a takeover.
//!
//! A replica opens two connections, as it does to a real master with one shard. The messages on them are the stand-in's own.
//!
//! ```text
//! repl_ctrl_N  REPLCONF stand-in-link <port> ─► LINK <id> <N>          TAKEOVER <seconds> [SAVE] ─► OK | FAILED
//! repl_flow_N  REPLCONF stand-in-flow <N>    ─► <data>… SYNCED <offset> <change>…   ◄─ ACK <offset>
//! ```

use std::io::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::clients::{Client, Phase};
use crate::node::{FIRST_OFFSET, Node, State};
use crate::resp::{Connection, Parts, message, parse, read_request, write_parts};
use crate::store::Change;

const TAKEOVER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A replica as its master sees it. Dropping it closes both of its connections.
pub(crate) struct Replica {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Present once the full synchronisation is complete.
    pub(crate) acknowledged: Option<u64>,
    flow: Option<mpsc::UnboundedSender<Parts>>,
    control: CancellationToken,
}

/// The request that turns a client connection into one of a replica.
pub(crate) enum Handshake {
    Control { port: u16 },
    Flow { session: u64 },
}

/// Unregisters a replica when either of its connections closes or is killed.
struct Registration<'a> {
    node: &'a Node,
    session: u64,
}

impl Replica {
    pub(crate) fn state(&self) -> &'static str {
        match (&self.flow, self.acknowledged) {
            (None, _) => "preparation",
            (Some(_), None) => "full_sync",
            (Some(_), Some(_)) => "online",
        }
    }

    pub(crate) fn send(&self, record: Parts) {
        if let Some(flow) = &self.flow {
            // A closed flow unregisters its replica.
            let _ = flow.send(record);
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.control.cancel();
    }
}

impl Handshake {
    pub(crate) fn parse(request: &[Vec<u8>]) -> Option<Self> {
        let [name, kind, number] = request else { return None };
        match (name.as_slice(), kind.as_slice()) {
            (b"REPLCONF", b"stand-in-link") => parse(number).map(|port| Self::Control { port }),
            (b"REPLCONF", b"stand-in-flow") => parse(number).map(|session| Self::Flow { session }),
            _ => None,
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.node.state().replicas.remove(&self.session);
    }
}

/// Serves one of a replica's connections.
pub(crate) async fn serve(
    node: &Arc<Node>,
    client: &Client,
    connection: Connection,
    handshake: Handshake,
) -> std::io::Result<()> {
    match handshake {
        Handshake::Control { port } => serve_control(node, client, connection, port).await,
        Handshake::Flow { session } => serve_flow(node, client, connection, session).await,
    }
}

async fn serve_control(
    node: &Arc<Node>,
    client: &Client,
    mut connection: Connection,
    port: u16,
) -> std::io::Result<()> {
    let session = {
        let _settled = node.role_change.lock().await;
        let mut state = node.state();
        if state.link.is_some() || state.taken_over {
            return Err(Error::other("only an active master accepts replicas"));
        }
        state.last_session += 1;
        let session = state.last_session;
        let replica = Replica {
            host: client.address.ip().to_string(),
            port,
            acknowledged: None,
            flow: None,
            control: client.kill.clone(),
        };
        state.replicas.insert(session, replica);
        session
    };
    let _registration = Registration { node, session };
    client.session().name = format!("repl_ctrl_{session}");
    connection
        .write(&message(["LINK", &node.replication_id, &session.to_string()]))
        .await?;
    while let Some(request) = connection.read().await? {
        if let [word, seconds, options @ ..] = request.as_slice()
            && word == b"TAKEOVER"
        {
            let deadline = Instant::now() + Duration::from_secs(parse(seconds).unwrap_or(0));
            // A takeover that has started completes even when this connection closes.
            let takeover = tokio::spawn(hand_over(Arc::clone(node), session, deadline, !options.is_empty()));
            let outcome = if takeover.await? { "OK" } else { "FAILED" };
            connection.write(&message([outcome])).await?;
        }
    }
    Ok(())
}

async fn serve_flow(node: &Node, client: &Client, connection: Connection, session: u64) -> std::io::Result<()> {
    let _registration = Registration { node, session };
    client.session().name = format!("repl_flow_{session}");
    let mut records = start_flow(&mut node.state(), session)?;
    let Connection { mut reader, mut writer } = connection;
    let send = async {
        while let Some(record) = records.recv().await {
            write_parts(&mut writer, &record).await?;
        }
        Ok(())
    };
    let receive = async {
        while let Some(acknowledgement) = read_request(&mut reader).await? {
            if let Some(replica) = node.state().replicas.get_mut(&session) {
                replica.acknowledged = acknowledgement.last().and_then(|offset| parse(offset));
            }
        }
        Ok(())
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

/// Queues all data for a replica, and starts the journal if this is the first one.
fn start_flow(state: &mut State, session: u64) -> std::io::Result<mpsc::UnboundedReceiver<Parts>> {
    let replica = state
        .replicas
        .get_mut(&session)
        .ok_or_else(|| Error::other("unknown replication session"))?;
    let (flow, records) = mpsc::unbounded_channel();
    replica.flow = Some(flow);
    state.store.dump().into_iter().for_each(|record| replica.send(record));
    let offset = state.journal.get_or_insert(FIRST_OFFSET);
    replica.send(message(["SYNCED", &offset.to_string()]));
    Ok(records)
}

/// Locks the database and waits for its clients and for the replica. On success the lock stays and the process exits.
async fn hand_over(node: Arc<Node>, session: u64, deadline: Instant, save: bool) -> bool {
    let acknowledged = || node.state().replicas.get(&session)?.acknowledged;
    if acknowledged().is_none() || std::mem::replace(&mut node.state().taken_over, true) {
        return false;
    }
    println!("Takeover initiated, locking down the database.");
    let delay = node.settings().takeover_delay;
    let catch_up = async {
        sleep(delay).await;
        wait_until(|| !has_stuck_client(&node)).await;
        node.state().write(Change::Ping);
        let target = node.state().journal;
        wait_until(|| acknowledged().is_none() || acknowledged() >= target).await;
        // A replica that was promoted meanwhile has closed its connections instead of acknowledging (danger B).
        acknowledged().is_some()
    };
    if timeout_at(deadline, catch_up).await != Ok(true) {
        node.state().taken_over = false;
        return false;
    }
    tokio::spawn(exit_after_takeover(node, deadline, save));
    true
}

fn has_stuck_client(node: &Node) -> bool {
    let is_injected = node.settings().stuck_client;
    let state = node.state();
    is_injected
        || state
            .clients
            .values()
            .any(|client| matches!(client.session().phase, Phase::Sending { .. }))
}

/// Waits until the deadline for the other replicas to catch up, and exits without a snapshot unless one was requested.
async fn exit_after_takeover(node: Arc<Node>, deadline: Instant, save: bool) {
    let caught_up = wait_until(|| {
        let state = node.state();
        let mut offsets = state.replicas.values().filter_map(|replica| replica.acknowledged);
        offsets.all(|offset| Some(offset) == state.journal)
    });
    let _ = timeout_at(deadline, caught_up).await;
    if save && let Err(error) = node.save_snapshot() {
        println!("cannot save the snapshot: {error}");
    }
    let linger = node.settings().linger;
    sleep(linger).await;
    println!("taken over: exiting");
    node.exit.cancel();
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(TAKEOVER_POLL_INTERVAL).await;
    }
}
