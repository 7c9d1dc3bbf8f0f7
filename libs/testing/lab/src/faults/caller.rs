//! A proxy that injects faults for one caller of a server. All callers on one machine share an address, so the proxy
//! identifies a connection by the process that owns the client socket.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::socket_owner::Connection;
use super::tcp::TcpFaultProxy;
use crate::error::LabError;

/// Delay after a failed `accept`.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A proxy in front of one server whose faults affect only one caller. Dropping it closes all connections.
#[derive(Debug)]
pub struct CallerProxy {
    address: SocketAddr,
    caller: TcpFaultProxy,
    _others: TcpFaultProxy,
    _end: DropGuard,
}

impl CallerProxy {
    /// Listens on a free port of 127.0.0.1 and forwards to `server`. The caller is any process whose command line
    /// contains `caller`, such as the name of its configuration file.
    ///
    /// # Errors
    /// `Io` when it cannot listen.
    pub async fn start(server: SocketAddr, caller: &str) -> Result<Self, LabError> {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let failed = |source| LabError::io("listen on", &PathBuf::from(listen.to_string()), source);
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (of_caller, of_others) = (TcpFaultProxy::start(server).await?, TcpFaultProxy::start(server).await?);
        let end = CancellationToken::new();
        let routes = Routes {
            listen: address,
            caller: caller.to_owned(),
            of_caller: of_caller.address(),
            of_others: of_others.address(),
        };
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(accept(listener, routes, end.clone())),
        );
        Ok(Self {
            address,
            caller: of_caller,
            _others: of_others,
            _end: end.drop_guard(),
        })
    }

    /// The address that clients connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The proxy that carries the caller's connections.
    #[must_use]
    pub const fn caller(&self) -> &TcpFaultProxy {
        &self.caller
    }
}

/// The addresses that connections are routed to.
#[derive(Clone)]
struct Routes {
    listen: SocketAddr,
    caller: String,
    of_caller: SocketAddr,
    of_others: SocketAddr,
}

async fn accept(listener: TcpListener, routes: Routes, end: CancellationToken) {
    loop {
        let Ok((client, from)) = listener.accept().await else {
            // The process may be temporarily out of file descriptors.
            tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
            continue;
        };
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(relay(client, from, routes.clone())),
        );
    }
}

async fn relay(mut client: TcpStream, from: SocketAddr, routes: Routes) {
    let upstream = if Connection::accepted(from, routes.listen).is_from(&routes.caller).await {
        routes.of_caller
    } else {
        routes.of_others
    };
    let Ok(mut server) = TcpStream::connect(upstream).await else {
        let _ = client.set_zero_linger();
        return;
    };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    if tokio::io::copy_bidirectional(&mut client, &mut server).await.is_err() {
        let _ = client.set_zero_linger();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::CallerProxy;
    use crate::TcpFault;

    async fn greeting(proxy: &CallerProxy) -> Option<Vec<u8>> {
        let mut client = TcpStream::connect(proxy.address()).await.unwrap();
        let mut received = vec![0; 5];
        let read = tokio::time::timeout(std::time::Duration::from_millis(500), client.read_exact(&mut received)).await;
        matches!(read, Ok(Ok(_))).then_some(received)
    }

    /// Faults affect only the caller identified by its command line.
    #[tokio::test]
    async fn a_caller_is_distinguished_from_others() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let _ = client.write_all(b"hello").await;
            }
        });
        let own = std::env::args().next().unwrap();
        let ours = CallerProxy::start(server, &own).await.unwrap();
        let anothers = CallerProxy::start(server, "no process's configuration").await.unwrap();
        for proxy in [&ours, &anothers] {
            assert!(greeting(proxy).await.is_some());
            proxy.caller().set_both(TcpFault::BlackHole);
        }
        assert_eq!(greeting(&ours).await, None);
        assert!(greeting(&anothers).await.is_some());
        ours.caller().heal();
        assert!(greeting(&ours).await.is_some());
    }
}
