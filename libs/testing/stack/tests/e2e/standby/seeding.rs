//! The three ways in which a standby gets its data.

use bloodraven_stack::lab::Series;
use bloodraven_stack::{OutsideServer, Pair, Stack, StackOptions, Storage};
use bloodraven_types::Outcome;
use bloodraven_types::backup::OperationKind;
use bloodraven_types::source::SourceState;
use mysql_async::prelude::Queryable as _;

use super::{INSERT, ORDERS, STEP_TIMEOUT, check_follows, count_orders, cut_over, write_as_application};
use crate::support::*;

const SCHEMA: &str = r"
    CREATE SCHEMA `we``ird` CHARACTER SET latin1; USE `we``ird`;
    CREATE TABLE types (id INT AUTO_INCREMENT PRIMARY KEY, f FLOAT, d DOUBLE, n DECIMAL(30, 10), b BIT(9), t TIMESTAMP(6) NULL, l VARCHAR(9),
        u TEXT CHARACTER SET utf8mb4, v VARBINARY(9), j JSON, g GEOMETRY, e ENUM('a', '1'), s SET('x', 'y'), y YEAR, z DATE,
        twice DOUBLE AS (d * 2) STORED, hidden INT INVISIBLE DEFAULT 7);
    SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';
    INSERT INTO types (id, f, d, n, b, t, l, u, v, j, g, e, s, y, z, hidden) VALUES
        (0, 1.2345678, 0.1e0 + 0.2e0, 1e19, 257, '2030-03-31 02:30:00.000001', _latin1 x'e481', _utf8mb4 x'f09f98805c27000a', x'00ff5c27',
         JSON_OBJECT('k', JSON_ARRAY(1, 2.5e0, NULL)), ST_GeomFromText('POINT(1 2)', 4326), '1', 'x,y', 0, '0000-00-00', 8);
    INSERT INTO types () VALUES ();
    INSERT INTO types (j) VALUES (JSON_OBJECT('price', 19.90, 'at', TIMESTAMP'2020-01-01 00:00:00', 'day', '2020-01-01', 'x', 405.40353712197725e0));
    CREATE TABLESPACE general; CREATE TABLE spaced (e ENUM('', '0')) TABLESPACE general; INSERT INTO spaced VALUES ('invalid'), (''), ('0');
    CREATE TABLE a_child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES types (id));
    CREATE TABLE no_key (n INT) PARTITION BY HASH (n) PARTITIONS 3; INSERT INTO no_key VALUES (1), (1), (NULL);
    SET sql_mode = 'ANSI_QUOTES';
    CREATE FUNCTION plus(n INT) RETURNS INT DETERMINISTIC RETURN n + 1;
    CREATE VIEW z_inner AS SELECT plus(id) AS id FROM types; CREATE VIEW a_outer AS SELECT id FROM z_inner;
    CREATE TRIGGER counted AFTER INSERT ON a_child FOR EACH ROW INSERT INTO no_key VALUES (NEW.id);
    INSERT INTO a_child VALUES (5, 0);
    CREATE DEFINER = app EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM no_key;
    CREATE ROLE reader; GRANT SELECT ON `we``ird`.* TO reader; CREATE USER analyst IDENTIFIED BY RANDOM PASSWORD DEFAULT ROLE reader;
    ALTER USER analyst IDENTIFIED BY RANDOM PASSWORD RETAIN CURRENT PASSWORD";

/// What a copy of [`SCHEMA`] must have in common with it.
async fn describe(mut session: mysql_async::Conn) -> TestResult<Vec<String>> {
    let queries = [
        "SELECT CONCAT_WS(',', id, f + 0e0, d, n, b + 0, UNIX_TIMESTAMP(t), HEX(l), HEX(u), HEX(v), j, HEX(g), e + 0, s, y, z, twice, hidden) FROM types",
        "SELECT GROUP_CONCAT(IFNULL(n, '-') ORDER BY n) FROM no_key",
        "SELECT GROUP_CONCAT(id ORDER BY id) FROM a_outer",
        "SELECT CONCAT(JSON_TYPE(j->'$.price'), JSON_TYPE(j->'$.at'), JSON_TYPE(j->'$.day')) FROM types WHERE id = 2",
        "SELECT GROUP_CONCAT(e + 0) FROM spaced",
        "SELECT HEX(user_attributes) FROM mysql.user WHERE user = 'analyst'",
        "SELECT CONCAT(trigger_name, sql_mode, TRIM(TRAILING ';' FROM action_statement)) FROM information_schema.triggers WHERE trigger_schema = DATABASE()",
        "SELECT CONCAT(event_name, starts) FROM information_schema.events WHERE event_schema = DATABASE()",
        "SELECT HEX(authentication_string) FROM mysql.user WHERE user IN ('analyst', 'app') ORDER BY user",
        "SHOW GRANTS FOR analyst USING reader",
    ];
    session.query_drop("USE `we``ird`").await?;
    let mut rows = Vec::new();
    for query in queries {
        rows.extend(session.query::<String, _>(query).await?);
    }
    Ok(rows)
}

/// `doctor` and `seed` refuse a table that cannot be copied. A dump keeps every value, definition and account, the standby is
/// backed up, and its scheduled events run only after the cutover.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_copies_everything() -> TestResult {
    let source = OutsideServer::up(None).await?;
    source
        .execute(&format!(
            "{ORDERS}; CREATE TABLE app.old (n INT) ENGINE = MyISAM; {SCHEMA}"
        ))
        .await?;
    let stack = source
        .start_standby(StackOptions::for_test("dump").with_backup(Storage::Directory))
        .await?;
    stack.wait_for_source(SourceState::NeedsSeed).await?;
    let [user, password] = stack.administrator();
    let (_, findings) = plugin(&stack, &["doctor", "orders", &user, &password]).await?;
    assert!(findings.contains("app.old (MyISAM)"), "{findings}");
    assert!(
        stack
            .seed(&[])
            .await
            .is_err_and(|error| error.to_string().contains("app.old (MyISAM)"))
    );
    source.execute("ALTER TABLE app.old ENGINE = InnoDB").await?;
    let output = stack.seed(&[]).await?;
    assert!(!output.contains("warning"), "{output}");
    check_follows(&source, &stack, &["iad", "pdx", "ord"]).await?;
    assert_eq!(
        describe(stack.lab().mysql("ord").await?).await?,
        describe(source.root().await?).await?
    );
    source
        .execute("ALTER DEFINER = app EVENT `we``ird`.nightly COMMENT 'replication disables it'")
        .await?;

    stack
        .wait_for_success(&stack.request_operation(OperationKind::Backup).await?)
        .await?;
    check_follows(&source, &stack, &["iad"]).await?;
    assert_ne!(event_status(&stack).await?.as_deref(), Some("ENABLED"));
    stack.wait_until_archived().await?;
    let extraction = stack.extract(&[]).await?;
    let restored = stack.open_extraction(&extraction, &[]).await?;
    assert_eq!(
        count_orders(&mut restored.connect().await?).await?,
        count_orders(&mut source.root().await?).await?
    );

    source.execute("SET GLOBAL super_read_only = ON").await?;
    cut_over(&stack, &["--wait"], 0, "cutover succeeded").await?;
    write_as_application(&stack).await?;
    let is_enabled = async || Ok(event_status(&stack).await?.filter(|status| status == "ENABLED"));
    eventually("the event to be enabled", STEP_TIMEOUT, is_enabled).await?;
    stack.wait_until_archived().await?;
    Ok(stack.down().await?)
}

/// Tables that are written by several sessions, or get their indexes last, keep their definitions, rows and constraints, and
/// one without a key keeps the order of its rows.
#[tokio::test(flavor = "multi_thread")]
async fn large_tables_keep_their_definitions() -> TestResult {
    const TABLES: [(&str, &str); 7] = [
        (
            "parent",
            "PRIMARY KEY (id), KEY z (n) INVISIBLE, UNIQUE KEY a (text(9), id DESC) COMMENT 'a, (b'",
        ),
        ("named", "PRIMARY KEY (id), UNIQUE KEY (n)"),
        (
            "child",
            "PRIMARY KEY (id), FOREIGN KEY (n) REFERENCES named (n) ON DELETE CASCADE, KEY (text(3)), FOREIGN KEY (id) REFERENCES parent (id)",
        ),
        (
            "counted",
            "PRIMARY KEY (n), number INT NOT NULL AUTO_INCREMENT, KEY (number)",
        ),
        (
            "parted",
            "PRIMARY KEY (id), KEY (n)) PARTITION BY HASH (id) (PARTITION p, PARTITION q",
        ),
        ("unordered", "KEY (text(3))"),
        // `ALTER TABLE` would convert this literal to the column's character set.
        (
            "checked",
            "PRIMARY KEY (id), KEY (n), state CHAR(9) CHARSET latin1, CHECK (state <> _utf8mb4'é')",
        ),
    ];
    let source = OutsideServer::up(None).await?;
    for (name, keys) in TABLES {
        let create = format!(
            "USE app; CREATE TABLE {name} (id INT NOT NULL, n INT NOT NULL, text TEXT, {keys}); \
             INSERT INTO {name} (id, n, text) SELECT id, 30000 - id, CONCAT(SHA2(id, 512), CHAR(39, 92, 92, 39)) \
             FROM JSON_TABLE(CONCAT('[', REPEAT('0,', 29998), '0]'), '$[*]' COLUMNS (id FOR ORDINALITY)) numbers; ANALYZE TABLE {name}"
        );
        source.execute(&create).await?;
    }
    let mut options = StackOptions::for_test("large-tables");
    options.lab.sites.truncate(1);
    let stack = source.start_standby(options).await?;
    stack.seed(&[]).await?;
    let (mut theirs, mut ours) = (source.root().await?, stack.lab().mysql("iad").await?);
    for (name, _) in TABLES {
        for query in [
            format!("SHOW CREATE TABLE app.{name}"),
            format!("SELECT CONCAT(id, '/', n), text FROM app.{name}"),
        ] {
            let expected: Vec<(String, String)> = theirs.query(&query).await?;
            assert!(ours.query::<(String, String), _>(&query).await? == expected, "{query}");
        }
    }
    let alterations: Option<(String, u32)> = ours.query_first("SHOW GLOBAL STATUS LIKE 'Com_alter_table'").await?;
    assert!(
        alterations.is_some_and(|(_, count)| count >= 17),
        "no index was deferred"
    );
    Ok(stack.down().await?)
}

async fn event_status(stack: &Stack) -> TestResult<Option<String>> {
    let query = "SELECT status FROM information_schema.events WHERE event_name = 'nightly'";
    Ok(stack.lab().mysql("iad").await?.query_first(query).await?)
}

async fn assert_refused(stack: &Stack, text: &str) {
    super::assert_seed_refused(stack, &["--discard"], &[text]).await;
}

/// A dump from 8.0 into 8.4 refuses what it would change, a repeated one leaves only the source's current accounts, and the
/// group can fail over afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_refuses_what_it_would_change() -> TestResult {
    let source = OutsideServer::up(Some(Series::OLDEST)).await?;
    let accounts =
        "CREATE USER dba, gone; GRANT ALL ON *.* TO dba; CREATE SCHEMA frozen; ALTER SCHEMA frozen READ ONLY = 1";
    source.execute(&format!("{ORDERS}; {accounts}")).await?;
    let mut options = StackOptions::for_test("inexact");
    (options.lab.series, options.lab.performance_schema) = (Some(Series::CHART), true);
    let stack = source.start_standby(options).await?;
    stack.seed(&[]).await?;
    let [user, password] = stack.administrator();
    let (_, findings) = plugin(&stack, &["doctor", "orders", &user, &password]).await?;
    assert!(!findings.contains("RESET REPLICA"), "{findings}");
    // Only the next seed brings these changes.
    let unlogged = async |statements: &str| {
        source
            .execute(&format!("SET NAMES utf8mb4; SET sql_log_bin = 0; {statements}"))
            .await
    };

    unlogged("CREATE USER old IDENTIFIED WITH mysql_native_password").await?;
    assert_refused(&stack, "--accept-difference").await;
    unlogged(
        "DROP USER old, gone; ALTER USER dba ACCOUNT LOCK; CREATE TABLE app.votes (e ENUM('👍', 'no')) CHARSET utf8mb4",
    )
    .await?;
    assert_refused(&stack, "emoji").await;
    unlogged("DROP TABLE app.votes; CREATE TABLE app.votes (v CHAR CHECK (v <> 'é')) CHARSET latin1; ALTER TABLE app.votes FORCE").await?;
    assert_refused(&stack, "replaced characters of a literal").await;
    unlogged("DROP TABLE app.votes").await?;
    source
        .execute(&format!("XA START 'a'; {INSERT}; XA END 'a'; XA PREPARE 'a'"))
        .await?;
    assert_refused(&stack, "XA_RECOVER_ADMIN").await;
    source.execute("GRANT XA_RECOVER_ADMIN ON *.* TO follower").await?;
    assert_refused(&stack, "prepared XA transaction 0x61").await;
    source.execute("XA COMMIT 'a'").await?;
    let table = "CREATE TABLE app.days (at TIMESTAMP, day DATE AS (DATE(at)) STORED)";
    unlogged(&format!(
        "{table}; SET time_zone = '+09:00'; INSERT INTO app.days (at) VALUES ('2024-03-02 01:00')"
    ))
    .await?;
    assert_refused(&stack, "has other values in `day`").await;

    stack.seed(&["--discard", "--accept-difference=app.days"]).await?;
    check_follows(&source, &stack, &["iad", "pdx", "ord"]).await?;
    let query = "SELECT CONCAT(user, account_locked, COUNT(priv)) FROM mysql.user LEFT JOIN (SELECT user, priv FROM mysql.global_grants \
                 WHERE priv IN ('BINLOG_ADMIN', 'SET_ANY_DEFINER')) g USING (user) WHERE user IN ('dba', 'gone') GROUP BY user, account_locked";
    assert_eq!(
        stack.lab().mysql("ord").await?.query::<String, _>(query).await?,
        ["dbaY2"]
    );
    source.execute("SET GLOBAL super_read_only = ON").await?;
    cut_over(&stack, &["--wait"], 0, "cutover succeeded").await?;
    let target = if stack.wait_until_settled().await? == "iad" {
        "pdx"
    } else {
        "iad"
    };
    let run = run_failover(&stack, target).await?;
    assert_eq!(
        outcome_and_reason(&run),
        Some((Outcome::Succeeded, None)),
        "{}",
        run.message
    );
    Ok(stack.down().await?)
}

/// A clone is refused without its privilege, and keeps the group's own accounts.
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_keeps_the_groups_accounts() -> TestResult {
    let source = OutsideServer::up(None).await?;
    source.execute(ORDERS).await?;
    let mut options = StackOptions::for_test("clone");
    options.lab.performance_schema = true;
    let stack = source.start_standby(options).await?;
    let refused = stack.seed(&["--method=clone"]).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("BACKUP_ADMIN")));
    let password = &stack.lab().credentials().valkey.password;
    let administrator =
        format!("CREATE USER admin IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO admin WITH GRANT OPTION");
    source
        .execute(&format!(
            "{administrator}; GRANT BACKUP_ADMIN ON *.* TO follower; INSTALL PLUGIN clone SONAME 'mysql_clone.so'"
        ))
        .await?;
    stack.seed(&["--method=clone"]).await?;
    check_follows(&source, &stack, &["iad", "pdx", "ord"]).await?;
    source.execute("SET GLOBAL super_read_only = ON").await?;
    cut_over(&stack, &["--wait"], 0, "cutover succeeded").await?;
    write_as_application(&stack).await?;
    stack.wait_until_settled().await?;
    Ok(stack.down().await?)
}

/// A standby that is restored from its source's archive continues from there, with the source's accounts and its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_from_the_sources_archive_seeds_a_standby() -> TestResult {
    let options = |hint| StackOptions::for_test(hint).with_backup(Storage::Directory);
    let first = Box::pin(Pair::start_first(options("archived"))).await?;
    as_root(&first, "iad", &[ORDERS, "CREATE USER analyst"]).await?;
    first.wait_until_archived().await?;
    let mut archive = first.archive()?.clone();
    archive.url.push_str("-standby");
    let second = first
        .start_standby(StackOptions::for_test("restored").with_backup(Storage::Existing(archive)))
        .await?;
    second.wait_for_source(SourceState::NeedsSeed).await?;
    let restore = ["--confirm=orders", "--from", &first.archive()?.url];
    second
        .with_server_supervisor(second.run_verb("restore", &restore))
        .await??;
    as_root(&first, "iad", &["ALTER USER analyst ACCOUNT LOCK", INSERT]).await?;
    second.wait_for_source(SourceState::Following).await?;
    second.wait_until_replicating().await?;
    second.take_over_from(&first).await?;
    write_as_application(&second).await?;
    catch_up(&second, "ord", &second.active_site().await?).await?;
    assert_eq!(count_orders(&mut second.lab().mysql("ord").await?).await?, Some(3));
    second.wait_until_archived().await?;
    second.down().await?;
    Ok(first.down().await?)
}
