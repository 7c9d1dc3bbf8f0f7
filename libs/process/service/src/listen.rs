//! Dual-stack TCP listeners, because pods may have IPv4 or IPv6 addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::errno::Errno;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::Ipv6V6Only;
use tokio::net::{TcpListener, TcpSocket};

/// The length of the accept queue.
const ACCEPT_BACKLOG: u32 = 1024;

/// The wildcard address. An IPv6 wildcard socket also accepts IPv4.
pub const fn wildcard_address(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port)
}

/// Listens on `address`. On a host without IPv6, [`wildcard_address`] falls back to the IPv4 wildcard address.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if address != wildcard_address(address.port()) {
        return TcpListener::bind(address).await;
    }
    match bind_dual_stack(address) {
        Err(error) if is_ipv6_unavailable(&error) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await,
        bound => bound,
    }
}

/// Clears `IPV6_V6ONLY` explicitly, because the host may enable it by default (`net.ipv6.bindv6only`).
fn bind_dual_stack(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    setsockopt(&socket, Ipv6V6Only, &false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(ACCEPT_BACKLOG)
}

fn is_ipv6_unavailable(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EAFNOSUPPORT | Errno::EADDRNOTAVAIL))
}

#[cfg(test)]
mod tests {
    use std::io::Error;
    use std::net::{Ipv4Addr, Ipv6Addr};

    use nix::errno::Errno;
    use tokio::net::{TcpListener, TcpStream};

    use super::{is_ipv6_unavailable, listen, wildcard_address};

    /// The wildcard listener accepts IPv4, and IPv6 if the host supports it.
    #[tokio::test]
    async fn both_kinds_of_addresses_are_served() {
        let listener = listen(wildcard_address(0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).await.is_ok());
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            assert!(TcpStream::connect((Ipv6Addr::LOCALHOST, address.port())).await.is_ok());
        }
    }

    /// Only missing IPv6 support triggers the fallback. A port in use does not.
    #[test]
    fn a_port_in_use_is_reported() {
        let is = |errno: Errno| is_ipv6_unavailable(&Error::from_raw_os_error(errno as i32));
        assert!(is(Errno::EAFNOSUPPORT) && is(Errno::EADDRNOTAVAIL));
        assert!(!is(Errno::EADDRINUSE));
    }
}
