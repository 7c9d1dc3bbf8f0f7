//! An XA transaction that is prepared during a planned failover could be committed after the fence.

use std::time::Duration;

use bloodraven_stack::StackOptions;
use bloodraven_types::Outcome;
use mysql_async::prelude::Queryable as _;

use crate::one_writer::fixture::{
    FIRST, SCENARIO_TIMEOUT, SECOND, TestResult, application, as_root, lossless_within, run_scenario,
};
use crate::support::{request_and_hold_before_fence, wait_for_run};

/// Maximum write outage of a failover that is rolled back.
const MAX_ROLLBACK_OUTAGE: Duration = Duration::from_secs(5);

/// An XA transaction prepared between the run's last check and its fence stops the failover and is named in the status;
/// it can then be committed and replicates to the target.
/// spec: X-FEN-04
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_prepared_right_before_the_fence() -> TestResult {
    let name = "planned: an XA transaction prepared beside the fence";
    let options = StackOptions::for_test("xa").with_async().with_gates();
    let stack = run_scenario(name, options, lossless_within(MAX_ROLLBACK_OUTAGE), async |fixture| {
        as_root(
            &fixture.stack,
            FIRST,
            &["CREATE TABLE app.bills (id BIGINT PRIMARY KEY)"],
        )
        .await?;
        fixture.start_measuring();
        let (asked, fence) = request_and_hold_before_fence(&fixture.stack, SECOND).await?;
        let mut session = application(&fixture.stack, FIRST).await?;
        for statement in [
            "XA START 'bill-7'",
            "INSERT INTO app.bills VALUES (7)",
            "XA END 'bill-7'",
            "XA PREPARE 'bill-7'",
        ] {
            session.query_drop(statement).await?;
        }
        drop((session, fence));
        let run = wait_for_run(&fixture.stack, &asked, SCENARIO_TIMEOUT).await?;
        let outcome = run.result.as_ref().map(|result| result.outcome);
        let record_text = format!("{run:#?}");
        if outcome == Some(Outcome::Succeeded) || !record_text.contains("bill-7") {
            return Err(record_text.into());
        }
        fixture.wait_for_writes().await?;
        as_root(&fixture.stack, FIRST, &["XA COMMIT 'bill-7'"]).await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    stack.await_replicas(FIRST, &[SECOND], SCENARIO_TIMEOUT).await?;
    let mut root = stack.lab().mysql(SECOND).await?;
    let bills: Option<u64> = root.query_first("SELECT COUNT(*) FROM app.bills").await?;
    assert_eq!(bills, Some(1));
    stack.down().await?;
    Ok(())
}
