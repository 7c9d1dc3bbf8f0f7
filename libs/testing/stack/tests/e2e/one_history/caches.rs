//! A cache that has missed writes neither replaces nor overwrites a more complete one.

use std::time::Duration;

use bloodraven_stack::lab::{CacheImplementation, ProcessName};
use bloodraven_stack::{Component, Stack};
use bloodraven_types::Group;

use crate::cache::{address, up, wait_until_ready_at};
use crate::support::{TestResult, events, eventually};

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const OLD_KEYS: u64 = 20;
const NEW_KEYS: u64 = 500;

/// While a Valkey master restarts, the writes that only it and the disaster recovery site have survive. spec: X-CCH-01
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_valkey_overwrites_nothing() -> TestResult {
    the_complete_replica_passes_on_its_data(CacheImplementation::Valkey).await
}

/// The same holds for Dragonfly. spec: X-CCH-01
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_dragonfly_overwrites_nothing() -> TestResult {
    the_complete_replica_passes_on_its_data(CacheImplementation::any_dragonfly()).await
}

async fn the_complete_replica_passes_on_its_data(engine: CacheImplementation) -> TestResult {
    let stack = start(engine).await?;
    miss_writes(&stack, &["pdx"]).await?;
    wait_for_keys(&stack, "ord", OLD_KEYS + NEW_KEYS).await?;
    // The link of `ord` was broken for a moment too. Until a poll shows that it has caught up, no replica counts as complete.
    let is_only_pdx_behind = |group: &Group| {
        let sites = group.status.dragonfly.iter().flat_map(|status| &status.sites);
        sites.filter(|site| site.behind).map(|site| &site.name).eq(["pdx"])
    };
    stack
        .wait_until("only pdx being behind", WAIT_TIMEOUT, is_only_pdx_behind)
        .await?;
    stop_master(&stack).await?;
    let has_moved = async || {
        Ok(stack
            .cache_target()
            .filter(|target| Some(*target) != address(&stack, "iad").ok()))
    };
    assert_eq!(
        eventually("a new master", WAIT_TIMEOUT, has_moved).await?,
        address(&stack, "pdx")?
    );
    assert_eq!(count_keys(&stack, "pdx").await?, OLD_KEYS + NEW_KEYS);
    stack
        .with_cache_supervisor(assert_complete(&stack, OLD_KEYS + NEW_KEYS))
        .await??;
    Ok(stack.down().await?)
}

/// If every replica has missed writes, the master is awaited, and a key that it has deleted does not count against it. spec: X-CCH-01
#[tokio::test(flavor = "multi_thread")]
async fn stale_caches_wait_for_their_master() -> TestResult {
    let stack = start(CacheImplementation::any_dragonfly()).await?;
    miss_writes(&stack, &["pdx", "ord"]).await?;
    stack.query_cache::<()>("iad", &["DEL", "0"]).await?;
    let are_both_behind = |group: &Group| {
        let sites = group.status.dragonfly.iter().flat_map(|status| &status.sites);
        sites.filter(|site| site.link_status.as_deref() == Some("down")).count() == 2
    };
    stack
        .wait_until("two broken links", WAIT_TIMEOUT, are_both_behind)
        .await?;
    stop_master(&stack).await?;
    wait_for_any_event(&stack, &["DragonflyPromotionDeferred", "DragonflyPromotionSucceeded"]).await?;
    stack
        .with_cache_supervisor(assert_complete(&stack, OLD_KEYS + NEW_KEYS - 1))
        .await??;
    assert!(events(&stack, "DragonflyPromotionStarted").await?.is_empty());
    Ok(stack.down().await?)
}

/// If the replicas fell behind unobserved, the returning master keeps its data, and an administrator can choose it. spec: X-CCH-01
#[tokio::test(flavor = "multi_thread")]
async fn a_larger_cache_is_left_to_an_administrator() -> TestResult {
    let stack = start(CacheImplementation::Valkey).await?;
    stack.pause(Component::DragonflyPromoter)?;
    miss_writes(&stack, &["pdx", "ord"]).await?;
    stop_master(&stack).await?;
    stack.resume(Component::DragonflyPromoter)?;
    let (iad, pdx) = (address(&stack, "iad")?, address(&stack, "pdx")?);
    eventually("a new master", WAIT_TIMEOUT, async || {
        Ok(stack.cache_target().filter(|target| *target == pdx))
    })
    .await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    let is_decided = async || {
        let is_reported = !events(&stack, "DragonflyStaleMasterDetected").await?.is_empty();
        Ok(count_keys(&stack, "iad")
            .await
            .ok()
            .filter(|keys| is_reported || *keys <= OLD_KEYS))
    };
    assert_eq!(
        eventually("a decision", WAIT_TIMEOUT, is_decided).await?,
        OLD_KEYS + NEW_KEYS
    );

    stack
        .query_cache::<()>("pdx", &["REPLICAOF", &iad.ip().to_string(), &iad.port().to_string()])
        .await?;
    assert_complete(&stack, OLD_KEYS + NEW_KEYS).await?;
    Ok(stack.down().await?)
}

/// A master that restarts from a snapshot with all keys but an old value does not overwrite its replicas. spec: X-CCH-01
#[tokio::test(flavor = "multi_thread")]
async fn old_cache_values_overwrite_nothing() -> TestResult {
    let stack = start(CacheImplementation::any_dragonfly()).await?;
    stack.query_cache::<()>("iad", &["SAVE"]).await?;
    stack.query_cache::<()>("iad", &["SET", "7", "updated"]).await?;
    let read = async |site| stack.query_cache::<String>(site, &["GET", "7"]).await;
    eventually("the update", WAIT_TIMEOUT, async || {
        Ok((read("pdx").await? == "updated").then_some(()))
    })
    .await?;
    let master_id = |group: &Group| group.status.dragonfly.as_ref()?.master_replication_id.clone();
    let before = master_id(&stack.read_group().await?);
    stack.pause(Component::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    stack.resume(Component::DragonflyPromoter)?;
    stack
        .wait_until("a new master", WAIT_TIMEOUT, |group| master_id(group) != before)
        .await?;
    stack.with_cache_supervisor(assert_complete(&stack, OLD_KEYS)).await??;
    assert_eq!(read("iad").await?, "updated");
    Ok(stack.down().await?)
}

async fn start(engine: CacheImplementation) -> TestResult<Stack> {
    let is_valkey = engine == CacheImplementation::Valkey;
    let stack = up("cache-stale", engine, "Fail").await?;
    write_keys(&stack, 0..OLD_KEYS).await?;
    for site in ["pdx", "ord"] {
        wait_for_keys(&stack, site, OLD_KEYS).await?;
        eventually("the replication user", WAIT_TIMEOUT, async || {
            let setting: Vec<String> = stack.query_cache(site, &["CONFIG", "GET", "masteruser"]).await?;
            Ok((!is_valkey || setting.iter().any(|user| user == "bloodraven-replica")).then_some(()))
        })
        .await?;
    }
    wait_until_ready_at(&stack, "iad").await?;
    Ok(stack)
}

/// Breaks the replication links of `sites`, and writes to the master. Bloodraven does not repair another user's credentials.
async fn miss_writes(stack: &Stack, sites: &[&str]) -> TestResult {
    for site in sites {
        stack
            .query_cache::<()>(site, &["CONFIG", "SET", "masteruser", "nobody"])
            .await?;
    }
    // Dragonfly also kills the caller's connection, so there may be no reply.
    let master = address(stack, "iad")?.to_string();
    drop(
        stack
            .query_cache::<()>("iad", &["CLIENT", "KILL", "LADDR", &master])
            .await,
    );
    write_keys(stack, OLD_KEYS..OLD_KEYS + NEW_KEYS).await?;
    for site in sites {
        assert_eq!(count_keys(stack, site).await?, OLD_KEYS, "{site}");
    }
    Ok(())
}

/// Stops the master after it has saved, and lets the replicas connect again.
async fn stop_master(stack: &Stack) -> TestResult {
    stack.query_cache::<()>("iad", &["SAVE"]).await?;
    stack.lab().stop(&ProcessName::valkey("iad")).await?;
    for site in ["pdx", "ord"] {
        stack
            .query_cache::<()>(site, &["CONFIG", "SET", "masteruser", "default"])
            .await?;
    }
    Ok(())
}

async fn assert_complete(stack: &Stack, keys: u64) -> TestResult {
    wait_until_ready_at(stack, "iad").await?;
    for site in ["iad", "pdx", "ord"] {
        assert_eq!(count_keys(stack, site).await?, keys, "{site}");
    }
    Ok(())
}

async fn write_keys(stack: &Stack, keys: std::ops::Range<u64>) -> TestResult {
    for key in keys {
        stack
            .query_cache::<()>("iad", &["SET", &key.to_string(), "session"])
            .await?;
    }
    Ok(())
}

async fn count_keys(stack: &Stack, site: &str) -> TestResult<u64> {
    Ok(stack.query_cache(site, &["DBSIZE"]).await?)
}

async fn wait_for_keys(stack: &Stack, site: &str, keys: u64) -> TestResult {
    let has_keys = async || Ok((count_keys(stack, site).await.ok() == Some(keys)).then_some(()));
    eventually(&format!("{keys} keys at {site}"), WAIT_TIMEOUT, has_keys).await
}

async fn wait_for_any_event(stack: &Stack, reasons: &[&str]) -> TestResult {
    let is_emitted = async || {
        for reason in reasons {
            if !events(stack, reason).await?.is_empty() {
                return Ok(Some(()));
            }
        }
        Ok(None)
    };
    eventually(&reasons.join(" or "), WAIT_TIMEOUT, is_emitted).await
}

/// Valkey's replicas keep their data when the master restarts empty, even with a stored user and no controller. spec: X-CCH-01; report: B66
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_restart_overwrites_nothing() -> TestResult {
    let stack = start(CacheImplementation::Valkey).await?;
    let password = async |site| {
        stack
            .query_cache::<Vec<String>>(site, &["CONFIG", "GET", "masterauth"])
            .await
    };
    let stored = password("pdx").await?;
    stack.query_cache::<()>("iad", &["CONFIG", "REWRITE"]).await?;
    for site in ["pdx", "ord"] {
        eventually("a new password", WAIT_TIMEOUT, async || {
            Ok((password(site).await? != stored).then_some(()))
        })
        .await?;
    }
    stack.pause(Component::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    eventually("a replica's attempt to connect", WAIT_TIMEOUT, async || {
        let info: String = stack.query_cache("iad", &["INFO"]).await?;
        Ok((info.contains("WRONGPASS") || info.contains("state=online")).then_some(()))
    })
    .await?;
    stack.resume(Component::DragonflyPromoter)?;
    wait_for_keys(&stack, "iad", OLD_KEYS).await?;
    assert_complete(&stack, OLD_KEYS).await?;
    Ok(stack.down().await?)
}

/// A master that restarts with its data during a claim keeps its later writes, and its replicas receive them.
#[tokio::test(flavor = "multi_thread")]
async fn a_claim_does_not_roll_a_restarted_master_back() -> TestResult {
    let stack = start(CacheImplementation::Valkey).await?;
    crate::fleet::fixture::run(&stack, "claim orders --kind=update --owner=test --ttl=10m").await?;
    let is_paused = |group: &Group| {
        group
            .status
            .dragonfly
            .as_ref()
            .is_some_and(|status| status.message.contains("paused"))
    };
    stack.wait_until("the claim", WAIT_TIMEOUT, is_paused).await?;
    stack.query_cache::<()>("iad", &["SAVE"]).await?;
    stack.pause(Component::DragonflyPromoter)?;
    stack.lab().kill(&ProcessName::valkey("iad")).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    stack.query_cache::<()>("iad", &["DEL", "0"]).await?;
    stack.resume(Component::DragonflyPromoter)?;
    wait_for_keys(&stack, "pdx", OLD_KEYS - 1).await?;
    Ok(stack.down().await?)
}

/// Caches whose replicas cannot be protected from an empty restart are degraded until the master has an append-only file.
#[tokio::test(flavor = "multi_thread")]
async fn a_cache_that_would_erase_its_replicas_is_not_ready() -> TestResult {
    let stack = start(CacheImplementation::Valkey).await?;
    crate::cache::forbid_protection(&stack).await?;
    stack
        .query_cache::<()>("iad", &["CONFIG", "SET", "appendonly", "yes"])
        .await?;
    wait_until_ready_at(&stack, "iad").await?;
    Ok(stack.down().await?)
}
