//! Outside a failover, a proxied connection behaves like a direct one.

use bloodraven_mysql_protocol::frame::MAX_PAYLOAD;
use futures::StreamExt as _;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{Fixture, assert_error, run, value};
use crate::raw::{DEPRECATE_EOF, Raw};

/// Every response has the same bytes as on a direct connection, with and without EOF packets.
#[tokio::test(flavor = "multi_thread")]
async fn responses_are_identical() {
    let fixture = Fixture::start("proxy-relay").await;
    fixture.as_root("INSERT INTO app.t (n) VALUES (1), (NULL), (3); CREATE PROCEDURE app.p(OUT n INT) BEGIN SELECT 1;SET n = 2;END").await;
    let commands: &[&[u8]] = &[
        b"\x03SHOW WARNINGS",
        b"\x03SELECT '', n FROM t; UPDATE t SET n = n; SELECT missing",
        b"\x03SELECT (SELECT id FROM t WHERE id <= o.id) FROM t o",
        b"\x03SET NAMES utf8mb3",
        b"\x03SHOW WARNINGS",
        b"\x03CALL p(@n)",
        b"\x03SELECT * FROM t",
        b"\x03",
        b"\x02missing",
        b"\x04t\0",
        b"\x0e",
        b"\x16SELECT n FROM t WHERE id > ?",
        b"\x17\x01\0\0\0\x01\x01\0\0\0\0\x01\x01\0\0",
        b"\x1c\x01\0\0\0\x02\0\0\0",
        b"\x1c\x01\0\0\0\x02\0\0\0",
        b"\x1a\x01\0\0\0",
        b"\x19\x01\0\0\0",
        b"\x16CALL p(?)",
        b"\x17\x02\0\0\0\0\x01\0\0\0\x01\x01\x06\0",
        b"\x17\x02\0\0\0\x01\x01\0\0\0\x01\x01\x06\0",
        b"\x16DO 1",
        b"\x16nonsense",
        b"\x1b\x01\0",
        b"\x03DO 1; DO 2",
        b"\x1f",
    ];
    for capabilities in [0, DEPRECATE_EOF] {
        let mut direct = Raw::connect(fixture.lab.site(fixture.sites[0]).unwrap().address(), capabilities).await;
        let mut proxied = Raw::connect(fixture.proxy.address, capabilities).await;
        for command in commands {
            println!("{}", command.escape_ascii());
            let expected = direct.call(command).await;
            assert_eq!(proxied.call(command).await, expected);
        }
    }
}

/// Statements and rows around and above 16 MiB pass in both directions, and `LOAD DATA LOCAL` works.
#[tokio::test(flavor = "multi_thread")]
async fn large_data_passes() {
    let fixture = Fixture::start("proxy-relay").await;
    let mut client = fixture.client("").await;
    // The first statement, and the second row, fill a frame exactly.
    for length in [MAX_PAYLOAD - 15, MAX_PAYLOAD - 4, MAX_PAYLOAD + 9] {
        let text = "x".repeat(length);
        assert!(value::<String>(&mut client, &format!("SELECT '{text}' AS a")).await == text);
    }
    client.set_infile_handler(async {
        Ok(futures::stream::iter(0..300)
            .map(|_| Ok("77\n".repeat(10).into()))
            .boxed())
    });
    run(&mut client, "LOAD DATA LOCAL INFILE 'rows' INTO TABLE t (n)").await;
    assert_eq!(
        value::<u32>(&mut client, "SELECT COUNT(*) FROM t WHERE n = 77").await,
        3000
    );
}

/// After a move, `KILL` with the greeting's ID through another proxy hits that session and no other.
#[tokio::test(flavor = "multi_thread")]
async fn kill_finds_its_session() {
    let mut fixture = Fixture::start("proxy-relay").await;
    let (mut victim, mut bystander) = (fixture.client("").await, fixture.client("").await);
    fixture.switch().await;
    let other = fixture.add_proxy(|_| {}).await;
    let (id, mut killer) = (victim.id(), Conn::new(fixture.options(&other)).await.unwrap());
    let mut stranger = Conn::new(fixture.options(&other).user(Some("raw")).pass(None::<&str>))
        .await
        .unwrap();
    run(&mut killer, "DO GET_LOCK('a', 0), GET_LOCK('b', 0)").await;
    let kill = async {
        fixture.wait_for_sessions(2, "state = 'User lock'").await;
        assert_error(stranger.query_drop(format!("KILL {id}")).await, 1094, "");
        run(&mut killer, &format!("KILL QUERY {id}; DO RELEASE_LOCK('b')")).await;
    };
    let (killed, spared, ()) = tokio::join!(
        victim.query_drop("SELECT GET_LOCK('a', 60)"),
        value::<u8>(&mut bystander, "SELECT GET_LOCK('b', 60)"),
        kill
    );
    assert_error(killed, 1317, "");
    assert_eq!(spared, 1);
    let mut idle = fixture.client("").await;
    let server_id: u64 = value(&mut idle, "SELECT CONNECTION_ID()").await;
    run(&mut killer, &format!("KILL {}", idle.id())).await;
    fixture.wait_for_sessions(0, &format!("id = {server_id}")).await;
    assert!(idle.ping().await.is_err(), "a killed session must not be restored");
}
