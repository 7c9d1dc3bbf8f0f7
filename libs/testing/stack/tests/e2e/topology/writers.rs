//! Illegitimate writers: a non-promotable site, and a second primary.

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Component, Stack};
use bloodraven_types::Outcome;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, DivergentTail, RecoveryState};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::support::{
    RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, as_root, eventually, execute_with_retries, outcome_and_reason, remove_delay,
    replica_source, request_with_delayed_target, run_failover, verify_ledger, wait_for_event, wait_for_run,
    wait_for_write, wait_until_active, writable_sites,
};

/// The statements with which an administrator makes a server writable.
const UNFENCE: [&str; 2] = ["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"];

/// A disaster recovery site that is made writable manually is fenced promptly and its sessions are killed, without
/// disturbing the primary or a planned failover that holds the claim.
/// spec: PF-TOP-06, PF-CLM-02; report: B68
pub(crate) async fn a_writable_disaster_recovery_site_is_fenced(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let mut pooled = Conn::new(stack.lab().mysql_opts("ord", MysqlAccount::App)?).await?;
    as_root(stack, "ord", &UNFENCE).await?;
    wait_until_fenced(stack, 1).await?;
    eventually("the end of the session", WAIT_TIMEOUT, async || {
        Ok(pooled.query_drop("SELECT 1").await.is_err().then_some(()))
    })
    .await?;
    assert_eq!(writable_sites(stack).await?, ["iad"]);
    wait_for_write(&ledger).await?;

    wait_until_active(stack, "iad").await?;
    let asked = request_with_delayed_target(stack, "pdx").await?;
    as_root(stack, "ord", &UNFENCE).await?;
    wait_until_fenced(stack, 2).await?;
    remove_delay(stack, "pdx", "iad").await?;
    let run = wait_for_run(stack, &asked, RUN_TIMEOUT).await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    wait_for_write(&ledger).await?;
    verify_ledger(stack, ledger).await?;
    wait_for_fence_count(stack, "never-promoted", "ord", 2).await?;
    Ok(())
}

async fn wait_until_fenced(stack: &Stack, times: usize) -> TestResult {
    eventually("the fence", WAIT_TIMEOUT, async || {
        let fenced = stack.logs(Component::TopologyManager).into_iter().filter(|line| {
            line.message == "fenced a site that must not accept writes"
                && line.fields.get("site").and_then(|site| site.as_str()) == Some("ord")
        });
        Ok((fenced.count() == times).then_some(()))
    })
    .await
}

/// How many times the topology manager has emitted `RecoveryComplete` for the former primary.
fn count_recoveries(stack: &Stack) -> usize {
    let recoveries = stack.logs(Component::TopologyManager).into_iter().filter(|line| {
        let field = |name: &str| line.fields.get(name).and_then(|value| value.as_str());
        field("event") == Some("RecoveryComplete") && field("site") == Some("iad")
    });
    recoveries.count()
}

/// When the former primary is made writable after a failover, the most recently promoted site wins, and the other is
/// fenced and replicates again without data loss. If it accepted a write meanwhile, the errant transaction is reported
/// exactly and kept.
/// spec: PF-TOP-02, PF-TOP-03; report: B68
pub(super) async fn the_history_decides_a_split_brain(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let run = run_failover(stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    wait_until_active(stack, "pdx").await?;
    // Otherwise the former primary's first attachment may follow the reset, and it would never stop replicating.
    stack.wait_until_settled().await?;
    let earlier_recoveries = count_recoveries(stack);

    make_writable_manually(stack, &[]).await?;
    wait_for_event(stack, "SplitBrainDetected", "keeping \"pdx\"").await?;
    wait_for_event(
        stack,
        "SiteFenced",
        "site \"iad\" was writable at the same time as \"pdx\"",
    )
    .await?;
    let primary = stack
        .lab()
        .sites()
        .iter()
        .find(|node| node.site == "pdx")
        .map(|node| node.port);
    eventually("the former primary following again", WAIT_TIMEOUT, async || {
        let follows = replica_source(stack, "iad").await?;
        Ok(follows.filter(|follows| follows.running && Some(follows.port) == primary))
    })
    .await?;
    wait_for_event(
        stack,
        "RecoveryComplete",
        "site \"iad\" is replicating from primary \"pdx\" again",
    )
    .await?;
    // The rejoin after the failover has the same Event.
    eventually("another recovery", WAIT_TIMEOUT, async || {
        Ok((count_recoveries(stack) > earlier_recoveries).then_some(()))
    })
    .await?;
    assert_eq!(writable_sites(stack).await?, ["pdx"]);
    wait_until_active(stack, "pdx").await?;
    wait_for_write(&ledger).await?;
    verify_ledger(stack, ledger).await?;

    make_writable_manually(stack, &["CREATE DATABASE slip"]).await?;
    let diverged = stack
        .wait_until("the divergence", WAIT_TIMEOUT, |group| {
            let known = group.status.sites.iter().find(|known| known.name == "iad");
            known.is_some_and(|known| known.divergent_transaction_count == Some(1))
        })
        .await?;
    let known = diverged
        .status
        .sites
        .iter()
        .find(|known| known.name == "iad")
        .ok_or("no iad")?;
    assert_eq!(known.source_convergence_state, Some(ConvergenceState::Blocked));
    assert_eq!(known.source_convergence_reason, Some(ConvergenceReason::GTIDDiverged));
    let uuid = known.server_uuid.ok_or("no server")?.to_string();
    let divergent = known.divergent_gtid.clone().unwrap_or_default();
    assert!(divergent.starts_with(&uuid), "{divergent}");
    assert_eq!(writable_sites(stack).await?, ["pdx"]);
    assert_eq!(known.recovery_state, Some(RecoveryState::RecoveryBlocked));
    assert_eq!(known.divergent_tail, Some(DivergentTail::AcknowledgedPossible));
    let event = wait_for_event(stack, "DataLossDetected", &divergent).await?;
    assert!(
        event.message.contains("1 transaction that") && event.message.contains("acknowledged-possible"),
        "{event:?}"
    );
    wait_for_fence_count(stack, "split-brain", "iad", 2).await?;
    Ok(())
}

/// Waits until the topology manager has counted `count` fences of a site for a cause.
async fn wait_for_fence_count(stack: &Stack, cause: &str, site: &str, count: u64) -> TestResult {
    let labels = [("site", site), ("cause", cause)];
    Ok(stack
        .wait_for_counter(
            Component::TopologyManager,
            "bloodraven_site_fences_total",
            &labels,
            count,
        )
        .await?)
}

/// Detaches `iad` from replication, makes it writable and runs `writes`, as an administrator might.
async fn make_writable_manually(stack: &Stack, writes: &[&str]) -> TestResult {
    // Retry: the topology manager may restart the replica between the two statements, which makes the reset fail.
    execute_with_retries(stack, "iad", &["STOP REPLICA", "RESET REPLICA ALL"]).await?;
    as_root(stack, "iad", &[&UNFENCE, writes].concat()).await
}
