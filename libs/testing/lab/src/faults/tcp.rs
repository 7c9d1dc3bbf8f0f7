//! A TCP proxy that can hold back traffic in each direction independently.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::LabError;

/// Size of the read buffer, in bytes.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Reads in flight per direction before the sender blocks. The limit models a network's small buffers.
const IN_FLIGHT_READS: usize = 256;
/// Delay after a failed `accept`.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// A fault that affects one direction of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TcpFault {
    /// Traffic is forwarded.
    #[default]
    Pass,
    /// Nothing is delivered, not even end of stream. When the fault is lifted, held data is delivered, as it would be
    /// by TCP retransmission.
    BlackHole,
}

/// A fault-injecting proxy in front of one server. Dropping it closes the listener and all connections.
#[derive(Debug)]
pub struct TcpFaultProxy {
    address: SocketAddr,
    to_server: watch::Sender<TcpFault>,
    to_client: watch::Sender<TcpFault>,
    _end: DropGuard,
}

/// The upstream address and the current faults, shared by all connections.
#[derive(Clone)]
struct Faults {
    server: SocketAddr,
    to_server: watch::Receiver<TcpFault>,
    to_client: watch::Receiver<TcpFault>,
}

impl TcpFaultProxy {
    /// Listens on a free port of 127.0.0.1 and forwards to `server`, which does not have to be running yet.
    ///
    /// # Errors
    /// `Io` when it cannot listen.
    pub async fn start(server: SocketAddr) -> Result<Self, LabError> {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let failed = |source| LabError::io("listen on", &PathBuf::from(listen.to_string()), source);
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (to_server, to_server_now) = watch::channel(TcpFault::Pass);
        let (to_client, to_client_now) = watch::channel(TcpFault::Pass);
        let end = CancellationToken::new();
        let faults = Faults {
            server,
            to_server: to_server_now,
            to_client: to_client_now,
        };
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(accept(listener, faults, end.clone())),
        );
        Ok(Self {
            address,
            to_server,
            to_client,
            _end: end.drop_guard(),
        })
    }

    /// The address that clients connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the fault for one direction of both existing and new connections.
    pub fn set(&self, direction: Direction, fault: TcpFault) {
        match direction {
            Direction::ToServer => self.to_server.send_replace(fault),
            Direction::ToClient => self.to_client.send_replace(fault),
        };
    }

    /// Sets the fault of both directions.
    pub fn set_both(&self, fault: TcpFault) {
        self.set(Direction::ToServer, fault);
        self.set(Direction::ToClient, fault);
    }

    /// Clears the faults in both directions.
    pub fn heal(&self) {
        self.set_both(TcpFault::Pass);
    }
}

async fn accept(listener: TcpListener, faults: Faults, end: CancellationToken) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            // The process may be temporarily out of file descriptors.
            tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
            continue;
        };
        tokio::spawn(end.clone().run_until_cancelled_owned(relay(client, faults.clone())));
    }
}

async fn relay(client: TcpStream, faults: Faults) {
    let Ok(server) = TcpStream::connect(faults.server).await else {
        let _ = client.set_zero_linger();
        return;
    };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    let (from_client, mut into_client) = client.into_split();
    let (from_server, mut into_server) = server.into_split();
    tokio::join!(
        forward(from_client, &mut into_server, faults.to_server),
        forward(from_server, &mut into_client, faults.to_client),
    );
}

/// Forwards one direction until end of stream has been delivered.
async fn forward(mut from: OwnedReadHalf, into: &mut OwnedWriteHalf, fault: watch::Receiver<TcpFault>) {
    let (sender, arriving) = mpsc::channel(IN_FLIGHT_READS);
    let send = async move {
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        loop {
            let read = from.read(&mut buffer).await.unwrap_or(0);
            let bytes = buffer.get(..read).unwrap_or_default().to_vec();
            if sender.send(bytes).await.is_err() || read == 0 {
                return;
            }
        }
    };
    tokio::join!(send, deliver(arriving, into, fault));
}

async fn deliver(
    mut arriving: mpsc::Receiver<Vec<u8>>,
    into: &mut OwnedWriteHalf,
    mut fault: watch::Receiver<TcpFault>,
) {
    while let Some(bytes) = arriving.recv().await {
        if fault.wait_for(|fault| *fault != TcpFault::BlackHole).await.is_err() {
            return;
        }
        if bytes.is_empty() || into.write_all(&bytes).await.is_err() {
            // No more data can be delivered, so signal end of stream to the receiver.
            let _ = into.shutdown().await;
            return;
        }
    }
}
