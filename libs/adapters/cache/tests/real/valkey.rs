//! The coordinated handover on a real Valkey, and its failure modes.

use std::assert_matches;
use std::time::{Duration, Instant};

use bloodraven_cache::{CacheCredentials, CacheOptions, CachePasswords, RedisCache};
use bloodraven_lab::CacheImplementation::Valkey;
use bloodraven_ports::{Cache, CacheAddress, CacheError, CacheTakeover, TakeoverError};
use bloodraven_types::GroupKey;
use bloodraven_types::cache::{CacheEngine, CacheObservation, CacheRole};
use bloodraven_types::record::TakeoverMethod;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::fixture::{Caches, TestResult, query};

/// An observation has a Valkey's engine, role and offset, and a master and its replica share a replication id.
/// spec: X-VK-01
#[tokio::test]
async fn an_observation_has_engine_role_and_offset() -> TestResult {
    let caches = Caches::up("vk-look", Valkey).await?;
    caches.write_keys("iad", 20).await?;
    let master = caches.cache.observe(&caches.address("iad")).await?;
    assert_eq!((master.engine, master.keys), (CacheEngine::Valkey, Some(20)));
    assert!(master.is_master());
    let replica = caches
        .wait_for_observation("pdx", "the master's offset", |seen| seen.offset >= master.offset)
        .await?;
    assert_eq!(replica.replication_id, master.replication_id);
    Ok(())
}

/// Keys in every database are counted, so a server whose sessions are all outside database 0 does not look empty.
/// spec: X-CCH-01
#[tokio::test]
async fn keys_of_every_database_are_counted() -> TestResult {
    let caches = Caches::up("vk-databases", Valkey).await?;
    assert_eq!(caches.cache.observe(&caches.address("iad")).await?.keys, Some(0));
    let mut client = caches.client("iad").await?;
    query::<()>(&mut client, &["SELECT", "1"]).await?;
    query::<()>(&mut client, &["SET", "session:1", "signed-in"]).await?;
    assert_eq!(caches.cache.observe(&caches.address("iad")).await?.keys, Some(1));
    caches
        .wait_for_observation("pdx", "the session", |seen| seen.keys == Some(1))
        .await?;
    Ok(())
}

/// A handover loses no acknowledged write, takes under three seconds, and turns the old master into a replica.
/// spec: X-VK-01
#[tokio::test]
async fn a_handover_loses_nothing() -> TestResult {
    let caches = Caches::up("vk-move", Valkey).await?;
    let mut writer = caches.client("iad").await?;
    let writes = tokio::spawn(async move {
        let mut acknowledged = 0_i64;
        loop {
            match query::<i64>(&mut writer, &["INCR", "count"]).await {
                Ok(count) => acknowledged = count,
                Err(error) => return (acknowledged, error.to_string()),
            }
        }
    });
    caches
        .wait_for_observation("pdx", "the writer's key", |seen| seen.keys == Some(1))
        .await?;
    let began = Instant::now();
    let taken = caches.cache.take_over(&caches.takeover(5)).await?;
    let took = began.elapsed();
    println!("the handover took {took:?}");
    assert_eq!(taken.method, TakeoverMethod::Failover);
    assert!(took < Duration::from_secs(3), "{took:?}");
    let (acknowledged, error) = writes.await?;
    assert!(error.contains("read only") || error.contains("UNBLOCKED"), "{error}");
    assert!(acknowledged > 0);
    let kept: i64 = caches.query("pdx", &["GET", "count"]).await?;
    assert_eq!(kept, acknowledged);
    assert!(taken.target_offset.is_some());
    caches.wait_until_replica_of("iad", "pdx").await
}

/// The median handover takes under 150 ms because the adapter requests the replica's acknowledgement. Otherwise writes
/// would be held until the once-a-second acknowledgement, half a second on average.
/// spec: X-VK-01
#[tokio::test]
async fn a_handover_does_not_wait_for_the_periodic_acknowledgement() -> TestResult {
    let caches = Caches::up("vk-fast", Valkey).await?;
    let mut times = Vec::new();
    let (mut source, mut target) = ("iad", "pdx");
    for _ in 0..5 {
        caches.wait_until_replica_of(target, source).await?;
        // The replica has not acknowledged this yet.
        caches.write_keys(source, 1).await?;
        let takeover = CacheTakeover {
            source: caches.address(source),
            target: caches.address(target),
            ..caches.takeover(5)
        };
        let began = Instant::now();
        caches.cache.take_over(&takeover).await?;
        times.push(began.elapsed());
        std::mem::swap(&mut source, &mut target);
    }
    times.sort();
    println!("handovers took {times:?}");
    assert!(times[2] < Duration::from_millis(150), "{times:?}");
    Ok(())
}

/// A master that was never a replica gets the replication password before the handover, without which it would silently
/// take its role back.
/// spec: X-VK-01
#[tokio::test]
async fn a_master_gets_the_replication_password_before_a_handover() -> TestResult {
    let caches = Caches::up("vk-auth", Valkey).await?;
    caches.query::<()>("iad", &["CONFIG", "SET", "masterauth", ""]).await?;
    caches.cache.take_over(&caches.takeover(5)).await?;
    caches.wait_until_replica_of("iad", "pdx").await
}

/// A handover to a frozen target fails, and the source is master again. spec: PF-DFY-04
#[tokio::test]
async fn a_handover_to_a_frozen_target_fails() -> TestResult {
    let caches = Caches::up("vk-frozen", Valkey).await?;
    let mut target = caches.client("pdx").await?;
    // Keep the target busy with a script, so that it responds to probes but reads nothing from its master.
    let busy = tokio::spawn(async move {
        let script = "local t = redis.call('TIME')[1] + 6 while redis.call('TIME')[1] + 0 < t do end return 1";
        let _: TestResult<i64> = query(&mut target, &["EVAL_RO", script, "0"]).await;
    });
    let mut takeover = caches.takeover(1);
    takeover.reply_grace = Duration::from_secs(1);
    let began = Instant::now();
    let error = caches.cache.take_over(&takeover).await.unwrap_err();
    println!("{error} after {:?}", began.elapsed());
    busy.await?;
    caches
        .wait_for_observation("iad", "leading", bloodraven_ports::CacheObservation::is_master)
        .await?;
    caches.wait_until_replica_of("pdx", "iad").await?;
    let written: String = caches.query("iad", &["SET", "after", "1"]).await?;
    assert_eq!(written, "OK");
    Ok(())
}

/// A handover whose target disconnects is aborted instead of holding writes for the whole timeout, because a master
/// lets no replica reconnect during a handover.
/// spec: PF-DFY-04
#[tokio::test]
async fn a_handover_is_aborted_if_the_target_disconnects() -> TestResult {
    let caches = Caches::up("vk-dropped", Valkey).await?;
    caches
        .query::<()>("pdx", &["CLIENT", "PAUSE", "600000", "WRITE"])
        .await?;
    caches.write_keys("iad", 1).await?;
    let cut = async {
        let mut source = caches.client("iad").await?;
        while !query::<String>(&mut source, &["INFO"])
            .await?
            .contains("waiting-for-sync")
        {}
        query::<()>(&mut source, &["CLIENT", "KILL", "TYPE", "replica"]).await?;
        caches.query::<()>("pdx", &["CLIENT", "UNPAUSE"]).await
    };
    let takeover = caches.takeover(600);
    let both = async { tokio::join!(caches.cache.take_over(&takeover), cut) };
    let (taken, cut) = tokio::time::timeout(Duration::from_secs(30), both).await?;
    cut?;
    let error = taken.unwrap_err().to_string();
    assert!(
        error.contains("lost its connection") && error.ends_with("ABORT: OK"),
        "{error}"
    );
    assert!(caches.cache.observe(&caches.address("iad")).await?.is_master());
    caches.write_keys("iad", 2).await?;
    caches
        .wait_for_observation("pdx", "both keys", |seen| seen.keys == Some(2))
        .await?;
    Ok(())
}

/// No takeover is sent if the roles are reversed or the target is already master. spec: PF-DFY-05
#[tokio::test]
async fn other_roles_are_not_taken_over() -> TestResult {
    let caches = Caches::up("vk-roles", Valkey).await?;
    let mut reversed = caches.takeover(2);
    std::mem::swap(&mut reversed.source, &mut reversed.target);
    let error = caches.cache.take_over(&reversed).await.unwrap_err();
    assert_matches!(error, TakeoverError::NotSent { .. }, "{error}");
    caches.cache.promote(&caches.address("pdx")).await?;
    let error = caches.cache.take_over(&caches.takeover(2)).await.unwrap_err();
    assert_matches!(&error, TakeoverError::NotSent { reason } if reason.contains("already a master"),
        "{error}");
    Ok(())
}

/// A server's clients are disconnected, while the adapter and replication keep working. report: B67
#[tokio::test]
async fn only_clients_are_disconnected() -> TestResult {
    let caches = Caches::up("vk-cut", Valkey).await?;
    let mut client = caches.client("iad").await?;
    query::<String>(&mut client, &["PING"]).await?;
    let cut = caches.cache.disconnect_clients(&caches.address("iad")).await?;
    assert!(cut >= 1, "{cut}");
    assert!(query::<String>(&mut client, &["PING"]).await.is_err());
    caches.cache.observe(&caches.address("iad")).await?;
    caches.wait_until_replica_of("pdx", "iad").await
}

/// A dead server is `Gone`, a frozen one is only `Silent`, and a missing password is `Refused`.
#[tokio::test]
async fn a_frozen_server_is_distinguished_from_a_dead_one() -> TestResult {
    let caches = Caches::up("vk-silence", Valkey).await?;
    let (iad, ord) = (caches.address("iad"), caches.address("ord"));
    caches.lab.pause(&Caches::process("iad")).await?;
    let error = caches.cache.observe(&iad).await.unwrap_err();
    assert_matches!(error, CacheError::Unresponsive { .. }, "{error}");
    caches.lab.resume(&Caches::process("iad")).await?;
    caches.lab.kill(&Caches::process("ord")).await?;
    // A connection that breaks when the server dies does not prove that it is gone. The next one is refused, which
    // does.
    let deadline = Instant::now() + Duration::from_secs(2);
    loop {
        let error = caches.cache.observe(&ord).await.unwrap_err();
        if matches!(error, CacheError::Exited { .. }) {
            break;
        }
        assert!(Instant::now() < deadline, "{error}");
    }
    let stranger = bloodraven_cache::RedisCache::new(Default::default(), Default::default());
    let error = stranger.observe(&iad).await.unwrap_err();
    assert_matches!(&error, CacheError::Refused { detail, .. } if detail.contains("NOAUTH"),
        "{error}");
    Ok(())
}

/// A replica can be promoted with its data and then attached to a master again.
#[tokio::test]
async fn a_replica_is_promoted_and_reattached() -> TestResult {
    let caches = Caches::up("vk-attach", Valkey).await?;
    caches.write_keys("iad", 5).await?;
    caches
        .wait_for_observation("ord", "all keys", |seen| seen.keys == Some(5))
        .await?;
    caches.cache.promote(&caches.address("ord")).await?;
    let seen = caches.cache.observe(&caches.address("ord")).await?;
    assert!(seen.is_master());
    assert_eq!(seen.keys, Some(5));
    caches
        .cache
        .replicate_from(&caches.address("ord"), &caches.address("iad"))
        .await?;
    caches.wait_until_replica_of("ord", "iad").await
}

/// A target that is addressed through a Service takes over, although its master lists it by its own address and has
/// another replica on the same port.
/// spec: X-VK-01
#[tokio::test]
async fn a_replica_behind_a_service_takes_over() -> TestResult {
    let caches = Caches::up("vk-service", Valkey).await?;
    let pod = caches.address("pdx");
    let port = pod.port.to_string();
    let announce = [
        "CONFIG",
        "SET",
        "replica-announce-ip",
        "127.0.0.9",
        "replica-announce-port",
        &port,
    ];
    caches.query::<()>("ord", &announce).await?;
    caches
        .query::<u64>("ord", &["CLIENT", "KILL", "TYPE", "MASTER"])
        .await?;
    let is_announced = |seen: &CacheObservation| matches!(&seen.role, CacheRole::Master { replicas } if replicas.iter().any(|replica| replica.host == "127.0.0.9"));
    caches
        .wait_for_observation("iad", "the announced address", is_announced)
        .await?;

    let service = TcpListener::bind(("127.0.0.8", pod.port)).await?;
    let mut takeover = caches.takeover(5);
    "127.0.0.8".clone_into(&mut takeover.target.host);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = service.accept().await {
            let mut server = TcpStream::connect((pod.host.as_str(), pod.port)).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    assert!(caches.cache.is_online(&takeover.target, &takeover.source).await?);
    caches.cache.take_over(&takeover).await?;
    caches.wait_until_replica_of("iad", "pdx").await
}

/// Attaching a replica whose connection attempt hangs starts a new attempt, which `REPLICAOF` alone does not.
#[tokio::test]
async fn a_hanging_connection_attempt_is_restarted() -> TestResult {
    let caches = Caches::up("vk-syn", Valkey).await?;
    caches.write_keys("iad", 5).await?;
    caches
        .wait_for_observation("pdx", "all keys", |seen| seen.keys == Some(5))
        .await?;
    // With its accept queue full, a listener ignores further connection attempts.
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener = socket.listen(0)?;
    let _queued = TcpStream::connect(listener.local_addr()?).await?;
    let mut master = caches.address("iad");
    master.port = listener.local_addr()?.port();

    let log = &caches
        .lab
        .valkey_nodes()
        .iter()
        .find(|node| node.site == "pdx")
        .ok_or("no cache")?
        .log;
    for attempts in 1..=2 {
        caches.cache.replicate_from(&caches.address("pdx"), &master).await?;
        let logged = std::fs::read_to_string(log)?;
        let is_attempt = |line: &&str| line.contains("Connecting to") && line.ends_with(&format!(":{}", master.port));
        assert_eq!(logged.lines().filter(is_attempt).count(), attempts, "{logged}");
    }
    assert_eq!(caches.cache.observe(&caches.address("pdx")).await?.keys, Some(5));
    Ok(())
}

/// Another group cannot use a marked cache, even with its password, until an administrator removes the mark.
#[tokio::test]
async fn a_cache_belongs_to_one_group() -> TestResult {
    let caches = Caches::up("vk-mark", Valkey).await?;
    let own = caches.address("iad");
    caches.cache.observe(&own).await?;
    let foreign = CacheAddress {
        group: GroupKey::new("default", "billing"),
        ..own.clone()
    };
    let passwords = CachePasswords::default();
    let password = caches.lab.credentials().valkey.password.as_str().into();
    passwords.set(
        &foreign.group,
        Some(CacheCredentials {
            username: None,
            password,
            app_password: None,
        }),
    );
    let other = RedisCache::new(CacheOptions::default(), passwords);
    let refusal = other.observe(&foreign).await.unwrap_err().to_string();
    let (_, advice) = refusal.split_once("run: ").ok_or(refusal.clone())?;
    caches.cache.observe(&own).await?;
    caches
        .query::<u8>("iad", &advice.split(' ').collect::<Vec<_>>())
        .await?;
    assert!(other.observe(&foreign).await?.is_master());
    Ok(())
}
