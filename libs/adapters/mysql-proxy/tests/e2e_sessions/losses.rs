//! Holds that do not end well, and the loss of the primary.

use std::time::Duration;

use bloodraven_lab::ProcessName;
use bloodraven_mysql_proxy::Route;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::fixture::{Fixture, Metrics, assert_disconnected, assert_error, route_to, run, value};
use crate::raw::Raw;

async fn count(fixture: &Fixture, n: u8) -> u8 {
    value(
        &mut fixture.root().await,
        &format!("SELECT COUNT(*) FROM app.t WHERE n = {n}"),
    )
    .await
}

/// A held statement is dropped if its client disconnects, even with the `COM_QUIT` that drivers send after a timeout.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_command_does_not_run() {
    let fixture = Fixture::start("proxy-losses").await;
    let mut client = Raw::connect(fixture.proxy.address, 0).await;
    fixture.hold().await;
    client.write(0, b"\x03INSERT INTO t (n) VALUES (1)").await;
    client.write(0, b"\x01").await;
    client.0.shutdown().await.unwrap();
    assert_eq!(client.0.read(&mut [0]).await.unwrap(), 0);
    fixture.release().await;
    assert_eq!(count(&fixture, 1).await, 0);
}

/// A stalled run returns sessions to its writable source, and a route to a read-only server ends in an error.
#[tokio::test(flavor = "multi_thread")]
async fn holds_have_a_limit() {
    let fixture = Fixture::start("proxy-losses").await;
    let proxy = fixture
        .add_proxy(|options| options.hold_timeout = Duration::from_secs(4))
        .await;
    let mut client = Conn::new(fixture.options(&proxy)).await.unwrap();
    fixture.hold().await;
    fixture.wait_for_sessions(0, "user = 'app'").await;
    fixture.wait_for_sessions(1, "user = 'app'").await;
    run(&mut client, "INSERT INTO t (n) VALUES (2)").await;
    fixture.route.send_replace(route_to(&fixture.lab, fixture.sites[1]));
    fixture.wait_for_sessions(0, "user = 'app'").await;
    assert_error(
        client.query_drop("INSERT INTO t (n) VALUES (2)").await,
        1152,
        "is read-only",
    );
    fixture.release().await;
    assert_eq!(count(&fixture, 2).await, 1);
}

/// When the primary hangs, idle sessions move, and those with work in flight or unknown state are closed.
#[tokio::test(flavor = "multi_thread")]
async fn only_known_state_survives_a_hang() {
    lose_primary(&mut Fixture::start("proxy-hang").await, false).await;
}

/// When the primary crashes, idle sessions move, and those with work in flight or unknown state are closed.
#[tokio::test(flavor = "multi_thread")]
async fn only_known_state_survives_a_crash() {
    lose_primary(&mut Fixture::start("proxy-crash").await, true).await;
}

async fn lose_primary(fixture: &mut Fixture, crashes: bool) {
    let mut idle = fixture.client("SET NAMES latin1 COLLATE latin1_bin; SET TRANSACTION READ WRITE; BEGIN; INSERT INTO t (n) VALUES (4); COMMIT").await;
    let prepared = idle.prep("SELECT @@collation_connection").await.unwrap();
    let mut doomed = Vec::new();
    for setup in [
        "BEGIN; INSERT INTO t (n) VALUES (5)",
        "DO GET_LOCK('job', 0)",
        "SELECT 1 INTO @a",
        "CREATE TEMPORARY TABLE a (n INT)",
    ] {
        doomed.push(fixture.client(setup).await);
    }
    let (mut running, server) = (fixture.client("").await, ProcessName::mysql(fixture.sites[0]));
    let lose = async {
        fixture.wait_for_sessions(1, "state = 'User sleep'").await;
        fixture.sync().await;
        if crashes {
            fixture.lab.kill(&server).await
        } else {
            fixture.lab.pause(&server).await
        }
        .unwrap();
        fixture.route.send_replace(Route::Lost);
    };
    assert_disconnected(tokio::join!(running.query_drop("DO SLEEP(100)"), lose).0);
    let options = fixture.options(&fixture.proxy);
    let (collation, new, ()) = tokio::join!(idle.exec_first(&prepared, ()), Conn::new(options), fixture.promote());
    assert_eq!(collation.unwrap(), Some("latin1_bin".to_owned()));
    new.unwrap();
    assert_error(idle.query_drop("SELECT LAST_INSERT_ID()").await, 1105, "was lost");
    run(&mut idle, "INSERT INTO t (n) VALUES (4); SELECT LAST_INSERT_ID()").await;
    for client in &mut doomed {
        assert_disconnected(client.query_drop("COMMIT").await);
    }
    assert_eq!(count(fixture, 5).await, 0);
    if !crashes {
        fixture.lab.resume(&server).await.unwrap();
    }
}

/// Each session that a crash of the primary closes is counted, whether it was idle or running, and a killed one is not.
#[tokio::test]
async fn lost_sessions_are_counted() {
    let metrics = Metrics::record();
    let fixture = Fixture::start("proxy-count").await;
    let mut clients = Vec::new();
    for command in ["\x03DO SLEEP(100)", "\x03DO SLEEP(100)", "\x03BEGIN"] {
        let mut client = Raw::connect(fixture.proxy.address, 0).await;
        let id = client.server_id().await;
        client.write(0, command.as_bytes()).await;
        clients.push((client, id));
    }
    clients[2].0.read().await;
    fixture.wait_for_sessions(2, "state = 'User sleep'").await;
    fixture.as_root(&format!("KILL {}", clients[0].1)).await;
    clients[0].0.wait_until_closed().await;
    fixture.lab.kill(&ProcessName::mysql(fixture.sites[0])).await.unwrap();
    for (client, _) in &mut clients {
        client.wait_until_closed().await;
    }
    assert_eq!(
        metrics.value(r#"bloodraven_proxy_dropped_sessions_total{reason="primary-lost"}"#),
        2
    );
}

/// After an emergency failover, neither a batch nor an upsert reads the insert ID that an earlier move has saved.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_insert_id_is_not_returned() {
    let mut fixture = Fixture::start("proxy-losses").await;
    let mut client = fixture.client("INSERT INTO t (n) VALUES (6)").await;
    fixture.switch().await;
    run(&mut client, "INSERT INTO t (n) VALUES (6)").await;
    let id = client.last_insert_id().unwrap();
    fixture.route.send_replace(Route::Lost);
    fixture.wait_for_sessions(0, "user = 'app'").await;
    fixture.release().await;
    assert_error(
        client.query_drop("DO 1; SELECT LAST_INSERT_ID()").await,
        1105,
        "was lost",
    );
    let upsert = format!("INSERT INTO t VALUES ({id}, 6) ON DUPLICATE KEY UPDATE n = n + 1");
    run(&mut client, &upsert).await;
    assert_error(client.query_drop("SELECT LAST_INSERT_ID()").await, 1105, "was lost");
    assert_error(
        client.query_drop(upsert + "; SELECT LAST_INSERT_ID()").await,
        1152,
        "was lost",
    );
}

/// An idle session keeps its transaction if the server stalls for longer than the timeout of the proxy's own statements.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_server_does_not_cost_an_idle_session() {
    const STATEMENT_TIMEOUT: Duration = Duration::from_secs(2);
    let fixture = Fixture::start("proxy-losses").await;
    let proxy = fixture
        .add_proxy(|options| options.statement_timeout = STATEMENT_TIMEOUT)
        .await;
    let mut client = Conn::new(fixture.options(&proxy)).await.unwrap();
    run(&mut client, "BEGIN; INSERT INTO t (n) VALUES (1)").await;
    // A second after an error, the proxy asks the server for the session's status.
    client.query_drop("SELECT missing").await.unwrap_err();
    let server = ProcessName::mysql(fixture.sites[0]);
    fixture.lab.pause(&server).await.unwrap();
    // This is the length of the stall. A proxy that waits correctly does nothing that the test could await.
    tokio::time::sleep(2 * STATEMENT_TIMEOUT).await;
    fixture.lab.resume(&server).await.unwrap();
    run(&mut client, "COMMIT").await;
    assert_eq!(count(&fixture, 1).await, 1);
}
