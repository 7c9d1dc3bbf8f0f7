//! Every publisher is down during a planned failover, and then the new primary is lost.

use std::time::Duration;

use bloodraven_stack::{Program, Promise};
use bloodraven_types::Group;
use bloodraven_types::annotation::LAST_FAILOVER_TARGET;

use crate::one_writer::scene::{FIRST, PATIENCE, SECOND, TestResult, emergency, mysqld, options, play};
use crate::support::ask_before_fence;

/// How long a run may try to publish its promotion. It holds its claim for that long.
const TAIL: Duration = Duration::from_secs(45);

/// When the new primary dies before it is published, the run's claim delays the emergency failover by at most the
/// publication timeout, and the former primary accepts writes again despite the cooldown.
/// spec: X-NOW-01, PF-PUB-01
#[tokio::test(flavor = "multi_thread")]
async fn the_new_primary_is_lost_before_it_is_published() -> TestResult {
    let name = "no publisher, then the new primary killed";
    let options = options("publishers").with_gates();
    let promise = Promise {
        without_writer: emergency().without_writer + TAIL,
        ..emergency()
    };
    let stack = play(name, options, promise, async |scene| {
        // Without a publisher no run begins.
        let (_, fence) = ask_before_fence(&scene.stack, SECOND).await?;
        scene.stack.kill(Program::Publisher).await?;
        drop(fence);
        let recorded = |group: &Group| group.annotation(LAST_FAILOVER_TARGET) == Some(SECOND);
        scene
            .stack
            .wait_until("the recorded promotion", PATIENCE, recorded)
            .await?;
        scene.begins();
        scene.stack.lab().kill(&mysqld(SECOND)).await?;
        scene.stack.wait_for_emergency(None, PATIENCE * 2).await?;
        scene.stack.start(Program::Publisher).await?;
        scene.writes_go_on().await?;
        Ok(FIRST.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}
