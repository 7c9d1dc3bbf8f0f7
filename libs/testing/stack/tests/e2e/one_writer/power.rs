//! Everything except the API server and the bus loses power, and one site does not come back.

use std::time::Duration;

use bloodraven_stack::{Component, Stack};
use futures::future::{join_all, try_join_all};

use crate::one_writer::fixture::{DR_SITE, FIRST, SECOND, TestResult, lossless_within, mysqld, options, run_scenario};

/// Maximum write outage after the second candidate returns.
const MAX_OUTAGE_AFTER_RESTART: Duration = Duration::from_secs(15);

/// After all servers, sidecars and controllers are killed at once, writes resume without data loss within 15 s of the
/// second candidate's return, even though the non-promotable site stays down.
/// spec: X-NOW-01
#[tokio::test(flavor = "multi_thread")]
async fn a_power_failure_after_which_the_dr_site_stays_down() -> TestResult {
    let name = "a power cut, the copy stays away";
    let stack = run_scenario(
        name,
        options("power").with_async(),
        lossless_within(MAX_OUTAGE_AFTER_RESTART),
        async |fixture| {
            power_off(&fixture.stack).await?;
            fixture.stack.lab().start(&mysqld(FIRST)).await?;
            fixture.stack.start_sidecar(FIRST)?;
            fixture.stack.start_sidecar(SECOND)?;
            try_join_all(Component::ALL.map(|component| fixture.stack.start(component))).await?;
            fixture.stack.lab().start(&mysqld(SECOND)).await?;
            fixture.start_measuring();
            fixture.wait_for_writes().await?;
            Ok(fixture.stack.active_site().await?)
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

async fn power_off(stack: &Stack) -> TestResult {
    let sites = [FIRST, SECOND, DR_SITE];
    let servers = join_all(sites.map(async |site| stack.lab().kill(&mysqld(site)).await));
    let sidecars = join_all(sites.map(|site| stack.kill_sidecar(site)));
    let controllers = join_all(Component::ALL.map(|component| stack.kill(component)));
    let (servers, sidecars, controllers) = futures::join!(servers, sidecars, controllers);
    servers.into_iter().collect::<Result<Vec<()>, _>>()?;
    sidecars
        .into_iter()
        .chain(controllers)
        .collect::<Result<Vec<()>, _>>()?;
    Ok(())
}
