//! An unhealthy cache is repaired, skipped or rejected before MySQL is fenced.

use bloodraven_stack::Stack;
use bloodraven_stack::lab::{CacheImplementation, ProcessName};
use bloodraven_types::record::Sessions;
use bloodraven_types::{Outcome, PlannedFailover, Reason};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::{
    WAIT_TIMEOUT, address, fail_over_to, up, wait_for_session_writes, wait_until_ready_at, write_replicated_sessions,
};
use crate::support::{TestResult, eventually, outcome_and_reason, patch_spec, plugin};

fn sessions(run: &PlannedFailover) -> Option<Sessions> {
    run.dragonfly.as_ref()?.sessions
}

/// A dead target cache fails the request under `Fail` and is skipped under `Proceed`, as the dry run predicts, and the
/// cache follows the primary once it is back.
/// spec: X-CCH-02, PF-DFY-08, PF-TOP-08
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cache_is_not_waited_for() -> TestResult {
    let stack = up("cache-sick", CacheImplementation::any_dragonfly(), "Fail").await?;
    let stored = write_replicated_sessions(&stack).await?;
    stack.lab().kill(&ProcessName::valkey("pdx")).await?;
    let dry_run = async || plugin(&stack, &["promote", "orders", "pdx", "--dry-run"]).await;
    let (code, output) = dry_run().await?;
    assert!(code == Some(1) && output.contains("onSyncTimeout: Fail"), "{output}");
    let run = fail_over_to(&stack, "pdx").await?;
    assert_eq!(
        outcome_and_reason(&run).and_then(|(_, reason)| reason),
        Some(Reason::TargetUnhealthy),
        "{run:#?}"
    );
    assert_eq!(run.fence, None);

    patch_spec(
        &stack,
        &json!({ "dragonfly": { "plannedFailover": { "onSyncTimeout": "Proceed" } } }),
    )
    .await?;
    let (code, output) = dry_run().await?;
    assert!(code == Some(0) && output.contains("onSyncTimeout: Proceed"), "{output}");
    let run = fail_over_to(&stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let cache = run.dragonfly.as_ref().ok_or("no cache in the run")?;
    assert_eq!((cache.sync_wait_start_time, cache.sessions), (None, None), "{run:#?}");
    let (_, output) = plugin(&stack, &["status", "orders"]).await?;
    assert!(output.contains("the cache was not moved"), "{output}");

    stack
        .with_cache_supervisor(wait_until_ready_at(&stack, "pdx"))
        .await??;
    assert_eq!(stored.stop(&stack, "pdx").await?.lost(), 0);
    stack.down().await?;
    Ok(())
}

/// A client that does not read its replies is disconnected before the fence, and the cache moves. spec: X-CCH-02
#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_client_does_not_block_the_takeover() -> TestResult {
    let stack = up("cache-stall", CacheImplementation::any_dragonfly(), "Fail").await?;
    stack
        .query_cache::<()>("iad", &["SET", "large", &"x".repeat(1 << 20)])
        .await?;
    let mut client = TcpStream::connect(address(&stack, "iad")?).await?;
    let password = &stack.lab().credentials().valkey.password;
    client
        .write_all(format!("AUTH {password}\r\n{}", "GET large\r\n".repeat(200)).as_bytes())
        .await?;
    let is_stalled = async || {
        let list: String = stack.query_cache("iad", &["CLIENT", "LIST"]).await?;
        let mut waits = list
            .split_whitespace()
            .filter_map(|field| field.strip_prefix("send-wait-time="));
        Ok(waits.any(|seconds| seconds != "0").then_some(()))
    };
    eventually("a stalled client", WAIT_TIMEOUT, is_stalled).await?;
    let run = fail_over_to(&stack, "pdx").await?;
    assert_eq!(sessions(&run), Some(Sessions::Preserved), "{run:#?}");
    stack.down().await?;
    Ok(())
}

/// Twenty failovers without a pause lose no session in any of four databases on Dragonfly. spec: X-CCH-02
#[tokio::test(flavor = "multi_thread")]
async fn dragonfly_survives_twenty_failovers() -> TestResult {
    let stack = up("cache-df20", CacheImplementation::any_dragonfly(), "Fail").await?;
    stack.with_cache_supervisor(twenty_failovers(&stack)).await??;
    stack.down().await?;
    Ok(())
}

/// Twenty failovers without a pause lose no session in any of four databases on Valkey. spec: X-CCH-02, X-VK-01
#[tokio::test(flavor = "multi_thread")]
async fn valkey_survives_twenty_failovers() -> TestResult {
    let stack = up("cache-vk20", CacheImplementation::Valkey, "Fail").await?;
    twenty_failovers(&stack).await?;
    stack.down().await?;
    Ok(())
}

async fn twenty_failovers(stack: &Stack) -> TestResult {
    let writer = stack.start_sessions()?;
    wait_for_session_writes(&writer).await?;
    for target in ["pdx", "iad"].into_iter().cycle().take(20) {
        let run = fail_over_to(stack, target).await?;
        assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
        assert_eq!(sessions(&run), Some(Sessions::Preserved), "{run:#?}");
    }
    wait_until_ready_at(stack, "iad").await?;
    wait_for_session_writes(&writer).await?;
    let report = writer.stop(stack, "iad").await?;
    println!("{report:?}");
    assert_eq!(report.lost(), 0, "{report:?}");
    Ok(())
}
