//! Stored programs that read values which a failover has destroyed.

use bloodraven_mysql_proxy::Route;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{Fixture, assert_error, run, value};

/// A program that reads its caller's lost `ROW_COUNT()` is refused, and one that reads its own runs.
#[tokio::test(flavor = "multi_thread")]
async fn a_program_does_not_read_a_lost_row_count() {
    let mut fixture = Fixture::start("proxy-programs").await;
    fixture
        .as_root(
            "USE app; CREATE FUNCTION counted() RETURNS INT RETURN ROW_COUNT(); CREATE PROCEDURE reports() SELECT IF('user''s', 0, counted()); \
             CREATE PROCEDURE own() BEGIN DECLARE m TEXT DEFAULT 'can''t';INSERT INTO t (n) VALUES (1);SELECT IF('won''t', 0, ROW_COUNT());END",
        )
        .await;
    let insert = "INSERT INTO t (n) VALUES (1), (2)";
    let mut readers = Vec::new();
    for reader in ["SELECT counted()", "CALL reports"] {
        let mut client = fixture.client(insert).await;
        assert_eq!(value::<u8>(&mut client, reader).await, 2);
        run(&mut client, insert).await;
        readers.push((client, reader));
    }
    let mut other = fixture.client(insert).await;
    fixture.switch().await;
    for (mut client, reader) in readers {
        assert_error(client.query::<i8, _>(reader).await, 1152, "ROW_COUNT() was lost");
    }
    assert_eq!(value::<u8>(&mut other, "CALL own()").await, 1);
}

/// Through a view, a skipped branch or a definition that the proxy cannot read, `ROW_COUNT()` is the true value or an error.
#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_reader_gets_no_wrong_row_count() {
    let mut fixture = Fixture::start("proxy-views").await;
    fixture
        .as_root(
            "USE app; CREATE VIEW counting AS SELECT IF('it''s', 0, ROW_COUNT()) n; CREATE VIEW plain AS SELECT 7 n; \
             CREATE FUNCTION skips() RETURNS INT BEGIN IF 0 THEN DELETE FROM t;END IF;RETURN ROW_COUNT();END",
        )
        .await;
    let (insert, proxy) = (
        "INSERT INTO t (n) VALUES (1), (2)",
        fixture.lab.credentials().proxy.user.clone(),
    );
    for (revoked, harmless) in [
        (None, "TABLE plain"),
        (Some("SELECT ON app.*"), "SELECT 7"),
        (Some("SHOW_ROUTINE ON *.*"), "SELECT 7"),
    ] {
        if let Some(revoked) = revoked {
            fixture.as_root(&format!("REVOKE {revoked} FROM {proxy}")).await;
            fixture.switch().await;
        }
        let mut readers = Vec::new();
        for reader in ["SELECT n FROM counting", "SELECT skips()"] {
            for (before, count) in [(insert, None), ("DO 1", Some(0)), ("SELECT 1", Some(-1))] {
                readers.push((fixture.client(before).await, reader, count));
            }
        }
        readers.push((fixture.client(insert).await, harmless, Some(7)));
        fixture.switch().await;
        for (mut client, reader, count) in readers {
            match count {
                Some(count) => assert_eq!(value::<i8>(&mut client, reader).await, count, "{reader}, {revoked:?}"),
                None => assert_error(client.query::<i8, _>(reader).await, 1152, "ROW_COUNT() was lost"),
            }
        }
    }
}

/// A function that was created a moment ago does not read a lost `ROW_COUNT()`.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_function_does_not_read_a_lost_row_count() {
    let mut fixture = Fixture::start("proxy-new-function").await;
    let mut client = fixture.client("INSERT INTO t (n) VALUES (1)").await;
    fixture.switch().await;
    fixture
        .client("CREATE FUNCTION counted() RETURNS INT NO SQL RETURN ROW_COUNT()")
        .await;
    assert_error(client.query_drop("DO counted()").await, 1152, "ROW_COUNT() was lost");
}

/// A trigger that the client's account cannot see does not read a lost insert ID, whether or not the proxy's account can.
#[tokio::test(flavor = "multi_thread")]
async fn an_invisible_trigger_does_not_read_a_lost_insert_id() {
    let fixture = Fixture::start("proxy-triggers").await;
    fixture
        .as_root(
            "USE app; CREATE TABLE child (parent BIGINT UNSIGNED); CREATE USER plain; GRANT SELECT, INSERT ON app.* TO plain; \
             CREATE TRIGGER links BEFORE INSERT ON child FOR EACH ROW SET NEW.parent = LAST_INSERT_ID()",
        )
        .await;
    let insert = "INSERT INTO t (n) VALUES (1)";
    let connect = async || {
        let options = fixture.options(&fixture.proxy).user(Some("plain")).pass(None::<&str>);
        let mut client = Conn::new(options).await.unwrap();
        run(&mut client, insert).await;
        client
    };
    for proxy_sees_triggers in [true, false] {
        let mut reader = connect().await;
        let mut survivor = if proxy_sees_triggers {
            connect().await
        } else {
            let proxy = &fixture.lab.credentials().proxy.user;
            fixture.as_root(&format!("REVOKE TRIGGER ON *.* FROM {proxy}")).await;
            fixture.client(insert).await
        };
        fixture.route.send_replace(Route::Lost);
        fixture.wait_for_sessions(0, "user IN ('plain', 'app')").await;
        fixture.release().await;
        assert_error(
            reader.query_drop("INSERT INTO child VALUES (0)").await,
            1152,
            "was lost",
        );
        run(&mut survivor, insert).await;
    }
}

/// A trigger that is created after the failover does not read a lost insert ID either.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_trigger_does_not_read_a_lost_insert_id() {
    let fixture = Fixture::start("proxy-triggers").await;
    let mut client = fixture
        .client("CREATE TABLE child (parent BIGINT UNSIGNED); INSERT INTO t (n) VALUES (1)")
        .await;
    fixture.route.send_replace(Route::Lost);
    fixture.wait_for_sessions(0, "user = 'app'").await;
    fixture.release().await;
    run(&mut client, "INSERT INTO child VALUES (0)").await;
    let mut migration = fixture
        .client("CREATE TRIGGER links BEFORE INSERT ON child FOR EACH ROW SET NEW.parent = LAST_INSERT_ID()")
        .await;
    // This waits for a survey.
    assert_error(migration.query_drop("KILL 999999").await, 1094, "Unknown thread");
    assert_error(
        client.query_drop("INSERT INTO child VALUES (0)").await,
        1152,
        "was lost",
    );
}
