//! A cache master that is restarted: sessions are kept, or their loss is reported.

use bloodraven_stack::lab::{CacheProgram, ProcessName};
use bloodraven_stack::{Program, Stack, metric};
use bloodraven_types::Group;
use bloodraven_types::group::CACHE_READY_CONDITION;
use serde_json::json;

use super::{SOON, are_written, is_ready_at, stored_sessions, up};
use crate::support::{TestResult, event, events, eventually, patch_spec, plugin};

fn master_id(group: &Group) -> Option<String> {
    group.status.dragonfly.as_ref()?.master_replication_id.clone()
}

/// A Dragonfly master keeps its role after a clean restart, and is replaced after a crash without splitting its
/// clients.
/// spec: X-CCH-01, X-CCH-03; report: B66, B67
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_dragonfly_loses_no_stored_session() -> TestResult {
    let stack = up("cache-again", CacheProgram::any_dragonfly(), "Fail").await?;
    a_complete_snapshot_keeps_the_role(&stack).await?;
    an_old_snapshot_is_superseded(&stack).await?;
    assert!(events(&stack, "DragonflyReplicaUnprotected").await?.is_empty());
    assert!(events(&stack, "DragonflyStaleMasterDetected").await?.is_empty());
    dead_caches_are_shown(&stack).await?;
    stack.down().await?;
    Ok(())
}

async fn a_complete_snapshot_keeps_the_role(stack: &Stack) -> TestResult {
    let sessions = stored_sessions(stack).await?;
    let before = master_id(&is_ready_at(stack, "iad").await?);
    // A supervisor restarts the cache before it is declared down. A busy test machine may not, so pause the promoter.
    stack.pause(Program::DragonflyPromoter)?;
    stack.lab().stop(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    stack.resume(Program::DragonflyPromoter)?;
    stack
        .wait_until("the new process", SOON, |group| master_id(group) != before)
        .await?;
    is_ready_at(stack, "iad").await?;
    assert!(events(stack, "DragonflyPromotionStarted").await?.is_empty());
    assert!(events(stack, "DragonflySessionsLost").await?.is_empty());
    assert_eq!(sessions.stop(stack, "pdx").await?.lost(), 0);
    Ok(())
}

async fn an_old_snapshot_is_superseded(stack: &Stack) -> TestResult {
    let stored = stored_sessions(stack).await?;
    stack.pause(Program::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    // This client is connected to the restarted master, which soon has as many keys as its replicas.
    let connected = stack.start_sessions()?;
    are_written(&connected).await?;
    stack.resume(Program::DragonflyPromoter)?;
    let settled = async {
        event(stack, "DragonflySessionsLost", "lost data in a restart").await?;
        event(
            stack,
            "DragonflyOldSiteReconfigured",
            "\"iad\" was reconfigured as a replica",
        )
        .await?;
        let on_old_master = connected.acknowledged();
        // The cache then returns to the primary's site.
        event(stack, "DragonflyPromotionSucceeded", "\"iad\" took over").await?;
        is_ready_at(stack, "iad").await?;
        are_written(&connected).await?;
        TestResult::Ok(on_old_master)
    };
    let on_old_master = stack.with_cache_supervisor(settled).await??;
    assert_eq!(stored.stop(stack, "iad").await?.lost(), 0);
    let report = connected.stop(stack, "iad").await?;
    assert!(report.lost() <= on_old_master, "{on_old_master}: {report:?}");
    Ok(())
}

async fn dead_caches_are_shown(stack: &Stack) -> TestResult {
    for node in stack.lab().valkey_nodes().iter().rev() {
        stack.lab().kill(&ProcessName::valkey(&node.site)).await?;
    }
    let has_no_master = |group: &Group| {
        let condition = group.condition(CACHE_READY_CONDITION);
        condition.is_some_and(|condition| condition.status == "False" && condition.reason == "NoMaster")
    };
    stack.wait_until("CacheReady=False", SOON, has_no_master).await?;
    let (_, said) = plugin(stack, &["status", "orders"]).await?;
    assert!(
        said.contains("Cache: Degraded") && said.contains("no server is listening"),
        "{said}"
    );
    measures(stack, "bloodraven_dragonfly_master_up", 0.0).await?;
    // A cache that was removed must not keep its alert firing.
    patch_spec(stack, &json!({ "dragonfly": { "enabled": false } })).await?;
    measures(stack, "bloodraven_dragonfly_master_up", f64::NAN).await
}

/// Valkey's replicas copy a master that has restarted empty. The loss is reported and counted.
/// spec: X-CCH-03; report: B66
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_that_cannot_be_prevented_is_reported() -> TestResult {
    let stack = up("cache-loss", CacheProgram::Valkey, "Fail").await?;
    stored_sessions(&stack).await?;
    // The repair of this misdirected replica proves that the promoter has polled, and counted the keys, since the
    // write.
    let pdx = super::address(&stack, "pdx")?;
    stack
        .ask_cache::<()>("ord", &["REPLICAOF", &pdx.ip().to_string(), &pdx.port().to_string()])
        .await?;
    event(
        &stack,
        "DragonflyOldSiteReconfigured",
        "\"ord\" was reconfigured as a replica",
    )
    .await?;
    is_ready_at(&stack, "iad").await?;
    stack.pause(Program::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    for site in ["pdx", "ord"] {
        let is_empty = async || Ok((stack.ask_cache::<u64>(site, &["DBSIZE"]).await.ok() == Some(0)).then_some(()));
        eventually("an emptied replica", SOON, is_empty).await?;
    }
    stack.resume(Program::DragonflyPromoter)?;
    event(&stack, "DragonflySessionsLost", "has 0 keys").await?;
    measures(&stack, "bloodraven_dragonfly_session_losses_total", 1.0).await?;
    stack.down().await?;
    Ok(())
}

async fn measures(stack: &Stack, name: &str, value: f64) -> TestResult {
    let key = stack.key();
    let series = format!("{name}{{namespace=\"{}\",group=\"{}\"}}", key.namespace, key.name);
    let has_value = async || {
        let metrics = stack.admin(Program::DragonflyPromoter, "/metrics").await?;
        Ok((metric(&metrics, &series).map(|found| found.to_string()) == Some(value.to_string())).then_some(()))
    };
    eventually(name, SOON, has_value).await
}
