//! The server's end of a session, which outlives each server connection: attaching, detaching, and losing the server.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::early_login::{self, EarlyLogin};
use super::link::Link;
use super::state::{Ending, HIDDEN_STATE, State};
use super::statements::Statements;
use crate::error::Error;
use crate::former_ids::Claim;
use crate::login_checks::Verdict;
use crate::metric;
use crate::mutex::lock;
use crate::options::Primary;
use crate::shared::nested::Pass;
use crate::shared::{Registration, Shared, superseded};
use crate::upstream::{Credentials, Upstream};

pub(super) const RUNNING_STATEMENT: &str = "a running statement";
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
    /// When the first command began whose changes the trackers have yet to report.
    unreported_since: Instant,
    former_ids: Vec<Claim>,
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
            unreported_since: Instant::now(),
            former_ids: Vec::new(),
        }
    }

    /// Starts over as another user. Returns the server's OK packet, or `None` if the session needs a new connection.
    pub(super) async fn change_user(&mut self, credentials: Credentials) -> Result<Option<Vec<u8>>, Error> {
        (self.credentials, self.state, self.is_established) = (credentials, State::default(), false);
        self.statements.clear();
        let Some(link) = &mut self.link else { return Ok(None) };
        let (generation, mut views) = (link.generation(), self.shared.view.subscribe());
        link.set_user(&self.credentials.login.user);
        let change = async {
            let ok = link.server.change_user(&self.credentials).await?;
            link.initialize(&mut self.state, None).await.map(|()| ok)
        };
        let outcome = tokio::select! {
            biased;
            () = superseded(&mut views, generation) => None,
            outcome = timeout(self.shared.options.connect_timeout, change) => outcome.ok(),
        };
        match outcome {
            Some(Ok(ok)) => {
                self.establish();
                self.publish();
                Ok(Some(ok))
            }
            Some(Err(error)) if !error.is_transient() => Err(error),
            Some(Err(_)) | None => {
                self.leave_server();
                Ok(None)
            }
        }
    }

    fn establish(&mut self) {
        // The session may leave this schema, which may then be dropped.
        self.credentials.login.schema.clear();
        self.is_established = true;
        self.shared.login_checks.record_login(&self.credentials);
        let Credentials {
            login,
            password,
            mismatch,
        } = &self.credentials;
        self.shared
            .passwords
            .record_login(&login.user, password, *mismatch, Instant::now());
    }

    /// Takes the connection from a session whose client may still know its ID.
    pub(super) fn leave_server(&mut self) -> Option<Link> {
        let link = self.link.take()?;
        self.former_ids.push(
            self.shared
                .former_ids
                .insert(link.server.greeting.connection_id, Instant::now()),
        );
        Some(link)
    }

    /// Whether the session cannot move, as far as the proxy and the latest survey know.
    pub(super) fn is_pinned(&self) -> bool {
        let has_obstacle = |link: &Link| {
            let id = link.server.greeting.connection_id;
            link.has_hidden_state()
                && self
                    .shared
                    .survey
                    .borrow()
                    .as_ref()
                    .is_some_and(|survey| survey.has_obstacle(id))
        };
        self.pin().is_some() || self.link.as_ref().is_some_and(has_obstacle)
    }

    /// Waits for a survey that covers the last command, if the session may have hidden state.
    pub(super) async fn wait_for_survey(&self) {
        if let Some(link) = self.link.as_ref().filter(|link| link.has_hidden_state()) {
            self.shared.survey_since(self.changed, link.generation()).await;
        }
    }

    /// The earliest time and the generation of a survey with which the session could detach. `None` if it needs a ping first.
    pub(super) fn survey_to_detach(&self) -> Option<(Instant, u64)> {
        let link = self.link.as_ref().filter(|_| !self.state.needs_ping())?;
        Some((self.changed, link.generation()))
    }

    /// Updates the monitor's information before a command that arrived at `now`.
    pub(super) fn start_command(&mut self, now: Instant) {
        let Some(link) = &self.link else { return };
        link.start_command();
        link.set_pin(self.pin().or(Some(RUNNING_STATEMENT)));
        if link.is_surveyed_since(self.changed) {
            self.state.record_survey();
        }
        if self.state.ending == Ending::Ok {
            self.unreported_since = now;
        }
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
            if std::mem::take(&mut self.state.is_suspect) {
                link.set_suspect(self.unreported_since);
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
            self.establish();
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
        // Giving up on a server that is only slow would close the session, so these steps may take as long as a hold.
        let options = &self.shared.options;
        let (usual, patient) = (options.statement_timeout, options.hold_timeout);
        self.set_statement_timeout(patient.max(usual));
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
        let outcome = tokio::select! {
            outcome = steps => Some(outcome),
            () = superseded(&mut views, generation) => None,
        };
        self.set_statement_timeout(usual);
        match outcome {
            Some(outcome @ (Ok(()) | Err(Error::NotRestored(_)))) => outcome,
            Some(Err(_)) | None => self.abandon(),
        }
    }

    const fn set_statement_timeout(&mut self, limit: Duration) {
        if let Some(link) = &mut self.link {
            link.server.statement_timeout = limit;
        }
    }

    /// Tries the session's credentials on the source of the current hold.
    pub(super) fn check_login(&self) -> watch::Receiver<Verdict> {
        let shared = Arc::clone(&self.shared);
        self.shared
            .login_checks
            .start(&self.credentials, |credentials| async move {
                let _permit = shared.logins.acquire().await;
                let (source, connector) = (
                    shared.view.borrow().primary.clone(),
                    lock(&shared.tls).connector.clone(),
                );
                let source = source.ok_or_else(|| Error::UnusableServer("the primary was lost".to_owned()))?;
                Ok(Upstream::connect(&shared.options, connector, &source, &credentials)
                    .await?
                    .0)
            })
    }

    async fn detach(&mut self) -> Result<(), Error> {
        let mut check = self.check_login();
        let verdict = check
            .wait_for(|verdict| *verdict != Verdict::Pending)
            .await
            .map_or(Verdict::Accepted, |verdict| *verdict);
        if matches!(verdict, Verdict::Unusable | Verdict::Denied) {
            self.state.save_failure = Some("an account or password with which it can no longer log in");
            self.publish();
            return Ok(());
        }
        let Some(link) = &mut self.link else { return Ok(()) };
        let Some(survey) = self.shared.complete_survey_since(self.changed, link.generation()).await else {
            return Ok(());
        };
        let hidden = survey.sessions.get(&link.server.greeting.connection_id);
        if hidden.is_some_and(|hidden| !hidden.obstacles.is_empty()) {
            return Ok(());
        }
        let permit = self.shared.saves.acquire().await;
        if !self.state.unreported.is_empty() {
            self.state.lose_diagnostics();
            link.refresh(&mut self.state).await?;
        }
        link.capture(&mut self.state, hidden.map_or(&[], |hidden| &hidden.variables))
            .await?;
        if verdict == Verdict::AtLimit && link.exceeds_connection_limit().await? {
            self.state.save_failure = Some("an account with more sessions than its max_user_connections");
        }
        drop(permit);
        if !self.statements.can_be_prepared(&self.state.settings) {
            self.state.save_failure = Some("a prepared statement, and a default schema that was dropped");
        }
        if self.state.pin().is_some() {
            link.undo_capture(&mut self.state).await?;
            self.publish();
        } else if let Some(link) = self.leave_server() {
            link.server.quit().await;
        }
        Ok(())
    }

    /// Gives up a server that can no longer be queried. The session survives only if the proxy knows all its state.
    pub(super) fn abandon(&mut self) -> Result<(), Error> {
        let Some(link) = self.leave_server() else { return Ok(()) };
        if link.is_surveyed_since(self.changed) {
            self.state.record_survey();
        }
        if let Some(what) = self.pin().or(link.has_hidden_state().then_some(HIDDEN_STATE)) {
            return Err(Error::Cut(what));
        }
        self.state.lose_server().map_err(Error::Cut)
    }

    /// Closes the connection of a command that has failed with `error`, and returns the cause to report.
    pub(super) async fn fail_command(&mut self, error: Error) -> Error {
        let is_lost = match &self.link {
            // If the primary is healthy, the cause is `KILL`.
            Some(link) if link.server.wire.is_broken || matches!(error, Error::TimedOut(_) | Error::Cut(_)) => {
                matches!(error, Error::Cut(_)) || self.shared.is_primary_lost(link.generation()).await
            }
            Some(_) | None => false,
        };
        if is_lost {
            self.leave_server();
            return Error::Cut(RUNNING_STATEMENT);
        }
        // The server may be in the middle of a packet or a file, so `COM_QUIT` could pass as data.
        self.link = None;
        error
    }

    pub(super) async fn quit(&mut self) {
        if let Some(link) = self.link.take() {
            link.server.quit().await;
        }
    }
}
