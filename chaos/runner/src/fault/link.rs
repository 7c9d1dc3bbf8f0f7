//! Probes connectivity between two containers in each direction: new TCP connections, an established one, and UDP.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::environment::Container;

/// The timeout after which a byte counts as lost. TCP has sent it three times by then.
const PROBE_TIMEOUT: Duration = Duration::from_millis(800);

/// The result of probing a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reachability {
    /// The connection works.
    Open,
    /// The connection times out.
    TimedOut,
    /// The connection is refused or reset.
    Refused,
}

/// Connections that one container makes to another.
pub(super) struct LinkProbe {
    from: Container,
    to: Container,
    /// Accepts connections and never reads.
    _listener: TcpListener,
    address: SocketAddr,
    /// Both ends of a connection established before the fault.
    held: (TcpStream, TcpStream),
}

impl LinkProbe {
    /// Connects, which also proves that the link works before the fault.
    pub(super) fn new(from: &Container, to: &Container) -> anyhow::Result<Self> {
        let (listener, address) = to.enter(|| {
            let listener = TcpListener::bind((to.address, 0))?;
            let address = listener.local_addr()?;
            Ok((listener, address))
        })?;
        let broken = || format!("{} cannot reach {}", from.service, to.service);
        let held = from
            .enter(|| TcpStream::connect_timeout(&address, PROBE_TIMEOUT))
            .with_context(broken)?;
        let (accepted, _) = listener.accept().with_context(broken)?;
        for end in [&held, &accepted] {
            end.set_read_timeout(Some(PROBE_TIMEOUT))
                .context("setting a deadline")?;
            end.set_nodelay(true).context("setting TCP_NODELAY")?;
        }
        Ok(Self {
            from: from.clone(),
            to: to.clone(),
            _listener: listener,
            address,
            held: (held, accepted),
        })
    }

    /// Verifies that a new connection, the established connection and a datagram all behave as `expected`.
    pub(super) fn check(&mut self, expected: Reachability) -> anyhow::Result<()> {
        let datagram = self.send_datagrams(1)?;
        let address = self.address;
        let new = self
            .from
            .enter(|| Ok(TcpStream::connect_timeout(&address, PROBE_TIMEOUT)))?;
        let new = reachability(new.map(drop));
        let old = match reachability(self.round_trip().map(drop)) {
            // Only the writing end received the error; the reading end times out.
            Reachability::TimedOut if self.held.0.take_error().context("reading an error")?.is_some() => {
                Reachability::Refused
            }
            seen @ (Reachability::Open | Reachability::TimedOut | Reachability::Refused) => seen,
        };
        if (new, old) != (expected, expected) {
            bail!(
                "from {} to {}: a new connection is {new:?} and an established one is {old:?}, expected {expected:?}",
                self.from.service,
                self.to.service
            );
        }
        // The datagram was sent before the packets of both connections, so there is no need to wait for it if those did
        // not arrive.
        let is_open = expected == Reachability::Open;
        datagram
            .set_read_timeout(Some(PROBE_TIMEOUT))
            .context("setting a deadline")?;
        datagram.set_nonblocking(!is_open).context("reading without waiting")?;
        if datagram.recv(&mut [0]).is_ok() != is_open {
            bail!(
                "from {} to {}: TCP is {expected:?}, and UDP is not",
                self.from.service,
                self.to.service
            );
        }
        Ok(())
    }

    /// Sends `count` datagrams and returns the receiving socket.
    pub(super) fn send_datagrams(&self, count: u32) -> anyhow::Result<UdpSocket> {
        let (from, to) = (&self.from, &self.to);
        let receiver = to.enter(|| UdpSocket::bind((to.address, 0)))?;
        let sender = from.enter(|| UdpSocket::bind((from.address, 0)))?;
        let address = receiver.local_addr().context("a datagram's address")?;
        for _ in 0..count {
            // The call fails if the sender's packet filter drops the datagram.
            let _ = sender.send_to(&[1], address);
        }
        Ok(receiver)
    }

    /// Extends the established connection's read timeout by `latency`.
    pub(super) fn extend_timeout(&self, latency: Duration) -> std::io::Result<()> {
        let read_timeout = Some(PROBE_TIMEOUT + latency);
        self.held.0.set_read_timeout(read_timeout)?;
        self.held.1.set_read_timeout(read_timeout)
    }

    /// Measures the one-way latency in each direction.
    pub(super) fn round_trip(&mut self) -> std::io::Result<(Duration, Duration)> {
        let began = Instant::now();
        let (near, far) = (&mut self.held.0, &mut self.held.1);
        let mut byte = [0];
        near.write_all(&[1])?;
        far.read_exact(&mut byte)?;
        let arrived = Instant::now();
        far.write_all(&byte)?;
        near.read_exact(&mut byte)?;
        Ok((arrived - began, arrived.elapsed()))
    }

    /// How long this many bytes take to arrive.
    pub(super) fn transfer(&mut self, bytes: usize) -> std::io::Result<Duration> {
        let began = Instant::now();
        let (near, far) = (&mut self.held.0, &mut self.held.1);
        far.set_read_timeout(Some(PROBE_TIMEOUT * 10))?;
        std::thread::scope(|scope| {
            let sent = scope.spawn(|| near.write_all(&vec![1; bytes]));
            let read = far.read_exact(&mut vec![0; bytes]);
            sent.join().unwrap_or_else(|_| Err(ErrorKind::Other.into()))?;
            read
        })?;
        Ok(began.elapsed())
    }
}

fn reachability(result: std::io::Result<()>) -> Reachability {
    match result {
        Ok(()) => Reachability::Open,
        Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => Reachability::TimedOut,
        Err(_) => Reachability::Refused,
    }
}
