//! A reclone yields a complete copy, and destroys no data that only its site has.

use std::time::Duration;

use bloodraven_stack::{Component, HoldPoint, Stack};
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::{Group, Reclone};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;

const CLONE_TIMEOUT: Duration = Duration::from_secs(240);
const CREATE_MYISAM: [&str; 2] = [
    "CREATE TABLE app.legacy (id INT PRIMARY KEY) ENGINE = MyISAM",
    "INSERT INTO app.legacy VALUES (1), (2)",
];

/// Requests a reclone, and returns its record when it has ended.
async fn reclone(stack: &Stack, site: &str) -> TestResult<Reclone> {
    let before = stack.read_group().await?.status.reclone;
    run(stack, &format!("reclone orders {site} --cold")).await?;
    let has_ended = |group: &Group| {
        let latest = &group.status.reclone;
        *latest != before && latest.as_ref().is_some_and(|reclone| reclone.phase.is_terminal())
    };
    let group = stack
        .wait_until("the end of the reclone", CLONE_TIMEOUT, has_ended)
        .await?;
    Ok(*group.status.reclone.ok_or("no reclone")?)
}

async fn assert_cloned_from(stack: &Stack, site: &str, donor: &str) -> TestResult {
    let ended = reclone(stack, site).await?;
    assert_eq!(
        (ended.phase, &ended.donor),
        (ReclonePhase::Succeeded, &Some(donor.into())),
        "{ended:#?}"
    );
    wait_for_no_problem(stack, site).await
}

async fn assert_rejected(stack: &Stack, site: &str, evidence: &str) -> TestResult {
    let before = stack.read_group().await?.status.reclone;
    run(stack, &format!("reclone orders {site} --cold")).await?;
    let event = wait_for_event(stack, "RecloneRejected", evidence).await;
    assert_eq!(stack.read_group().await?.status.reclone, before);
    event.map(drop)
}

async fn count_legacy_rows(stack: &Stack, site: &str) -> TestResult<Option<u64>> {
    let mut root = stack.lab().mysql(site).await?;
    Ok(root.query_first("SELECT COUNT(*) FROM app.legacy").await?)
}

/// Starts a group whose controllers cannot list the applications' tables.
async fn start_without_show_view(hint: &str, configuration: &str) -> TestResult<Stack> {
    let mut options = options(hint).with_async();
    options.lab.performance_schema = true;
    options.lab.mysqld_config.push(configuration.to_owned());
    let stack = Box::pin(Stack::provision(options)).await?;
    let revoke = format!(
        "REVOKE SHOW VIEW ON *.* FROM '{}'",
        stack.lab().credentials().bloodraven.user
    );
    for site in [IAD, PDX, ORD] {
        write_without_gtids(&stack, site, &[&revoke]).await?;
    }
    stack.start_components().await?;
    prepare(&stack).await?;
    Ok(stack)
}

/// Changes a server whose sidecar has not started yet, leaving no trace in its GTID set or binary log.
async fn write_without_gtids(stack: &Stack, site: &str, statements: &[&str]) -> TestResult {
    let unfence = [
        "SET SESSION sql_log_bin = 0",
        "DO GET_LOCK('bloodraven.lease', 0)",
        "SET GLOBAL super_read_only = OFF",
    ];
    as_root(
        stack,
        site,
        &[&unfence, statements, &["SET GLOBAL super_read_only = ON"]].concat(),
    )
    .await
}

/// A reclone is refused with the names of the tables that it would leave empty, and succeeds once they are converted.
#[tokio::test(flavor = "multi_thread")]
async fn tables_of_other_engines_are_refused_by_name() -> TestResult {
    let stack = start(options("myisam")).await?;
    as_root(&stack, IAD, &CREATE_MYISAM).await?;
    let others = [
        "CREATE TABLE app.empty (id INT) ENGINE = MEMORY",
        "CREATE TABLE app.filled (id INT) ENGINE = MEMORY",
        "INSERT INTO app.filled VALUES (1)",
    ];
    as_root(&stack, IAD, &others).await?;
    assert_rejected(&stack, PDX, "empty: app.filled (MEMORY), app.legacy (MyISAM);").await?;

    as_root(
        &stack,
        IAD,
        &["ALTER TABLE app.legacy ENGINE = InnoDB", "DROP TABLE app.filled"],
    )
    .await?;
    assert_cloned_from(&stack, PDX, IAD).await?;
    fail_over_to(&stack, PDX).await?;
    assert_eq!(count_legacy_rows(&stack, PDX).await?, Some(2));
    Ok(())
}

/// Without `SHOW VIEW`, the Performance Schema reveals a MyISAM table before the clone.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_table_is_found_without_the_privilege() -> TestResult {
    let stack = start_without_show_view("myisam-open", "performance_schema=ON").await?;
    as_root(&stack, IAD, &CREATE_MYISAM).await?;
    assert_rejected(&stack, PDX, "empty: app.legacy (MyISAM);").await
}

/// Without `SHOW VIEW` and the Performance Schema, a reclone is refused until the privilege is granted.
#[tokio::test(flavor = "multi_thread")]
async fn a_reclone_that_cannot_be_checked_is_refused() -> TestResult {
    let stack = start_without_show_view("unchecked", "performance_schema=OFF").await?;
    assert_rejected(&stack, PDX, "lacks SHOW VIEW").await?;
    let grant = format!(
        "GRANT SHOW VIEW ON *.* TO '{}'",
        stack.lab().credentials().bloodraven.user
    );
    as_root(&stack, IAD, &[&grant]).await?;
    assert_cloned_from(&stack, PDX, IAD).await
}

/// A table that nothing revealed before the clone fails the reclone, and the site is not promoted until a complete one.
#[tokio::test(flavor = "multi_thread")]
async fn an_invisible_table_is_found_after_the_clone() -> TestResult {
    // The setting has the same effect as a table that was not opened since the server started.
    let stack = start_without_show_view("myisam-hidden", "performance_schema_max_file_instances=0").await?;
    as_root(&stack, IAD, &CREATE_MYISAM).await?;
    let ended = reclone(&stack, PDX).await?;
    assert!(ended.incomplete && ended.message.contains("app.legacy"), "{ended:#?}");
    as_root(&stack, IAD, &["ALTER TABLE app.legacy ENGINE = InnoDB"]).await?;
    stack.wait_until_settled().await?;
    assert_refused(&stack, PDX, "DataMayDiffer").await?;

    assert_cloned_from(&stack, PDX, IAD).await?;
    assert_eq!(count_legacy_rows(&stack, PDX).await?, Some(2));
    Ok(())
}

/// An ARCHIVE table that is created after the checks fails the reclone. The next one cannot drop that table, and fails
/// with the fix instead of retrying.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_created_during_the_clone_fails_it() -> TestResult {
    let stack = start(options("archive").with_async().with_gates()).await?;
    let mut held = stack.gate(PDX)?.hold_next("CLONE INSTANCE", HoldPoint::Before);
    let create = async {
        held.wait_until_reached().await?;
        as_root(&stack, IAD, &["CREATE TABLE app.legacy (id INT) ENGINE = ARCHIVE"]).await?;
        drop(held);
        Ok(())
    };
    let (ended, ()) = tokio::try_join!(reclone(&stack, PDX), create)?;
    assert!(
        ended.incomplete && ended.message.contains("app.legacy (ARCHIVE)"),
        "{ended:#?}"
    );
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;

    as_root(&stack, IAD, &["ALTER TABLE app.legacy ENGINE = InnoDB"]).await?;
    let ended = reclone(&stack, PDX).await?;
    assert!(
        ended.phase == ReclonePhase::Failed && ended.message.contains("empty data directory"),
        "{ended:#?}"
    );
    Ok(())
}

/// A replica that has every GTID and table, but not the rows that predate GTIDs, does not donate even after a failover.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_predate_gtids_survive_reclones() -> TestResult {
    let stack = Box::pin(Stack::provision(options("pre-gtid").with_async().with_manual_rejoin())).await?;
    for site in [IAD, PDX, ORD] {
        write_without_gtids(&stack, site, &["CREATE TABLE app.legacy (id INT PRIMARY KEY)"]).await?;
    }
    write_without_gtids(&stack, IAD, &["INSERT INTO app.legacy VALUES (1), (2)"]).await?;
    stack.start_components().await?;
    prepare(&stack).await?;

    assert_cloned_from(&stack, PDX, IAD).await?;
    fail_over_to(&stack, PDX).await?;
    stack.wait_until_settled().await?;
    assert_cloned_from(&stack, IAD, PDX).await?;
    assert_cloned_from(&stack, ORD, IAD).await?;
    assert_eq!(count_legacy_rows(&stack, ORD).await?, Some(2));
    Ok(())
}

/// A replica that lacks a table which predates GTIDs is not promoted until it is recloned, and an acceptance outlasts
/// a restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_lacks_a_table_is_not_promoted() -> TestResult {
    let stack = Box::pin(Stack::provision(
        options("lacks-table").with_async().with_manual_rejoin(),
    ))
    .await?;
    for site in [IAD, PDX, ORD] {
        write_without_gtids(&stack, site, &["CREATE TABLE app.shared (id INT PRIMARY KEY)"]).await?;
    }
    let legacy = [
        "CREATE TABLE app.legacy (id INT PRIMARY KEY)",
        "INSERT INTO app.legacy VALUES (1), (2)",
    ];
    write_without_gtids(&stack, IAD, &legacy).await?;
    stack.start_components().await?;
    prepare(&stack).await?;
    for site in [PDX, ORD] {
        wait_for_problem(&stack, site, "TablesMissing").await?;
    }
    assert_refused(&stack, PDX, "app.legacy").await?;
    run(&stack, "accept-data orders ord").await?;
    wait_for_no_problem(&stack, ORD).await?;
    stack.restart(Component::TopologyManager).await?;

    assert_cloned_from(&stack, PDX, IAD).await?;
    fail_over_to(&stack, PDX).await?;
    assert_eq!(count_legacy_rows(&stack, PDX).await?, Some(2));
    wait_for_no_problem(&stack, ORD).await
}

/// The only site that has a table which was never replicated is not overwritten.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_of_a_table_is_not_overwritten() -> TestResult {
    let stack = start(options("only-table").with_async().with_manual_rejoin()).await?;
    as_root(
        &stack,
        IAD,
        &[
            "SET SESSION sql_log_bin = 0",
            "CREATE TABLE app.legacy (id INT PRIMARY KEY)",
        ],
    )
    .await?;
    fail_over_to(&stack, PDX).await?;
    stack.wait_until_settled().await?;
    assert_rejected(&stack, IAD, "predate replication: app.legacy;").await
}

/// In a group that has never failed over, a complete replica donates while the primary's commits hang.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_donates_while_commits_hang() -> TestResult {
    let options = options("hanging-donor")
        .with_semi_sync()
        .with_manual_rejoin()
        .with_spec("semiSync", serde_json::json!({ "waitCount": 2 }));
    let stack = Box::pin(Stack::up(options)).await?;
    wait_for_site(&stack, ORD, "a full copy", |status| status.full_copy.is_some()).await?;
    prepare(&stack).await?;
    // Convergence does not restart a replica with errant transactions, so pdx cannot acknowledge until it is recloned.
    let errant = "SET GLOBAL gtid_purged = '+11111111-1111-1111-1111-111111111111:1'";
    as_root(&stack, PDX, &[errant]).await?;
    execute_with_retries(&stack, PDX, &["STOP REPLICA"]).await?;
    wait_for_site(&stack, PDX, "diverged", |status| {
        status.divergent_gtid.is_some() && !status.replicating
    })
    .await?;
    let commit = insert_in_background(&stack, IAD).await?;
    wait_for_problem(&stack, IAD, "CommitsBlocked").await?;

    run(&stack, "reclone orders pdx --gtid-prefix 11111111").await?;
    tokio::time::timeout(CLONE_TIMEOUT, commit).await???;
    wait_for_event(&stack, "RecoveryComplete", "cloned from \"ord\"")
        .await
        .map(drop)
}

/// Under `SemiSync`, the only replica that has received the acknowledged transactions is not recloned until another has
/// them.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_second_copy_is_not_overwritten() -> TestResult {
    let mut options = options("second-copy").with_manual_rejoin().with_network();
    // The delayed replica must keep appearing connected.
    options.lab.mysqld_config.push("replica_net_timeout=600".to_owned());
    let stack = start(options).await?;
    let delay = stack.network()?.delay_replica(ORD, FOREVER);
    insert(&stack, IAD, 10).await?;
    assert_rejected(&stack, PDX, "the only replica that has").await?;

    drop(delay);
    reconfigure(&stack, ORD, "DO 0").await?;
    catch_up(&stack, ORD, IAD).await?;
    wait_for_no_problem(&stack, ORD).await?;
    assert_cloned_from(&stack, PDX, IAD).await
}

/// A reclone that would fail halfway because of a table's name or a read-only schema is refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_a_clone_cannot_drop_is_refused() -> TestResult {
    let stack = start(options("backtick")).await?;
    as_root(&stack, IAD, &["CREATE TABLE app.`a``b` (id INT PRIMARY KEY)"]).await?;
    catch_up(&stack, PDX, IAD).await?;
    assert_rejected(&stack, PDX, "app.a`b").await?;

    let freeze = [
        "DROP TABLE app.`a``b`",
        "CREATE SCHEMA frozen",
        "ALTER SCHEMA frozen READ ONLY = 1",
    ];
    as_root(&stack, IAD, &freeze).await?;
    catch_up(&stack, ORD, IAD).await?;
    assert_rejected(&stack, ORD, "read-only schema: frozen").await
}

/// A delayed replica keeps its delay across a reclone, and acknowledges for a primary that was cloned within that delay.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_replica_survives_reclones() -> TestResult {
    let stack = start(options("clone-delay")).await?;
    reconfigure(&stack, ORD, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600").await?;
    for (site, delay) in [(ORD, "3600"), (PDX, "0")] {
        assert_eq!(reclone(&stack, site).await?.phase, ReclonePhase::Succeeded);
        assert_eq!(replica_status(&stack, site, "SQL_Delay").await?, delay);
        wait_for_no_problem(&stack, site).await?;
        insert(&stack, IAD, 5).await?;
    }
    catch_up(&stack, PDX, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 10);
    Ok(())
}
