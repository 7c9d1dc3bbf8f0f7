//! A statement that times out or is cancelled is killed, not left running.

use std::assert_matches;
use std::time::{Duration, Instant};

use bloodraven_lab::ProcessName;
use bloodraven_mysql::MysqlOptions;
use bloodraven_ports::{DatabaseError, DatabaseSession as _, RoleStatements};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    SOURCE, application, create_table, eventually, is_listed, one_server, options, read_only_flags, root, session,
    session_with,
};

const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// A set that no server ever executes.
const NEVER_EXECUTED_GTID: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff:1";

/// A fence that times out behind a lock is killed before the call returns, and has no effect when the lock is released;
/// `report: B18` in part.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_statement_is_killed() {
    let lab = one_server("statements-late").await;
    create_table(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    let mut application = application(&lab, SOURCE).await;
    application.query_drop("LOCK TABLES t WRITE").await.unwrap();
    let impatient = MysqlOptions {
        statement_timeout: SHORT_TIMEOUT,
        ..options(&lab)
    };
    let mut session = session_with(&lab, SOURCE, impatient).await;
    let id = session.connection_id();

    let outcome = session.set_super_read_only().await.unwrap_err();

    assert_matches!(
        outcome,
        DatabaseError::Killed {
            timeout: SHORT_TIMEOUT,
            ..
        },
        "{outcome}"
    );
    assert!(!is_listed(&mut admin, id).await);
    application.query_drop("UNLOCK TABLES").await.unwrap();
    application.query_drop("INSERT INTO t (n) VALUES (4)").await.unwrap();
    assert_eq!(read_only_flags(&mut admin).await, (false, false));
    let outcome = session.observe().await.unwrap_err();
    assert_matches!(outcome, DatabaseError::Unreachable { .. }, "{outcome}");
}

/// Dropping the future of a running statement kills the statement on the server.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_future_kills_its_statement() {
    let lab = one_server("statements-drop").await;
    let mut admin = root(&lab, SOURCE).await;
    let mut session = session(&lab, SOURCE).await;
    let id = session.connection_id();
    let waiting = tokio::time::timeout(
        SHORT_TIMEOUT,
        session.wait_for_executed(NEVER_EXECUTED_GTID, Duration::from_secs(60)),
    )
    .await;
    assert!(waiting.is_err());
    eventually("the statement is gone", async || !is_listed(&mut admin, id).await).await;
    let outcome = session.observe().await.unwrap_err();
    assert_matches!(outcome, DatabaseError::Unreachable { .. }, "{outcome}");
}

/// Dropping a session during a statement kills both.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_session_kills_its_statement() {
    let lab = one_server("statements-session").await;
    let mut admin = root(&lab, SOURCE).await;
    let mut session = session(&lab, SOURCE).await;
    let id = session.connection_id();
    let task = tokio::spawn(async move {
        session
            .wait_for_executed(NEVER_EXECUTED_GTID, Duration::from_secs(60))
            .await
    });
    eventually("the statement runs", async || is_waiting_for_gtid(&mut admin, id).await).await;
    task.abort();
    eventually("the statement is gone", async || !is_listed(&mut admin, id).await).await;
}

/// A session that is dropped between statements disconnects, which releases its role lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_session_disconnects() {
    let lab = one_server("statements-close").await;
    let mut admin = root(&lab, SOURCE).await;
    let mut dropped = session(&lab, SOURCE).await;
    dropped.acquire_role_lock().await.unwrap();
    let id = dropped.connection_id();
    drop(dropped);
    eventually("the dropped session is gone", async || !is_listed(&mut admin, id).await).await;
}

/// When the session is killed during a change, the outcome is settled before the call returns.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_whose_session_is_killed_is_settled() {
    let lab = one_server("statements-killed").await;
    create_table(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    let mut application = application(&lab, SOURCE).await;
    application.query_drop("LOCK TABLES t WRITE").await.unwrap();
    let mut session = session(&lab, SOURCE).await;
    let id = session.connection_id();
    let fence = tokio::spawn(async move { session.set_super_read_only().await });
    eventually("the fence waits", async || is_waiting_for_lock(&mut admin, id).await).await;
    admin.query_drop(format!("KILL {id}")).await.unwrap();
    let outcome = fence.await.unwrap().unwrap_err();
    assert_matches!(outcome, DatabaseError::Killed { .. }, "{outcome}");
    assert!(!is_listed(&mut admin, id).await);
    assert_eq!(read_only_flags(&mut admin).await, (false, false));
}

/// On a frozen server a change is reported as `Unsettled`, while a probe is merely `Unreachable`.
#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_server_leaves_a_change_unsettled() {
    let lab = one_server("statements-frozen").await;
    let impatient = || MysqlOptions {
        statement_timeout: SHORT_TIMEOUT,
        connect_timeout: Duration::from_millis(500),
        ..options(&lab)
    };
    let mut changing = session_with(&lab, SOURCE, impatient()).await;
    let mut observer = session_with(&lab, SOURCE, impatient()).await;
    lab.pause(&ProcessName::mysql(SOURCE)).await.unwrap();
    let started = Instant::now();
    let outcome = changing.set_super_read_only().await.unwrap_err();
    assert!(
        matches!(outcome, DatabaseError::OutcomeUnknown { .. }) && outcome.may_have_taken_effect(),
        "{outcome}"
    );
    let outcome = observer.observe().await.unwrap_err();
    assert_matches!(outcome, DatabaseError::Unreachable { .. }, "{outcome}");
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    lab.resume(&ProcessName::mysql(SOURCE)).await.unwrap();
    // The change really was unsettled: the statement was in the server's socket all along.
    let mut admin = root(&lab, SOURCE).await;
    eventually("the fence comes late", async || {
        read_only_flags(&mut admin).await == (true, true)
    })
    .await;
}

/// After a server restart, another client that has the old connection id is not killed, and the lost session counts as
/// gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_reused_connection_id_is_not_killed() {
    let lab = one_server("statements-restart").await;
    let mut before = session(&lab, SOURCE).await;
    before.observe().await.unwrap();
    let id = before.connection_id();
    lab.kill(&ProcessName::mysql(SOURCE)).await.unwrap();
    lab.start(&ProcessName::mysql(SOURCE)).await.unwrap();
    let mut others: Vec<Conn> = Vec::new();
    while others.last().is_none_or(|other| u64::from(other.id()) < id) {
        others.push(application(&lab, SOURCE).await);
    }
    let mut other_client = others.pop().unwrap();
    assert_eq!(u64::from(other_client.id()), id);

    let outcome = before.make_writable().await.unwrap_err();

    assert_matches!(outcome, DatabaseError::Killed { .. }, "{outcome}");
    let answer: Option<u8> = other_client.query_first("SELECT 1").await.unwrap();
    assert_eq!(answer, Some(1));
    assert_eq!(read_only_flags(&mut root(&lab, SOURCE).await).await, (true, true));
}

/// The controllers' account detects application tables without any privilege on them, and ignores system tables.
/// spec: PF-TOP-04
#[tokio::test(flavor = "multi_thread")]
async fn application_tables_are_detected() {
    let lab = one_server("statements-tables").await;
    let mut session = session(&lab, SOURCE).await;
    assert!(!session.has_tables().await.unwrap());
    create_table(&lab).await;
    assert!(session.has_tables().await.unwrap());
}

/// Waiting for a GTID set honours sub-second and zero timeouts, and returns immediately if the set is already executed.
#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_set_is_bounded() {
    let lab = one_server("statements-wait").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let (_, executed) = session.read_gtid_executed().await.unwrap();
    assert!(
        session
            .wait_for_executed(&executed.to_string(), Duration::from_secs(60))
            .await
            .unwrap()
    );
    assert!(session.wait_for_executed("", Duration::ZERO).await.unwrap());
    let started = Instant::now();
    assert!(
        !session
            .wait_for_executed(NEVER_EXECUTED_GTID, Duration::from_millis(250))
            .await
            .unwrap()
    );
    assert!(
        started.elapsed() >= Duration::from_millis(240),
        "{:?}",
        started.elapsed()
    );
    assert!(
        !session
            .wait_for_executed(NEVER_EXECUTED_GTID, Duration::ZERO)
            .await
            .unwrap()
    );
    assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
    let malformed = session
        .wait_for_executed("no set", Duration::from_secs(1))
        .await
        .unwrap_err();
    assert_matches!(malformed, DatabaseError::Refused { .. }, "{malformed}");
}

async fn is_waiting_for_lock(admin: &mut Conn, connection: u64) -> bool {
    has_state(admin, connection, "Waiting for%lock%").await
}

async fn is_waiting_for_gtid(admin: &mut Conn, connection: u64) -> bool {
    has_state(admin, connection, "Waiting for%GTID%").await
}

async fn has_state(admin: &mut Conn, connection: u64, pattern: &str) -> bool {
    let query = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE id = {connection} AND state LIKE '{pattern}'"
    );
    admin.query_first::<u64, _>(query).await.unwrap().unwrap() > 0
}
