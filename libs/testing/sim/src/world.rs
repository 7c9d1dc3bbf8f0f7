//! The simulated world: all servers, the API server, the bus, labels and DNS, advanced together in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_lease::sidecar::PersistedState;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::{Group, GroupKey, Phase, SiteName, Timestamp, WriteLease};

use crate::api::{ApiServer, LeaseWrite, Request};
use crate::bus_state::BusState;
use crate::cache_servers::Caches;
use crate::call::Call;
use crate::contents::Contents;
use crate::disturbance::{DisturbanceKind, StartTime};
use crate::fault_point::FaultPoint;
use crate::history::History;
use crate::journal::{Event, Journal};
use crate::mutant::Mutant;
use crate::mysqld;
use crate::network::{Network, Node};
use crate::process_control::Control;
use crate::published::PublishedState;
use crate::random::Random;
use crate::restore_state::RestoreState;
use crate::server::{Server, Transaction};
use crate::sidecar_queue::SidecarQueue;
use crate::statement::{Fault, Kind, Response, Rule};
use crate::time::{Stalled, VirtualTime};
use crate::transaction::PendingCommit;
use crate::violation::{Invariant, Violation};

/// The maximum virtual duration of a simulation.
const SIMULATION_TIME_LIMIT: Duration = Duration::from_secs(4 * 3600);

/// A handle on a world. Clones share it.
#[derive(Clone)]
pub struct World {
    /// The virtual clock.
    pub time: VirtualTime,
    state: Arc<Mutex<WorldState>>,
    /// The process that acts through this handle.
    who: &'static str,
}

/// The complete state of a world.
pub struct WorldState {
    /// The event log.
    pub journal: Journal,
    /// The servers by site.
    pub servers: BTreeMap<SiteName, Server>,
    /// The API server.
    pub api: ApiServer,
    /// The bus.
    pub bus: BusState,
    /// Labels and DNS.
    pub published: PublishedState,
    /// The caches, if the group has any. Code that holds this lock must not access the rest of the world.
    pub(crate) caches: Arc<Mutex<Caches>>,
    /// The number of sites that may accept writes at once without a violation. A test that sets up more raises it.
    pub expected_writers: usize,
    /// Probability, per mille, that a server does not notice a client disconnect.
    pub lingering: u64,
    /// Whether a primary that is lost was in the middle of sending a transaction.
    pub partial_transfers: bool,
    /// Whether the topology manager may watch the write lease. The RBAC rules of older releases do not allow it.
    pub allows_lease_watch: bool,
    /// Whether former leaders of the topology manager still change the sites.
    pub(crate) has_stale_planners: bool,
    /// The watch of the running topology manager.
    pub(crate) lease_watch: Option<futures::channel::mpsc::UnboundedSender<bloodraven_ports::LeaseChange>>,
    /// The partitions between processes, servers, the API server and the bus.
    pub network: Network,
    /// The round trips that controllers have made on open sessions, by site.
    pub round_trips: BTreeMap<SiteName, u32>,
    /// The active mutant, if any.
    pub mutant: Option<Mutant>,
    /// The processes of the deployment.
    pub(crate) processes: BTreeMap<&'static str, Control>,
    /// By how much a process's wall clock is ahead or behind, in milliseconds.
    pub(crate) skews: BTreeMap<&'static str, i64>,
    pub(crate) history: History,
    pub(crate) restore: RestoreState,
    /// The wall clock at the beginning.
    pub(crate) began: Timestamp,
    pub(crate) random: Random,
    pub(crate) now: Duration,
    pub(crate) results: BTreeMap<u64, Outcome>,
    pub(crate) rules: Vec<Rule>,
    pub(crate) next_session: u64,
    /// Controller statements that are blocked on locks, by site and session.
    pub(crate) blocked_statements: BTreeMap<(SiteName, u64), Call>,
    /// The results of sidecar and guard statements.
    pub(crate) local_results: BTreeMap<(SiteName, u64), mysqld::Outcome>,
    /// Until when each process's certificate is rejected.
    pub(crate) certificate_rejected_until: BTreeMap<&'static str, Duration>,
    /// Whether a statement may be running or blocked inside a server.
    pub(crate) has_running_statements: bool,
    /// The pending sidecar requests, by site.
    pub(crate) sidecar_queues: BTreeMap<SiteName, SidecarQueue>,
    /// The sidecars' persisted state, by site.
    pub(crate) disks: BTreeMap<SiteName, PersistedState>,
    /// Sites whose sidecars have recorded on disk that semi-sync must be re-enabled.
    pub(crate) semi_sync_left: BTreeSet<SiteName>,
    /// Disturbances that are scheduled relative to the start of a phase.
    pub(crate) triggers: Vec<(Trigger, Duration, DisturbanceKind)>,
    pending: BTreeMap<(Duration, u64), Arrival>,
    sequence: u64,
    /// When the next transaction arrives at any site; zero if this must be recomputed.
    pub(crate) next_arrival: Duration,
    /// Actions that tests have registered at fault points.
    pub(crate) hooks: Vec<Hook>,
    violations: Vec<Violation>,
}

/// An action that a test has registered at a fault point.
pub(crate) struct Hook {
    pub(crate) moment: FaultPoint,
    pub(crate) skip: u32,
    pub(crate) action: Option<Action>,
}

type Action = Box<dyn FnOnce(&mut WorldState) + Send>;

/// The phase that triggers a disturbance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Planned(Phase),
    Emergency(EmergencyPhase),
    Restore(&'static str),
    CountRaised,
}

/// A scheduled event.
pub(crate) enum Arrival {
    Call(Call),
    Request(Request),
    /// A write of the lease.
    Lease(LeaseWrite),
    /// The guard inside a server checks whether a sidecar holds the guard lock.
    Guard(SiteName),
    /// A disturbance starts.
    Disturbance(DisturbanceKind),
    /// A disturbance ends.
    DisturbanceEnd(DisturbanceKind),
}

/// The result of a statement or request.
pub(crate) enum Outcome {
    Call(Result<Response, bloodraven_ports::DatabaseError>),
    /// The server did not respond.
    NoResponse,
    Request(Result<Box<Group>, bloodraven_ports::StoreError>),
    Lease(Result<Box<WriteLease>, bloodraven_ports::LeaseError>),
}

impl World {
    /// A world with a group and its servers.
    pub fn new(seed: u64, group: Group, servers: Vec<Server>) -> Self {
        let mut random = Random::new(seed);
        let bus = BusState::new(random.fork());
        let state = WorldState {
            journal: Journal::default(),
            servers: servers
                .into_iter()
                .map(|server| (server.site.clone(), server))
                .collect(),
            api: ApiServer::new(group),
            bus,
            published: PublishedState::default(),
            caches: Arc::default(),
            expected_writers: 1,
            lingering: 0,
            partial_transfers: false,
            allows_lease_watch: true,
            has_stale_planners: false,
            lease_watch: None,
            round_trips: BTreeMap::new(),
            network: Network::default(),
            mutant: None,
            processes: BTreeMap::new(),
            skews: BTreeMap::new(),
            history: History::default(),
            restore: RestoreState::default(),
            began: Timestamp::from_unix_seconds(1_776_000_000),
            random,
            now: Duration::ZERO,
            results: BTreeMap::new(),
            rules: Vec::new(),
            next_session: 1,
            blocked_statements: BTreeMap::new(),
            local_results: BTreeMap::new(),
            certificate_rejected_until: BTreeMap::new(),
            has_running_statements: false,
            sidecar_queues: BTreeMap::new(),
            disks: BTreeMap::new(),
            semi_sync_left: BTreeSet::new(),
            triggers: Vec::new(),
            pending: BTreeMap::new(),
            sequence: 0,
            next_arrival: Duration::ZERO,
            hooks: Vec::new(),
            violations: Vec::new(),
        };
        Self {
            time: VirtualTime::default(),
            state: Arc::new(Mutex::new(state)),
            who: "",
        }
    }

    /// Returns a handle through which `process` acts on the same world.
    #[must_use]
    pub fn for_process(&self, process: &'static str) -> Self {
        Self {
            who: process,
            ..self.clone()
        }
    }

    /// The process that acts through this handle; empty outside any process.
    pub const fn process_name(&self) -> &'static str {
        self.who
    }

    /// Runs the future to completion in virtual time.
    ///
    /// # Errors
    /// If the future deadlocks or runs for hours of virtual time.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> Result<T, Stalled> {
        self.time.run(SIMULATION_TIME_LIMIT, future)
    }

    /// Advances the world to the current time and locks its state.
    pub fn state(&self) -> MutexGuard<'_, WorldState> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.advance(self.time.now());
        state
    }

    /// The group's key.
    pub fn key(&self) -> GroupKey {
        self.state().api.key().clone()
    }

    /// The object as the API server has it.
    pub fn group(&self) -> Group {
        self.state().api.group().clone()
    }

    /// A copy of the journal so far.
    pub fn journal(&self) -> Journal {
        self.state().journal.clone()
    }

    /// Injects a fault into the next statement of this kind on the site.
    pub fn inject_fault(&self, site: &str, kind: Kind, fault: Fault) {
        self.inject_faults(site, Some(kind), 0, 1, fault);
    }

    /// Injects a fault into `times` statements on the site, after skipping `skip`. A `kind` of `None` matches any
    /// statement.
    pub fn inject_faults(&self, site: &str, kind: Option<Kind>, skip: u32, times: u32, fault: Fault) {
        self.state().rules.push(Rule {
            site: SiteName::new(site),
            kind,
            skip,
            times,
            fault,
        });
    }

    /// Removes all statement faults from the site.
    pub fn clear_faults(&self, site: &str) {
        self.state().rules.retain(|rule| rule.site.as_str() != site);
    }

    /// The invariant violations so far, each with its time.
    pub fn violations(&self) -> Vec<String> {
        let state = self.state();
        state.violations.iter().map(ToString::to_string).collect()
    }
}

impl WorldState {
    /// The server of a site.
    pub fn server(&mut self, site: &str) -> Option<&mut Server> {
        self.next_arrival = Duration::ZERO;
        self.has_running_statements = true;
        self.servers.get_mut(&SiteName::new(site))
    }

    /// Changes the server of a site.
    pub fn change(&mut self, site: &str, change: impl FnOnce(&mut Server)) {
        if let Some(server) = self.server(site) {
            change(server);
        }
    }

    /// Commits a transaction on a site regardless of its read-only flags, as an administrator or outside replication
    /// would.
    pub fn commit(&mut self, site: &str) -> Option<Transaction> {
        let now = self.now;
        self.server(site).map(|server| server.commit(now))
    }

    /// Writes as a client. Returns the transaction if it is acknowledged immediately, or `None` if it is refused or
    /// waits for semi-sync.
    pub fn client_write(&mut self, site: &SiteName) -> Option<Transaction> {
        let server = self.servers.get(site).filter(|server| server.accepts_writes())?;
        // A write that would block on a lock is not counted; the client retries later.
        if !server.mysqld.accepts_writes() {
            return None;
        }
        // A site that an administrator made writable may still replicate, and Bloodraven is not to blame for that merge.
        self.commit_and_acknowledge(site, !self.history.made_writable_manually.contains_key(site))
    }

    /// Commits a long write or an XA transaction. These only insert, because a lock on the list would have blocked all other writes.
    pub(crate) fn commit_for_client(&mut self, site: &SiteName) -> Option<Transaction> {
        self.commit_and_acknowledge(site, false)
    }

    /// Commits a client's write and acknowledges it, unless it must wait for semi-sync.
    fn commit_and_acknowledge(&mut self, site: &SiteName, appends: bool) -> Option<Transaction> {
        self.next_arrival = Duration::ZERO;
        let server = self.servers.get_mut(site)?;
        let at = self.now + server.flush_time;
        let transaction = if appends {
            server.commit_change(at, Contents::append)
        } else {
            server.commit(at)
        };
        let commit = PendingCommit {
            transaction,
            at,
            position: server.commits.len(),
        };
        if server.required_acknowledgements().is_some() {
            server.waiting.push(commit);
            server.hold_commits();
            return None;
        }
        if at > self.now {
            server.flushing.push(commit);
            return None;
        }
        self.acknowledge_to_client(site, transaction);
        Some(transaction)
    }

    /// The current virtual time.
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// The world's random generator.
    pub const fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    /// Records an invariant violation.
    pub(crate) fn record_violation(&mut self, invariant: Invariant, detail: impl fmt::Display) {
        let violation = Violation {
            at: self.now,
            invariant,
            detail: detail.to_string(),
        };
        self.record_event(|| Event::Violated(violation.clone()));
        self.violations.push(violation);
    }

    /// Records an event if the journal is enabled.
    pub(crate) fn record_event(&mut self, event: impl FnOnce() -> Event) {
        if self.journal.is_kept() {
            self.journal.push(self.now, event());
        }
    }

    /// Whether this mutant is active.
    pub(crate) fn has_mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Schedules an event and returns the ticket under which its outcome is stored.
    pub(crate) fn schedule(&mut self, at: Duration, arrival: impl FnOnce(u64) -> Arrival) -> u64 {
        self.sequence += 1;
        let ticket = self.sequence;
        self.pending.insert((at, ticket), arrival(ticket));
        ticket
    }

    /// Schedules a disturbance at `at`.
    pub(crate) fn schedule_disturbance(&mut self, at: Duration, what: DisturbanceKind) {
        self.schedule(at, |_| Arrival::Disturbance(what));
    }

    /// Schedules a disturbance relative to the current time, or to its trigger.
    pub(crate) fn arm(&mut self, when: StartTime, what: DisturbanceKind) {
        let (trigger, after) = match when {
            StartTime::At(after) => return self.schedule_disturbance(self.now + after, what),
            StartTime::In(phase, after) => (Trigger::Planned(phase), after),
            StartTime::During(phase, after) => (Trigger::Emergency(phase), after),
            StartTime::Restoring(step, after) => (Trigger::Restore(step), after),
            StartTime::CountRaised(after) => (Trigger::CountRaised, after),
        };
        self.triggers.push((trigger, after, what));
    }

    /// Schedules the disturbances that this phase triggers, when its first record is committed.
    pub(crate) fn on_phase_entered(&mut self, phase: Trigger) {
        if self.triggers.is_empty() {
            return;
        }
        let (due, later): (Vec<_>, Vec<_>) = self.triggers.drain(..).partition(|(waited, ..)| *waited == phase);
        self.triggers = later;
        for (_, after, what) in due {
            self.schedule_disturbance(self.now + after, what);
        }
    }

    /// Ends the active disturbances and cancels the scheduled ones.
    pub(crate) fn cancel_disturbances(&mut self) {
        self.triggers.clear();
        let planned = |arrival: &Arrival| matches!(arrival, Arrival::Disturbance(_) | Arrival::DisturbanceEnd(_));
        let keys: Vec<_> = self
            .pending
            .iter()
            .filter(|(_, one)| planned(one))
            .map(|(key, _)| *key)
            .collect();
        for key in keys {
            if let Some(Arrival::DisturbanceEnd(what)) = self.pending.remove(&key) {
                self.revert_disturbance(&what);
            }
        }
    }

    /// Whether no request or disturbance is pending and no process is frozen or down.
    pub(crate) fn is_settled(&self) -> bool {
        let under_way = |arrival: &Arrival| !matches!(arrival, Arrival::Guard(_));
        !self.pending.values().any(under_way) && self.are_all_processes_running()
    }

    pub(crate) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Processes all events that are due by `now`, in order.
    pub(crate) fn advance(&mut self, now: Duration) {
        loop {
            let due = self
                .pending
                .first_key_value()
                .map(|(key, _)| *key)
                .filter(|(at, _)| *at <= now);
            let Some((key, arrival)) = due.and_then(|key| self.pending.remove(&key).map(|arrival| (key, arrival)))
            else {
                break;
            };
            self.advance_to(key.0);
            match arrival {
                Arrival::Call(call) => self.receive_call(call),
                Arrival::Request(request) => self.receive(request),
                Arrival::Lease(write) => self.receive_lease(write),
                Arrival::Guard(site) => self.run_guard(site),
                Arrival::Disturbance(what) => {
                    self.disturb(&what);
                    if let Some(length) = what.duration() {
                        self.schedule(self.now + length, |_| Arrival::DisturbanceEnd(what));
                    }
                }
                Arrival::DisturbanceEnd(what) => self.revert_disturbance(&what),
            }
        }
        self.advance_to(now);
    }

    /// Advances to `moment`, including the replication that happens until then.
    fn advance_to(&mut self, moment: Duration) {
        self.now = self.now.max(moment);
        if self.has_running_statements {
            self.advance_servers();
        }
        if self.next_arrival <= self.now {
            self.replicate();
            self.check_contents();
            self.acknowledge_waiting();
        }
    }
}

impl WorldState {
    pub(crate) fn can_reach_site(&self, process: &'static str, site: &SiteName) -> bool {
        let is_routed = self.network.has_no_cuts()
            || self
                .network
                .can_reach(&Node::Process(process), &Node::Site(site.clone()));
        is_routed && self.servers.get(site).is_none_or(|server| !server.is_node_lost)
    }

    pub(crate) fn can_receive_from_site(&self, process: &'static str, site: &SiteName) -> bool {
        self.network.has_no_cuts()
            || self
                .network
                .can_reach(&Node::Site(site.clone()), &Node::Process(process))
    }

    pub(crate) fn are_sites_connected(&self, from: &SiteName, to: &SiteName) -> bool {
        self.network.has_no_cuts()
            || (self
                .network
                .can_reach(&Node::Site(from.clone()), &Node::Site(to.clone()))
                && self
                    .network
                    .can_reach(&Node::Site(to.clone()), &Node::Site(from.clone())))
    }
}
