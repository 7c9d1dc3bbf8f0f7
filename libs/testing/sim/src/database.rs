//! The database port over the world's servers.

mod session;

use std::time::Duration;

use bloodraven_ports::{
    Database, DatabaseError, DatabaseSession as _, GroupAccess, HostResponse, ServerAddress, SourceError, SourceRead,
};
use bloodraven_types::SiteName;
use bloodraven_types::source::{SourceObservation, SourceSpec};

use crate::blocking::LOCK_WAIT_TIMEOUT;
use crate::call::{Call, CallOutcome};
use crate::sites::OUTSIDE;

use crate::server::{Link, Server, ServerSession};
use crate::statement::{Applied, Fault, Kind, Response, Statement, no_response_error, refused};
use crate::world::{Arrival, Outcome, World, WorldState};

/// The connection timeout.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The statement timeout.
pub const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// One-way network latency between a controller and a server.
const NETWORK_LATENCY: std::ops::RangeInclusive<Duration> = Duration::from_micros(100)..=Duration::from_micros(900);
/// Poll interval while a statement waits inside the server.
const WAIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long `STOP REPLICA` waits for the rest of a transaction.
const STOP_REPLICA_DELAY: Duration = Duration::from_secs(60);

/// The servers of a world.
#[derive(Clone)]
pub struct SimDatabase(World);

/// One pinned session.
pub struct SimSession {
    world: World,
    address: ServerAddress,
    site: SiteName,
    id: u64,
    broken: bool,
    may_hold_role_lock: bool,
    /// Whether a real session would send the next statement in the same round trip as the last one.
    continues_batch: bool,
}

/// A statement that was sent.
struct SentStatement {
    ticket: u64,
    reply_at: Duration,
    fault: Option<Fault>,
}

impl World {
    /// The databases of this world.
    pub fn database(&self) -> SimDatabase {
        SimDatabase(self.clone())
    }
}

impl Database for SimDatabase {
    type Session = SimSession;

    async fn open(&self, address: &ServerAddress) -> Result<SimSession, DatabaseError> {
        let sent = self.0.time.now();
        let latency = self.0.state().random.duration(&NETWORK_LATENCY);
        self.0.time.sleep(latency).await;
        let unreachable = |detail: &str| DatabaseError::Unreachable {
            site: address.site.clone(),
            detail: detail.to_owned(),
        };
        let opened = {
            let mut state = self.0.state();
            state.connect(address, self.0.process_name())
        };
        match opened {
            Ok((site, id, delay)) => {
                // From here on, a caller that is dropped leaves a session behind, as on a real server.
                let session = SimSession {
                    world: self.0.clone(),
                    address: address.clone(),
                    site,
                    id,
                    broken: false,
                    may_hold_role_lock: false,
                    continues_batch: false,
                };
                if delay > CONNECT_TIMEOUT {
                    self.0.time.sleep_until(sent + CONNECT_TIMEOUT).await;
                    return Err(unreachable("no answer"));
                }
                self.0.time.sleep(latency + delay).await;
                Ok(session)
            }
            Err(Some(error)) => Err(error),
            Err(None) => {
                self.0.time.sleep_until(sent + CONNECT_TIMEOUT).await;
                Err(unreachable("no answer"))
            }
        }
    }

    async fn try_replication_login(&self, address: &ServerAddress) -> Result<(), DatabaseError> {
        self.log_in(address).await
    }

    async fn read_source(
        &self,
        group: &GroupAccess,
        source: &SourceSpec,
        _: SourceRead,
    ) -> Result<SourceObservation, SourceError> {
        let address = ServerAddress {
            site: SiteName::new(OUTSIDE),
            host: source.host.clone(),
            port: source.port,
            group: Some(group.clone().into()),
        };
        let seen = async {
            let mut session = self.open(&address).await?;
            let seen = session.observe().await?;
            // The adapter keeps one session for all reads, so only an interrupted read may leave one behind.
            if let Some(server) = self.0.state().servers.get_mut(&session.site) {
                server.kill_session(session.id);
            }
            Ok::<_, DatabaseError>(seen)
        }
        .await;
        let seen = seen.map_err(|error| SourceError::Unreachable(error.to_string()))?;
        Ok(self.0.state().describe_source(seen))
    }

    async fn check_host(&self, address: &ServerAddress, _other_port: u16, limit: Duration) -> HostResponse {
        if self.0.state().does_host_respond(address, self.0.process_name()) {
            return HostResponse::Responded;
        }
        self.0.time.sleep(limit).await;
        HostResponse::Silent
    }
}

impl SimDatabase {
    /// Tests the replication credentials by connecting, without leaving a session behind.
    async fn log_in(&self, address: &ServerAddress) -> Result<(), DatabaseError> {
        let fault = self.0.state().match_fault(&address.site, Kind::ReplicationLogin);
        if let Some(Fault::Refuse(code)) = fault {
            return Err(refused(&address.site, Kind::ReplicationLogin, code, "injected fault"));
        }
        self.open(address).await.map(drop)
    }
}

impl WorldState {
    /// Opens a session, and returns how much longer than usual its login takes. `Err(None)` means that the server does
    /// not respond.
    fn connect(
        &mut self,
        address: &ServerAddress,
        by: &'static str,
    ) -> Result<(SiteName, u64, Duration), Option<DatabaseError>> {
        let wanted = (address.host.clone(), address.port);
        let found = self.servers.values().find(|server| server.address == wanted);
        let Some((site, link)) = found.map(|server| (server.site.clone(), server.reachability())) else {
            return Err(None);
        };
        if !self.can_reach_site(by, &site) || !self.can_receive_from_site(by, &site) {
            return Err(None);
        }
        let delay = match (self.match_fault(&site, Kind::Open), link) {
            (Some(Fault::Refuse(code)), Link::Up) => {
                return Err(Some(refused(&site, Kind::Open, code, "injected fault")));
            }
            (Some(Fault::Slow(delay)), Link::Up) => delay,
            (None, Link::Up) => Duration::ZERO,
            (Some(_), Link::Up) | (_, Link::Unresponsive) => return Err(None),
            (_, Link::Refusing) => return Err(Some(no_response_error(&site, Kind::Open, "connection refused"))),
        };
        let id = self.next_session;
        self.next_session += 1;
        if let Some(server) = self.servers.get_mut(&site) {
            if let Err(refusal) = server.mysqld.connect(id, true, LOCK_WAIT_TIMEOUT) {
                return Err(Some(refused(&site, Kind::Open, refusal.number(), &refusal.to_string())));
            }
            server.sessions.insert(id, ServerSession::default());
        }
        Ok((site, id, delay))
    }

    /// The kernel responds for a server that is frozen or has exited.
    fn does_host_respond(&self, address: &ServerAddress, by: &'static str) -> bool {
        let wanted = (address.host.clone(), address.port);
        let found = self.servers.values().find(|server| server.address == wanted);
        found.is_some_and(|server| {
            server.link != Link::Unresponsive
                && self.can_reach_site(by, &server.site)
                && self.can_receive_from_site(by, &server.site)
        })
    }

    fn match_fault(&mut self, site: &SiteName, kind: Kind) -> Option<Fault> {
        let fault = self.rules.iter_mut().find_map(|rule| rule.match_fault(site, kind))?;
        // The server was unreliable until now, so it counts as newly reachable.
        self.mark_reachable(site);
        Some(fault)
    }

    /// Sends a statement and schedules its arrival.
    fn send(&mut self, by: &'static str, site: &SiteName, session: u64, statement: Statement) -> SentStatement {
        let waits = statement.kind() == Kind::StopReplica && self.has_partial_transaction(site);
        let waits = waits.then_some(Fault::Unsettled(Applied::Later(STOP_REPLICA_DELAY)));
        let fault = self.match_fault(site, statement.kind()).or(waits);
        let latency = self.random.duration(&NETWORK_LATENCY);
        let sent = self.now;
        let mut at = sent + latency;
        let call_outcome = match &fault {
            None => CallOutcome::Answered,
            Some(Fault::Refuse(code)) => CallOutcome::Refused(*code),
            Some(Fault::Slow(extra)) => {
                at += *extra;
                CallOutcome::Answered
            }
            Some(Fault::Killed { applied: true } | Fault::Unsettled(Applied::Before)) => CallOutcome::Unanswered,
            Some(Fault::Killed { applied: false } | Fault::Unsettled(Applied::Never) | Fault::Unreachable) => {
                CallOutcome::Lost
            }
            Some(Fault::Unsettled(Applied::Later(delay))) => {
                at += STATEMENT_TIMEOUT + *delay;
                CallOutcome::Unanswered
            }
        };
        if let Some(session) = self
            .servers
            .get_mut(site)
            .and_then(|one| one.sessions.get_mut(&session))
        {
            session.pending += 1;
        }
        let ticket = self.schedule(at, |ticket| {
            Arrival::Call(Call {
                ticket,
                site: site.clone(),
                by,
                sent,
                session,
                statement,
                call_outcome,
            })
        });
        SentStatement {
            ticket,
            reply_at: at + latency,
            fault,
        }
    }

    fn orphan(&mut self, site: &SiteName, id: u64) {
        let lingering = self.lingering;
        let lingers = lingering > 0 && self.random.chance(lingering);
        let Some(server) = self.servers.get_mut(site) else {
            return;
        };
        let Some(session) = server.sessions.get_mut(&id) else {
            return;
        };
        session.orphaned = true;
        session.lingers = lingers;
        if !lingers && session.pending == 0 {
            server.kill_session(id);
        }
    }
}

impl SimSession {
    async fn call(&mut self, statement: Statement) -> Result<Response, DatabaseError> {
        let kind = statement.kind();
        if !std::mem::take(&mut self.continues_batch) {
            *self.world.state().round_trips.entry(self.site.clone()).or_default() += 1;
        }
        if self.broken {
            return Err(DatabaseError::Unreachable {
                site: self.site.clone(),
                detail: "the session has ended".to_owned(),
            });
        }
        let who = self.world.process_name();
        let fabricated = self.world.state().fabricate_response(who, &self.site, &statement);
        if let Some(answer) = fabricated {
            return Ok(answer);
        }
        let result = self.round_trip(statement).await;
        self.world.state().corrupt_response(who, &self.site, kind, result)
    }

    async fn round_trip(&mut self, statement: Statement) -> Result<Response, DatabaseError> {
        let kind = statement.kind();
        let began = self.world.time.now();
        let sent = self
            .world
            .state()
            .send(self.world.process_name(), &self.site, self.id, statement);
        let give_up = began + STATEMENT_TIMEOUT;
        self.world.time.sleep_until(sent.reply_at.min(give_up)).await;
        while self.world.time.now() < give_up && self.world.state().is_blocked(&self.site, self.id) {
            self.world.time.sleep(WAIT_POLL_INTERVAL).await;
        }
        let outcome = self.world.state().results.remove(&sent.ticket);
        match outcome {
            Some(Outcome::Call(Ok(answer))) => Ok(answer),
            Some(Outcome::Call(Err(error))) => {
                self.broken = error.is_unresponsive();
                Err(error)
            }
            Some(Outcome::NoResponse | Outcome::Request(_) | Outcome::Lease(_)) | None => {
                self.broken = true;
                Err(self.timeout_error(kind, &sent, give_up).await)
            }
        }
    }

    /// Builds the error for a timed-out statement, which depends on whether the session could be killed.
    async fn timeout_error(&self, kind: Kind, sent: &SentStatement, give_up: Duration) -> DatabaseError {
        if sent.fault != Some(Fault::Unreachable) {
            self.world.time.sleep_until(give_up).await;
        }
        let unsettled = matches!(sent.fault, Some(Fault::Unsettled(_)));
        let mut state = self.world.state();
        state.results.remove(&sent.ticket);
        let by = self.world.process_name();
        let up = state.servers.get(&self.site).map(Server::reachability) == Some(Link::Up);
        let reachable = up && state.can_reach_site(by, &self.site) && state.can_receive_from_site(by, &self.site);
        let detail = "timed out";
        if !reachable || unsettled || sent.fault == Some(Fault::Unreachable) {
            return no_response_error(&self.site, kind, detail);
        }
        if let Some(error) = state.abandonment_error(&self.site, kind) {
            state.history.reported_killed.insert(self.id);
            return error;
        }
        // The session was killed from another connection and confirmed gone, so a statement still in flight has no
        // effect.
        if let Some(server) = state.servers.get_mut(&self.site) {
            server.kill_session(self.id);
        }
        DatabaseError::Killed {
            site: self.site.clone(),
            statement: kind.text().to_owned(),
            timeout: STATEMENT_TIMEOUT,
        }
    }

    /// Counts the next statement as part of the last round trip. It still travels separately, so that a fault or a
    /// crash can come between any two statements of a batch.
    const fn in_batch(&mut self) -> &mut Self {
        self.continues_batch = true;
        self
    }

    async fn execute(&mut self, statement: Statement) -> Result<(), DatabaseError> {
        self.call(statement).await.map(drop)
    }

    fn unexpected(&self, kind: Kind) -> DatabaseError {
        DatabaseError::Malformed {
            site: self.site.clone(),
            statement: kind.text().to_owned(),
            detail: "unexpected response type".to_owned(),
        }
    }
}

impl Drop for SimSession {
    fn drop(&mut self) {
        self.world.state().orphan(&self.site, self.id);
    }
}
