//! The cache follows an emergency failover.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::{CacheProgram, ProcessName};
use bloodraven_stack::{Stack, StackOptions};
use serde_json::json;

use crate::emergency::scene::{COPY, FIRST, SECOND, Scene, TestResult, one_writer, outage_within, tell};
use crate::support::eventually;

/// Maximum MySQL write outage, regardless of the cache.
const BOUND: Duration = Duration::from_secs(6);
/// How long the cache may take to follow.
const FOLLOW: Duration = Duration::from_secs(60);

/// When mysqld dies and its cache survives, the database fails over without waiting for the cache, and the cache master
/// then moves to the new primary's site.
/// spec: PF-TOP-01, PF-TOP-08
#[tokio::test(flavor = "multi_thread")]
async fn the_cache_follows_the_new_primary() -> TestResult {
    let options = StackOptions::for_test("killed-cache").with_defaults();
    let mut scene = Scene::set(options.with_cache(CacheProgram::any_dragonfly(), json!({}))).await?;
    assert_eq!(scene.stack.cache_target(), cache_of(&scene.stack, FIRST));
    let new = cache_of(&scene.stack, SECOND);
    scene.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let run = scene.promoted().await?;
    let began = Instant::now();
    let follows = async || Ok((scene.stack.cache_target() == new).then_some(()));
    eventually("the cache at the new primary", FOLLOW, follows).await?;
    println!("the cache followed {:?} after the emergency's end", began.elapsed());
    let (stack, report) = scene.judged(SECOND, &[COPY]).await?;
    tell("mysqld SIGKILL beside a cache", &run, &report);
    one_writer(&report);
    outage_within(&report, BOUND);
    stack.down().await?;
    Ok(())
}

fn cache_of(stack: &Stack, site: &str) -> Option<SocketAddr> {
    let mut nodes = stack.lab().valkey_nodes().iter();
    nodes.find(|node| node.site == site).map(|node| node.address())
}
