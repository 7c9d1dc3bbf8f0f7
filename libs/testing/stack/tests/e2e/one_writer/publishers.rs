//! Every publisher is down during a planned failover, and then the new primary is lost.

use std::time::Duration;

use bloodraven_stack::{Component, Guarantees};
use bloodraven_types::Group;
use bloodraven_types::annotation::LAST_FAILOVER_TARGET;

use crate::one_writer::fixture::{
    FIRST, SCENARIO_TIMEOUT, SECOND, TestResult, emergency_guarantees, mysqld, options, run_scenario,
};
use crate::support::request_and_hold_before_fence;

/// How long a run may try to publish its promotion. It holds its claim for that long.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(45);

/// When the new primary dies before it is published, the run's claim delays the emergency failover by at most the
/// publication timeout, and the former primary accepts writes again despite the cooldown.
/// spec: X-NOW-01, PF-PUB-01
#[tokio::test(flavor = "multi_thread")]
async fn the_new_primary_is_lost_before_it_is_published() -> TestResult {
    let name = "no publisher, then the new primary killed";
    let options = options("publishers").with_async().with_gates();
    let promise = Guarantees {
        without_writer: emergency_guarantees().without_writer + PUBLISH_TIMEOUT,
        ..emergency_guarantees()
    };
    let stack = run_scenario(name, options, promise, async |fixture| {
        // Without a publisher no run begins.
        let (_, fence) = request_and_hold_before_fence(&fixture.stack, SECOND).await?;
        fixture.stack.kill(Component::Publisher).await?;
        drop(fence);
        let recorded = |group: &Group| group.annotation(LAST_FAILOVER_TARGET) == Some(SECOND);
        fixture
            .stack
            .wait_until("the recorded promotion", SCENARIO_TIMEOUT, recorded)
            .await?;
        fixture.start_measuring();
        fixture.stack.lab().kill(&mysqld(SECOND)).await?;
        fixture.stack.wait_for_emergency(None, SCENARIO_TIMEOUT * 2).await?;
        fixture.stack.start(Component::Publisher).await?;
        fixture.wait_for_writes().await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}
