//! The arguments that several commands share: MySQL connection options and the group's accounts.

use std::path::PathBuf;

use bloodraven_mysql::ClientTls;
use bloodraven_prerequisites::Role;
use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};
use clap::{ArgGroup, Args, ValueEnum};

use crate::values::parse_namespace;

/// The sidecars' certificates.
#[derive(Debug, Args)]
pub(crate) struct Issuing {
    /// How to issue the certificates with which sidecars authenticate each other and the controllers.
    #[arg(long, value_enum, default_value = "secrets", value_name = "HOW")]
    pub(crate) certificates: Certificates,
    /// Secret with the CA that signs the certificates. Default: with spec.credentials.sidecarsSecret, a CA for this
    /// group alone, created as GROUP-sidecar-ca. Otherwise the CA that the running controllers trust; if none run yet,
    /// bloodraven-sidecar-authority is created in the group's namespace.
    #[arg(long, value_name = "[NAMESPACE/]SECRET", value_parser = parse_secret_name)]
    pub(crate) authority: Option<String>,
}

/// How sidecar certificates are issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Certificates {
    /// Create them now as Secrets, and renew any that expire within 30 days.
    Secrets,
    /// Let cert-manager issue and renew them.
    CertManager,
    /// Do not manage certificates.
    None,
}

/// The administrator's connection to the MySQL servers.
#[derive(Debug, Args)]
#[command(next_help_heading = "MySQL connection")]
#[command(group(ArgGroup::new("login").args(["user", "secret"])))]
pub(crate) struct Access {
    /// User name of a MySQL administrator. Prompts for the password. On servers of the mysql-group chart, accounts, errant,
    /// rotate-passwords, sql and verify need none: they log in as root through a forwarded port.
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Read the password from this file instead of prompting.
    #[arg(long, value_name = "FILE", requires = "user")]
    pub(crate) password_file: Option<PathBuf>,
    /// Secret in the group's namespace with an administrator's username and password.
    #[arg(long, value_name = "NAME")]
    pub(crate) secret: Option<String>,
    /// Connect to a site at this address. Repeat for each site. Default: the address in the spec or, if that is inside
    /// the cluster and unreachable from this machine, a port that is forwarded to the site's pod.
    #[arg(long, value_name = "SITE=HOST:PORT", value_parser = parse_key_value)]
    pub(crate) address: Vec<(String, String)>,
    /// TLS mode, as in the mysql client. Default: verify each server with --ssl-ca, the group's CA, or the CA that is pinned
    /// at the first contact.
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) ssl_mode: Option<SslMode>,
    /// CA certificates (PEM) for verifying the server certificates.
    #[arg(long, value_name = "FILE")]
    #[arg(required_if_eq_any([("ssl_mode", "verify-ca"), ("ssl_mode", "verify_ca")]))]
    #[arg(required_if_eq_any([("ssl_mode", "verify-identity"), ("ssl_mode", "verify_identity")]))]
    pub(crate) ssl_ca: Option<PathBuf>,
    /// Set for a command that promises to change nothing.
    #[arg(skip)]
    pub(crate) stores_no_pins: bool,
}

impl Access {
    /// The TLS settings, if an option chooses them.
    pub(crate) fn tls(&self) -> Option<ClientTls> {
        SslMode::choose(self.ssl_mode, self.ssl_ca.clone())
    }
}

impl SslMode {
    /// The TLS settings, if `--ssl-mode` or `--ssl-ca` chooses them.
    pub(crate) fn choose(mode: Option<Self>, authority: Option<PathBuf>) -> Option<ClientTls> {
        Some(match (mode, authority) {
            (None, None) => return None,
            (Some(Self::Disabled), _) => ClientTls::new(TlsMode::Disabled, None),
            (Some(Self::Required), _) => ClientTls::new(TlsMode::Required, None),
            (Some(Self::VerifyCa) | None, file) => ClientTls::new(TlsMode::VerifyCa, file),
            (Some(Self::VerifyIdentity), file) => ClientTls::new(TlsMode::VerifyIdentity, file),
        })
    }
}

/// The TLS mode of a connection to a MySQL server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SslMode {
    /// Do not encrypt.
    Disabled,
    /// Encrypt, but do not verify the certificate.
    Required,
    /// Encrypt, and verify the certificate's CA.
    #[value(alias = "verify_ca")]
    VerifyCa,
    /// Encrypt, and verify the certificate's CA and host name.
    #[value(alias = "verify_identity")]
    VerifyIdentity,
}

/// TLS settings for the replication channel of a new replica. The paths refer to files on the MySQL hosts.
#[derive(Debug, Args)]
#[command(next_help_heading = "Replication TLS for new replicas (same as the controllers' mysql.replication-tls)")]
pub(crate) struct Replication {
    /// TLS mode. Default: encrypt if the primary supports TLS, without verifying its certificate.
    #[arg(
        long = "replication-tls-mode",
        id = "replication-tls-mode",
        value_enum,
        value_name = "MODE"
    )]
    pub(crate) mode: Option<SslMode>,
    /// CA certificates (PEM) for verifying the primary's certificate.
    #[arg(long = "replication-ca-file", id = "replication-ca-file", value_name = "FILE", value_parser = parse_absolute_path)]
    #[arg(requires = "replication-tls-mode")]
    #[arg(required_if_eq_any([("replication-tls-mode", "verify-ca"), ("replication-tls-mode", "verify-identity")]))]
    pub(crate) ca_file: Option<String>,
    /// Client certificate (PEM) of the replica, if the replication account has REQUIRE X509.
    #[arg(long = "replication-cert-file", id = "replication-cert-file", value_name = "FILE", value_parser = parse_absolute_path)]
    #[arg(requires = "replication-key-file")]
    pub(crate) cert_file: Option<String>,
    /// Private key (PEM) of the client certificate.
    #[arg(long = "replication-key-file", id = "replication-key-file", value_name = "FILE", value_parser = parse_absolute_path)]
    #[arg(requires = "replication-cert-file")]
    pub(crate) key_file: Option<String>,
}

impl Replication {
    fn tls_mode(&self) -> TlsMode {
        match self.mode {
            Some(SslMode::Disabled) => TlsMode::Disabled,
            Some(SslMode::Required) | None => TlsMode::Required,
            Some(SslMode::VerifyCa) => TlsMode::VerifyCa,
            Some(SslMode::VerifyIdentity) => TlsMode::VerifyIdentity,
        }
    }

    /// Returns an error message if a file is given that the TLS mode would not use.
    pub(crate) fn usage_error(&self) -> Option<&'static str> {
        if self.ca_file.is_some() && !self.tls_mode().verifies() {
            return Some(
                "--replication-ca-file is given, but this TLS mode does not verify certificates; use \
                 --replication-tls-mode verify-identity",
            );
        }
        (self.cert_file.is_some() && self.tls_mode() == TlsMode::Disabled).then_some(
            "--replication-cert-file is given, but TLS is disabled; use --replication-tls-mode verify-identity",
        )
    }

    /// The requested TLS settings, or `None` if no option sets any.
    pub(crate) fn tls(&self) -> Option<ChannelTls> {
        let certificate = self.cert_file.clone().zip(self.key_file.clone());
        (self.mode.is_some() || certificate.is_some()).then(|| ChannelTls {
            mode: self.tls_mode(),
            authority: self.ca_file.clone(),
            certificate: certificate.map(|(file, key)| ChannelCertificate { file, key }),
        })
    }
}

/// The accounts of the controllers, the replicas and the sidecars.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Group accounts (ROLE is controllers, replication or sidecar)")]
pub(crate) struct Accounts {
    /// Secret with an account's credentials: the key password, and the key username unless the default name is used.
    /// Default for controllers and replication: spec.credentials.accountsSecret.
    #[arg(long = "account", value_name = "ROLE=[NAMESPACE/]SECRET", value_parser = parse_role_secret)]
    pub(crate) secrets: Vec<(Role, String)>,
    /// File with an account's password.
    #[arg(long = "account-file", value_name = "ROLE=FILE", value_parser = parse_role_value)]
    pub(crate) files: Vec<(Role, String)>,
    /// User name of an account. Defaults: bloodraven, replication and fence.
    #[arg(long = "account-name", value_name = "ROLE=USER", value_parser = parse_role_value)]
    pub(crate) names: Vec<(Role, String)>,
    /// Host part of an account, as in 'user'@'HOST', for one role or for all. Default: '%' (any host); for sidecars,
    /// the server's own host.
    #[arg(long, value_name = "[ROLE=]HOST", value_parser = parse_account_host)]
    pub(crate) from: Vec<(Option<Role>, String)>,
}

fn parse_key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() && !value.is_empty() => Ok((key.to_owned(), value.to_owned())),
        Some(_) | None => Err("expected NAME=VALUE".to_owned()),
    }
}

fn parse_role_value(text: &str) -> Result<(Role, String), String> {
    let (key, value) = parse_key_value(text)?;
    let role = Role::ALL.into_iter().find(|role| role.as_str() == key);
    let role = role.ok_or_else(|| format!("unknown role {key:?}; expected controllers, replication or sidecar"))?;
    Ok((role, value))
}

fn parse_role_secret(text: &str) -> Result<(Role, String), String> {
    let (role, name) = parse_role_value(text)?;
    parse_secret_name(&name).map(|name| (role, name))
}

fn parse_secret_name(text: &str) -> Result<String, String> {
    if let Some((place, _)) = text.split_once('/') {
        parse_namespace(place)?;
    }
    Ok(text.to_owned())
}

fn parse_absolute_path(text: &str) -> Result<String, String> {
    if text.starts_with('/') {
        Ok(text.to_owned())
    } else {
        Err("must be an absolute path on the MySQL hosts".to_owned())
    }
}

fn parse_account_host(text: &str) -> Result<(Option<Role>, String), String> {
    if text.contains('=') {
        parse_role_value(text).map(|(role, host)| (Some(role), host))
    } else if text.is_empty() {
        Err("must not be empty; use % for any host".to_owned())
    } else {
        Ok((None, text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Arguments, Verb};

    fn parse(words: &str) -> Result<Arguments, clap::Error> {
        let words = ["kubectl-bloodraven"].into_iter().chain(words.split_whitespace());
        Arguments::try_parse_from(words)
    }

    /// Accounts and addresses are parsed for one role or for all roles.
    #[test]
    fn accounts_and_addresses() {
        let words = "prepare orders --user root --account sidecar=ops/fence --from 10.% --from sidecar=127.0.0.1 --address iad=[::1]:3307";
        let Verb::Prepare(options) = parse(words).unwrap().verb else {
            panic!("another verb")
        };
        assert_eq!(options.accounts.secrets, [(Role::Sidecar, "ops/fence".to_owned())]);
        let from = [(None, "10.%".to_owned()), (Some(Role::Sidecar), "127.0.0.1".to_owned())];
        assert_eq!(options.accounts.from, from);
        assert_eq!(options.access.address, [("iad".to_owned(), "[::1]:3307".to_owned())]);
    }

    /// Invalid arguments are rejected with a message that shows the valid form.
    #[test]
    fn refusals_name_what_to_write() {
        for (words, expected) in [
            (
                "prepare orders --account fencer=x",
                "controllers, replication or sidecar",
            ),
            ("prepare orders --account sidecar", "NAME=VALUE"),
            ("prepare orders --account sidecar=Shop/fence", "up to 63 of a-z"),
            ("doctor orders --user root --secret admin", "cannot be used with"),
            ("doctor orders --user root --ssl-mode VERIFY_CA", "--ssl-ca"),
            ("doctor orders --password-file x", "--user"),
            ("doctor orders --user root --ssl-mode verify-identity", "--ssl-ca"),
            (
                "prepare orders --replication-tls-mode verify-ca",
                "--replication-ca-file",
            ),
            ("prepare orders --replication-ca-file /ca.pem", "--replication-tls-mode"),
            (
                "prepare orders --replication-cert-file /c.pem",
                "--replication-key-file",
            ),
            (
                "prepare orders --replication-tls-mode verify-ca --replication-ca-file ca.pem",
                "absolute path",
            ),
        ] {
            let refused = parse(words).unwrap_err().to_string();
            assert!(refused.contains(expected), "{words}: {refused}");
        }
    }

    /// The replication TLS options produce the requested settings; without options, the servers decide. An unused file
    /// is rejected.
    #[test]
    fn replication_is_protected_as_asked() {
        let replication = |words: &str| {
            let Verb::Prepare(options) = parse(&format!("prepare orders {words}")).unwrap().verb else {
                panic!("another verb")
            };
            options.replication
        };
        assert_eq!(replication("").tls(), None);
        let full = replication(
            "--replication-tls-mode verify-identity --replication-ca-file /ca.pem --replication-cert-file /c.pem --replication-key-file /k.pem",
        );
        assert_eq!(full.usage_error(), None);
        let shown = full.tls().unwrap().to_string();
        assert_eq!(shown, r#"verify-identity by "/ca.pem", with the certificate "/c.pem""#);
        let certificate = "--replication-cert-file /c.pem --replication-key-file /k.pem";
        assert_eq!(replication(certificate).tls().unwrap().mode, TlsMode::Required);
        for (words, expected) in [
            (
                "required --replication-ca-file /ca.pem",
                "--replication-ca-file is given",
            ),
            (&format!("disabled {certificate}"), "--replication-cert-file is given"),
        ] {
            let problem = replication(&format!("--replication-tls-mode {words}")).usage_error();
            assert!(
                problem.is_some_and(|problem| problem.contains(expected)),
                "{words}: {problem:?}"
            );
        }
    }
}
