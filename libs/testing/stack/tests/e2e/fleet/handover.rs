//! The primary moves away from a terminating pod under conditions that make an ordinary planned failover wait.
//!
//! The stack has no kubelet. A finalizer keeps a deleted pod terminating, and the tests call its hook and stop mysqld.

use std::time::Duration;

use bloodraven_stack::lab::{CacheImplementation, ExtractedTree, Part, ProcessName};
use bloodraven_stack::{Stack, StackOptions};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use crate::fleet::fixture::*;
use crate::support::wait_for_write;

/// The chart's `terminationGracePeriodSeconds`.
const GRACE_PERIOD: Duration = Duration::from_secs(120);

fn three_candidates(hint: &str) -> StackOptions {
    let mut options = StackOptions::for_test(hint).with_cooldown();
    // Shows the locks of idle sessions, and is MySQL's default.
    options.lab.performance_schema = true;
    options.with_three_candidates()
}

async fn delete_pod(stack: &Stack, site: &str) -> TestResult {
    begin_termination(stack, &format!("pod/mysql-orders-{site}-0")).await
}

/// Deletes a pod, which stays terminating.
pub(crate) async fn begin_termination(stack: &Stack, pod: &str) -> TestResult {
    let finalizer = r#"{"metadata":{"finalizers":["example.com/kubelet"]}}"#;
    stack.kubectl(["patch", pod, "--patch", finalizer]).await?;
    stack.kubectl(["delete", pod, "--wait=false"]).await?;
    Ok(())
}

/// Deletes the site's pod, and stops its server when the hook returns. Fails if the hook gave up.
pub(crate) async fn terminate(stack: &Stack, site: &str) -> TestResult {
    delete_pod(stack, site).await?;
    let may_stop = stack.call_pre_stop_hook(site, GRACE_PERIOD).await?;
    if !may_stop {
        let run = stack.read_group().await?.run().map(|run| run.message.clone());
        return Err(format!("the hook of {site} gave up; last run: {run:?}").into());
    }
    Ok(stack.lab().stop(&mysqld(site)).await?)
}

/// Runs the `preStop` script of the example for adopted servers, in the pod of `iad`.
pub(crate) async fn run_hook(stack: &Stack) -> TestResult {
    let example: serde_json::Value =
        serde_saphyr::from_str(include_str!("../../../../../../k8s/examples/sidecar.yaml"))?;
    let script = example.pointer("/spec/template/spec/containers/0/lifecycle/preStop/exec/command/2");
    let script = script.and_then(|script| script.as_str()).ok_or("no hook")?;
    let client = ExtractedTree::of(Part::Mysql)?.command("usr/bin/mysql")?.join("' '");
    let password = stack.dir().join("fence-password");
    std::fs::write(&password, &stack.lab().credentials().fence.password)?;
    let mut hook = tokio::process::Command::new("sh");
    hook.args(["-ec", &script.replace(" mysql ", &format!(" '{client}' "))]);
    hook.args([stack.lab().site(IAD)?.socket.with_file_name("prestop"), password]);
    assert!(hook.status().await?.success());
    Ok(())
}

/// Requires that `termination` moves the primary to `target` without an emergency failover and loses no write.
async fn assert_handover(stack: &Stack, target: &str, termination: impl Future<Output = TestResult>) -> TestResult {
    let last_emergency = async || TestResult::Ok(stack.read_group().await?.status.emergency.map(|run| run.run_id));
    let before = last_emergency().await?;
    let ledger = stack.start_ledger().await?;
    wait_for_write(&ledger).await?;
    Box::pin(termination).await?;
    wait_for_commit(stack, target).await?;
    wait_for_write(&ledger).await?;
    let report = stack.verify_ledger_against(ledger, target, &[]).await?;
    println!("{report}");
    assert!(report.is_clean(), "{:?}", report.reasons);
    assert_eq!(last_emergency().await?, before);
    Ok(())
}

/// Opens a session without `SYSTEM_USER`, like that of a backup tool, and takes a lock.
async fn lock(stack: &Stack, site: &str, statement: &str) -> TestResult<Conn> {
    let mut session = application(stack, site).await?;
    session.query_drop(statement).await?;
    Ok(session)
}

async fn allow_backups(stack: &Stack) -> TestResult {
    let user = &stack.lab().credentials().app.user;
    as_root(
        stack,
        IAD,
        &[&format!("GRANT BACKUP_ADMIN, RELOAD, LOCK TABLES ON *.* TO {user}")],
    )
    .await?;
    catch_up(stack, PDX, IAD).await?;
    catch_up(stack, ORD, IAD).await
}

/// Under `SemiSync`, a candidate with a replication filter is passed over, and backups on the primary and on the
/// remaining candidate do not prevent the handover.
#[tokio::test(flavor = "multi_thread")]
async fn a_filter_and_backups_do_not_prevent_a_handover() -> TestResult {
    let stack = start(three_candidates("handover-backup")).await?;
    allow_backups(&stack).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (archive)").await?;
    wait_for_problem(&stack, PDX, "ReplicationFilter").await?;
    assert_handover(&stack, ORD, async {
        let _on_primary = lock(&stack, IAD, "LOCK INSTANCE FOR BACKUP").await?;
        let mut on_target = lock(&stack, ORD, "LOCK INSTANCE FOR BACKUP").await?;
        terminate(&stack, IAD).await?;
        assert!(!is_open(&mut on_target).await);
        Ok(())
    })
    .await
}

/// A drain that stops the primary, a candidate and caches together still moves the primary, even under
/// `onSyncTimeout: Fail`.
#[tokio::test(flavor = "multi_thread")]
async fn two_servers_and_caches_can_terminate_together() -> TestResult {
    let cache = json!({ "onSyncTimeout": "Fail" });
    let stack = start(
        three_candidates("handover-node")
            .with_async()
            .with_cache(CacheImplementation::any_dragonfly(), cache),
    )
    .await?;
    assert_handover(&stack, ORD, async {
        stack.lab().kill(&ProcessName::valkey(IAD)).await?;
        stack.lab().kill(&ProcessName::valkey(ORD)).await?;
        tokio::try_join!(terminate(&stack, IAD), terminate(&stack, PDX))?;
        Ok(())
    })
    .await
}

/// In a node shutdown no pod is deleted. The hook's file still moves the primary, but a replica's does not.
#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_is_stopped_without_a_deletion_hands_over() -> TestResult {
    let stack = start(StackOptions::for_test("handover-shutdown").with_cooldown()).await?;
    let run_hook = async |site| {
        let file = stack.lab().site(site)?.socket.with_file_name("prestop");
        std::fs::write(&file, "")?;
        eventually("the end of the hook", GRACE_PERIOD, async || {
            Ok((!file.exists()).then_some(()))
        })
        .await
    };
    run_hook(PDX).await?;
    assert!(stack.read_group().await?.run().is_none());
    assert_handover(&stack, PDX, async {
        run_hook(IAD).await?;
        Ok(stack.lab().stop(&mysqld(IAD)).await?)
    })
    .await
}

/// A sidecar that answers the hook seconds late, as on a busy node, still gets the primary moved by a planned failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_sidecar_still_hands_over() -> TestResult {
    let options = StackOptions::for_test("handover-late").with_spec("sidecar", json!({ "leaseTimeout": "15s" }));
    let stack = start(options.with_cooldown()).await?;
    assert_handover(&stack, PDX, async {
        stack.pause_sidecar(IAD)?;
        let resume = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok(stack.resume_sidecar(IAD)?)
        };
        let stop = async {
            run_hook(&stack).await?;
            TestResult::Ok(stack.lab().stop(&mysqld(IAD)).await?)
        };
        tokio::try_join!(resume, stop).map(drop)
    })
    .await
}

/// A drain moves the primary by a planned failover even if its sidecar answers only afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_drain_does_not_wait_for_the_sidecar() -> TestResult {
    let options = StackOptions::for_test("handover-drain").with_spec("sidecar", json!({ "leaseTimeout": "30s" }));
    let stack = start(options.with_cooldown()).await?;
    assert_handover(&stack, PDX, async {
        stack.pause_sidecar(IAD)?;
        let drain = async {
            // The admission controller is late too.
            tokio::time::sleep(Duration::from_secs(3)).await;
            delete_pod(&stack, IAD).await?;
            wait_for_commit(&stack, PDX).await?;
            Ok(stack.resume_sidecar(IAD)?)
        };
        let stop = async {
            run_hook(&stack).await?;
            TestResult::Ok(stack.lab().stop(&mysqld(IAD)).await?)
        };
        tokio::try_join!(drain, stop).map(drop)
    })
    .await
}

/// When the nodes of both candidates shut down, the primary stays where it is instead of moving back and forth.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_candidate_does_not_take_over() -> TestResult {
    let stack = start(StackOptions::for_test("handover-both").with_cooldown()).await?;
    for site in [PDX, IAD] {
        std::fs::write(stack.lab().site(site)?.socket.with_file_name("prestop"), "")?;
    }
    let waits_for_target = |group: &bloodraven_types::Group| {
        let detail = group.run().and_then(|run| run.admission.wait_detail.as_ref());
        detail.is_some_and(|detail| detail.contains("about to be stopped"))
    };
    let group = stack
        .wait_until("the wait for the target", GRACE_PERIOD, waits_for_target)
        .await?;
    assert_eq!(group.status.last_failover, None);
    wait_for_commit(&stack, IAD).await
}

/// Rows that bypassed the binary log survive a drain: no handover moves the primary, and the failover waits for its return.
#[tokio::test(flavor = "multi_thread")]
async fn a_drain_keeps_unlogged_rows() -> TestResult {
    let stack = start(three_candidates("handover-dump")).await?;
    let dump = [
        "SET @@SESSION.SQL_LOG_BIN= 0",
        "CREATE TABLE app.dumped (id INT PRIMARY KEY)",
    ];
    as_root(&stack, IAD, &dump).await?;
    delete_pod(&stack, IAD).await?;
    assert!(
        !stack.call_pre_stop_hook(IAD, GRACE_PERIOD).await?,
        "the primary has moved"
    );
    stack.lab().stop(&mysqld(IAD)).await?;
    let reason = bloodraven_types::enums::EmergencyWaitReason::IncomparableCandidates;
    wait_for_emergency_wait_reason(&stack, reason, "sql_log_bin").await?;
    let gone = r#"{"metadata":{"finalizers":null}}"#;
    stack
        .kubectl(["patch", "pod/mysql-orders-iad-0", "--patch", gone])
        .await?;
    stack.start_server(IAD).await?;
    wait_for_commit(&stack, IAD).await?;
    application(&stack, IAD)
        .await?
        .query_drop("SELECT * FROM app.dumped")
        .await?;
    Ok(stack.down().await?)
}
