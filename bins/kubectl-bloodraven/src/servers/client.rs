//! An administrator's sessions with the group's MySQL servers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bloodraven_mysql::{Administrator, AdministratorError, MysqlDatabase, MysqlOptions, MysqlSession};
use bloodraven_ports::{Database as _, ServerAddress};
use bloodraven_prerequisites::Table;
use bloodraven_types::SiteName;
use futures::future::join_all;

/// The longest pause on a waiting session. Load balancers in front of an API server commonly close a connection, and
/// with it a forwarded port, after 60 idle seconds.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// A server's address and the credentials for it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(super) address: ServerAddress,
    /// The error if the server cannot be verified.
    pub(super) options: Result<MysqlOptions, String>,
}

impl Target {
    /// Opens a session. Dropping the session closes it, even during a statement.
    pub(crate) async fn connect(&self) -> Result<Administrator, AdministratorError> {
        let options = self
            .options
            .as_ref()
            .map_err(|problem| AdministratorError::Unreachable(problem.clone()))?;
        Administrator::connect(options, &self.address).await
    }

    /// Changes the options of later sessions.
    pub(crate) fn configure(&mut self, change: impl FnOnce(&mut MysqlOptions)) {
        if let Ok(options) = &mut self.options {
            change(options);
        }
    }

    /// Opens a session like those of the controllers, which can change the server's role.
    pub(crate) async fn open(&self, statement_timeout: Duration) -> anyhow::Result<MysqlSession> {
        let options = MysqlOptions {
            statement_timeout,
            ..self.options.clone().map_err(anyhow::Error::msg)?
        };
        Ok(MysqlDatabase::new(options).open(&self.address).await?)
    }
}

/// The reason why a connection or a statement failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The MySQL error number, or `None` if the server did not respond.
    pub(crate) code: Option<u16>,
    /// The error message, with a hint for fixing it.
    pub(crate) detail: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.code {
            Some(code) => write!(f, "MySQL error {code}: {}", self.detail),
            None => f.write_str(&self.detail),
        }
    }
}

impl std::error::Error for Refusal {}

impl From<AdministratorError> for Refusal {
    fn from(error: AdministratorError) -> Self {
        match error {
            AdministratorError::Refused { code, detail } => Self {
                code: Some(code),
                detail,
            },
            AdministratorError::Unreachable(detail) => Self { code: None, detail },
        }
    }
}

/// One session for each connected site. The sessions hold the password, so this type does not implement `Debug`.
#[derive(Default)]
pub(crate) struct Client {
    sessions: BTreeMap<SiteName, Administrator>,
}

impl Client {
    /// Opens the session with the target's site.
    pub(crate) async fn connect(&mut self, target: &Target) -> Result<(), Refusal> {
        self.sessions
            .insert(target.address.site.clone(), target.connect().await?);
        Ok(())
    }

    /// Opens a session with each target's site at once, and returns the sites that have refused it.
    pub(crate) async fn connect_all(&mut self, targets: &[Target]) -> Vec<(SiteName, Refusal)> {
        let mut refusals = Vec::new();
        for (target, session) in targets.iter().zip(join_all(targets.iter().map(Target::connect)).await) {
            let site = target.address.site.clone();
            match session {
                Ok(session) => drop(self.sessions.insert(site, session)),
                Err(error) => refusals.push((site, error.into())),
            }
        }
        refusals
    }

    /// The sessions, for statements that run on all sites at once.
    pub(super) fn sessions(&mut self) -> impl Iterator<Item = (&SiteName, &mut Administrator)> {
        self.sessions.iter_mut()
    }

    /// Waits for `duration` without letting any session become idle.
    pub(crate) async fn keep_alive(&mut self, duration: Duration) {
        let started = Instant::now();
        loop {
            let remaining = duration.saturating_sub(started.elapsed());
            tokio::time::sleep(remaining.min(KEEPALIVE_INTERVAL)).await;
            if remaining <= KEEPALIVE_INTERVAL {
                return;
            }
            for session in self.sessions.values_mut() {
                // A lost session is reported by the next step that needs it.
                drop(session.query("DO 0").await);
            }
        }
    }

    /// Executes statements and returns the result set of each.
    pub(crate) async fn query(&mut self, site: &SiteName, text: &str) -> Result<Vec<Table>, Refusal> {
        let session = self.sessions.get_mut(site).ok_or_else(|| Refusal {
            code: None,
            detail: "no open session with this server".to_owned(),
        })?;
        Ok(session.query(text).await?)
    }
}
