//! A large write is in progress when the primary's guard has to fence.

use std::time::Duration;

use bloodraven_stack::Stack;
use mysql_async::prelude::Queryable as _;

use crate::one_writer::fixture::{
    FIRST, SCENARIO_TIMEOUT, TestResult, emergency_guarantees, eventually, make_big_table, options, run_scenario,
    start_statement,
};

/// Enough changed rows for the rollback to outlast the guard's wait.
const CHANGED_ROWS: u64 = 180_000;
/// `innodb_trx` keeps returning cached values while it is queried more often than every 100 ms.
const TRX_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for the former primary to rejoin the group: a rollback plus a few polls.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// When the rollback of a large `UPDATE` delays the guard's fence and the sidecar restarts later, writes resume and no
/// site that the status shows as serving is left in `offline_mode`.
/// spec: X-OFF-01, X-NOW-01
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_that_outlasts_the_guard() -> TestResult {
    let name = "the sidecar dead beside a big UPDATE";
    let stack = run_scenario(
        name,
        options("rollback").with_async(),
        emergency_guarantees(),
        async |fixture| {
            let stack = &fixture.stack;
            make_big_table(stack).await?;
            // The update sleeps at a row past `CHANGED_ROWS`, so it is still running when the guard acts.
            let statement = "UPDATE app.big SET n = n + 1 + IF(n = 200000, SLEEP(60), 0), text = REVERSE(text)";
            let write = start_statement(stack, FIRST, statement).await?;
            let mut root = stack.lab().mysql(FIRST).await?;
            eventually("the changed rows", SCENARIO_TIMEOUT, async || {
                tokio::time::sleep(TRX_POLL_INTERVAL).await;
                let changed = "SELECT MAX(trx_rows_modified) FROM information_schema.innodb_trx";
                let changed: Option<Option<u64>> = root.query_first(changed).await?;
                Ok(changed.flatten().filter(|changed| *changed >= CHANGED_ROWS).map(drop))
            })
            .await?;
            fixture.start_measuring();
            let stack = &fixture.stack;
            stack.kill_sidecar(FIRST).await?;
            eventually("the guard's fence", SCENARIO_TIMEOUT, async || {
                let flags = "SELECT @@GLOBAL.read_only AND @@GLOBAL.super_read_only";
                // Reconnect each time: the guard kills every session when its fence is blocked.
                let fenced: Option<bool> = stack.lab().mysql(FIRST).await?.query_first(flags).await?;
                Ok((fenced == Some(true)).then_some(()))
            })
            .await?;
            println!("the big write: {:?}", write.await?);
            stack.start_sidecar(FIRST)?;
            fixture.wait_for_writes().await?;
            eventually("every serving site open for applications", REJOIN_TIMEOUT, async || {
                let group = fixture.stack.read_group().await?;
                let active = group.status.active_site.as_ref().ok_or("no active site")?;
                for site in &group.status.sites {
                    let serves = site.serves_reads || site.name == active.as_str();
                    if !serves || is_offline(&fixture.stack, &site.name).await? {
                        return Err(format!("{} serves: {serves}", site.name).into());
                    }
                }
                Ok(Some(()))
            })
            .await?;
            Ok(fixture.stack.active_site().await?)
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

/// Whether a site is in `offline_mode`, which rejects all application connections.
async fn is_offline(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut root = stack.lab().mysql(site).await?;
    let offline: Option<bool> = root.query_first("SELECT @@GLOBAL.offline_mode").await?;
    root.disconnect().await?;
    Ok(offline == Some(true))
}
