//! Sites that are far from the controllers, and an API server that takes seconds.

use std::time::Duration;

use bloodraven_stack::Stack;
use bloodraven_stack::lab::{HttpFault, HttpRule, RuleHandle};
use bloodraven_types::{Group, Outcome};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;
use crate::support::{outcome_and_reason, request_and_hold_before_fence, run_failover, wait_for_run};

/// Half of a round trip of 70 ms.
const ONE_WAY_LATENCY: Duration = Duration::from_millis(35);
const IDLE_SESSIONS: u32 = 100;
/// How long a failover may take when every request takes seconds.
const SLOW_RUN_TIMEOUT: Duration = Duration::from_secs(420);

/// The session that holds the sidecar's lock on the first site.
async fn sidecar_session(stack: &Stack) -> TestResult<u64> {
    let mut root = stack.lab().mysql(IAD).await?;
    let session: Option<Option<u64>> = root.query_first("SELECT IS_USED_LOCK('bloodraven.lease')").await?;
    root.disconnect().await?;
    Ok(session.flatten().ok_or("no sidecar holds the lock")?)
}

/// Across 70 ms the drain spares the sidecar, kills 100 idle sessions at once, and does not wait for a client that
/// keeps reconnecting.
#[tokio::test(flavor = "multi_thread")]
async fn the_drain_time_does_not_grow_with_the_sessions() -> TestResult {
    let stack = start(options("far-drain").with_async().with_network()).await?;
    let mut idle = Vec::new();
    for _ in 0..IDLE_SESSIONS {
        idle.push(application(&stack, IAD).await?);
    }
    let sidecar = sidecar_session(&stack).await?;
    let _far = stack.network()?.delay_sites(ONE_WAY_LATENCY);
    let reconnects = async {
        loop {
            if let Ok(mut session) = application(&stack, IAD).await {
                while is_open(&mut session).await {
                    tokio::time::sleep(ONE_WAY_LATENCY).await;
                }
            }
        }
    };
    let ended = tokio::select! { ended = run_failover(&stack, PDX) => ended?, () = reconnects => unreachable!() };

    assert_eq!(
        outcome_and_reason(&ended),
        Some((Outcome::Succeeded, None)),
        "{ended:#?}"
    );
    let drain = ended.drain.ok_or("no drain")?;
    assert_eq!(
        drain.remaining_connections,
        Some(0),
        "the drain ended before its timeout"
    );
    for session in &mut idle {
        assert!(!is_open(session).await);
    }
    assert_eq!(sidecar_session(&stack).await?, sidecar);
    Ok(())
}

/// A primary that restarts becomes writable again across 300 ms, where a login takes longer than a probe may, although
/// the other candidate is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_distant_primary_returns() -> TestResult {
    let stack = start(options("far-return").with_async().with_network()).await?;
    let _far = stack.network()?.delay_sites(Duration::from_millis(150));
    for site in [PDX, IAD] {
        stack.lab().kill(&mysqld(site)).await?;
    }
    stack.lab().start(&mysqld(IAD)).await?;
    wait_for_commit(&stack, IAD).await
}

/// An idle session that the controllers may not kill does not hold up the next planned failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_protected_session_does_not_delay_the_next_failover() -> TestResult {
    let stack = start(options("idle-root").with_spec("connectionDrainTimeout", "10m".into())).await?;
    let mut root = stack.lab().mysql(IAD).await?;
    fail_over_to(&stack, PDX).await?;
    wait_for_site(&stack, IAD, "replicating", |status| status.replicating).await?;
    fail_over_to(&stack, IAD).await?;
    assert!(is_open(&mut root).await);
    Ok(())
}

fn slow_down(stack: &Stack, methods: &[&str], latency: Duration) -> TestResult<Vec<RuleHandle>> {
    let proxy = stack.api_faults()?;
    Ok(methods
        .iter()
        .map(|method| proxy.rule(HttpRule::new(HttpFault::Delay(latency)).method(method)))
        .collect())
}

const WRITE_METHODS: [&str; 3] = ["PUT", "PATCH", "POST"];

/// A planned failover succeeds when writes take 0.6 s, is refused before the fence when they take 2 s, and still ends
/// with a writer when they become that slow after admission.
#[tokio::test(flavor = "multi_thread")]
async fn a_planned_failover_copes_with_a_slow_api_server() -> TestResult {
    let stack = start(options("slow-api").with_api_faults().with_gates()).await?;
    let slow = slow_down(&stack, &WRITE_METHODS, Duration::from_millis(600))?;
    let ended = wait_for_run(&stack, &stack.request_failover(PDX).await?, SLOW_RUN_TIMEOUT).await?;
    assert_eq!(outcome_and_reason(&ended), Some((Outcome::Succeeded, None)));
    wait_for_commit(&stack, PDX).await?;
    drop(slow);
    stack.wait_until_settled().await?;

    let slow = slow_down(&stack, &WRITE_METHODS, Duration::from_secs(2))?;
    let asked = stack.request_failover(IAD).await?;
    let is_named = |group: &Group| {
        asked.run(group).is_some_and(|run| {
            run.admission
                .wait_detail
                .as_ref()
                .is_some_and(|detail| detail.contains("API server"))
        })
    };
    stack
        .wait_until("the wait for the API server", SCENARIO_TIMEOUT, is_named)
        .await?;
    drop(slow);
    assert_eq!(
        outcome_and_reason(&wait_for_run(&stack, &asked, SCENARIO_TIMEOUT).await?),
        Some((Outcome::Succeeded, None))
    );
    crate::support::wait_until_active(&stack, IAD).await?;
    stack.wait_until_settled().await?;

    let (asked, fence) = request_and_hold_before_fence(&stack, PDX).await?;
    let _slow = slow_down(&stack, &WRITE_METHODS, Duration::from_millis(1_500))?;
    drop(fence);
    assert_eq!(
        outcome_and_reason(&wait_for_run(&stack, &asked, SLOW_RUN_TIMEOUT).await?),
        Some((Outcome::Succeeded, None))
    );
    wait_for_commit(&stack, PDX).await
}

/// An emergency failover ends when every request to the API server takes 3 s.
#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_failover_copes_with_a_slow_api_server() -> TestResult {
    let stack = start(
        bloodraven_stack::StackOptions::for_test("slow-emergency")
            .with_cooldown()
            .with_api_faults(),
    )
    .await?;
    let _slow = slow_down(&stack, &["GET", "PUT", "PATCH", "POST"], Duration::from_secs(3))?;
    stack.lab().kill(&mysqld(IAD)).await?;

    stack.wait_for_emergency(None, SLOW_RUN_TIMEOUT).await?;
    wait_for_commit(&stack, PDX).await
}
