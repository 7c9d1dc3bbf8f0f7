//! A restore that ends or stalls after its fence, but before it discards data, gives the group back.

use bloodraven_group::view::work;
use bloodraven_stack::{Component, Stack, StackOptions, Storage};
use bloodraven_types::annotation;
use bloodraven_types::backup::{OperationKind, RestoreRequest};
use serde_json::json;

use super::in_place::{ALL_SITES, assert_restore_fails, assert_restored, make_mistake};
use crate::fleet::fixture::*;
use crate::support::writable_sites;

/// Requests a restore that, after its fence, waits for two rows that cannot be archived. Returns its ID.
async fn hold_restore_at_fence(stack: &Stack, request: RestoreRequest) -> TestResult<String> {
    run(stack, "claim orders --kind=update --owner=test --ttl=10m").await?;
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    stack.wait_for_step(0, "Claiming").await?;
    // The segments can no longer be written.
    let segments = stack.archive()?.directory().ok_or("no directory")?.join("binlog");
    std::fs::rename(&segments, segments.with_extension("moved"))?;
    std::fs::write(&segments, "")?;
    insert(stack, IAD, 2).await?;
    run(stack, "claim orders --kind=update --owner=test --ttl=3s").await?;
    Ok(id)
}

/// A restore that could not be undone needs consent. Its refusal after the fence leaves a writer, even without a write lease.
#[tokio::test(flavor = "multi_thread")]
async fn unarchived_transactions_are_discarded_only_on_request() -> TestResult {
    let stack = start(
        StackOptions::for_test("restore-unarchived")
            .without_sidecars()
            .with_backup(Storage::Directory),
    )
    .await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 5).await?;
    let request = make_mistake(&stack, IAD, "DELETE FROM app.orders").await?;
    let command = format!(
        "restore orders --confirm orders --before {}",
        request.before_gtid.as_ref().ok_or("no GTID")?
    );
    let id = hold_restore_at_fence(&stack, request).await?;
    let refused = stack.wait_for_operation(&id).await?;
    assert!(refused.message.contains("because the archive lacks"), "{refused:#?}");
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 2);
    let segments = stack.archive()?.directory().ok_or("no directory")?.join("binlog");
    std::fs::remove_file(&segments)?;
    std::fs::rename(segments.with_extension("moved"), &segments)?;

    // No backup closes this gap.
    as_root(&stack, IAD, &["ALTER SCHEMA app DEFAULT ENCRYPTION = 'Y'"]).await?;
    stack.wait_for_archiver_log(0, "cannot be backed up").await?;
    let id = stack
        .request_restore(OperationKind::Restore, refused.request.ok_or("no request")?)
        .await?;
    let refused = stack.wait_for_operation(&id).await?;
    assert!(
        refused.step == "Preflight" && refused.message.contains("--discard-unarchived"),
        "{refused:#?}"
    );
    run(&stack, &format!("{command} --discard-unarchived")).await?;
    assert_restored(&stack, &ALL_SITES, 5).await?;
    Ok(stack.down().await?)
}

/// Returns a fenced group with seven rows and no archiver, and the restore's ID.
async fn lose_worker_after_fence(hint: &str) -> TestResult<(Stack, String)> {
    let mut options = options(hint).with_backup(Storage::Directory);
    options.lab = options.lab.with_api("batch/v1");
    let stack = start(options).await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 5).await?;
    let id = hold_restore_at_fence(&stack, RestoreRequest::default()).await?;
    stack.wait_for_step(0, "Archiving").await?;
    stack.kill(Component::Backup).await?;
    assert!(writable_sites(&stack).await?.is_empty());
    Ok((stack, id))
}

/// A restore whose worker was lost after the fence can be cancelled, and the primary accepts writes again.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_can_be_cancelled_after_its_fence() -> TestResult {
    let (stack, id) = lose_worker_after_fence("restore-cancel").await?;
    let cancel = format!("{}={id}", annotation::CANCEL_BACKUP_OPERATION);
    let annotated = stack
        .kubectl(["annotate", "mysqlfailovergroup", "orders", &cancel])
        .await?;
    assert!(annotated.status.success());
    stack.start(Component::Backup).await?;
    let ended = stack.wait_for_operation(&id).await?;
    assert_eq!(
        (ended.message.as_str(), ended.attempts),
        ("the operation was cancelled", 1)
    );
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 7);
    Ok(stack.down().await?)
}

/// Writes resume unaided if the restore's next pod does not start, and a cancellation then deletes its Job.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_a_pod_releases_its_claim() -> TestResult {
    let (stack, _) = lose_worker_after_fence("restore-no-pod").await?;
    // The lab has no Job controller, so no pod ever starts.
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "work", "image": "unused"}]});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {}, "spec": {"template": {"spec": pod}}});
    let template = stack.dir().join("job.json");
    std::fs::write(&template, job.to_string())?;
    stack.configure_archiver("backup.job-template-file", &template.to_string_lossy());
    stack.start(Component::Backup).await?;
    let released = stack.wait_until("the release", SCENARIO_TIMEOUT * 2, |group| {
        !work::is_replacing_data(group)
    });
    released.await?;
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 7);

    let has_job =
        async || -> TestResult<bool> { Ok(!stack.kubectl(["get", "jobs", "--output=name"]).await?.stdout.is_empty()) };
    assert!(has_job().await?);
    run(&stack, "restore orders --cancel").await?;
    eventually("the Job's deletion", SCENARIO_TIMEOUT, async || {
        Ok((!has_job().await?).then_some(()))
    })
    .await?;
    Ok(stack.down().await?)
}

/// Without a write lease, a restore does not fence a primary that errant transactions would keep read-only.
#[tokio::test(flavor = "multi_thread")]
async fn an_irreversible_fence_is_left_to_the_administrator() -> TestResult {
    let stack = start(
        StackOptions::for_test("restore-errant")
            .without_sidecars()
            .with_backup(Storage::Directory),
    )
    .await?;
    insert(&stack, IAD, 5).await?;
    stack.wait_until_archived().await?;
    let errant =
        "SET GLOBAL super_read_only = OFF; INSERT INTO app.orders (id) VALUES (99); SET GLOBAL super_read_only = ON";
    as_root(&stack, PDX, &[errant]).await?;
    wait_for_site(&stack, PDX, "diverged", |site| site.divergent_gtid.is_some()).await?;
    assert_restore_fails(&stack, "\"pdx\" has errant transactions").await?;
    assert_eq!(writable_sites(&stack).await?, [IAD]);

    as_root(&stack, IAD, &["SET GLOBAL super_read_only = ON"]).await?;
    run(&stack, "restore orders --confirm orders").await?;
    assert_eq!(count_rows(&stack, PDX).await?, 5);
    wait_for_commit(&stack, IAD).await?;
    Ok(stack.down().await?)
}
