//! Faults that must not cause a failover: a brief pause of the primary, as in a live migration or a disk stall, and a
//! replication error on a replica.

use std::time::{Duration, Instant};

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::enums::ConvergenceState;

use crate::one_writer::scene::{
    FIRST, PATIENCE, SECOND, TestResult, UNNOTICED, as_root, lossless_within, mysqld, play, play_on,
};
use crate::support::until_done;

/// Duration of each pause.
const PAUSE: Duration = Duration::from_secs(2);
/// How long the replication error is observed: long enough for several restarts of the replica's threads.
const VISIBLE: Duration = Duration::from_secs(20);

/// Pauses of the primary that are shorter than its lease cause no fence and no promotion. A replication error stays in
/// the status across thread restarts, blocks no writes, and clears once the conflicting table is dropped.
/// spec: X-LEASE-05
#[tokio::test(flavor = "multi_thread")]
async fn a_pause_within_the_lease_costs_no_more_than_itself() -> TestResult {
    let name = "the primary paused for 2 s, three times";
    let options = StackOptions::for_test("pauses").with_defaults();
    let promise = lossless_within(PAUSE.saturating_add(UNNOTICED));
    let stack = play(name, options, promise, async |scene| {
        for _ in 0..3 {
            scene.stack.lab().pause(&mysqld(FIRST)).await?;
            tokio::time::sleep(PAUSE).await;
            scene.stack.lab().resume(&mysqld(FIRST)).await?;
            scene.writes_go_on().await?;
        }
        scene.stack.settled().await?;
        let status = scene.stack.record().await?.status;
        if status.last_failover.is_some() || status.reassert.is_some() {
            return Err(format!("{:?} {:?}", status.emergency, status.reassert).into());
        }
        let (_, metrics) = scene.stack.sidecar_admin(FIRST, "/metrics").await?;
        if !metrics
            .lines()
            .any(|line| line == "bloodraven_sidecar_self_fences_total 0")
        {
            return Err("the sidecar has fenced its server".into());
        }
        Ok(FIRST.to_owned())
    })
    .await?;
    let name = "a follower's replication stops with error 1050";
    let stack = play_on(name, stack, lossless_within(UNNOTICED), async |scene| {
        let unlogged = "SET SESSION sql_log_bin = 0";
        let create = "CREATE TABLE IF NOT EXISTS app.own (id BIGINT PRIMARY KEY)";
        let (open, shut) = ("SET GLOBAL super_read_only = OFF", "SET GLOBAL super_read_only = ON");
        // Retry, because the sidecar fences a replica that it finds writable.
        until_done(&scene.stack, SECOND, &[unlogged, open, create, shut]).await?;
        as_root(&scene.stack, FIRST, &["CREATE TABLE app.own (id BIGINT PRIMARY KEY)"]).await?;
        scene
            .stack
            .wait_until("the error told", PATIENCE, tells_the_error)
            .await?;
        error_stays(&scene.stack).await?;
        let remove = "DROP TABLE IF EXISTS app.own";
        until_done(&scene.stack, SECOND, &[unlogged, open, remove, shut]).await?;
        let follows = |group: &Group| {
            let known = group.status.sites.iter().find(|known| known.name == SECOND);
            known.is_some_and(|known| known.source_convergence_state == Some(ConvergenceState::Converged))
        };
        // The restart backoff has grown by now.
        scene
            .stack
            .wait_until("the follower at work", PATIENCE * 2, follows)
            .await?;
        scene.writes_go_on().await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

fn tells_the_error(group: &Group) -> bool {
    let known = group.status.sites.iter().find(|known| known.name == SECOND);
    let told = known.and_then(|known| known.message.as_deref());
    told.is_some_and(|told| told.contains("1050"))
}

/// Checks that the status shows the error on every poll.
async fn error_stays(stack: &Stack) -> TestResult {
    let end = Instant::now() + VISIBLE;
    while Instant::now() < end {
        let group = stack.record().await?;
        if !tells_the_error(&group) {
            return Err(format!("the error is hidden: {:?}", group.status.sites).into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
