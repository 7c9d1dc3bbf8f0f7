//! Finds out whether a host's kernel still responds.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bloodraven_ports::HostResponse;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};

/// A slow name server says nothing about the host, so the lookup does not count towards the caller's limit.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// A timer that fires later than this shows that a response may be waiting to be noticed.
const NORMAL_LATENESS: Duration = Duration::from_millis(50);
/// The errors that the host's kernel causes.
const REFUSALS: [ErrorKind; 2] = [ErrorKind::ConnectionRefused, ErrorKind::ConnectionReset];
/// The errors that a host without power causes.
const SILENCES: [ErrorKind; 3] = [
    ErrorKind::HostUnreachable,
    ErrorKind::NetworkUnreachable,
    ErrorKind::TimedOut,
];

/// See [`Database::check_host`](bloodraven_ports::Database::check_host).
pub(crate) async fn check(host: &str, ports: [u16; 2], limit: Duration) -> HostResponse {
    let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host((host, 0))).await else {
        return HostResponse::Unknown;
    };
    let addresses: Vec<IpAddr> = found.map(|address| address.ip()).collect();
    let mut attempts: FuturesUnordered<_> = addresses
        .iter()
        .flat_map(|ip| ports.map(|port| TcpStream::connect(SocketAddr::new(*ip, port))))
        .collect();
    let mut deadline = Instant::now() + limit;
    let (mut is_conclusive, mut is_extended) = (!attempts.is_empty(), false);
    loop {
        match timeout_at(deadline, attempts.next()).await {
            Ok(Some(Ok(_))) => return HostResponse::Responded,
            Ok(Some(Err(error))) if REFUSALS.contains(&error.kind()) => return HostResponse::Responded,
            Ok(Some(Err(error))) => is_conclusive &= SILENCES.contains(&error.kind()),
            Err(_) if deadline.elapsed() > NORMAL_LATENESS && !is_extended => {
                (deadline, is_extended) = (Instant::now() + limit, true);
            }
            Ok(None) | Err(_) if is_conclusive => return HostResponse::Silent,
            Ok(None) | Err(_) => return HostResponse::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(300);

    /// A listener whose queue is full. The kernel drops further attempts, as a host without power would.
    async fn full_listener() -> (u16, TcpListener, Vec<TcpStream>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let (address, mut queued) = (listener.local_addr().unwrap(), Vec::new());
        while let Ok(stream) = timeout(LIMIT, TcpStream::connect(address)).await {
            queued.push(stream.unwrap());
        }
        (address.port(), listener, queued)
    }

    /// A host is silent only if neither port accepts or refuses. A process that never accepts does not make it silent.
    #[tokio::test]
    async fn either_port_shows_that_the_kernel_responds() {
        let (full, _listener, _queued) = full_listener().await;
        let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        for (other, expected) in [
            (full, HostResponse::Silent),
            (frozen.local_addr().unwrap().port(), HostResponse::Responded),
            (closed.local_addr().unwrap().port(), HostResponse::Responded),
        ] {
            assert_eq!(check("127.0.0.1", [full, other], LIMIT).await, expected);
        }
    }
}
