//! A primary is shut down while a commit waits for an acknowledgement.

use bloodraven_lab::{LinkFault, LinkHandle};
use bloodraven_types::enums::{DivergentTail, EmergencyWaitReason};
use tokio::task::JoinHandle;

use super::*;
use crate::fleet::handover::run_hook;
use crate::one_history::settings::create_administrator;

const DUMP_THREADS: &str = "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";

/// The end of the lease would fence or kill the server first.
fn with_long_lease(options: StackOptions) -> StackOptions {
    options.with_spec("sidecar", serde_json::json!({ "leaseTimeout": "30s" }))
}

/// Servers that were adopted without the shutdown library.
fn unprotected(hint: &str) -> StackOptions {
    automatic(hint).without_shutdown_library()
}

fn is_waiting(group: &Group) -> bool {
    let run = group.status.emergency.as_deref();
    run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::AckersSilent))
}

/// Leaves a commit waiting, with the topology manager stopped. The task returns whether the commit succeeded.
async fn stall_commit(stack: &Stack) -> TestResult<(LinkHandle, JoinHandle<bool>)> {
    let (mut writer, mut root) = (application(stack, IAD).await?, stack.lab().mysql(IAD).await?);
    // An emergency failover would fence the server.
    stack.stop(Component::TopologyManager).await?;
    let cut = stack.network()?.cut_replicas_of(IAD);
    let write = tokio::spawn(async move { writer.query_drop(INCREMENT).await.is_ok() });
    let find_waiting = async || Ok(root.query_first::<u64, _>(WAITING).await?);
    eventually("a waiting commit", SCENARIO_TIMEOUT, find_waiting).await?;
    Ok((cut, write))
}

/// Returns whether the shutdown confirmed a commit that no replica has. The sidecar is left paused, and has seen nothing of it.
async fn shut_down_without_replicas(stack: &Stack) -> TestResult<(LinkHandle, bool)> {
    stack.pause_sidecar(IAD)?;
    let (cut, write) = stall_commit(stack).await?;
    let mut root = stack.lab().mysql(IAD).await?;
    for id in root.query::<u64, _>(DUMP_THREADS).await? {
        root.query_drop(format!("KILL {id}")).await?;
    }
    stack.lab().stop(&mysqld(IAD)).await?;
    Ok((cut, write.await?))
}

async fn confirm_commit_by_shutdown(stack: &Stack) -> TestResult<LinkHandle> {
    let (cut, is_confirmed) = shut_down_without_replicas(stack).await?;
    assert!(is_confirmed);
    Ok(cut)
}

/// With the library, a shutdown without a sidecar, a replica or the hook loses nothing, and the site rejoins without a person.
#[tokio::test(flavor = "multi_thread")]
async fn the_library_keeps_a_shutdown_from_confirming_commits() -> TestResult {
    let stack = start_group(with_long_lease(automatic("shutdown-library"))).await?;
    let (cut, is_confirmed) = shut_down_without_replicas(&stack).await?;
    assert!(!is_confirmed);
    stack.kill_sidecar(IAD).await?;
    stack.start(Component::TopologyManager).await?;
    wait_for_promotion(&stack, PDX).await?;
    drop(cut);
    stack.start_sidecar(IAD)?;
    stack.start_server(IAD).await?;
    assert_rejoined(&stack).await?;
    let summary = stack.read_group().await?.status.history.remove(0);
    assert_eq!(summary.lost_transaction_count, Some(0), "{summary:?}");
    Ok(stack.down().await?)
}

/// A busy primary with the library is replaced while it is down, without a report that would delay the failover, and rejoins.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_with_the_library_is_failed_over() -> TestResult {
    let stack = start_group(automatic("shutdown-loaded")).await?;
    let ledger = stack.start_ledger().await?;
    stack.wait_for_writes(&ledger, 20, SCENARIO_TIMEOUT).await?;
    stack.lab().stop(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    let mut lines = stack.sidecar_logs(IAD).into_iter();
    assert!(!lines.any(|line| line.message.contains("without a fence")));
    stack.start_server(IAD).await?;
    wait_until_redundant(&stack).await?;
    crate::support::verify_ledger(&stack, ledger).await?;
    Ok(stack.down().await?)
}

/// `doctor` names each server that lacks the library, and how to get it.
async fn assert_library_is_advised(stack: &Stack) -> TestResult {
    create_administrator(stack).await?;
    let (_, report) = plugin(stack, &["doctor", "orders", "--secret", "administrator"]).await?;
    assert_eq!(report.matches("install-shutdown-library").count(), 3, "{report}");
    Ok(())
}

/// After the `preStop` hook the client gets an error, and the site rejoins.
#[tokio::test(flavor = "multi_thread")]
async fn the_hook_keeps_a_shutdown_from_confirming_commits() -> TestResult {
    let stack = start_group(unprotected("shutdown-hook")).await?;
    assert_library_is_advised(&stack).await?;
    // A handover would fence the server first.
    stack.stop(Component::Admission).await?;
    let (cut, write) = stall_commit(&stack).await?;
    run_hook(&stack).await?;
    stack.lab().stop(&mysqld(IAD)).await?;
    assert!(!write.await?);
    stack.start(Component::Admission).await?;
    stack.start(Component::TopologyManager).await?;
    wait_for_promotion(&stack, PDX).await?;
    drop(cut);
    stack.start_server(IAD).await?;
    assert_rejoined(&stack).await?;
    Ok(stack.down().await?)
}

/// The client gets an error even if the sidecar does not answer the hook.
#[tokio::test(flavor = "multi_thread")]
async fn the_hook_needs_no_sidecar() -> TestResult {
    let stack = start_group(with_long_lease(unprotected("shutdown-alone"))).await?;
    let (_cut, write) = stall_commit(&stack).await?;
    stack.kill_sidecar(IAD).await?;
    // The hook must not use up a short grace period, nor leave the fence to the guard.
    tokio::time::timeout(Duration::from_secs(15), run_hook(&stack)).await??;
    stack.lab().stop(&mysqld(IAD)).await?;
    assert!(!write.await?);
    Ok(stack.down().await?)
}

/// In a partition the client gets an error even without the hook, because the sidecar kills the server in time.
#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_shutdown_confirms_nothing() -> TestResult {
    let stack = start_group(with_long_lease(unprotected("shutdown-stuck"))).await?;
    let (_cut, write) = stall_commit(&stack).await?;
    stack.lab().stop(&mysqld(IAD)).await?;
    assert!(!write.await?);
    Ok(stack.down().await?)
}

/// A busy primary survives the deletion of its socket file.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_socket_is_no_shutdown() -> TestResult {
    let stack = start_group(unprotected("shutdown-socket")).await?;
    let mut writer = application(&stack, IAD).await?;
    std::fs::remove_file(&stack.lab().site(IAD)?.socket)?;
    let is_writable = async || Ok(writer.query_drop(INCREMENT).await.is_ok());
    assert_holds_for("writes", Duration::from_secs(9), is_writable).await
}

/// When a host stops a busy primary and then its sidecar, the primary is replaced while it is down, and no write is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_with_working_replicas_is_failed_over() -> TestResult {
    let stack = start_group(unprotected("shutdown-busy")).await?;
    let ledger = stack.start_ledger().await?;
    stack.wait_for_writes(&ledger, 20, SCENARIO_TIMEOUT).await?;
    let stop_sidecar = async {
        let has_surveyed = |group: &Group| {
            group
                .status
                .emergency
                .as_ref()
                .is_some_and(|run| !run.candidates.is_empty())
        };
        stack
            .wait_until("the first survey", SCENARIO_TIMEOUT, has_surveyed)
            .await?;
        stack.stop_sidecar(IAD).await
    };
    tokio::try_join!(async { Ok(stack.lab().stop(&mysqld(IAD)).await?) }, stop_sidecar)?;
    wait_for_promotion(&stack, PDX).await?;
    stack.start_sidecar(IAD)?;
    stack.start_server(IAD).await?;
    wait_until_redundant(&stack).await?;
    crate::support::verify_ledger(&stack, ledger).await?;
    Ok(stack.down().await?)
}

/// Without the hook MySQL confirms the commit, so the failover waits for that server, however distant, and every site gets the row.
/// A sidecar that starts after the shutdown is enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_waits_for_a_commit_that_a_shutdown_confirms() -> TestResult {
    let stack = start_group(with_long_lease(unprotected("shutdown-waits"))).await?;
    let cut = confirm_commit_by_shutdown(&stack).await?;
    stack.kill_sidecar(IAD).await?;
    stack.start_sidecar(IAD)?;
    let has_noticed = async || {
        let mut lines = stack.sidecar_logs(IAD).into_iter();
        Ok(lines.find(|line| line.message.contains("shut down without a fence")))
    };
    eventually("the sidecar's report", SCENARIO_TIMEOUT, has_noticed).await?;
    // A released lease would show the failover that the host is running.
    let no_release = stack.network()?.disturb_sidecar(IAD, LinkFault::Cut);
    let distance = stack.network()?.delay_admin_port(IAD, Duration::from_millis(120));
    stack.start(Component::TopologyManager).await?;
    stack.wait_until("the wait", SCENARIO_TIMEOUT, is_waiting).await?;
    drop((distance, no_release));
    stack.kill_sidecar(IAD).await?;
    assert_holds_for("the wait", Duration::from_secs(3), async || {
        Ok(is_waiting(&stack.read_group().await?))
    })
    .await?;
    stack.start_sidecar(IAD)?;
    stack.start_server(IAD).await?;
    drop(cut);
    assert_rejoined(&stack).await?;
    let mut replica = stack.lab().mysql(ORD).await?;
    assert_eq!(replica.query_first("SELECT n FROM app.orders").await?, Some(1));
    Ok(stack.down().await?)
}

/// If the sidecar is gone too, the former primary keeps the confirmed commit under either policy, and the loss is reported with its cause.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_a_shutdown_confirms_is_kept() -> TestResult {
    for policy in ["Manual", "Automatic"] {
        let options = unprotected("shutdown-kept").with_spec("replication", serde_json::json!({ "rejoin": policy }));
        let stack = start_group(with_long_lease(options)).await?;
        let cut = confirm_commit_by_shutdown(&stack).await?;
        stack.kill_sidecar(IAD).await?;
        stack.start(Component::TopologyManager).await?;
        wait_for_promotion(&stack, PDX).await?;
        drop(cut);
        stack.start_sidecar(IAD)?;
        stack.start_server(IAD).await?;
        wait_for_site(&stack, IAD, "with a tail that may be acknowledged", |site| {
            site.divergent_tail == Some(DivergentTail::AcknowledgedPossible)
                && site
                    .problems
                    .iter()
                    .any(|problem| problem.message.contains("shut down without a fence"))
        })
        .await?;
        assert_left_diverged(&stack, IAD).await?;
        assert_loss_is_reported(&stack).await?;
        stack.down().await?;
    }
    Ok(())
}

/// The history, the plugin and an Event count one lost transaction, and none calls it unacknowledged.
async fn assert_loss_is_reported(stack: &Stack) -> TestResult {
    let is_counted = |group: &Group| {
        let summary = group.status.history.first();
        summary.is_some_and(|run| (run.lost_transaction_count, run.unacknowledged_transaction_count) == (Some(1), None))
    };
    stack.wait_until("the loss", SCENARIO_TIMEOUT, is_counted).await?;
    crate::support::wait_for_event(stack, "DataLossDetected", "acknowledged-possible").await?;
    for command in ["status", "explain"] {
        let text = plugin(stack, &[command, "orders"]).await?.1;
        assert!(text.contains("at least 1 transaction"), "{text}");
        assert!(!text.contains("no client saw") && !text.contains("never-ack"), "{text}");
    }
    Ok(())
}
