//! Holds in which a pinned session waits for a held one.

use std::cell::Cell;
use std::time::Duration;

use bloodraven_mysql_proxy::Route;
use futures::future::join_all;
use mysql_async::Conn;
use tokio::time::timeout;

use crate::fixture::{Fixture, SWITCHING, run, value};

/// Threads that use a second connection inside each of their back-to-back transactions all move without an error.
#[tokio::test(flavor = "multi_thread")]
async fn busy_threads_reach_a_boundary() {
    let mut fixture = Fixture::start("proxy-nested").await;
    let mut threads = Vec::new();
    for _ in 0..8 {
        threads.push((fixture.client("").await, fixture.client("").await));
    }
    let (is_done, rows) = (Cell::new(false), Cell::new(0));
    let work = async |(mut outer, mut inner): (Conn, Conn)| {
        while !is_done.get() {
            run(&mut outer, "BEGIN; INSERT INTO t (n) VALUES (50)").await;
            run(
                &mut inner,
                "SET autocommit = 0; INSERT INTO t (n) VALUES (50); COMMIT; SET autocommit = 1",
            )
            .await;
            run(&mut outer, "COMMIT").await;
            rows.set(rows.get() + 2);
            // A pool hands out its connections in either role.
            std::mem::swap(&mut outer, &mut inner);
        }
    };
    tokio::join!(join_all(threads.into_iter().map(&work)), async {
        for _ in 0..3 {
            fixture.wait_for_sessions(16, "user = 'app'").await;
            fixture.switch().await;
        }
        is_done.set(true);
    });
    let stored: u32 = value(&mut fixture.root().await, "SELECT COUNT(*) FROM app.t WHERE n = 50").await;
    assert_eq!(stored, rows.get());
}

/// A job that keeps a lock on one connection can open another during the hold, and finish.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_holder_can_log_in_again() {
    let mut fixture = Fixture::start("proxy-nested").await;
    let (mut holder, id) = lock_holder(&fixture).await;
    fixture.route.send_replace(SWITCHING);
    fixture.wait_until_named(id, "GET_LOCK").await;
    let job = fixture.client("INSERT INTO t (n) VALUES (51)");
    let mut inner = timeout(Duration::from_secs(20), job).await.unwrap();
    run(&mut holder, "DO RELEASE_ALL_LOCKS()").await;
    fixture.switch().await;
    run(&mut inner, "INSERT INTO t (n) VALUES (51)").await;
}

/// No session is released in the second half of the grace period, when the fence could interrupt its transaction.
#[tokio::test(flavor = "multi_thread")]
async fn releases_end_before_the_fence() {
    let fixture = Fixture::start("proxy-nested").await;
    let (_holder, id) = lock_holder(&fixture).await;
    let fence_grace = Duration::from_millis(500);
    fixture.route.send_replace(Route::Switching { fence_grace });
    fixture.wait_until_named(id, "GET_LOCK").await;
    tokio::time::sleep(fence_grace / 2).await;
    assert!(timeout(fence_grace, fixture.client("")).await.is_err());
    fixture.release().await;
}

async fn lock_holder(fixture: &Fixture) -> (Conn, u64) {
    let mut holder = fixture.client("DO GET_LOCK('nested', 0)").await;
    let id = value(&mut holder, "SELECT CONNECTION_ID()").await;
    (holder, id)
}
