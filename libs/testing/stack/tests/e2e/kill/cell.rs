//! One cell of the kill matrix: a binary, a kill point and a downtime.

use std::fmt;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::HttpFault;
use bloodraven_stack::ledger_report::{LedgerRun, MonotonicTime as Instance, Report};
use bloodraven_stack::{Component, Stack};
use bloodraven_types::{Outcome, Phase, RunId};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::api_faults::fixture::RunWrite;
use crate::kill::fixture::{Failure, Fixture, failure, lose_quorum, regain_quorum};
use crate::kill::kill_point::KillPoint;
use crate::support::eventually;

/// How long a run may take once its binary is back.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for writes to resume after the run.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for a resumed binary to notice that its Lease has expired.
const TERM_END_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the binaries to recreate a deleted stream.
const STREAM_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for one request to the bus.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The JetStream error for a stream that does not exist.
const NO_SUCH_STREAM: &str = "\"err_code\":10059";
/// The JetStream API subject that deletes the stream.
const DELETE_STREAM: &str = "$JS.API.STREAM.DELETE.BLOODRAVEN_RUNS";
/// The JetStream API subject that describes the stream.
const STREAM_INFO: &str = "$JS.API.STREAM.INFO.BLOODRAVEN_RUNS";
/// Number of log lines printed when a cell fails.
const SHOWN_LINES: usize = 150;

/// A binary, a kill point and a downtime.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell {
    component: Option<Component>,
    point: KillPoint,
    pause: Duration,
    /// Whether two of the three NATS servers are down during the run. The stream then stores nothing, and every message
    /// is resent.
    without_quorum: bool,
    /// The fault injected into the binary or the bus.
    harm: Fault,
}

/// The fault injected at the kill point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The binary is killed (`SIGKILL`) and started again.
    Kill,
    /// The binary is frozen (`SIGSTOP`) and resumed (`SIGCONT`) with its stale state.
    Freeze,
    /// The stream is deleted, with every message and consumer in it.
    DeleteStream,
}

/// The result of a cell.
#[derive(Clone, Debug)]
pub(crate) struct CellResult {
    cell: Cell,
    /// The id of the run.
    pub(crate) run_id: RunId,
    outcome: Outcome,
    /// The record's phase when the binary was dead.
    phase: Option<Phase>,
    /// Time from the fault to the end of the run.
    to_end: Duration,
    /// How long the binary took to be ready once it was started.
    start: Duration,
    from: Instance,
    to: Instance,
}

impl Cell {
    /// Creates a cell that kills `component` for `pause`. Without a component, the run is undisturbed.
    pub(crate) const fn new(component: Option<Component>, point: KillPoint, pause: Duration) -> Self {
        Self {
            component,
            point,
            pause,
            without_quorum: false,
            harm: Fault::Kill,
        }
    }

    /// Freezes the binary instead of killing it.
    pub(crate) const fn frozen(self) -> Self {
        Self {
            harm: Fault::Freeze,
            ..self
        }
    }

    /// Whether the binary is frozen.
    pub(crate) fn is_frozen(self) -> bool {
        self.harm == Fault::Freeze
    }

    /// Creates a cell that deletes the stream at `point` while every binary keeps running.
    pub(crate) const fn deleted_stream(point: KillPoint) -> Self {
        Self {
            harm: Fault::DeleteStream,
            ..Self::new(None, point, Duration::ZERO)
        }
    }

    /// Runs the cell while the bus has no quorum.
    pub(crate) const fn without_quorum(self) -> Self {
        Self {
            without_quorum: true,
            ..self
        }
    }

    /// Whether the write that ends the run must be held back. Only the status writer must be caught in `Publishing`, which lasts
    /// milliseconds. For the other binaries the neighbouring points are equivalent.
    pub(crate) fn holds_last_write(self) -> bool {
        self.point == KillPoint::Publishing && self.component == Some(Component::StatusWriter)
    }

    /// Runs the cell and checks its outcome.
    pub(crate) async fn run(self, fixture: &Fixture<'_>, ledger: &LedgerRun) -> Result<CellResult, Failure> {
        let stack = fixture.stack;
        if self.without_quorum {
            lose_quorum(stack).await?;
        }
        if self.harm == Fault::DeleteStream {
            await_stream(stack).await?;
        }
        let from = ledger.now();
        let last_write = if self.holds_last_write() {
            let rule = RunWrite::Phase("Succeeded").rule(HttpFault::DropRequest);
            Some(stack.api_faults()?.rule(rule))
        } else {
            None
        };
        let (asked, hold) = self.point.reach(fixture).await?;
        let dead = Instant::now();
        let mut phase = None;
        if self.harm == Fault::DeleteStream {
            delete_stream(stack).await?;
            phase = stack.read_group().await?.run().map(|run| run.phase);
        }
        if let Some(component) = self.component {
            match self.harm {
                Fault::Freeze => stack.pause(component)?,
                Fault::Kill | Fault::DeleteStream => kill_at_once(stack, component).await?,
            }
            phase = stack.read_group().await?.run().map(|run| run.phase);
            self.check_phase(phase)?;
        }
        drop(last_write);
        hold.release(stack).await?;
        if self.point == KillPoint::Asking {
            self.point.request_failover(fixture).await?;
        }
        let (start, end) = tokio::join!(self.start(stack), stack.wait_for_end(&asked, self.pause + RUN_TIMEOUT));
        let (start, group, to_end) = (start?, end?, dead.elapsed());
        let run = asked.run(&group).ok_or("there is no run")?;
        if self.harm == Fault::Freeze {
            fixture.check_allowed_outcome(run).await?;
        } else {
            fixture.check_outcome(run, self.point.outcome()).await?;
        }
        let outcome = run.result.as_ref().map(|result| result.outcome).ok_or("no result")?;
        await_writes(ledger).await?;
        if self.without_quorum {
            regain_quorum(stack).await?;
        }
        Ok(CellResult {
            cell: self,
            run_id: run.run_id,
            outcome,
            phase,
            to_end,
            start,
            from,
            to: ledger.now(),
        })
    }

    /// Checks that the kill happened in the intended phase. A run that is not held in `Publishing` may have advanced.
    fn check_phase(self, phase: Option<Phase>) -> Result<(), Failure> {
        let wanted = self.point.phase();
        let has_advanced =
            wanted == Some(Phase::Publishing) && phase == Some(Phase::Succeeded) && !self.holds_last_write();
        if wanted.is_none() || phase == wanted || has_advanced {
            return Ok(());
        }
        Err(failure(format!("the record was in {phase:?} when the binary was dead")))
    }

    /// Restarts or resumes the binary and returns how long that took.
    async fn start(self, stack: &Stack) -> Result<Duration, Failure> {
        let Some(component) = self.component else {
            return Ok(Duration::ZERO);
        };
        tokio::time::sleep(self.pause).await;
        let started = Instant::now();
        if self.harm == Fault::Freeze {
            let ended_terms = || {
                let lines = stack.logs(component).into_iter();
                lines.filter(|line| line.message.starts_with("lost leadership")).count()
            };
            let before = ended_terms();
            stack.resume(component)?;
            let has_ended = async || Ok((ended_terms() > before).then_some(()));
            eventually("the end of the expired term", TERM_END_TIMEOUT, has_ended).await?;
        } else {
            stack.start(component).await?;
        }
        Ok(started.elapsed())
    }
}

impl CellResult {
    /// Whether the stream was deleted during the run.
    pub(crate) fn has_lost_stream(&self) -> bool {
        self.cell.harm == Fault::DeleteStream
    }

    /// Whether the bus had no quorum during the run.
    pub(crate) const fn is_without_quorum(&self) -> bool {
        self.cell.without_quorum
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let component = self.component.map_or("no component", Component::name);
        let component = component.trim_start_matches("bloodraven-");
        write!(formatter, "{component:<18} {:<14}", self.point.to_string())?;
        if self.pause.is_zero() {
            write!(formatter, "at once")?;
        } else {
            write!(formatter, "{:>5.1?}  ", self.pause)?;
        }
        let kind = match (self.without_quorum, self.harm) {
            (true, _) => "no quorum",
            (false, Fault::Freeze) => "frozen",
            (false, Fault::DeleteStream) => "deleted",
            (false, Fault::Kill) => "",
        };
        write!(formatter, " {kind:<9}")
    }
}

impl fmt::Display for CellResult {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = self.phase.map_or_else(|| "-".to_owned(), |phase| phase.to_string());
        write!(
            formatter,
            "{} {phase:<14} {:<10} start {:>5} ms, end after {:>5} ms",
            self.cell,
            self.outcome.to_string(),
            self.start.as_millis(),
            self.to_end.as_millis(),
        )
    }
}

/// Sends `SIGKILL` before the slower cleanup, so that the kill hits its kill point.
async fn kill_at_once(stack: &Stack, component: Component) -> Result<(), Failure> {
    for pid in stack.pids(component) {
        kill(Pid::from_raw(i32::try_from(pid)?), Signal::SIGKILL)?;
    }
    Ok(stack.kill(component).await?)
}

/// Waits until the stream exists. The previous cell may have deleted it.
async fn await_stream(stack: &Stack) -> Result<(), Failure> {
    eventually("a stream", STREAM_TIMEOUT, async || {
        let answer = request_on_bus(stack, STREAM_INFO).await?.ok_or("no answer")?;
        (!answer.contains("\"error\":"))
            .then_some(Some(()))
            .ok_or(answer.into())
    })
    .await
}

/// Deletes the stream through the JetStream API, as an administrator might by mistake.
async fn delete_stream(stack: &Stack) -> Result<(), Failure> {
    let started = Instant::now();
    let mut unconfirmed = false;
    loop {
        let answer = request_on_bus(stack, DELETE_STREAM).await?;
        match &answer {
            Some(answer) if answer.contains("\"success\":true") => return Ok(()),
            // The previous request succeeded, but its reply was lost.
            Some(answer) if unconfirmed && answer.contains(NO_SUCH_STREAM) => return Ok(()),
            Some(_) => return Err(failure(format!("the stream was not deleted: {answer:?}"))),
            None => unconfirmed = true,
        }
        if started.elapsed() > STREAM_TIMEOUT {
            return Err(failure("no NATS server answered that the stream was deleted"));
        }
    }
}

/// Sends one request to the bus. Returns `None` on a timeout, as during a stream leader election; the caller retries.
async fn request_on_bus(stack: &Stack, subject: &'static str) -> Result<Option<String>, Failure> {
    let question = stack.bus().client().request(subject, Vec::new().into());
    match tokio::time::timeout(REQUEST_TIMEOUT, question).await {
        Ok(answer) => Ok(Some(String::from_utf8_lossy(&answer?.payload).into_owned())),
        Err(_) => Ok(None),
    }
}

/// Waits until another write is acknowledged.
async fn await_writes(ledger: &LedgerRun) -> Result<(), Failure> {
    let before = ledger.acknowledged();
    let more = async || Ok((ledger.acknowledged() > before).then_some(()));
    eventually("a write after the run", WRITE_TIMEOUT, more).await
}

/// Prints the duration and write outage of each cell.
pub(crate) fn print_table(results: &[CellResult], report: &Report) {
    println!(
        "\n    binary             kill point    back    bus       phase          outcome      start ms  end ms  outage ms"
    );
    for cell in results {
        let outage = report
            .outage_between(cell.from, cell.to)
            .map_or(0.0, |outage| outage.ms);
        let phase = cell.phase.map_or_else(|| "-".to_owned(), |phase| phase.to_string());
        println!(
            "    {} {phase:<14} {:<12} {:>8} {:>7} {outage:>10.0}",
            cell.cell,
            cell.outcome.to_string(),
            cell.start.as_millis(),
            cell.to_end.as_millis(),
        );
    }
    println!("\n{report}");
}

/// Prints the latest log lines of all binaries in chronological order.
pub(crate) fn print_logs(stack: &Stack) {
    let mut lines: Vec<_> = Component::ALL
        .iter()
        .flat_map(|component| stack.logs(*component))
        .collect();
    lines.sort_by(|one, other| one.time.cmp(&other.time));
    let first = lines.len().saturating_sub(SHOWN_LINES);
    for line in lines.iter().skip(first) {
        println!("{line}");
    }
}
