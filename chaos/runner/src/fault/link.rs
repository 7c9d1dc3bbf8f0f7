//! A look at what two containers can reach of each other: new TCP connections, one that was there before, and UDP, each way.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::playground::Container;

/// How long a byte may take before it counts as lost: TCP has sent it three times by then.
const PATIENCE: Duration = Duration::from_millis(800);

/// What becomes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// It works.
    Open,
    /// Nothing comes back.
    Silent,
    /// It is refused, or ended.
    Refused,
}

/// Connections that one container makes to another.
pub(super) struct Line {
    from: Container,
    to: Container,
    /// Takes connections, and reads nothing.
    _listener: TcpListener,
    address: SocketAddr,
    /// Made before anything was broken: its two ends.
    held: (TcpStream, TcpStream),
}

impl Line {
    /// Makes a connection, and so shows that nothing is broken yet.
    pub(super) fn new(from: &Container, to: &Container) -> anyhow::Result<Self> {
        let (listener, address) = to.enter(|| {
            let listener = TcpListener::bind((to.address, 0))?;
            let address = listener.local_addr()?;
            Ok((listener, address))
        })?;
        let broken = || format!("{} does not reach {}", from.service, to.service);
        let held = from
            .enter(|| TcpStream::connect_timeout(&address, PATIENCE))
            .with_context(broken)?;
        let (accepted, _) = listener.accept().with_context(broken)?;
        for end in [&held, &accepted] {
            end.set_read_timeout(Some(PATIENCE)).context("setting a deadline")?;
            end.set_nodelay(true).context("sending at once")?;
        }
        Ok(Self {
            from: from.clone(),
            to: to.clone(),
            _listener: listener,
            address,
            held: (held, accepted),
        })
    }

    /// An error unless new connections, the old one and a datagram fare as they should.
    pub(super) fn check(&mut self, expected: Reach) -> anyhow::Result<()> {
        let datagram = self.send_datagrams(1)?;
        let address = self.address;
        let new = self.from.enter(|| Ok(TcpStream::connect_timeout(&address, PATIENCE)))?;
        let new = reach(new.map(drop));
        let old = match reach(self.round_trip().map(drop)) {
            // The end that wrote was told, and the other one waits.
            Reach::Silent if self.held.0.take_error().context("reading an error")?.is_some() => Reach::Refused,
            seen @ (Reach::Open | Reach::Silent | Reach::Refused) => seen,
        };
        if (new, old) != (expected, expected) {
            bail!(
                "from {} to {}: a new connection is {new:?} and an old one is {old:?}, where {expected:?} was meant",
                self.from.service,
                self.to.service
            );
        }
        // It was sent before the packets of both connections, so that it is not waited for where those were in vain.
        let is_open = expected == Reach::Open;
        datagram
            .set_read_timeout(Some(PATIENCE))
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

    /// Sends so many datagrams, and gives the socket that they are sent to.
    pub(super) fn send_datagrams(&self, count: u32) -> anyhow::Result<UdpSocket> {
        let (from, to) = (&self.from, &self.to);
        let receiver = to.enter(|| UdpSocket::bind((to.address, 0)))?;
        let sender = from.enter(|| UdpSocket::bind((from.address, 0)))?;
        let address = receiver.local_addr().context("a datagram's address")?;
        for _ in 0..count {
            // Where the packet filter of the sender drops it, the call says so.
            let _ = sender.send_to(&[1], address);
        }
        Ok(receiver)
    }

    /// Waits so much longer for each byte of the connection that was there before.
    pub(super) fn allow(&self, latency: Duration) -> std::io::Result<()> {
        let patience = Some(PATIENCE + latency);
        self.held.0.set_read_timeout(patience)?;
        self.held.1.set_read_timeout(patience)
    }

    /// How long a byte takes there, and how long back.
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
        far.set_read_timeout(Some(PATIENCE * 10))?;
        std::thread::scope(|scope| {
            let sent = scope.spawn(|| near.write_all(&vec![1; bytes]));
            let read = far.read_exact(&mut vec![0; bytes]);
            sent.join().unwrap_or_else(|_| Err(ErrorKind::Other.into()))?;
            read
        })?;
        Ok(began.elapsed())
    }
}

fn reach(result: std::io::Result<()>) -> Reach {
    match result {
        Ok(()) => Reach::Open,
        Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => Reach::Silent,
        Err(_) => Reach::Refused,
    }
}
