//! Runs one plan on a group, and applies the oracles.
//!
//! ```text
//! conditions ─► for each round: steps ─► writes resume ─► rows ─► undo ─► rows ─► harm ─► repair, unless stacked
//!            ─► the reader's rows ─► undo conditions ─► repair ─► replicas' rows and contents ─► restores
//! ```

mod administrator;
mod faults;
mod harm;
mod lifecycle;
mod outage;
mod protection;
mod reader;
mod readiness;
mod restores;
mod rows;
mod tails;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::oracle::{self, Availability, Oracle, Violation};
use super::plan::Plan;
use super::random::Random;
use super::step::{Action, Role, Step};
use super::testbed::Testbed;
use faults::{ActiveStep, Scope};

/// The longest write outage that k8s/docs/1-start/guarantees.md promises: `leaseTimeout` + 15 s.
const PROMISED_OUTAGE: Duration = Duration::from_secs(25);
/// How long the product may take to notice a problem and to report it.
const DETECTION_ALLOWANCE: Duration = Duration::from_secs(10);
/// How many consecutive writes to the API server a failover may need. Time limits grow by this multiple of the added latency.
const API_WRITES_PER_FAILOVER: u32 = 30;
/// A planned failover that waits in admission for this long counts as refused, and is cancelled.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(6);
/// How long writes have to continue, with no failover in progress, before the group counts as stable.
const STABLE_PERIOD: Duration = Duration::from_secs(2);
/// In episodes. Each retirement costs a new group.
const RETIREMENT_INTERVAL: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Why an episode ends early.
enum Abort {
    Violation(Violation),
    /// The test itself could not continue.
    Error(anyhow::Error),
}

impl From<Violation> for Abort {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

impl From<anyhow::Error> for Abort {
    fn from(error: anyhow::Error) -> Self {
        Self::Error(error)
    }
}

/// The result of an episode.
pub(super) struct Outcome {
    pub(super) started: Instant,
    pub(super) violations: Vec<Violation>,
    /// Why the episode could not be evaluated completely.
    pub(super) error: Option<String>,
    /// Whether the group could not be repaired although it should have been possible.
    pub(super) repair_failed: bool,
    /// Whether the next episode can use the same group.
    pub(super) is_group_reusable: bool,
    /// The timestamped events of the episode.
    pub(super) log: Vec<String>,
}

struct Episode<'a> {
    bed: &'a Testbed,
    plan: &'a Plan,
    /// The slack and the allowance for API latency, which are added to every time limit.
    extra_time: Duration,
    active: Vec<ActiveStep>,
    last_disturbance: Instant,
    /// When `Ready` last had a reason to be outdated, such as a controller that was out of service.
    last_ready_excuse: Instant,
    /// Whether to let `FailoverReady` settle before the primary is killed.
    waits_for_readiness: bool,
    /// When the primary was killed while `FailoverReady` was steadily true.
    promised_at: Option<Instant>,
    /// Servers that have exited without being killed by the test, and since when.
    exited_servers: BTreeMap<String, Instant>,
    has_accepted_loss: bool,
    /// Whether the primary has had a reason to run alone since it was last seen to wait for a replica.
    may_be_alone: bool,
    /// Whether all steps so far were harmless, and the primary has always responded.
    is_primary_sound: bool,
    /// Whether earlier damage may force a failover in this round to wait for a site.
    may_wait: bool,
    /// Whether a cause of outages remains that the test cannot undo.
    has_lasting_cause: bool,
    /// Whether a cause of outages has been undone. Its damage may remain, as that of a filter does.
    has_former_cause: bool,
    outcome: Outcome,
}

/// Runs a plan on a healthy group that has the plan's durability.
pub(super) async fn run(bed: &Testbed, plan: &Plan, seed: u64, number: u32, slack: Duration) -> Outcome {
    let started = Instant::now();
    let mut episode = Episode {
        bed,
        plan,
        extra_time: slack + plan.api_latency() * API_WRITES_PER_FAILOVER,
        active: Vec::new(),
        last_disturbance: started,
        last_ready_excuse: started,
        waits_for_readiness: !number.is_multiple_of(2),
        promised_at: None,
        exited_servers: BTreeMap::new(),
        has_accepted_loss: false,
        may_be_alone: false,
        is_primary_sound: true,
        may_wait: false,
        has_former_cause: false,
        has_lasting_cause: plan.resets_binary_logs(),
        outcome: Outcome {
            started,
            violations: Vec::new(),
            error: None,
            repair_failed: false,
            is_group_reusable: !plan.leaves_group_changed() && !plan.adds_site(),
            log: Vec::new(),
        },
    };
    match Box::pin(episode.run_with_restores(seed, number)).await {
        Ok(()) => {}
        Err(Abort::Violation(violation)) => episode.record(Err(violation)),
        Err(Abort::Error(error)) => episode.outcome.error = Some(format!("{error:#}")),
    }
    episode.record(oracle::check_one_writer(&bed.workload.commits()));
    let mut outcome = episode.outcome;
    outcome.is_group_reusable &= outcome.violations.is_empty() && outcome.error.is_none() && !outcome.repair_failed;
    outcome
}

impl Episode<'_> {
    async fn run_with_restores(&mut self, seed: u64, number: u32) -> Result<(), Abort> {
        let window = Box::pin(self.open_window()).await?;
        Box::pin(self.run_plan(number)).await?;
        if let Some(start) = window.filter(|_| !self.has_accepted_loss && self.outcome.violations.is_empty()) {
            // The points have their own sequence, so that they do not depend on the kind of plan.
            Box::pin(self.check_restores(&start, &mut Random::new(!seed, number))).await?;
        }
        Ok(())
    }

    async fn run_plan(&mut self, number: u32) -> Result<(), Abort> {
        let plan = self.plan;
        self.observe(Duration::ZERO).await?;
        let destroys_evidence = |steps: &[Step]| steps.iter().any(|step| step.destroys_evidence());
        self.may_wait = destroys_evidence(&plan.conditions);
        self.run_steps(&plan.conditions, Scope::Episode).await?;
        for (index, round) in plan.rounds.iter().enumerate() {
            if self.has_accepted_loss || !self.outcome.violations.is_empty() {
                break;
            }
            let is_unrepaired = index > 0 && (plan.is_stacked || !self.repair().await?);
            self.may_wait = is_unrepaired
                || self.has_former_cause
                || destroys_evidence(&plan.conditions)
                || destroys_evidence(round);
            self.run_steps(round, Scope::Round).await?;
            self.check_no_reclone_needed().await?;
        }
        if self.has_accepted_loss || !self.outcome.violations.is_empty() {
            // The data may be damaged, which every later check would report again.
            self.outcome.is_group_reusable = false;
            return Ok(());
        }
        self.check_reader().await?;
        if plan.leaves_group_changed() {
            if !plan.has(Action::may_prevent_repair) {
                self.outcome.repair_failed = !self.repair().await?;
            }
            return self.check_replicas().await;
        }
        self.undo(Scope::Episode).await;
        if self.repair().await? {
            self.check_proxy().await?;
            self.check_replicas().await?;
            if self.bed.rejoins {
                Box::pin(self.check_verify()).await?;
                // A restore would lack the table that this step does not log.
                let can_retire = self.bed.stack.archive().is_err() && self.bed.site(Role::DisasterRecovery).is_ok();
                if number.is_multiple_of(RETIREMENT_INTERVAL) && can_retire {
                    Box::pin(self.retire_and_load_dump()).await?;
                }
            }
        } else {
            self.outcome.repair_failed = true;
        }
        Ok(())
    }

    /// In a healthy group, the proxy must neither hold its client nor route it to a former primary.
    async fn check_proxy(&mut self) -> Result<(), Abort> {
        if self.bed.stack.proxy_addresses().is_empty() {
            return Ok(());
        }
        let (since, limit) = (Instant::now(), self.outage_limit());
        while !self.bed.workload.has_proxied_commit_since(since) {
            if self.poll().await?.now - since > limit {
                let evidence = format!("no commit through the proxy for {limit:?}, although the group is healthy");
                return Err(Oracle::WriterReturns.violation(evidence).into());
            }
        }
        self.log("the proxy's client commits");
        Ok(())
    }

    /// Executes steps, waits for a writer, and checks the rows. The steps of a round are then undone, and both checks are repeated.
    async fn run_steps(&mut self, steps: &[Step], scope: Scope) -> Result<(), Abort> {
        let (baseline, started) = (self.baseline(steps).await?, Instant::now());
        self.apply(steps, scope).await?;
        let minimum = steps.iter().map(|step| step.min_observation()).max();
        self.observe(minimum.unwrap_or_default()).await?;
        self.log_state(started);
        if self.active.iter().any(|step| step.scope == Scope::Round) {
            self.check_rows_before_return(&baseline).await?;
            self.undo(Scope::Round).await;
            self.observe(Duration::ZERO).await?;
        }
        self.check_rows(&baseline).await
    }

    /// Watches the group for at least `minimum`, and then until all timed steps are over and the group is stable.
    async fn observe(&mut self, minimum: Duration) -> Result<(), Abort> {
        let earliest_end = Instant::now() + minimum;
        let (mut stable_since, mut waiting_since) = (None, None);
        loop {
            let state = self.poll().await?;
            // The slack only protects against false alarms, so an outage that is permitted need not last that long.
            let is_permitted =
                state.is_writer_overdue(PROMISED_OUTAGE) && self.is_waiting_for_site() && !self.has_open_promise();
            if !self.has_timed_steps() && (is_permitted || state.is_writer_overdue(self.outage_limit())) {
                Box::pin(self.restore_writes()).await?;
                continue;
            }
            let (now, group) = (state.now, self.bed.group.latest());
            waiting_since = group.is_request_waiting().then(|| waiting_since.unwrap_or(now));
            if waiting_since.is_some_and(|since| now - since > ADMISSION_TIMEOUT + self.plan.api_latency() * 10) {
                self.cancel_request().await?;
                waiting_since = None;
            }
            let may_end = now >= earliest_end
                && !self.has_timed_steps()
                && state.last_commit > self.last_disturbance
                && now - state.last_commit < STABLE_PERIOD;
            stable_since = (may_end && !group.is_busy()).then(|| stable_since.unwrap_or(now));
            // A run that never completes violates no guarantee as long as commits succeed.
            let is_stuck = may_end && now - self.last_disturbance > self.outage_limit();
            if is_stuck || stable_since.is_some_and(|since| now - since >= STABLE_PERIOD) {
                return Ok(());
            }
        }
    }

    /// One iteration of every wait loop: ends timed steps, restarts processes that have exited, and checks the `Ready` condition.
    async fn poll(&mut self) -> anyhow::Result<Availability> {
        self.watch_primary(POLL_INTERVAL).await?;
        let is_ready_excused = self
            .active
            .iter()
            .any(|active| active.step.action.suspends_ready_check());
        Box::pin(self.undo_due_steps()).await;
        Box::pin(self.restart_exited_processes()).await?;
        let now = Instant::now();
        if is_ready_excused {
            self.last_ready_excuse = now;
        }
        let last_commit = self.bed.workload.last_service_commit();
        let state = Availability {
            now,
            last_commit: last_commit.map_or(self.outcome.started, |commit| commit.acknowledged),
            last_disturbance: self.last_disturbance,
            ready_since: self
                .bed
                .group
                .ready_since()
                .map(|since| since.max(self.last_ready_excuse)),
        };
        self.record(state.check_ready_means_writable(self.detection_limit()));
        self.check_promise(state.last_commit);
        Ok(state)
    }

    async fn wait(&mut self, duration: Duration) -> anyhow::Result<()> {
        let started = Instant::now();
        while started.elapsed() < duration {
            self.poll().await?;
        }
        Ok(())
    }

    fn status_line(&self) -> String {
        self.bed.group.latest().messages().replace('\n', " | ")
    }

    fn outage_limit(&self) -> Duration {
        PROMISED_OUTAGE + self.extra_time
    }

    fn detection_limit(&self) -> Duration {
        DETECTION_ALLOWANCE + self.extra_time
    }

    /// Whether sites rejoin automatically, as they do by default.
    const fn rejoins(&self) -> bool {
        self.bed.rejoins || self.plan.durability.is_none()
    }

    /// Keeps the first violation of each oracle.
    fn record(&mut self, verdict: Result<(), Violation>) {
        if let Err(violation) = verdict
            && self
                .outcome
                .violations
                .iter()
                .all(|known| known.oracle != violation.oracle)
        {
            self.log(format!("VIOLATION {violation}"));
            self.outcome.violations.push(violation);
        }
    }

    fn log_state(&mut self, since: Instant) {
        let commits = self.bed.workload.commits();
        let mut times: Vec<Instant> = commits.iter().map(|commit| commit.acknowledged.max(since)).collect();
        times.sort_unstable();
        let gaps = times
            .iter()
            .zip(times.iter().skip(1))
            .map(|(earlier, later)| *later - *earlier);
        let outage = gaps.max().unwrap_or_default();
        if let Some(commit) = self.bed.workload.last_service_commit() {
            self.log(format!("{} accepts writes; longest outage: {outage:.1?}", commit.site));
        }
    }

    fn log(&mut self, text: impl AsRef<str>) {
        let line = format!(
            "{:>7.1} s  {}",
            self.outcome.started.elapsed().as_secs_f64(),
            text.as_ref()
        );
        println!("{line}");
        self.outcome.log.push(line);
    }
}
