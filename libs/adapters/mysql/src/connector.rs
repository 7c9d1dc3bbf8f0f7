//! Opens connections to one address: a session's own connection, and the second connection used to kill that session.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{CredentialsError, ServerAddress};
use bloodraven_types::tls::TlsMode;
use mysql_async::{ClientIdentity, OptsBuilder, SslOpts};
use secrecy::ExposeSecret as _;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::error_text::{error_text, is_tls_error};
use crate::host::{Host, InvalidHost};
use crate::login;
use crate::options::{ClientTls, MysqlOptions};

/// The server's idle timeout for these sessions, in seconds. It exceeds any pause between two statements of a run.
const WAIT_TIMEOUT_SECONDS: usize = 28_800;

/// The largest packet that a server can allow, which a copied row may need. Setting it saves the client a query to the server.
const MAX_PACKET_BYTES: usize = 1 << 30;

/// The size of the largest binary log event that a source sends.
const MAX_EVENT_BYTES: usize = 1024 * 1024 * 1024;

/// Idle time before the kernel sends TCP keepalive probes.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(5);

/// The settings of a pinned session. The crate documentation explains them.
pub(crate) const SESSION_SETTINGS: &str = "SET NAMES utf8mb4, SESSION autocommit = 1, SESSION sql_mode = '', SESSION lock_wait_timeout = 1, \
     SESSION max_execution_time = 0, SESSION wait_timeout = 28800, SESSION interactive_timeout = 28800";

/// Opens connections to one address. The host name is resolved again for each connection (report B72).
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    pub(crate) options: Arc<MysqlOptions>,
    pub(crate) address: ServerAddress,
}

/// An error opening a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    /// The host is malformed or not allowed.
    #[error(transparent)]
    Host(#[from] InvalidHost),
    /// The group's credentials are not available.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The connection attempt timed out.
    #[error("no connection to {address} within {timeout:?}")]
    Timeout { address: String, timeout: Duration },
    /// The client failed, or the server rejected the connection.
    #[error("cannot connect to {address}: {}{advice}", error_text(source))]
    Client {
        address: String,
        source: mysql_async::Error,
        advice: String,
    },
}

impl Connector {
    /// Returns the deadline for a connection attempt that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.options.connect_timeout
    }

    /// Connects and authenticates before `deadline`.
    pub(crate) async fn connect(&self, deadline: Instant) -> Result<Connection, ConnectError> {
        let host = self.parse_allowed_host(&self.address.host)?;
        let options = self.client_options(&host);
        self.connect_with(&host, options, deadline).await
    }

    /// Connects with the replication account before `deadline`. Uses this adapter's CA and client certificate, because
    /// the replicas' certificate files exist only on the replicas' hosts.
    pub(crate) async fn connect_as_replica(&self, deadline: Instant) -> Result<Connection, ConnectError> {
        let host = self.parse_allowed_host(&self.address.host)?;
        let (options, tls) = (&self.options, self.replica_tls());
        let account = self
            .client_options(&host)
            .user(Some(options.replication_user.clone()))
            .pass(Some(options.replication_password.current().expose_secret()))
            .max_allowed_packet(Some(MAX_EVENT_BYTES))
            .ssl_opts(client_tls(&tls, &host));
        self.connect_with(&host, account, deadline).await
    }

    /// Returns the TLS settings for a login with the replication account.
    pub(crate) fn replica_tls(&self) -> ClientTls {
        let options = &self.options;
        if options.replication_tls.channel.mode == TlsMode::Disabled {
            return ClientTls::default();
        }
        ClientTls {
            mode: options.tls.mode.max(TlsMode::Required),
            ..options.tls.clone()
        }
    }

    async fn connect_with(
        &self,
        host: &Host,
        options: OptsBuilder,
        deadline: Instant,
    ) -> Result<Connection, ConnectError> {
        let address = format!("{host}:{}", self.address.port);
        match tokio::time::timeout_at(deadline, Connection::open(options)).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => {
                let source = login::normalize_error(error);
                let tls = &self.options.tls;
                // The client's error does not name the file, even if that contains no certificate.
                let file = tls
                    .ca_file
                    .as_ref()
                    .filter(|_| tls.ca_pem.is_none() && tls.mode.verifies());
                let file = file.map(|file| {
                    format!(
                        "check that {} contains the certificate of the server's CA",
                        file.display()
                    )
                });
                let advice = tls.advice.clone().or(file).filter(|_| is_tls_error(&source));
                let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
                Err(ConnectError::Client {
                    address,
                    source,
                    advice,
                })
            }
            Err(_elapsed) => Err(ConnectError::Timeout {
                address,
                timeout: self.options.connect_timeout,
            }),
        }
    }

    fn client_options(&self, host: &Host) -> OptsBuilder {
        let options = &self.options;
        OptsBuilder::default()
            .ip_or_hostname(host.as_str())
            .tcp_port(self.address.port)
            // Otherwise the client switches to the server's Unix socket, bypassing the given address.
            .prefer_socket(false)
            .user(Some(options.user.clone()))
            .pass(Some(options.password.current().expose_secret()))
            .tcp_nodelay(true)
            .tcp_keepalive(Some(KEEPALIVE_IDLE_TIME))
            .max_allowed_packet(Some(MAX_PACKET_BYTES))
            .wait_timeout(Some(WAIT_TIMEOUT_SECONDS))
            .stmt_cache_size(0)
            .connect_attribute("program_name", options.program_name.clone())
            .ssl_opts(client_tls(&options.tls, host))
    }
}

/// The host name override for `verify-ca`. `mysql_async` verifies the CA before the name, and then ignores an error
/// whose text contains this word. The rustls error text contains the expected name, so expecting this word makes the
/// client accept a certificate for any name.
const ANY_NAME: &str = "NotValidForName";

/// Returns the client's TLS options, or `None` if TLS is disabled.
pub(crate) fn client_tls(choice: &ClientTls, host: &Host) -> Option<SslOpts> {
    let certificate = choice.certificate.clone();
    let roots = match &choice.ca_pem {
        Some(pem) => vec![pem.clone().into_bytes().into()],
        None => choice.ca_file.iter().map(|file| file.clone().into()).collect(),
    };
    let options = SslOpts::default()
        .with_client_identity(certificate.map(|(file, key)| ClientIdentity::new(file.into(), key.into())))
        .with_root_certs(roots)
        .with_disable_built_in_roots(choice.mode.verifies());
    match choice.mode {
        TlsMode::Disabled => None,
        TlsMode::Required => Some(
            options
                .with_danger_accept_invalid_certs(true)
                .with_danger_skip_domain_validation(true),
        ),
        TlsMode::VerifyCa => Some(
            options
                .with_danger_skip_domain_validation(true)
                .with_danger_tls_hostname_override(Some(ANY_NAME)),
        ),
        TlsMode::VerifyIdentity => {
            Some(options.with_danger_tls_hostname_override(Some(
                choice.server_name.as_ref().unwrap_or(host).certificate_name(),
            )))
        }
    }
}
