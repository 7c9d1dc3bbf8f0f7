//! A cache master that is restarted: sessions are kept, or their loss is reported.

use bloodraven_stack::lab::{CacheImplementation, ProcessName};
use bloodraven_stack::{Component, Stack, metric};
use bloodraven_types::Group;
use bloodraven_types::group::CACHE_READY_CONDITION;
use serde_json::json;

use super::{WAIT_TIMEOUT, up, wait_for_session_writes, wait_until_ready_at, write_replicated_sessions};
use crate::support::{TestResult, events, eventually, patch_spec, plugin, wait_for_event};

fn master_id(group: &Group) -> Option<String> {
    group.status.dragonfly.as_ref()?.master_replication_id.clone()
}

/// A Dragonfly master keeps its role after a clean restart, and is replaced after a crash without splitting its
/// clients.
/// spec: X-CCH-01, X-CCH-03; report: B66, B67
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_dragonfly_loses_no_stored_session() -> TestResult {
    let stack = up("cache-again", CacheImplementation::any_dragonfly(), "Fail").await?;
    a_complete_snapshot_keeps_the_role(&stack).await?;
    an_old_snapshot_is_superseded(&stack).await?;
    assert!(events(&stack, "DragonflyReplicaUnprotected").await?.is_empty());
    assert!(events(&stack, "DragonflyStaleMasterDetected").await?.is_empty());
    dead_caches_are_reported(&stack).await?;
    stack.down().await?;
    Ok(())
}

async fn a_complete_snapshot_keeps_the_role(stack: &Stack) -> TestResult {
    let sessions = write_replicated_sessions(stack).await?;
    let before = master_id(&wait_until_ready_at(stack, "iad").await?);
    // A supervisor restarts the cache before it is declared down. A busy test machine may not, so pause the promoter.
    stack.pause(Component::DragonflyPromoter)?;
    stack.lab().stop(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    stack.resume(Component::DragonflyPromoter)?;
    stack
        .wait_until("the new process", WAIT_TIMEOUT, |group| master_id(group) != before)
        .await?;
    wait_until_ready_at(stack, "iad").await?;
    assert!(events(stack, "DragonflyPromotionStarted").await?.is_empty());
    assert!(events(stack, "DragonflySessionsLost").await?.is_empty());
    assert_eq!(sessions.stop(stack, "pdx").await?.lost(), 0);
    Ok(())
}

async fn an_old_snapshot_is_superseded(stack: &Stack) -> TestResult {
    let stored = write_replicated_sessions(stack).await?;
    stack.pause(Component::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    // This client is connected to the restarted master, which soon has as many keys as its replicas.
    let connected = stack.start_sessions()?;
    wait_for_session_writes(&connected).await?;
    stack.resume(Component::DragonflyPromoter)?;
    let settled = async {
        wait_for_event(stack, "DragonflySessionsLost", "lost data in a restart").await?;
        wait_for_event(
            stack,
            "DragonflyOldSiteReconfigured",
            "\"iad\" was reconfigured as a replica",
        )
        .await?;
        let on_old_master = connected.acknowledged();
        // The cache then returns to the primary's site.
        wait_for_event(stack, "DragonflyPromotionSucceeded", "\"iad\" took over").await?;
        wait_until_ready_at(stack, "iad").await?;
        wait_for_session_writes(&connected).await?;
        TestResult::Ok(on_old_master)
    };
    let on_old_master = stack.with_cache_supervisor(settled).await??;
    assert_eq!(stored.stop(stack, "iad").await?.lost(), 0);
    let report = connected.stop(stack, "iad").await?;
    assert!(report.lost() <= on_old_master, "{on_old_master}: {report:?}");
    Ok(())
}

async fn dead_caches_are_reported(stack: &Stack) -> TestResult {
    for node in stack.lab().valkey_nodes().iter().rev() {
        stack.lab().kill(&ProcessName::valkey(&node.site)).await?;
    }
    let has_no_master = |group: &Group| {
        let condition = group.condition(CACHE_READY_CONDITION);
        condition.is_some_and(|condition| condition.status == "False" && condition.reason == "NoMaster")
    };
    stack
        .wait_until("CacheReady=False", WAIT_TIMEOUT, has_no_master)
        .await?;
    let (_, output) = plugin(stack, &["status", "orders"]).await?;
    assert!(
        output.contains("Cache: Degraded") && output.contains("no server is listening"),
        "{output}"
    );
    wait_for_metric(stack, "bloodraven_dragonfly_master_up", 0.0).await?;
    // A cache that was removed must not keep its alert firing.
    patch_spec(stack, &json!({ "dragonfly": { "enabled": false } })).await?;
    wait_for_metric(stack, "bloodraven_dragonfly_master_up", f64::NAN).await
}

/// Unprotected replicas copy a master that has restarted empty. The loss is reported and counted.
/// spec: X-CCH-03; report: B66
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_that_cannot_be_prevented_is_reported() -> TestResult {
    let stack = up("cache-loss", CacheImplementation::Valkey, "Fail").await?;
    write_replicated_sessions(&stack).await?;
    super::forbid_protection(&stack).await?;
    stack.pause(Component::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    for site in ["pdx", "ord"] {
        let is_empty = async || Ok((stack.query_cache::<u64>(site, &["DBSIZE"]).await.ok() == Some(0)).then_some(()));
        eventually("an emptied replica", WAIT_TIMEOUT, is_empty).await?;
    }
    stack.resume(Component::DragonflyPromoter)?;
    wait_for_event(&stack, "DragonflySessionsLost", "has 0 keys").await?;
    wait_for_metric(&stack, "bloodraven_dragonfly_session_losses_total", 1.0).await?;
    stack.down().await?;
    Ok(())
}

async fn wait_for_metric(stack: &Stack, name: &str, value: f64) -> TestResult {
    let key = stack.key();
    let series = format!("{name}{{namespace=\"{}\",group=\"{}\"}}", key.namespace, key.name);
    let has_value = async || {
        let metrics = stack.fetch_admin(Component::DragonflyPromoter, "/metrics").await?;
        Ok((metric(&metrics, &series).map(|found| found.to_string()) == Some(value.to_string())).then_some(()))
    };
    eventually(name, WAIT_TIMEOUT, has_value).await
}
