//! Fixture that runs a scenario and verifies its guarantees.

use std::time::Duration;

use bloodraven_stack::ledger_report::MonotonicTime;
use bloodraven_stack::{Guarantees, RunningLedger, Situation, Stack, StackOptions};
use bloodraven_types::{EmergencyFailover, RunId};
use mysql_async::prelude::Queryable as _;
use serde_json::json;
use tokio::task::JoinHandle;

pub(crate) use crate::support::{TestResult, application, as_root, eventually, mysqld};

/// The initial primary site.
pub(crate) const FIRST: &str = "iad";
/// The other candidate.
pub(crate) const SECOND: &str = "pdx";
/// The site that is never promoted.
pub(crate) const DR_SITE: &str = "ord";
/// Timeout for an emergency failover or for writes to resume. It exceeds every promised outage, so the ledger measures
/// the whole outage.
pub(crate) const SCENARIO_TIMEOUT: Duration = Duration::from_secs(60);
/// The write lease for scenarios in which it must expire.
const LEASE_DURATION: Duration = Duration::from_secs(5);
/// The write outage allowed in addition to the lease.
const OUTAGE_MARGIN: Duration = Duration::from_secs(15);
/// The longest gap between writes that an application does not notice as an outage.
pub(crate) const MAX_WRITE_GAP: Duration = Duration::from_secs(1);
/// Writes before and after a scenario: two seconds of traffic.
const STEADY_WRITES: u64 = 200;
/// Maximum length of a failure message in the table, in characters.
const MAX_MESSAGE_LENGTH: usize = 200;
/// Number of rows in `app.big`.
const BIG_TABLE_ROWS: u32 = 262_144;

/// A stack under write load.
pub(crate) struct Fixture {
    pub(crate) stack: Stack,
    pub(crate) ledger: RunningLedger,
    began: MonotonicTime,
    before: Option<RunId>,
}

/// Default settings, except for a shorter lease.
pub(crate) fn options(hint: &str) -> StackOptions {
    let sidecar = json!({ "leaseTimeout": format!("{}s", LEASE_DURATION.as_secs()), "peerCheckInterval": "1s" });
    StackOptions::for_test(hint)
        .with_cooldown()
        .with_spec("sidecar", sidecar)
}

/// The guarantee of every emergency failover: a writer within the lease plus 15 s. Without semi-synchronous
/// replication, the old primary's last writes may be lost.
pub(crate) const fn emergency_guarantees() -> Guarantees {
    Guarantees {
        may_lose: true,
        without_writer: LEASE_DURATION.saturating_add(OUTAGE_MARGIN),
    }
}

/// Like `emergency`, but no acknowledged write may be lost.
pub(crate) const fn lossless_emergency_guarantees() -> Guarantees {
    Guarantees {
        may_lose: false,
        ..emergency_guarantees()
    }
}

/// Nothing is lost, and the write outage is no longer than this.
pub(crate) const fn lossless_within(without_writer: Duration) -> Guarantees {
    Guarantees {
        may_lose: false,
        without_writer,
    }
}

/// Runs a scenario and verifies it against the acknowledgements since it began. `steps` returns the site that ends up
/// writable. The table row is written even if `steps` fails.
pub(crate) async fn run_scenario(
    name: &str,
    options: StackOptions,
    promise: Guarantees,
    steps: impl AsyncFnOnce(&mut Fixture) -> TestResult<String>,
) -> TestResult<Stack> {
    let stack = Box::pin(Stack::up(options)).await?;
    run_scenario_on(name, stack, promise, steps).await
}

/// Like `run_scenario`, on a running stack whose primary is the first site.
pub(crate) async fn run_scenario_on(
    name: &str,
    stack: Stack,
    promise: Guarantees,
    steps: impl AsyncFnOnce(&mut Fixture) -> TestResult<String>,
) -> TestResult<Stack> {
    Box::pin(run_and_verify(name, stack, promise, steps)).await
}

async fn run_and_verify(
    name: &str,
    stack: Stack,
    promise: Guarantees,
    steps: impl AsyncFnOnce(&mut Fixture) -> TestResult<String>,
) -> TestResult<Stack> {
    let mut fixture = Fixture::start(stack).await?;
    let result = Box::pin(steps(&mut fixture)).await;
    let Fixture {
        stack, ledger, began, ..
    } = fixture;
    let (active, failure) = match result {
        Ok(active) => (active, None),
        Err(error) => {
            println!("{name}: {error}");
            let status = stack.read_group().await?.status;
            let site = status.last_failover.map(|last| last.target).or(status.active_site);
            let site = site.map_or_else(|| FIRST.to_owned(), |site| site.to_string());
            (site, Some(error.to_string()))
        }
    };
    let report = match (stack.verify_ledger_against(ledger, &active, &[]).await, &failure) {
        // The ledger cannot be verified against a dead server, and the error from `steps` is more useful.
        (Err(_), Some(failure)) => return Err(failure.clone().into()),
        (report, _) => report?,
    };
    println!("{report}");
    let mut row = Situation::of(name, &report, began, promise);
    row.failure = failure.map(|failure| failure.chars().take(MAX_MESSAGE_LENGTH).collect());
    println!("{row:?}");
    row.record()?;
    assert_eq!(row.violations(), Vec::<String>::new(), "{name}");
    Ok(stack)
}

impl Fixture {
    async fn start(stack: Stack) -> TestResult<Self> {
        let mut ledger = stack.start_ledger().await?;
        for site in [FIRST, SECOND] {
            stack.add_pinned_client(&mut ledger, site)?;
        }
        stack.wait_until_settled().await?;
        stack.wait_for_writes(&ledger, STEADY_WRITES, SCENARIO_TIMEOUT).await?;
        Ok(Self {
            began: ledger.running.now(),
            before: stack.read_group().await?.status.emergency.map(|run| run.run_id),
            stack,
            ledger,
        })
    }

    /// Starts measuring the write outage.
    pub(crate) fn start_measuring(&mut self) {
        self.began = self.ledger.running.now();
    }

    /// Waits until an emergency failover has promoted a site and writes have resumed.
    pub(crate) async fn wait_for_promotion(&mut self) -> TestResult<EmergencyFailover> {
        let run = self.stack.wait_for_emergency(self.before, SCENARIO_TIMEOUT).await?;
        self.before = Some(run.run_id);
        self.wait_for_writes().await?;
        Ok(run)
    }

    /// Waits until applications have written for a while.
    pub(crate) async fn wait_for_writes(&self) -> TestResult {
        Ok(self
            .stack
            .wait_for_writes(&self.ledger, STEADY_WRITES, SCENARIO_TIMEOUT)
            .await?)
    }
}

/// Starts a statement as the application and waits until the server is executing it.
pub(crate) async fn start_statement(
    stack: &Stack,
    site: &str,
    statement: &str,
) -> TestResult<JoinHandle<Result<(), mysql_async::Error>>> {
    let mut session = application(stack, site).await?;
    let text = statement.to_owned();
    let mut root = stack.lab().mysql(site).await?;
    let work = tokio::spawn(async move { session.query_drop(text).await });
    eventually("the statement at work", SCENARIO_TIMEOUT, async || {
        let query = "SELECT COUNT(*) FROM information_schema.processlist WHERE info = ?";
        let found: Option<u64> = root.exec_first(query, (statement,)).await?;
        Ok(found.filter(|count| *count > 0).map(drop))
    })
    .await?;
    root.disconnect().await?;
    Ok(work)
}

/// Creates `app.big` on the primary and waits until every site has it.
pub(crate) async fn make_big_table(stack: &Stack) -> TestResult {
    let fill = format!(
        "INSERT INTO app.big (n, text) WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {BIG_TABLE_ROWS}) \
         SELECT n, REPEAT('x', 40) FROM numbers"
    );
    let statements = [
        "CREATE TABLE app.big (id BIGINT AUTO_INCREMENT PRIMARY KEY, n BIGINT, text VARCHAR(200))",
        "SET SESSION cte_max_recursion_depth = 1000000",
        &fill,
    ];
    as_root(stack, FIRST, &statements).await?;
    stack
        .await_replicas(FIRST, &[SECOND, DR_SITE], SCENARIO_TIMEOUT)
        .await?;
    Ok(())
}
