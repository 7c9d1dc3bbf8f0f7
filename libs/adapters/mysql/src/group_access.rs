//! Keeps groups apart: logs in with a group's own credentials, and refuses a server that belongs to another group.

use std::sync::Arc;

use bloodraven_ports::{CredentialsError, DatabaseError, GroupSecret, SecretAge};
use bloodraven_types::names::GROUP_MARK_ATTRIBUTE;
use bloodraven_types::tls::{CA_KEY, PINNED_MODE_KEY, PINS_DIRECTORY_KEY, SOURCE_PIN, TlsMode};
use bloodraven_types::{GroupKey, plugin};
use mysql_async::Error;
use secrecy::ExposeSecret as _;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::connector::{ConnectError, Connector};
use crate::error_text::is_tls_error;
use crate::options::MysqlOptions;
use crate::statement::quoted;

impl Connector {
    /// Returns a connector with the credentials in the group's `spec.credentials`, if it has any. It never falls back to
    /// the shared accounts.
    pub(crate) async fn with_group_credentials(&self, age: SecretAge) -> Result<Self, CredentialsError> {
        let group = self.address.group.as_deref();
        let Some((key, own)) = group.and_then(|group| Some((&group.key, group.credentials.as_ref()?))) else {
            return Ok(self.clone());
        };
        let secrets = self.options.group_secrets.as_ref().ok_or_else(|| CredentialsError {
            secret: own.accounts_secret.clone(),
            detail: "this component reads no Secrets".to_owned(),
        })?;
        let accounts = secrets.read(key, &own.accounts_secret, age).await?;
        let mut options = MysqlOptions {
            user: accounts.expose("username").unwrap_or("bloodraven").to_owned(),
            password: accounts.expose("password")?.into(),
            replication_user: accounts
                .expose("replication-username")
                .unwrap_or("replication")
                .to_owned(),
            replication_password: accounts.expose("replication-password")?.into(),
            ..MysqlOptions::clone(&self.options)
        };
        if let Some(name) = &own.mysql_ca_secret {
            trust(&mut options, &*secrets.read(key, name, age).await?, key)?;
        }
        Ok(Self {
            options: Arc::new(options),
            address: self.address.clone(),
        })
    }

    /// Connects with the group's credentials, and returns them with the connection. If cached credentials fail and the
    /// Secrets have changed, it tries again, so a rotation needs no waiting time.
    pub(crate) async fn log_in(&self, deadline: Instant) -> Result<(Self, Connection), ConnectError> {
        let cached = self.with_group_credentials(SecretAge::Any).await;
        let error = match &cached {
            Ok(cached) => match cached.connect(deadline).await {
                Ok(connection) => return Ok((cached.clone(), connection)),
                Err(error) if may_be_caused_by_credentials(&error) => error,
                Err(error) => return Err(error),
            },
            Err(error) => error.clone().into(),
        };
        let current = self.with_group_credentials(SecretAge::Recent).await?;
        if cached.is_ok_and(|cached| has_same_login(&cached.options, &current.options)) {
            return Err(error);
        }
        let connection = current.connect(deadline).await?;
        Ok((current, connection))
    }

    /// The column `group_mark`: the group whose mark the server has, or NULL.
    pub(crate) fn mark_column(&self) -> String {
        format!(
            "(SELECT MAX(attribute->>'$.{GROUP_MARK_ATTRIBUTE}') FROM information_schema.user_attributes WHERE user = {}) AS group_mark",
            quoted(&self.options.user)
        )
    }

    /// Refuses a server that is not the group's. It counts as unreachable, like a host that is not allowed.
    pub(crate) fn check_mark(&self, mark: Option<String>) -> Result<(), DatabaseError> {
        let Some(group) = &self.address.group else {
            return Ok(());
        };
        let detail = match mark {
            Some(mark) if mark != group.key.to_string() => {
                format!("the server has the mark of another group, {mark:?}; correct the site's host and port")
            }
            None if self.options.require_group_mark => format!(
                "the server has no group mark, which mysql.require-group-mark requires; run {}",
                plugin!(group.key, "prepare")
            ),
            Some(_) | None => return Ok(()),
        };
        let site = self.address.site.clone();
        Err(DatabaseError::Unreachable { site, detail })
    }
}

/// Makes the options verify the servers with the CAs in a group's Secret.
fn trust(options: &mut MysqlOptions, secret: &GroupSecret, group: &GroupKey) -> Result<(), CredentialsError> {
    options.tls.ca_pem = Some(secret.expose(CA_KEY)?.to_owned());
    let Ok(pinned) = secret.expose(PINNED_MODE_KEY) else {
        if !options.tls.mode.verifies() {
            options.tls.mode = TlsMode::VerifyIdentity;
        }
        return Ok(());
    };
    options.tls.mode = TlsMode::of_pin(Some(pinned));
    options.tls.advice = Some(format!(
        "it does not match a CA that is pinned in the Secret {}; for the fix, run {}",
        secret.name,
        plugin!(group, "doctor", "--user", "root")
    ));
    // Settings that are derived from the controllers' own name a CA that has not signed these servers.
    let replicas = &mut options.replication_tls;
    if !replicas.replaces_equal_checks {
        let files = secret
            .expose(PINS_DIRECTORY_KEY)
            .ok()
            .map(|directory| format!("{directory}/{SOURCE_PIN}"));
        replicas.channel.mode = if files.is_some() {
            options.tls.mode
        } else {
            TlsMode::Required
        };
        (replicas.replaces_equal_checks, replicas.channel.authority) = (files.is_some(), files);
    }
    Ok(())
}

/// Whether the server rejected the login, or its certificate was rejected.
fn may_be_caused_by_credentials(error: &ConnectError) -> bool {
    matches!(
        error,
        ConnectError::Client {
            source: Error::Server(_),
            ..
        }
    ) || is_certificate_rejected(error)
}

pub(crate) fn is_certificate_rejected(error: &ConnectError) -> bool {
    matches!(error, ConnectError::Client { source, .. } if is_tls_error(source))
}

fn has_same_login(one: &MysqlOptions, other: &MysqlOptions) -> bool {
    let has_same_password = one.password.current().expose_secret() == other.password.current().expose_secret();
    has_same_password && one.user == other.user && one.tls == other.tls
}
