//! Writers that must not be: a site of a role that is never promoted, and a second primary.

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Program, Stack};
use bloodraven_types::Outcome;
use bloodraven_types::words::{ConvergenceReason, ConvergenceState, DivergentTail, RecoveryState};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::support::{
    RUN, SOON, TestResult, as_root, ask, ask_held_back, end, end_of, event, eventually, follows, goes_on, is_active,
    judge, let_go, until_done, writable_sites,
};

/// As an administrator opens a server by hand.
const OPEN: [&str; 2] = ["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"];

/// A disaster recovery site that is opened by hand is fenced within moments, and the sessions there are ended; the
/// primary is not disturbed. While a planned failover holds the claim it is fenced too, and the run succeeds.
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
            line.message == "fenced a site that must not take writes"
                && line.fields.get("site").and_then(|site| site.as_str()) == Some("ord")
        });
        Ok((fenced.count() == times).then_some(()))
    })
    .await
}

/// After a failover an administrator opens the former primary: two sites take writes, the one that was promoted last is kept, the other is fenced and
/// follows again, and no acknowledged write is lost. When it was written to meanwhile, it is fenced all the same and its own transaction is named
/// exactly; nothing of it is thrown away.
/// spec: PF-TOP-02, PF-TOP-03; report: B68
pub(super) async fn the_history_decides_a_split_brain(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let run = ask(stack, "pdx").await?;
    assert_eq!(end(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    is_active(stack, "pdx").await?;

    opened_by_hand(stack, &[]).await?;
    event(stack, "SplitBrainDetected", "\"pdx\" is kept").await?;
    event(stack, "SiteFenced", "site \"iad\" took writes beside \"pdx\"").await?;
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
    event(stack, "RecoveryComplete", "site \"iad\" follows primary \"pdx\" again").await?;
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

/// An administrator takes `iad` out of replication, opens it, and perhaps writes to it.
async fn opened_by_hand(stack: &Stack, writes: &[&str]) -> TestResult {
    // The topology manager starts a stopped replica again, also between the two statements: the reset is then refused.
    until_done(stack, "iad", &["STOP REPLICA", "RESET REPLICA ALL"]).await?;
    as_root(stack, "iad", &[&OPEN, writes].concat()).await
}
