//! Only one session at a time holds a server's role lock.

use std::assert_matches;
use std::time::Duration;

use bloodraven_lab::{FaultNetwork, LinkFault, LinkRule, Wait};
use bloodraven_mysql::MysqlDatabase;
use bloodraven_ports::{Database as _, DatabaseError, DatabaseSession as _, RoleStatements, ServerAddress};
use mysql_async::prelude::Queryable as _;
use tokio::time::Instant;

use crate::fixture::{SOURCE, address, eventually, is_listed, one_server, options, read_only_flags, root, session};

/// The next holder kills a stalled holder of the role lock, whose later statement fails without changing the role;
/// `spec: X-AUTH-01`.
#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_holder_cannot_change_a_role() {
    let lab = one_server("authority").await;
    let mut admin = root(&lab, SOURCE).await;
    let mut stalled = session(&lab, SOURCE).await;
    assert_eq!(stalled.acquire_role_lock().await.unwrap().killed_holder, None);
    stalled.set_super_read_only().await.unwrap();
    // Every controller observes a server before making it writable.
    stalled.observe().await.unwrap();
    let stalled_id = stalled.connection_id();

    // The old holder stalls here, and another controller gets the claim.
    let mut next = session(&lab, SOURCE).await;
    let taken = next.acquire_role_lock().await.unwrap();

    assert_eq!(taken.killed_holder, Some(stalled_id));
    assert!(!is_listed(&mut admin, stalled_id).await);
    let late = stalled.make_writable().await;
    assert_matches!(late, Err(DatabaseError::Killed { .. }));
    assert_eq!(read_only_flags(&mut admin).await, (true, true));
    let later_still = stalled.make_writable().await;
    assert_matches!(later_still, Err(DatabaseError::Unreachable { .. }));
    assert_eq!(read_only_flags(&mut admin).await, (true, true));
    // Killing the old holder did not affect the new one.
    assert_eq!(next.acquire_role_lock().await.unwrap().killed_holder, None);
    next.make_writable().await.unwrap();
    assert_eq!(read_only_flags(&mut admin).await, (false, false));
}

/// A statement that makes a server writable has no effect if a healed partition delivers it long after its sender timed
/// out, when another site may be the primary; `spec: PF-PRO-02`.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_unfence_has_no_effect() {
    let lab = one_server("late-opening").await;
    let mut admin = root(&lab, SOURCE).await;
    let direct = address(&lab, SOURCE);
    let server = format!("{}:{}", direct.host, direct.port).parse().unwrap();
    let network = FaultNetwork::default();
    let relay = network.relay(SOURCE, server).await.unwrap();
    let through = ServerAddress {
        host: relay.ip().to_string(),
        port: relay.port(),
        ..direct
    };
    let mut session = MysqlDatabase::new(options(&lab)).open(&through).await.unwrap();
    session.set_super_read_only().await.unwrap();
    session.observe().await.unwrap();
    session.make_writable().await.unwrap();
    assert_eq!(
        read_only_flags(&mut admin).await,
        (false, false),
        "a timely statement makes it writable"
    );
    session.set_super_read_only().await.unwrap();
    session.observe().await.unwrap();

    let id = session.connection_id();
    let cut = network.apply([LinkRule::everywhere(LinkFault::Cut)]);
    let sent = Instant::now();
    let outcome = session.make_writable().await;
    assert_matches!(outcome, Err(DatabaseError::OutcomeUnknown { .. }));
    drop(session);
    tokio::time::sleep_until(sent + Duration::from_secs(6)).await;
    drop(cut);
    eventually("the late session has ended", async || !is_listed(&mut admin, id).await).await;
    assert_eq!(read_only_flags(&mut admin).await, (true, true));
}

/// The role lock is free after one release, even if it was taken twice, and after its session closes.
#[tokio::test(flavor = "multi_thread")]
async fn the_role_lock_is_released() {
    let lab = one_server("authority-back").await;
    let mut first = session(&lab, SOURCE).await;
    let mut second = session(&lab, SOURCE).await;
    first.acquire_role_lock().await.unwrap();
    first.acquire_role_lock().await.unwrap();
    assert!(second.is_role_lock_held().await.unwrap());
    first.release_role_lock().await.unwrap();
    assert!(!second.is_role_lock_held().await.unwrap());
    assert_eq!(second.acquire_role_lock().await.unwrap().killed_holder, None);
    let id = second.connection_id();
    drop(second);
    let mut admin = root(&lab, SOURCE).await;
    eventually("the closed session is gone", async || !is_listed(&mut admin, id).await).await;
    assert_eq!(first.acquire_role_lock().await.unwrap().killed_holder, None);
    first.release_role_lock().await.unwrap();
    first.release_role_lock().await.unwrap();
}

/// A holder that may not be killed keeps the role lock, and the error identifies it.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_cannot_be_killed_keeps_the_role_lock() {
    let lab = one_server("authority-held").await;
    let mut admin = root(&lab, SOURCE).await;
    // `root` has SYSTEM_USER, and without its role the controllers' account does not.
    admin.query_drop("DROP ROLE bloodraven_kill").await.unwrap();
    let taken: Option<u8> = admin
        .query_first("SELECT GET_LOCK('bloodraven.authority', 0)")
        .await
        .unwrap();
    assert_eq!(taken, Some(1));
    let mut session = session(&lab, SOURCE).await;
    let holder = u64::from(admin.id());
    let outcome = session.acquire_role_lock().await;
    assert_eq!(
        outcome,
        Err(DatabaseError::RoleLockHeld {
            site: SOURCE.into(),
            holder
        })
    );
    // The session is still usable.
    session.observe().await.unwrap();
    admin
        .query_drop("DO RELEASE_LOCK('bloodraven.authority')")
        .await
        .unwrap();
    assert_eq!(session.acquire_role_lock().await.unwrap().killed_holder, None);
}

/// A session that has prepared a clone counts as running one only while it executes a statement.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_session_runs_no_clone() {
    let lab = one_server("idle-clone").await;
    let (mut cloner, mut other) = (session(&lab, SOURCE).await, session(&lab, SOURCE).await);
    cloner.prepare_for_clone().await.unwrap();
    assert_eq!(
        other.observe().await.unwrap().clone_session,
        Some(cloner.connection_id())
    );
    let mut wait_until = async |is_running: bool| {
        let wait = Wait::new("the state of the clone's session", Duration::from_secs(30));
        while other.is_clone_running().await.unwrap() != is_running {
            wait.retry_after(format!("running: {}", !is_running)).await.unwrap();
        }
    };
    wait_until(false).await;
    tokio::select! {
        ended = cloner.wait_for_executed("3e11fa47-71ca-11e1-9e33-c80aa9429562:1", Duration::from_secs(60)) => panic!("{ended:?}"),
        () = wait_until(true) => {}
    }
}
