//! A big write of an application is under way when the primary's guard has to fence.

use std::time::Duration;

use bloodraven_stack::Stack;
use mysql_async::prelude::Queryable as _;

use crate::one_writer::scene::{
    FIRST, PATIENCE, TestResult, at_work, emergency, eventually, make_big_table, options, play,
};

/// How many changed rows take longer to be rolled back than the guard waits for them.
const CHANGED: u64 = 180_000;
/// The server answers with the same numbers again for as long as it is asked more often than every 100 ms.
const REFRESHED: Duration = Duration::from_millis(200);
/// How long the former primary may take to be let in to the group again: a rollback, and some looks.
const AGAIN: Duration = Duration::from_secs(60);

/// The primary's sidecar dies in the middle of a big UPDATE, whose rollback holds the guard's fence up, and is started again later:
/// applications get in again, and no site that the group shows as serving shuts them out. spec: X-OFF-01, X-NOW-01
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_that_outlasts_the_guard() -> TestResult {
    let name = "the sidecar dead beside a big UPDATE";
    let stack = play(name, options("rollback"), emergency(), async |scene| {
        let stack = &scene.stack;
        make_big_table(stack).await?;
        // It stays at a row past `CHANGED`, so that it is still under way when the guard comes.
        let statement = "UPDATE app.big SET n = n + 1 + IF(n = 200000, SLEEP(60), 0), text = REVERSE(text)";
        let write = at_work(stack, FIRST, statement).await?;
        let mut root = stack.lab().mysql(FIRST).await?;
        eventually("the changed rows", PATIENCE, async || {
            tokio::time::sleep(REFRESHED).await;
            let changed = "SELECT MAX(trx_rows_modified) FROM information_schema.innodb_trx";
            let changed: Option<Option<u64>> = root.query_first(changed).await?;
            Ok(changed.flatten().filter(|changed| *changed >= CHANGED).map(drop))
        })
        .await?;
        scene.begins();
        let stack = &scene.stack;
        stack.kill_sidecar(FIRST).await?;
        eventually("the guard's fence", PATIENCE, async || {
            let flags = "SELECT @@GLOBAL.read_only AND @@GLOBAL.super_read_only";
            // The guard ends every session when its fence is held up.
            let fenced: Option<bool> = stack.lab().mysql(FIRST).await?.query_first(flags).await?;
            Ok((fenced == Some(true)).then_some(()))
        })
        .await?;
        println!("the big write: {:?}", write.await?);
        stack.start_sidecar(FIRST)?;
        scene.writes_go_on().await?;
        eventually("every serving site open for applications", AGAIN, async || {
            let group = scene.stack.record().await?;
            let active = group.status.active_site.as_ref().ok_or("no active site")?;
            for site in &group.status.sites {
                let serves = site.serves_reads || site.name == active.as_str();
                if !serves || shuts_out(&scene.stack, &site.name).await? {
                    return Err(format!("{} serves: {serves}", site.name).into());
                }
            }
            Ok(Some(()))
        })
        .await?;
        Ok(scene.stack.active_site().await?)
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// Whether a site refuses applications, whatever they ask.
async fn shuts_out(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut root = stack.lab().mysql(site).await?;
    let offline: Option<bool> = root.query_first("SELECT @@GLOBAL.offline_mode").await?;
    root.disconnect().await?;
    Ok(offline == Some(true))
}
