//! TLS settings for connections to MySQL servers.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The key of a Secret that has CA certificates.
pub const CA_KEY: &str = "ca.crt";
/// The key that marks those certificates as pinned at the first contact. Its value is the mode that they allow.
pub const PINNED_MODE_KEY: &str = "pinned-mode";
/// The key with the directory in which every server has the files of a Secret of pinned CAs.
pub const PINS_DIRECTORY_KEY: &str = "directory-on-servers";
/// In the path of a CA file, stands for the [`pin_key`] of the replication source.
pub const SOURCE_PIN: &str = "{source}";

/// The key of one server's pinned CA. Replicas need a file for each source, because the CAs that MySQL generates all have the
/// same subject, and OpenSSL tries only the first of those in a file.
pub fn pin_key(host: &str, port: u16) -> String {
    let host = host.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.', "-");
    format!("{host}_{port}.crt")
}

/// The TLS mode, from least to most strict. The names match the MySQL client's `--ssl-mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TlsMode {
    /// No TLS. The password is still encrypted with the server's RSA key.
    #[default]
    Disabled,
    /// TLS without verification of the server's certificate.
    Required,
    /// TLS with a certificate signed by a trusted CA. The host name is not checked.
    VerifyCa,
    /// Like `verify-ca`, and the certificate must also match the host name.
    VerifyIdentity,
}

impl TlsMode {
    /// The mode for a CA in a Secret, given the value of [`PINNED_MODE_KEY`].
    pub fn of_pin(value: Option<&str>) -> Self {
        if value == Some(Self::VerifyIdentity.as_str()) {
            Self::VerifyIdentity
        } else {
            Self::VerifyCa
        }
    }

    /// The value used in configuration and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Required => "required",
            Self::VerifyCa => "verify-ca",
            Self::VerifyIdentity => "verify-identity",
        }
    }

    /// Whether the server's certificate is verified, which requires a trusted CA.
    pub const fn verifies(self) -> bool {
        match self {
            Self::Disabled | Self::Required => false,
            Self::VerifyCa | Self::VerifyIdentity => true,
        }
    }
}

impl fmt::Display for TlsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The TLS settings of a replica's connection to its source. The files are on the replica's host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelTls {
    /// The TLS mode.
    pub mode: TlsMode,
    /// The file or directory of CA certificates (PEM) that verify the source's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
    /// The client certificate, for an account that requires one (`REQUIRE X509`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<ChannelCertificate>,
}

impl ChannelTls {
    /// Replaces [`SOURCE_PIN`].
    #[must_use]
    pub fn for_source(&self, host: &str, port: u16) -> Self {
        let authority = self.authority.as_ref();
        Self {
            authority: authority.map(|file| file.replace(SOURCE_PIN, &pin_key(host, port))),
            ..self.clone()
        }
    }
}

/// A replica's client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelCertificate {
    /// The path of the certificate (PEM).
    pub file: String,
    /// The path of the private key (PEM).
    pub key: String,
}

/// `verify-ca by "/etc/mysql/ca.pem", with the certificate "/etc/mysql/replica.pem"`.
impl fmt::Display for ChannelTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.mode)?;
        if let Some(authority) = self.authority.as_ref().filter(|_| self.mode.verifies()) {
            write!(f, " by {authority:?}")?;
        }
        if let Some(certificate) = &self.certificate {
            write!(f, ", with the certificate {:?}", certificate.file)?;
        }
        Ok(())
    }
}
