//! A physical backup holds the backup lock on the primary. The event scheduler waits for it while holding its own lock.

use std::time::Duration;

use bloodraven_stack::{SiteLink, Stack};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::one_writer::fixture::{FIRST, SECOND, TestResult, emergency_guarantees, options, run_scenario};

/// Longer than the period of any event that guards the server, so that one of them waits for the lock.
const LOCK_WAIT_PERIOD: Duration = Duration::from_secs(2);

/// A primary that is partitioned during a backup is still fenced by its sidecar before another site accepts writes.
/// `emergency::cut` covers the case without a backup.
/// spec: X-FEN-03, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_during_a_backup() -> TestResult {
    let options = options("backup-cut").with_async().with_lines();
    let stack = run_scenario(
        "a cut during a backup",
        options,
        emergency_guarantees(),
        async |fixture| {
            let backup = hold_backup_lock(&fixture.stack).await?;
            fixture.start_measuring();
            fixture.stack.site_links()?.cut(&SiteLink::ALL);
            fixture.wait_for_promotion().await?;
            drop(backup);
            fixture.wait_for_writes().await?;
            Ok(SECOND.to_owned())
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}

/// A primary that is partitioned during a backup, with its sidecar dead, is fenced by the guard. `emergency::sidecars`
/// covers the case without a backup.
/// spec: X-LEASE-04, X-FEN-03, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_during_a_backup_without_a_sidecar() -> TestResult {
    let name = "a cut during a backup, the sidecar dead";
    let options = options("backup-guard").with_async().with_lines();
    let stack = run_scenario(name, options, emergency_guarantees(), async |fixture| {
        let backup = hold_backup_lock(&fixture.stack).await?;
        fixture.start_measuring();
        fixture.stack.kill_sidecar(FIRST).await?;
        fixture.stack.site_links()?.cut(&SiteLink::ALL);
        fixture.wait_for_promotion().await?;
        drop(backup);
        fixture.wait_for_writes().await?;
        Ok(SECOND.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// Opens a session that holds the backup lock on the primary.
async fn hold_backup_lock(stack: &Stack) -> TestResult<Conn> {
    let mut session = stack.lab().mysql(FIRST).await?;
    session.query_drop("LOCK INSTANCE FOR BACKUP").await?;
    tokio::time::sleep(LOCK_WAIT_PERIOD).await;
    Ok(session)
}
