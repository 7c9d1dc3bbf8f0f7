//! `kubectl bloodraven verify` on real servers.

use std::cell::Cell;

use bloodraven_stack::Stack;
use futures::future::try_join_all;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;

/// Each table's name, its definition, the values for the number `n`, an unlogged change, and the expected finding.
const TABLES: [[&str; 5]; 11] = [
    [
        "framed",
        "(id INT PRIMARY KEY, v LONGBLOB)",
        "n, 0x62616c616e63653d3130303b384021",
        "UPDATE $ SET v = 0x62616c616e63653d3939396e6a4d87 WHERE id = 5",
        "id > 4 AND id <= 5",
    ],
    [
        "mixed",
        "(k INT, id INT, v INT, PRIMARY KEY (k, id DESC))",
        "n DIV 3, n, 0",
        "DELETE FROM $ WHERE id = 31",
        "k > 9 AND k <= 10",
    ],
    [
        "plain",
        "(id INT PRIMARY KEY, v INT)",
        "n, n",
        "UPDATE $ SET v = 0 WHERE id = 2345",
        "id > 2344 AND id <= 2345: the values differ",
    ],
    [
        "swapped",
        "(id INT PRIMARY KEY, v INT)",
        "n, n",
        "UPDATE $ SET v = 23 - v WHERE id IN (11, 12)",
        "id > 10 AND id <= 11",
    ],
    [
        "tail",
        "(id BIGINT UNSIGNED PRIMARY KEY)",
        "~0 - n",
        "DELETE FROM $ WHERE id = ~0 - 1",
        "the row count is 1, and 0 on the primary",
    ],
    [
        "a`b'c",
        "(k VARCHAR(9) COLLATE latin1_german2_ci, t TIMESTAMP(3), v TEXT, PRIMARY KEY (k, t))",
        "ELT(n % 3 + 1, 'Ä', 'af', 'B'), FROM_UNIXTIME(n), ''",
        "UPDATE $ SET v = NULL WHERE t = FROM_UNIXTIME(300)",
        "(k, t) <= ('Ä', '1970-01-01 00:05:00.000')",
    ],
    [
        "typed",
        "(id BINARY(2) PRIMARY KEY, f FLOAT, j JSON, g POINT, b BIT(3), d DECIMAL(9, 2))",
        "CHAR(n + 256), 1, JSON_OBJECT('n', n), POINT(n, 1), 5, n / 7",
        "UPDATE $ SET f = 1.0000001 WHERE id = 0x0203",
        "id <= 0x0203",
    ],
    [
        "keyless",
        "(v INT)",
        "n % 2",
        "INSERT INTO $ VALUES (1), (1)",
        "the whole table: the row count is 3000, and 3002",
    ],
    [
        "enumerated",
        "(k ENUM('z', 'a'), id INT, PRIMARY KEY (k, id))",
        "n % 2 + 1, n",
        "DELETE FROM $ LIMIT 1",
        "the whole table",
    ],
    [
        "legacy",
        "(id INT PRIMARY KEY) ENGINE = MyISAM",
        "n",
        "INSERT INTO $ VALUES (0)",
        "id <= 0: the row count is 0, and 1",
    ],
    [
        "altered",
        "(id INT PRIMARY KEY, v INT)",
        "n, n",
        "ALTER TABLE $ ADD KEY (v)",
        "its definition differs",
    ],
];

fn quoted(table: &str) -> String {
    format!("app.`{}`", table.replace('`', "``"))
}

async fn start_with_tables(hint: &str) -> TestResult<Stack> {
    create_tables(start(options(hint)).await?).await
}

async fn create_tables(stack: Stack) -> TestResult<Stack> {
    let password = &stack.lab().credentials().knot.password;
    std::fs::write(stack.dir().join("password"), password)?;
    let account = format!("CREATE USER checker IDENTIFIED BY '{password}'");
    as_root(
        &stack,
        IAD,
        &[&account, "GRANT SELECT, LOCK TABLES, TRIGGER, EVENT ON *.* TO checker"],
    )
    .await?;
    let numbers = "JSON_TABLE(CONCAT('[', REPEAT('0,', 2999), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers";
    for [name, definition, values, ..] in TABLES {
        let name = quoted(name);
        let (create, fill) = (
            format!("CREATE TABLE {name} {definition}"),
            format!("INSERT INTO {name} SELECT {values} FROM {numbers}"),
        );
        as_root(&stack, IAD, &[&create, &fill]).await?;
    }
    for site in [PDX, ORD] {
        catch_up(&stack, site, IAD).await?;
    }
    Ok(stack)
}

async fn verify(stack: &Stack, arguments: &[&str], expected_code: i32) -> TestResult<String> {
    let password = format!("--password-file={}", stack.dir().join("password").display());
    let (code, output) = plugin(
        stack,
        &[
            &["verify", "orders", "--user=checker", "--load=100", &password],
            arguments,
        ]
        .concat(),
    )
    .await?;
    assert_eq!(code, Some(expected_code), "{output}");
    Ok(output)
}

async fn write_unlogged(stack: &Stack, statement: &str) -> TestResult {
    as_root(stack, IAD, &["SET SESSION sql_log_bin = 0", statement]).await
}

/// After a session has set `sql_log_bin`, a planned failover waits until a full comparison succeeds or the data is accepted.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_holds_planned_failovers() -> TestResult {
    let mut options = options("verify-dump");
    options.lab.performance_schema = true;
    let stack = create_tables(start(options).await?).await?;
    let dump = "SET @@SESSION.SQL_LOG_BIN= 0";
    assert!(application(&stack, IAD).await?.query_drop(dump).await.is_err());
    run(&stack, "promote orders pdx --dry-run").await?;
    as_root(&stack, IAD, &[dump]).await?;
    wait_for_problem(&stack, IAD, "UnloggedWrites").await?;
    verify(&stack, &["--only=app.plain"], 0).await?;
    assert_refused(&stack, PDX, "sql_log_bin").await?;
    verify(&stack, &[], 0).await?;
    fail_over_to(&stack, PDX).await?;

    as_root(
        &stack,
        PDX,
        &[
            "USE app",
            "SET SESSION sql_log_bin = 0",
            "INSERT INTO plain VALUES (0, 0)",
        ],
    )
    .await?;
    wait_for_problem(&stack, PDX, "UnloggedWrites").await?;
    run(&stack, "accept-data orders pdx").await?;
    fail_over_to(&stack, IAD).await
}

/// Each kind of difference is named with its table and key range, whatever the types of the key and the values.
#[tokio::test(flavor = "multi_thread")]
async fn differences_are_named() -> TestResult {
    let stack = start_with_tables("verify-kinds").await?;
    let output = verify(&stack, &[], 0).await?;
    assert!(
        output.contains("Equal to the primary: pdx, ord") && output.contains("rows: 33000,"),
        "{output}"
    );
    for [name, _, _, change, _] in TABLES {
        write_unlogged(&stack, &change.replace('$', &quoted(name))).await?;
    }
    write_unlogged(&stack, "CREATE PROCEDURE app.unlogged() DO 1").await?;
    let output = verify(&stack, &["--dry-run"], 2).await?;
    for [name, .., finding] in TABLES {
        let is_named = |line: &&str| line.contains(&format!("table app.{name}: ")) && line.contains(finding);
        assert_eq!(output.lines().filter(is_named).count(), 2, "{name}: {output}");
    }
    assert!(
        output.contains("pdx: procedure app.unlogged: it is missing"),
        "{output}"
    );
    wait_for_no_problem(&stack, PDX).await
}

/// A site that differs is not promoted until its data is accepted or replaced, and the old report does not mark it again.
#[tokio::test(flavor = "multi_thread")]
async fn a_difference_makes_the_site_unfit() -> TestResult {
    let stack = start_with_tables("verify-unfit").await?;
    as_root(&stack, IAD, &["DROP TABLE app.legacy, app.`a``b'c`"]).await?;
    write_unlogged(&stack, "INSERT INTO app.plain VALUES (0, 0)").await?;
    verify(&stack, &["--ignore=app.plain"], 0).await?;
    verify(&stack, &[], 2).await?;
    assert_refused(&stack, PDX, "table app.plain").await?;
    run(&stack, "accept-data orders ord").await?;
    wait_for_no_problem(&stack, ORD).await?;
    verify(&stack, &["--only=app.plain"], 2).await?;
    wait_for_problem(&stack, ORD, "DataMayDiffer").await?;
    for site in [PDX, ORD] {
        run(&stack, &format!("reclone orders {site} --cold")).await?;
        wait_for_no_problem(&stack, site).await?;
        wait_for_event(&stack, "RecoveryComplete", &format!("site \"{site}\" was cloned")).await?;
    }
    verify(&stack, &[], 0).await?;
    fail_over_to(&stack, PDX).await
}

/// Contended updates, a queue and inserts cause no false alarm and get no error, and do not hide a difference beside them.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_are_no_difference() -> TestResult {
    let stack = start_with_tables("verify-load").await?;
    let is_done = Cell::new(false);
    let write = async |statement: &str| {
        let mut client = application(&stack, IAD).await?;
        while !is_done.get() {
            client.query_drop(statement).await?;
        }
        TestResult::Ok(())
    };
    let hot = "UPDATE app.plain SET v = v + 1 WHERE id = 7";
    let queue = "INSERT INTO app.swapped VALUES (0, 0); DELETE FROM app.swapped WHERE id = 0";
    let against_the_index = "BEGIN; SELECT v FROM app.mixed WHERE k = 1 AND id = 3 FOR UPDATE; DO SLEEP(0.005); \
         UPDATE app.mixed SET v = v + 1 WHERE k = 1 AND id = 5; COMMIT; DO SLEEP(0.02)";
    let writers = try_join_all(
        [
            hot,
            hot,
            queue,
            against_the_index,
            "INSERT INTO app.orders () VALUES ()",
        ]
        .map(&write),
    );
    let checks = async {
        for _ in 0..3 {
            verify(&stack, &[], 0).await?;
        }
        write_unlogged(&stack, "UPDATE app.plain SET v = 0 WHERE id = 8").await?;
        let output = verify(&stack, &["--dry-run"], 2).await?;
        assert!(output.contains("id > 7 AND id <= 8"), "{output}");
        is_done.set(true);
        Ok(())
    };
    tokio::try_join!(writers, checks).map(drop)
}

/// A misspelt name, an unreachable replica or an account that cannot see everything never passes as equal.
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_comparison_is_no_success() -> TestResult {
    let stack = start_with_tables("verify-partial").await?;
    verify(&stack, &["--only=app.plane"], 64).await?;
    stack.lab().kill(&mysqld(ORD)).await?;
    assert!(verify(&stack, &[], 1).await?.contains("NOT COMPARED  ord"));
    as_root(&stack, IAD, &["REVOKE SELECT ON *.* FROM checker"]).await?;
    assert!(verify(&stack, &[], 69).await?.contains("cannot see all objects"));
    Ok(())
}
