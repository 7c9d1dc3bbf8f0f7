//! `spec.durability: SemiSync` with a single acknowledger that has unapplied transactions. A restart loses them,
//! because the server discards its relay log at startup and fetches from the source again.

use std::time::Duration;

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::{EmergencyFailover, Group};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::assert_holds_for;
use crate::one_writer::fixture::{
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
async fn an_acker_that_restarts_without_its_relay_log() -> TestResult {
    let name = "SemiSync: primary and only acker killed";
    let stack = run_scenario(
        name,
        semi_sync_options("acker-back"),
        lossless_emergency_guarantees(),
        async |fixture| {
            let lock = hold_applier(fixture).await?;
            let (primary, acker) = (mysqld(FIRST), mysqld(SECOND));
            let (first, second) = futures::join!(fixture.stack.lab().kill(&primary), fixture.stack.lab().kill(&acker));
            first?;
            second?;
            drop(lock);
            fixture.stack.lab().start(&mysqld(SECOND)).await?;
            assert_waits_for_primary(fixture).await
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
        async |fixture| {
            let lock = hold_applier(fixture).await?;
            fixture.stack.lab().kill(&mysqld(FIRST)).await?;
            // No site is promoted unless another one could acknowledge for it.
            fixture.stack.lab().start(&mysqld(DR_SITE)).await?;
            plugin(&fixture.stack, &["resume", "orders", DR_SITE]).await?;
            let draining = |run: &EmergencyFailover| run.phase == EmergencyPhase::DrainingRelay;
            wait_for_emergency_state(&fixture.stack, "the relay log being applied", draining).await?;
            fixture.stack.lab().kill(&mysqld(SECOND)).await?;
            drop(lock);
            fixture.stack.lab().start(&mysqld(SECOND)).await?;
            assert_waits_for_primary(fixture).await
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

fn semi_sync_options(hint: &str) -> StackOptions {
    options(hint)
}

/// Makes the second site the only acknowledger and blocks its applier for as long as the returned session lives.
async fn hold_applier(fixture: &Fixture) -> TestResult<Conn> {
    fixture.stack.lab().kill(&mysqld(DR_SITE)).await?;
    // A site that is down counts as an acknowledger until it is paused.
    let (code, output) = plugin(&fixture.stack, &["pause", "orders", DR_SITE]).await?;
    assert_eq!(code, Some(0), "{output}");
    let alone = |group: &Group| {
        let ackers = group.status.semi_sync.as_ref().map(|status| &status.ackers);
        let acknowledges = |name: &str| ackers.is_some_and(|ackers| ackers.iter().any(|site| site.as_str() == name));
        acknowledges(SECOND) && !acknowledges(DR_SITE)
    };
    fixture.stack.wait_until("one acker", SCENARIO_TIMEOUT, alone).await?;
    let mut lock = fixture.stack.lab().mysql(SECOND).await?;
    lock.query_drop("LOCK TABLES app.ledger READ").await?;
    fixture
        .stack
        .wait_for_writes(&fixture.ledger, UNAPPLIED_WRITES, SCENARIO_TIMEOUT)
        .await?;
    Ok(lock)
}

/// Checks that no site is promoted and that the status says why, then restarts the primary and waits for writes.
async fn assert_waits_for_primary(fixture: &mut Fixture) -> TestResult<String> {
    let unresponsive = |run: &EmergencyFailover| run.wait_reason == Some(EmergencyWaitReason::AckersSilent);
    wait_for_emergency_state(&fixture.stack, "the wait for an acker", unresponsive).await?;
    assert_holds_for(
        "no promotion while writes may be missing",
        OBSERVATION_PERIOD,
        async || Ok(writable_sites(&fixture.stack).await?.is_empty()),
    )
    .await?;
    fixture.stack.lab().start(&mysqld(FIRST)).await?;
    fixture.start_measuring();
    fixture.wait_for_writes().await?;
    Ok(fixture.stack.active_site().await?)
}

async fn wait_for_emergency_state(stack: &Stack, what: &str, holds: impl Fn(&EmergencyFailover) -> bool) -> TestResult {
    let holds = |group: &Group| group.status.emergency.as_deref().is_some_and(&holds);
    stack.wait_until(what, SCENARIO_TIMEOUT, holds).await?;
    Ok(())
}
