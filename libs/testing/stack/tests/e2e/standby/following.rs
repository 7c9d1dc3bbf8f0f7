//! Ordinary statements that a replica would refuse.

use bloodraven_stack::lab::Series;
use bloodraven_stack::{OutsideServer, StackOptions};

use super::{ORDERS, check_follows, wait_for_value};
use crate::support::*;

const SITES: [&str; 2] = ["iad", "pdx"];

/// Every site follows definitions that need a lenient setting, and the head passes over statements that change nothing.
#[tokio::test(flavor = "multi_thread")]
async fn harmless_statements_do_not_stop_a_standby() -> TestResult {
    let source = OutsideServer::up(Some(Series::OLDEST)).await?;
    source.execute(ORDERS).await?;
    let mut options = StackOptions::for_test("harmless").with_two_sites();
    options.lab.series = Some(Series::CHART);
    let stack = source.start_standby(options).await?;
    stack.seed(&[]).await?;
    let columns = Vec::from_iter((0..200).map(|index| format!("c{index} VARCHAR(10)"))).join(", ");
    for statement in [
        "SET GLOBAL log_bin_trust_function_creators = ON; CREATE FUNCTION app.lax() RETURNS INT RETURN 7",
        &format!(
            "SET innodb_strict_mode = OFF; CREATE TABLE app.wide ({columns}); INSERT INTO app.wide (c9) VALUES ('x')"
        ),
        "FLUSH HOSTS",
        "SET sql_log_bin = 0; CREATE VIEW app.unlogged AS SELECT 1; SET sql_log_bin = 1; DROP VIEW app.unlogged",
    ] {
        source.execute(statement).await?;
        check_follows(&source, &stack, &SITES).await?;
    }
    wait_for_value(
        &stack,
        &SITES,
        "SELECT CONCAT(app.lax(), c9, @@innodb_strict_mode) FROM app.wide",
        "7x1",
    )
    .await?;
    let stops = events(&stack, "SourceNotFollowed").await?;
    assert!(
        stops.iter().all(|event| !event.message.contains("applier")),
        "{stops:#?}"
    );
    Ok(stack.down().await?)
}
