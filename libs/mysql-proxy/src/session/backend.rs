//! The server's end of a session, which outlives each server connection: attaching, detaching, and losing the server.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_mysql_protocol::StatusFlags;
use tokio::time::{Instant, timeout};

use super::early_login::{self, EarlyLogin};
use super::link::Link;
use super::state::{Ending, State};
use super::statements::Statements;
use crate::error::Error;
use crate::metric;
use crate::nested::Pass;
use crate::options::Primary;
use crate::shared::{Registration, Shared, lock, superseded};
use crate::upstream::{Credentials, Upstream};

const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(20);
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Backend {
    shared: Arc<Shared>,
    id: u32,
    host: IpAddr,
    pub(super) pass: Pass,
    pub(super) credentials: Credentials,
    pub(super) state: State,
    pub(super) statements: Statements,
    /// `None` while the session is detached.
    pub(super) link: Option<Link>,
    /// Whether a server has accepted the credentials, so that there is state to restore.
    is_established: bool,
    /// When the state may last have changed. Any later survey is valid for this session.
    changed: Instant,
}

impl Backend {
    pub(super) fn new(shared: Arc<Shared>, id: u32, host: IpAddr, credentials: Credentials) -> Self {
        Self {
            shared,
            id,
            host,
            pass: Pass::default(),
            credentials,
            state: State::default(),
            statements: Statements::default(),
            link: None,
            is_established: false,
            changed: Instant::now(),
        }
    }

    /// Starts over as another user.
    pub(super) fn change_user(&mut self, credentials: Credentials) {
        (self.credentials, self.state, self.is_established) = (credentials, State::default(), false);
        self.statements.clear();
    }

    /// Why the session cannot move now, as far as the proxy knows without a survey.
    pub(super) fn pin(&self) -> Option<&'static str> {
        self.state.pin().or(self.statements.pin())
    }

    /// Updates the monitor's information after a command.
    pub(super) fn publish(&mut self) {
        if let Some(link) = &self.link {
            link.set_pin(self.pin());
            link.finish_command();
            if std::mem::take(&mut self.state.may_hide_state) {
                link.set_hidden_state(true);
            }
        }
        self.changed = Instant::now();
    }

    /// Waits for a writable primary and attaches to it, for a command that the client sent at `arrived`. Returns the OK
    /// packet of the login. Cancel-safe.
    pub(super) async fn attach(&mut self, arrived: Instant) -> Result<Vec<u8>, Error> {
        let (limit, mut views) = (self.shared.options.hold_timeout, self.shared.view.subscribe());
        let mut cause = "a failover is in progress".to_owned();
        let attempts = async {
            let mut interval = MIN_RETRY_INTERVAL;
            loop {
                // A client's first login needs the server's OK packet, so only later ones are made early.
                let (credentials, mut early) = (self.is_established.then_some(&self.credentials), None);
                let is_released = self.pass.redeem()
                    || tokio::select! {
                        biased;
                        login = early_login::wait_for_primary(&self.shared, credentials) => {
                            early = login;
                            false
                        }
                        pass = self.shared.held.wait_for_pass(self.id, self.host, arrived) => {
                            self.pass = pass;
                            true
                        }
                    };
                views.mark_unchanged();
                match self.try_attach(is_released, early).await {
                    Err(error) if error.is_transient() => cause = error.to_string(),
                    outcome => return outcome,
                }
                let _ = timeout(interval, views.changed()).await;
                interval = MAX_RETRY_INTERVAL.min(interval * 2);
            }
        };
        let outcome = timeout(limit, Box::pin(attempts)).await;
        outcome.unwrap_or(Err(Error::HoldExpired { timeout: limit, cause }))
    }

    /// Makes one attempt to attach.
    pub(super) async fn try_attach(&mut self, is_released: bool, early: Option<EarlyLogin>) -> Result<Vec<u8>, Error> {
        let shared = Arc::clone(&self.shared);
        let moved = || Error::UnusableServer("a failover is in progress".to_owned());
        // A session that has logged in must not queue behind those that have yet to.
        let limit = if early.is_some() { &shared.saves } else { &shared.logins };
        let _permit = limit.acquire().await;
        let (primary, registration) = shared
            .attach(self.id, self.host, &self.credentials.login.user, is_released)
            .ok_or_else(moved)?;
        let (generation, mut views) = (registration.attachment.generation, shared.view.subscribe());
        let server = match early {
            Some(early) => early.into_connection_to(&primary).await,
            None => None,
        };
        let is_early = server.is_some();
        let outcome = tokio::select! {
            outcome = self.connect(&primary, registration, server) => outcome,
            () = superseded(&mut views, generation) => Err(moved()),
        };
        match outcome {
            // The server may have closed that connection in the meantime, so only a new one decides.
            Err(error) if is_early => Err(Error::UnusableServer(error.to_string())),
            Err(Error::Refused(error)) if self.is_established => Err(Error::NotRestored(error)),
            outcome => outcome,
        }
    }

    async fn connect(
        &mut self,
        primary: &Primary,
        registration: Registration,
        early: Option<Upstream>,
    ) -> Result<Vec<u8>, Error> {
        let (options, connector) = (&self.shared.options, lock(&self.shared.tls).connector.clone());
        let (server, ok) = match early {
            Some(server) => (server, Vec::new()),
            None => Upstream::connect(options, connector, primary, &self.credentials).await?,
        };
        let mut link = Link::new(server, registration);
        if self.is_established {
            let lock_wait_timeout = link.restore(&mut self.state, primary).await?;
            let prepared = self
                .statements
                .move_to(&mut link.server, &self.state.settings, lock_wait_timeout);
            timeout(options.statement_timeout, prepared).await??;
            metric::count_move();
        } else {
            link.initialize(&mut self.state, Some(primary)).await?;
            // The session may leave this schema, which may then be dropped.
            self.credentials.login.schema.clear();
            self.is_established = true;
        }
        self.link = Some(link);
        self.publish();
        Ok(ok)
    }

    /// Updates the session's status and, if `may_detach`, saves its state and closes its server connection unless it is
    /// pinned.
    pub(super) async fn settle(&mut self, may_detach: bool) -> Result<(), Error> {
        let Some(generation) = self.link.as_ref().map(Link::generation) else {
            return Ok(());
        };
        let mut views = self.shared.view.subscribe();
        let steps = async {
            if let Some(link) = self.link.as_mut().filter(|_| self.state.needs_ping()) {
                let permit = self.shared.saves.acquire().await;
                link.ping(&mut self.state).await?;
                drop(permit);
                self.publish();
            }
            if may_detach && self.pin().is_none() {
                self.detach().await?;
            }
            Ok::<(), Error>(())
        };
        let is_lost = tokio::select! {
            outcome = steps => outcome.is_err(),
            () = superseded(&mut views, generation) => true,
        };
        if is_lost { self.abandon() } else { Ok(()) }
    }

    async fn detach(&mut self) -> Result<(), Error> {
        let Some(link) = &mut self.link else { return Ok(()) };
        let Some(survey) = self.shared.survey_since(self.changed, link.generation()).await else {
            return Ok(());
        };
        let hidden = survey.sessions.get(&link.server.greeting.connection_id);
        if hidden.is_some_and(|hidden| !hidden.obstacles.is_empty()) {
            return Ok(());
        }
        let permit = self.shared.saves.acquire().await;
        if !self.state.unreported.is_empty() {
            link.refresh(&mut self.state).await?;
        }
        link.capture(&mut self.state, hidden.map_or(&[], |hidden| &hidden.variables))
            .await?;
        drop(permit);
        self.publish();
        if self.pin().is_none() {
            self.quit().await;
        }
        Ok(())
    }

    /// Gives up a server that can no longer be queried. The session survives only if the proxy knows all its state.
    pub(super) fn abandon(&mut self) -> Result<(), Error> {
        let Some(link) = self.link.take() else { return Ok(()) };
        let state = &self.state;
        let may_be_in_transaction =
            state.ending == Ending::Error && !state.status.contains(StatusFlags::SERVER_STATUS_AUTOCOMMIT);
        if let Some(what) = self.pin().or(may_be_in_transaction.then_some("an open transaction")) {
            return Err(Error::Cut(what));
        }
        if link.has_hidden_state() || !state.unreported.is_empty() {
            return Err(Error::Cut("state that only the server knew"));
        }
        self.state.lose_diagnostics();
        self.state.lost.last_insert_id |= self.state.has_new_insert_id;
        Ok(())
    }

    pub(super) async fn quit(&mut self) {
        if let Some(link) = self.link.take() {
            link.server.quit().await;
        }
    }
}
