//! Opens pinned sessions.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Database, DatabaseError, GroupAccess, HostResponse, SecretAge, ServerAddress, SourceError, SourceRead,
};
use bloodraven_types::source::{SourceObservation, SourceSpec};
use bloodraven_types::tls::ChannelTls;

use crate::connector::{ConnectError, Connector};
use crate::host_check;
use crate::login::{self, LoginAttempt};
use crate::options::MysqlOptions;
use crate::session::MysqlSession;
use crate::source::SourceSessions;

/// The configuration section that holds the TLS settings for these connections.
const TLS_CONFIG_SECTION: Option<&str> = Some("mysql.tls");

/// Opens sessions to MySQL servers. Sessions are never pooled.
#[derive(Clone, Debug)]
pub struct MysqlDatabase {
    options: Arc<MysqlOptions>,
    sources: SourceSessions,
}

impl MysqlDatabase {
    /// Creates the adapter.
    pub fn new(options: MysqlOptions) -> Self {
        Self {
            options: Arc::new(options),
            sources: SourceSessions::default(),
        }
    }
}

impl Database for MysqlDatabase {
    type Session = MysqlSession;

    /// A server that responds but rejects the connection (too many connections, wrong password, shutting down) yields
    /// [`DatabaseError::Refused`], because it is reachable.
    async fn open(&self, address: &ServerAddress) -> Result<MysqlSession, DatabaseError> {
        let connector = Connector {
            options: Arc::clone(&self.options),
            address: address.clone(),
        };
        let deadline = connector.deadline();
        match connector.log_in(deadline).await {
            Ok((connector, connection)) => MysqlSession::start(connector, connection, deadline).await,
            Err(error) => {
                let used = connector
                    .with_group_credentials(SecretAge::Any)
                    .await
                    .unwrap_or(connector)
                    .options;
                let attempt = LoginAttempt::new(&used.user, &used.tls, TLS_CONFIG_SECTION);
                Err(open_error(address, error, &attempt))
            }
        }
    }

    async fn check_host(&self, address: &ServerAddress, other_port: u16, limit: Duration) -> HostResponse {
        let connector = Connector {
            options: Arc::clone(&self.options),
            address: address.clone(),
        };
        match connector.parse_allowed_host(&address.host) {
            Ok(host) => host_check::check(host.as_str(), [address.port, other_port], limit).await,
            Err(_) => HostResponse::Unknown,
        }
    }

    async fn read_source(
        &self,
        group: &GroupAccess,
        source: &SourceSpec,
        read: SourceRead,
    ) -> Result<SourceObservation, SourceError> {
        self.sources.read(&self.options, group, source, read).await
    }

    async fn find_source_writes(
        &self,
        group: &GroupAccess,
        source: &SourceSpec,
        transactions: &GtidSet,
    ) -> Result<GtidSet, SourceError> {
        self.sources
            .find_writes(&self.options, group, source, transactions)
            .await
    }

    async fn configured_tls(&self, source: &ServerAddress) -> ChannelTls {
        let shared = Connector {
            options: Arc::clone(&self.options),
            address: source.clone(),
        };
        let own = shared
            .with_group_credentials(bloodraven_ports::SecretAge::Any)
            .await
            .unwrap_or(shared);
        own.options
            .replication_tls
            .channel
            .for_source(&source.host, source.port)
    }

    async fn try_replication_login(&self, address: &ServerAddress) -> Result<(), DatabaseError> {
        let connector = Connector {
            options: Arc::clone(&self.options),
            address: address.clone(),
        };
        let connector = connector
            .with_group_credentials(SecretAge::Recent)
            .await
            .map_err(|error| DatabaseError::Unreachable {
                site: address.site.clone(),
                detail: error.to_string(),
            })?;
        // The login would succeed with a password that is too long for a replication channel.
        if let Some(detail) = connector.options.unusable_replication_credentials() {
            let site = address.site.clone();
            return Err(DatabaseError::Unsupported { site, detail });
        }
        let attempt = LoginAttempt::new(
            &connector.options.replication_user,
            &connector.replica_tls(),
            TLS_CONFIG_SECTION,
        );
        let deadline = connector.deadline();
        let mut connection = connector
            .connect_as_replica(deadline)
            .await
            .map_err(|error| open_error(address, error, &attempt))?;
        // This statement requires `REPLICATION SLAVE`, the only privilege that a replica needs.
        let statement = "SHOW REPLICAS";
        let site = || address.site.clone();
        match tokio::time::timeout_at(deadline, connection.query(statement)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(mysql_async::Error::Server(refusal))) => Err(DatabaseError::Refused {
                site: site(),
                statement: statement.to_owned(),
                code: refusal.code,
                detail: login::explain(&refusal, &attempt),
            }),
            Ok(Err(error)) => Err(DatabaseError::Unreachable {
                site: site(),
                detail: error.to_string(),
            }),
            Err(_elapsed) => Err(DatabaseError::Unreachable {
                site: site(),
                detail: format!("no response within {:?}", self.options.connect_timeout),
            }),
        }
    }
}

fn open_error(address: &ServerAddress, error: ConnectError, attempt: &LoginAttempt) -> DatabaseError {
    let site = address.site.clone();
    if let ConnectError::Client {
        source: mysql_async::Error::Server(refusal),
        ..
    } = error
    {
        let statement = DatabaseError::LOGIN_STATEMENT.to_owned();
        DatabaseError::Refused {
            site,
            statement,
            code: refusal.code,
            detail: login::explain(&refusal, attempt),
        }
    } else {
        DatabaseError::Unreachable {
            site,
            detail: error.to_string(),
        }
    }
}
