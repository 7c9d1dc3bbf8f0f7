//! The topology manager's automatic repairs on real servers (a primary left fenced, a second writer, a writable
//! reader), and their effect on applications.

mod events;
pub(crate) mod observed;
pub(crate) mod pools;
mod readers;
mod reassert;
mod reclone;
mod watchers;
pub(crate) mod writers;

use bloodraven_stack::{Stack, StackOptions};

use crate::support::TestResult;

/// A lost replica is detected and recovered, and a second primary is fenced. The last step leaves a site diverged.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_and_second_primaries_are_repaired() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("topology").without_sidecars()).await?;
    watchers::a_second_fault_is_detected_as_fast_as_the_first(&stack).await?;
    stack.wait_until_settled().await?;
    reclone::a_replica_that_lacks_purged_transactions_is_reported(&stack).await?;
    stack.wait_until_settled().await?;
    writers::the_history_decides_a_split_brain(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// Failed DNS or status writes neither create a second writer nor hide a lost site. The second step kills two servers.
#[tokio::test(flavor = "multi_thread")]
async fn failed_dns_and_status_writes_are_harmless() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("outputs").without_sidecars().with_api_faults()).await?;
    pools::flapping_dns_causes_no_second_writer(&stack).await?;
    stack.wait_until_settled().await?;
    watchers::a_stuck_listener_does_not_slow_detection_down(&stack).await?;
    stack.down().await?;
    Ok(())
}
