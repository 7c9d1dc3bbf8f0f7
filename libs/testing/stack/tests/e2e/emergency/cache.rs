//! The cache follows an emergency failover.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::{CacheImplementation, ProcessName};
use bloodraven_stack::{Stack, StackOptions};
use serde_json::json;

use crate::emergency::fixture::{DR_SITE, FIRST, Fixture, SECOND, TestResult, assert_one_writer, print_summary};
use crate::support::eventually;

/// How long the cache may take to follow.
const CACHE_FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// When mysqld dies and its cache survives, the database fails over without waiting for the cache, and the cache master
/// then moves to the new primary's site.
/// spec: PF-TOP-01, PF-TOP-08
#[tokio::test(flavor = "multi_thread")]
async fn the_cache_follows_the_new_primary() -> TestResult {
    let options = StackOptions::for_test("killed-cache").with_cooldown();
    let mut fixture = Fixture::start(options.with_cache(CacheImplementation::any_dragonfly(), json!({}))).await?;
    assert_eq!(fixture.stack.cache_target(), cache_of(&fixture.stack, FIRST));
    let new = cache_of(&fixture.stack, SECOND);
    fixture.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let run = fixture.wait_for_promotion().await?;
    let began = Instant::now();
    let follows = async || Ok((fixture.stack.cache_target() == new).then_some(()));
    eventually("the cache at the new primary", CACHE_FAILOVER_TIMEOUT, follows).await?;
    println!("the cache followed {:?} after the emergency's end", began.elapsed());
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("mysqld SIGKILL beside a cache", &run, &report);
    assert_one_writer(&report);
    stack.down().await?;
    Ok(())
}

fn cache_of(stack: &Stack, site: &str) -> Option<SocketAddr> {
    let mut nodes = stack.lab().valkey_nodes().iter();
    nodes.find(|node| node.site == site).map(|node| node.address())
}
