//! `kubectl bloodraven top` on real servers.

use mysql_async::prelude::Queryable as _;
use serde_json::json;
use tokio::task::JoinSet;

use crate::fleet::fixture::*;
use crate::shared_cluster::apply_accounts;
use crate::support::patch_spec;

const VALUE: &str = "4111111111111111";

/// Without credentials, `top` names the expensive statement and the sessions that block others, but none of their values. A dead
/// site does not hide the others.
#[tokio::test(flavor = "multi_thread")]
async fn the_causes_of_slowness_are_shown_without_values() -> TestResult {
    let mut options = options("top");
    options.lab.performance_schema = true;
    let stack = start(options).await?;
    let (code, output) = plugin(&stack, &["top", "orders"]).await?;
    assert!(code == Some(64) && output.contains("--user"), "{output}");
    apply_accounts(&stack, &stack.lab().credentials().bloodraven.password).await?;
    patch_spec(
        &stack,
        &json!({ "credentials": { "accountsSecret": "orders-accounts" } }),
    )
    .await?;

    as_root(
        &stack,
        IAD,
        &[
            "CREATE TABLE app.cards (id BIGINT PRIMARY KEY)",
            "CREATE TABLE app.notes LIKE app.cards",
        ],
    )
    .await?;
    let mut holder = application(&stack, IAD).await?;
    let hold =
        format!("BEGIN; DO GET_LOCK('{VALUE}', 0); SELECT * FROM app.notes; INSERT INTO app.cards VALUES ({VALUE})");
    holder.query_drop(hold).await?;
    let mut work = JoinSet::new();
    for statement in [
        format!("DELETE FROM app.cards WHERE id = {VALUE}"),
        "ALTER TABLE app.notes ADD n INT".to_owned(),
        format!("DO GET_LOCK('{VALUE}', 600)"),
    ] {
        let mut session = application(&stack, IAD).await?;
        work.spawn(async move { session.query_drop(statement).await });
    }
    for is_prepared in [false, true] {
        let mut session = application(&stack, IAD).await?;
        work.spawn(async move {
            loop {
                if is_prepared {
                    session
                        .exec_drop(format!("SELECT SLEEP(0.05) AS prepared, ?, {VALUE}"), (VALUE,))
                        .await?;
                } else {
                    session
                        .query_drop(format!("SELECT SLEEP(0.05) AS plain, '{VALUE}'"))
                        .await?;
                }
            }
        });
    }
    stack.lab().kill(&mysqld(ORD)).await?;

    let (code, output) = plugin(&stack, &["top", "orders", "--interval=3s"]).await?;
    println!("{output}");
    assert!(code == Some(1) && output.contains("ord: cannot be read"), "{output}");
    assert!(!output.contains(VALUE), "{output}");
    assert!(!output.contains("relay log"), "an idle applier is no statement");
    let id = holder.id().to_string();
    let rows: [&[&str]; 7] = [
        &["iad (primary): ", "app 6"],
        &[
            &id,
            " rows ",
            "idle in a transaction",
            "INSERT INTO `app` . `cards` VALUES (?)",
        ],
        &[&id, "table app.notes"],
        &[&id, "user level lock"],
        &["Waiting for table metadata lock", "ALTER TABLE"],
        &[" ms ", "AS `plain`"],
        &[" ms ", "prepared", ", ?"],
    ];
    for parts in rows {
        let is_row = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(output.lines().any(is_row), "{parts:?}");
    }
    drop((work, holder));
    Ok(stack.down().await?)
}
