//! The adapter's commands other than takeovers, on each engine.

use std::time::Duration;

use bloodraven_cache::{CacheOptions, RedisCache};
use bloodraven_lab::CacheImplementation::{self, Valkey};
use bloodraven_lab::eventually;
use bloodraven_ports::{Cache, CacheError};

use crate::fixture::{Caches, TestResult, passwords, query};

fn engines() -> [CacheImplementation; 2] {
    [Valkey, CacheImplementation::any_dragonfly()]
}

/// Ordinary clients of a master and of a replica are disconnected, and replication continues. report: B67
#[tokio::test]
async fn clients_are_disconnected() -> TestResult {
    for engine in engines() {
        let caches = Caches::up("clients", engine).await?;
        for site in ["iad", "pdx"] {
            let mut client = caches.client(site).await?;
            assert_eq!(caches.cache.disconnect_stalled_clients(&caches.address(site)).await?, 0);
            query::<()>(&mut client, &["PING"]).await?;
            assert!(caches.cache.disconnect_clients(&caches.address(site)).await? >= 1);
            query::<()>(&mut client, &["PING"]).await.unwrap_err();
        }
        caches.write_keys("iad", 3).await?;
        caches
            .wait_for_observation("pdx", "all keys", |seen| seen.keys == Some(3))
            .await?;
    }
    Ok(())
}

/// A missing key in any database is found even when the counts are equal, unless it is about to expire. spec: X-CCH-01
#[tokio::test]
async fn two_caches_are_compared_by_their_keys() -> TestResult {
    for engine in engines() {
        let caches = Caches::up("sample", engine).await?;
        let (iad, pdx) = (caches.address("iad"), caches.address("pdx"));
        caches.write_keys("iad", 50).await?;
        caches
            .wait_for_observation("pdx", "all keys", |seen| seen.keys == Some(50))
            .await?;
        caches.cache.promote(&pdx).await?;
        let mut other = caches.client("pdx").await?;
        query::<()>(&mut other, &["SET", "ending", "1", "PX", "3000"]).await?;
        assert!(caches.cache.has_keys_of(&iad, &pdx).await?);
        query::<()>(&mut other, &["SELECT", "3"]).await?;
        query::<()>(&mut other, &["SET", "newer", "1", "EX", "3600"]).await?;
        caches.write_keys("iad", 52).await?;
        assert!(!caches.cache.has_keys_of(&iad, &pdx).await?);
    }
    Ok(())
}

/// The end of a background snapshot is seen while writes are paused, and the write that waits succeeds after the pause.
#[tokio::test]
async fn a_paused_master_is_saved() -> TestResult {
    for engine in engines() {
        let caches = Caches::up("save", engine).await?;
        let (cache, iad) = (&caches.cache, &caches.address("iad"));
        caches.write_keys("iad", 3).await?;
        cache.pause_writes(iad, Duration::from_secs(60)).await?;
        let save = async {
            let limit = Duration::from_secs(15);
            eventually("the start", limit, async || {
                Ok(cache.start_save(iad).await?.then_some(()))
            })
            .await?;
            assert!(eventually("the end", limit, async || Ok(cache.save_result(iad).await?)).await?);
            assert_eq!(cache.observe(iad).await?.keys, Some(3));
            TestResult::Ok(cache.resume_writes(iad).await?)
        };
        tokio::try_join!(caches.query::<()>("iad", &["SET", "late", "1"]), save)?;
    }
    Ok(())
}

/// A master that is still reading its snapshot is reported as loading, instead of with a part of its keys.
#[tokio::test]
async fn a_loading_master_has_no_key_count() -> TestResult {
    let caches = Caches::up("loading", Valkey).await?;
    caches.write_keys("iad", 500).await?;
    caches.query::<()>("iad", &["SAVE"]).await?;
    let master = Caches::process("iad");
    caches.lab.kill(&master).await?;
    let config = caches.lab.dir().join(master.to_string()).join("valkey.conf");
    let slow = "key-load-delay 5000\nloading-process-events-interval-bytes 1024\n";
    std::fs::write(&config, std::fs::read_to_string(&config)? + slow)?;
    let first_response = eventually("a response", Duration::from_secs(15), async || {
        let seen = caches.cache.observe(&caches.address("iad")).await;
        Ok(matches!(seen, Ok(_) | Err(CacheError::Loading { .. })).then_some(seen))
    });
    let (started, seen) = tokio::join!(caches.lab.start(&master), first_response);
    let (_, seen) = (started?, seen?);
    assert!(seen.is_err(), "{seen:?}");
    Ok(())
}

/// A subscriber of Sentinel's channel is reported as another manager. spec: X-CCH-03
#[tokio::test]
async fn sentinel_is_detected() -> TestResult {
    for engine in engines() {
        let caches = Caches::up("sentinel", engine).await?;
        let observe = async || caches.cache.observe(&caches.address("iad")).await;
        assert_eq!(observe().await?.manager, None);
        let mut sentinel = caches.client("iad").await?;
        query::<()>(&mut sentinel, &["SUBSCRIBE", "__sentinel__:hello"]).await?;
        assert_eq!(observe().await?.manager.as_deref(), Some("Sentinel"));
    }
    Ok(())
}

/// After a forced reconnection a replica is online again and can take over. spec: X-CCH-02
#[tokio::test]
async fn a_reconnected_replica_takes_over() -> TestResult {
    for engine in engines() {
        let caches = Caches::up("reconnect", engine).await?;
        let (iad, pdx) = (caches.address("iad"), caches.address("pdx"));
        caches.cache.reconnect(&pdx, &iad).await?;
        caches.write_keys("iad", 3).await?;
        caches
            .wait_for_observation("pdx", "all keys", |seen| seen.keys == Some(3))
            .await?;
        caches.wait_until_replica_of("pdx", "iad").await?;
        assert!(caches.cache.is_online(&pdx, &iad).await?);
        caches.cache.take_over(&caches.takeover(5)).await?;
    }
    Ok(())
}

/// The adapter logs in as an ACL user, and sets it for replication only on a server without its own credentials.
#[tokio::test]
async fn a_replication_account_is_not_overwritten() -> TestResult {
    let caches = Caches::up("acl", Valkey).await?;
    for site in ["iad", "pdx", "ord"] {
        caches
            .query::<()>(
                site,
                &["ACL", "SETUSER", "ops", "on", ">ops-secret", "~*", "&*", "+@all"],
            )
            .await?;
    }
    caches.query::<()>("ord", &["CONFIG", "SET", "masterauth", ""]).await?;
    let cache = RedisCache::new(CacheOptions::default(), passwords(Some("ops"), "ops-secret"));
    let own = caches.lab.credentials().valkey.password.as_str();
    for (site, expected) in [("pdx", ["", own]), ("ord", ["ops", "ops-secret"])] {
        cache
            .replicate_from(&caches.address(site), &caches.address("iad"))
            .await?;
        for (setting, expected) in ["masteruser", "masterauth"].into_iter().zip(expected) {
            let (_, value): (String, String) = caches.query(site, &["CONFIG", "GET", setting]).await?;
            assert!(value == expected, "{setting} of {site}");
        }
    }
    Ok(())
}
