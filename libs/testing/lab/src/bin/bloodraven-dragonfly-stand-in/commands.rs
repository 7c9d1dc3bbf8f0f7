//! Command dispatch, with the checks that the real server makes first and in its order.

use std::sync::Arc;
use std::time::Duration;

use crate::clients::{self, Client};
use crate::node::Node;
use crate::replica::{self, LinkPhase};
use crate::resp::{Parts, Reply, SYNTAX_ERROR, parse, text, upper};
use crate::store::{DATABASES, now};
use crate::{info, keyspace};

const LOADING_ERROR: &str = "LOADING Dragonfly is loading the dataset in memory";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const HELLO_WITHOUT_AUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
    <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";

/// The commands that are served during a full synchronisation. `PING` is not one of them.
const SERVED_WHILE_LOADING: &[&str] = &[
    "AUTH",
    "CLIENT",
    "CONFIG",
    "DBSIZE",
    "HELLO",
    "INFO",
    "PUBSUB",
    "REPLICAOF",
    "ROLE",
    "SCAN",
    "SELECT",
    "SHUTDOWN",
    "SUBSCRIBE",
];
/// The commands that a master serves during a takeover. `AUTH` is not one of them, so a new connection can do nothing.
const SERVED_WHILE_TAKEN_OVER: &[&str] = &[
    "CONFIG",
    "DFLY",
    "PING",
    "REPLICAOF",
    "REPLTAKEOVER",
    "SAVE",
    "SHUTDOWN",
];
const WRITES: &[&str] = &["DEL", "FLUSHALL", "INCR", "SET"];
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Long enough for a client to see the snapshot in progress.
const BACKGROUND_SAVE_DURATION: Duration = Duration::from_millis(300);

/// Executes a request; `None` closes the connection without a reply.
pub(crate) async fn execute(node: Arc<Node>, client: Arc<Client>, request: Parts) -> Option<Reply> {
    let (name, arguments) = request.split_first()?;
    let name = upper(name);
    if let Err(refusal) = admit(&node, &client, &name, arguments.len()) {
        return Some(Reply::error(refusal));
    }
    while WRITES.contains(&name.as_str()) && node.state().is_paused() {
        tokio::time::sleep(PAUSE_POLL_INTERVAL).await;
    }
    Some(match (name.as_str(), arguments) {
        ("AUTH", [password]) => authenticate(&node, &client, b"default", password),
        ("AUTH", [user, password]) => authenticate(&node, &client, user, password),
        ("PING", _) => ping(&client, arguments),
        ("HELLO", _) => hello(&node, &client, arguments),
        ("SELECT", [db]) => select(&client, db),
        ("CLIENT", [subcommand, rest @ ..]) => clients::execute(&node, &client, &upper(subcommand), rest).await,
        ("CONFIG", [subcommand, rest @ ..]) => config(&node, &upper(subcommand), rest),
        ("SUBSCRIBE", channels) => subscribe(&client, channels),
        ("PUBSUB", [subcommand, channels @ ..]) => count_subscribers(&node, &upper(subcommand), channels),
        ("INFO", sections) => info::info(&node, sections).await,
        ("ROLE", []) => info::role(&node).await,
        ("DFLY", [subcommand]) if upper(subcommand) == "REPLICAOFFSET" => {
            Reply::Array(vec![Reply::count(node.state().journal.unwrap_or(0))])
        }
        ("REPLICAOF", [host, port]) => replica::replica_of(&node, host, port).await,
        ("REPLTAKEOVER", [seconds, options @ ..]) => replica::take_over(&node, seconds, options).await?,
        ("SAVE", []) => save_reply(node.save_snapshot()),
        ("BGSAVE", []) => start_save(&node),
        ("SHUTDOWN", options) => shut_down(&node, options),
        _ => {
            let db = client.session().db;
            keyspace::execute(&mut node.state(), db, &name, arguments)
        }
    })
}

pub(crate) fn is_authenticated(node: &Node, client: &Client) -> bool {
    node.settings().password.is_empty() || client.session().authenticated
}

fn admit(node: &Node, client: &Client, name: &str, arguments: usize) -> Result<(), String> {
    let has_valid_arity = match name {
        "DBSIZE" | "ROLE" => arguments == 0,
        "GET" | "INCR" | "PTTL" | "SELECT" => arguments == 1,
        "BGSAVE" | "FLUSHALL" | "HELLO" | "INFO" | "PING" | "SAVE" | "SHUTDOWN" => true,
        "AUTH" | "CLIENT" | "CONFIG" | "DEL" | "DFLY" | "EXISTS" | "MGET" | "PUBSUB" | "REPLTAKEOVER" | "SCAN"
        | "SUBSCRIBE" => arguments >= 1,
        "REPLICAOF" | "SET" => arguments >= 2,
        _ => return Err(format!("ERR unknown command `{name}`")),
    };
    if !has_valid_arity {
        return Err(wrong_arity(name));
    }
    let is_authenticated = is_authenticated(node, client);
    let state = node.state();
    let is_loading = state
        .link
        .as_ref()
        .is_some_and(|link| link.phase == LinkPhase::FullSync);
    if (is_loading && !SERVED_WHILE_LOADING.contains(&name))
        || (state.taken_over && !SERVED_WHILE_TAKEN_OVER.contains(&name))
    {
        return Err(LOADING_ERROR.to_owned());
    }
    if !is_authenticated && !matches!(name, "AUTH" | "HELLO") {
        return Err("NOAUTH Authentication required.".to_owned());
    }
    if state.link.is_some() && WRITES.contains(&name) {
        return Err("READONLY You can't write against a read only replica.".to_owned());
    }
    Ok(())
}

fn wrong_arity(name: &str) -> String {
    format!(
        "ERR wrong number of arguments for '{}' command",
        name.to_ascii_lowercase()
    )
}

/// Only the default user exists. Without `--requirepass` it accepts any password.
fn authenticate(node: &Node, client: &Client, user: &[u8], password: &[u8]) -> Reply {
    let required = node.settings().password.clone();
    if user != b"default" || !(required.is_empty() || required.as_bytes() == password) {
        return Reply::error(WRONG_PASSWORD);
    }
    let mut session = client.session();
    session.authenticated = true;
    // Unlike Valkey, the real server selects database 0 again.
    session.db = 0;
    Reply::ok()
}

fn ping(client: &Client, arguments: &[Vec<u8>]) -> Reply {
    let is_subscribed = !client.session().channels.is_empty();
    match arguments {
        [] | [_] if is_subscribed => Reply::Array(vec![Reply::text("pong"), Reply::Bulk(arguments.concat())]),
        [] => Reply::Simple("PONG".to_owned()),
        [message] => Reply::Bulk(message.clone()),
        _ => Reply::error(wrong_arity("PING")),
    }
}

fn hello(node: &Node, client: &Client, arguments: &[Vec<u8>]) -> Reply {
    match arguments {
        [version, ..] if version != b"2" => return Reply::error("NOPROTO the stand-in supports only RESP2"),
        [] | [_] => {}
        [_, option, user, password] if upper(option) == "AUTH" => {
            if let refusal @ Reply::Error(_) = authenticate(node, client, user, password) {
                return refusal;
            }
        }
        _ => return Reply::error(SYNTAX_ERROR),
    }
    if !is_authenticated(node, client) {
        return Reply::error(HELLO_WITHOUT_AUTH);
    }
    info::hello(node, client.id)
}

fn select(client: &Client, db: &[u8]) -> Reply {
    match parse::<i64>(db).map(usize::try_from) {
        Some(Ok(db)) if db < DATABASES => {
            client.session().db = db;
            Reply::ok()
        }
        Some(_) => Reply::error("ERR DB index is out of range"),
        None => Reply::error("ERR invalid DB index"),
    }
}

fn config(node: &Node, subcommand: &str, arguments: &[Vec<u8>]) -> Reply {
    match (subcommand, arguments) {
        ("SET", [key, value]) => {
            let key = text(key).to_ascii_lowercase();
            if node.settings().set(&key, &text(value)) {
                return Reply::ok();
            }
            Reply::error(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{key}'"
            ))
        }
        ("SET", _) => Reply::error(wrong_arity("config|set")),
        ("GET", [key]) => match node.settings().get(&text(key)) {
            Some(value) => Reply::texts([text(key), value]),
            None => Reply::Array(Vec::new()),
        },
        _ => Reply::unknown_subcommand("CONFIG", subcommand),
    }
}

fn subscribe(client: &Client, channels: &[Vec<u8>]) -> Reply {
    let mut session = client.session();
    let confirmations = channels.iter().map(|channel| {
        session.channels.insert(channel.clone());
        let count = Reply::count(session.channels.len());
        Reply::Array(vec![Reply::text("subscribe"), Reply::Bulk(channel.clone()), count])
    });
    Reply::Sequence(confirmations.collect())
}

fn count_subscribers(node: &Node, subcommand: &str, channels: &[Vec<u8>]) -> Reply {
    if subcommand != "NUMSUB" {
        return Reply::unknown_subcommand("PUBSUB", subcommand);
    }
    let state = node.state();
    let counts = channels.iter().flat_map(|channel| {
        let clients = state.clients.values();
        let subscribers = clients.filter(|client| client.session().channels.contains(channel));
        [Reply::Bulk(channel.clone()), Reply::count(subscribers.count())]
    });
    Reply::Array(counts.collect())
}

fn shut_down(node: &Node, options: &[Vec<u8>]) -> Reply {
    let result = match options {
        [] => node.save_at_exit(),
        [option] if upper(option) == "SAVE" => node.save_at_exit(),
        [option] if upper(option) == "NOSAVE" => Ok(()),
        _ => return Reply::error(SYNTAX_ERROR),
    };
    node.exit.cancel();
    save_reply(result)
}

fn start_save(node: &Arc<Node>) -> Reply {
    if std::mem::replace(&mut node.state().is_saving, true) {
        return Reply::error("ERR Operation now in progress: SAVING - can not save database");
    }
    let node = Arc::clone(node);
    tokio::spawn(async move {
        tokio::time::sleep(BACKGROUND_SAVE_DURATION).await;
        let has_failed = node.save_snapshot().is_err();
        let mut state = node.state();
        state.is_saving = false;
        if has_failed {
            state.last_failed_save = now() / 1000;
        } else {
            state.last_success_save = now() / 1000;
        }
    });
    Reply::ok()
}

fn save_reply(result: std::io::Result<()>) -> Reply {
    result.map_or_else(|error| Reply::error(format!("ERR {error}")), |()| Reply::ok())
}
