//! The proxy's settings, and the route that it follows.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, Password, ServerAddress};
use bloodraven_types::ServerUuid;
use bloodraven_types::tls::TlsMode;

/// The settings of a proxy.
#[derive(Clone, Debug)]
pub struct Options {
    /// The proxy's own MySQL account.
    pub user: String,
    /// The password of that account.
    pub password: Password,
    /// The servers that the proxy may send passwords to.
    pub allowed_hosts: AllowedHosts,
    /// TLS on both sides.
    pub tls: TlsOptions,
    /// The limit on client connections.
    pub max_connections: usize,
    /// The limit on the size of a client's command.
    pub max_packet_bytes: usize,
    /// How long a client may take to send its credentials.
    pub login_timeout: Duration,
    /// How long a login or a command may wait for a writable primary.
    pub hold_timeout: Duration,
    /// A planned failover closes the pinned sessions that have been idle for this long, instead of waiting for them.
    pub close_pinned_after: Option<Duration>,
    /// The timeout for logging in to a server.
    pub connect_timeout: Duration,
    /// The timeout for the proxy's own statements.
    pub statement_timeout: Duration,
    /// How long the sessions get to finish at shutdown.
    pub drain_timeout: Duration,
}

/// The TLS settings. The files are read again periodically.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// The certificate that clients see. Without one, the proxy signs its own, as mysqld does.
    pub certificate: Option<KeyPair>,
    /// The mode for connections to servers. With `Disabled`, a session uses TLS if its client does.
    pub server_mode: TlsMode,
    /// The CA certificates that verify the servers.
    pub server_ca_file: Option<PathBuf>,
    /// Whether to accept clients without TLS although `server_mode` encrypts their sessions, so that the server cannot
    /// enforce `REQUIRE SSL` on them.
    pub allow_unencrypted_clients: bool,
}

/// The PEM files of a certificate chain and its private key.
#[derive(Clone, Debug)]
pub struct KeyPair {
    /// The certificate chain.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// Where sessions belong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// On this server, provided that it is writable.
    Primary(Primary),
    /// A planned failover is in progress: sessions finish their transaction, and then wait.
    Switching {
        /// How long the fencer waits for the sessions.
        fence_grace: Duration,
    },
    /// The primary is lost, or not known yet: sessions with work in flight are closed, and the others wait.
    Lost,
}

/// A primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Primary {
    /// Its client port.
    pub address: ServerAddress,
    /// The `server_uuid` to expect there, if it is known.
    pub uuid: Option<ServerUuid>,
    /// Whether it is the head of a standby, which is read-only.
    pub is_head: bool,
}
