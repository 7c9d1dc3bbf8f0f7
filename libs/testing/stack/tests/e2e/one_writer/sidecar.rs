//! The primary's sidecar restarts or stays down, and the certificates of the sidecars and controllers expire.

use std::time::Duration;

use bloodraven_stack::{Component, Guarantees, Stack, StackOptions};

use crate::one_writer::fixture::{
    FIRST, MAX_WRITE_GAP, SECOND, TestResult, emergency_guarantees, lossless_emergency_guarantees, lossless_within,
    mysqld, options, run_scenario, run_scenario_on,
};

/// Downtime of a restarting sidecar.
const RESTART_DOWNTIME: Duration = Duration::from_millis(1_500);

/// Lifetime of the short-lived certificates: long enough for a freshly started component to read them.
const SHORT_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(20);
/// The default `spec.sidecar.leaseTimeout`, which is longer than the lease in the other scenarios.
const DEFAULT_LEASE: Duration = Duration::from_secs(10);

/// Two restarts of the primary's sidecar within the lease, as in an update followed by a crash, cause no outage and no
/// fence. An emergency failover still works after the original certificates were rotated and have expired; a component
/// that still used them could not end the lease.
/// spec: X-LEASE-06, X-TLS-01
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_sidecar_causes_no_outage() -> TestResult {
    let name = "the primary's sidecar restarted twice";
    let options = StackOptions::for_test("restarts").with_cooldown();
    let stack = run_scenario(name, options, lossless_within(MAX_WRITE_GAP), async |fixture| {
        for _ in 0..2 {
            fixture.stack.kill_sidecar(FIRST).await?;
            tokio::time::sleep(RESTART_DOWNTIME).await;
            fixture.stack.start_sidecar(FIRST)?;
            fixture.wait_for_writes().await?;
            assert_first_is_still_primary(&fixture.stack).await?;
        }
        fixture.wait_for_writes().await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    start_with_expiring_certificates(&stack).await?;
    let name = "the primary killed after the first certificates ended";
    let promise = Guarantees {
        without_writer: emergency_guarantees().without_writer + DEFAULT_LEASE,
        ..lossless_emergency_guarantees()
    };
    let stack = run_scenario_on(name, stack, promise, async |fixture| {
        fixture.start_measuring();
        fixture.stack.lab().kill(&mysqld(FIRST)).await?;
        fixture.wait_for_promotion().await?;
        Ok(SECOND.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// Restarts the other candidate's sidecar and the topology manager with short-lived certificates, rotates the
/// certificates, and waits until the old ones have expired.
async fn start_with_expiring_certificates(stack: &Stack) -> TestResult {
    stack.replace_certificates(Some(SHORT_CERTIFICATE_LIFETIME))?;
    let end = tokio::time::Instant::now() + SHORT_CERTIFICATE_LIFETIME;
    stack.kill_sidecar(SECOND).await?;
    stack.start_sidecar(SECOND)?;
    stack.kill(Component::TopologyManager).await?;
    stack.start(Component::TopologyManager).await?;
    stack.replace_certificates(None)?;
    tokio::time::sleep_until(end + Duration::from_secs(1)).await;
    Ok(())
}

/// When the primary's sidecar stays down while every server is healthy, another site takes over after the lease
/// expires.
/// spec: X-NOW-01, X-LEASE-06
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_that_stays_down_causes_a_failover() -> TestResult {
    let name = "the primary's sidecar stays down";
    let stack = run_scenario(
        name,
        options("no-sidecar").with_async(),
        lossless_emergency_guarantees(),
        async |fixture| {
            fixture.stack.kill_sidecar(FIRST).await?;
            fixture.wait_for_promotion().await?;
            Ok(SECOND.to_owned())
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

/// Checks that the first site is still the primary of a settled group and that no emergency failover has started.
async fn assert_first_is_still_primary(stack: &Stack) -> TestResult {
    let active = stack.wait_until_settled().await?;
    if active == FIRST && stack.read_group().await?.status.emergency.is_none() {
        return Ok(());
    }
    Err(format!("{active} is primary").into())
}
