//! Fixture that runs a scenario and verifies its guarantees.

use std::time::Duration;

use bloodraven_stack::ledger_report::MonotonicTime;
use bloodraven_stack::{Promise, RunningLedger, Situation, Stack, StackOptions};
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
pub(crate) const COPY: &str = "ord";
/// Timeout for an emergency failover or for writes to resume. It exceeds every promised outage, so the ledger measures
/// the whole outage.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// The write lease for scenarios in which it must expire.
const LEASE: Duration = Duration::from_secs(5);
/// The write outage allowed in addition to the lease.
const BESIDE_LEASE: Duration = Duration::from_secs(15);
/// The longest gap between writes that an application does not notice as an outage.
pub(crate) const UNNOTICED: Duration = Duration::from_secs(1);
/// Writes before and after a scenario: two seconds of traffic.
const STEADY: u64 = 200;
/// Maximum length of a failure message in the table, in characters.
const SHOWN: usize = 200;
/// Number of rows in `app.big`.
const BIG: u32 = 262_144;

/// A stack under write load.
pub(crate) struct Scene {
    pub(crate) stack: Stack,
    pub(crate) ledger: RunningLedger,
    began: MonotonicTime,
    before: Option<RunId>,
}

/// Default settings, except for a shorter lease.
pub(crate) fn options(hint: &str) -> StackOptions {
    let sidecar = json!({ "leaseTimeout": format!("{}s", LEASE.as_secs()), "peerCheckInterval": "1s" });
    StackOptions::for_test(hint)
        .with_defaults()
        .with_spec("sidecar", sidecar)
}

/// The guarantee of every emergency failover: a writer within the lease plus 15 s. Without semi-synchronous
/// replication, the old primary's last writes may be lost.
pub(crate) const fn emergency() -> Promise {
    Promise {
        may_lose: true,
        without_writer: LEASE.saturating_add(BESIDE_LEASE),
    }
}

/// Like `emergency`, but no acknowledged write may be lost.
pub(crate) const fn lossless_emergency() -> Promise {
    Promise {
        may_lose: false,
        ..emergency()
    }
}

/// Nothing is lost, and the write outage is no longer than this.
pub(crate) const fn lossless_within(without_writer: Duration) -> Promise {
    Promise {
        may_lose: false,
        without_writer,
    }
}

/// Runs a scenario and verifies it against the acknowledgements since it began. `steps` returns the site that ends up
/// writable. The table row is written even if `steps` fails.
pub(crate) async fn play(
    name: &str,
    options: StackOptions,
    promise: Promise,
    steps: impl AsyncFnOnce(&mut Scene) -> TestResult<String>,
) -> TestResult<Stack> {
    let stack = Box::pin(Stack::up(options)).await?;
    play_on(name, stack, promise, steps).await
}

/// Like `play`, on a running stack whose primary is the first site.
pub(crate) async fn play_on(
    name: &str,
    stack: Stack,
    promise: Promise,
    steps: impl AsyncFnOnce(&mut Scene) -> TestResult<String>,
) -> TestResult<Stack> {
    Box::pin(play_whole(name, stack, promise, steps)).await
}

async fn play_whole(
    name: &str,
    stack: Stack,
    promise: Promise,
    steps: impl AsyncFnOnce(&mut Scene) -> TestResult<String>,
) -> TestResult<Stack> {
    let mut scene = Scene::set(stack).await?;
    let played = Box::pin(steps(&mut scene)).await;
    let Scene {
        stack, ledger, began, ..
    } = scene;
    let (active, failure) = match played {
        Ok(active) => (active, None),
        Err(error) => {
            println!("{name}: {error}");
            let status = stack.record().await?.status;
            let site = status.last_failover.map(|last| last.target).or(status.active_site);
            let site = site.map_or_else(|| FIRST.to_owned(), |site| site.to_string());
            (site, Some(error.to_string()))
        }
    };
    let report = match (stack.judge_by(ledger, &active, &[]).await, &failure) {
        // The ledger cannot be verified against a dead server, and the error from `steps` is more useful.
        (Err(_), Some(failure)) => return Err(failure.clone().into()),
        (report, _) => report?,
    };
    println!("{report}");
    let mut row = Situation::of(name, &report, began, promise);
    row.failure = failure.map(|failure| failure.chars().take(SHOWN).collect());
    println!("{row:?}");
    row.record()?;
    assert_eq!(row.broken(), Vec::<String>::new(), "{name}");
    Ok(stack)
}

impl Scene {
    async fn set(stack: Stack) -> TestResult<Self> {
        let mut ledger = stack.start_ledger().await?;
        for site in [FIRST, SECOND] {
            stack.add_stray(&mut ledger, site)?;
        }
        stack.settled().await?;
        stack.wait_for_writes(&ledger, STEADY, PATIENCE).await?;
        Ok(Self {
            began: ledger.running.now(),
            before: stack.record().await?.status.emergency.map(|run| run.run_id),
            stack,
            ledger,
        })
    }

    /// Starts measuring the write outage.
    pub(crate) fn begins(&mut self) {
        self.began = self.ledger.running.now();
    }

    /// Waits until an emergency failover has promoted a site and writes have resumed.
    pub(crate) async fn promoted(&mut self) -> TestResult<EmergencyFailover> {
        let run = self.stack.wait_for_emergency(self.before, PATIENCE).await?;
        self.before = Some(run.run_id);
        self.writes_go_on().await?;
        Ok(run)
    }

    /// Waits until applications have written for a while.
    pub(crate) async fn writes_go_on(&self) -> TestResult {
        Ok(self.stack.wait_for_writes(&self.ledger, STEADY, PATIENCE).await?)
    }
}

/// Starts a statement as the application and waits until the server is executing it.
pub(crate) async fn at_work(
    stack: &Stack,
    site: &str,
    statement: &str,
) -> TestResult<JoinHandle<Result<(), mysql_async::Error>>> {
    let mut session = application(stack, site).await?;
    let text = statement.to_owned();
    let mut root = stack.lab().mysql(site).await?;
    let work = tokio::spawn(async move { session.query_drop(text).await });
    eventually("the statement at work", PATIENCE, async || {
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
        "INSERT INTO app.big (n, text) WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {BIG}) \
         SELECT n, REPEAT('x', 40) FROM numbers"
    );
    let statements = [
        "CREATE TABLE app.big (id BIGINT AUTO_INCREMENT PRIMARY KEY, n BIGINT, text VARCHAR(200))",
        "SET SESSION cte_max_recursion_depth = 1000000",
        &fill,
    ];
    as_root(stack, FIRST, &statements).await?;
    stack.await_followers(FIRST, &[SECOND, COPY], PATIENCE).await?;
    Ok(())
}
