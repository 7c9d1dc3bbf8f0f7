//! The world: every server, the API server, the bus and publication in one place, moved on together in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_failover::lease::sidecar::PersistedState;
use bloodraven_types::words::EmergencyPhase;
use bloodraven_types::{Group, GroupKey, Phase, SiteName, Timestamp, WriteLease};

use crate::api::{ApiServer, LeaseWrite, Request};
use crate::bus_state::BusState;
use crate::cache_servers::Caches;
use crate::call::Call;
use crate::fault_point::Hook;
use crate::invariant::{Invariant, Violation, Witness};
use crate::journal::{Event, Journal};
use crate::mutant::Mutant;
use crate::mysqld;
use crate::network::{Network, Node};
use crate::processes::control::Control;
use crate::published::Published;
use crate::random::Random;
use crate::server::{Server, Transaction};
use crate::sidecar_queue::SidecarQueue;
use crate::statement::{Answer, Fault, Kind, Rule};
use crate::story::What;
use crate::time::{Stalled, VirtualTime};
use crate::transaction::Committed;

/// The longest story that a test tells, in virtual time.
const LIMIT: Duration = Duration::from_secs(4 * 3600);

/// A handle on a world. Clones share it.
#[derive(Clone)]
pub struct World {
    /// Its time.
    pub time: VirtualTime,
    state: Arc<Mutex<WorldState>>,
    /// Which process looks at the world through this handle.
    who: &'static str,
}

/// Everything there is.
pub struct WorldState {
    /// What happened.
    pub journal: Journal,
    /// The servers by site.
    pub servers: BTreeMap<SiteName, Server>,
    /// The API server.
    pub api: ApiServer,
    /// The bus.
    pub post: BusState,
    /// Labels and DNS.
    pub published: Published,
    /// The caches, where the group has any. Code that holds these looks at nothing else of the world.
    pub(crate) caches: Arc<Mutex<Caches>>,
    /// How many sites may take writes at a time; more are a violation. A test that sets up more raises it.
    pub expected_writers: usize,
    /// In thousandths: how often a server does not notice that a client is gone.
    pub lingering: u64,
    /// Whether a source that is lost while it takes writes was in the middle of sending a transaction.
    pub half_sent: bool,
    /// Which ways between processes, servers, the API server and the bus are cut.
    pub network: Network,
    /// The deliberate mistake of this world, when it has one.
    pub mutant: Option<Mutant>,
    /// The processes of the deployment.
    pub(crate) processes: BTreeMap<&'static str, Control>,
    /// By how much a process's wall clock is ahead or behind, in milliseconds.
    pub(crate) skews: BTreeMap<&'static str, i64>,
    pub(crate) witness: Witness,
    /// The wall clock at the beginning.
    pub(crate) began: Timestamp,
    pub(crate) random: Random,
    pub(crate) now: Duration,
    pub(crate) results: BTreeMap<u64, Outcome>,
    pub(crate) rules: Vec<Rule>,
    pub(crate) next_session: u64,
    /// Statements of controllers that wait behind locks, by site and session.
    pub(crate) held_up: BTreeMap<(SiteName, u64), Call>,
    /// What statements of sidecars and guards came to.
    pub(crate) local_answers: BTreeMap<(SiteName, u64), mysqld::Outcome>,
    /// Until when no program accepts the certificate of a process.
    pub(crate) uncertified: BTreeMap<&'static str, Duration>,
    /// Whether anything may wait inside a server.
    pub(crate) stirring: bool,
    /// The questions that wait for the sidecars, by site.
    pub(crate) sidecar_queues: BTreeMap<SiteName, SidecarQueue>,
    /// What the sidecars have on disk, by site.
    pub(crate) disks: BTreeMap<SiteName, PersistedState>,
    /// Sites whose commits are to wait for acknowledgements again, as their sidecars have noted on disk.
    pub(crate) semi_sync_left: BTreeSet<SiteName>,
    /// What goes wrong once a phase begins.
    pub(crate) triggers: Vec<(Trigger, Duration, What)>,
    pending: BTreeMap<(Duration, u64), Arrival>,
    sequence: u64,
    /// When the next transaction arrives somewhere; zero when that is to be found out anew.
    pub(crate) next_arrival: Duration,
    /// What a test lets happen at such a moment.
    pub(crate) hooks: Vec<Hook>,
    violations: Vec<Violation>,
}

/// What a disturbance waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Planned(Phase),
    Emergency(EmergencyPhase),
}

/// Something under way.
pub(crate) enum Arrival {
    Call(Call),
    Request(Request),
    /// A write of the lease.
    Lease(LeaseWrite),
    /// The guard inside a server looks whether a sidecar holds its lock.
    Guard(SiteName),
    /// Something goes wrong.
    Disturbance(What),
    /// It is over.
    Relief(What),
}

/// What came of it.
pub(crate) enum Outcome {
    Call(Result<Answer, bloodraven_ports::DatabaseError>),
    /// It met a server that does not answer.
    Silence,
    Request(Result<Box<Group>, bloodraven_ports::StoreError>),
    Lease(Result<Box<WriteLease>, bloodraven_ports::LeaseError>),
}

impl World {
    /// A world with a group and its servers.
    pub fn new(seed: u64, group: Group, servers: Vec<Server>) -> Self {
        let mut random = Random::new(seed);
        let post = BusState::new(random.fork());
        let state = WorldState {
            journal: Journal::default(),
            servers: servers
                .into_iter()
                .map(|server| (server.site.clone(), server))
                .collect(),
            api: ApiServer::new(group),
            post,
            published: Published::default(),
            caches: Arc::default(),
            expected_writers: 1,
            lingering: 0,
            half_sent: false,
            network: Network::default(),
            mutant: None,
            processes: BTreeMap::new(),
            skews: BTreeMap::new(),
            witness: Witness::default(),
            began: Timestamp::from_unix_seconds(1_776_000_000),
            random,
            now: Duration::ZERO,
            results: BTreeMap::new(),
            rules: Vec::new(),
            next_session: 1,
            held_up: BTreeMap::new(),
            local_answers: BTreeMap::new(),
            uncertified: BTreeMap::new(),
            stirring: false,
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

    /// The same world as that process sees it.
    #[must_use]
    pub fn seen_by(&self, process: &'static str) -> Self {
        Self {
            who: process,
            ..self.clone()
        }
    }

    /// Which process looks through this handle; empty outside of every process.
    pub const fn who(&self) -> &'static str {
        self.who
    }

    /// Lets the future run in this world until it is done.
    ///
    /// # Errors
    /// When it waits for something that no task will do, or for hours.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> Result<T, Stalled> {
        self.time.run(LIMIT, future)
    }

    /// The world as it is now, to look at or to change.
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

    /// What happened so far.
    pub fn journal(&self) -> Journal {
        self.state().journal.clone()
    }

    /// The next statement of that kind on the site goes wrong.
    pub fn fault(&self, site: &str, kind: Kind, fault: Fault) {
        self.faults(site, Some(kind), 0, 1, fault);
    }

    /// Statements on the site go wrong: `times` of them, after `skip` have passed; of one kind or of any.
    pub fn faults(&self, site: &str, kind: Option<Kind>, skip: u32, times: u32, fault: Fault) {
        self.state().rules.push(Rule {
            site: SiteName::new(site),
            kind,
            skip,
            times,
            fault,
        });
    }

    /// No statement on the site goes wrong any more.
    pub fn heal(&self, site: &str) {
        self.state().rules.retain(|rule| rule.site.as_str() != site);
    }

    /// What must never be and was, with the time of it. Empty in a sound world.
    pub fn violations(&self) -> Vec<String> {
        let state = self.state();
        state.violations.iter().map(ToString::to_string).collect()
    }
}

impl WorldState {
    /// The server of a site.
    pub fn server(&mut self, site: &str) -> Option<&mut Server> {
        self.next_arrival = Duration::ZERO;
        self.stirring = true;
        self.servers.get_mut(&SiteName::new(site))
    }

    /// Changes the server of a site.
    pub fn change(&mut self, site: &str, change: impl FnOnce(&mut Server)) {
        if let Some(server) = self.server(site) {
            change(server);
        }
    }

    /// A transaction on a site, whatever its flags say: the work of replication from elsewhere, or of an administrator.
    pub fn commit(&mut self, site: &str) -> Option<Transaction> {
        let now = self.now;
        self.server(site).map(|server| server.commit(now))
    }

    /// A client writes. It is told of its commit, or refused; where other sites have to receive it first, it is told later.
    pub fn client_write(&mut self, site: &SiteName) -> Option<Transaction> {
        let server = self.servers.get(site).filter(|server| server.serves_writes())?;
        // One that waits behind a lock is counted once it comes through: the client tries again.
        if !server.mysqld.takes_writes() {
            return None;
        }
        self.commit_for_client(site)
    }

    /// A client's write is committed.
    pub(crate) fn commit_for_client(&mut self, site: &SiteName) -> Option<Transaction> {
        let now = self.now;
        self.next_arrival = Duration::ZERO;
        let server = self.servers.get_mut(site)?;
        let transaction = server.commit(now);
        if server.waits_for().is_some() {
            server.waiting.push(Committed { transaction, at: now });
            server.hold_commits();
            return None;
        }
        self.tell_client(site, transaction);
        Some(transaction)
    }

    /// Which moment of the world it is.
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// A random choice of the world.
    pub const fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    /// Notes something that must never be.
    pub(crate) fn violate(&mut self, invariant: Invariant, detail: impl fmt::Display) {
        let violation = Violation {
            at: self.now,
            invariant,
            detail: detail.to_string(),
        };
        self.note(|| Event::Violated(violation.clone()));
        self.violations.push(violation);
    }

    /// Writes an event down, when the journal is kept.
    pub(crate) fn note(&mut self, event: impl FnOnce() -> Event) {
        if self.journal.is_kept() {
            self.journal.push(self.now, event());
        }
    }

    /// Whether this world has that deliberate mistake.
    pub(crate) fn errs(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Puts something under way and says how its outcome is found.
    pub(crate) fn schedule(&mut self, at: Duration, arrival: impl FnOnce(u64) -> Arrival) -> u64 {
        self.sequence += 1;
        let ticket = self.sequence;
        self.pending.insert((at, ticket), arrival(ticket));
        ticket
    }

    /// Lets something go wrong at that moment.
    pub(crate) fn plan(&mut self, at: Duration, what: What) {
        self.schedule(at, |_| Arrival::Disturbance(what));
    }

    /// The first record of a phase was committed: what waited for it comes.
    pub(crate) fn enter(&mut self, phase: Trigger) {
        if self.triggers.is_empty() {
            return;
        }
        let (due, later): (Vec<_>, Vec<_>) = self.triggers.drain(..).partition(|(waited, ..)| *waited == phase);
        self.triggers = later;
        for (_, after, what) in due {
            self.plan(self.now + after, what);
        }
    }

    /// What lasts is over at once, and what was to come does not.
    pub(crate) fn cancel_disturbances(&mut self) {
        self.triggers.clear();
        let planned = |arrival: &Arrival| matches!(arrival, Arrival::Disturbance(_) | Arrival::Relief(_));
        let keys: Vec<_> = self
            .pending
            .iter()
            .filter(|(_, one)| planned(one))
            .map(|(key, _)| *key)
            .collect();
        for key in keys {
            if let Some(Arrival::Relief(what)) = self.pending.remove(&key) {
                self.settle_down(&what);
            }
        }
    }

    /// Whether nothing is under way that could still go wrong or have an effect.
    pub(crate) fn is_settled(&self) -> bool {
        let under_way = |arrival: &Arrival| !matches!(arrival, Arrival::Guard(_));
        !self.pending.values().any(under_way) && self.no_process_stands_still()
    }

    pub(crate) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Lets everything happen that is due by now, in order.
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
            self.pass_to(key.0);
            match arrival {
                Arrival::Call(call) => self.arrive(call),
                Arrival::Request(request) => self.receive(request),
                Arrival::Lease(write) => self.receive_lease(write),
                Arrival::Guard(site) => self.guard_looks(site),
                Arrival::Disturbance(what) => {
                    self.disturb(&what);
                    if let Some(length) = what.lasts() {
                        self.schedule(self.now + length, |_| Arrival::Relief(what));
                    }
                }
                Arrival::Relief(what) => self.settle_down(&what),
            }
        }
        self.pass_to(now);
    }

    /// Moves to a moment, with the transactions that travelled meanwhile.
    fn pass_to(&mut self, moment: Duration) {
        self.now = self.now.max(moment);
        if self.stirring {
            self.hear_servers();
        }
        if self.next_arrival <= self.now {
            self.replicate();
            self.acknowledge_waiting();
        }
    }
}

impl WorldState {
    pub(crate) fn reaches_site(&self, process: &'static str, site: &SiteName) -> bool {
        self.network.is_whole() || self.network.passes(&Node::Process(process), &Node::Site(site.clone()))
    }

    pub(crate) fn hears_site(&self, process: &'static str, site: &SiteName) -> bool {
        self.network.is_whole() || self.network.passes(&Node::Site(site.clone()), &Node::Process(process))
    }

    pub(crate) fn sites_connected(&self, from: &SiteName, to: &SiteName) -> bool {
        self.network.is_whole()
            || (self.network.passes(&Node::Site(from.clone()), &Node::Site(to.clone()))
                && self.network.passes(&Node::Site(to.clone()), &Node::Site(from.clone())))
    }
}
