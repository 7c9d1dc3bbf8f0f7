//! Connection options, and the accounts that do not count as applications.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, GroupSecrets, Leadership, Password, ReplicationSource};
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::{CA_KEY, ChannelTls, PINNED_MODE_KEY, TlsMode};

use crate::host::Host;

/// Settings of the adapter. `Debug` shows no secret.
#[derive(Clone, Debug)]
pub struct MysqlOptions {
    /// The controllers' account.
    pub user: String,
    /// The password of the controllers' account.
    pub password: Password,
    /// The account that replicas use to read from their source.
    pub replication_user: String,
    /// The password of the replication account. The server accepts at most 32 bytes.
    pub replication_password: Password,
    /// Timeout for name resolution, connecting and authenticating.
    pub connect_timeout: Duration,
    /// How long a statement may take before it is killed.
    pub statement_timeout: Duration,
    /// The connection attribute `program_name`.
    pub program_name: String,
    /// TLS settings for the adapter's own connections.
    pub tls: ClientTls,
    /// TLS settings for replication channels.
    pub replication_tls: ReplicationTls,
    /// The hosts that the adapter may connect to or configure as a replication source.
    pub allowed_hosts: AllowedHosts,
    /// The source of the credentials that replace the accounts and the CA above for a group with `spec.credentials`.
    pub group_secrets: Option<Arc<dyn GroupSecrets>>,
    /// Whether a server without a group mark is refused.
    pub require_group_mark: bool,
    /// Statements are sent only while this process is the leader. Afterwards a statement is not sent and never
    /// completes.
    pub leadership: Leadership,
}

/// TLS settings for a client connection. A connection over a Unix socket stays on the host and is never encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ClientTls {
    /// The required level of encryption and verification.
    pub mode: TlsMode,
    /// A PEM file of CA certificates, for the two modes that verify the server.
    pub ca_file: Option<PathBuf>,
    /// CA certificates as PEM text, which replace `ca_file`.
    pub ca_pem: Option<String>,
    /// PEM files of the client certificate and its key, for accounts with `REQUIRE X509`.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The name that the certificate must have, if the server is reached under another one, such as through a forwarded port.
    pub server_name: Option<Host>,
    /// What to do if the server's certificate is rejected.
    pub advice: Option<String>,
}

impl ClientTls {
    /// Creates settings without a client certificate.
    pub const fn new(mode: TlsMode, authority: Option<PathBuf>) -> Self {
        Self {
            mode,
            ca_file: authority,
            ca_pem: None,
            certificate: None,
            server_name: None,
            advice: None,
        }
    }

    /// Creates the settings for a standby's source. `value` returns the entries of its Secret.
    pub fn for_source<'a>(source: &SourceSpec, value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let pinned = value(PINNED_MODE_KEY);
        let mode = source.tls.effective_mode(pinned);
        let secret = &source.secret_name;
        Self {
            ca_pem: value(CA_KEY).filter(|_| mode.verifies()).map(str::to_owned),
            advice: pinned.map(|_| format!("it does not match the CA that was pinned at the first contact. If you expect that, remove {CA_KEY} from the Secret {secret}")),
            ..Self::new(mode, None)
        }
    }
}

/// TLS settings for the connection from a replica to its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationTls {
    /// The settings to apply, unless the channel already has stricter ones.
    pub channel: ChannelTls,
    /// Whether these settings replace a channel's existing settings of the same mode. True if they were configured
    /// explicitly for replication, false if they were derived from the client settings.
    pub replaces_equal_checks: bool,
}

impl ReplicationTls {
    /// Creates settings that were configured explicitly for replication.
    pub const fn configured(channel: ChannelTls) -> Self {
        Self {
            channel,
            replaces_equal_checks: true,
        }
    }

    pub(crate) fn for_source(&self, source: &ReplicationSource) -> Self {
        Self {
            channel: self.channel.for_source(&source.host, source.port),
            ..*self
        }
    }
}

/// Encrypts without verifying the source's certificate, which works with every server.
impl Default for ReplicationTls {
    fn default() -> Self {
        Self {
            channel: ChannelTls {
                mode: TlsMode::Required,
                ..ChannelTls::default()
            },
            replaces_equal_checks: false,
        }
    }
}

/// The longest `SOURCE_PASSWORD` that MySQL accepts, in bytes. An account's own password may be longer.
const MAX_SOURCE_PASSWORD_LENGTH: usize = 32;

impl MysqlOptions {
    /// Why `CHANGE REPLICATION SOURCE TO` would reject the replication account, although it can log in.
    pub(crate) fn unusable_replication_credentials(&self) -> Option<String> {
        use secrecy::ExposeSecret as _;

        (self.replication_password.current().expose_secret().len() > MAX_SOURCE_PASSWORD_LENGTH).then(|| {
            format!(
                "the replication password is longer than the {MAX_SOURCE_PASSWORD_LENGTH} bytes that CHANGE \
                 REPLICATION SOURCE TO accepts (error 3056)"
            )
        })
    }

    /// Creates options with the defaults: a 2 s connect timeout, a 5 s statement timeout, and all hosts allowed.
    pub fn new(
        user: impl Into<String>,
        password: Password,
        replication_user: impl Into<String>,
        replication_password: Password,
    ) -> Self {
        Self {
            user: user.into(),
            password,
            replication_user: replication_user.into(),
            replication_password,
            connect_timeout: Duration::from_secs(2),
            statement_timeout: Duration::from_secs(5),
            program_name: "bloodraven".to_owned(),
            tls: ClientTls::default(),
            replication_tls: ReplicationTls::default(),
            allowed_hosts: AllowedHosts::default(),
            group_secrets: None,
            require_group_mark: false,
            leadership: Leadership::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `Debug` of the options shows neither password.
    #[test]
    fn debug_shows_no_secret() {
        let options = MysqlOptions::new("bloodraven", "s3cret-one".into(), "replication", "s3cret-two".into());
        let shown = format!("{options:?}");
        assert!(!shown.contains("s3cret"), "{shown}");
        assert!(shown.contains("bloodraven"), "{shown}");
    }
}
