//! A physical backup holds the backup lock on the primary. The event scheduler waits for it while holding its own lock.

use std::time::Duration;

use bloodraven_stack::{Line, Stack};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::one_writer::scene::{FIRST, SECOND, TestResult, emergency, options, play};

/// Longer than the period of any event that guards the server, so that one of them waits for the lock.
const CAUGHT: Duration = Duration::from_secs(2);

/// A primary that is partitioned during a backup is still fenced by its sidecar before another site accepts writes.
/// `emergency::cut` covers the case without a backup.
/// spec: X-FEN-03, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn a_cut_during_a_backup() -> TestResult {
    let options = options("backup-cut").with_lines();
    let stack = play("a cut during a backup", options, emergency(), async |scene| {
        let backup = backup(&scene.stack).await?;
        scene.begins();
        scene.stack.lines()?.cut(&Line::ALL);
        scene.promoted().await?;
        drop(backup);
        scene.writes_go_on().await?;
        Ok(SECOND.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// A primary that is partitioned during a backup, with its sidecar dead, is fenced by the guard. `emergency::sidecars`
/// covers the case without a backup.
/// spec: X-LEASE-04, X-FEN-03, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn a_cut_during_a_backup_without_a_sidecar() -> TestResult {
    let name = "a cut during a backup, the sidecar dead";
    let options = options("backup-guard").with_lines();
    let stack = play(name, options, emergency(), async |scene| {
        let backup = backup(&scene.stack).await?;
        scene.begins();
        scene.stack.kill_sidecar(FIRST).await?;
        scene.stack.lines()?.cut(&Line::ALL);
        scene.promoted().await?;
        drop(backup);
        scene.writes_go_on().await?;
        Ok(SECOND.to_owned())
    })
    .await?;
    stack.down().await?;
    Ok(())
}

/// Opens a session that holds the backup lock on the primary.
async fn backup(stack: &Stack) -> TestResult<Conn> {
    let mut session = stack.lab().mysql(FIRST).await?;
    session.query_drop("LOCK INSTANCE FOR BACKUP").await?;
    tokio::time::sleep(CAUGHT).await;
    Ok(session)
}
