//! Dry runs on real servers report blockers by session, lock and lag, without claiming or changing anything.

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Component, Stack, StackOptions};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use serde_json::Value;

use crate::support::{TestResult, WAIT_TIMEOUT, eventually, plugin};

async fn dry_run(stack: &Stack, site: &str) -> TestResult<(Option<i32>, Value)> {
    let (code, output) = plugin(stack, &["promote", "orders", site, "--dry-run", "--output", "json"]).await?;
    let answer = serde_json::from_str(&output).map_err(|error| format!("{error}: {output}"))?;
    Ok((code, answer))
}

/// The findings of a check, as JSON.
fn findings_of(answer: &Value, check: &str) -> Vec<Value> {
    let findings = answer.get("findings").and_then(Value::as_array);
    let of_check = findings
        .into_iter()
        .flatten()
        .filter(|finding| finding["check"] == check);
    of_check.cloned().collect()
}

/// A dry run on a healthy group exits with 0 and reports the lag. With one blocker of each kind on the source, a
/// delayed applier and a frozen fencer, it exits with 1 and names each problem. It starts no run, takes no claim and
/// kills no session.
/// spec: X-DRY-01, X-PRE-01, X-LAG-01; report: B16, B24, B25, B33, B62
#[tokio::test(flavor = "multi_thread")]
async fn every_blocker_is_reported() -> TestResult {
    let mut options =
        StackOptions::for_test("dry-run").with_spec("plannedFailover", serde_json::json!({ "maxLagAtFence": "1s" }));
    options.lab.performance_schema = true;
    let stack = Stack::up(options).await?;
    let (code, answer) = dry_run(&stack, "pdx").await?;
    assert_eq!(code, Some(0), "{answer:#}");
    assert_eq!(
        (answer["wouldStart"].clone(), answer["sourceSite"].clone()),
        (true.into(), "iad".into())
    );
    assert!(
        answer["targetLagMilliseconds"].as_u64().is_some_and(|lag| lag < 1000),
        "{answer:#}"
    );
    let (code, output) = plugin(&stack, &["promote", "orders", "pdx", "--dry-run"]).await?;
    assert_eq!(code, Some(0), "{output}");

    let connect = async || {
        Conn::new(stack.lab().mysql_opts("iad", MysqlAccount::App)?)
            .await
            .map_err(TestError::from)
    };
    let mut root = stack.lab().mysql("iad").await?;
    root.query_drop("CREATE TABLE app.held (id INT PRIMARY KEY)").await?;
    root.query_drop("CREATE TABLE app.open (id INT PRIMARY KEY)").await?;
    let mut locking = connect().await?;
    locking.query_drop("LOCK TABLES app.held WRITE").await?;
    let mut idle = connect().await?;
    idle.query_drop("BEGIN").await?;
    idle.query_drop("INSERT INTO app.open VALUES (1)").await?;
    let mut branch = connect().await?;
    for statement in [
        "XA START 'order-9'",
        "INSERT INTO app.open VALUES (2)",
        "XA END 'order-9'",
        "XA PREPARE 'order-9'",
    ] {
        branch.query_drop(statement).await?;
    }
    branch.disconnect().await?;
    let mut target = stack.lab().mysql("pdx").await?;
    target.query_drop("STOP REPLICA SQL_THREAD").await?;
    target
        .query_drop("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600")
        .await?;
    target.query_drop("START REPLICA SQL_THREAD").await?;
    root.query_drop("INSERT INTO app.open VALUES (3)").await?;
    stack.pause(Component::Fencer)?;
    // Wait until the target's unapplied transaction exceeds the lag limit. The open transaction is older, so it then
    // counts as long-running.
    eventually("a second of lag", WAIT_TIMEOUT, async || {
        let query = "SELECT 1 FROM performance_schema.replication_connection_status \
                     WHERE last_queued_transaction_original_commit_timestamp < NOW(6) - INTERVAL 1 SECOND \
                     AND NOT GTID_SUBSET(last_queued_transaction, @@GLOBAL.gtid_executed)";
        Ok(target.query_first::<u8, _>(query).await?)
    })
    .await?;

    let (code, answer) = dry_run(&stack, "pdx").await?;
    assert_eq!(code, Some(1), "{answer:#}");
    let session = |check: &str| {
        findings_of(&answer, check)
            .iter()
            .find_map(|finding| finding["session"].as_u64())
    };
    assert_eq!(session("TableLockHeld"), Some(u64::from(locking.id())), "{answer:#}");
    assert_eq!(session("LongTransaction"), Some(u64::from(idle.id())), "{answer:#}");
    for (check, part) in [
        ("PreparedTransactions", "order-9"),
        ("Claim", "SOURCE_DELAY"),
        ("TargetLagging", "maxLagAtFence (1s)"),
        ("ProgramSilent", "fencer"),
    ] {
        let named = findings_of(&answer, check)
            .iter()
            .any(|finding| finding.to_string().contains(part));
        assert!(named, "no {check} with {part} in {answer:#}");
    }
    // No session was killed, no run started, and the dry-run annotation is gone.
    locking.query_drop("INSERT INTO app.held VALUES (1)").await?;
    idle.query_drop("COMMIT").await?;
    let group = stack.read_group().await?;
    assert!(group.run().is_none() && group.status.claim.is_none(), "{group:#?}");
    assert_eq!(group.annotation(bloodraven_types::annotation::DRY_RUN), None);
    stack.resume(Component::Fencer)?;
    stack.down().await?;
    Ok(())
}

type TestError = Box<dyn std::error::Error + Send + Sync>;
