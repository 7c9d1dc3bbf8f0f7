//! A connection to a server: the login, and the proxy's own statements.

use std::time::Duration;

use bloodraven_mysql_protocol::login::{CACHING_SHA2, Greeting, Login, Nonce, parse_auth_switch};
use bloodraven_mysql_protocol::reply::{ServerError, ValueType, parse_column_type, parse_text_row};
use bloodraven_mysql_protocol::response::{Part, Response, Shape};
use bloodraven_mysql_protocol::{CapabilityFlags as Flags, Malformed};
use bloodraven_types::tls::TlsMode;
use mysql_common::constants::Command;
use mysql_common::scramble::{scramble_native, scramble_sha256};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::error::{ACCESS_DENIED, Error, UNSUPPORTED_AUTH};
use crate::options::{Options, Primary};
use crate::rsa::{self, Secret};
use crate::wire::Wire;

/// The header of an authentication plugin's packet.
pub(crate) const MORE_DATA: u8 = 1;
pub(crate) const REQUEST_PUBLIC_KEY: u8 = 2;
pub(crate) const FAST_AUTHENTICATION: u8 = 3;
pub(crate) const FULL_AUTHENTICATION: u8 = 4;

/// How long a server gets to close a connection that has ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The columns for [`verify_primary`].
pub(crate) const PRIMARY_COLUMNS: [&str; 2] = ["@@server_uuid", "@@read_only + @@offline_mode"];

/// Everything that is needed to log in again.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) login: Login,
    pub(crate) password: Secret,
    /// When the client's scramble failed to match a [remembered](crate::passwords) password.
    pub(crate) mismatch: Option<Instant>,
}

/// The response to one of the proxy's own commands.
#[derive(Default)]
pub(crate) struct Reply {
    pub(crate) types: Vec<ValueType>,
    pub(crate) rows: Vec<Row>,
    /// The final OK packet, if there is one.
    pub(crate) ok: Option<Vec<u8>>,
    pub(crate) statement_id: Option<u32>,
}

pub(crate) struct Row(Vec<Option<Vec<u8>>>);

impl Row {
    pub(crate) fn bytes(&self, column: usize) -> Option<&[u8]> {
        self.0.get(column)?.as_deref()
    }

    /// The value, or the empty string for `NULL`.
    pub(crate) fn text(&self, column: usize) -> String {
        String::from_utf8_lossy(self.bytes(column).unwrap_or_default()).into_owned()
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, column: usize) -> Result<T, Malformed> {
        self.text(column).parse().map_err(|_| Malformed)
    }
}

impl Reply {
    pub(crate) fn first_row(&self) -> Result<&Row, Malformed> {
        self.rows.first().ok_or(Malformed)
    }
}

pub(crate) struct Upstream {
    pub(crate) wire: Wire,
    pub(crate) greeting: Greeting,
    pub(crate) capabilities: Flags,
    pub(crate) statement_timeout: Duration,
}

impl Upstream {
    /// Logs in, and returns the connection with the server's OK packet.
    pub(crate) async fn connect(
        options: &Options,
        connector: TlsConnector,
        primary: &Primary,
        credentials: &Credentials,
    ) -> Result<(Self, Vec<u8>), Error> {
        let address = &primary.address;
        let unusable = |problem: &dyn std::fmt::Display| Error::UnusableServer(format!("{address}: {problem}"));
        options
            .allowed_hosts
            .check(&address.host)
            .map_err(|error| unusable(&error))?;
        let host = address.host.trim_matches(['[', ']']);
        let attempt = async {
            let stream = TcpStream::connect((host, address.port))
                .await
                .map_err(|error| unusable(&error))?;
            let mut wire = Wire::new(stream, usize::MAX)?;
            let greeting = match wire.read_frame().await? {
                packet @ [0xff, ..] => return Err(ServerError::parse(packet)?.into()),
                packet => Greeting::parse(packet)?,
            };
            let mut login = credentials.login.clone();
            login.capabilities =
                login.capabilities & greeting.capabilities | Flags::CLIENT_SESSION_TRACK | Flags::CLIENT_TRANSACTIONS;
            if options.tls.server_mode != TlsMode::Disabled {
                if !greeting.capabilities.contains(Flags::CLIENT_SSL) {
                    return Err(unusable(
                        &"the server does not offer TLS, which mysql.tls.mode requires",
                    ));
                }
                login.capabilities |= Flags::CLIENT_SSL;
            }
            if login.capabilities.contains(Flags::CLIENT_SSL) {
                let name = ServerName::try_from(host.to_owned()).map_err(|error| unusable(&error))?;
                wire.send(&login.encode_tls_request()).await?;
                wire.start_tls(|stream| connector.connect(name, stream)).await?;
            }
            let mut upstream = Self {
                wire,
                greeting,
                capabilities: login.capabilities,
                statement_timeout: options.statement_timeout,
            };
            match upstream.authenticate(login, &credentials.password, Login::encode).await {
                Ok(ok) => Ok((upstream, ok)),
                Err(error) => {
                    upstream.close_after_server();
                    Err(error)
                }
            }
        };
        timeout(options.connect_timeout, Box::pin(attempt)).await?
    }

    /// Resets the session and logs it in again. Returns the server's OK packet.
    pub(crate) async fn change_user(&mut self, credentials: &Credentials) -> Result<Vec<u8>, Error> {
        self.wire.start_exchange();
        self.authenticate(
            credentials.login.clone(),
            &credentials.password,
            Login::encode_change_user,
        )
        .await
    }

    async fn authenticate(
        &mut self,
        mut login: Login,
        password: &[u8],
        encode: fn(&Login) -> Vec<u8>,
    ) -> Result<Vec<u8>, Error> {
        let mut nonce = self.greeting.nonce;
        let terminated = Secret::new([password, &[0]].concat());
        login.plugin = CACHING_SHA2.to_vec();
        login.scramble = scramble(CACHING_SHA2, &nonce, password)?;
        self.wire.send(&encode(&login)).await?;
        loop {
            let packet = self.wire.read_frame().await?.to_vec();
            match packet.as_slice() {
                [0x00, ..] => return Ok(packet),
                [0xff, ..] => return Err(ServerError::parse(&packet)?.into()),
                [0xfe, ..] => {
                    let (plugin, challenge) = parse_auth_switch(&packet)?;
                    nonce = challenge.unwrap_or(nonce);
                    self.greeting.nonce = nonce;
                    // The server picks a random plugin for an unknown user, so even this deprecated one must work.
                    if plugin == b"sha256_password" {
                        self.send_password(&terminated, 1).await?;
                    } else {
                        self.wire.send(&scramble(plugin, &nonce, password)?).await?;
                    }
                }
                [MORE_DATA, FAST_AUTHENTICATION] => {}
                [MORE_DATA, FULL_AUTHENTICATION] => self.send_password(&terminated, REQUEST_PUBLIC_KEY).await?,
                [MORE_DATA, key @ ..] => {
                    let encrypted = rsa::encrypt(key, &terminated, &nonce).ok_or_else(|| {
                        ACCESS_DENIED.with("cannot encrypt the password with the server's RSA key; use TLS")
                    })?;
                    self.wire.send(&encrypted).await?;
                }
                _ => return Err(Malformed.into()),
            }
        }
    }

    /// Sends the password if that is safe, and otherwise the plugin's request for the server's public key.
    async fn send_password(&mut self, terminated: &[u8], key_request: u8) -> std::io::Result<()> {
        let is_safe = self.capabilities.contains(Flags::CLIENT_SSL) || terminated == [0];
        let request = [key_request];
        self.wire.send(if is_safe { terminated } else { &request }).await?;
        self.wire.wipe();
        Ok(())
    }

    /// Sends commands in one round trip, and returns the outcome of each.
    pub(crate) async fn pipeline(&mut self, commands: &[Vec<u8>]) -> Result<Vec<Result<Reply, ServerError>>, Error> {
        let limit = self.statement_timeout;
        let exchange = async {
            commands.iter().for_each(|command| self.wire.queue_command(command));
            self.wire.flush().await?;
            let mut replies = Vec::new();
            for _ in commands {
                replies.push(self.read_reply(Shape::Results).await?);
            }
            Ok(replies)
        };
        timeout(limit, Box::pin(exchange)).await?
    }

    /// Like [`Self::pipeline`], for commands that must all succeed.
    pub(crate) async fn run_all(&mut self, commands: &[Vec<u8>]) -> Result<Vec<Reply>, Error> {
        Ok(self.pipeline(commands).await?.into_iter().collect::<Result<_, _>>()?)
    }

    pub(crate) async fn run(&mut self, command: Vec<u8>) -> Result<Reply, Error> {
        Ok(self.run_all(&[command]).await?.pop().ok_or(Malformed)?)
    }

    /// Reads one response, without a timeout.
    pub(crate) async fn read_reply(&mut self, shape: Shape) -> Result<Result<Reply, ServerError>, Error> {
        let (mut response, mut reply) = (Response::new(shape, self.capabilities), Reply::default());
        while !response.is_done() {
            let frame = self.wire.read_frame().await?;
            match response.advance(frame)? {
                Part::Error => return Ok(Err(ServerError::parse(frame)?)),
                Part::Ok(_) => reply.ok = Some(frame.to_vec()),
                Part::Prepared { id, .. } => reply.statement_id = Some(id),
                Part::Column => reply.types.push(parse_column_type(frame)?),
                Part::Row => reply.rows.push(Row(parse_text_row(frame)?)),
                Part::LocalFile => return Err(Malformed.into()),
                Part::Eof { .. } | Part::Other => {}
            }
        }
        Ok(Ok(reply))
    }

    /// Disconnects without adding to the server's `Aborted_clients`.
    pub(crate) async fn quit(mut self) {
        self.wire.queue_command(&command(Command::COM_QUIT, ""));
        // Dropping the socket ends the session in any case.
        let _ = timeout(self.statement_timeout, self.wire.flush()).await;
        self.close_after_server();
    }

    /// The side that closes first keeps the connection in `TIME_WAIT`, which would use up the proxy's source ports.
    fn close_after_server(mut self) {
        tokio::spawn(async move { timeout(CLOSE_TIMEOUT, self.wire.closed()).await });
    }
}

fn scramble(plugin: &[u8], nonce: &Nonce, password: &[u8]) -> Result<Vec<u8>, ServerError> {
    match plugin {
        CACHING_SHA2 => Ok(scramble_sha256(nonce, password).map(Vec::from).unwrap_or_default()),
        b"mysql_native_password" => Ok(scramble_native(nonce, password).map(Vec::from).unwrap_or_default()),
        _ => Err(UNSUPPORTED_AUTH.with(format_args!(
            "the account's plugin {} is not supported; connect to the primary directly",
            plugin.escape_ascii()
        ))),
    }
}

/// Checks a row that starts with [`PRIMARY_COLUMNS`]. The route may be out of date, and a restarted server is read-only.
pub(crate) fn verify_primary(primary: &Primary, row: &Row) -> Result<(), Error> {
    let (address, uuid) = (&primary.address, row.text(0));
    if let Some(expected) = primary.uuid.filter(|expected| expected.to_string() != uuid) {
        return Err(Error::UnusableServer(format!(
            "{address} has server_uuid {uuid}, expected {expected}"
        )));
    }
    match row.number::<u8>(1)? {
        0 => Ok(()),
        1 if primary.is_head => Ok(()),
        _ => Err(Error::UnusableServer(format!("{address} is read-only"))),
    }
}

pub(crate) fn command(kind: Command, argument: impl AsRef<[u8]>) -> Vec<u8> {
    [&[kind as u8], argument.as_ref()].concat()
}

pub(crate) fn query(text: impl AsRef<[u8]>) -> Vec<u8> {
    command(Command::COM_QUERY, text)
}

/// A string literal that means the same in every SQL mode and client character set.
pub(crate) fn literal(character_set: &str, value: &[u8]) -> String {
    let nibbles = value.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits: String = nibbles
        .filter_map(|nibble| char::from_digit(nibble.into(), 16))
        .collect();
    format!("_{character_set} X'{digits}'")
}

/// A list of columns that arrive as UTF-8, whatever the session's character sets.
pub(crate) fn text_columns(expressions: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let columns = expressions
        .into_iter()
        .map(|one| format!("CAST(CONVERT({one} USING utf8mb4) AS BINARY)"));
    columns.collect::<Vec<_>>().join(", ")
}
