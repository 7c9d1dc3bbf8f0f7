//! Faults that must not cause a failover: a brief pause of the primary, as in a live migration or a disk stall, and a
//! replication error on a replica.

use std::time::{Duration, Instant};

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::enums::ConvergenceState;

use crate::one_writer::fixture::{
    FIRST, MAX_WRITE_GAP, SCENARIO_TIMEOUT, SECOND, TestResult, as_root, lossless_within, mysqld, run_scenario,
    run_scenario_on,
};
use crate::support::execute_with_retries;

/// Duration of each pause.
const PAUSE_DURATION: Duration = Duration::from_secs(2);
/// How long the replication error is observed: long enough for several restarts of the replica's threads.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(20);

/// Pauses of the primary that are shorter than its lease cause no fence and no promotion. A replication error stays in
/// the status across thread restarts, blocks no writes, and clears once the conflicting table is dropped.
/// spec: X-LEASE-05
#[tokio::test(flavor = "multi_thread")]
async fn a_pause_within_the_lease_causes_no_fence() -> TestResult {
    let name = "the primary paused for 2 s, three times";
    let options = StackOptions::for_test("pauses").with_async().with_cooldown();
    let promise = lossless_within(PAUSE_DURATION.saturating_add(MAX_WRITE_GAP));
    let stack = run_scenario(name, options, promise, async |fixture| {
        for _ in 0..3 {
            fixture.stack.lab().pause(&mysqld(FIRST)).await?;
            tokio::time::sleep(PAUSE_DURATION).await;
            fixture.stack.lab().resume(&mysqld(FIRST)).await?;
            fixture.wait_for_writes().await?;
        }
        fixture.stack.wait_until_settled().await?;
        let status = fixture.stack.read_group().await?.status;
        if status.last_failover.is_some() || status.reassert.is_some() {
            return Err(format!("{:?} {:?}", status.emergency, status.reassert).into());
        }
        let (_, metrics) = fixture.stack.fetch_sidecar_admin(FIRST, "/metrics").await?;
        if !metrics
            .lines()
            .any(|line| line == "bloodraven_sidecar_self_fences_total 0")
        {
            return Err("the sidecar has fenced its server".into());
        }
        Ok(FIRST.to_owned())
    })
    .await?;
    let name = "a replica stops with error 1050";
    let stack = run_scenario_on(name, stack, lossless_within(MAX_WRITE_GAP), async |fixture| {
        let unlogged = "SET SESSION sql_log_bin = 0";
        let create = "CREATE TABLE IF NOT EXISTS app.own (id BIGINT PRIMARY KEY)";
        let (open, shut) = ("SET GLOBAL super_read_only = OFF", "SET GLOBAL super_read_only = ON");
        // Retry, because the sidecar fences a replica that it finds writable.
        execute_with_retries(&fixture.stack, SECOND, &[unlogged, open, create, shut]).await?;
        as_root(&fixture.stack, FIRST, &["CREATE TABLE app.own (id BIGINT PRIMARY KEY)"]).await?;
        fixture
            .stack
            .wait_until("the error in the status", SCENARIO_TIMEOUT, has_replication_error)
            .await?;
        assert_error_persists(&fixture.stack).await?;
        let remove = "DROP TABLE IF EXISTS app.own";
        execute_with_retries(&fixture.stack, SECOND, &[unlogged, open, remove, shut]).await?;
        let follows = |group: &Group| {
            let known = group.status.sites.iter().find(|known| known.name == SECOND);
            known.is_some_and(|known| known.source_convergence_state == Some(ConvergenceState::Converged))
        };
        // The restart backoff has grown by now.
        fixture
            .stack
            .wait_until("replication running again", SCENARIO_TIMEOUT * 2, follows)
            .await?;
        fixture.wait_for_writes().await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

fn has_replication_error(group: &Group) -> bool {
    let known = group.status.sites.iter().find(|known| known.name == SECOND);
    let message = known.and_then(|known| known.message.as_deref());
    message.is_some_and(|message| message.contains("1050"))
}

/// Checks that the status shows the error on every poll.
async fn assert_error_persists(stack: &Stack) -> TestResult {
    let end = Instant::now() + OBSERVATION_PERIOD;
    while Instant::now() < end {
        let group = stack.read_group().await?;
        if !has_replication_error(&group) {
            return Err(format!("the error is hidden: {:?}", group.status.sites).into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
