//! The database port over the world's servers.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    ApplicationSession, AuthorityTaken, BlockedApplier, BlockingSession, Database, DatabaseError, DatabaseSession,
    GuardObservation, ReplicationSource, SemiSync, ServerAddress, ServerExamination, ServerObservation,
};
use bloodraven_types::inspection::{ChannelSettings, CommitActivity, ServerSettings};
use bloodraven_types::observation::ScheduledEvent;
use bloodraven_types::{ServerUuid, SiteName};

use crate::call::{Call, Fate};
use crate::held_up::LOCK_WAIT;
use crate::mutant::Mutant;
use crate::server::{Link, Server, ServerSession};
use crate::statement::{Answer, Applied, Fault, Kind, Statement, no_answer, refused};
use crate::world::{Arrival, Outcome, World, WorldState};

/// How long a connection may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a statement may take.
pub const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// One way of a message between a controller and a server.
const TRAVEL: std::ops::RangeInclusive<Duration> = Duration::from_micros(100)..=Duration::from_micros(900);
/// Between two looks of a wait inside the server.
const LOOK: Duration = Duration::from_millis(10);
/// How long `STOP REPLICA` waits for the rest of a transaction.
const WAITS_FOR_REST: Duration = Duration::from_secs(60);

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
}

/// A statement that was sent.
struct Sent {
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
        let travel = self.0.state().random.duration(&TRAVEL);
        self.0.time.sleep(travel).await;
        let unreachable = |detail: &str| DatabaseError::Unreachable {
            site: address.site.clone(),
            detail: detail.to_owned(),
        };
        let opened = {
            let mut state = self.0.state();
            state.connect(address, self.0.who())
        };
        match opened {
            Ok((site, id)) => {
                // From here on a caller that goes away leaves a session behind, as it does in the real world.
                let session = SimSession {
                    world: self.0.clone(),
                    address: address.clone(),
                    site,
                    id,
                    broken: false,
                };
                self.0.time.sleep(travel).await;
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
}

impl SimDatabase {
    /// A login goes the way of a connection, and leaves no session behind.
    async fn log_in(&self, address: &ServerAddress) -> Result<(), DatabaseError> {
        let fault = self.0.state().strike(&address.site, Kind::ReplicationLogin);
        if let Some(Fault::Refuse(code)) = fault {
            return Err(refused(
                &address.site,
                Kind::ReplicationLogin,
                code,
                "as the test wants it",
            ));
        }
        self.open(address).await.map(drop)
    }
}

impl WorldState {
    /// A new session, an error, or nothing at all.
    fn connect(&mut self, address: &ServerAddress, by: &'static str) -> Result<(SiteName, u64), Option<DatabaseError>> {
        let wanted = (address.host.clone(), address.port);
        let found = self.servers.values().find(|server| server.address == wanted);
        let Some((site, link)) = found.map(|server| (server.site.clone(), server.answers())) else {
            return Err(None);
        };
        if !self.reaches_site(by, &site) || !self.hears_site(by, &site) {
            return Err(None);
        }
        match (self.strike(&site, Kind::Open), link) {
            (Some(Fault::Refuse(code)), Link::Up) => {
                return Err(Some(refused(&site, Kind::Open, code, "as the test wants it")));
            }
            (Some(Fault::Slow(_)) | None, Link::Up) => {}
            (Some(_), Link::Up) | (_, Link::Silent) => return Err(None),
            (_, Link::Refusing) => return Err(Some(no_answer(&site, Kind::Open, "connection refused"))),
        }
        let id = self.next_session;
        self.next_session += 1;
        if let Some(server) = self.servers.get_mut(&site) {
            if let Err(refusal) = server.mysqld.connect(id, true, LOCK_WAIT) {
                return Err(Some(refused(&site, Kind::Open, refusal.number(), &refusal.to_string())));
            }
            server.sessions.insert(id, ServerSession::default());
        }
        Ok((site, id))
    }

    fn strike(&mut self, site: &SiteName, kind: Kind) -> Option<Fault> {
        let fault = self.rules.iter_mut().find_map(|rule| rule.strike(site, kind))?;
        // Until now it could not be relied on for an answer.
        self.came_back(site);
        Some(fault)
    }

    /// Puts a statement on its way.
    fn send(&mut self, by: &'static str, site: &SiteName, session: u64, statement: Statement) -> Sent {
        let waits = statement.kind() == Kind::StopReplica && self.waits_for_rest(site);
        let waits = waits.then_some(Fault::Unsettled(Applied::Later(WAITS_FOR_REST)));
        let fault = self.strike(site, statement.kind()).or(waits);
        let travel = self.random.duration(&TRAVEL);
        let sent = self.now;
        let mut at = sent + travel;
        let fate = match &fault {
            None => Fate::Answered,
            Some(Fault::Refuse(code)) => Fate::Refused(*code),
            Some(Fault::Slow(extra)) => {
                at += *extra;
                Fate::Answered
            }
            Some(Fault::Killed { applied: true } | Fault::Unsettled(Applied::Before)) => Fate::Unanswered,
            Some(Fault::Killed { applied: false } | Fault::Unsettled(Applied::Never) | Fault::Unreachable) => {
                Fate::Lost
            }
            Some(Fault::Unsettled(Applied::Later(delay))) => {
                at += STATEMENT_TIMEOUT + *delay;
                Fate::Unanswered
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
                fate,
            })
        });
        Sent {
            ticket,
            reply_at: at + travel,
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
            server.end_session(id);
        }
    }
}

impl SimSession {
    async fn call(&mut self, statement: Statement) -> Result<Answer, DatabaseError> {
        let kind = statement.kind();
        if self.broken {
            return Err(DatabaseError::Unreachable {
                site: self.site.clone(),
                detail: "the session has ended".to_owned(),
            });
        }
        let who = self.world.who();
        let pretended = self.world.state().pretended(who, &statement);
        if let Some(answer) = pretended {
            return Ok(answer);
        }
        let result = self.ask(statement).await;
        self.world.state().misread(who, &self.site, kind, result)
    }

    async fn ask(&mut self, statement: Statement) -> Result<Answer, DatabaseError> {
        let kind = statement.kind();
        let began = self.world.time.now();
        let sent = self
            .world
            .state()
            .send(self.world.who(), &self.site, self.id, statement);
        let give_up = began + STATEMENT_TIMEOUT;
        self.world.time.sleep_until(sent.reply_at.min(give_up)).await;
        while self.world.time.now() < give_up && self.world.state().is_held_up(&self.site, self.id) {
            self.world.time.sleep(LOOK).await;
        }
        let outcome = self.world.state().results.remove(&sent.ticket);
        match outcome {
            Some(Outcome::Call(Ok(answer))) => Ok(answer),
            Some(Outcome::Call(Err(error))) => {
                self.broken = error.is_no_answer();
                Err(error)
            }
            Some(Outcome::Silence | Outcome::Request(_) | Outcome::Lease(_)) | None => {
                self.broken = true;
                Err(self.timed_out(kind, &sent, give_up).await)
            }
        }
    }

    /// No answer came in time: what is known then depends on whether the session could be killed.
    async fn timed_out(&self, kind: Kind, sent: &Sent, give_up: Duration) -> DatabaseError {
        if sent.fault != Some(Fault::Unreachable) {
            self.world.time.sleep_until(give_up).await;
        }
        let unsettled = matches!(sent.fault, Some(Fault::Unsettled(_)));
        let mut state = self.world.state();
        state.results.remove(&sent.ticket);
        let by = self.world.who();
        let up = state.servers.get(&self.site).map(Server::answers) == Some(Link::Up);
        let reachable = up && state.reaches_site(by, &self.site) && state.hears_site(by, &self.site);
        let detail = "no answer in time";
        if !reachable || unsettled || sent.fault == Some(Fault::Unreachable) {
            return no_answer(&self.site, kind, detail);
        }
        if let Some(error) = state.abandoned(&self.site, kind) {
            state.witness.told_dead.insert(self.id);
            return error;
        }
        // Killed by its id from another connection and seen gone: whatever is still on its way has no session any more.
        if let Some(server) = state.servers.get_mut(&self.site) {
            server.end_session(self.id);
        }
        DatabaseError::Killed {
            site: self.site.clone(),
            statement: kind.text().to_owned(),
            timeout: STATEMENT_TIMEOUT,
        }
    }

    async fn done(&mut self, statement: Statement) -> Result<(), DatabaseError> {
        self.call(statement).await.map(drop)
    }

    fn unexpected(&self, kind: Kind) -> DatabaseError {
        DatabaseError::Malformed {
            site: self.site.clone(),
            statement: kind.text().to_owned(),
            detail: "an answer of another form".to_owned(),
        }
    }
}

impl Drop for SimSession {
    fn drop(&mut self) {
        self.world.state().orphan(&self.site, self.id);
    }
}

impl SimSession {
    /// One round trip that works on the server's model directly.
    async fn inspect<T>(&mut self, read: impl FnOnce(&mut Server, Duration) -> T) -> Result<T, DatabaseError> {
        self.executed().await?;
        let mut state = self.world.state();
        let now = state.now();
        let answer = state.servers.get_mut(&self.site).map(|server| read(server, now));
        answer.ok_or_else(|| self.unexpected(Kind::Executed))
    }

    fn unsupported(&self, feature: &str) -> DatabaseError {
        DatabaseError::Unsupported {
            site: self.site.clone(),
            detail: format!("the simulated server has no {feature}"),
        }
    }
}

impl DatabaseSession for SimSession {
    fn address(&self) -> &ServerAddress {
        &self.address
    }

    async fn observe(&mut self) -> Result<ServerObservation, DatabaseError> {
        let answer = self.call(Statement::Observe).await?;
        let Answer::Observation(observation) = answer else {
            return Err(self.unexpected(Kind::Observe));
        };
        Ok(*observation)
    }

    async fn executed(&mut self) -> Result<(ServerUuid, String), DatabaseError> {
        let answer = self.call(Statement::Executed).await?;
        let Answer::Executed(uuid, set) = answer else {
            return Err(self.unexpected(Kind::Executed));
        };
        Ok((uuid, set))
    }

    async fn purged(&mut self) -> Result<String, DatabaseError> {
        self.examine().await.map(|examined| examined.gtid_purged)
    }

    async fn has_tables(&mut self) -> Result<bool, DatabaseError> {
        self.executed().await?;
        let state = self.world.state();
        Ok(state.servers.get(&self.site).is_some_and(|server| server.has_tables))
    }

    /// The guard's event is on every server of a world. It runs for as long as the scheduler does; a read-only server need not run it yet.
    async fn guard(&mut self) -> Result<GuardObservation, DatabaseError> {
        self.executed().await?;
        let state = self.world.state();
        let server = state.servers.get(&self.site);
        let runs = server.is_some_and(|server| server.event_scheduler) && !state.errs(Mutant::GuardMissing);
        Ok(GuardObservation {
            event_enabled: true,
            scheduler_on: server.is_some_and(|server| server.event_scheduler),
            lock_held: server.is_some_and(|server| server.guarded_until > state.now()),
            watches: runs || server.is_some_and(|server| server.read_only),
        })
    }

    async fn take_authority(&mut self) -> Result<AuthorityTaken, DatabaseError> {
        let answer = self.call(Statement::TakeAuthority).await?;
        let Answer::Taken(taken) = answer else {
            return Err(self.unexpected(Kind::TakeAuthority));
        };
        Ok(taken)
    }

    async fn release_authority(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::ReleaseAuthority).await
    }

    async fn set_super_read_only(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::SetSuperReadOnly).await
    }

    async fn open_for_writes(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::OpenForWrites).await
    }

    async fn application_sessions(&mut self) -> Result<Vec<ApplicationSession>, DatabaseError> {
        let answer = self.call(Statement::ApplicationSessions).await?;
        let Answer::Applications(sessions) = answer else {
            return Err(self.unexpected(Kind::ApplicationSessions));
        };
        Ok(sessions)
    }

    async fn kill(&mut self, session: u64) -> Result<(), DatabaseError> {
        self.done(Statement::Kill(session)).await
    }

    async fn kill_all(&mut self, sessions: &[ApplicationSession]) -> Result<Vec<u64>, DatabaseError> {
        let mut denied = Vec::new();
        for session in sessions {
            match self.kill(session.id).await {
                Err(error) if error.is_denied_kill() => denied.push(session.id),
                killed => killed?,
            }
        }
        Ok(denied)
    }

    async fn settings(&mut self) -> Result<ServerSettings, DatabaseError> {
        self.inspect(|server, _| server.reported_settings()).await
    }

    async fn channel_settings(&mut self) -> Result<Vec<ChannelSettings>, DatabaseError> {
        self.inspect(|server, _| server.settings.channels.clone()).await
    }

    async fn commit_activity(&mut self) -> Result<CommitActivity, DatabaseError> {
        let mut activity = CommitActivity::default();
        activity.semi_sync = self.semi_sync().await?.source;
        (activity.waiting, activity.gtid_executed) = self
            .inspect(|server, now| (server.waiting_commit(now), server.set_as_told()))
            .await?;
        Ok(activity)
    }

    /// A simulated applier is slow or stopped, but never waits for a lock.
    async fn blocked_applier(&mut self) -> Result<Option<BlockedApplier>, DatabaseError> {
        self.inspect(|_, _| None).await
    }

    /// Every simulated transaction writes a row.
    async fn changes_no_data(&mut self, transactions: &GtidSet) -> Result<bool, DatabaseError> {
        self.inspect(|_, _| transactions.is_empty()).await
    }

    async fn commit_empty(&mut self, _transactions: &GtidSet) -> Result<(), DatabaseError> {
        Err(self.unsupported("empty transactions"))
    }

    async fn start_event_scheduler(&mut self) -> Result<(), DatabaseError> {
        self.inspect(|server, _| server.event_scheduler = true).await
    }

    async fn set_source_delay(&mut self, _seconds: u64) -> Result<(), DatabaseError> {
        Err(self.unsupported("SOURCE_DELAY"))
    }

    async fn fence_blockers(&mut self, longer_than: Duration) -> Result<Vec<BlockingSession>, DatabaseError> {
        let answer = self.call(Statement::FenceBlockers(longer_than)).await?;
        let Answer::Blockers(blockers) = answer else {
            return Err(self.unexpected(Kind::FenceBlockers));
        };
        Ok(blockers)
    }

    async fn examine(&mut self) -> Result<ServerExamination, DatabaseError> {
        let answer = self.call(Statement::Examine).await?;
        let Answer::Examination(examination) = answer else {
            return Err(self.unexpected(Kind::Examine));
        };
        Ok(*examination)
    }

    async fn semi_sync(&mut self) -> Result<SemiSync, DatabaseError> {
        let answer = self.call(Statement::SemiSync).await?;
        let Answer::SemiSync(semi_sync) = answer else {
            return Err(self.unexpected(Kind::SemiSync));
        };
        Ok(semi_sync)
    }

    async fn protect_commits(&mut self, wait_count: u32) -> Result<(), DatabaseError> {
        self.done(Statement::ProtectCommits(wait_count)).await
    }

    async fn set_semi_sync_source(&mut self, enabled: bool) -> Result<(), DatabaseError> {
        self.done(Statement::SetSemiSyncSource(enabled)).await
    }

    async fn set_semi_sync_replica(&mut self, enabled: bool) -> Result<(), DatabaseError> {
        self.done(Statement::SetSemiSyncReplica(enabled)).await
    }

    async fn fence_unacknowledged(&mut self) -> Result<(), DatabaseError> {
        let outcome = self.done(Statement::FenceUnacknowledged).await;
        if matches!(outcome, Err(DatabaseError::Refused { .. })) {
            self.set_semi_sync_source(true).await?;
            self.let_in().await?;
        }
        outcome
    }

    async fn wait_for_executed(&mut self, gtid_set: &str, timeout: Duration) -> Result<bool, DatabaseError> {
        let Ok(wanted) = gtid_set.parse::<GtidSet>() else {
            return Err(refused(&self.site, Kind::WaitForExecuted, 1772, "malformed GTID set"));
        };
        let end = self.world.time.now() + timeout;
        self.done(Statement::WaitForExecuted).await?;
        loop {
            let (gone, applied) = {
                let state = self.world.state();
                let server = state.servers.get(&self.site);
                let cut = !state.reaches_site(self.world.who(), &self.site);
                let gone =
                    cut || server.is_none_or(|one| one.answers() != Link::Up || !one.sessions.contains_key(&self.id));
                let applied = server.is_some_and(|one| one.executed().contains(&wanted));
                (gone, applied || state.believes_caught_up())
            };
            if gone {
                self.broken = true;
                return Err(no_answer(&self.site, Kind::WaitForExecuted, "the connection is broken"));
            }
            let now = self.world.time.now();
            if applied || now >= end {
                return Ok(applied);
            }
            self.world.time.sleep(LOOK.min(end.saturating_sub(now))).await;
        }
    }

    async fn stop_replica(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::StopReplica).await
    }

    async fn waits_for_rest(&mut self) -> Result<bool, DatabaseError> {
        let answer = self.call(Statement::WaitsForRest).await?;
        let Answer::Waits(waits) = answer else {
            return Err(self.unexpected(Kind::WaitsForRest));
        };
        Ok(waits)
    }

    async fn end_waiting_appliers(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::EndWaitingAppliers).await
    }

    async fn receive_from(&mut self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        self.done(Statement::ReceiveFrom(source.clone())).await
    }

    async fn reset_replica_all(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::ResetReplicaAll).await
    }

    async fn change_source(&mut self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        self.done(Statement::ChangeSource(source.clone())).await
    }

    async fn apply_relay_log(&mut self, drop_delay: bool) -> Result<(), DatabaseError> {
        self.done(Statement::ApplyRelayLog { drop_delay }).await
    }

    async fn stop_receiver(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::StopReceiver).await
    }

    async fn start_receiver(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::StartReceiver).await
    }

    async fn start_replica(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::StartReplica).await
    }

    async fn scheduled_events(&mut self) -> Result<Vec<ScheduledEvent>, DatabaseError> {
        let answer = self.call(Statement::ScheduledEvents).await?;
        let Answer::Events(events) = answer else {
            return Err(self.unexpected(Kind::ScheduledEvents));
        };
        Ok(events)
    }

    async fn enable_event(&mut self, event: &ScheduledEvent) -> Result<(), DatabaseError> {
        self.done(Statement::EnableEvent(event.clone())).await
    }

    async fn shut_for_clone(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::ShutForClone).await
    }

    async fn clone_from(&mut self, donor: &ReplicationSource) -> Result<(), DatabaseError> {
        self.done(Statement::CloneFrom(donor.clone())).await
    }

    async fn let_in(&mut self) -> Result<(), DatabaseError> {
        self.done(Statement::LetIn).await
    }
}
