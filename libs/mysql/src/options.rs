//! How the adapter connects, and which accounts are not applications.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, Leadership, Password};
use bloodraven_types::tls::{ChannelTls, TlsMode};

/// Settings of the adapter. `Debug` shows no secret.
#[derive(Clone, Debug)]
pub struct MysqlOptions {
    /// The controllers' account.
    pub user: String,
    /// Its password.
    pub password: Password,
    /// The account that replicas use to read from their source.
    pub replication_user: String,
    /// Its password; the server takes 32 characters at most.
    pub replication_password: Password,
    /// How long connecting and authenticating may take, name resolution included.
    pub connect_timeout: Duration,
    /// How long a statement may take before it is killed.
    pub statement_timeout: Duration,
    /// The connection attribute `program_name`.
    pub program_name: String,
    /// Encryption of our own connections.
    pub tls: ClientTls,
    /// Encryption between replicas and their source.
    pub replication_tls: ReplicationTls,
    /// The hosts that may be connected to, and that replicas may be pointed at.
    pub allowed_hosts: AllowedHosts,
    /// Whether statements may still be sent. One that may not be is not sent and has no answer.
    pub leadership: Leadership,
}

/// Encryption of a connection of ours. One over a Unix socket is never encrypted, since it does not leave the machine.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ClientTls {
    /// What is asked of the server.
    pub mode: TlsMode,
    /// The authorities' certificates, a PEM file, for the two modes that verify.
    pub authority: Option<PathBuf>,
    /// What is shown to a server whose account requires it (`REQUIRE X509`): a certificate and its key, PEM files.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl ClientTls {
    /// Encryption without a certificate of our own.
    pub const fn new(mode: TlsMode, authority: Option<PathBuf>) -> Self {
        Self {
            mode,
            authority,
            certificate: None,
        }
    }
}

/// Encryption of the replicas' connections to their source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationTls {
    /// What a replica gets that has nothing better already.
    pub channel: ChannelTls,
    /// Whether it replaces checks of a replica that are as good: it was configured for replicas, and does not merely follow from how we
    /// connect ourselves.
    pub replaces_equal_checks: bool,
}

impl ReplicationTls {
    /// What is configured for replicas.
    pub const fn configured(channel: ChannelTls) -> Self {
        Self {
            channel,
            replaces_equal_checks: true,
        }
    }
}

/// Encrypted, without a look at the source's certificate: every server can do that.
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
const MAX_SOURCE_PASSWORD: usize = 32;

impl MysqlOptions {
    /// Why `CHANGE REPLICATION SOURCE TO` would reject the replication account, although it can log in.
    pub(crate) fn unusable_replication_credentials(&self) -> Option<String> {
        use secrecy::ExposeSecret as _;

        (self.replication_password.now().expose_secret().len() > MAX_SOURCE_PASSWORD).then(|| {
format!("the replication password is longer than the {MAX_SOURCE_PASSWORD} bytes that CHANGE REPLICATION SOURCE TO accepts (error 3056)")
})
    }

    /// Options for the two accounts, all else as by default: 2 s to connect, 5 s for a statement, every host.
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
