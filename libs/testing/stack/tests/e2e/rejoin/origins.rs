//! The policy does not depend on how a group began, or on the clock of its former primary.

use super::rewinds::assert_saved_and_recloned;
use super::*;

const FILL: &str =
    "REPLACE INTO app.seeded WITH RECURSIVE n (id) AS (SELECT 1 UNION SELECT id + 1 FROM n WHERE id < 900) TABLE n";
const ALTER: &str = "ALTER TABLE app.orders ADD late INT";

/// Starts a group whose servers had a table before replication began. Only those in `filled` got its rows.
async fn adopt(hint: &str, filled: &[&str]) -> TestResult<Stack> {
    let stack = Box::pin(Stack::provision(automatic(hint))).await?;
    for site in [IAD, PDX, ORD] {
        let fill = if filled.contains(&site) { FILL } else { "DO 0" };
        let seed = format!(
            "SET sql_log_bin = 0; SET GLOBAL super_read_only = OFF; CREATE TABLE IF NOT EXISTS app.seeded (id INT PRIMARY KEY); \
             {fill}; ANALYZE TABLE app.seeded; SET GLOBAL super_read_only = ON"
        );
        execute_with_retries(&stack, site, &[&seed]).await?;
    }
    stack.start_components().await?;
    prepare(&stack).await?;
    wait_for_site(&stack, PDX, "compared", |site| {
        site.tables_verified && site.full_copy.is_none()
    })
    .await?;
    prepare_group(stack).await
}

/// The first primary of adopted servers is recloned, although no other server is known to be a clone of it, and its tail has
/// created a table.
#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_primary_is_recloned() -> TestResult {
    let stack = adopt("adopted", &[IAD, PDX, ORD]).await?;
    assert_saved_and_recloned(&stack, "CREATE TABLE app.late (id INT)", &[], "app.late").await?;
    Ok(stack.down().await?)
}

/// If the other servers got a table without its rows, the first primary keeps them, and the status says so.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_of_rows_is_kept() -> TestResult {
    let stack = adopt("only-copy", &[IAD]).await?;
    crash_during(&stack, ALTER, &[]).await?;
    stack.start_server(IAD).await?;
    wait_for_site(&stack, IAD, "with the reason and the command", |site| {
        let message = site.message.as_deref().unwrap_or_default();
        message.contains("app.seeded") && message.contains("kubectl bloodraven reclone orders iad --gtid-prefix")
    })
    .await?;
    let mut root = stack.lab().mysql(IAD).await?;
    assert_eq!(root.query_first("SELECT COUNT(*) FROM app.seeded").await?, Some(900));
    Ok(stack.down().await?)
}

/// A tail that is dated after the failover, as on a host that was frozen or whose clock is ahead, is saved and recloned.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_tail_is_recloned() -> TestResult {
    let stack = start_group(automatic("late-tail")).await?;
    let late = "SET timestamp = UNIX_TIMESTAMP() + 3600; UPDATE app.orders SET n = 5";
    assert_saved_and_recloned(&stack, late, &[], "-> n=5").await?;
    Ok(stack.down().await?)
}
