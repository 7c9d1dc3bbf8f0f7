//! Outages of the API server and of the bus.

use std::time::{Duration, Instant};

use bloodraven_stack::StackOptions;
use bloodraven_stack::lab::ProcessName;

use crate::emergency::fixture::{
    DR_SITE, FIRST, Fixture, SECOND, TestResult, assert_loss_within_divergence, assert_one_writer,
    assert_outage_within, is_writable, print_summary,
};
use crate::emergency::sidecars;
use crate::support::{events, eventually, is_interrupted_handshake};

/// Duration of the outage.
const OUTAGE_DURATION: Duration = Duration::from_secs(60);
/// The NATS server numbers.
const NATS_SERVERS: [u8; 3] = [1, 2, 3];
/// The longest gap between writes that an application does not notice as an outage.
const MAX_WRITE_GAP: Duration = Duration::from_secs(3);

/// During a one-minute API server outage, the failsafe of the other candidate's sidecar keeps the primary writable and
/// no site is promoted. The test then reuses the stack to kill the primary's sidecar.
/// spec: X-LEASE-02, SB-01. report: B43, B45
#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_without_the_api_server() -> TestResult {
    let fixture = Fixture::start(StackOptions::for_test("no-api-server").with_async().with_cooldown()).await?;
    fixture.stack.lab().kill(&ProcessName::KubeApiserver).await?;
    tokio::time::sleep(OUTAGE_DURATION).await;
    fixture.stack.lab().start(&ProcessName::KubeApiserver).await?;
    fixture.stack.wait_until_settled().await?;
    let group = fixture.stack.read_group().await?;
    assert_eq!(group.status.emergency, None, "no site was promoted");
    assert!(is_writable(&fixture.stack, FIRST).await?);
    let (stack, report) = fixture.verify_ledger(FIRST, &[SECOND, DR_SITE]).await?;
    assert!(report.is_clean(), "{:?}", report.reasons);
    assert_outage_within(&report, MAX_WRITE_GAP);
    Box::pin(sidecars::a_killed_sidecar_loses_no_write(stack))
        .await?
        .down()
        .await?;
    Ok(())
}

/// Writes continue during a one-minute bus outage; if the primary dies meanwhile, an Event reports the wait and the
/// failover completes once the bus is back.
/// spec: PF-TOP-01, SB-01. report: B53, B54
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_reports_that_it_waits_for_the_bus() -> TestResult {
    let mut fixture = Fixture::start(StackOptions::for_test("no-bus").with_nats_cluster().with_cooldown()).await?;
    let stopped = Instant::now();
    for number in NATS_SERVERS {
        fixture.stack.lab().kill(&ProcessName::Nats(number)).await?;
    }
    let quiet = fixture.ledger.running.acknowledged();
    tokio::time::sleep(OUTAGE_DURATION / 2).await;
    assert!(fixture.ledger.running.acknowledged() > quiet + 1_000, "writes go on");
    let died = fixture.ledger.running.now();
    fixture.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    wait_for_bus_wait_event(&fixture).await?;
    tokio::time::sleep(OUTAGE_DURATION.saturating_sub(stopped.elapsed())).await;
    assert_eq!(fixture.stack.read_group().await?.status.emergency, None);
    for number in NATS_SERVERS {
        fixture.stack.lab().start(&ProcessName::Nats(number)).await?;
    }
    let run = fixture.wait_for_promotion().await?;
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("mysqld SIGKILL without the bus", &run, &report);
    assert_one_writer(&report);
    let longest = report
        .outages
        .iter()
        .filter(|outage| outage.to < died)
        .map(|outage| outage.ms);
    let longest = longest.fold(0.0, f64::max);
    assert!(
        longest < MAX_WRITE_GAP.as_secs_f64() * 1000.0,
        "{longest} ms without a write before the primary died"
    );
    stack.lab().start(&ProcessName::mysql(FIRST)).await?;
    assert_loss_within_divergence(&stack, &report, FIRST, SECOND).await?;
    stack.down_ignoring(is_interrupted_handshake).await?;
    Ok(())
}

/// Waits for the Event which reports that the emergency failover is waiting for the bus.
async fn wait_for_bus_wait_event(fixture: &Fixture) -> TestResult {
    eventually("the Event about the bus", Duration::from_secs(20), async || {
        let waits = events(&fixture.stack, "EmergencyFailoverWaiting").await?;
        Ok(waits.iter().any(|event| event.message.contains("bus")).then_some(()))
    })
    .await
}
