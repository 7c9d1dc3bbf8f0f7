//! Connections: opened and authenticated within a bound, kept warm while they are sound, thrown away when they are not.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_ports::{CacheAddress, CacheError, Leadership};
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, ErrorKind, IntoConnectionInfo, Pipeline,
    RedisConnectionInfo, RedisError, ServerErrorKind, TlsCertificates, Value,
};
use secrecy::ExposeSecret;

use crate::options::{CacheLogin, CacheOptions, CachePasswords, CacheTls};

/// The user that `AUTH` logs in as when it is given only a password.
const DEFAULT_USER: &str = "default";

/// Opens connections and keeps one warm to each server.
#[derive(Clone)]
pub(crate) struct Connections {
    options: Arc<CacheOptions>,
    passwords: CachePasswords,
    idle: Arc<Mutex<HashMap<CacheAddress, MultiplexedConnection>>>,
}

/// A connection to one server, with its address for messages.
pub(crate) struct Connection {
    pub(crate) address: CacheAddress,
    inner: MultiplexedConnection,
    timeout: Duration,
    leadership: Leadership,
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

    /// Gives a server the group's credentials for replication, unless it has an account of its own for that.
    ///
    /// An administrator who forbids `CONFIG` has configured the server, so a refusal is no error.
    pub(crate) async fn set_replication_login(&self, connection: &mut Connection) -> Result<(), CacheError> {
        let Some(login) = self.passwords.get(&connection.address.group) else {
            return Ok(());
        };
        let mut read = Pipeline::new();
        read.cmd("CONFIG")
            .arg("GET")
            .arg("masteruser")
            .cmd("CONFIG")
            .arg("GET")
            .arg("masterauth");
        let answers = connection.ask_each(&read, "CONFIG GET").await?;
        let [Ok(user), Ok(password)] = answers.as_slice() else {
            return Ok(());
        };
        let (user, password) = (setting(user), setting(password));
        let is_same_user = user.as_deref().unwrap_or(DEFAULT_USER) == login.username.as_deref().unwrap_or(DEFAULT_USER);
        if password.is_some() && (!is_same_user || password.as_deref() == Some(login.password.expose_secret())) {
            return Ok(());
        }
        let mut write = Pipeline::new();
        if !is_same_user {
            write
                .cmd("CONFIG")
                .arg("SET")
                .arg("masteruser")
                .arg(login.username.as_deref().unwrap_or_default());
        }
        write
            .cmd("CONFIG")
            .arg("SET")
            .arg("masterauth")
            .arg(login.password.expose_secret());
        connection.ask_each(&write, "CONFIG SET masterauth").await.map(drop)
    }

    /// Whether the spec may lead there: what listens there gets the group's password.
    pub(crate) fn allowed(&self, address: &CacheAddress) -> Result<(), CacheError> {
        let refused = self.options.allowed_hosts.check(&address.host);
        refused.map_err(|refused| CacheError::Silent {
            site: address.site.clone(),
            detail: format!("it is not asked: {refused}"),
        })
    }

    /// The warm connection, if there is one.
    pub(crate) fn warm(&self, address: &CacheAddress) -> Option<Connection> {
        let inner = self.lock().remove(address)?;
        Some(self.connection(address, inner))
    }

    /// The warm connection, or a new one.
    pub(crate) async fn take(&self, address: &CacheAddress) -> Result<Connection, CacheError> {
        match self.warm(address) {
            Some(connection) => Ok(connection),
            None => self.open(address).await,
        }
    }

    /// A connection of its own, for a command whose answer may take long.
    pub(crate) async fn open(&self, address: &CacheAddress) -> Result<Connection, CacheError> {
        self.allowed(address)?;
        let timeout = self.options.connect_timeout;
        let client = self
            .client(address)
            .map_err(|error| failed(address, "connect", &error))?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(timeout))
            .set_response_timeout(Some(self.options.command_timeout));
        // The client's own bound does not cover the greeting; this one does.
        let opening = client.get_multiplexed_async_connection_with_config(&config);
        match tokio::time::timeout(timeout, opening).await {
            Ok(Ok(inner)) => Ok(self.connection(address, inner)),
            Ok(Err(error)) => Err(failed(address, "connect", &error)),
            Err(_elapsed) => Err(CacheError::Silent {
                site: address.site.clone(),
                detail: format!("no connection to {address} within {timeout:?}"),
            }),
        }
    }

    /// Keeps a sound connection warm.
    pub(crate) fn put(&self, connection: Connection) {
        self.lock().insert(connection.address, connection.inner);
    }

    fn connection(&self, address: &CacheAddress, inner: MultiplexedConnection) -> Connection {
        Connection {
            address: address.clone(),
            inner,
            timeout: self.options.command_timeout,
            leadership: self.options.leadership.clone(),
        }
    }

    fn client(&self, address: &CacheAddress) -> Result<Client, RedisError> {
        let mut login = RedisConnectionInfo::default().set_skip_set_lib_name();
        if let Some(CacheLogin { username, password }) = self.passwords.get(&address.group) {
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

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<CacheAddress, MultiplexedConnection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connection {
    /// Sends a command and waits for its answer, as long as any command.
    pub(crate) async fn ask(&mut self, command: &Cmd, shown: &str) -> Result<Value, CacheError> {
        self.ask_within(command, shown, self.timeout).await
    }

    /// Sends a command and waits so long for its answer.
    pub(crate) async fn ask_within(
        &mut self,
        command: &Cmd,
        shown: &str,
        within: Duration,
    ) -> Result<Value, CacheError> {
        self.leadership.or_never().await;
        self.inner.set_response_timeout(within);
        let answer = tokio::time::timeout(within, self.inner.send_packed_command(command)).await;
        match answer {
            Ok(Ok(value)) => self.sound(value, shown),
            Ok(Err(error)) => Err(failed(&self.address, shown, &error)),
            Err(_elapsed) => Err(self.late(shown, within)),
        }
    }

    /// Sends several commands at once; the answers in their order.
    pub(crate) async fn ask_all(&mut self, commands: &Pipeline, shown: &str) -> Result<Vec<Value>, CacheError> {
        self.ask_each(commands, shown).await?.into_iter().collect()
    }

    /// The same for commands of which the server may refuse some.
    pub(crate) async fn ask_each(
        &mut self,
        commands: &Pipeline,
        shown: &str,
    ) -> Result<Vec<Result<Value, CacheError>>, CacheError> {
        let count = commands.len();
        let within = self.timeout;
        self.leadership.or_never().await;
        self.inner.set_response_timeout(within);
        let answers = self.inner.send_packed_commands(commands, 0, count);
        match tokio::time::timeout(within, answers).await {
            Ok(Ok(values)) => Ok(values.into_iter().map(|value| self.sound(value, shown)).collect()),
            Ok(Err(error)) => Err(failed(&self.address, shown, &error)),
            Err(_elapsed) => Err(self.late(shown, within)),
        }
    }

    /// An answer may hold the server's refusal.
    fn sound(&self, value: Value, shown: &str) -> Result<Value, CacheError> {
        if let Value::ServerError(error) = value {
            return Err(failed(&self.address, shown, &error.into()));
        }
        Ok(value)
    }

    fn late(&self, shown: &str, within: Duration) -> CacheError {
        CacheError::Silent {
            site: self.address.site.clone(),
            detail: format!("no answer to {shown} within {within:?}"),
        }
    }
}

/// The value in an answer to `CONFIG GET`, unless it is empty.
fn setting(answer: &Value) -> Option<String> {
    let pair: Vec<String> = redis::from_redis_value_ref(answer).ok()?;
    pair.into_iter().nth(1).filter(|value| !value.is_empty())
}

/// The client's error as the port's.
fn failed(address: &CacheAddress, command: &str, error: &RedisError) -> CacheError {
    let site = address.site.clone();
    let detail = error.to_string();
    if error.is_connection_refusal() {
        return CacheError::Gone { site, detail };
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
    // The client's list of errors is open: whatever is none of those above is no answer.
    CacheError::Silent {
        site,
        detail: format!("{detail} ({kind:?})"),
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_ports::AllowedHosts;
    use bloodraven_types::GroupKey;

    use super::*;

    /// No cache is connected to at a host that is not allowed, so that its password goes nowhere else.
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
        assert!(connected.is_err(), "something has connected");
    }
}
