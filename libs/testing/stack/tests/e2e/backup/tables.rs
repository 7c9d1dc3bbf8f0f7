//! Restores of some tables into a running group.

use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::{Operation, OperationKind};
use mysql_async::Row;
use mysql_async::prelude::Queryable as _;

use super::checks::{commit, start};
use super::in_place::{make_mistake, select};
use crate::fleet::fixture::*;

const SCHEMA: &str = r#"USE app; SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';
    CREATE TABLE `a.b` (id INT AUTO_INCREMENT PRIMARY KEY, parent INT, f FLOAT, d DOUBLE, n DECIMAL(40, 10), u BIGINT UNSIGNED,
        bits BIT(64), y YEAR, day DATE, at TIMESTAMP(6) NULL, t TIME(2), e ENUM('2', '1', 'é') CHARSET latin1, s SET('x', 'y'),
        wide VARCHAR(9) CHARSET utf16, body TEXT, raw LONGBLOB, j JSON, g POINT SRID 4326, `hid``den` INT INVISIBLE DEFAULT (1 + 1),
        twice INT AS (parent * 2), CHECK (u <> 5), FOREIGN KEY (parent) REFERENCES orders (id));
    CREATE TABLE child (id INT, CONSTRAINT owner FOREIGN KEY (id) REFERENCES `a.b` (id) ON DELETE CASCADE);
    INSERT INTO `a.b` VALUES (0, 1, 1.2345678, 0.1e0 + 0.2e0, 123456789012345678901234567890.5, ~0, ~0 - 39, 0, '2020-02-31',
        '2026-10-25 01:30:00.5', '-838:59:58.5', '1', 'x,y', '😀\\', '\'\0\n', REPEAT(0xFF275C00, 200000), '{"é\\"": [1.5, null]}',
        ST_GeomFromText('POINT(1 2)', 4326), DEFAULT);
    INSERT INTO `a.b` (id, e, day, `hid``den`) VALUES (7, 'invalid', 0, 9), (8, 'é', NULL, NULL); INSERT INTO child VALUES (7);
    CREATE TRIGGER counted BEFORE INSERT ON `a.b` FOR EACH ROW BEGIN SET NEW.body = 'it\'s;'; UPDATE orders SET n = n + 1; END"#;
/// Without a primary key, only the recorded progress prevents duplicates.
const VISITS: &str = "CREATE SCHEMA stats; CREATE TABLE stats.small (id INT) ENGINE = MyISAM; INSERT INTO stats.small VALUES (3); \
     CREATE TABLE stats.visits (n INT); INSERT INTO stats.visits SELECT n \
     FROM JSON_TABLE(CONCAT('[', REPEAT('0,', 299999), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers";

async fn read_rows(stack: &Stack, site: &str, query: &str) -> TestResult<Vec<Vec<mysql_async::Value>>> {
    Ok(stack.lab().mysql(site).await?.exec_map(query, (), Row::unwrap).await?)
}

/// The swap script, without the commands that only the `mysql` client understands.
pub(super) async fn read_script(stack: &Stack) -> TestResult<String> {
    let script = select(stack, IAD, "script FROM restored_one._bloodraven_restore").await?;
    println!("{script}");
    Ok(script.replace(";;\nDELIMITER ;", ";").replace("DELIMITER ;;", ""))
}

/// A copy has every value, the group keeps its later writes, and the script brings back the trigger and both foreign keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_restored_and_swapped_in() -> TestResult {
    let stack = start(options("table").with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 1).await?;
    as_root(&stack, IAD, &[SCHEMA]).await?;
    let state = async || -> TestResult<_> {
        let mut rows = Vec::new();
        for query in [
            "SELECT *, `hid``den` FROM app.`a.b`",
            "SHOW CREATE TABLE app.`a.b`",
            "SHOW CREATE TABLE app.child",
        ] {
            rows.extend(read_rows(&stack, IAD, query).await?);
        }
        Ok(rows)
    };
    let before = state().await?;
    let mistake = commit(&stack, IAD, "UPDATE app.`a.b` SET raw = NULL, f = 0").await?;
    insert(&stack, IAD, 2).await?;
    for (table, schema, reason) in [
        ("app.child", "app", "already has tables"),
        ("app.child", "other", "ON `other`.* TO"),
        ("app.Child", "restored_one", "the schema has app.`a.b`, app.child"),
    ] {
        let (code, output) = plugin(&stack, &["restore", "orders", "--table", table, "--into", schema]).await?;
        assert!(code == Some(2) && output.contains(reason), "{output}");
    }

    let output = run(
        &stack,
        &format!("restore orders --table app.`a.b` --into restored_one --before {mistake}"),
    )
    .await?;
    println!("{output}");
    assert!(output.contains("creates: counted") && output.contains("owner of app.child"));
    assert_eq!(select(&stack, ORD, "COUNT(*) FROM restored_one.`a.b`").await?, "3");
    assert_eq!(select(&stack, IAD, "COUNT(raw) FROM app.`a.b`").await?, "0");
    assert_eq!(stack.read_group().await?.status.restore, None);

    let script = read_script(&stack).await?;
    as_root(
        &stack,
        IAD,
        &["CREATE TRIGGER app.newer AFTER DELETE ON app.`a.b` FOR EACH ROW DO 0"],
    )
    .await?;
    let refusal = as_root(&stack, IAD, &[&script]).await.unwrap_err().to_string();
    assert!(refusal.contains("first drop the newer trigger newer"), "{refusal}");
    as_root(&stack, IAD, &["DROP TRIGGER app.newer", &script]).await?;
    assert_eq!(state().await?, before);
    assert!(as_root(&stack, IAD, &[&script]).await.is_err());
    as_root(
        &stack,
        IAD,
        &["DROP SCHEMA restored_one_replaced; INSERT INTO app.`a.b` () VALUES ()"],
    )
    .await?;
    catch_up(&stack, PDX, IAD).await?;
    assert_eq!(select(&stack, PDX, "SUM(n) FROM app.orders").await?, "3");
    Ok(stack.down().await?)
}

/// A copy keeps emoji and values that depend on the time zone. A swap that cannot complete changes nothing, and none reuses an ID.
#[tokio::test(flavor = "multi_thread")]
async fn a_swap_respects_later_changes() -> TestResult {
    let stack = start(options("table-changes").with_backup(Storage::Directory)).await?;
    let root = async |statements: &str| as_root(&stack, IAD, &[&format!("USE app; {statements}")]).await;
    root("SET GLOBAL time_zone = '+09:00', SESSION time_zone = '+09:00'; \
         CREATE TABLE users (id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP, mood ENUM('a,''?', '👍', '👎') CHECK (mood <> '👎'), \
         tags SET('x', '🙂'), day DATE AS (DATE(at)) STORED, label TEXT AS (CONCAT(tags, '😀'))) COLLATE = utf8mb4_bin; \
         CREATE TABLE posts (author INT); CREATE TRIGGER noted AFTER INSERT ON users FOR EACH ROW DO 1; \
         INSERT INTO users (at, mood, tags) VALUES ('2026-03-01 01:00', '👍', '🙂')").await?;
    let rows = "SELECT * FROM app.users";
    let before = read_rows(&stack, IAD, rows).await?;
    let mistake = commit(&stack, IAD, "DELETE FROM app.users").await?;
    root(
        "ALTER TABLE users MODIFY id BIGINT AUTO_INCREMENT; INSERT INTO users (id) VALUES (41); \
         ALTER TABLE posts MODIFY author BIGINT, ADD CONSTRAINT wrote FOREIGN KEY (author) REFERENCES users (id); \
         SET GLOBAL sql_require_primary_key = ON",
    )
    .await?;
    run(
        &stack,
        &format!("restore orders --table app.users --into restored_one --before {mistake}"),
    )
    .await?;
    let script = read_script(&stack).await?;
    root(
        "DROP TRIGGER noted; CREATE TRIGGER noted AFTER INSERT ON users FOR EACH ROW DO 2; \
         CREATE TABLE likes (id BIGINT PRIMARY KEY, FOREIGN KEY (id) REFERENCES users (id))",
    )
    .await?;
    for (reason, remedy) in [
        (
            "trigger noted of users",
            "DROP TRIGGER noted; CREATE TRIGGER noted AFTER INSERT ON posts FOR EACH ROW DO 1",
        ),
        ("trigger noted of posts", "DROP TRIGGER noted"),
        ("foreign keys have changed", "DROP TABLE likes"),
        (
            "fit the foreign key wrote",
            "ALTER TABLE restored_one.users MODIFY id BIGINT AUTO_INCREMENT",
        ),
    ] {
        let executed = select(&stack, IAD, "@@gtid_executed").await?;
        let refusal = root(&script).await.unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(select(&stack, IAD, "@@gtid_executed").await?, executed);
        root(remedy).await?;
    }
    root(&script).await?;
    assert_eq!(read_rows(&stack, IAD, rows).await?, before);
    root("INSERT INTO users () VALUES (); INSERT INTO posts VALUES (42); DROP SCHEMA restored_one_replaced").await?;
    assert!(root("UPDATE users SET mood = '👎'").await.is_err());
    assert!(root(&script).await.unwrap_err().to_string().contains("were swapped"));
    run(&stack, "restore orders --table app.posts --into restored_two").await?;
    let copied = "CONCAT(author, @@GLOBAL.sql_require_primary_key) FROM restored_two.posts";
    assert_eq!(select(&stack, IAD, copied).await?, "421");
    Ok(stack.down().await?)
}

/// A dropped schema gets each row once, although the worker is killed and the primary moves twice during the load.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_continues_after_failovers() -> TestResult {
    let stack = start(options("table-failover").with_backup(Storage::Directory)).await?;
    as_root(&stack, IAD, &[VISITS]).await?;
    let mut request = make_mistake(&stack, IAD, "DROP TABLE stats.visits").await?;
    as_root(&stack, IAD, &["DROP SCHEMA stats"]).await?;
    (request.tables, request.into) = (vec!["stats".to_owned()], Some("restored_stats".to_owned()));
    let id = stack.request_restore(OperationKind::TableRestore, request).await?;
    let wait_for_rows = async |site, part, known: u64| {
        let query =
            format!("loaded FROM restored_stats._bloodraven_restore WHERE part = '{part}' AND loaded > {known}");
        eventually(&query, SCENARIO_TIMEOUT * 3, async || {
            let load = stack
                .read_group()
                .await?
                .latest_operation(OperationKind::TableRestore)
                .cloned();
            assert!(load.as_ref().is_none_or(Operation::is_running), "{load:#?}");
            Ok(Some(select(&stack, site, &query).await?.parse::<u64>()?))
        })
        .await
    };
    wait_for_rows(IAD, "1/1", 0).await?;
    stack.kill(Component::Backup).await?;
    stack.start(Component::Backup).await?;
    wait_for_rows(IAD, "2/1", 0).await?;
    fail_over_to(&stack, PDX).await?;
    wait_for_rows(PDX, "2/1", wait_for_rows(PDX, "2/1", 0).await?).await?;

    // The load must wait for this replica, which leaves time for the next failover.
    let mut blocker = stack.lab().mysql(ORD).await?;
    blocker
        .query_drop("LOCK TABLES restored_stats._bloodraven_restore READ")
        .await?;
    let waits = stack.wait_until("a wait for the replica", SCENARIO_TIMEOUT, |group| {
        group
            .latest_operation(OperationKind::TableRestore)
            .is_some_and(|load| load.message.contains("\"ord\" to catch up"))
    });
    waits.await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    drop(blocker);

    let restored = stack.wait_for_success(&id).await?;
    println!("{restored:#?}");
    let swap: String = restored
        .instructions
        .iter()
        .filter_map(|line| line.strip_prefix("  "))
        .collect();
    as_root(&stack, IAD, &[&swap]).await?;
    catch_up(&stack, ORD, IAD).await?;
    let totals = "CONCAT_WS('/', COUNT(*), SUM(n), MAX(id)) FROM stats.visits, stats.small";
    assert_eq!(select(&stack, ORD, totals).await?, "300000/45000150000/3");
    Ok(stack.down().await?)
}
