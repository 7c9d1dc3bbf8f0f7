//! The NATS connection, which is created once and reconnects indefinitely.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_nats::{Auth, Client, ConnectOptions, Event, ReconnectToServer, jetstream};
use bloodraven_messages::v1::inbox_prefix;
use bloodraven_ports::Password;
use bloodraven_types::requirements::{NATS, Version};
use secrecy::ExposeSecret as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::error::{Error, Result};

/// A dead peer is detected after three intervals. A server often dies together with a primary's node, and its clients
/// must have moved by the time that the primary counts as lost.
const PING_INTERVAL: Duration = Duration::from_millis(800);
/// How long one server may take to accept a connection before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a JetStream request. Callers retry, because a stream or consumer without a leader never responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest delay between connection attempts.
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// A server's greeting has a few hundred bytes.
const MAX_GREETING_BYTES: u64 = 16 * 1024;

/// How to reach the bus.
#[derive(Clone)]
pub struct BusOptions {
    /// The servers, such as `nats://nats-0.nats:4222`. The client discovers the rest of the cluster from them. If
    /// `credentials` is unset, the first URL with credentials (`nats://user:password@…`) supplies them for all servers.
    pub urls: Vec<String>,
    /// Credentials, if the servers require authentication.
    pub credentials: Option<Credentials>,
    /// CA certificates of the servers. If set, TLS is required. Default: the system trust store, for `tls://` URLs.
    pub certificates: Option<PathBuf>,
    /// The component's name, such as `fencer`. Used as the source of its messages and as the connection name.
    pub name: String,
}

/// User and password.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The user.
    pub user: String,
    /// The password. Each new connection uses its current value.
    pub password: Password,
}

/// A bus connection shared by the whole process. Reconnects automatically.
#[derive(Clone, Debug)]
pub struct Connection {
    pub(crate) client: Client,
    pub(crate) jetstream: jetstream::Context,
    pub(crate) name: String,
    /// The servers, without user and password.
    servers: Vec<String>,
    /// Whether a CA is configured.
    has_ca: bool,
    /// Counts events that may have lost messages: disconnects and overflows of the client's queues.
    pub(crate) disruptions: watch::Receiver<u64>,
}

impl fmt::Debug for BusOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<_> = self.urls.iter().map(|url| split_credentials(url).0).collect();
        f.debug_struct("BusOptions")
            .field("servers", &servers)
            .field("credentials", &self.credentials)
            .field("certificates", &self.certificates)
            .field("name", &self.name)
            .finish()
    }
}

impl Connection {
    /// Whether a server is responding. The client pings an idle server and disconnects after 2.4 seconds without a
    /// response. Readiness uses this rather than JetStream's health, because a failover does not need the stream
    /// (report B53).
    pub fn is_connected(&self) -> bool {
        self.client.connection_state() == async_nats::connection::State::Connected
    }

    /// Explains why the bus is unusable and how to fix it, or returns `None` if no cause is apparent.
    pub async fn problem(&self) -> Option<String> {
        if self.is_connected() {
            return version_problem(&self.client.server_info().version);
        }
        for server in &self.servers {
            if let Some(problem) = dns_problem(server).await {
                return Some(problem);
            }
            if (self.has_ca || server.starts_with("tls://")) && offers_tls(server).await == Some(false) {
                return Some(format!(
                    "{server} does not offer TLS, which bus.ca-file and tls:// require; enable TLS on the NATS servers"
                ));
            }
        }
        None
    }

    /// The component's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The client, for tests and tools.
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// JetStream, for tests and tools.
    pub const fn jetstream(&self) -> &jetstream::Context {
        &self.jetstream
    }
}

/// Starts connecting and returns immediately. The connection is established and maintained in the background.
///
/// # Errors
/// Fails if the options are invalid. An unreachable server is not an error.
pub async fn connect(options: BusOptions) -> Result<Connection> {
    let (servers, in_urls): (Vec<_>, Vec<_>) = options.urls.iter().map(|url| split_credentials(url)).unzip();
    let credentials = options.credentials.or_else(|| in_urls.into_iter().flatten().next());
    let (disrupted, disruptions) = watch::channel(0);
    // Spreads the components over the servers.
    let attempts = AtomicUsize::new(options.name.len());
    let mut connect = options_with_auth(credentials)
        .name(&options.name)
        // A per-component prefix lets server permissions keep other components from reading the replies.
        .custom_inbox_prefix(inbox_prefix(&options.name))
        .retry_on_initial_connect()
        .max_reconnects(None)
        .ping_interval(PING_INTERVAL)
        .connection_timeout(CONNECT_TIMEOUT)
        .request_timeout(Some(REQUEST_TIMEOUT))
        .reconnect_delay_callback(reconnect_delay)
        // By default the client may return to the server that it has just lost, and wait for the connect timeout.
        .reconnect_to_server_callback(move |servers, _| {
            let turn = attempts.fetch_add(1, Ordering::Relaxed);
            let next = turn.checked_rem(servers.len()).and_then(|index| servers.get(index));
            std::future::ready(next.map(|server| ReconnectToServer {
                addr: server.addr.clone(),
                delay: None,
            }))
        })
        .event_callback(move |event| {
            let disrupted = disrupted.clone();
            async move { on_event(&event, &disrupted) }
        });
    let has_ca = options.certificates.is_some();
    if let Some(file) = options.certificates {
        // The server's greeting is not encrypted, so it must not decide whether the password is.
        connect = connect.add_root_certificates(file).require_tls(true);
    }
    let urls = servers.join(",");
    let known = servers.clone();
    let client = connect
        .connect(servers)
        .await
        .map_err(|source| Error::Connect { urls, source })?;
    let jetstream = jetstream::ContextBuilder::new()
        .timeout(REQUEST_TIMEOUT)
        .build(client.clone());
    Ok(Connection {
        client,
        jetstream,
        name: options.name,
        servers: known,
        has_ca,
        disruptions,
    })
}

/// Returns an error message if the server version is too old. A server with an unknown version is accepted.
fn version_problem(version: &str) -> Option<String> {
    let found = Version::read(version)?;
    (found < NATS).then(|| format!("the bus is NATS {version}, but {NATS} or later is required; upgrade its servers"))
}

/// The `host:port` of a server's URL.
fn socket_address(server: &str) -> String {
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or_default();
    let has_port = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok() && !authority.ends_with(']'));
    if has_port {
        authority.to_owned()
    } else {
        format!("{authority}:4222")
    }
}

/// Whether the server's greeting offers TLS. `None` if there is no greeting.
async fn offers_tls(server: &str) -> Option<bool> {
    let mut line = String::new();
    let read = async {
        let stream = tokio::net::TcpStream::connect(socket_address(server)).await?;
        BufReader::new(stream.take(MAX_GREETING_BYTES))
            .read_line(&mut line)
            .await
    };
    tokio::time::timeout(CONNECT_TIMEOUT, read).await.ok()?.ok()?;
    let info: serde_json::Value = serde_json::from_str(line.strip_prefix("INFO ")?).ok()?;
    Some(
        ["tls_required", "tls_available"]
            .iter()
            .any(|key| info.get(key).is_some_and(|value| *value == true)),
    )
}

/// Returns an error message if the server's host name cannot be resolved.
async fn dns_problem(server: &str) -> Option<String> {
    let error = tokio::time::timeout(CONNECT_TIMEOUT, tokio::net::lookup_host(socket_address(server)))
        .await
        .ok()?
        .err()?;
    Some(format!(
        "the host of {server} cannot be resolved ({error}); correct bus.urls, or the name server"
    ))
}

/// Connect options that read the password for each connection, so that a rotated password takes effect on reconnect.
fn options_with_auth(credentials: Option<Credentials>) -> ConnectOptions {
    let Some(Credentials { user, password }) = credentials else {
        return ConnectOptions::new();
    };
    ConnectOptions::with_auth_callback(move |_nonce| {
        let mut auth = Auth::new();
        auth.username = Some(user.clone());
        auth.password = Some(password.current().expose_secret().to_owned());
        std::future::ready(Ok(auth))
    })
}

/// Splits a URL into the URL without credentials and the credentials. The client only accepts them separately.
fn split_credentials(url: &str) -> (String, Option<Credentials>) {
    let (scheme, rest) = url
        .split_once("://")
        .map_or(("nats", url), |(scheme, rest)| (scheme, rest));
    let Some((account, host)) = rest.rsplit_once('@') else {
        return (url.to_owned(), None);
    };
    let (user, password) = account.split_once(':').unwrap_or((account, ""));
    let credentials = Credentials {
        user: user.to_owned(),
        password: password.into(),
    };
    (format!("{scheme}://{host}"), Some(credentials))
}

/// Starts at 50 ms and doubles up to [`MAX_RECONNECT_DELAY`], since another server in the cluster is usually available.
fn reconnect_delay(attempt: usize) -> Duration {
    let doublings = u32::try_from(attempt.saturating_sub(1).min(6)).unwrap_or(6);
    Duration::from_millis(50)
        .saturating_mul(1 << doublings)
        .min(MAX_RECONNECT_DELAY)
}

fn on_event(event: &Event, disrupted: &watch::Sender<u64>) {
    match event {
        Event::Connected => info!("connected to the bus"),
        Event::Disconnected => warn!("disconnected from the bus; reconnecting"),
        Event::SlowConsumer(_) => warn!("messages were dropped: a subscription is too slow"),
        Event::LameDuckMode => info!("the NATS server is shutting down; switching to another server"),
        Event::Draining | Event::Closed => return,
        Event::ServerError(error) => {
            warn!(%error, "NATS server error");
            return;
        }
        Event::ClientError(error) => {
            warn!(%error, "NATS client error");
            return;
        }
    }
    disrupted.send_modify(|count| *count = count.wrapping_add(1));
}

/// Fails only once the client is closed.
pub(crate) async fn subscribe(client: &async_nats::Client, subject: String) -> Result<async_nats::Subscriber> {
    let subscribed = client.subscribe(subject.clone()).await;
    subscribed.map_err(|error| Error::Subscribe {
        subject,
        source: Box::new(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Credentials are removed from URLs, so that errors cannot reveal them.
    #[test]
    fn passwords_are_taken_out_of_urls() {
        for (url, server, account) in [
            (
                "nats://user:se:cret@n1:4222",
                "nats://n1:4222",
                Some(("user", "se:cret")),
            ),
            ("user:p@ss@n1", "nats://n1", Some(("user", "p@ss"))),
            ("tls://n1:4222", "tls://n1:4222", None),
            ("n1:4222", "n1:4222", None),
        ] {
            let (found, credentials) = split_credentials(url);
            assert_eq!(found, server);
            let found = credentials
                .as_ref()
                .map(|found| (found.user.clone(), found.password.current().expose_secret().to_owned()));
            assert_eq!(
                found,
                account.map(|(user, password)| (user.to_owned(), password.to_owned()))
            );
            let options = BusOptions {
                urls: vec![url.to_owned()],
                credentials,
                certificates: None,
                name: "test".to_owned(),
            };
            let shown = format!("{options:?}");
            assert!(!shown.contains("p@ss") && !shown.contains("pa:ss"), "{shown}");
        }
    }

    /// Only an unresolvable host is reported. Ports and IPv6 brackets are parsed as in any URL.
    #[tokio::test]
    async fn unknown_hosts_are_named() {
        let problem = dns_problem("nats://no-such-host.invalid:4222").await.unwrap();
        assert!(
            problem.contains("no-such-host.invalid") && problem.contains("bus.urls"),
            "{problem}"
        );
        for known in ["nats://127.0.0.1:4222", "tls://127.0.0.1", "nats://[::1]:4222", "[::1]"] {
            assert_eq!(dns_problem(known).await, None, "{known}");
        }
    }

    /// The message for an old server gives its version, the minimum version and the fix.
    #[test]
    fn old_servers_are_refused() {
        let problem = version_problem("2.9.25").unwrap();
        assert!(
            problem.contains("2.9.25") && problem.contains("2.10.0") && problem.contains("upgrade"),
            "{problem}"
        );
        for version in ["2.10.0", "2.12.1", "3.0.0-dev", ""] {
            assert_eq!(version_problem(version), None);
        }
    }

    /// Connection attempts start fast and are never more than two seconds apart.
    #[test]
    fn pauses_grow_to_a_bound() {
        let pauses: Vec<_> = [1, 2, 3, 10, 1000]
            .map(reconnect_delay)
            .map(|pause| pause.as_millis())
            .to_vec();
        assert_eq!(pauses, [50, 100, 200, 2000, 2000]);
    }
}
