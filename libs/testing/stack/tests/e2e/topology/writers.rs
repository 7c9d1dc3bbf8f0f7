//! Illegitimate writers: a non-promotable site, and a second primary.

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Program, Stack};
use bloodraven_types::Outcome;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, DivergentTail, RecoveryState};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::support::{
    RUN, SOON, TestResult, as_root, ask, ask_held_back, end, end_of, event, eventually, follows, goes_on, is_active,
    judge, let_go, until_done, writable_sites,
};

/// The statements with which an administrator makes a server writable.
const OPEN: [&str; 2] = ["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"];

/// A disaster recovery site that is made writable by hand is fenced promptly and its sessions are killed, without
/// disturbing the primary or a planned failover that holds the claim.
/// spec: PF-TOP-06, PF-CLM-02; report: B68
pub(crate) async fn a_writable_disaster_recovery_site_is_fenced(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let mut pooled = Conn::new(stack.lab().mysql_opts("ord", MysqlAccount::App)?).await?;
    as_root(stack, "ord", &OPEN).await?;
    is_fenced(stack, 1).await?;
    eventually("the end of the session", SOON, async || {
        Ok(pooled.query_drop("SELECT 1").await.is_err().then_some(()))
    })
    .await?;
    assert_eq!(writable_sites(stack).await?, ["iad"]);
    goes_on(&ledger).await?;

    is_active(stack, "iad").await?;
    let asked = ask_held_back(stack, "pdx").await?;
    as_root(stack, "ord", &OPEN).await?;
    is_fenced(stack, 2).await?;
    let_go(stack, "pdx", "iad").await?;
    let run = end_of(stack, &asked, RUN).await?;
    assert_eq!(end(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    goes_on(&ledger).await?;
    judge(stack, ledger).await?;
    fences(stack, "never-promoted", "ord", 2).await?;
    Ok(())
}

async fn is_fenced(stack: &Stack, times: usize) -> TestResult {
    eventually("the fence", SOON, async || {
        let fenced = stack.logs(Program::TopologyManager).into_iter().filter(|line| {
            line.message == "fenced a site that must not accept writes"
                && line.fields.get("site").and_then(|site| site.as_str()) == Some("ord")
        });
        Ok((fenced.count() == times).then_some(()))
    })
    .await
}

/// When the former primary is made writable after a failover, the most recently promoted site wins, and the other is
/// fenced and replicates again without data loss. If it accepted a write meanwhile, the errant transaction is reported
/// exactly and kept.
/// spec: PF-TOP-02, PF-TOP-03; report: B68
pub(super) async fn the_history_decides_a_split_brain(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let run = ask(stack, "pdx").await?;
    assert_eq!(end(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    is_active(stack, "pdx").await?;

    opened_by_hand(stack, &[]).await?;
    event(stack, "SplitBrainDetected", "keeping \"pdx\"").await?;
    event(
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
    eventually("the former primary following again", SOON, async || {
        let follows = follows(stack, "iad").await?;
        Ok(follows.filter(|follows| follows.running && Some(follows.port) == primary))
    })
    .await?;
    event(
        stack,
        "RecoveryComplete",
        "site \"iad\" is replicating from primary \"pdx\" again",
    )
    .await?;
    assert_eq!(writable_sites(stack).await?, ["pdx"]);
    is_active(stack, "pdx").await?;
    goes_on(&ledger).await?;
    judge(stack, ledger).await?;

    opened_by_hand(stack, &["CREATE DATABASE slip"]).await?;
    let diverged = stack
        .wait_until("the divergence", SOON, |group| {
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
    let told = event(stack, "DataLossDetected", &divergent).await?;
    assert!(
        told.message.contains("1 transactions") && told.message.contains("acknowledged-possible"),
        "{told:?}"
    );
    fences(stack, "split-brain", "iad", 2).await?;
    Ok(())
}

/// Waits until the topology manager has counted `count` fences of a site for a cause.
async fn fences(stack: &Stack, cause: &str, site: &str, count: u64) -> TestResult {
    let labels = [("site", site), ("cause", cause)];
    Ok(stack
        .counts(Program::TopologyManager, "bloodraven_site_fences_total", &labels, count)
        .await?)
}

/// Detaches `iad` from replication, makes it writable and runs `writes`, as an administrator might.
async fn opened_by_hand(stack: &Stack, writes: &[&str]) -> TestResult {
    // Retry: the topology manager may restart the replica between the two statements, which makes the reset fail.
    until_done(stack, "iad", &["STOP REPLICA", "RESET REPLICA ALL"]).await?;
    as_root(stack, "iad", &[&OPEN, writes].concat()).await
}
