//! Reads the outside source of a standby group. Its account has few privileges, and its server is not ours to change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    CredentialsError, GroupAccess, GroupSecrets, SecretAge, ServerAddress, SourceError, SourceRead,
};
use bloodraven_types::inspection::query::log_status_query;
use bloodraven_types::source::accounts::{SourceAccounts, parse_grants};
use bloodraven_types::source::{SourceObservation, SourceSpec};
use bloodraven_types::sql::system_schemas;
use bloodraven_types::tls::{CA_KEY, TlsMode};
use bloodraven_types::{GroupKey, SiteName};
use mysql_async::Row;
use tokio::time::{Instant, timeout};

use crate::change_search::{ChangeSearch, Origin, Position};
use crate::connection::Connection;
use crate::connector::{ConnectError, Connector};
use crate::error_text::error_text;
use crate::login::{self, LoginAttempt};
use crate::options::{ClientTls, MysqlOptions};
use crate::pinning::{Pin, PinError};
use crate::rows::{ResultSets, RowParseError, column, display_column, only_row, parse_column, row_to_text, rows};
use crate::statement::quoted;
use crate::version;

/// A session is replaced after this time, and whenever the source is read-only: its address may lead to another server by then.
const MAX_SESSION_AGE: Duration = Duration::from_secs(5);

/// Each statement sees a state that is no older than that of the one before. `SHOW REPLICAS` only checks a privilege.
const STATE_QUERY: &str = "SELECT @@server_uuid AS server_uuid, VERSION() AS version, @@GLOBAL.read_only AS read_only, \
     @@GLOBAL.super_read_only AS super_read_only, @@GLOBAL.gtid_mode = 'ON' AND @@GLOBAL.log_bin AS logs_gtids, \
     IS_USED_LOCK('bloodraven.lease') IS NOT NULL OR IS_USED_LOCK('bloodraven.guard') IS NOT NULL AS is_in_group, \
     REGEXP_REPLACE(@@GLOBAL.gtid_owned, '#[0-9]+', '') AS gtid_owned; \
     SELECT @@GLOBAL.gtid_executed AS gtid_executed, @@GLOBAL.gtid_purged AS gtid_purged; SHOW REPLICA STATUS; SHOW REPLICAS";

/// The first and the longest pause after a failed handshake. MySQL blocks an address after 100 of them in a row, however far apart.
const HANDSHAKE_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3600));

/// The last session with each group's source, or its last failed handshake.
#[derive(Clone, Debug, Default)]
pub(crate) struct SourceSessions {
    open: Arc<Mutex<HashMap<GroupKey, Session>>>,
    failed: Arc<Mutex<HashMap<GroupKey, FailedHandshake>>>,
    /// Where the next search of its binary log begins.
    searched: Arc<Mutex<HashMap<GroupKey, Position>>>,
}

#[derive(Clone, Debug)]
struct FailedHandshake {
    /// The settings and the CA. Other ones are tried at once.
    tried: (SourceSpec, Option<String>),
    problem: String,
    at: Instant,
    pause: Duration,
}

enum LoginError {
    /// The source counts this attempt against our address.
    Handshake(String),
    Other(SourceError),
}

impl From<SourceError> for LoginError {
    fn from(error: SourceError) -> Self {
        Self::Other(error)
    }
}

impl From<CredentialsError> for LoginError {
    fn from(error: CredentialsError) -> Self {
        SourceError::LoginRejected(error.to_string()).into()
    }
}

#[derive(Debug)]
struct Session {
    source: SourceSpec,
    opened_at: Instant,
    connection: Connection,
}

impl Connector {
    fn secrets(&self, source: &SourceSpec) -> Result<(&GroupKey, &dyn GroupSecrets), CredentialsError> {
        let group = self.address.group.as_deref().map(|group| &group.key);
        group
            .zip(self.options.group_secrets.as_deref())
            .ok_or_else(|| CredentialsError {
                secret: source.secret_name.clone(),
                detail: "this component reads no Secrets".to_owned(),
            })
    }

    /// The CA in the source's Secret.
    async fn source_authority(&self, source: &SourceSpec, age: SecretAge) -> Result<Option<String>, CredentialsError> {
        let (group, secrets) = self.secrets(source)?;
        let secret = secrets.read(group, &source.secret_name, age).await?;
        Ok(secret.expose(CA_KEY).ok().map(str::to_owned))
    }

    /// Stores the CA of the source, which is at this connector's address.
    async fn pin_source(&self, source: &SourceSpec) -> Result<(), LoginError> {
        let allowed = self.parse_allowed_host(&source.host);
        allowed.map_err(|error| SourceError::Unsuitable(error.to_string()))?;
        let pin = Pin::find(&self.address, &source.host, self.options.connect_timeout).await;
        let pin = pin.map_err(|error| match error {
            PinError::Unreachable { .. } => SourceError::Unreachable(error.to_string()).into(),
            PinError::Unverifiable(_) => LoginError::Handshake(format!(
                "{error}; add its CA to the Secret {} as {CA_KEY}, or set spec.source.tls.mode",
                source.secret_name
            )),
        })?;
        let (group, secrets) = self.secrets(source)?;
        let stored = secrets.pin(group, &source.secret_name, &pin.authority, pin.mode).await;
        stored.map_err(|error| LoginError::Handshake(error.to_string()))?;
        tracing::info!(%group, secret = source.secret_name, mode = %pin.mode, "pinned the CA of the source");
        Ok(())
    }

    /// Returns a connector for the source, whose two accounts are the one in its Secret.
    pub(crate) async fn for_source(&self, source: &SourceSpec, age: SecretAge) -> Result<Self, CredentialsError> {
        let (group, secrets) = self.secrets(source)?;
        let secret = secrets.read(group, &source.secret_name, age).await?;
        let tls = ClientTls::for_source(source, |key| secret.expose(key).ok());
        if tls.mode.verifies() {
            secret.expose(CA_KEY)?;
        }
        let (user, password) = (secret.expose("username")?, secret.expose("password")?);
        let options = MysqlOptions {
            user: user.to_owned(),
            password: password.into(),
            replication_user: user.to_owned(),
            replication_password: password.into(),
            tls,
            ..MysqlOptions::clone(&self.options)
        };
        if let Some(detail) = options.unusable_replication_credentials() {
            let secret = source.secret_name.clone();
            return Err(CredentialsError { secret, detail });
        }
        Ok(Self {
            options: Arc::new(options),
            address: ServerAddress {
                host: source.host.clone(),
                port: source.port,
                ..self.address.clone()
            },
        })
    }
}

impl SourceSessions {
    pub(crate) async fn read(
        &self,
        options: &Arc<MysqlOptions>,
        group: &GroupAccess,
        source: &SourceSpec,
        read: SourceRead,
    ) -> Result<SourceObservation, SourceError> {
        let own = connector(options, group, source);
        let limit = options.statement_timeout;
        let kept = self.sessions().remove(&group.key);
        let observe = async |connection: &mut Connection| {
            let mut seen = read_state(connection, limit).await?;
            if read != SourceRead::State {
                read_details(&own, connection, &mut seen).await?;
            }
            if !seen.is_in_group && (read != SourceRead::State || seen.read_only && !seen.super_read_only) {
                seen.accounts = read_accounts(connection, limit).await?;
            }
            if !seen.read_only
                && seen
                    .accounts
                    .as_ref()
                    .is_some_and(|accounts| accounts.provider.is_some())
            {
                // A cutover's search for heartbeats then need not begin at the start of the file.
                let position = read_position(connection, limit, &seen.version).await?;
                self.positions()
                    .extend(position.map(|position| (group.key.clone(), position)));
            }
            Ok::<_, SourceError>(seen)
        };
        if let Some(mut session) = kept.filter(|session| session.source == *source && read != SourceRead::DetailsAnew)
            && let Ok(seen) = observe(&mut session.connection).await
            && !seen.read_only
        {
            self.sessions().insert(group.key.clone(), session);
            return Ok(seen);
        }
        let mut connection = self.connect(&own, &group.key, source).await?;
        let seen = observe(&mut connection).await?;
        let (source, opened_at) = (source.clone(), Instant::now());
        self.sessions().insert(
            group.key.clone(),
            Session {
                source,
                opened_at,
                connection,
            },
        );
        Ok(seen)
    }

    /// See [`Database::find_source_writes`](bloodraven_ports::Database::find_source_writes).
    pub(crate) async fn find_writes(
        &self,
        options: &Arc<MysqlOptions>,
        group: &GroupAccess,
        source: &SourceSpec,
        transactions: &GtidSet,
    ) -> Result<GtidSet, SourceError> {
        let (own, limit) = (connector(options, group, source), options.statement_timeout);
        // The session that has just shown these transactions.
        let kept = self
            .sessions()
            .remove(&group.key)
            .filter(|session| session.source == *source);
        let mut connection = match kept {
            Some(session) => session.connection,
            None => self.connect(&own, &group.key, source).await?,
        };
        let provider = (read_accounts(&mut connection, limit).await?).and_then(|accounts| accounts.provider);
        // After a failure the position is gone, because the address may lead to another server with other files.
        let mut search = ChangeSearch::new(
            transactions,
            Origin::Source(provider),
            self.positions().remove(&group.key),
        );
        while let Some(text) = search.next_query() {
            let answer = query(&mut connection, &text, limit)
                .await?
                .map_err(SourceError::Unsuitable)?;
            search.feed(&answer).map_err(SourceError::Unsuitable)?;
        }
        connection.close().await;
        self.positions()
            .extend(search.newest.take().map(|position| (group.key.clone(), position)));
        Ok(search.changes())
    }

    /// Logs in, unless the same handshake has just failed.
    async fn connect(&self, own: &Connector, group: &GroupKey, source: &SourceSpec) -> Result<Connection, SourceError> {
        let failures = || self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let settings = async || {
            (
                source.clone(),
                own.source_authority(source, SecretAge::Recent).await.ok().flatten(),
            )
        };
        let mut last = failures().get(group).cloned();
        if last.is_some() {
            let now = settings().await;
            last.take_if(|last| last.tried != now);
        }
        if let Some(last) = last.as_ref().filter(|last| last.at.elapsed() < last.pause) {
            return Err(SourceError::LoginRejected(last.problem.clone()));
        }
        match log_in(own, source).await {
            Ok(connection) => {
                failures().remove(group);
                Ok(connection)
            }
            Err(LoginError::Other(error)) => Err(error),
            Err(LoginError::Handshake(problem)) => {
                let pause = last.map_or(HANDSHAKE_PAUSES.0, |last| (last.pause * 2).min(HANDSHAKE_PAUSES.1));
                let failed = FailedHandshake {
                    tried: settings().await,
                    problem: problem.clone(),
                    at: Instant::now(),
                    pause,
                };
                failures().insert(group.clone(), failed);
                Err(SourceError::LoginRejected(problem))
            }
        }
    }

    fn positions(&self) -> MutexGuard<'_, HashMap<GroupKey, Position>> {
        self.searched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sessions that are young enough to be used.
    fn sessions(&self) -> MutexGuard<'_, HashMap<GroupKey, Session>> {
        let mut sessions = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.retain(|_, session| session.opened_at.elapsed() < MAX_SESSION_AGE);
        sessions
    }
}

fn connector(options: &Arc<MysqlOptions>, group: &GroupAccess, source: &SourceSpec) -> Connector {
    Connector {
        options: Arc::clone(options),
        address: ServerAddress {
            site: SiteName::new("source"),
            host: source.host.clone(),
            port: source.port,
            group: Some(Arc::new(group.clone())),
        },
    }
}

/// The Secret is read again only after a failure, because a cutover must not wait for the API server.
async fn log_in(own: &Connector, source: &SourceSpec) -> Result<Connection, LoginError> {
    let attempt = async |age| {
        if source.tls.mode.is_none() && own.source_authority(source, age).await?.is_none() {
            own.pin_source(source).await?;
        }
        let connector = own.for_source(source, age).await?;
        let connected = connector.connect(connector.deadline()).await;
        connected.map_err(|error| login_error(&connector.options, error))
    };
    match attempt(SecretAge::Any).await {
        Err(LoginError::Other(SourceError::LoginRejected(_)) | LoginError::Handshake(_)) => {
            attempt(SecretAge::Recent).await
        }
        connected => connected,
    }
}

fn login_error(options: &MysqlOptions, error: ConnectError) -> LoginError {
    /// The server has too many connections, is shutting down, or is in offline mode.
    const UNAVAILABLE: [u16; 4] = [1040, 1053, 1203, 3032];
    match error {
        ConnectError::Client {
            source: mysql_async::Error::Server(refusal),
            ..
        } if !UNAVAILABLE.contains(&refusal.code) => {
            let attempt = LoginAttempt::new(&options.user, &options.tls, Some("spec.source.tls"));
            SourceError::LoginRejected(login::explain(&refusal, &attempt)).into()
        }
        ConnectError::Host(error) => SourceError::Unsuitable(error.to_string()).into(),
        error if crate::group_access::is_certificate_rejected(&error) => LoginError::Handshake(error.to_string()),
        ConnectError::Credentials(_) | ConnectError::Timeout { .. } | ConnectError::Client { .. } => {
            SourceError::Unreachable(error.to_string()).into()
        }
    }
}

/// Returns the server's refusal as the inner error.
async fn query(
    connection: &mut Connection,
    text: &str,
    limit: Duration,
) -> Result<Result<ResultSets, String>, SourceError> {
    /// The statement or its session was killed, or the server is shutting down.
    const INTERRUPTED: [u16; 4] = [1053, 1317, 3169, 4031];
    match timeout(limit, connection.query(text)).await {
        Ok(Ok(answer)) => Ok(Ok(answer)),
        Ok(Err(mysql_async::Error::Server(refusal))) if !INTERRUPTED.contains(&refusal.code) => {
            Ok(Err(refusal.message))
        }
        Ok(Err(error)) => Err(SourceError::Unreachable(error_text(&error))),
        Err(_elapsed) => Err(SourceError::Unreachable(format!("no response within {limit:?}"))),
    }
}

async fn read_state(connection: &mut Connection, limit: Duration) -> Result<SourceObservation, SourceError> {
    match query(connection, STATE_QUERY, limit).await? {
        Ok(answer) => {
            let seen = parse_state(&answer).map_err(SourceError::Unsuitable)?;
            version::unsupported_reason(&seen.version).map_or(Ok(seen), |reason| Err(SourceError::Unsuitable(reason)))
        }
        Err(refusal) => {
            let answer = query(connection, version::QUERY, limit).await?.unwrap_or_default();
            Err(SourceError::Unsuitable(version::explain_rejection(Ok(answer)).unwrap_or_else(|| {
                format!("{refusal}; grant REPLICATION SLAVE and REPLICATION CLIENT to the account in spec.source.secretName")
            })))
        }
    }
}

fn parse_state(answer: &ResultSets) -> Result<SourceObservation, RowParseError> {
    let (row, sets) = (only_row(answer, 0)?, only_row(answer, 1)?);
    let mut seen = SourceObservation::new(parse_column(row, "server_uuid")?, display_column(row, "version")?);
    (seen.read_only, seen.super_read_only) = (column(row, "read_only")?, column(row, "super_read_only")?);
    (seen.logs_gtids, seen.is_in_group) = (column(row, "logs_gtids")?, column(row, "is_in_group")?);
    seen.gtid_owned = column::<Option<String>>(row, "gtid_owned")?.unwrap_or_default();
    (seen.gtid_executed, seen.gtid_purged) = (column(sets, "gtid_executed")?, column(sets, "gtid_purged")?);
    seen.is_replica = !rows(answer, 2).is_empty();
    Ok(seen)
}

/// The end of the binary log.
async fn read_position(
    connection: &mut Connection,
    limit: Duration,
    version: &str,
) -> Result<Option<Position>, SourceError> {
    let answer = query(connection, log_status_query(version), limit)
        .await?
        .unwrap_or_default();
    let row = only_row(&answer, 0).ok();
    Ok(row.and_then(|row| column(row, "File").ok().zip(column(row, "Position").ok())))
}

/// `None` if the account may not read the others.
pub(crate) async fn read_accounts(
    connection: &mut Connection,
    limit: Duration,
) -> Result<Option<SourceAccounts>, SourceError> {
    let as_text = |rows: Vec<Row>| Vec::from_iter(rows.into_iter().map(row_to_text));
    // The server's defaults must not hide a row.
    let text = format!(
        "SET SESSION sql_mode = '', sql_select_limit = 18446744073709551615, group_concat_max_len = 1024; {}",
        SourceAccounts::query()
    );
    let answer = query(connection, &text, limit).await?.unwrap_or_default();
    let Some(mut accounts) = SourceAccounts::parse(&Vec::from_iter(answer.into_iter().skip(1).map(as_text))) else {
        return Ok(None);
    };
    let roles = Vec::from_iter(accounts.customer_roles());
    for (name, role) in roles {
        let answer = query(connection, &format!("SHOW GRANTS FOR {name}"), limit).await?;
        role.grants = parse_grants(&as_text(answer.unwrap_or_default().concat()));
    }
    Ok(Some(accounts))
}

/// An account without `SELECT` sees no tables, and no account but its own.
async fn read_details(
    own: &Connector,
    connection: &mut Connection,
    seen: &mut SourceObservation,
) -> Result<(), SourceError> {
    let own = own.with_group_credentials(SecretAge::Any).await;
    let options = own
        .map_err(|error| SourceError::LoginRejected(error.to_string()))?
        .options;
    let text = format!(
        "SET SESSION sql_mode = ''; SELECT EXISTS (SELECT 1 FROM information_schema.tables \
         WHERE table_schema NOT IN {}) AS has_tables, \
         NOT @@GLOBAL.log_replica_updates AS hides_updates; \
         SELECT DISTINCT user AS user FROM information_schema.user_attributes WHERE user IN ({}, {}) \
         OR user IN ('fence', 'bloodraven_proxy') AND NOT EXISTS (SELECT 1 FROM information_schema.schemata WHERE schema_name = 'bloodraven'); \
         SELECT CONCAT(event_schema, '.', event_name) AS name FROM information_schema.events \
         WHERE status = 'ENABLED' AND event_schema <> 'bloodraven' ORDER BY 1",
        system_schemas(),
        quoted(&options.user),
        quoted(&options.replication_user)
    );
    let answer = query(connection, &text, options.statement_timeout)
        .await?
        .map_err(SourceError::Unsuitable)?;
    let mut parse = || {
        let row = only_row(&answer, 1)?;
        seen.has_tables = column(row, "has_tables")?;
        seen.logs_gtids &= !(seen.is_replica && column::<bool>(row, "hides_updates")?);
        seen.colliding_accounts = rows(&answer, 2)
            .iter()
            .map(|row| display_column(row, "user"))
            .collect::<Result<_, _>>()?;
        seen.enabled_events = rows(&answer, 3)
            .iter()
            .map(|row| column(row, "name"))
            .collect::<Result<_, _>>()?;
        Ok(())
    };
    parse().map_err(SourceError::Unsuitable)
}

/// The statement that points a stopped receiver at the source, without an account.
pub(crate) fn change_source_statement(source: &SourceSpec, mode: TlsMode, auto_position: bool) -> String {
    format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST={}, SOURCE_PORT={}, SOURCE_USER='', SOURCE_PASSWORD='', {}GET_SOURCE_PUBLIC_KEY=1, \
         SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=1, SOURCE_HEARTBEAT_PERIOD=0.5, SOURCE_SSL={}, SOURCE_SSL_VERIFY_SERVER_CERT={}, \
         SOURCE_SSL_CA={}, SOURCE_SSL_CAPATH='', SOURCE_SSL_CERT='', SOURCE_SSL_KEY=''",
        quoted(source.host.trim_matches(['[', ']'])),
        source.port,
        if auto_position { "SOURCE_AUTO_POSITION=1, " } else { "" },
        u8::from(mode != TlsMode::Disabled),
        u8::from(mode == TlsMode::VerifyIdentity),
        quoted(source.tls.authority().unwrap_or_default()),
    )
}
