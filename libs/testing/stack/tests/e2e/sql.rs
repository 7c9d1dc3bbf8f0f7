//! `kubectl bloodraven sql` on real servers.

use bloodraven_stack::Stack;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;

const SECRET: &str = "correct-horse-battery";

async fn apply(stack: &Stack, script: &str, expected_code: i32) -> TestResult<String> {
    let file = stack.dir().join("script.sql");
    std::fs::write(&file, script)?;
    let file = format!("--file={}", file.display());
    let password = format!("--password-file={}", stack.dir().join("password").display());
    let (code, output) = plugin(stack, &["sql", "orders", "--user=deployer", &password, &file]).await?;
    assert_eq!(code, Some(expected_code), "{output}");
    assert!(!output.contains(SECRET), "{output}");
    Ok(output)
}

/// A script's errors are reported without its text, and a script whose primary is killed completes on the next one.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_fails_visibly_and_follows_a_failover() -> TestResult {
    let stack = start(options("sql")).await?;
    let password = &stack.lab().credentials().knot.password;
    std::fs::write(stack.dir().join("password"), password)?;
    let account = format!("CREATE USER deployer IDENTIFIED BY '{password}'");
    as_root(&stack, IAD, &[&account, "GRANT ALL ON *.* TO deployer"]).await?;
    report_errors(&stack).await?;
    follow_a_failover(&stack).await?;
    Ok(stack.down().await?)
}

async fn report_errors(stack: &Stack) -> TestResult {
    let typo = format!("DO 1;\nCREATE USER a IDENTIFED BY '{SECRET}';\nINSERT INTO app.orders () VALUES ()");
    let output = apply(stack, &typo, 2).await?;
    assert!(output.contains("script.sql, line 2: error 1064"), "{output}");
    let output = apply(stack, "BEGIN; INSERT INTO app.orders () VALUES ()", 2).await?;
    assert!(output.contains("COMMIT"), "{output}");
    apply(stack, "SET sql_log_bin = 0; INSERT INTO app.orders () VALUES ()", 64).await?;
    // This fails as if the primary had been lost, but at every attempt.
    let output = apply(stack, "DO 1;\nKILL CONNECTION_ID()", 2).await?;
    assert!(output.contains("script.sql, line 2"), "{output}");
    // The server's strict mode applies.
    apply(stack, &format!("INSERT INTO app.orders (n) VALUES ('{SECRET}')"), 2).await?;
    assert_eq!(count_rows(stack, IAD).await?, 0);
    Ok(())
}

async fn follow_a_failover(stack: &Stack) -> TestResult {
    let mut holder = application(stack, IAD).await?;
    holder.query_drop("DO GET_LOCK('script', 0)").await?;
    let script = "INSERT IGNORE INTO app.orders (id) VALUES (1); DO GET_LOCK('script', -1); INSERT INTO app.orders (id) VALUES (2)";
    let kill = async {
        let is_begun = async || Ok((count_rows(stack, PDX).await? == 1).then_some(()));
        eventually("the first statement", SCENARIO_TIMEOUT, is_begun).await?;
        TestResult::Ok(stack.lab().kill(&mysqld(IAD)).await?)
    };
    let (output, ()) = tokio::try_join!(apply(stack, script, 0), kill)?;
    assert!(output.contains("applied 3 statements on pdx"), "{output}");
    assert_eq!(count_rows(stack, PDX).await?, 2);
    Ok(())
}
