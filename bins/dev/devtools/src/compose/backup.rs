//! The profile `backup`.

use anyhow::{Context, ensure};
use bloodraven_chaos::environment::ComposeGroup;
use bloodraven_types::backup::{Operation, OperationKind, OperationPhase};

/// Starts the archiver, and waits for the backup that it takes unasked.
pub(super) async fn start(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    group
        .project
        .compose(["--profile", "backup", "up", "--detach", "backup"])?;
    wait_for_success(group, OperationKind::Backup).await
}

/// Restores the latest state on a scratch server.
pub(super) async fn verify(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    group.annotate(&format!("{}=test", OperationKind::Verification.annotation()))?;
    wait_for_success(group, OperationKind::Verification).await
}

async fn wait_for_success(group: &ComposeGroup<'_>, kind: OperationKind) -> anyhow::Result<()> {
    let ended = group
        .wait_until(kind.label(), |group| {
            group.latest_operation(kind).is_some_and(|last| !last.is_running())
        })
        .await?;
    let Operation { phase, message, .. } = ended.latest_operation(kind).context("the operation is gone")?;
    ensure!(*phase == OperationPhase::Succeeded, "the {kind} failed: {message}");
    println!("{kind}: {message}");
    Ok(())
}
