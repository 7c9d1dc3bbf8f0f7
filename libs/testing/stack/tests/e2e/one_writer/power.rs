//! Everything except the API server and the bus loses power, and one site does not come back.

use std::time::Duration;

use bloodraven_stack::{Component, Stack};
use futures::future::{join_all, try_join_all};

use crate::one_writer::scene::{DR_SITE, FIRST, SECOND, TestResult, lossless_within, mysqld, options, run_scenario};

/// Maximum write outage after the second candidate returns.
const MAX_OUTAGE_AFTER_RESTART: Duration = Duration::from_secs(15);

/// After all servers, sidecars and controllers are killed at once, writes resume without data loss within 15 s of the
/// second candidate's return, even though the non-promotable site stays down.
/// spec: X-NOW-01
#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_after_which_a_copy_stays_away() -> TestResult {
    let name = "a power cut, the copy stays away";
    let stack = run_scenario(
        name,
        options("power"),
        lossless_within(MAX_OUTAGE_AFTER_RESTART),
        async |scene| {
            power_off(&scene.stack).await?;
            scene.stack.lab().start(&mysqld(FIRST)).await?;
            scene.stack.start_sidecar(FIRST)?;
            scene.stack.start_sidecar(SECOND)?;
            try_join_all(Component::ALL.map(|program| scene.stack.start(program))).await?;
            scene.stack.lab().start(&mysqld(SECOND)).await?;
            scene.start_measuring();
            scene.wait_for_writes().await?;
            Ok(scene.stack.active_site().await?)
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
    let controllers = join_all(Component::ALL.map(|program| stack.kill(program)));
    let (servers, sidecars, controllers) = futures::join!(servers, sidecars, controllers);
    servers.into_iter().collect::<Result<Vec<()>, _>>()?;
    sidecars
        .into_iter()
        .chain(controllers)
        .collect::<Result<Vec<()>, _>>()?;
    Ok(())
}
