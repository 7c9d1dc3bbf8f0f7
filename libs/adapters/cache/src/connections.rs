//! The connection pool. Connections are opened and authenticated with a timeout, reused while healthy, and otherwise
//! discarded.

mod app_user;
mod group_mark;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_ports::{CacheAddress, CacheError, Leadership};
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, ErrorKind, IntoConnectionInfo, Pipeline,
    RedisConnectionInfo, RedisError, ServerErrorKind, TlsCertificates, Value,
};
use secrecy::{ExposeSecret, SecretString};

use crate::options::{CacheCredentials, CacheOptions, CachePasswords, CacheTls};

/// Opens connections and keeps one idle connection to each server.
#[derive(Clone)]
pub(crate) struct Connections {
    options: Arc<CacheOptions>,
    passwords: CachePasswords,
    idle: Arc<Mutex<HashMap<CacheAddress, Connection>>>,
}

/// A connection to one server, with its address for messages.
pub(crate) struct Connection {
    pub(crate) address: CacheAddress,
    inner: MultiplexedConnection,
    timeout: Duration,
    leadership: Leadership,
    /// The applications' password that was set when the connection was opened.
    app_password: Option<SecretString>,
}

impl Connections {
    pub(crate) fn new(options: CacheOptions, passwords: CachePasswords) -> Self {
        Self {
            options: Arc::new(options),
            passwords,
            idle: Arc::default(),
        }
    }

    pub(crate) fn options(&self) -> &CacheOptions {
        &self.options
    }

    pub(crate) fn credentials(&self, address: &CacheAddress) -> Option<CacheCredentials> {
        self.passwords.get(&address.group)
    }

    /// Checks the address against the allowed hosts, because the server there receives the group's password.
    pub(crate) fn check_allowed(&self, address: &CacheAddress) -> Result<(), CacheError> {
        let refused = self.options.allowed_hosts.check(&address.host);
        refused.map_err(|refused| CacheError::Unresponsive {
            site: address.site.clone(),
            detail: format!("not connecting: {refused}"),
        })
    }

    /// The idle connection, unless the applications have got another password since it was opened.
    pub(crate) fn take_idle(&self, address: &CacheAddress) -> Option<Connection> {
        let (idle, wanted) = (self.lock().remove(address)?, self.app_password(address));
        let is_current = idle.app_password.as_ref().map(ExposeSecret::expose_secret)
            == wanted.as_ref().map(ExposeSecret::expose_secret);
        is_current.then_some(idle)
    }

    fn app_password(&self, address: &CacheAddress) -> Option<SecretString> {
        self.credentials(address)?.app_password
    }

    /// The idle connection, or a new one.
    pub(crate) async fn take(&self, address: &CacheAddress) -> Result<Connection, CacheError> {
        match self.take_idle(address) {
            Some(connection) => Ok(connection),
            None => self.open(address).await,
        }
    }

    /// Opens a new connection, for example for a slow command.
    pub(crate) async fn open(&self, address: &CacheAddress) -> Result<Connection, CacheError> {
        self.check_allowed(address)?;
        let timeout = self.options.connect_timeout;
        let client = self
            .client(address)
            .map_err(|error| to_cache_error(address, "connect", &error))?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(timeout))
            .set_response_timeout(Some(self.options.command_timeout));
        // The client library's timeout does not cover the handshake, so an outer timeout does.
        let opening = client.get_multiplexed_async_connection_with_config(&config);
        match tokio::time::timeout(timeout, opening).await {
            Ok(Ok(inner)) => {
                let mut connection = self.connection(address, inner);
                group_mark::check_or_set(&mut connection).await?;
                if let Some(password) = connection.app_password.clone() {
                    app_user::set(&mut connection, password.expose_secret()).await?;
                }
                Ok(connection)
            }
            Ok(Err(error)) => Err(to_cache_error(address, "connect", &error)),
            Err(_elapsed) => Err(CacheError::Unresponsive {
                site: address.site.clone(),
                detail: format!("cannot connect to {address} within {timeout:?}"),
            }),
        }
    }

    /// Returns a healthy connection to the pool.
    pub(crate) fn put(&self, connection: Connection) {
        self.lock().insert(connection.address.clone(), connection);
    }

    fn connection(&self, address: &CacheAddress, inner: MultiplexedConnection) -> Connection {
        Connection {
            address: address.clone(),
            inner,
            timeout: self.options.command_timeout,
            leadership: self.options.leadership.clone(),
            app_password: self.app_password(address),
        }
    }

    fn client(&self, address: &CacheAddress) -> Result<Client, RedisError> {
        let mut login = RedisConnectionInfo::default().set_skip_set_lib_name();
        if let Some(CacheCredentials { username, password, .. }) = self.passwords.get(&address.group) {
            login = login.set_password(password.expose_secret());
            if let Some(username) = username {
                login = login.set_username(username);
            }
        }
        let (host, port) = (address.host.clone(), address.port);
        match &self.options.tls {
            CacheTls::Disabled => {
                let to = ConnectionAddr::Tcp(host, port).into_connection_info()?;
                Client::open(to.set_redis_settings(login))
            }
            CacheTls::Verified {
                certificate_authority,
                identity,
            } => {
                let to = ConnectionAddr::TcpTls {
                    host,
                    port,
                    insecure: false,
                    tls_params: None,
                };
                let root_cert = certificate_authority.as_deref().map(std::fs::read).transpose()?;
                let client_tls = match identity {
                    Some(identity) => Some(ClientTlsConfig {
                        client_cert: std::fs::read(&identity.certificate)?,
                        client_key: std::fs::read(&identity.key)?,
                    }),
                    None => None,
                };
                let certificates = TlsCertificates { client_tls, root_cert };
                Client::build_with_tls(to.into_connection_info()?.set_redis_settings(login), certificates)
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<CacheAddress, Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connection {
    /// Sends a command and waits for the reply with the default timeout.
    pub(crate) async fn query(&mut self, command: &Cmd, shown: &str) -> Result<Value, CacheError> {
        self.query_within(command, shown, self.timeout).await
    }

    /// Sends a command and waits up to `within` for the reply.
    pub(crate) async fn query_within(
        &mut self,
        command: &Cmd,
        shown: &str,
        within: Duration,
    ) -> Result<Value, CacheError> {
        self.leadership.block_unless_leader().await;
        self.inner.set_response_timeout(within);
        let answer = tokio::time::timeout(within, self.inner.send_packed_command(command)).await;
        match answer {
            Ok(Ok(value)) => self.check_reply(value, shown),
            Ok(Err(error)) => Err(to_cache_error(&self.address, shown, &error)),
            Err(_elapsed) => Err(self.timeout_error(shown, within)),
        }
    }

    /// Sends a pipeline and returns the replies in order. Fails if any command is rejected.
    pub(crate) async fn query_all(&mut self, commands: &Pipeline, shown: &str) -> Result<Vec<Value>, CacheError> {
        self.query_each(commands, shown).await?.into_iter().collect()
    }

    /// Sends a pipeline and returns a separate result for each command.
    pub(crate) async fn query_each(
        &mut self,
        commands: &Pipeline,
        shown: &str,
    ) -> Result<Vec<Result<Value, CacheError>>, CacheError> {
        let count = commands.len();
        let within = self.timeout;
        self.leadership.block_unless_leader().await;
        self.inner.set_response_timeout(within);
        let answers = self.inner.send_packed_commands(commands, 0, count);
        match tokio::time::timeout(within, answers).await {
            Ok(Ok(values)) => Ok(values.into_iter().map(|value| self.check_reply(value, shown)).collect()),
            Ok(Err(error)) => Err(to_cache_error(&self.address, shown, &error)),
            Err(_elapsed) => Err(self.timeout_error(shown, within)),
        }
    }

    /// Converts an error reply into a `CacheError`.
    fn check_reply(&self, value: Value, shown: &str) -> Result<Value, CacheError> {
        if let Value::ServerError(error) = value {
            return Err(to_cache_error(&self.address, shown, &error.into()));
        }
        Ok(value)
    }

    fn timeout_error(&self, shown: &str, within: Duration) -> CacheError {
        CacheError::Unresponsive {
            site: self.address.site.clone(),
            detail: format!("no response to {shown} within {within:?}"),
        }
    }
}

/// Converts the client library's error into a `CacheError`.
fn to_cache_error(address: &CacheAddress, command: &str, error: &RedisError) -> CacheError {
    let site = address.site.clone();
    let detail = error.to_string();
    if error.is_connection_refusal() {
        return CacheError::Exited { site, detail };
    }
    let kind = error.kind();
    if kind == ErrorKind::Server(ServerErrorKind::BusyLoading) {
        return CacheError::Loading { site };
    }
    let command = command.to_owned();
    if matches!(
        kind,
        ErrorKind::Server(_) | ErrorKind::Extension | ErrorKind::AuthenticationFailed
    ) {
        return CacheError::Refused { site, command, detail };
    }
    if matches!(kind, ErrorKind::Parse | ErrorKind::UnexpectedReturnType) {
        return CacheError::Malformed { site, command, detail };
    }
    // `ErrorKind` is non-exhaustive, so any other error counts as no response.
    CacheError::Unresponsive {
        site,
        detail: format!("{detail} ({kind:?})"),
    }
}

/// The reply as a string, whichever RESP type carries it.
pub(crate) fn text(value: &Value) -> Option<String> {
    redis::from_redis_value_ref(value).ok()
}

#[cfg(test)]
mod tests {
    use bloodraven_ports::AllowedHosts;
    use bloodraven_types::GroupKey;

    use super::*;

    /// A host that is not allowed gets no connection, so it cannot receive the password.
    #[tokio::test]
    async fn no_password_goes_to_a_host_that_is_not_allowed() {
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let options = CacheOptions {
            allowed_hosts: AllowedHosts::parse(&["*.cache.example.com".to_owned()]).unwrap(),
            ..CacheOptions::default()
        };
        let address = CacheAddress {
            group: GroupKey::new("default", "orders"),
            site: "iad".into(),
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let refused = Connections::new(options, CachePasswords::default())
            .take(&address)
            .await;
        let refused = refused.map(drop).unwrap_err().to_string();
        assert!(refused.contains("mysql.allowed-hosts"), "{refused}");
        let connected = tokio::time::timeout(Duration::from_millis(50), listener.accept()).await;
        assert!(connected.is_err(), "the client connected to a host that is not allowed");
    }
}
