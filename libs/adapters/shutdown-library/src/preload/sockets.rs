//! Finds the sockets of the server's clients.

use core::ffi::c_int;

use crate::sys::{self, Address, Descriptors};

/// A set of TCP ports.
pub(crate) struct Ports([u8; 1 << 13]);

impl Ports {
    pub(crate) const EMPTY: Self = Self([0; 1 << 13]);

    pub(crate) fn insert(&mut self, port: u16) {
        if let Some(bits) = self.0.get_mut(usize::from(port / 8)) {
            *bits |= 1 << (port % 8);
        }
    }

    fn contains(&self, port: u16) -> bool {
        (self.0.get(usize::from(port / 8))).is_some_and(|bits| bits & (1 << (port % 8)) != 0)
    }
}

/// The Unix socket of the classic protocol.
pub(crate) fn find_server_socket(descriptors: &mut Descriptors) -> Option<Address> {
    let is_classic = |path: &[u8]| {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        !name.is_empty() && !name.starts_with(b"mysqlx")
    };
    let listeners = descriptors.list().filter(|socket| sys::is_listening(*socket));
    listeners.filter_map(Address::local).find(|own| is_classic(own.path()))
}

/// The ports of the server's sockets.
pub(crate) struct Census {
    listening: Ports,
    /// Ports from which several hosts are connected. The process list may show a host by name, so only a unique port identifies
    /// a session's socket.
    ambiguous: Ports,
}

impl Census {
    pub(crate) fn take(descriptors: &mut Descriptors) -> Self {
        let (mut listening, mut ambiguous, mut seen) = (Ports::EMPTY, Ports::EMPTY, Ports::EMPTY);
        for socket in descriptors.list() {
            match (Address::local(socket).and_then(|own| own.port()), peer_port(socket)) {
                (Some(own), _) if sys::is_listening(socket) => listening.insert(own),
                (_, Some(peer)) if seen.contains(peer) => ambiguous.insert(peer),
                (_, Some(peer)) => seen.insert(peer),
                (_, None) => {}
            }
        }
        Self { listening, ambiguous }
    }

    /// Shuts down every accepted connection, except those from these ports. Returns the numbers of closed and kept connections.
    pub(crate) fn disconnect_all_but(&self, spared: &Ports, descriptors: &mut Descriptors) -> (u32, u32) {
        let (mut closed, mut kept) = (0, 0);
        for socket in descriptors.list().filter(|socket| self.was_accepted(*socket)) {
            if peer_port(socket).is_some_and(|port| spared.contains(port) && !self.ambiguous.contains(port)) {
                kept += 1;
            } else {
                sys::shut_down(socket);
                closed += 1;
            }
        }
        (closed, kept)
    }

    /// Excludes the server's own connections, such as a replica's to its source, one to the system's journal, or the library's.
    fn was_accepted(&self, socket: c_int) -> bool {
        let has_listener = |own: Address| match own.port() {
            Some(port) => self.listening.contains(port),
            None => !own.path().is_empty() && !sys::is_connected_to_self(socket),
        };
        Address::local(socket).is_some_and(has_listener) && !sys::is_listening(socket)
    }
}

fn peer_port(socket: c_int) -> Option<u16> {
    Address::peer(socket)?.port()
}
