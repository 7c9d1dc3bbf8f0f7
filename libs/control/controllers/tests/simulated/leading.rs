//! Checks the safety argument of leader election on the production loop: three replicas share one Lease, with clock
//! drift, pauses, kills, graceful shutdowns, and slow or lost requests and responses.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use bloodraven_controllers::common::leading::{TermCallbacks, run_leader_election};
use bloodraven_controllers::common::time::timeout;
use bloodraven_lease::leadership::{Candidate, request_timeout};
use bloodraven_ports::{Clock, LeaderError, LeaderStore};
use bloodraven_sim::random::Random;
use bloodraven_sim::time::VirtualTime;
use bloodraven_types::{
    LeaderContent, LeaderLease, LeaseDuration, ObjectUid, ReplicaIdentity, ResourceVersion, Timestamp,
};
use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::future::{BoxFuture, Either, pending, ready, select};
use futures::stream::FuturesUnordered;

/// The interval at which the invariant is checked and faults are injected.
const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// How long faults are injected. A replica must then lead within `RECOVERY_TIMEOUT` plus two Lease durations.
const FAULT_PERIOD: Duration = Duration::from_secs(30);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);
const WORLDS: u64 = 1_000;
/// The most worlds to search for a mutant. One mutant shows only if a slow response comes right before the leader is
/// cut off.
const MAX_WORLDS: u64 = 20_000;
/// The search begins at a world that shows that mutant. If the election changes, it only takes longer.
const FIRST_SEARCHED_WORLD: u64 = 3_112;

/// A deliberate bug that the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// The deadline counts from the response instead of the request.
    DeadlineFromResponse,
    /// The Lease is released while work is still in flight.
    ReleaseFirst,
    /// A process does not recheck its leadership after a pause.
    NoRecheckAfterPause,
    /// A read that shows the replica's own name counts as a renewal.
    ReadAsProof,
}

/// Three replicas and their Lease. Clones share it.
#[derive(Clone)]
struct Deployment {
    time: VirtualTime,
    duration: LeaseDuration,
    mutant: Option<Mutant>,
    state: Arc<Mutex<State>>,
    /// Requests that the API server processes even if their sender has stopped waiting.
    requests: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

struct State {
    random: Random,
    lease: Option<LeaderLease>,
    version: u64,
    replicas: Vec<Replica>,
}

#[derive(Default)]
struct Replica {
    /// The clock's drift, in thousandths.
    rate: i32,
    process: u64,
    paused_until: Duration,
    /// The replica's requests do not reach the API server before this time.
    cut_until: Duration,
    /// The replica may act until this time on its own clock.
    until: Duration,
    /// The time at which the replica's work completes after a stop request.
    ends_at: Option<Duration>,
    hints: Option<mpsc::UnboundedSender<()>>,
    stop: Option<oneshot::Sender<()>>,
    kill: Option<oneshot::Sender<()>>,
}

/// The deployment as one replica's process sees it: its clock, its Lease, and its work while it leads.
#[derive(Clone)]
struct Process {
    deployment: Deployment,
    number: usize,
    /// The latest deadline that a renewal has set for the term.
    moved_to: Duration,
}

/// A process's future. After a pause, it resumes where it stopped and finds everything that arrived meanwhile.
struct ProcessFuture {
    process: Process,
    future: BoxFuture<'static, ()>,
}

impl Deployment {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn has_mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// The replicas that would act as leader now.
    fn acting_leaders(&self) -> Vec<usize> {
        let now = self.time.now();
        let state = self.state();
        let acts = |replica: &Replica| {
            let in_time =
                drifted_time(now, replica.rate) < replica.until || self.has_mutant(Mutant::NoRecheckAfterPause);
            replica.until > Duration::ZERO && in_time && now >= replica.paused_until
        };
        (0..state.replicas.len())
            .filter(|number| acts(&state.replicas[*number]))
            .collect()
    }

    /// Randomly pauses, partitions, kills or stops a replica.
    fn inject_fault(&self, number: usize) {
        let now = self.time.now();
        if now >= FAULT_PERIOD {
            return;
        }
        let state = &mut *self.state();
        let (random, replica) = (&mut state.random, &mut state.replicas[number]);
        if random.below(700) == 0 {
            replica.paused_until = FAULT_PERIOD.min(now + Duration::from_millis(random.below(15_000)));
        }
        if random.below(700) == 0 {
            replica.cut_until = FAULT_PERIOD.min(now + Duration::from_millis(random.below(25_000)));
        }
        if random.below(1_200) == 0
            && let Some(kill) = replica.kill.take()
        {
            let _ = kill.send(());
        }
        if random.below(1_200) == 0
            && let Some(stop) = replica.stop.take()
        {
            replica.ends_at = Some(now + Duration::from_millis(random.below(1_500)));
            let _ = stop.send(());
        }
    }

    /// Runs a replica, restarting its process whenever it exits.
    async fn run_replica(self, number: usize) {
        loop {
            let (killed, life) = self.start_process(number);
            select(killed, life).await;
            let pause = {
                let state = &mut *self.state();
                let replica = &mut state.replicas[number];
                (replica.until, replica.paused_until) = (Duration::ZERO, Duration::ZERO);
                Duration::from_millis(state.random.below(4_000))
            };
            self.time.sleep(pause).await;
        }
    }

    fn start_process(&self, number: usize) -> (oneshot::Receiver<()>, ProcessFuture) {
        let (hints, hinted) = mpsc::unbounded();
        let (stop, stopped) = oneshot::channel();
        let (kill, killed) = oneshot::channel();
        let identity = {
            let replica = &mut self.state().replicas[number];
            replica.process += 1;
            (replica.hints, replica.stop, replica.kill) = (Some(hints), Some(stop), Some(kill));
            replica.ends_at = None;
            ReplicaIdentity::read(&format!("r{number}/{}", replica.process), Some("boot"))
        };
        let process = Process {
            deployment: self.clone(),
            number,
            moved_to: Duration::ZERO,
        };
        let own = process.clone();
        let future = async move {
            let candidate = Candidate::new(identity, own.deployment.duration);
            let watch = own.clone();
            let changes = hinted.then(move |()| watch.clone().wait_until_connected());
            let stopped = async {
                let _ = stopped.await;
            };
            run_leader_election(own.clone(), own.clone(), candidate, own.clone(), changes, stopped).await;
            // Only a mutant still has work in flight here.
            own.wait_until_stopped().await;
        };
        let future = Box::pin(future);
        (killed, ProcessFuture { process, future })
    }
}

/// The reading of a clock with drift `rate` at the real time `now`.
fn drifted_time(now: Duration, rate: i32) -> Duration {
    now * u32::try_from(1_000 + rate).unwrap() / 1_000
}

impl Process {
    fn replica<T>(&self, access: impl FnOnce(&mut Replica) -> T) -> T {
        access(&mut self.deployment.state().replicas[self.number])
    }

    async fn wait_until_connected(self) {
        let until = self.replica(|replica| replica.cut_until);
        self.deployment.time.sleep_until(until).await;
    }

    /// Waits until the process's work has completed after a stop request.
    async fn wait_until_stopped(&self) {
        match self.replica(|replica| replica.ends_at) {
            Some(at) => self.deployment.time.sleep_until(at).await,
            None => pending().await,
        }
    }

    /// Sends a request and returns the response. The API server processes the request on arrival, even if the replica
    /// has timed out.
    async fn send<T: Send + 'static>(
        &self,
        serve: impl FnOnce(&mut State) -> Result<T, LeaderError> + Send + 'static,
    ) -> Result<T, LeaderError> {
        let (sender, answered) = oneshot::channel();
        let deployment = self.deployment.clone();
        let now = deployment.time.now();
        let (there, back) = {
            let state = &mut *deployment.state();
            let in_fault_period = now < FAULT_PERIOD;
            let slow = if in_fault_period && state.random.below(3) == 0 {
                1_800
            } else {
                40
            };
            let mut travel = || Duration::from_millis(state.random.below(slow));
            let (there, back) = (travel(), travel());
            let is_lost = in_fault_period && state.random.below(12) == 0;
            let is_cut = now < state.replicas[self.number].cut_until;
            ((!is_cut).then_some(there), (!is_lost).then_some(back))
        };
        if let Some(there) = there {
            let served = async move {
                deployment.time.sleep(there).await;
                let answer = serve(&mut deployment.state());
                match back {
                    Some(back) => deployment.time.sleep(back).await,
                    None => pending().await,
                }
                let _ = sender.send(answer);
            };
            self.deployment.requests.unbounded_send(Box::pin(served)).unwrap();
        }
        match timeout(self, request_timeout(self.deployment.duration), answered).await {
            Some(Ok(answer)) => answer,
            Some(Err(_)) | None => Err(LeaderError::Failed {
                lease: "r".to_owned(),
                detail: "no answer".to_owned(),
            }),
        }
    }
}

impl Clock for Process {
    fn now(&self) -> Timestamp {
        Timestamp::from_unix_seconds(0)
    }

    fn monotonic(&self) -> Duration {
        drifted_time(self.deployment.time.now(), self.replica(|replica| replica.rate))
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        let rate = self.replica(|replica| replica.rate);
        let long_enough = duration * 1_000 / u32::try_from(1_000 + rate).unwrap() + Duration::from_micros(1);
        self.deployment.time.sleep(long_enough)
    }
}

impl LeaderStore for Process {
    async fn read_leader_lease(&self) -> Result<Option<LeaderLease>, LeaderError> {
        self.send(|state| Ok(state.lease.clone())).await
    }

    async fn write_leader_lease(
        &self,
        over: Option<&LeaderLease>,
        content: &LeaderContent,
    ) -> Result<LeaderLease, LeaderError> {
        let (over, content) = (over.cloned(), content.clone());
        let renews =
            content.holder.is_some() && over.as_ref().is_some_and(|over| over.content.holder == content.holder);
        let only_reads = renews && self.deployment.has_mutant(Mutant::ReadAsProof);
        self.send(move |state| state.write(over.as_ref(), content, only_reads))
            .await
    }
}

impl State {
    fn write(
        &mut self,
        over: Option<&LeaderLease>,
        content: LeaderContent,
        only_reads: bool,
    ) -> Result<LeaderLease, LeaderError> {
        let version = |lease: &LeaderLease| lease.version.clone();
        if over.map(version) != self.lease.as_ref().map(version) {
            return Err(LeaderError::Conflict {
                lease: "r".to_owned(),
                version: String::new(),
            });
        }
        if let Some(lease) = self.lease.as_ref().filter(|_| only_reads) {
            return Ok(lease.clone());
        }
        self.version += 1;
        let lease = LeaderLease {
            uid: ObjectUid::new("u"),
            version: ResourceVersion::new(self.version.to_string()),
            content,
        };
        self.lease = Some(lease.clone());
        for hints in self.replicas.iter().filter_map(|replica| replica.hints.as_ref()) {
            // A process that has exited receives no hints.
            let _ = hints.unbounded_send(());
        }
        Ok(lease)
    }
}

impl TermCallbacks for Process {
    fn heartbeat(&mut self) {}

    fn set_term_end(&mut self, until: Duration) {
        let counted = match self.deployment.mutant {
            // These mutants keep acting for a while.
            Some(Mutant::DeadlineFromResponse | Mutant::NoRecheckAfterPause | Mutant::ReleaseFirst)
                if until.is_zero() =>
            {
                return;
            }
            Some(Mutant::DeadlineFromResponse) if until <= self.moved_to => return,
            Some(Mutant::DeadlineFromResponse) => self.monotonic() + self.deployment.duration.get() * 9 / 10,
            Some(_) | None => until,
        };
        self.moved_to = until;
        self.replica(|replica| replica.until = counted);
    }

    fn begin_term(&mut self, _: Option<Duration>) {}

    async fn abort_term(&mut self) {
        let continues = match self.deployment.mutant {
            Some(Mutant::DeadlineFromResponse) => {
                self.replica(|replica| replica.until).saturating_sub(self.monotonic())
            }
            Some(Mutant::NoRecheckAfterPause) => STEP_INTERVAL * 20,
            Some(_) | None => Duration::ZERO,
        };
        self.sleep(continues).await;
        self.replica(|replica| replica.until = Duration::ZERO);
    }

    async fn wait_for_work(&mut self) {
        if !self.deployment.has_mutant(Mutant::ReleaseFirst) {
            self.wait_until_stopped().await;
            self.replica(|replica| replica.until = Duration::ZERO);
        }
    }

    fn on_other_leader(&mut self, _: &ReplicaIdentity) {}

    fn on_leader_unknown(&mut self, _: &LeaderError) {}
}

impl Future for ProcessFuture {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let time = &self.process.deployment.time;
        let until = self.process.replica(|replica| replica.paused_until);
        if time.now() < until {
            time.wake_at(until, context.waker().clone());
            return Poll::Pending;
        }
        self.future.as_mut().poll(context)
    }
}

/// Returns the number of leader changes, or the violation: two replicas acted at once, or none leads at the end.
fn run_simulation(seed: u64, mutant: Option<Mutant>) -> Result<u32, String> {
    let mut random = Random::new(seed);
    let duration = LeaseDuration::seconds([3, 5, 10][usize::try_from(random.below(3)).unwrap()]);
    let replicas = (0..3).map(|_| Replica {
        rate: i32::try_from(random.below(81)).unwrap() - 40,
        ..Replica::default()
    });
    let replicas = replicas.collect();
    let (requests, served) = mpsc::unbounded();
    let state = State {
        random,
        lease: None,
        version: 0,
        replicas,
    };
    let deployment = Deployment {
        time: VirtualTime::default(),
        duration,
        mutant,
        state: Arc::new(Mutex::new(state)),
        requests,
    };
    let server = served.for_each_concurrent(None, |request| request);
    let lives: FuturesUnordered<_> = (0..3).map(|number| deployment.clone().run_replica(number)).collect();
    let everything = async { futures::join!(server, lives.for_each(|()| ready(()))) };
    // The judge is polled first, because a resumed process sends its pending work before it receives anything.
    let scenario = select(Box::pin(check_invariants(&deployment)), Box::pin(everything));
    match deployment.time.run(FAULT_PERIOD * 10, scenario).unwrap() {
        Either::Left((judgement, _)) => judgement,
        Either::Right(_) => unreachable!("replicas begin again for ever"),
    }
}

async fn check_invariants(deployment: &Deployment) -> Result<u32, String> {
    let (mut last, mut changes) = (None, 0);
    let end = FAULT_PERIOD + RECOVERY_TIMEOUT + deployment.duration.get() * 2;
    while deployment.time.now() < end {
        (0..3).for_each(|number| deployment.inject_fault(number));
        let acting = deployment.acting_leaders();
        if acting.len() > 1 {
            return Err(format!("at {:?} {acting:?} act", deployment.time.now()));
        }
        if let Some(&one) = acting.first()
            && last.replace(one) != Some(one)
        {
            changes += 1;
        }
        deployment.time.sleep(STEP_INTERVAL).await;
    }
    if deployment.acting_leaders().is_empty() {
        return Err("no replica leads in the end".to_owned());
    }
    Ok(changes)
}

/// Two replicas never act at once under any fault, and one leads once the faults stop. The leader must also change
/// often, to show that the faults have an effect. report: B42, B43, B46
#[test]
fn only_one_leader_acts_at_a_time() {
    let mut changes = 0;
    for seed in 0..WORLDS {
        match run_simulation(seed, None) {
            Ok(seen) => changes += u64::from(seen),
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    assert!(changes > WORLDS, "{changes} changes in {WORLDS} worlds");
}

/// The same simulation detects each bug that the safety argument rules out. report: B42, B43, B46
#[test]
fn every_mutant_is_detected() {
    for mutant in [
        Mutant::DeadlineFromResponse,
        Mutant::ReleaseFirst,
        Mutant::NoRecheckAfterPause,
        Mutant::ReadAsProof,
    ] {
        let found = (0..MAX_WORLDS).any(|offset| run_simulation(FIRST_SEARCHED_WORLD + offset, Some(mutant)).is_err());
        assert!(found, "{mutant:?} is not found");
    }
}
