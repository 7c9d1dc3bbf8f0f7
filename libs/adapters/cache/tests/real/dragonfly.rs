//! Dragonfly's takeover and its recorded failure modes, on the stand-in. `dragonfly_real` repeats on a real server the
//! cases that need no injected fault.

use std::assert_matches;
use std::time::{Duration, Instant};

use bloodraven_lab::CacheImplementation::{self, StandIn};
use bloodraven_lab::Wait;
use bloodraven_ports::{Cache, CacheError, TakeoverError};
use bloodraven_types::cache::CacheEngine;
use bloodraven_types::record::TakeoverMethod;

use crate::fixture::{Caches, TestResult, query};

/// How long a slow takeover takes.
const SLOW_TAKEOVER_DELAY: Duration = Duration::from_millis(1500);

async fn set_config(caches: &Caches, site: &str, key: &str, value: &str) -> TestResult {
    caches.query::<()>(site, &["CONFIG", "SET", key, value]).await
}

/// The replica takes over with all data, and the old master exits on its own.
/// spec: PF-DFY-03
#[tokio::test]
async fn the_replica_takes_over() -> TestResult {
    takes_over(StandIn).await
}

pub(crate) async fn takes_over(engine: CacheImplementation) -> TestResult {
    let caches = Caches::up("df-move", engine).await?;
    caches.write_keys("iad", 50).await?;
    let master = caches.cache.observe(&caches.address("iad")).await?;
    assert_eq!(master.engine, CacheEngine::Dragonfly);
    assert!(master.offset >= Some(50), "{master:?}");
    let replica = caches
        .wait_for_observation("pdx", "the offset", |seen| seen.offset >= master.offset)
        .await?;
    assert_eq!(replica.replication_id, master.replication_id);
    let taken = caches.cache.take_over(&caches.takeover(5)).await?;
    assert_eq!(taken.method, TakeoverMethod::ReplTakeover);
    assert!(taken.target_offset >= master.offset, "{taken:?}");
    let seen = caches.cache.observe(&caches.address("pdx")).await?;
    assert!(seen.is_master());
    assert_eq!(seen.keys, Some(50));
    assert_ne!(seen.replication_id, master.replication_id);
    assert_eq!(seen.replication_id, taken.replication_id);
    caches.wait_for_exit("iad").await?;
    let error = caches.cache.observe(&caches.address("iad")).await.unwrap_err();
    assert_matches!(error, CacheError::Exited { .. }, "{error}");
    Ok(())
}

/// A master replies `+OK` without doing anything, so no takeover is sent to a target that is already master.
/// spec: PF-DFY-04
#[tokio::test]
async fn no_takeover_is_sent_to_a_master() -> TestResult {
    sends_no_takeover_to_a_master(StandIn).await
}

pub(crate) async fn sends_no_takeover_to_a_master(engine: CacheImplementation) -> TestResult {
    let caches = Caches::up("df-master", engine).await?;
    let reply: String = caches.query("iad", &["REPLTAKEOVER", "5"]).await?;
    assert_eq!(reply, "OK");
    caches.cache.promote(&caches.address("pdx")).await?;
    let error = caches.cache.take_over(&caches.takeover(5)).await.unwrap_err();
    assert_matches!(error, TakeoverError::NotSent { .. }, "{error}");
    Ok(())
}

/// A lost, missing or late reply leaves the takeover unconfirmed, and the command is not resent. report: B64
#[tokio::test]
async fn a_lost_reply_leaves_the_takeover_unconfirmed() -> TestResult {
    for (manner, leads) in [("unheard", true), ("never", false), ("late:6000", true)] {
        let caches = Caches::up("df-unheard", StandIn).await?;
        caches.write_keys("iad", 3).await?;
        set_config(&caches, "pdx", "stand-in-takeover-reply", manner).await?;
        let mut takeover = caches.takeover(1);
        takeover.reply_grace = Duration::from_secs(1);
        let began = Instant::now();
        let error = caches.cache.take_over(&takeover).await.unwrap_err();
        assert_matches!(error, TakeoverError::Unconfirmed { .. }, "{manner}: {error}");
        assert!(
            began.elapsed() < Duration::from_secs(4),
            "{manner}: {:?}",
            began.elapsed()
        );
        if leads {
            // The takeover did succeed, so the old master exits regardless of the reply.
            caches.wait_for_exit("iad").await?;
        } else {
            assert!(caches.cache.observe(&caches.address("iad")).await?.is_master());
        }
    }
    Ok(())
}

/// The adapter waits for a slow takeover, during which the master reports that it is loading.
#[tokio::test]
async fn a_slow_takeover_is_waited_for() -> TestResult {
    let caches = Caches::up("df-slow", StandIn).await?;
    let delay = SLOW_TAKEOVER_DELAY.as_millis().to_string();
    set_config(&caches, "iad", "stand-in-takeover-delay-ms", &delay).await?;
    let took = {
        let began = Instant::now();
        let takeover = caches.takeover(5);
        let asked = caches.cache.take_over(&takeover);
        let observe = async {
            // The locked master reports that it is loading, although it still responds to a ping.
            let wait = Wait::new("the master to be locked", SLOW_TAKEOVER_DELAY).every(Duration::from_millis(10));
            loop {
                let seen = caches.cache.observe(&caches.address("iad")).await;
                if matches!(seen, Err(CacheError::Loading { .. })) {
                    break;
                }
                wait.retry_after(format!("{seen:?}")).await.unwrap();
            }
            // The replica does not report its role until the takeover completes (report B65).
            let error = caches.cache.observe(&caches.address("pdx")).await;
            assert!(
                error.is_ok() || matches!(error, Err(CacheError::Unresponsive { .. })),
                "{error:?}"
            );
        };
        let (taken, ()) = tokio::join!(asked, observe);
        taken?;
        began.elapsed()
    };
    assert!(took >= SLOW_TAKEOVER_DELAY, "{took:?}");
    caches.wait_for_exit("iad").await
}

/// A client that does not read its replies makes the takeover time out, and the old master resumes serving.
#[tokio::test]
async fn a_stalled_client_fails_the_takeover() -> TestResult {
    let caches = Caches::up("df-stuck", StandIn).await?;
    set_config(&caches, "iad", "stand-in-stuck-client", "true").await?;
    let error = caches.cache.take_over(&caches.takeover(1)).await.unwrap_err();
    assert_matches!(&error, TakeoverError::Unconfirmed { reason } if reason.contains("Bad message"),
        "{error}");
    assert!(caches.cache.observe(&caches.address("iad")).await?.is_master());
    caches.wait_until_replica_of("pdx", "iad").await
}

/// Danger A: a frozen master executes the takeover when it resumes, after the replica gave up, which leaves no master.
#[tokio::test]
async fn a_frozen_master_executes_the_takeover_on_resume() -> TestResult {
    executes_takeover_on_resume(StandIn).await
}

pub(crate) async fn executes_takeover_on_resume(engine: CacheImplementation) -> TestResult {
    let caches = Caches::up("df-a", engine).await?;
    caches.write_keys("iad", 7).await?;
    caches
        .wait_for_observation("pdx", "all keys", |seen| seen.keys == Some(7))
        .await?;
    let mut replica = caches.client("pdx").await?;
    caches.lab.pause(&Caches::process("iad")).await?;
    let answer = query::<String>(&mut replica, &["REPLTAKEOVER", "1"]).await.unwrap_err();
    assert!(answer.to_string().contains("Operation canceled"), "{answer}");
    caches.lab.resume(&Caches::process("iad")).await?;
    caches.wait_for_exit("iad").await?;
    let left = caches
        .wait_for_observation("pdx", "a broken link", |seen| seen.link().is_some_and(|link| !link.up))
        .await?;
    assert!(!left.is_master() && left.offset >= Some(7), "{left:?}");
    caches.cache.promote(&caches.address("pdx")).await?;
    assert!(caches.cache.observe(&caches.address("pdx")).await?.is_master());
    Ok(())
}

/// Danger B: promoting the replica while the master is frozen leaves two masters, because the resumed master drops the
/// takeover.
#[tokio::test]
async fn promoting_during_a_takeover_leaves_two_masters() -> TestResult {
    leaves_two_masters(StandIn).await
}

pub(crate) async fn leaves_two_masters(engine: CacheImplementation) -> TestResult {
    let caches = Caches::up("df-b", engine.clone()).await?;
    caches.lab.pause(&Caches::process("iad")).await?;
    let mut replica = caches.client("pdx").await?;
    let asked = tokio::spawn(async move {
        query::<String>(&mut replica, &["REPLTAKEOVER", "1"])
            .await
            .map_err(|e| e.to_string())
    });
    if engine == StandIn {
        caches.wait_for_takeover_request("pdx").await?;
    } else {
        // A real server does not signal the start of the takeover. If this pause were too short, the next check would
        // fail.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // The command queues behind the takeover and still runs, long after this client timed out.
    let error = caches.cache.promote(&caches.address("pdx")).await.unwrap_err();
    assert_matches!(error, CacheError::Unresponsive { .. }, "{error}");
    assert!(asked.await?.unwrap_err().contains("Operation canceled"));
    caches
        .wait_for_observation("pdx", "leading", bloodraven_ports::CacheObservation::is_master)
        .await?;
    caches.lab.resume(&Caches::process("iad")).await?;
    let old = caches
        .wait_for_observation("iad", "serving", bloodraven_ports::CacheObservation::is_master)
        .await?;
    assert!(old.is_master(), "two masters");
    Ok(())
}

/// Danger C: a restarted old master loads its last snapshot and accepts writes.
#[tokio::test]
async fn an_old_master_restarts_with_stale_data() -> TestResult {
    restarts_with_stale_data(StandIn).await
}

pub(crate) async fn restarts_with_stale_data(engine: CacheImplementation) -> TestResult {
    let caches = Caches::up("df-c", engine).await?;
    caches.write_keys("iad", 1).await?;
    caches.query::<()>("iad", &["SAVE"]).await?;
    caches.write_keys("iad", 3).await?;
    caches.cache.take_over(&caches.takeover(5)).await?;
    caches.wait_for_exit("iad").await?;
    caches.lab.start(&Caches::process("iad")).await?;
    let stale = caches.cache.observe(&caches.address("iad")).await?;
    assert!(stale.is_master());
    assert_eq!(stale.keys, Some(1));
    caches
        .cache
        .replicate_from(&caches.address("iad"), &caches.address("pdx"))
        .await?;
    caches.wait_until_replica_of("iad", "pdx").await?;
    assert_eq!(caches.cache.observe(&caches.address("iad")).await?.keys, Some(3));
    Ok(())
}

/// A master that is killed and comes back empty at once does not wipe its replica. report: B66
#[tokio::test]
async fn an_empty_master_does_not_wipe_its_replica() -> TestResult {
    keeps_its_data(StandIn).await
}

pub(crate) async fn keeps_its_data(engine: CacheImplementation) -> TestResult {
    let caches = Caches::up("df-empty", engine).await?;
    caches.write_keys("iad", 9).await?;
    caches
        .wait_for_observation("pdx", "all keys", |seen| seen.keys == Some(9))
        .await?;
    caches.lab.kill(&Caches::process("iad")).await?;
    caches.lab.start(&Caches::process("iad")).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let replica = caches.cache.observe(&caches.address("pdx")).await?;
    assert_eq!(replica.keys, Some(9));
    assert!(replica.link().is_some_and(|link| !link.up));
    let error = caches.cache.take_over(&caches.takeover(2)).await.unwrap_err();
    assert_matches!(error, TakeoverError::NotSent { .. }, "{error}");
    Ok(())
}
