//! A primary is shut down while a commit waits for an acknowledgement.

use bloodraven_lab::{LinkFault, LinkHandle};
use bloodraven_types::enums::{DivergentTail, EmergencyWaitReason};

use super::*;

/// The sidecar kills a server whose shutdown outlasts the lease, before it confirms anything.
fn with_long_lease(options: StackOptions) -> StackOptions {
    options.with_spec("sidecar", serde_json::json!({ "leaseTimeout": "30s" }))
}

/// Shuts down the primary during a commit. The commit must fail if the hook runs, and succeed otherwise.
async fn shut_down_during_commit(stack: &Stack, runs_hook: bool) -> TestResult<LinkHandle> {
    let (mut writer, mut root) = (application(stack, IAD).await?, stack.lab().mysql(IAD).await?);
    let cut = stack.network()?.cut_replicas_of(IAD);
    let write = tokio::spawn(async move { writer.query_drop(INCREMENT).await });
    let find_waiting = async || Ok(root.query_first::<u64, _>(WAITING).await?);
    eventually("a waiting commit", SCENARIO_TIMEOUT, find_waiting).await?;
    // Neither a handover nor an emergency failover may fence the server first.
    stack.stop(Component::Admission).await?;
    stack.stop(Component::TopologyManager).await?;
    assert_holds_for("a stalled commit", Duration::from_secs(2), async || {
        Ok(!write.is_finished())
    })
    .await?;
    if runs_hook {
        let file = stack.lab().site(IAD)?.socket.with_file_name("prestop");
        std::fs::write(&file, "")?;
        eventually("the end of the hook", SCENARIO_TIMEOUT, async || {
            Ok((!file.exists()).then_some(()))
        })
        .await?;
    }
    stack.lab().stop(&mysqld(IAD)).await?;
    assert_eq!(write.await?.is_ok(), !runs_hook);
    stack.start(Component::Admission).await?;
    Ok(cut)
}

/// After the `preStop` hook the client gets an error, and the site rejoins.
#[tokio::test(flavor = "multi_thread")]
async fn the_hook_keeps_a_shutdown_from_confirming_commits() -> TestResult {
    let stack = start_group(automatic("shutdown-hook")).await?;
    let cut = shut_down_during_commit(&stack, true).await?;
    stack.start(Component::TopologyManager).await?;
    wait_for_promotion(&stack, PDX).await?;
    drop(cut);
    stack.start_server(IAD).await?;
    assert_rejoined(&stack).await?;
    Ok(stack.down().await?)
}

/// Without the hook MySQL confirms the commit, so the failover waits for that server, however distant, and every site gets the row.
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_waits_for_a_commit_that_a_shutdown_confirms() -> TestResult {
    let stack = start_group(with_long_lease(automatic("shutdown-waits"))).await?;
    // A released lease would show the failover that the host is running.
    let no_release = stack.network()?.disturb_sidecar(IAD, LinkFault::Cut);
    let cut = shut_down_during_commit(&stack, false).await?;
    let distance = stack.network()?.delay_admin_port(IAD, Duration::from_millis(120));
    stack.start(Component::TopologyManager).await?;
    let is_waiting = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::AckersSilent))
    };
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

/// If the sidecar is gone too, the former primary keeps the confirmed commit under either policy, and the status says why.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_a_shutdown_confirms_is_kept() -> TestResult {
    for options in [
        automatic("shutdown-manual").with_manual_rejoin(),
        automatic("shutdown-plain"),
    ] {
        let stack = start_group(with_long_lease(options)).await?;
        let cut = shut_down_during_commit(&stack, false).await?;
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
        stack.down().await?;
    }
    Ok(())
}
