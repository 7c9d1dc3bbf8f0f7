//! Planned failovers of a busy primary lose nothing and keep the write outage short.

use std::time::Duration;

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Outcome;
use bloodraven_types::enums::ConvergenceState;
use mysql_async::prelude::Queryable as _;
use tokio::task::JoinSet;

use crate::one_writer::fixture::{
    FIRST, Fixture, SCENARIO_TIMEOUT, SECOND, TestResult, application, as_root, eventually, lossless_within,
    make_big_table, run_scenario_on, start_statement,
};
use crate::support::{outcome_and_reason, run_failover, wait_for_run};

/// Maximum write outage for an idle primary on a busy machine.
const MAX_IDLE_OUTAGE: Duration = Duration::from_secs(2);
/// The fence's grace period for running statements, plus `MAX_IDLE_OUTAGE`.
const MAX_BUSY_OUTAGE: Duration = Duration::from_secs(5);
/// Timeout for a run under continuous load.
const LOADED_RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// Workers, and how many rows each can delete.
const WORKERS: u64 = 5;
const ROWS: u64 = 100;
/// How long each DELETE takes.
const DELETE_DURATION: Duration = Duration::from_secs(2);

/// A planned failover loses no write, whatever the primary's workload and settings.
#[tokio::test(flavor = "multi_thread")]
async fn a_busy_primary_loses_nothing() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("busy")).await?;
    let stack = an_alter_table_before_a_failover(stack).await?;
    let stack = a_primary_that_is_never_idle(stack).await?;
    let back = run_failover(&stack, FIRST).await?;
    assert_eq!(outcome_and_reason(&back), Some((Outcome::Succeeded, None)), "{back:#?}");
    stack.wait_until_settled().await?;
    Ok(a_site_that_may_write_without_gtids(stack).await?.down().await?)
}

/// A failover requested during a large `ALTER TABLE` waits until both source and target have finished it, so its write
/// outage is within the limit for an idle primary.
/// spec: X-DDL-01
async fn an_alter_table_before_a_failover(stack: Stack) -> TestResult<Stack> {
    let name = "planned: ALTER TABLE of 262,144 rows";
    run_scenario_on(name, stack, lossless_within(MAX_IDLE_OUTAGE), async |fixture| {
        make_big_table(&fixture.stack).await?;
        fixture.stack.wait_until_settled().await?;
        fixture.start_measuring();
        let alter = start_statement(&fixture.stack, FIRST, "ALTER TABLE app.big ADD INDEX (text)").await?;
        fail_over(fixture, SECOND, SCENARIO_TIMEOUT * 2).await?;
        alter.await??;
        fail_over(fixture, FIRST, SCENARIO_TIMEOUT).await?;
        Ok(FIRST.to_owned())
    })
    .await
}

/// Five workers with overlapping 2 s deletes, so that a statement is always running, do not block a failover
/// indefinitely.
/// spec: X-BUSY-01
async fn a_primary_that_is_never_idle(stack: Stack) -> TestResult<Stack> {
    let name = "planned: five workers with DELETEs of 2 s";
    run_scenario_on(name, stack, lossless_within(MAX_BUSY_OUTAGE), async |fixture| {
        let workers = start_delete_workers(&fixture.stack).await?;
        fixture.start_measuring();
        fail_over(fixture, SECOND, LOADED_RUN_TIMEOUT).await?;
        drop(workers);
        // The former primary's remaining sessions are killed before it starts to replicate.
        fixture
            .stack
            .wait_until("the former primary following", SCENARIO_TIMEOUT, |group| {
                let known = group.status.sites.iter().find(|known| known.name == FIRST);
                known.is_some_and(|known| known.source_convergence_state == Some(ConvergenceState::Converged))
            })
            .await?;
        Ok(SECOND.to_owned())
    })
    .await
}

/// Requests a failover and waits until it has succeeded and writes have resumed.
pub(crate) async fn fail_over(fixture: &Fixture, target: &str, limit: Duration) -> TestResult {
    let asked = fixture.stack.request_failover(target).await?;
    let run = wait_for_run(&fixture.stack, &asked, limit).await?;
    if outcome_and_reason(&run) != Some((Outcome::Succeeded, None)) {
        return Err(format!("{run:#?}").into());
    }
    fixture.wait_for_writes().await
}

/// Starts the workers, which delete until they are dropped or refused.
async fn start_delete_workers(stack: &Stack) -> TestResult<JoinSet<()>> {
    let fill = format!(
        "INSERT INTO app.jobs WITH RECURSIVE numbers (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM numbers WHERE n + 1 < {}) \
         SELECT n FROM numbers",
        WORKERS * ROWS
    );
    as_root(stack, FIRST, &["CREATE TABLE app.jobs (id BIGINT PRIMARY KEY)", &fill]).await?;
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        let mut session = application(stack, FIRST).await?;
        workers.spawn(async move {
            for row in worker * ROWS..(worker + 1) * ROWS {
                let statement = format!(
                    "DELETE FROM app.jobs WHERE id = {row} AND SLEEP({}) = 0",
                    DELETE_DURATION.as_secs()
                );
                if session.query_drop(statement).await.is_err() {
                    return;
                }
            }
        });
        let stagger = u32::try_from(WORKERS)?;
        tokio::time::sleep(DELETE_DURATION / stagger).await;
    }
    Ok(workers)
}

/// A site that may write without GTIDs cannot be compared, so the failover is refused before the fence, with the site
/// and the setting named.
/// spec: X-GTID-01
async fn a_site_that_may_write_without_gtids(stack: Stack) -> TestResult<Stack> {
    let name = "planned: gtid_mode=ON_PERMISSIVE at a site";
    run_scenario_on(name, stack, lossless_within(MAX_IDLE_OUTAGE), async |fixture| {
        as_root(&fixture.stack, FIRST, &["SET GLOBAL gtid_mode = ON_PERMISSIVE"]).await?;
        fixture.start_measuring();
        let asked = fixture.stack.request_failover(SECOND).await?;
        let reported = eventually("the refusal by name", SCENARIO_TIMEOUT, async || {
            let group = fixture.stack.read_group().await?;
            let run = asked.run(&group).ok_or("no run")?;
            if run.fence.is_some() {
                return Err("the primary was fenced".into());
            }
            let reported = format!("{} {:?}", run.message, run.admission);
            Ok((reported.contains("gtid_mode") && reported.contains(FIRST)).then_some(reported))
        })
        .await?;
        println!("{reported}");
        fixture.wait_for_writes().await?;
        Ok(FIRST.to_owned())
    })
    .await
}
