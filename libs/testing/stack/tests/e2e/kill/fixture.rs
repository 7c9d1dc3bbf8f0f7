//! The source and target of a run, with its preconditions and postconditions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bloodraven_bus::read_run;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_messages::v1::{Message, Payload};
use bloodraven_stack::lab::{ProcessName, Wait};
use bloodraven_stack::{Component, Gate, Stack};
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, RunId};
use mysql_async::prelude::Queryable;

use crate::support::eventually;

/// How long the group may take until the next run can begin.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for the replicas to catch up. It is generous because these tests do not measure applier throughput.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for the removal of a finished run's annotations.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the binaries to reconnect to the remaining NATS server.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the stream to store all published messages.
const STREAM_STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// The sites that can be primary.
const CANDIDATES: [&str; 2] = ["iad", "pdx"];
/// The NATS servers that are killed to break the quorum.
const MAJORITY: [u8; 2] = [2, 3];
/// The prefix of a planned failover's annotations.
const RUN_ANNOTATION_PREFIX: &str = "bloodraven.shipstream.io/planned-failover";

/// Why a test failed.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Creates a failure from a message.
pub(crate) fn failure(text: impl Into<String>) -> Failure {
    text.into().into()
}

/// The stack, source and target of a run.
#[derive(Debug)]
pub(crate) struct Fixture<'a> {
    /// The stack.
    pub(crate) stack: &'a Stack,
    /// The site that accepts writes.
    pub(crate) source: String,
    /// The site to promote.
    pub(crate) target: String,
}

impl<'a> Fixture<'a> {
    /// Waits until the group has settled, and picks the source and target of the next run.
    pub(crate) async fn prepare(stack: &'a Stack) -> Result<Self, Failure> {
        let source = stack.active_site().await?;
        let what = format!("{source} being active and every other site replicating from it");
        stack
            .wait_until(&what, SETTLE_TIMEOUT, |group| {
                bloodraven_stack::is_followed(group, &source)
            })
            .await?;
        // A replica that a frozen topology manager left behind for 40 s is not admitted until it has caught up.
        let sites = stack.lab().sites().iter().map(|node| node.site.as_str());
        let replicas: Vec<&str> = sites.filter(|site| *site != source).collect();
        stack.await_replicas(&source, &replicas, CATCH_UP_TIMEOUT).await?;
        let target = CANDIDATES.into_iter().find(|site| *site != source);
        let target = target.ok_or("there is no other candidate")?.to_owned();
        Ok(Self { stack, source, target })
    }

    /// The statement gate in front of a candidate.
    pub(crate) fn gate(&self, site: &str) -> Result<&'a Gate, Failure> {
        Ok(self.stack.gate(site)?)
    }

    /// The site that must accept writes after a run with this outcome.
    fn expected_primary(&self, outcome: Outcome) -> &str {
        if outcome == Outcome::Succeeded {
            &self.target
        } else {
            &self.source
        }
    }

    /// Checks that the run has the expected outcome, left no claim or annotation, and only the expected site is
    /// writable.
    pub(crate) async fn check_outcome(&self, run: &PlannedFailover, outcome: Outcome) -> Result<(), Failure> {
        let result = run
            .result
            .as_ref()
            .ok_or("the run has ended by a marker and no record")?;
        let phase = if outcome == Outcome::Succeeded {
            Phase::Succeeded
        } else {
            Phase::Failed
        };
        if (run.phase, result.outcome) != (phase, outcome) || !result.warnings.is_empty() {
            return Err(failure(format!("{outcome:?} without warnings was expected: {run:#?}")));
        }
        let is_cleaned_up = |group: &Group| {
            let of_a_run = |key: &String| key.starts_with(RUN_ANNOTATION_PREFIX);
            !group.annotations.keys().any(of_a_run) && claim::holder(group) == Claim::Free
        };
        let what = "a free claim and no annotation of the run";
        let group = self.stack.wait_until(what, CLEANUP_TIMEOUT, is_cleaned_up).await?;
        if group.run().map(|run| run.run_id) != Some(run.run_id) {
            return Err(failure(format!("another run began: {:?}", group.run())));
        }
        self.check_writable(self.expected_primary(outcome)).await
    }

    /// Checks that the run released its claim and has an outcome that a missed deadline allows. If the source was left
    /// fenced, this method unfences it as an administrator would.
    pub(crate) async fn check_allowed_outcome(&self, run: &PlannedFailover) -> Result<(), Failure> {
        let outcome = run.result.as_ref().map(|result| result.outcome);
        let free = |group: &Group| claim::holder(group) == Claim::Free;
        self.stack.wait_until("a free claim", CLEANUP_TIMEOUT, free).await?;
        match outcome {
            Some(outcome @ (Outcome::Succeeded | Outcome::NotStarted | Outcome::RolledBack)) => {
                self.check_writable(self.expected_primary(outcome)).await
            }
            Some(Outcome::SourceLeftFenced) => {
                let mut root = self.stack.lab().mysql(&self.source).await?;
                root.query_drop("SET GLOBAL super_read_only = OFF").await?;
                root.query_drop("SET GLOBAL read_only = OFF").await?;
                root.disconnect().await?;
                self.check_writable(&self.source).await
            }
            Some(Outcome::PromotedUnconfirmed | Outcome::ManualRecoveryRequired) | None => Err(failure(format!(
                "every site answered throughout, so the run has to know what it has done: {run:#?}"
            ))),
        }
    }

    async fn check_writable(&self, named: &str) -> Result<(), Failure> {
        let mut writable = Vec::new();
        for node in self.stack.lab().sites() {
            let mut root = self.stack.lab().mysql(&node.site).await?;
            let fenced: Option<bool> = root
                .query_first("SELECT @@GLOBAL.super_read_only OR @@GLOBAL.read_only OR @@GLOBAL.offline_mode")
                .await?;
            root.disconnect().await?;
            if fenced == Some(false) {
                writable.push(node.site.as_str());
            }
        }
        if writable == [named] {
            return Ok(());
        }
        Err(failure(format!(
            "{named} was to be the one writable site, {writable:?} are"
        )))
    }
}

/// Kills all NATS servers but one, and waits until every binary is connected to the remaining one.
pub(crate) async fn lose_quorum(stack: &Stack) -> Result<(), Failure> {
    for number in MAJORITY {
        stack.lab().kill(&ProcessName::Nats(number)).await?;
    }
    let started = Instant::now();
    for component in Component::ALL {
        let left = RECONNECT_TIMEOUT.saturating_sub(started.elapsed());
        let is_ready = async || Ok(stack.fetch_admin(component, "/readyz").await?.find("\"ready\":true"));
        eventually(&format!("{component} at the last server"), left, is_ready).await?;
    }
    Ok(())
}

/// Restarts the NATS servers that `lose_quorum` killed.
pub(crate) async fn regain_quorum(stack: &Stack) -> Result<(), Failure> {
    for number in MAJORITY {
        stack.lab().start(&ProcessName::Nats(number)).await?;
    }
    Ok(())
}

/// Checks that the stream holds exactly the requested runs and that no run's record went backwards. The `loose` runs
/// had no quorum, so their messages may arrive late or out of order, or be lost with their sender.
pub(crate) async fn check_stream(stack: &Stack, runs: &BTreeSet<RunId>, loose: &[RunId]) -> Result<(), Failure> {
    let wait = Wait::new("a complete stream", STREAM_STORE_TIMEOUT).every(Duration::from_millis(500));
    loop {
        let history = match read_run(stack.bus(), stack.key(), None).await {
            Ok(messages) => check_records(&messages, runs, loose),
            Err(error) => Err(error.into()),
        };
        if history.is_ok() || wait.retry().await.is_err() {
            return history;
        }
    }
}

fn check_records(messages: &[Message], runs: &BTreeSet<RunId>, loose: &[RunId]) -> Result<(), Failure> {
    let mut latest = BTreeMap::new();
    for message in messages {
        let Payload::Record(record) = &message.payload else {
            continue;
        };
        let (run_id, revision, phase) = (
            message.about.run_id,
            message.about.revision,
            record.planned_failover.phase,
        );
        let before = latest.insert(run_id, (revision, phase));
        // An annotation changes the object but not the record, which is then announced again with the same revision.
        let continues = before.is_none_or(|before: (_, Phase)| before.0 < revision || before == (revision, phase));
        if !continues && !loose.contains(&run_id) {
            return Err(failure(format!(
                "run {run_id}: {phase} at revision {revision} after {before:?}"
            )));
        }
    }
    let known: BTreeSet<RunId> = latest.into_keys().collect();
    let missing = runs.difference(&known).filter(|run_id| !loose.contains(run_id));
    if known.is_subset(runs) && missing.count() == 0 {
        return Ok(());
    }
    Err(failure(format!("{runs:?} were asked for, the bus knows of {known:?}")))
}
