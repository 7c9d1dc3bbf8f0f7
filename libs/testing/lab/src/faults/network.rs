//! Relays in front of many servers. They share one set of rules, so that a rule can cut or delay all connections of one
//! process.
//!
//! All callers on one machine have the same address, so a caller is identified by the process that owns the socket.
//! That lookup reads `/proc`, and is only done for connections that a rule with a caller could match.

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::socket_owner::Connection;
use crate::error::LabError;

const READ_BUFFER_BYTES: usize = 64 * 1024;
/// How many reads may be in flight in one direction before the sender has to wait.
const IN_FLIGHT_READS: usize = 256;
/// Under a bandwidth limit, data arrives in pieces of this size, so that the receiver sees steady progress.
const PACED_BYTES: usize = 8 * 1024;
/// How much unused bandwidth a connection may make up for. Without it, every late timer would lower the rate.
const BURST_DURATION: Duration = Duration::from_millis(50);
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

type Rules = BTreeMap<u64, LinkRule>;

/// A direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// A fault of a connection. It affects both directions unless it names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Nothing is delivered until the rule is lifted. Held data is then delivered, as it would be by TCP
    /// retransmission.
    Cut,
    /// Like `Cut`, but for the data and the end of stream in one direction. New connections still reach the server.
    BlackHole(Direction),
    /// Everything arrives this much later. The delays of several rules add up.
    Delay(Duration),
    /// Each connection carries at most this many bits a second. The lowest limit of several rules applies.
    Bandwidth(u32),
    /// Existing connections are closed, and new ones are reset.
    Reset,
}

/// A fault and the connections that it applies to, both existing and new ones.
#[derive(Clone, Debug)]
pub struct LinkRule {
    /// Names of relays, as given to [`FaultNetwork::relay`]. Empty means all relays.
    pub relays: Vec<String>,
    /// Text in the command line of the calling process, such as its configuration file. `None` means all callers.
    pub caller: Option<String>,
    /// The fault.
    pub fault: LinkFault,
}

impl LinkRule {
    /// A fault for all relays and callers.
    #[must_use]
    pub const fn everywhere(fault: LinkFault) -> Self {
        Self {
            relays: Vec::new(),
            caller: None,
            fault,
        }
    }
}

/// Keeps rules in effect until it is dropped.
#[derive(Debug)]
#[must_use = "the rules are lifted when the handle is dropped"]
pub struct LinkHandle {
    ids: Vec<u64>,
    rules: watch::Sender<Rules>,
}

/// A set of relays. Dropping it closes all listeners and connections.
#[derive(Debug)]
pub struct FaultNetwork {
    rules: watch::Sender<Rules>,
    next_id: AtomicU64,
    shutdown: CancellationToken,
    _shutdown_on_drop: DropGuard,
}

impl Default for FaultNetwork {
    fn default() -> Self {
        let shutdown = CancellationToken::new();
        Self {
            rules: watch::Sender::default(),
            next_id: AtomicU64::new(0),
            _shutdown_on_drop: shutdown.clone().drop_guard(),
            shutdown,
        }
    }
}

impl FaultNetwork {
    /// Starts a relay to `server` on a free port of 127.0.0.1, and returns the relay's address.
    ///
    /// # Errors
    /// `Io` when it cannot listen.
    pub async fn relay(&self, name: &str, server: SocketAddr) -> Result<SocketAddr, LabError> {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let failed = |source| LabError::io("listen on", &PathBuf::from(listen.to_string()), source);
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (name, rules, shutdown) = (name.to_owned(), self.rules.subscribe(), self.shutdown.clone());
        tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            loop {
                let Ok((client, from)) = listener.accept().await else {
                    // The process may be out of file descriptors for a moment.
                    tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
                    continue;
                };
                let link = Link {
                    relay: name.clone(),
                    connection: Connection::accepted(from, address),
                    rules: rules.clone(),
                    callers: Mutex::default(),
                };
                tokio::spawn(shutdown.clone().run_until_cancelled_owned(link.serve(client, server)));
            }
        }));
        Ok(address)
    }

    /// Puts rules into effect, all at the same moment.
    pub fn apply(&self, rules: impl IntoIterator<Item = LinkRule>) -> LinkHandle {
        let numbered = |rule| (self.next_id.fetch_add(1, Ordering::Relaxed), rule);
        let added: Rules = rules.into_iter().map(numbered).collect();
        let ids = added.keys().copied().collect();
        self.rules.send_modify(|rules| rules.extend(added));
        LinkHandle {
            ids,
            rules: self.rules.clone(),
        }
    }
}

impl Drop for LinkHandle {
    fn drop(&mut self) {
        self.rules
            .send_modify(|rules| rules.retain(|id, _| !self.ids.contains(id)));
    }
}

/// One connection through a relay.
struct Link {
    relay: String,
    connection: Connection,
    rules: watch::Receiver<Rules>,
    /// Whether the connection belongs to each caller that a rule has named so far.
    callers: Mutex<HashMap<String, bool>>,
}

impl Link {
    async fn serve(self, client: TcpStream, server: SocketAddr) {
        // A caller must not learn through a cut link that the server is down.
        let delay = self.wait_until_open(None).await;
        if self.faults().await.contains(&LinkFault::Reset) {
            let _ = client.set_zero_linger();
            return;
        }
        let Ok(server) = TcpStream::connect(server).await else {
            // A refusal takes a round trip too.
            tokio::time::sleep(2 * delay).await;
            let _ = client.set_zero_linger();
            return;
        };
        let _ = client.set_nodelay(true);
        let _ = server.set_nodelay(true);
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        let both = futures::future::join(
            self.forward(Direction::ToServer, from_client, to_server),
            self.forward(Direction::ToClient, from_server, to_client),
        );
        tokio::select! {
            _ = both => {}
            () = self.wait_until_reset() => {}
        }
    }

    /// Forwards one direction, including end of stream.
    async fn forward(&self, direction: Direction, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut in_flight) = mpsc::channel(IN_FLIGHT_READS);
        let read = async move {
            let mut buffer = vec![0; READ_BUFFER_BYTES];
            let mut busy_until = Instant::now();
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                // Pacing the reads makes the sender wait, as it does on a slow network.
                let limit = self.bandwidth().await;
                let size = limit.map_or(count, |_| PACED_BYTES);
                for piece in buffer.get(..count).unwrap_or_default().chunks(size) {
                    if let Some(limit) = limit {
                        let transmission = Duration::from_secs(piece.len() as u64 * 8) / limit.max(1);
                        busy_until = busy_until.max(Instant::now() - BURST_DURATION) + transmission;
                        tokio::time::sleep_until(busy_until).await;
                    }
                    if sender.send((Instant::now(), piece.to_vec())).await.is_err() {
                        return;
                    }
                }
            }
            let _ = sender.send((Instant::now(), Vec::new())).await;
        };
        let write = async move {
            while let Some((sent, bytes)) = in_flight.recv().await {
                let delay = self.wait_until_open(Some(direction)).await;
                if !delay.is_zero() {
                    tokio::time::sleep_until(sent + delay).await;
                }
                if bytes.is_empty() || to.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(read, write);
    }

    /// Waits until no rule cuts the connection or the given direction of it, and returns its delay.
    async fn wait_until_open(&self, direction: Option<Direction>) -> Duration {
        let mut rules = self.rules.clone();
        loop {
            let current: Vec<LinkRule> = rules.borrow_and_update().values().cloned().collect();
            if let Some(delay) = self.delay(&current, direction).await {
                return delay;
            }
            if rules.changed().await.is_err() {
                // The network was dropped, which cancels this task.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The connection's delay under these rules; `None` if it is cut.
    async fn delay(&self, rules: &[LinkRule], direction: Option<Direction>) -> Option<Duration> {
        let mut total = Duration::ZERO;
        for rule in rules {
            if self.matches(rule).await {
                match rule.fault {
                    LinkFault::Cut => return None,
                    LinkFault::BlackHole(blocked) if Some(blocked) == direction => return None,
                    LinkFault::Delay(delay) => total += delay,
                    LinkFault::BlackHole(_) | LinkFault::Bandwidth(_) | LinkFault::Reset => {}
                }
            }
        }
        Some(total)
    }

    async fn wait_until_reset(&self) {
        let mut rules = self.rules.clone();
        loop {
            // Identifying the caller is expensive, so other rules must not make every idle connection do it.
            let has_reset = rules
                .borrow_and_update()
                .values()
                .any(|rule| rule.fault == LinkFault::Reset);
            if (has_reset && self.faults().await.contains(&LinkFault::Reset)) || rules.changed().await.is_err() {
                return;
            }
        }
    }

    /// The connection's limit in bits a second.
    async fn bandwidth(&self) -> Option<u32> {
        let limit = |fault| match fault {
            LinkFault::Bandwidth(limit) => Some(limit),
            LinkFault::Cut | LinkFault::BlackHole(_) | LinkFault::Delay(_) | LinkFault::Reset => None,
        };
        self.faults().await.into_iter().filter_map(limit).min()
    }

    /// The faults that apply to the connection now.
    async fn faults(&self) -> Vec<LinkFault> {
        let rules: Vec<LinkRule> = self.rules.borrow().values().cloned().collect();
        let mut faults = Vec::new();
        for rule in &rules {
            if self.matches(rule).await {
                faults.push(rule.fault);
            }
        }
        faults
    }

    async fn matches(&self, rule: &LinkRule) -> bool {
        if !rule.relays.is_empty() && !rule.relays.contains(&self.relay) {
            return false;
        }
        let Some(caller) = &rule.caller else { return true };
        let mut callers = self.callers.lock().await;
        if let Some(known) = callers.get(caller) {
            return *known;
        }
        let found = self.connection.is_from(caller).await;
        callers.insert(caller.clone(), found);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_REPLY_TIMEOUT: Duration = Duration::from_millis(300);

    async fn echo_through(network: &FaultNetwork, relay: &str) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = network.relay(relay, listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(async move {
            let (mut from, mut to) = listener.accept().await.unwrap().0.into_split();
            let _ = tokio::io::copy(&mut from, &mut to).await;
        });
        let mut client = TcpStream::connect(address).await.unwrap();
        round_trip(&mut client).await;
        client
    }

    async fn round_trip(client: &mut TcpStream) {
        client.write_u8(7).await.unwrap();
        let reply = tokio::time::timeout(Duration::from_secs(30), client.read_u8()).await;
        assert_eq!(reply.unwrap().unwrap(), 7);
    }

    fn rule(caller: Option<&str>, fault: LinkFault) -> [LinkRule; 1] {
        [LinkRule {
            relays: vec!["a".to_owned()],
            caller: caller.map(str::to_owned),
            fault,
        }]
    }

    /// A cut holds back an existing connection of its relay and caller until it is lifted, and affects no other.
    #[tokio::test]
    async fn a_cut_applies_to_its_relay_and_caller() {
        let network = FaultNetwork::default();
        let (mut a, mut b) = (echo_through(&network, "a").await, echo_through(&network, "b").await);
        let _other = network.apply(rule(Some("no process has this argument"), LinkFault::Cut));
        round_trip(&mut a).await;

        let cut = network.apply(rule(std::env::args().next().as_deref(), LinkFault::Cut));
        a.write_u8(1).await.unwrap();
        assert!(tokio::time::timeout(NO_REPLY_TIMEOUT, a.read_u8()).await.is_err());
        round_trip(&mut b).await;
        drop(cut);
        assert_eq!(a.read_u8().await.unwrap(), 1);
    }

    async fn is_greeted(relay: SocketAddr) -> bool {
        let mut client = TcpStream::connect(relay).await.unwrap();
        let read = tokio::time::timeout(Duration::from_millis(500), client.read_exact(&mut [0; 5])).await;
        matches!(read, Ok(Ok(_)))
    }

    /// A black hole affects new connections only of the caller identified by its command line, and only in its
    /// direction.
    #[tokio::test]
    async fn a_caller_is_distinguished_from_others() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let network = FaultNetwork::default();
        let relay = network.relay("a", listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let _ = client.write_all(b"hello").await;
            }
        });
        let own = std::env::args().next().unwrap();
        let block = |caller: &str, direction| network.apply(rule(Some(caller), LinkFault::BlackHole(direction)));
        assert!(is_greeted(relay).await);
        let _other = block("no process's configuration", Direction::ToClient);
        let _requests = block(&own, Direction::ToServer);
        assert!(is_greeted(relay).await);
        let responses = block(&own, Direction::ToClient);
        assert!(!is_greeted(relay).await);
        drop(responses);
        assert!(is_greeted(relay).await);
    }

    /// Under a bandwidth limit all data arrives, and no sooner than the limit allows.
    #[tokio::test]
    async fn a_bandwidth_limit_paces_the_data() {
        let network = FaultNetwork::default();
        let mut client = echo_through(&network, "a").await;
        let _limit = network.apply(rule(None, LinkFault::Bandwidth(1_000_000)));
        let sent: Vec<u8> = (0..=250).cycle().take(50_000).collect();
        let (started, mut received) = (Instant::now(), vec![0; sent.len()]);
        client.write_all(&sent).await.unwrap();
        client.read_exact(&mut received).await.unwrap();
        assert!(started.elapsed() + BURST_DURATION >= Duration::from_millis(400));
        assert_eq!(received, sent);
    }

    /// A reset closes an idle connection of its relay, and no other.
    #[tokio::test]
    async fn a_reset_closes_connections() {
        let network = FaultNetwork::default();
        let (mut a, mut b) = (echo_through(&network, "a").await, echo_through(&network, "b").await);
        let _reset = network.apply(rule(None, LinkFault::Reset));
        let reply = tokio::time::timeout(Duration::from_secs(30), a.read_u8()).await;
        assert!(reply.unwrap().is_err());
        round_trip(&mut b).await;
    }

    /// A delay applies to each direction.
    #[tokio::test]
    async fn a_delay_applies_both_ways() {
        let network = FaultNetwork::default();
        let mut client = echo_through(&network, "a").await;
        let _delay = network.apply(rule(None, LinkFault::Delay(Duration::from_millis(50))));
        let started = Instant::now();
        round_trip(&mut client).await;
        assert!(started.elapsed() >= Duration::from_millis(100));
    }
}
