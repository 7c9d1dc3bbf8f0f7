//! The replica's side of replication: `REPLICAOF`, the link to the master, and `REPLTAKEOVER`.

use std::io::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::node::Node;
use crate::resp::{Connection, NOT_INTEGER, Parts, Reply, SYNTAX_ERROR, message, parse, text, upper};
use crate::settings::{Master, TakeoverReply};
use crate::store::Change;

/// The real replica waits this long before each connection attempt, including the first one after `--replicaof`.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// The real server's default `--master_connect_timeout_ms`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum duration of a full synchronisation, so that a caller that does not wait for it also fails against the
/// stand-in.
const MIN_FULL_SYNC_DURATION: Duration = Duration::from_millis(20);
/// How much longer than its own timeout the real replica waits for the reply to a takeover request.
const TAKEOVER_REPLY_GRACE: Duration = Duration::from_secs(10);

/// The link to the master. Dropping it stops replication.
pub(crate) struct Link {
    pub(crate) master: Master,
    /// The id under which `CLIENT LIST` shows the link.
    pub(crate) client_id: u64,
    pub(crate) phase: LinkPhase,
    /// Empty until the master has replied.
    pub(crate) master_id: String,
    /// Present once a full synchronisation is complete, and kept while the link is down.
    pub(crate) offset: Option<u64>,
    control: Option<Arc<Control>>,
    created: Instant,
    task: AbortHandle,
}

/// The state of a link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkPhase {
    Connecting,
    Greeted,
    FullSync,
    Stable,
    /// `--break_replication_on_master_restart` has stopped the link; only `REPLICAOF` starts a new one.
    Disabled,
}

/// A control connection that the master has accepted.
pub(crate) struct Control {
    connection: AsyncMutex<Connection>,
    local_address: SocketAddr,
    master_id: String,
    session: String,
}

impl Link {
    /// The link's line in `CLIENT LIST`.
    pub(crate) fn describe(&self) -> String {
        let phase = match self.phase {
            LinkPhase::Connecting => "tcp_connecting",
            LinkPhase::Greeted => "initial_sync",
            LinkPhase::FullSync => "full_sync_in_progress",
            LinkPhase::Stable => "stable_sync",
            LinkPhase::Disabled => "disabled",
        };
        let local_address = self.control.as_ref().map(|control| control.local_address.to_string());
        format!(
            "id={} addr={}:{} laddr={} name= tid=0 age={} idle=0 db=0 flags=M repl-phase={phase} lib-name= lib-ver=\n",
            self.client_id,
            self.master.host,
            self.master.port,
            local_address.as_deref().unwrap_or("-"),
            self.created.elapsed().as_secs(),
        )
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// `REPLICAOF`. It changes nothing unless the master accepts the connection, and it starts over for the current master too.
pub(crate) async fn replica_of(node: &Arc<Node>, host: &[u8], port: &[u8]) -> Reply {
    if upper(host) == "NO" {
        if upper(port) != "ONE" {
            return Reply::error(SYNTAX_ERROR);
        }
        let _changing = node.role_change.lock().await;
        node.state().promote();
        return Reply::ok();
    }
    let Some(port @ 1..) = parse::<u16>(port) else {
        return Reply::error("ERR port is out of range");
    };
    let master = Master { host: text(host), port };
    let Ok(control) = handshake(node, &master).await else {
        return Reply::error("ERR replication cancelled");
    };
    let _changing = node.role_change.lock().await;
    become_replica(node, master, Some(control));
    Reply::ok()
}

/// Makes the server a replica. Its clients stay connected, and so do its own replicas: they receive the flush that starts
/// the full synchronisation and every later change, but not the synchronised data.
pub(crate) fn become_replica(node: &Arc<Node>, master: Master, control: Option<Control>) {
    let link = Link {
        master: master.clone(),
        client_id: node.next_client_id(),
        phase: if control.is_some() {
            LinkPhase::Greeted
        } else {
            LinkPhase::Connecting
        },
        master_id: control.iter().map(|control| control.master_id.as_str()).collect(),
        offset: None,
        control: None,
        created: Instant::now(),
        task: tokio::spawn(maintain_link(Arc::clone(node), master, control)).abort_handle(),
    };
    let mut state = node.state();
    state.link = Some(link);
    state.taken_over = false;
}

async fn maintain_link(node: Arc<Node>, master: Master, mut greeted: Option<Control>) {
    loop {
        if let Some(control) = greeted {
            let breaks = node.settings().break_replication_on_master_restart;
            let known_id = update_link(&node, |link| link.master_id.clone()).unwrap_or_default();
            if breaks && !known_id.is_empty() && known_id != control.master_id {
                println!("the master has a different replication id: replication is disabled");
                update_link(&node, |link| link.phase = LinkPhase::Disabled);
                return;
            }
            if let Err(error) = replicate(&node, &master, control).await {
                println!("link to {}:{}: {error}", master.host, master.port);
            }
            update_link(&node, |link| {
                link.phase = LinkPhase::Connecting;
                link.control = None;
            });
        }
        sleep(RECONNECT_DELAY).await;
        greeted = handshake(&node, &master).await.ok();
    }
}

fn update_link<T>(node: &Node, update: impl FnOnce(&mut Link) -> T) -> Option<T> {
    node.state().link.as_mut().map(update)
}

async fn connect(node: &Node, master: &Master) -> std::io::Result<Connection> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((master.host.as_str(), master.port))).await??;
    let mut connection = Connection::new(stream)?;
    let settings = node.settings().clone();
    if !settings.master_password.is_empty() {
        let user = if settings.master_user.is_empty() {
            "default"
        } else {
            &settings.master_user
        };
        let reply = exchange(&mut connection, &message(["AUTH", user, &settings.master_password])).await?;
        if reply != message(["+OK"]) {
            return Err(Error::other("the master rejected the credentials"));
        }
    }
    Ok(connection)
}

async fn exchange(connection: &mut Connection, request: &[Vec<u8>]) -> std::io::Result<Parts> {
    connection.write(request).await?;
    receive(connection).await
}

async fn receive(connection: &mut Connection) -> std::io::Result<Parts> {
    connection
        .read()
        .await?
        .ok_or_else(|| Error::other("the master closed the connection"))
}

async fn handshake(node: &Node, master: &Master) -> std::io::Result<Control> {
    let mut connection = connect(node, master).await?;
    let port = node.settings().port.to_string();
    match exchange(&mut connection, &message(["REPLCONF", "stand-in-link", &port]))
        .await?
        .as_slice()
    {
        [word, id, session] if word == b"LINK" && text(id) != node.replication_id => Ok(Control {
            local_address: connection.writer.local_addr()?,
            connection: AsyncMutex::new(connection),
            master_id: text(id),
            session: text(session),
        }),
        _ => Err(Error::other("the master refused the link")),
    }
}

/// Discards the data, copies the master's, and applies its changes until the connection breaks.
async fn replicate(node: &Node, master: &Master, control: Control) -> std::io::Result<()> {
    let request = message(["REPLCONF", "stand-in-flow", &control.session]);
    update_link(node, |link| {
        link.phase = LinkPhase::Greeted;
        link.master_id.clone_from(&control.master_id);
        link.control = Some(Arc::new(control));
    });
    let mut flow = connect(node, master).await?;
    let mut record = exchange(&mut flow, &request).await?;
    update_link(node, |link| {
        link.phase = LinkPhase::FullSync;
        link.offset = None;
    });
    node.state().write(Change::Flush);
    sleep(MIN_FULL_SYNC_DURATION).await;
    while let Some(change) = Change::decode(&record) {
        node.state().store.apply(change);
        record = receive(&mut flow).await?;
    }
    let offset = record.last().and_then(|offset| parse::<u64>(offset));
    let mut offset = offset.ok_or_else(|| Error::other("the master sent no offset"))?;
    loop {
        update_link(node, |link| {
            link.phase = LinkPhase::Stable;
            link.offset = Some(offset);
        });
        let record = exchange(&mut flow, &message(["ACK", &offset.to_string()])).await?;
        let change = Change::decode(&record).ok_or_else(|| Error::other("the master sent an unknown record"))?;
        node.state().write(change);
        offset += 1;
    }
}

/// `REPLTAKEOVER`; `None` closes the connection without a reply.
pub(crate) async fn take_over(node: &Node, seconds: &[u8], options: &[Vec<u8>]) -> Option<Reply> {
    let save = options.first().is_some_and(|option| upper(option) == "SAVE");
    let seconds = match (parse::<i32>(seconds), options.get(usize::from(save))) {
        (None, _) => return Some(Reply::error(NOT_INTEGER)),
        (_, Some(option)) => return Some(Reply::error(format!("ERR Unsupported option:{}", text(option)))),
        (Some(..0), None) => return Some(Reply::error("ERR timeout is negative")),
        (Some(seconds), None) => seconds.unsigned_abs(),
    };
    // Tests count these lines to prove that a takeover is requested only once.
    println!("REPLTAKEOVER {seconds}");
    let _changing = node.role_change.lock().await;
    if node.state().link.is_none() {
        return Some(Reply::ok());
    }
    let fault = node.settings().takeover_reply;
    if fault == TakeoverReply::Never {
        std::future::pending::<()>().await;
    }
    node.state().start_journal_at_link_offset();
    let control = update_link(node, |link| {
        link.control.clone().filter(|_| link.phase == LinkPhase::Stable)
    });
    let Some(control) = control.flatten() else {
        return Some(Reply::error("ERR Full sync not done"));
    };
    if let Err(reason) = request_takeover(&control, seconds, save).await {
        return Some(Reply::error(format!("ERR Couldn't execute takeover: {reason}")));
    }
    node.state().promote();
    match fault {
        TakeoverReply::Lost => return None,
        TakeoverReply::Late(delay) => sleep(delay).await,
        TakeoverReply::Prompt | TakeoverReply::Never => {}
    }
    Some(Reply::ok())
}

async fn request_takeover(control: &Control, seconds: u32, save: bool) -> Result<(), &'static str> {
    let mut request = message(["TAKEOVER", &seconds.to_string()]);
    request.extend(save.then(|| b"SAVE".to_vec()));
    let mut connection = control.connection.lock().await;
    let limit = Duration::from_secs(seconds.into()) + TAKEOVER_REPLY_GRACE;
    match timeout(limit, exchange(&mut connection, &request)).await {
        Ok(Ok(reply)) if reply == message(["OK"]) => Ok(()),
        Ok(Ok(_)) => Err("Bad message"),
        Ok(Err(_)) => Err("Software caused connection abort"),
        // The request stays in the master's socket, and this server stays a replica (danger A).
        Err(_elapsed) => Err("Operation canceled"),
    }
}
