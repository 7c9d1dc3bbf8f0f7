//! A seed gives the application the source's behaviour, or refuses before it has changed anything.

use bloodraven_stack::lab::Series;
use bloodraven_stack::{OutsideServer, StackOptions};
use bloodraven_types::source::SourceState;

use super::{ORDERS, assert_seed_refused, check_follows, wait_for_value};
use crate::support::*;

const SITES: [&str; 2] = ["iad", "pdx"];
const DIFFERENT: &str = "SET GLOBAL time_zone = '+09:00', GLOBAL sql_mode = '', GLOBAL activate_all_roles_on_login = ON, \
     GLOBAL div_precision_increment = 9";
const AWKWARD: &str = r#"USE app; SET GLOBAL log_bin_trust_function_creators = ON;
    CREATE FUNCTION lax() RETURNS INT RETURN 7; CREATE VIEW seen AS SELECT lax() AS n;
    CREATE SPATIAL REFERENCE SYSTEM 50000 NAME 'own' DEFINITION 'GEOGCS["own",DATUM["d",SPHEROID["s",6378137,298]],PRIMEM["p",0],UNIT["degree",0.017453292519943278],AXIS["Lat",NORTH],AXIS["Lon",EAST]]';
    CREATE TABLE places (p POINT SRID 50000); INSERT INTO places VALUES (ST_GeomFromText('POINT(1 2)', 50000));
    CREATE TABLE gone (n INT); CREATE USER reader; GRANT SELECT ON gone TO reader; DROP TABLE gone"#;

/// Other variables, hidden objects and a definition that the group refuses each stop a seed by name. The group keeps its data.
#[tokio::test(flavor = "multi_thread")]
async fn a_seed_refuses_before_it_changes_anything() -> TestResult {
    let source = OutsideServer::up(Some(Series::OLDEST)).await?;
    source.execute(&format!("{ORDERS}; {DIFFERENT}")).await?;
    let mut options = StackOptions::for_test("behaviour").with_two_sites();
    options.lab.series = Some(Series::CHART);
    let stack = source.start_standby(options).await?;
    let values = [
        "default_time_zone: \"+09:00\"",
        "sql_mode: \"\"",
        "activate_all_roles_on_login: \"ON\"",
        "div_precision_increment: \"9\"",
    ];
    assert_seed_refused(&stack, &[], &values).await;
    // A reclone restarts its site.
    let persisted = DIFFERENT.replace("GLOBAL", "PERSIST").replace("= 9", "= DEFAULT");
    for site in SITES {
        as_root(&stack, site, &[&persisted]).await?;
    }
    let refusal = assert_seed_refused(&stack, &[], &["pass --accept-difference=div_precision_increment\n"]).await;
    assert!(!refusal.contains("sql_mode"), "{refusal}");
    stack.seed(&["--accept-difference=div_precision_increment"]).await?;

    // Only the next seed brings these changes.
    let unlogged = async |statements: &str| source.execute(&format!("SET sql_log_bin = 0; {statements}")).await;
    unlogged(&format!("SET GLOBAL div_precision_increment = DEFAULT; {AWKWARD}")).await?;
    unlogged("REVOKE TRIGGER, EVENT, SHOW VIEW ON *.* FROM follower").await?;
    assert_seed_refused(
        &stack,
        &["--discard"],
        &["--accept-difference=events --accept-difference=triggers"],
    )
    .await;
    unlogged("GRANT TRIGGER, EVENT ON *.* TO follower").await?;
    assert_seed_refused(&stack, &["--discard"], &["may not read the view app.seen"]).await;
    unlogged("CREATE FUNCTION sys.helper() RETURNS INT RETURN 1").await?;
    assert_seed_refused(&stack, &["--discard"], &["a dump leaves out sys.helper"]).await;
    unlogged("DROP FUNCTION sys.helper; GRANT SHOW VIEW ON *.* TO follower; CREATE VIEW app.raw AS SELECT HEX(_latin1 0xE9) AS h").await?;
    assert_seed_refused(
        &stack,
        &["--discard"],
        &["bytes of a literal in the definition of the view app.raw"],
    )
    .await;
    unlogged(
        "DROP VIEW app.raw; UPDATE mysql.user SET password_last_changed = FROM_UNIXTIME(1600000000) WHERE user = 'reader'; CREATE TABLE app.rules (`qualify` INT); \
         CREATE TRIGGER app.ruled AFTER DELETE ON app.rules FOR EACH ROW UPDATE rules SET qualify = 1; \
         CREATE VIEW app.stale AS SELECT * FROM app.places; ALTER TABLE app.places RENAME COLUMN p TO q",
    )
    .await?;
    let failures = [
        "nothing was changed",
        "the trigger app.ruled: error 1064",
        "the view app.stale",
    ];
    assert_seed_refused(&stack, &["--discard"], &failures).await;
    check_follows(&source, &stack, &SITES).await?;
    let schemas = "SELECT GROUP_CONCAT(schema_name) FROM information_schema.schemata WHERE schema_name LIKE '%trial%' OR schema_name = 'app'";
    wait_for_value(&stack, &SITES, schemas, "app").await?;

    stack
        .seed(&[
            "--discard",
            "--accept-difference=app.ruled",
            "--accept-difference=app.stale",
        ])
        .await?;
    let copied = "SELECT CONCAT_WS(',', n, ST_SRID(q), table_priv) FROM app.seen, app.places, mysql.tables_priv WHERE table_name = 'gone'";
    wait_for_value(&stack, &SITES, copied, "7,50000,Select").await?;
    let age = "SELECT CAST(UNIX_TIMESTAMP(password_last_changed) AS CHAR) FROM mysql.user WHERE user = 'reader'";
    wait_for_value(&stack, &SITES, age, "1600000000").await?;
    Ok(stack.down().await?)
}

/// A seed copies a table with only generated columns, and proxy users although its administrator may not grant that. A second seed
/// replaces such a copy.
#[tokio::test(flavor = "multi_thread")]
async fn rare_objects_are_copied_and_replaced() -> TestResult {
    let source = OutsideServer::up(None).await?;
    source.execute(ORDERS).await?;
    source
        .execute(
            "CREATE TABLE app.fixed (n INT AS (6 * 7) STORED); INSERT INTO app.fixed () VALUES (), (); \
             CREATE TABLE app.texts (id INT PRIMARY KEY, body TEXT, FULLTEXT (body)); \
             CREATE TRIGGER app.`e``f` AFTER DELETE ON app.texts FOR EACH ROW DO 0; CREATE USER front, `ba'ck`; \
             GRANT SELECT ON app.fixed TO front; GRANT PROXY ON `ba'ck` TO front WITH GRANT OPTION",
        )
        .await?;
    let stack = source
        .start_standby(StackOptions::for_test("rare").with_two_sites())
        .await?;
    for site in SITES {
        stack.wait_for_source(SourceState::NeedsSeed).await?;
        let unlogged = "SET sql_log_bin = 0; SET @closed = @@super_read_only; SET GLOBAL super_read_only = OFF; \
             DELETE FROM mysql.proxies_priv; FLUSH PRIVILEGES; SET GLOBAL super_read_only = @closed";
        as_root(&stack, site, &[unlogged]).await?;
    }
    let copied = "SELECT CONCAT_WS(',', (SELECT SUM(n) FROM app.fixed), proxied_user, with_grant) FROM mysql.proxies_priv WHERE user = 'front'";
    for arguments in [&[][..], &["--discard"]] {
        stack.seed(arguments).await?;
        wait_for_value(&stack, &SITES, copied, "84,ba'ck,1").await?;
    }
    check_follows(&source, &stack, &SITES).await?;
    Ok(stack.down().await?)
}

/// An encrypted table needs an encrypted group, and a statement that such a group cannot apply is named with a way out that works.
#[tokio::test(flavor = "multi_thread")]
async fn encryption_is_required_and_explained() -> TestResult {
    let mut keyrings = StackOptions::for_test("encrypted-source").with_two_sites();
    keyrings.lab.keyrings = true;
    keyrings
        .lab
        .mysqld_config
        .push("default_table_encryption=ON".to_owned());
    let source = OutsideServer::up(None).await?;
    source.execute(ORDERS).await?;
    let stack = source.start_standby(keyrings).await?;
    stack.seed(&[]).await?;
    source.execute("CREATE TABLE app.quick (n INT) ENGINE = MEMORY").await?;
    let message = stack.wait_for_source(SourceState::ReplicationFailed).await?;
    for text in [
        "(CREATE TABLE app.quick)",
        "convert the table on the source",
        "seed orders --discard",
    ] {
        assert!(message.contains(text), "{message}");
    }
    source.execute("ALTER TABLE app.quick ENGINE = InnoDB").await?;
    stack.seed(&["--discard"]).await?;
    check_follows(&source, &stack, &SITES).await?;
    stack.down().await?;

    let source = OutsideServer::up_with(|lab| lab.keyrings = true).await?;
    source
        .execute("CREATE TABLE app.cards (n INT) ENCRYPTION = 'Y'")
        .await?;
    let stack = source
        .start_standby(StackOptions::for_test("plain").with_two_sites())
        .await?;
    assert_seed_refused(
        &stack,
        &[],
        &["nothing was changed", "the source encrypts app.cards", "keySecret"],
    )
    .await;
    Ok(stack.down().await?)
}
