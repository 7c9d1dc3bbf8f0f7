//! The primary's sidecar restarts or stays down, and the certificates of the sidecars and controllers expire.

use std::time::Duration;

use bloodraven_stack::{Program, Promise, Stack, StackOptions};

use crate::one_writer::scene::{
    FIRST, SECOND, TestResult, UNNOTICED, emergency, lossless_emergency, lossless_within, mysqld, options, play,
    play_on,
};

/// Downtime of a restarting sidecar.
const RESTART: Duration = Duration::from_millis(1_500);

/// Lifetime of the short-lived certificates: long enough for a freshly started component to read them.
const SHORT: Duration = Duration::from_secs(20);
/// The default `spec.sidecar.leaseTimeout`, which is longer than the lease in the other scenarios.
const DEFAULT_LEASE: Duration = Duration::from_secs(10);

/// Two restarts of the primary's sidecar within the lease, as in an update followed by a crash, cause no outage and no
/// fence. An emergency failover still works after the original certificates were rotated and have expired; a component
/// that still used them could not end the lease.
/// spec: X-LEASE-06, X-TLS-01
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_sidecar_costs_no_write() -> TestResult {
    let name = "the primary's sidecar restarted twice";
    let options = StackOptions::for_test("restarts").with_defaults();
    let stack = play(name, options, lossless_within(UNNOTICED), async |scene| {
        for _ in 0..2 {
            scene.stack.kill_sidecar(FIRST).await?;
            tokio::time::sleep(RESTART).await;
            scene.stack.start_sidecar(FIRST)?;
            scene.writes_go_on().await?;
            is_first_still(&scene.stack).await?;
        }
        scene.writes_go_on().await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    begin_with_certificates_that_end(&stack).await?;
    let name = "the primary killed after the first certificates ended";
    let promise = Promise {
        without_writer: emergency().without_writer + DEFAULT_LEASE,
        ..emergency()
    };
    let stack = play_on(name, stack, promise, async |scene| {
        scene.begins();
        scene.stack.lab().kill(&mysqld(FIRST)).await?;
        scene.promoted().await?;
        Ok(SECOND.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// Restarts the other candidate's sidecar and the topology manager with short-lived certificates, rotates the
/// certificates, and waits until the old ones have expired.
async fn begin_with_certificates_that_end(stack: &Stack) -> TestResult {
    stack.replace_certificates(Some(SHORT))?;
    let end = tokio::time::Instant::now() + SHORT;
    stack.kill_sidecar(SECOND).await?;
    stack.start_sidecar(SECOND)?;
    stack.kill(Program::TopologyManager).await?;
    stack.start(Program::TopologyManager).await?;
    stack.replace_certificates(None)?;
    tokio::time::sleep_until(end + Duration::from_secs(1)).await;
    Ok(())
}

/// When the primary's sidecar stays down while every server is healthy, another site takes over after the lease
/// expires.
/// spec: X-NOW-01, X-LEASE-06
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_that_stays_away_is_no_reason_to_have_no_writer() -> TestResult {
    let name = "the primary's sidecar dead for good";
    let stack = play(name, options("no-sidecar"), lossless_emergency(), async |scene| {
        scene.stack.kill_sidecar(FIRST).await?;
        scene.promoted().await?;
        Ok(SECOND.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// Checks that the first site is still the primary of a settled group and that no emergency failover has started.
async fn is_first_still(stack: &Stack) -> TestResult {
    let active = stack.settled().await?;
    if active == FIRST && stack.record().await?.status.emergency.is_none() {
        return Ok(());
    }
    Err(format!("{active} is primary").into())
}
