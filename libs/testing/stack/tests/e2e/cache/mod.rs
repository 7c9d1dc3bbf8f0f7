//! The cache on real servers. Tests that inject no fault into the stand-in use the real Dragonfly that
//! `BLOODRAVEN_DRAGONFLY` names.

mod admission;
mod restarts;
mod takeovers;
mod upgrades;

use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_stack::lab::CacheImplementation;
use bloodraven_stack::{SessionWriter, Stack, StackOptions};
use bloodraven_types::cache::{CachePhase, CacheSiteRole};
use bloodraven_types::{Group, PlannedFailover};
use serde_json::json;

use crate::support::{TestResult, eventually, wait_for_run};

const RUN_TIMEOUT: Duration = Duration::from_secs(90);
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn up(hint: &str, engine: CacheImplementation, policy: &str) -> TestResult<Stack> {
    println!("cache engine: {engine:?}");
    let planned = json!({ "onSyncTimeout": policy });
    Ok(Stack::up(StackOptions::for_test(hint).with_cache(engine, planned)).await?)
}

async fn fail_over_to(stack: &Stack, target: &str) -> TestResult<PlannedFailover> {
    wait_for_run(stack, &stack.request_failover(target).await?, RUN_TIMEOUT).await
}

fn role(group: &Group, site: &str) -> Option<CacheSiteRole> {
    let status = group.status.dragonfly.as_deref()?;
    status.sites.iter().find(|one| one.name == site).map(|one| one.role)
}

pub(crate) fn address(stack: &Stack, site: &str) -> TestResult<SocketAddr> {
    let mut nodes = stack.lab().valkey_nodes().iter();
    Ok(nodes.find(|node| node.site == site).ok_or("no such cache")?.address())
}

/// Waits until the cache Service routes to `site`.
async fn wait_for_service_target(stack: &Stack, site: &str) -> TestResult {
    let address = address(stack, site)?;
    let leads = async || Ok((stack.cache_target() == Some(address)).then_some(()));
    eventually(&format!("the caches' Service leading to {site}"), WAIT_TIMEOUT, leads).await
}

/// Waits until the cache of `site` is the master and the others replicate from it.
pub(crate) async fn wait_until_ready_at(stack: &Stack, site: &str) -> TestResult<Group> {
    let is_ready = |group: &Group| {
        let status = group.status.dragonfly.as_deref();
        status.is_some_and(|status| status.phase == CachePhase::Ready && status.sites.iter().all(|site| site.ready))
            && role(group, site) == Some(CacheSiteRole::Master)
    };
    let group = stack
        .wait_until(
            &format!("ready caches with the master at {site}"),
            WAIT_TIMEOUT,
            is_ready,
        )
        .await?;
    wait_for_service_target(stack, site).await?;
    Ok(group)
}

/// Waits until a hundred more sessions are acknowledged.
async fn wait_for_session_writes(sessions: &SessionWriter) -> TestResult {
    let wanted = sessions.acknowledged() + 100;
    let written = async || Ok((sessions.acknowledged() >= wanted).then_some(()));
    eventually("a hundred sessions", WAIT_TIMEOUT, written).await
}

/// Writes a hundred sessions or more, and waits until every cache has them.
async fn write_replicated_sessions(stack: &Stack) -> TestResult<SessionWriter> {
    let sessions = stack.start_sessions()?;
    wait_for_session_writes(&sessions).await?;
    for node in stack.lab().valkey_nodes() {
        assert_eq!(sessions.stop(stack, &node.site).await?.lost(), 0, "{}", node.site);
    }
    Ok(sessions)
}

/// Keeps Bloodraven from creating a replication user on the Valkey master, and waits until the status reports the risk.
pub(crate) async fn forbid_protection(stack: &Stack) -> TestResult {
    stack
        .query_cache::<()>("iad", &["ACL", "SETUSER", "default", "-acl"])
        .await?;
    let is_degraded = |group: &Group| {
        let status = group.status.dragonfly.as_deref();
        status
            .is_some_and(|status| status.phase == CachePhase::Degraded && status.message.contains("appendonly is off"))
    };
    stack.wait_until("degraded caches", WAIT_TIMEOUT, is_degraded).await?;
    Ok(())
}
