//! Shared test helpers: server probes, the group's Events and metrics, and delaying a target.

use std::error::Error;
use std::time::{Duration, Instant};

use bloodraven_group::deadlines;
pub(crate) use bloodraven_stack::lab::eventually;
use bloodraven_stack::lab::{MysqlAccount, ProcessName, ProcessState, connect};
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{Component, FailoverRequest, HeldStatement, HoldPoint, LogLine, RunningLedger, Stack};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason, SiteState, Timestamp};
use k8s_openapi::api::core::v1;
use kube::api::{Api, ListParams};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use serde_json::Value;
use tokio::task::JoinHandle;

/// The result of a test.
pub(crate) type TestResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Timeout for an unobstructed run.
pub(crate) const RUN_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for an automatic change to become visible.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// The statement that fences.
const FENCE: &str = "SET GLOBAL super_read_only = ON";

/// A Kubernetes Event.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// Its message.
    pub(crate) message: String,
    /// `Normal` or `Warning`.
    pub(crate) kind: String,
}

/// Polls one site and records whether it was writable.
pub(crate) struct WritableWatch {
    poller: JoinHandle<()>,
    seen: std::sync::Arc<std::sync::Mutex<Vec<(Instant, bool)>>>,
}

/// A server's replication source, from `SHOW REPLICA STATUS`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReplicaSource {
    /// The source's port; all servers of a lab are on one address.
    pub(crate) port: u16,
    /// The source's `server_uuid`.
    pub(crate) source_uuid: String,
    /// Whether both threads run.
    pub(crate) running: bool,
}

impl WritableWatch {
    /// Starts polling a site with the controllers' account, whose sessions a drain does not kill.
    pub(crate) fn start(stack: &Stack, site: &str) -> TestResult<Self> {
        let opts = stack.lab().mysql_opts(site, MysqlAccount::Bloodraven)?;
        let seen = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
        let shared = std::sync::Arc::clone(&seen);
        let poller = tokio::spawn(async move {
            let mut session = None;
            loop {
                if session.is_none() {
                    session = Conn::new(opts.clone()).await.ok();
                }
                let answer = match session.as_mut() {
                    Some(session) => is_writable(session).await.ok(),
                    None => None,
                };
                match answer {
                    Some(writable) => {
                        let mut shared = shared.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                        shared.push((Instant::now(), writable));
                    }
                    None => session = None,
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Ok(Self { poller, seen })
    }

    /// Waits until the latest poll finds the site writable.
    pub(crate) async fn wait_until_writable(&self) -> TestResult {
        eventually("a poll that finds the site writable", WAIT_TIMEOUT, async || {
            let seen = self.seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            Ok(seen.last().filter(|(_, writable)| *writable).map(drop))
        })
        .await
    }

    /// Stops polling and returns the samples.
    pub(crate) fn stop(self) -> Vec<(Instant, bool)> {
        self.poller.abort();
        let seen = self.seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        seen.clone()
    }
}

/// Runs `kubectl bloodraven` and returns its exit code and its combined output.
pub(crate) async fn plugin(stack: &Stack, arguments: &[&str]) -> TestResult<(Option<i32>, String)> {
    let output = stack
        .kubectl_command()?
        .arg("bloodraven")
        .args(arguments)
        .output()
        .await?;
    let printed = [output.stdout, output.stderr].concat();
    Ok((output.status.code(), String::from_utf8_lossy(&printed).into_owned()))
}

/// Runs statements as `root` and disconnects, so that no drain has to wait for the session.
pub(crate) async fn as_root(stack: &Stack, site: &str, statements: &[&str]) -> TestResult {
    let mut root = stack.lab().mysql(site).await?;
    for statement in statements {
        root.query_drop(*statement).await?;
    }
    root.disconnect().await?;
    Ok(())
}

/// Runs statements as `root`, and retries them all if a component interferes between two of them. They must therefore
/// be repeatable.
pub(crate) async fn execute_with_retries(stack: &Stack, site: &str, statements: &[&str]) -> TestResult {
    let done = async || as_root(stack, site, statements).await.map(Some);
    eventually(&statements.join("; "), WAIT_TIMEOUT, done).await
}

async fn is_writable(session: &mut Conn) -> Result<bool, mysql_async::Error> {
    let answer: Option<u8> = session
        .query_first("SELECT @@GLOBAL.read_only = 0 AND @@GLOBAL.super_read_only = 0 AND @@GLOBAL.offline_mode = 0")
        .await?;
    Ok(answer == Some(1))
}

/// Queries the running servers and returns the sites that accept writes.
pub(crate) async fn writable_sites(stack: &Stack) -> TestResult<Vec<String>> {
    let mut writable = Vec::new();
    for node in stack.lab().sites() {
        if stack.lab().process_state(&mysqld(&node.site))? == ProcessState::Stopped {
            continue;
        }
        let mut root = stack.lab().mysql(&node.site).await?;
        if is_writable(&mut root).await? {
            writable.push(node.site.clone());
        }
        root.disconnect().await?;
    }
    Ok(writable)
}

/// Returns a site's replication source, or `None` if it has no channel.
pub(crate) async fn replica_source(stack: &Stack, site: &str) -> TestResult<Option<ReplicaSource>> {
    let mut root = stack.lab().mysql(site).await?;
    let row: Option<Row> = root.query_first("SHOW REPLICA STATUS").await?;
    root.disconnect().await?;
    let Some(row) = row else { return Ok(None) };
    let text = |column: &str| row.get::<String, _>(column).unwrap_or_default();
    Ok(Some(ReplicaSource {
        port: row.get("Source_Port").ok_or("no Source_Port")?,
        source_uuid: text("Source_UUID"),
        running: text("Replica_IO_Running") == "Yes" && text("Replica_SQL_Running") == "Yes",
    }))
}

/// Returns a site's executed GTID set.
pub(crate) async fn executed_gtids(stack: &Stack, site: &str) -> TestResult<String> {
    let mut root = stack.lab().mysql(site).await?;
    let set: Option<String> = root.query_first("SELECT @@GLOBAL.gtid_executed").await?;
    root.disconnect().await?;
    Ok(set.unwrap_or_default())
}

/// Waits for a step of a run, and again whenever that wait times out while the request is in admission. On a busy
/// machine admission rightly waits for the API server or the target, up to its own deadline.
pub(crate) async fn after_admission(
    stack: &Stack,
    asked: &FailoverRequest,
    mut wait: impl AsyncFnMut() -> TestResult,
) -> TestResult {
    let deadline = Instant::now() + deadlines::ADMISSION_TIMEOUT;
    let mut was_admitted = false;
    loop {
        let Err(error) = wait().await else { return Ok(()) };
        let phase = asked.run(&stack.read_group().await?).map(|run| run.phase);
        if was_admitted || Instant::now() > deadline || matches!(phase, None | Some(Phase::Failed | Phase::Succeeded)) {
            return Err(format!("{error}; {}", describe_run(stack).await).into());
        }
        // Admission may have ended a moment ago, so the step gets one whole wait of its own.
        was_admitted = phase != Some(Phase::Admitting);
    }
}

/// The state of the latest run in one line, for the message of a failed test.
async fn describe_run(stack: &Stack) -> String {
    let group = stack.read_group().await;
    match group.as_ref().map(|group| group.run()) {
        Ok(Some(run)) => format!("the run is in {}: {:?}, {:?}", run.phase, run.admission, run.result),
        Ok(None) => "there is no run".to_owned(),
        Err(error) => format!("the group cannot be read: {error}"),
    }
}

/// Requests a failover and holds the run just before its fence until the `HeldStatement` is dropped. The stack needs
/// [`StackOptions::with_gates`](bloodraven_stack::StackOptions::with_gates).
pub(crate) async fn request_and_hold_before_fence(
    stack: &Stack,
    value: &str,
) -> TestResult<(FailoverRequest, HeldStatement)> {
    let source = stack.active_site().await?;
    let mut fence = stack.gate(&source)?.hold_next(FENCE, HoldPoint::Before);
    let asked = stack.request_failover(value).await?;
    after_admission(stack, &asked, async || Ok(fence.wait_until_reached().await?)).await?;
    Ok((asked, fence))
}

/// Requests a failover and keeps the run in `WaitingForLag` by delaying the target by an hour.
///
/// A delayed target would not be admitted, so the delay is set after the claim is granted, and the fence is held back
/// until the target lags.
pub(crate) async fn request_with_delayed_target(stack: &Stack, value: &str) -> TestResult<FailoverRequest> {
    let (asked, fence) = request_and_hold_before_fence(stack, value).await?;
    let group = stack.read_group().await?;
    let run = asked.run(&group).ok_or("no run")?;
    let (source, target) = (run.source_site.clone().ok_or("no source")?, run.target_site.clone());
    set_delay(stack, target.as_str(), 3600).await?;
    eventually("the target being behind", WAIT_TIMEOUT, async || {
        let (source, target) = (
            executed_gtids(stack, source.as_str()).await?,
            executed_gtids(stack, run.target_site.as_str()).await?,
        );
        Ok((source != target).then_some(()))
    })
    .await?;
    drop(fence);
    wait_for_phase(stack, &asked, Phase::WaitingForLag).await?;
    Ok(asked)
}

/// Removes a replica's delay and waits until it has caught up with `primary`.
pub(crate) async fn remove_delay(stack: &Stack, site: &str, primary: &str) -> TestResult {
    set_delay(stack, site, 0).await?;
    catch_up(stack, site, primary).await
}

/// Waits until a replica has executed the current GTID set of `primary`.
pub(crate) async fn catch_up(stack: &Stack, site: &str, primary: &str) -> TestResult {
    let set = executed_gtids(stack, primary).await?;
    let mut root = stack.lab().mysql(site).await?;
    let timed_out: Option<u8> = root
        .exec_first("SELECT WAIT_FOR_EXECUTED_GTID_SET(?, 30)", (set,))
        .await?;
    root.disconnect().await?;
    if timed_out == Some(0) {
        return Ok(());
    }
    Err(format!("{site} does not catch up with {primary}").into())
}

/// Sets a replica's `SOURCE_DELAY`.
pub(crate) async fn set_delay(stack: &Stack, site: &str, seconds: u32) -> TestResult {
    let change = format!("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds}");
    // Convergence starts a stopped replica again, and may do so between two of these statements.
    let statements = ["STOP REPLICA SQL_THREAD", &change, "START REPLICA SQL_THREAD"];
    execute_with_retries(stack, site, &statements).await
}

/// Waits until the requested run is in `phase`.
pub(crate) async fn wait_for_phase(stack: &Stack, asked: &FailoverRequest, phase: Phase) -> TestResult<Group> {
    let there = |group: &Group| asked.run(group).is_some_and(|run| run.phase == phase);
    Ok(stack.wait_until(phase.as_str(), RUN_TIMEOUT, there).await?)
}

/// Waits for the requested run to finish and returns it.
pub(crate) async fn wait_for_run(
    stack: &Stack,
    asked: &FailoverRequest,
    limit: Duration,
) -> TestResult<PlannedFailover> {
    let group = stack.wait_for_end(asked, limit).await?;
    Ok(asked.run(&group).ok_or("the group shows no run")?.clone())
}

/// Requests a failover and waits for it to finish.
pub(crate) async fn run_failover(stack: &Stack, value: &str) -> TestResult<PlannedFailover> {
    let asked = stack.request_failover(value).await?;
    wait_for_run(stack, &asked, RUN_TIMEOUT).await
}

/// Returns a run's outcome and reason.
pub(crate) fn outcome_and_reason(run: &PlannedFailover) -> Option<(Outcome, Option<Reason>)> {
    run.result.as_ref().map(|result| (result.outcome, result.reason))
}

/// Waits until the request's annotation is gone.
pub(crate) async fn wait_for_request_removal(stack: &Stack) -> TestResult<Group> {
    let gone = |group: &Group| group.annotation(PLANNED_FAILOVER).is_none();
    Ok(stack
        .wait_until("the removal of the annotation", WAIT_TIMEOUT, gone)
        .await?)
}

/// Waits until the status shows `site` as active.
pub(crate) async fn wait_until_active(stack: &Stack, site: &str) -> TestResult<Group> {
    let active = |group: &Group| {
        group
            .status
            .active_site
            .as_ref()
            .is_some_and(|active| active.as_str() == site)
    };
    Ok(stack
        .wait_until(&format!("{site} being active"), WAIT_TIMEOUT, active)
        .await?)
}

/// Waits until the status shows `site` in `state`.
pub(crate) async fn wait_for_site_state(stack: &Stack, site: &str, state: SiteState) -> TestResult<Group> {
    let holds = |group: &Group| {
        group
            .status
            .sites
            .iter()
            .any(|known| known.name == site && known.state == state)
    };
    Ok(stack
        .wait_until(&format!("{site} being {state}"), WAIT_TIMEOUT, holds)
        .await?)
}

/// Returns the Events that have the given reason.
pub(crate) async fn events(stack: &Stack, reason: &str) -> TestResult<Vec<Event>> {
    let api: Api<v1::Event> = Api::default_namespaced(stack.lab().kube_client("admin").await?);
    let list = api
        .list(&ListParams::default().fields(&format!("reason={reason}")))
        .await?;
    let events = list.into_iter().map(|event| Event {
        message: event.message.unwrap_or_default(),
        kind: event.type_.unwrap_or_default(),
    });
    Ok(events.collect())
}

/// Waits for an Event with `reason` whose message contains `part`.
pub(crate) async fn wait_for_event(stack: &Stack, reason: &str, part: &str) -> TestResult<Event> {
    eventually(&format!("the Event {reason} with {part:?}"), WAIT_TIMEOUT, async || {
        Ok(events(stack, reason)
            .await?
            .into_iter()
            .find(|event| event.message.contains(part)))
    })
    .await
}

/// Waits until the status writer has counted `count` planned failovers for a site and a result.
pub(crate) async fn wait_for_failover_count(stack: &Stack, site: &str, result: &str, count: u64) -> TestResult {
    let labels = [("target_site", site), ("result", result)];
    Ok(stack
        .wait_for_counter(
            Component::StatusWriter,
            "bloodraven_planned_failovers_total",
            &labels,
            count,
        )
        .await?)
}

/// Changes fields of the group's spec.
pub(crate) async fn patch_spec(stack: &Stack, spec: &Value) -> TestResult {
    let patch = serde_json::json!({ "spec": spec }).to_string();
    let name = stack.key().name.clone();
    stack
        .kubectl([
            "patch",
            "mysqlfailovergroup",
            &name,
            "--type",
            "merge",
            "--patch",
            &patch,
        ])
        .await?;
    Ok(())
}

/// Whether the line is the NATS client's error for a server that died during the handshake, which can happen when a
/// test kills several in a row.
pub(crate) fn is_interrupted_handshake(line: &LogLine) -> bool {
    ["connection closed unexpectedly", "expected INFO, got nothing"].contains(&line.message.as_str())
}

/// The name of a site's MySQL process.
pub(crate) fn mysqld(site: &str) -> ProcessName {
    ProcessName::mysql(site)
}

/// Waits until another ledger write is acknowledged.
pub(crate) async fn wait_for_write(ledger: &RunningLedger) -> TestResult {
    let before = ledger.running.acknowledged();
    let more = async || Ok((ledger.running.acknowledged() > before).then_some(()));
    eventually("a write of the ledger", WAIT_TIMEOUT, more).await
}

/// Verifies the ledger: no acknowledged write is missing (gone), no id went to another write (stolen), and there were
/// never two writers.
pub(crate) async fn verify_ledger(stack: &Stack, ledger: RunningLedger) -> TestResult<Report> {
    let report = stack.verify_ledger(ledger).await?;
    println!("{report}");
    assert_eq!((report.gone, report.stolen), (0, 0), "{:?}", report.reasons);
    assert!(report.overlaps.is_empty(), "{:?}", report.overlaps);
    assert!(report.is_clean(), "{:?}", report.reasons);
    Ok(report)
}

/// Opens an application session directly on a site, bypassing the Service.
pub(crate) async fn application(stack: &Stack, site: &str) -> TestResult<Conn> {
    Ok(connect(&stack.lab().mysql_opts(site, MysqlAccount::App)?).await?)
}

/// The current wall-clock time.
#[expect(
    clippy::disallowed_methods,
    reason = "what the tests note is on the clock of the servers and binaries, which is this machine's"
)]
pub(crate) fn now() -> Timestamp {
    Timestamp::new(jiff::Timestamp::now())
}
