//! One client's session, from its login to its end.
//!
//! ```text
//!            a hold, and the session is not pinned: its state is saved
//! attached ───────────────────────────────────────────────────────────► detached
//!    ▲  └──── the server is lost, and the proxy knows all state ───────►   │
//!    └──────────────── a primary is writable: the state is restored ───────┘
//! ```

mod backend;
mod captured;
mod early_login;
mod exchange;
mod link;
mod settings;
mod state;
mod statements;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::execute::statement_id;
use bloodraven_mysql_protocol::reply::OkPacket;
use bloodraven_mysql_protocol::sql::{self, Effects, History};
use mysql_common::constants::Command;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use self::backend::{Backend, RUNNING_STATEMENT};
pub(crate) use self::exchange::FIRST_ID;
use self::exchange::{Client, Exchange, Kind, Reports, text};
use self::state::Ending;
use self::state::RowCount;
use crate::budget::{Packet, Reservation};
use crate::client_login::{self, MAX_LOGIN_BYTES};
use crate::error::{Error, UNKNOWN_COMMAND};
use crate::login_checks::Verdict;
use crate::metric;
use crate::shared::{Drain, Shared, View, superseded};
use crate::shedding::IDLE_TIME;
use crate::wire::Wire;

/// How long an idle session stays attached during a hold, in case its next statement reads `ROW_COUNT()` or the like.
const LINGER: Duration = Duration::from_millis(10);
/// The same, if such a statement is likely.
const EXPECTANT_LINGER: Duration = Duration::from_millis(200);
/// A shutdown serves the pings of a younger session, since some drivers treat the first one as part of connecting.
const SETUP_TIME: Duration = Duration::from_secs(1);
/// Idle sessions attach this long after a failover, when the clients that were waiting have resumed.
const IDLE_LOGIN_DELAY: Duration = Duration::from_millis(500);
/// The timeout for the remaining frames of a large packet.
const PACKET_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a client gets to read its final error.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves one client connection, which the client knows by `id`.
pub(crate) async fn serve(shared: Arc<Shared>, stream: TcpStream, peer: SocketAddr, id: u32) {
    let Ok(wire) = Wire::new(stream, MAX_LOGIN_BYTES) else {
        return;
    };
    let mut client = Client {
        wire,
        reports: Reports::default(),
    };
    metric::add_sessions(1.0);
    if let Err(error) = run(&shared, &mut client, id, peer.ip()).await {
        let reason = match &error {
            Error::HoldExpired { .. } => Some("hold-timeout"),
            Error::NotRestored(_) => Some("not-restored"),
            Error::Cut(_) | Error::StateLost(_) => Some("primary-lost"),
            Error::Evicted => Some("idle-pinned"),
            Error::Io(_)
            | Error::Malformed(_)
            | Error::TimedOut(_)
            | Error::TooLarge(_)
            | Error::Refused(_)
            | Error::UnusableServer(_) => None,
        };
        if let Some(reason) = reason {
            metric::count_dropped(reason);
            tracing::warn!(session = id, address = %peer, %error, "closed a client's session");
        } else {
            tracing::debug!(session = id, address = %peer, %error, "a client's session ended");
        }
        if let Some(packet) = error.for_client() {
            let _ = timeout(CLOSE_TIMEOUT, client.wire.send_and_close(&packet.encode())).await;
        }
    }
    metric::add_sessions(-1.0);
}

async fn run(shared: &Arc<Shared>, client: &mut Client, id: u32, host: IpAddr) -> Result<(), Error> {
    let options = &shared.options;
    let mut greetings = shared.greeting.subscribe();
    let _ = timeout(options.hold_timeout, greetings.wait_for(Option::is_some)).await;
    let greeting = greetings.borrow().clone().ok_or_else(|| Error::HoldExpired {
        timeout: options.hold_timeout,
        cause: "the proxy has not reached a primary since it started; see its log".to_owned(),
    })?;
    let login = Box::pin(client_login::accept(shared, &mut client.wire, id, greeting));
    let credentials = timeout(options.login_timeout, login).await??;
    let mut session = Session {
        shared,
        id,
        client,
        backend: Backend::new(Arc::clone(shared), id, host, credentials),
        views: shared.view.subscribe(),
        started: Instant::now(),
        idle_since: Instant::now(),
        has_tried_to_detach: false,
        reads_diagnostics: false,
        next_idle_login: Some(Instant::now()),
    };
    session.log_in(None).await?;
    let outcome = session.serve_commands().await;
    session.backend.quit().await;
    outcome
}

struct Session<'a> {
    shared: &'a Arc<Shared>,
    id: u32,
    client: &'a mut Client,
    backend: Backend,
    views: watch::Receiver<View>,
    started: Instant,
    idle_since: Instant,
    /// Whether the session was found pinned in this hold, and has run no command since.
    has_tried_to_detach: bool,
    /// Whether the client has ever asked for a previous statement's diagnostics.
    reads_diagnostics: bool,
    /// When to attach even without a command. `None` after a refusal, since repeating it could lock the account.
    next_idle_login: Option<Instant>,
}

/// What an idle session does unless a command arrives first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Chore {
    Detach,
    /// A step towards detaching, before a hold.
    Shed,
    Ping,
    Attach,
    Evict,
    Close,
}

impl Session<'_> {
    async fn serve_commands(&mut self) -> Result<(), Error> {
        while let Some(reservation) = self.wait_for_command().await?
            && self.handle_command(reservation).await?
        {}
        Ok(())
    }

    /// Completes the client's login. `ok` is the server's response, if it has accepted the credentials already.
    async fn log_in(&mut self, ok: Option<Vec<u8>>) -> Result<(), Error> {
        let ok = match ok {
            Some(ok) => ok,
            None => self.attach(Instant::now()).await?,
        };
        let reports = Reports::new(self.backend.credentials.login.capabilities);
        self.client.reports = reports;
        self.client.wire.limit = self.shared.options.max_packet_bytes;
        let ok = OkPacket::parse(&ok)?.encode(|change| reports.includes(change));
        Ok(self.client.wire.send(&ok).await?)
    }

    /// A client that disconnects during the hold has given up on its command, which then must not run.
    async fn attach(&mut self, arrived: Instant) -> Result<Vec<u8>, Error> {
        tokio::select! {
            biased;
            error = self.client.wire.closed() => Err(error),
            outcome = self.backend.attach(arrived) => outcome,
        }
    }

    /// Gives up a server that is no longer the primary. Returns whether a hold is in effect.
    fn follow_view(&mut self) -> Result<bool, Error> {
        let (generation, is_holding) = {
            let view = self.views.borrow_and_update();
            (view.generation, view.is_holding)
        };
        if self
            .backend
            .link
            .as_ref()
            .is_some_and(|link| link.generation() != generation)
        {
            self.backend.abandon()?;
        }
        Ok(is_holding)
    }

    fn next_chore(&self) -> Option<(Instant, Chore)> {
        let (view, state) = (self.views.borrow(), &self.backend.state);
        let (link, is_pinned) = (self.backend.link.as_ref(), self.backend.pin().is_some());
        let after = |delay, chore| Some((self.idle_since + delay, chore));
        if link.is_some() && view.is_holding && !self.has_tried_to_detach && (!is_pinned || state.needs_ping()) {
            let is_expectant = self.reads_diagnostics || state.has_warnings;
            after(if is_expectant { EXPECTANT_LINGER } else { LINGER }, Chore::Detach)
        } else if link.is_some() && view.is_shedding && !self.has_tried_to_detach && !is_pinned {
            after(IDLE_TIME, Chore::Shed)
        } else if link.is_some() && state.needs_ping() && (is_pinned || state.ending == Ending::Error) {
            after(IDLE_TIME, Chore::Ping)
        } else if !is_pinned && view.drain == Drain::All {
            after(Duration::ZERO, Chore::Close)
        } else if let Some(limit) = self.shared.options.close_pinned_after
            && view.is_holding
            && self.backend.is_pinned()
        {
            after(limit, Chore::Evict)
        } else if link.is_none() && view.open_primary().is_some() && !view.is_shedding {
            // An attached session is subject to `wait_timeout` and `KILL`, and outlives a change of its password.
            self.next_idle_login.map(|at| (at, Chore::Attach))
        } else {
            None
        }
    }

    /// Returns `None` if the session has ended instead.
    async fn wait_for_command(&mut self) -> Result<Option<Reservation>, Error> {
        loop {
            self.follow_view()?;
            let (chore, shared) = (self.next_chore(), self.shared);
            if chore.is_some_and(|(at, chore)| chore == Chore::Close && at <= Instant::now()) {
                return Ok(None);
            }
            let survey = self.backend.survey_to_detach();
            let login = chore.filter(|(_, chore)| *chore == Chore::Detach);
            let login = login.map(|_| self.backend.check_login());
            // A command interrupts these waits, unlike the chore.
            let due = async {
                let (at, chore) = chore?;
                sleep_until(at).await;
                let permit = match chore {
                    Chore::Attach => shared.idle_logins.acquire().await.ok(),
                    Chore::Shed => {
                        if let Some((since, generation)) = survey {
                            Box::pin(shared.complete_survey_since(since, generation)).await;
                        }
                        shared.shedding.acquire().await.ok()
                    }
                    Chore::Detach => {
                        let _ = login?.wait_for(|verdict| *verdict != Verdict::Pending).await;
                        None
                    }
                    Chore::Ping | Chore::Evict | Chore::Close => None,
                };
                Some((chore, permit))
            };
            let is_pinned = self.backend.is_pinned();
            let link = self.backend.link.as_mut();
            // A server sends nothing unrequested, except an error just before it disconnects.
            let server_closed = async { Some(link?.server.wire.read_frame().await.map(<[u8]>::to_vec).ok()) };
            tokio::select! {
                biased;
                Some(farewell) = server_closed => {
                    if !Box::pin(self.survive_disconnect(farewell)).await? {
                        return Ok(None);
                    }
                }
                received = shared.budget.wait_for_command(&mut self.client.wire, is_pinned) => return received.map(Some),
                _ = self.views.changed() => {
                    self.has_tried_to_detach = false;
                    if self.backend.state.save_failure.take().is_some() {
                        self.backend.publish();
                    }
                    self.next_idle_login = self.next_idle_login.map(|_| Instant::now() + IDLE_LOGIN_DELAY);
                }
                Some((chore, _permit)) = due => Box::pin(self.do_chore(chore)).await?,
            }
        }
    }

    async fn do_chore(&mut self, chore: Chore) -> Result<(), Error> {
        match chore {
            Chore::Detach | Chore::Shed | Chore::Ping => {
                self.has_tried_to_detach =
                    chore == Chore::Detach || chore == Chore::Shed && !self.backend.state.needs_ping();
                self.backend.settle(self.has_tried_to_detach).await?;
            }
            Chore::Attach => {
                if let Err(error) = self.backend.try_attach(false, None).await {
                    self.next_idle_login = error.is_transient().then(|| Instant::now() + IDLE_TIME);
                }
            }
            Chore::Evict => {
                if let Some(link) = self.backend.leave_server() {
                    link.server.quit().await;
                }
                return Err(Error::Evicted);
            }
            Chore::Close => {}
        }
        Ok(())
    }

    /// Handles the end of an idle session's server connection. If the primary is healthy, the cause is `KILL` or
    /// `wait_timeout`, and the client is disconnected too.
    async fn survive_disconnect(&mut self, farewell: Option<Vec<u8>>) -> Result<bool, Error> {
        let generation = self.backend.link.as_ref().map_or(0, link::Link::generation);
        if self.shared.is_primary_lost(generation).await {
            return self.backend.abandon().map(|()| true);
        }
        self.backend.link = None;
        if let Some(packet) = farewell {
            self.client.wire.queue_command(&packet);
            timeout(CLOSE_TIMEOUT, self.client.wire.flush()).await??;
        }
        Ok(false)
    }

    /// Returns whether the session continues.
    async fn handle_command(&mut self, reservation: Reservation) -> Result<bool, Error> {
        let packet = timeout(PACKET_TIMEOUT, reservation.read(&mut self.client.wire)).await??;
        let code = *packet.bytes.first().ok_or(Malformed)?;
        let is_draining = self.views.borrow().drain != Drain::None;
        if code == Command::COM_QUIT as u8 || (is_draining && Box::pin(self.is_pool_boundary(code)).await) {
            return Ok(false);
        } else if code == Command::COM_CHANGE_USER as u8 {
            Box::pin(self.change_user(&packet.bytes)).await?;
        } else if let Some(kind) = Kind::of(code) {
            self.forward(kind, packet).await?;
        } else {
            let message =
                format!("command {code:#04x} is not supported; replication clients must connect to a server directly");
            self.client.wire.send(&UNKNOWN_COMMAND.with(message).encode()).await?;
        }
        self.idle_since = Instant::now();
        (self.has_tried_to_detach, self.next_idle_login) = (false, Some(self.idle_since));
        Ok(true)
    }

    /// Whether a pool expects that the connection may turn out to be closed at this command, and nothing is lost by that.
    async fn is_pool_boundary(&self, code: u8) -> bool {
        if code == Command::COM_PING as u8 {
            self.backend.wait_for_survey().await;
            return self.started.elapsed() >= SETUP_TIME && !self.backend.is_pinned();
        }
        code == Command::COM_RESET_CONNECTION as u8 || code == Command::COM_CHANGE_USER as u8
    }

    async fn change_user(&mut self, packet: &[u8]) -> Result<(), Error> {
        if packet.len() > MAX_LOGIN_BYTES {
            return Err(Error::TooLarge(MAX_LOGIN_BYTES));
        }
        self.client.wire.limit = MAX_LOGIN_BYTES;
        let login = self.backend.credentials.login.parse_change_user(packet)?;
        // A new connection has the same effect, so a hold need not wait for this session.
        let is_holding = self.views.borrow().is_holding;
        if is_holding && let Some(link) = self.backend.leave_server() {
            link.server.quit().await;
        }
        self.backend.start_command(Instant::now());
        let credentials = client_login::change_user(self.shared, &mut self.client.wire, self.id, login);
        let credentials = timeout(self.shared.options.login_timeout, credentials).await??;
        let ok = self.backend.change_user(credentials).await?;
        self.log_in(ok).await
    }

    fn effects_of(&self, kind: Kind, packet: &[u8]) -> Effects {
        let (dialect, executed) = (
            self.backend.state.dialect,
            statement_id(packet).filter(|_| kind == Kind::Execute),
        );
        let (mut effects, packet, settings) = match executed.and_then(|id| self.backend.statements.by_id.get(&id)) {
            Some(statement) => (statement.effects, statement.packet.as_slice(), &statement.settings),
            None if kind == Kind::Query || kind == Kind::Prepare => {
                (sql::scan(text(packet), dialect), packet, &self.backend.state.settings)
            }
            None => return Effects::default(),
        };
        self.shared
            .catalog
            .borrow()
            .programs
            .add_effects(text(packet), dialect, settings.schema(), &mut effects);
        effects
    }

    /// Lets the monitor find any new program that could read a lost count. A held statement predates the new primary's programs,
    /// so it waits only if the old primary's could not be read.
    async fn await_catalog(&mut self, is_held: bool, arrived: Instant) {
        let state = &mut self.backend.state;
        let is_at_risk = state.irrecoverable().common_with(History::COUNTS).is_some();
        if let Some(link) = self
            .backend
            .link
            .as_ref()
            .filter(|_| is_at_risk && (!is_held || state.has_unreadable_programs))
        {
            self.shared.wait_for_catalog(link.generation()).await;
            self.shared.survey_since(arrived, link.generation()).await;
            state.has_unreadable_programs = self.shared.catalog.borrow().problem.is_some();
        }
    }

    async fn forward(&mut self, kind: Kind, packet: Packet) -> Result<(), Error> {
        let mut effects = self.effects_of(kind, &packet.bytes);
        let reads_diagnostics = effects.reads.has_diagnostics()
            || (effects.programs_read.row_count && self.backend.state.row_count == RowCount::Positive);
        self.reads_diagnostics |= reads_diagnostics || effects.counts_found_rows;
        // Drivers close a statement between its execution and the query for its diagnostics.
        let is_follow_up = reads_diagnostics || kind == Kind::CloseStatement;
        let arrived = Instant::now();
        let is_held = self.follow_view()?;
        if is_held && !is_follow_up {
            let is_released = self.backend.pin().is_none() && self.backend.pass.redeem();
            // The session keeps working until its login has been checked, so that the check does not add to its pause.
            let may_detach =
                !is_released && self.backend.link.is_some() && *self.backend.check_login().borrow() != Verdict::Pending;
            Box::pin(self.backend.settle(may_detach)).await?;
        }
        if self.backend.link.is_none() {
            Box::pin(self.attach(arrived)).await?;
            metric::record_hold(arrived.elapsed());
        }
        if self.backend.state.lost.row_count && effects.may_run_programs {
            Box::pin(self.await_catalog(is_held, arrived)).await;
            effects = self.effects_of(kind, &packet.bytes);
        }
        self.backend.start_command(arrived);
        let Backend {
            link,
            state,
            statements,
            credentials,
            ..
        } = &mut self.backend;
        let link = link.as_mut().ok_or(Error::Cut(RUNNING_STATEMENT))?;
        let generation = link.generation();
        let mut exchange = Exchange {
            shared: self.shared,
            client: self.client,
            link,
            state,
            statements,
            capabilities: &mut credentials.login.capabilities,
        };
        let outcome = tokio::select! {
            biased;
            outcome = exchange.run(kind, packet, &effects) => outcome,
            () = superseded(&mut self.views, generation) => Err(Error::Cut(RUNNING_STATEMENT)),
        };
        if let Err(error) = outcome {
            return Err(Box::pin(self.backend.fail_command(error)).await);
        }
        self.backend.publish();
        Ok(())
    }
}
