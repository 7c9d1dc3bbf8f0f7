//! Planned failovers: each kind of session state either survives or pins its session by name.

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Row};

use crate::fixture::{Fixture, SWITCHING, assert_error, run, value};
use crate::raw::Raw;

/// Statements that create state, and a query whose types and values must not change in a failover.
const MOVABLE: &[(&str, &str)] = &[
    (
        "USE `öther`; SET NAMES latin1 COLLATE latin1_german2_ci",
        "SELECT DATABASE(), @@collation_connection, @@character_set_client",
    ),
    (
        "SET character_set_results = NULL, sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'",
        "SELECT @@character_set_results, @@sql_mode",
    ),
    (
        "SET character_set_results = latin1, collation_connection = utf16_bin, @a = 'é', @b = 7",
        "SELECT @a, @b, COLLATION(@a)",
    ),
    (
        "SET time_zone = '-03:00', long_query_time = 0.25, autocommit = 0, sql_mode = ''",
        "SELECT @@time_zone, @@long_query_time, @@autocommit, @@sql_mode",
    ),
    (
        "SET sql_select_limit = 0, optimizer_switch = 'mrr=off', lc_time_names = de_DE",
        "SELECT @@sql_select_limit, @@optimizer_switch, @@lc_time_names LIMIT 1",
    ),
    (
        "SET max_join_size = 9; SET sql_big_selects = 1",
        "SELECT @@max_join_size, @@sql_big_selects",
    ),
    (
        "SET sql_big_selects = 1; SET max_join_size = 9",
        "SELECT @@max_join_size, @@sql_big_selects",
    ),
    (
        "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY",
        "SELECT @@transaction_isolation, @@transaction_read_only",
    ),
    (
        "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; BEGIN; COMMIT",
        "SELECT @@transaction_isolation",
    ),
    (
        "SELECT /*+ SET_VAR(sort_buffer_size = 65536) */ 1",
        "SELECT @@sort_buffer_size",
    ),
    (
        "SET session_track_system_variables = '', wait_timeout = 777; SET unique_checks = 0",
        "SELECT @@wait_timeout, @@unique_checks",
    ),
    (
        "SET @a = -1, @b = 18446744073709551615, @c = 1.50, @d = 0.1e0 + 0.2e0, @e = NULL, @f = X'00ff27', @g = ''",
        "SELECT @a, @b, @c, @d, @e, @f, @g",
    ),
    (
        "SET @`a``b` = _latin1 'x' COLLATE latin1_bin, @c = CAST(3 AS DECIMAL), @d = 1/3, @e = 1e300",
        "SELECT @`a``b`, COLLATION(@`a``b`), @c, @d * 3, @e",
    ),
    (
        "SELECT @a := 5; SELECT 'x' INTO @b; CALL sets(@c); DO assigns()",
        "SELECT @a, @b, @c, @inner, @hidden, @@div_precision_increment, @@sql_mode",
    ),
    (
        "USE `öther`; CALL app.sets(@c)",
        "SELECT DATABASE(), @@collation_database",
    ),
    (
        "SET collation_database = latin1_bin",
        "SELECT @@collation_database, @@character_set_database",
    ),
    (
        "SET collation_database = latin1_bin; USE `öther`",
        "SELECT @@collation_database, @@character_set_database",
    ),
    (
        "USE `öther`; SET collation_database = latin1_bin; CALL app.sets(@c)",
        "SELECT DATABASE(), @@collation_database",
    ),
    (
        "USE altered; SET collation_database = latin1_bin; ALTER DATABASE COLLATE utf8mb4_bin",
        "SELECT @@collation_database",
    ),
    (
        "INSERT INTO t (n) VALUES (1); INSERT INTO t VALUES (800, 1)",
        "SELECT LAST_INSERT_ID()",
    ),
    ("DO LAST_INSERT_ID(18446744073709551615)", "SELECT LAST_INSERT_ID()"),
    ("USE INFORMATION_SCHEMA", "SELECT DATABASE()"),
    ("SET timestamp = 1700000000.123457", "SELECT NOW(6)"),
    ("SET ROLE reader; USE private", "SELECT CURRENT_ROLE(), DATABASE()"),
];

/// Statements that pin a session, the name of the obstacle, and statements that remove it.
const PINNING: &[(&str, &str, &str)] = &[
    ("BEGIN; INSERT INTO t (n) VALUES (2)", "an open transaction", "COMMIT"),
    ("BEGIN; COMMIT AND CHAIN", "an open transaction", "COMMIT"),
    ("SET autocommit = 0; SELECT * FROM t", "an open transaction", "ROLLBACK"),
    ("SET TRANSACTION READ ONLY", "SET TRANSACTION", "BEGIN; COMMIT"),
    ("LOCK TABLES `öther`.t READ", "LOCK TABLES", "UNLOCK TABLES"),
    (
        "XA START 'x'; INSERT INTO t (n) VALUES (3); XA END 'x'; XA PREPARE 'x'",
        "XA",
        "XA COMMIT 'x'",
    ),
    ("CREATE TEMPORARY TABLE a (n INT)", "temporary table", "DROP TABLE a"),
    (
        "CREATE TEMPORARY TABLE a (n INT) ENGINE = MEMORY",
        "temporary table",
        "DROP TABLE a",
    ),
    (
        "CREATE TEMPORARY TABLE a (n INT) ENGINE = MyISAM",
        "temporary table",
        "DROP TABLE a",
    ),
    (
        "CREATE TEMPORARY TABLE a (n INT NOT NULL) ENGINE = CSV",
        "temporary table",
        "DROP TABLE a",
    ),
    (
        "SET default_tmp_storage_engine = ARCHIVE; CREATE TEMPORARY TABLE a (n INT)",
        "temporary table",
        "DROP TABLE a",
    ),
    (
        "CREATE TEMPORARY TABLE a (n INT) ENGINE = MERGE",
        "temporary table",
        "DROP TABLE a",
    ),
    ("SET autocommit = 0; SAVEPOINT s", "savepoint", "ROLLBACK TO s; COMMIT"),
    ("CALL creates()", "temporary table", "DROP TABLE a"),
    ("DO GET_LOCK('job', 0)", "GET_LOCK('job')", "DO RELEASE_LOCK('job')"),
    ("DO locks_inside()", "GET_LOCK('inside')", "DO RELEASE_ALL_LOCKS()"),
    ("HANDLER t OPEN", "HANDLER", "HANDLER t CLOSE"),
    ("PREPARE s FROM 'SELECT 1'", "PREPARE s", "DEALLOCATE PREPARE s"),
    ("SET @a = REPEAT('x', 2000000)", "user variables", "SET @a = NULL"),
];

async fn start() -> Fixture {
    let fixture = Fixture::start("proxy-moves").await;
    fixture
        .as_root(
            "CREATE DATABASE `öther`; CREATE TABLE `öther`.t (n INT); GRANT ALL ON `öther`.* TO app; \
             CREATE DATABASE altered; GRANT ALL ON altered.* TO app; \
             CREATE DATABASE private; CREATE ROLE reader; GRANT SELECT ON private.* TO reader; GRANT reader TO app; USE app; \
             INSERT INTO t VALUES (899, 1), (900, 1); \
             CREATE PROCEDURE sets(OUT n INT) BEGIN SET n = 4, @inner = 6, div_precision_increment = 9, sql_mode = 'ANSI';SELECT 1;END; \
             CREATE PROCEDURE creates() CREATE TEMPORARY TABLE a (n INT); \
             CREATE FUNCTION assigns() RETURNS INT RETURN @hidden := 8; \
             CREATE FUNCTION locks_inside() RETURNS INT RETURN GET_LOCK('inside', 0)",
        )
        .await;
    fixture
}

async fn describe(client: &mut Conn, query: &str) -> impl PartialEq + std::fmt::Debug + use<> {
    let row: Row = value(client, query).await;
    let types: Vec<_> = row
        .columns_ref()
        .iter()
        .map(|column| (column.column_type(), column.flags(), column.character_set()))
        .collect();
    (types, row.unwrap())
}

/// Movable state is the same after two failovers, and the session is on the new primary.
#[tokio::test(flavor = "multi_thread")]
async fn movable_state_survives() {
    let mut fixture = start().await;
    let mut sessions = Vec::new();
    for (setup, query) in MOVABLE {
        let mut client = fixture.client(setup).await;
        sessions.push((describe(&mut client, query).await, client, query));
    }
    for _ in 0..2 {
        fixture.switch().await;
        for (before, client, query) in &mut sessions {
            assert_eq!(describe(client, query).await, *before, "{query}");
            assert_eq!(value::<u8>(client, "SELECT @@read_only LIMIT 1").await, 0);
        }
    }
}

/// Every variable of this server version that an application can assign is restored, unless it pins the session.
#[tokio::test(flavor = "multi_thread")]
async fn every_variable_survives() {
    let mut fixture = start().await;
    let mut client = fixture.client("").await;
    let movable = "SELECT variable_name FROM performance_schema.session_variables \
         WHERE variable_name NOT RLIKE '^(timestamp|insert_id|rand_seed.|pseudo_thread_id)$'";
    let mut assigned = Vec::new();
    for name in client.query::<String, _>(movable).await.unwrap() {
        if client.query_drop(format!("SET {name} = @@{name}")).await.is_ok() {
            assigned.push(format!("@@{name}"));
        }
    }
    assert!(assigned.len() > 50, "{assigned:?}");
    let query = format!("SELECT {}", assigned.join(", "));
    let before = describe(&mut client, &query).await;
    fixture.switch().await;
    assert_eq!(describe(&mut client, &query).await, before, "{query}");
}

/// A pinned session is named, keeps working during the hold, and moves once the obstacle is gone.
#[tokio::test(flavor = "multi_thread")]
async fn other_state_is_named() {
    let mut fixture = start().await;
    let mut sessions = Vec::new();
    for (setup, what, cleanup) in PINNING {
        let mut client = fixture.client("").await;
        let id: u64 = value(&mut client, "SELECT CONNECTION_ID()").await;
        run(&mut client, setup).await;
        sessions.push((client, id, *what, *cleanup));
    }
    // An error packet has no status, although this statement opens a transaction.
    let mut failed = fixture.client("SET autocommit = 0").await;
    let id = value(&mut failed, "SELECT CONNECTION_ID()").await;
    assert_error(failed.query_drop("INSERT INTO t VALUES (900, 1)").await, 1062, "");
    sessions.push((failed, id, "an open transaction", "ROLLBACK"));
    fixture.route.send_replace(SWITCHING);
    for (client, id, what, cleanup) in &mut sessions {
        fixture.wait_until_named(*id, what).await;
        run(client, cleanup).await;
    }
    fixture.switch().await;
    for (client, ..) in &mut sessions {
        run(client, "INSERT INTO t (n) VALUES (4); COMMIT").await;
    }
}

/// Cursors and long data pin a session, and parameter types that were sent once reach the new primary.
#[tokio::test(flavor = "multi_thread")]
async fn protocol_state_is_named() {
    let mut fixture = start().await;
    let (mut cursor, mut long) = (
        Raw::connect(fixture.proxy.address, 0).await,
        Raw::connect(fixture.proxy.address, 0).await,
    );
    let ids = (cursor.server_id().await, long.server_id().await);
    cursor.call(b"\x16SELECT id FROM t LIMIT 2").await;
    cursor.call(b"\x17\x01\0\0\0\x01\x01\0\0\0").await;
    cursor.call(b"\x1c\x01\0\0\0\x01\0\0\0").await;
    long.call(b"\x16SELECT UPPER(?)").await;
    long.call(b"\x18\x01\0\0\0\0\0long").await;
    fixture.route.send_replace(SWITCHING);
    fixture.wait_until_named(ids.0, "cursor").await;
    fixture.wait_until_named(ids.1, "parameter data").await;
    let (rows, result, ()) = tokio::join!(
        cursor.call(b"\x1c\x01\0\0\0\x09\0\0\0"),
        long.call(b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\xfe\0"),
        fixture.switch()
    );
    assert!(rows.len() == 2 && result[3].ends_with(b"LONG"), "{rows:?} {result:?}");
    let untyped = long.call(b"\x17\x01\0\0\0\0\x01\0\0\0\0\0\x05again").await;
    assert!(untyped[3].ends_with(b"AGAIN"), "{untyped:?}");
}

/// A statement is prepared again with its original schema and SQL mode, in any order, and a failure is its own error.
#[tokio::test(flavor = "multi_thread")]
async fn prepared_statements_keep_their_meaning() {
    let mut fixture = start().await;
    let mut client = fixture.client("CREATE TABLE doomed (n INT)").await;
    let doomed = client.prep("SELECT * FROM doomed").await.unwrap();
    let row_count = client.prep("SELECT ROW_COUNT()").await.unwrap();
    let original = client.prep("SELECT 1 || 0, id FROM t WHERE id = ?").await.unwrap();
    run(
        &mut client,
        "DROP TABLE doomed; USE `öther`; SET sql_mode = PIPES_AS_CONCAT",
    )
    .await;
    fixture.switch().await;
    assert_eq!(client.exec_first(&original, (900,)).await.unwrap(), Some((1, 900)));
    assert_error(client.exec_drop(&doomed, ()).await, 1146, "app.doomed");
    assert_eq!(
        value::<(u8, String)>(&mut client, "SELECT 1 || 0, DATABASE()").await,
        (10, "öther".to_owned())
    );
    run(&mut client, "INSERT INTO t VALUES (1), (2)").await;
    assert_eq!(client.exec_first(&row_count, ()).await.unwrap(), Some(2));
}

/// Preparing a statement in its original SQL mode selects the schema again, which must not reset an assigned collation.
#[tokio::test(flavor = "multi_thread")]
async fn preparing_again_keeps_the_collation() {
    let mut fixture = start().await;
    let mut client = fixture.client("").await;
    let statement = client.prep("SELECT @@collation_database").await.unwrap();
    run(&mut client, "SET sql_mode = ANSI, collation_database = latin1_bin").await;
    fixture.switch().await;
    let collation: Option<String> = client.exec_first(&statement, ()).await.unwrap();
    assert_eq!(collation.as_deref(), Some("latin1_bin"));
}

/// A move prepares the statements that were in use, leaves the others for later, and hides one that has become invalid.
#[tokio::test(flavor = "multi_thread")]
async fn recent_statements_are_prepared_by_the_move() {
    let mut fixture = start().await;
    let mut client = fixture
        .client("CREATE TABLE dropped (n INT); SET lock_wait_timeout = 77")
        .await;
    let (used, invalid) = (
        client.prep("SELECT ? + 1").await.unwrap(),
        client.prep("TABLE dropped").await.unwrap(),
    );
    let unused = client.prep("SELECT 7").await.unwrap();
    client.exec_drop(&invalid, ()).await.unwrap();
    client.exec_drop(&used, (1,)).await.unwrap();
    run(&mut client, "DROP TABLE dropped").await;
    fixture.switch().await;
    assert_eq!(client.query::<Row, _>("SHOW WARNINGS").await.unwrap(), []);
    let count = "SHOW SESSION STATUS LIKE 'Com_stmt_prepare'";
    assert_eq!(value::<(String, u8)>(&mut client, count).await.1, 2);
    assert_eq!(client.exec_first(&used, (4,)).await.unwrap(), Some(5));
    assert_eq!(client.exec_first(&unused, ()).await.unwrap(), Some(7));
    assert_eq!(value::<(String, u8)>(&mut client, count).await.1, 3);
    assert_eq!(value::<u8>(&mut client, "SELECT @@lock_wait_timeout").await, 77);
    assert_error(client.exec_drop(&invalid, ()).await, 1146, "app.dropped");
}

/// Diagnostics that a move has destroyed give an error instead of a wrong value, and the session continues.
#[tokio::test(flavor = "multi_thread")]
async fn lost_diagnostics_are_an_error() {
    let mut fixture = start().await;
    let mut client = fixture
        .client("SELECT SQL_CALC_FOUND_ROWS 1 / 0 FROM (VALUES ROW(1), ROW(2)) two LIMIT 1")
        .await;
    let mut without_warnings = fixture.client("SELECT 1 INTO @one").await;
    fixture.switch().await;
    for (client, query) in [
        (&mut without_warnings, "SELECT ROW_COUNT()"),
        (&mut client, "SHOW WARNINGS"),
    ] {
        assert_error(client.query_drop(query).await, 1105, "was lost in a failover");
    }

    assert_eq!(value::<u8>(&mut client, "SELECT FOUND_ROWS()").await, 2);
    run(&mut without_warnings, "SHOW WARNINGS").await;
}

/// `COM_RESET_CONNECTION` ends even a permanent pin, and later changes still move.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_session_is_tracked_again() {
    let mut fixture = start().await;
    let mut client = fixture.client("SET insert_id = 1000, unique_checks = 0, @a = 1").await;
    let id = value(&mut client, "SELECT CONNECTION_ID()").await;
    let mut blackhole = fixture
        .client("SET default_tmp_storage_engine = BLACKHOLE; CALL creates()")
        .await;
    let blackhole_id = value(&mut blackhole, "SELECT CONNECTION_ID()").await;
    fixture.route.send_replace(SWITCHING);
    fixture.wait_until_named(id, "SET insert_id").await;
    fixture.wait_until_named(blackhole_id, "BLACKHOLE").await;
    fixture.release().await;
    assert!(client.reset().await.unwrap() && blackhole.reset().await.unwrap());
    run(&mut client, "SET foreign_key_checks = 0").await;
    fixture.switch().await;
    let state: (u8, u8, Option<u8>) = value(&mut client, "SELECT @@unique_checks, @@foreign_key_checks, @a").await;
    assert_eq!(state, (1, 0, None));
}
