//! The primary's mysqld freezes, while its host still responds.

use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Component, StackOptions};
use serde_json::json;

use crate::emergency::fixture::{FIRST, Fixture, SECOND, TestResult, WRITE_TIMEOUT, assert_one_writer};

const SHORT_FREEZE: Duration = Duration::from_secs(2);

/// Even with a short poll interval, a freeze of two seconds starts no failover, because the kernel responds. A longer one does.
#[tokio::test(flavor = "multi_thread")]
async fn a_short_freeze_is_no_dead_host() -> TestResult {
    let mut options = StackOptions::for_test("frozen").with_spec("pollInterval", json!("250ms"));
    options.lab.performance_schema = true;
    let mut fixture = Fixture::start(options).await?;
    let (stack, mysqld) = (&fixture.stack, ProcessName::mysql(FIRST));
    stack.wait_for_semi_sync().await?;
    for _ in 0..3 {
        stack.lab().pause(&mysqld).await?;
        tokio::time::sleep(SHORT_FREEZE).await;
        stack.lab().resume(&mysqld).await?;
        stack.wait_for_writes(&fixture.ledger, 20, WRITE_TIMEOUT).await?;
        assert_eq!(stack.wait_until_settled().await?, FIRST);
    }
    assert_eq!(stack.read_group().await?.status.emergency, None);
    let logs = stack.logs(Component::TopologyManager);
    let mut responses = logs.iter().filter_map(|line| line.fields.get("response"));
    assert!(
        responses.any(|response| response == "Responded"),
        "the host was not checked"
    );

    stack.lab().pause(&mysqld).await?;
    fixture.wait_for_promotion().await?;
    fixture.stack.lab().resume(&mysqld).await?;
    let (stack, report) = fixture.verify_ledger(SECOND, &[]).await?;
    assert_one_writer(&report);
    stack.down().await?;
    Ok(())
}
