//! Connection pools: their resets, their leftovers, and the proxy's shutdown.

use std::time::Duration;

use bloodraven_ports::DatabaseSession as _;
use mysql_async::prelude::Queryable as _;
use mysql_async::{ChangeUserOpts, Conn};
use tokio::net::TcpStream;

use crate::fixture::{Fixture, Running, assert_disconnected, eventually, run, unverified_tls, value};

/// Pools keep their server connections, lose them only where they expect it, and need not block a failover.
#[tokio::test(flavor = "multi_thread")]
async fn pools_get_no_errors() {
    let mut fixture = Fixture::start("proxy-pools").await;
    change_user_keeps_the_connection(&fixture).await;
    shutdown_closes_where_pools_expect_it(&fixture).await;
    state_that_is_gone_does_not_pin(&mut fixture).await;
    idle_pinned_sessions_can_be_closed(&mut fixture).await;
    shutdown_ends_with_an_idle_session(&fixture).await;
}

async fn connect(fixture: &Fixture, proxy: &Running, setup: &str) -> Conn {
    let mut client = Conn::new(fixture.options(proxy)).await.unwrap();
    run(&mut client, setup).await;
    client
}

/// `COM_CHANGE_USER` resets the session on the same server connection, with and without TLS and a cached password.
async fn change_user_keeps_the_connection(fixture: &Fixture) {
    for tls in [None, Some(unverified_tls())] {
        let mut client = Conn::new(fixture.options(&fixture.proxy).ssl_opts(tls)).await.unwrap();
        let id: u64 = value(&mut client, "SELECT @a := CONNECTION_ID()").await;
        fixture.as_root("FLUSH LOCAL PRIVILEGES").await;
        for _ in 0..2 {
            client.change_user(ChangeUserOpts::new()).await.unwrap();
            assert_eq!(
                value::<(u64, Option<u64>)>(&mut client, "SELECT CONNECTION_ID(), @a").await,
                (id, None)
            );
        }
    }
}

/// A shutdown serves idle and pinned sessions, closes each at a ping, reset or change of user, and then completes.
async fn shutdown_closes_where_pools_expect_it(fixture: &Fixture) {
    let proxy = fixture.add_proxy(|_| {}).await;
    let mut pinned = [
        connect(fixture, &proxy, "BEGIN").await,
        connect(fixture, &proxy, "DO GET_LOCK('job', 0)").await,
    ];
    let (mut reset, mut changed) = (connect(fixture, &proxy, "").await, connect(fixture, &proxy, "").await);
    let mut pinged = connect(fixture, &proxy, "").await;
    drop(proxy.stop);
    eventually(async || {
        pinged
            .ping()
            .await
            .err()
            .map(drop)
            .ok_or_else(|| "still open".to_owned())
    })
    .await;
    assert!(TcpStream::connect(proxy.address).await.is_err());
    for client in &mut pinned {
        client.ping().await.unwrap();
        run(client, "COMMIT; DO RELEASE_ALL_LOCKS()").await;
        assert_disconnected(client.ping().await);
    }
    run(&mut reset, "DO 1").await;
    assert_disconnected(reset.reset().await.map(drop));
    assert_disconnected(changed.change_user(ChangeUserOpts::new()).await);
    proxy.task.await.unwrap();
}

/// A session that stays idle is closed when the grace period ends.
async fn shutdown_ends_with_an_idle_session(fixture: &Fixture) {
    let proxy = fixture
        .add_proxy(|options| options.drain_timeout = Duration::from_millis(200))
        .await;
    let mut idle = connect(fixture, &proxy, "").await;
    drop(proxy.stop);
    proxy.task.await.unwrap();
    assert_disconnected(idle.query_drop("DO 1").await);
}

/// A session moves once it has reset its timestamp, dropped its temporary tables or closed its large statement.
async fn state_that_is_gone_does_not_pin(fixture: &mut Fixture) {
    let mut client = fixture.client("SET timestamp = 1000; SET timestamp = DEFAULT").await;
    for engine in ["InnoDB", "MEMORY", "MyISAM", "BLACKHOLE"] {
        let body = format!("CREATE TEMPORARY TABLE a ENGINE = {engine} SELECT 1 AS n;TABLE a;DROP TABLE a;");
        run(
            &mut client,
            &format!("CREATE PROCEDURE p() BEGIN {body}END; CALL p(); DROP PROCEDURE p"),
        )
        .await;
    }
    let large = client.prep(format!("DO '{}'", "x".repeat(1 << 20))).await.unwrap();
    client.exec_drop(&large, ()).await.unwrap();
    client.close(large).await.unwrap();
    fixture.switch().await;
    assert!(value::<bool>(&mut client, "SELECT UNIX_TIMESTAMP() > 1000").await);
}

/// With `close_pinned_after`, admission does not see idle pinned sessions, and the hold closes only those.
async fn idle_pinned_sessions_can_be_closed(fixture: &mut Fixture) {
    let proxy = fixture
        .add_proxy(|options| options.close_pinned_after = Some(Duration::from_secs(2)))
        .await;
    let leftovers = [
        connect(fixture, &proxy, "START TRANSACTION READ ONLY; TABLE t").await,
        connect(fixture, &proxy, "CREATE TEMPORARY TABLE a (n INT)").await,
    ];
    let (mut idle, mut busy) = (
        connect(fixture, &proxy, "SET @a = 1").await,
        connect(fixture, &proxy, "BEGIN").await,
    );
    let mut controller = fixture.controller().await;
    eventually(async || {
        let id: u64 = value(&mut busy, "SELECT CONNECTION_ID()").await;
        let proxies = controller.proxy_reports().await.unwrap();
        let named = proxies
            .iter()
            .flat_map(|proxy| &proxy.report.pinned)
            .map(|session| session.id);
        named.eq([id]).then_some(()).ok_or_else(|| format!("{proxies:?}"))
    })
    .await;
    run(&mut busy, "COMMIT").await;
    fixture.switch().await;
    assert_eq!(value::<u8>(&mut idle, "SELECT @a").await, 1);
    for mut client in leftovers {
        assert_disconnected(client.ping().await);
    }
}
