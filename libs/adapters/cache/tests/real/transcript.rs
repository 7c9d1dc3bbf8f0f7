//! Holds the stand-in to the replies of a real Dragonfly.
//!
//! `dragonfly.transcript` has the commands, each followed by the reply that the real server gave. Both servers must
//! reproduce the file.
//!
//! ```text
//! iad> COMMAND               send on the connection to that site; iad/2 is a second connection
//! iad> COMMAND | until TEXT  repeat until the reply contains TEXT
//! ! kill|stop|start|exits SITE
//! ```
//!
//! To add a case, add its commands and run the test on the real server, which writes the complete file and names it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bloodraven_lab::{CacheImplementation, Wait};
use redis::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixture::{Caches, TestResult};

const RECORDED: &str = include_str!("dragonfly.transcript");
const TIMEOUT: Duration = Duration::from_secs(15);
const SITES: [&str; 3] = ["iad", "pdx", "ord"];
/// The fields of `INFO` that the adapter reads, or would read if Dragonfly had them. Others are left out.
const INFO_FIELDS: [&str; 18] = [
    "connected_slaves",
    "db",
    "dragonfly_version",
    "master_failover_state",
    "master_host",
    "master_last_io_seconds_ago",
    "master_link_status",
    "master_port",
    "master_repl_offset",
    "master_replid",
    "master_sync_in_progress",
    "redis_version",
    "role",
    "run_id",
    "slave",
    "slave_repl_offset",
    "uptime_in_seconds",
    "valkey_version",
];
/// Fields whose values differ from run to run or from release to release.
const VARIABLE_FIELDS: [&str; 5] = [
    "dragonfly_version",
    "master_last_io_seconds_ago",
    "redis_version",
    "slave_repl_offset",
    "uptime_in_seconds",
];

/// The stand-in gives every reply that was recorded from the real server.
#[tokio::test]
async fn the_stand_in_replies_like_dragonfly() -> TestResult {
    first_difference(&replay(CacheImplementation::StandIn).await?).map_or(Ok(()), |difference| Err(difference.into()))
}

/// Fails if this real server's replies differ from the recording, and then saves them.
pub(crate) async fn verify_recording(engine: CacheImplementation) -> TestResult {
    let actual = replay(engine).await?;
    let Some(difference) = first_difference(&actual) else {
        return Ok(());
    };
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("dragonfly.transcript");
    std::fs::write(&file, actual)?;
    Err(format!("{difference}; all replies of this server are in {}", file.display()).into())
}

fn first_difference(actual: &str) -> Option<String> {
    let lines = |text: &'_ str| text.lines().chain(["(end)"]).map(str::to_owned).collect::<Vec<_>>();
    let mut pairs = (1..).zip(lines(RECORDED).into_iter().zip(lines(actual)));
    let (number, (recorded, actual)) = pairs.find(|(_, (recorded, actual))| recorded != actual)?;
    Some(format!(
        "line {number} of dragonfly.transcript is {recorded:?}, but the server replied {actual:?}"
    ))
}

/// The transcript with this server's replies.
async fn replay(engine: CacheImplementation) -> TestResult<String> {
    let mut session = Session {
        caches: Caches::up("df-transcript", engine).await?,
        connections: BTreeMap::new(),
        replication_ids: Vec::new(),
    };
    let mut lines = Vec::new();
    for line in RECORDED.lines().filter(|line| !line.starts_with("  ")) {
        lines.push(line.to_owned());
        if let Some(action) = line.strip_prefix("! ") {
            session.control(action).await?;
        } else if let Some((connection, command)) = line.split_once("> ").filter(|_| !line.starts_with('#')) {
            let reply = session.execute(connection, command).await;
            let reply = reply.map_err(|error| format!("{line}: {error}"))?;
            lines.extend(reply.iter().map(|line| format!("  {line}")));
        }
    }
    Ok(lines.join("\n") + "\n")
}

struct Session {
    caches: Caches,
    connections: BTreeMap<String, TcpStream>,
    /// In the order of their first appearance.
    replication_ids: Vec<String>,
}

impl Session {
    async fn control(&mut self, action: &str) -> TestResult {
        let (verb, site) = action.split_once(' ').ok_or("an action names a site")?;
        let (lab, process) = (&self.caches.lab, Caches::process(site));
        match verb {
            "kill" => lab.kill(&process).await?,
            "stop" => lab.stop(&process).await?,
            "start" => lab.start(&process).await?,
            "exits" => self.caches.wait_for_exit(site).await?,
            _ => return Err(format!("unknown action {verb}").into()),
        }
        self.connections.retain(|name, _| !name.starts_with(site));
        Ok(())
    }

    async fn execute(&mut self, connection: &str, command: &str) -> TestResult<Vec<String>> {
        let (command, awaited) = command.split_once(" | until ").unwrap_or((command, ""));
        let wait = Wait::new(awaited, TIMEOUT).every(Duration::from_millis(10));
        loop {
            let reply = tokio::time::timeout(TIMEOUT, self.send(connection, command)).await??;
            let lines = reply.map_or_else(|| vec!["(closed)".to_owned()], |reply| self.render(command, &reply));
            if lines.join(" ").contains(awaited) {
                return Ok(lines);
            }
            wait.retry_after(format!("{lines:?}")).await?;
        }
    }

    /// The reply; `None` if the server has closed the connection.
    async fn send(&mut self, connection: &str, command: &str) -> TestResult<Option<Value>> {
        let mut request = redis::Cmd::new();
        for word in command.split(' ') {
            request.arg(self.expand(word).await?);
        }
        self.exchange(connection, &request).await
    }

    async fn exchange(&mut self, connection: &str, request: &redis::Cmd) -> TestResult<Option<Value>> {
        if !self.connections.contains_key(connection) {
            let address = self.caches.address(connection.split('/').next().unwrap_or(connection));
            let stream = TcpStream::connect((address.host, address.port)).await?;
            self.connections.insert(connection.to_owned(), stream);
        }
        let stream = self.connections.get_mut(connection).ok_or("no connection")?;
        let mut buffer = Vec::new();
        if stream.write_all(&request.get_packed_command()).await.is_ok() {
            while stream.read_buf(&mut buffer).await.is_ok_and(|count| count > 0) {
                if let Ok(reply) = redis::parse_redis_value(&buffer) {
                    return Ok(Some(reply));
                }
            }
        }
        self.connections.remove(connection);
        Ok(None)
    }

    /// Replaces `<password>`, `<host:SITE>`, `<port:SITE>` and `<id:CONNECTION>`.
    async fn expand(&mut self, word: &str) -> TestResult<String> {
        let Some(name) = word.strip_prefix('<').and_then(|word| word.strip_suffix('>')) else {
            return Ok(word.to_owned());
        };
        Ok(match name.split_once(':') {
            Some(("host", site)) => self.caches.address(site).host,
            Some(("port", site)) => self.caches.address(site).port.to_string(),
            Some(("id", connection)) => match self.exchange(connection, redis::cmd("CLIENT").arg("ID")).await? {
                Some(Value::Int(id)) => id.to_string(),
                other => return Err(format!("CLIENT ID replied {other:?}").into()),
            },
            _ if name == "password" => self.caches.lab.credentials().valkey.password.clone(),
            _ => return Err(format!("unknown placeholder {word}").into()),
        })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "other replies need no masking")]
    fn render(&mut self, command: &str, reply: &Value) -> Vec<String> {
        let text = || redis::from_redis_value_ref::<String>(reply).unwrap_or_default();
        let lines = match reply {
            Value::BulkString(_) if command.starts_with("INFO") => self.info(&text()),
            Value::BulkString(_) if command == "CLIENT LIST" => clients(&text()),
            // The values depend on the build and on timing; their type is what the adapter relies on.
            Value::Array(_) if command == "DFLY REPLICAOFFSET" => {
                vec![inline(reply).replace(|letter: char| letter.is_ascii_digit(), "")]
            }
            _ => vec![inline(reply)],
        };
        lines.iter().map(|line| self.mask(line)).collect()
    }

    fn info(&mut self, text: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for line in text.lines() {
            let Some((field, value)) = line.split_once(':') else {
                lines.extend(line.starts_with('#').then(|| line.to_owned()));
                continue;
            };
            let name = field.trim_end_matches(|letter: char| letter.is_ascii_digit());
            let (field, value) = match name {
                _ if !INFO_FIELDS.contains(&name) => continue,
                _ if VARIABLE_FIELDS.contains(&name) => (field, "*".to_owned()),
                "master_replid" if !value.is_empty() => (field, self.replication_id(value)),
                "db" => (field, select(value, ',', &["keys", "expires"])),
                // Replicas are listed in the order in which they connected, and from any loopback address.
                "slave" => ("slaveN", select(value, ',', &["port", "state", "offset"])),
                _ => (field, value.to_owned()),
            };
            lines.push(format!("{field}:{value}"));
        }
        let mut lines: Vec<_> = lines.iter().map(|line| self.mask(line)).collect();
        lines.sort();
        lines
    }

    fn replication_id(&mut self, id: &str) -> String {
        if !self.replication_ids.iter().any(|known| known == id) {
            self.replication_ids.push(id.to_owned());
        }
        let number = self.replication_ids.iter().take_while(|known| *known != id).count();
        format!("<id {}>", number + 1)
    }

    /// Masks values that differ from lab to lab.
    fn mask(&self, line: &str) -> String {
        let mut line = line.replace(&self.caches.lab.credentials().valkey.password, "<password>");
        for site in SITES {
            let address = self.caches.address(site);
            line = line.replace(&address.port.to_string(), &format!("<port:{site}>"));
            line = line.replace(&address.host, "<host>");
        }
        line
    }
}

/// The named connections and the link to the master, reduced to the fields that distinguish replication from clients.
fn clients(list: &str) -> Vec<String> {
    let describe = |line| {
        let is_link = select(line, ' ', &["flags"]).contains('M');
        let name = select(line, ' ', &["name"]).replace(|letter: char| letter.is_ascii_digit(), "N");
        // The real server shows a connection's ID where it has no name.
        let is_named = name.trim_end_matches('N') != "name=";
        is_link.then(|| "flags=M".to_owned()).or(is_named.then_some(name))
    };
    let mut clients: Vec<_> = list.lines().filter_map(describe).collect();
    clients.sort();
    clients
}

/// The `name=value` pairs with these names.
fn select(pairs: &str, separator: char, names: &[&str]) -> String {
    let is_selected = |pair: &&str| pair.split_once('=').is_some_and(|(name, _)| names.contains(&name));
    pairs.split(separator).filter(is_selected).collect::<Vec<_>>().join(",")
}

/// A reply on one line, with the type prefixes of the protocol.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other types are those of RESP3")]
fn inline(reply: &Value) -> String {
    match reply {
        Value::Okay => "+OK".to_owned(),
        Value::SimpleString(text) => format!("+{text}"),
        Value::ServerError(error) => format!("-{} {}", error.code(), error.details().unwrap_or_default()),
        Value::Int(number) => format!(":{number}"),
        Value::BulkString(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(" ")),
        other => format!("{other:?}"),
    }
}
