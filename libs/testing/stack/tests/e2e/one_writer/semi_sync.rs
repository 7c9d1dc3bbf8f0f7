//! `spec.durability: SemiSync` with a single acknowledger that has unapplied transactions. A restart loses them,
//! because the server discards its relay log at startup and fetches from the source again.

use std::time::{Duration, Instant};

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::{EmergencyFailover, Group};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::one_writer::scene::{
    DR_SITE, FIRST, Fixture, SCENARIO_TIMEOUT, SECOND, TestResult, lossless_emergency_guarantees, mysqld, options,
    run_scenario,
};
use crate::support::{plugin, writable_sites};

/// How many acknowledged writes wait in the relay log.
const UNAPPLIED_WRITES: u64 = 200;
/// How long to check that no site is promoted: several surveys.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(5);

/// When the primary and its only acknowledger are killed and the acknowledger returns first without its relay log, no
/// site is promoted until the primary is back, and no acknowledged write is lost.
/// spec: X-ACK-01, SB-05
#[tokio::test(flavor = "multi_thread")]
async fn an_acker_that_comes_back_without_its_relay_log() -> TestResult {
    let name = "SemiSync: primary and only acker killed";
    let stack = run_scenario(
        name,
        semi_sync_options("acker-back"),
        lossless_emergency_guarantees(),
        async |scene| {
            let lock = hold_applier(scene).await?;
            let (primary, acker) = (mysqld(FIRST), mysqld(SECOND));
            let (first, second) = futures::join!(scene.stack.lab().kill(&primary), scene.stack.lab().kill(&acker));
            first?;
            second?;
            drop(lock);
            scene.stack.lab().start(&mysqld(SECOND)).await?;
            assert_waits_for_primary(scene).await
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

/// No acknowledged write is lost when the only acknowledger restarts while the emergency failover waits for its relay
/// log to be applied.
/// spec: X-ACK-01, SB-05
#[tokio::test(flavor = "multi_thread")]
async fn an_acker_restarted_while_its_relay_log_is_applied() -> TestResult {
    let name = "SemiSync: only acker restarted in the emergency";
    let stack = run_scenario(
        name,
        semi_sync_options("acker-drain"),
        lossless_emergency_guarantees(),
        async |scene| {
            let lock = hold_applier(scene).await?;
            scene.stack.lab().kill(&mysqld(FIRST)).await?;
            // No site is promoted unless another one could acknowledge for it.
            scene.stack.lab().start(&mysqld(DR_SITE)).await?;
            plugin(&scene.stack, &["resume", "orders", DR_SITE]).await?;
            let draining = |run: &EmergencyFailover| run.phase == EmergencyPhase::DrainingRelay;
            wait_for_emergency_state(&scene.stack, "the relay log being applied", draining).await?;
            scene.stack.lab().kill(&mysqld(SECOND)).await?;
            drop(lock);
            scene.stack.lab().start(&mysqld(SECOND)).await?;
            assert_waits_for_primary(scene).await
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

fn semi_sync_options(hint: &str) -> StackOptions {
    options(hint).with_semi_sync()
}

/// Makes the second site the only acknowledger and blocks its applier for as long as the returned session lives.
async fn hold_applier(scene: &Fixture) -> TestResult<Conn> {
    scene.stack.lab().kill(&mysqld(DR_SITE)).await?;
    // A site that is down counts as an acknowledger until it is paused.
    let (code, output) = plugin(&scene.stack, &["pause", "orders", DR_SITE]).await?;
    assert_eq!(code, Some(0), "{output}");
    let alone = |group: &Group| {
        let ackers = group.status.semi_sync.as_ref().map(|status| &status.ackers);
        let acknowledges = |name: &str| ackers.is_some_and(|ackers| ackers.iter().any(|site| site.as_str() == name));
        acknowledges(SECOND) && !acknowledges(DR_SITE)
    };
    scene.stack.wait_until("one acker", SCENARIO_TIMEOUT, alone).await?;
    let mut lock = scene.stack.lab().mysql(SECOND).await?;
    lock.query_drop("LOCK TABLES app.ledger READ").await?;
    scene
        .stack
        .wait_for_writes(&scene.ledger, UNAPPLIED_WRITES, SCENARIO_TIMEOUT)
        .await?;
    Ok(lock)
}

/// Checks that no site is promoted and that the status says why, then restarts the primary and waits for writes.
async fn assert_waits_for_primary(scene: &mut Fixture) -> TestResult<String> {
    let silent = |run: &EmergencyFailover| run.wait_reason == Some(EmergencyWaitReason::AckersSilent);
    wait_for_emergency_state(&scene.stack, "the wait for an acker", silent).await?;
    let end = Instant::now() + OBSERVATION_PERIOD;
    while Instant::now() < end {
        if !writable_sites(&scene.stack).await?.is_empty() {
            return Err("a site was promoted although writes may be missing".into());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    scene.stack.lab().start(&mysqld(FIRST)).await?;
    scene.start_measuring();
    scene.wait_for_writes().await?;
    Ok(scene.stack.active_site().await?)
}

async fn wait_for_emergency_state(stack: &Stack, what: &str, holds: impl Fn(&EmergencyFailover) -> bool) -> TestResult {
    let holds = |group: &Group| group.status.emergency.as_deref().is_some_and(&holds);
    stack.wait_until(what, SCENARIO_TIMEOUT, holds).await?;
    Ok(())
}
