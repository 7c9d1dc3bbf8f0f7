//! The move of the primary between two groups on two API servers.

use bloodraven_stack::{Component, Pair, RunningLedger, Stack, StackOptions};
use bloodraven_types::source::SourceState;

use super::{STEP_TIMEOUT, cut_over};
use crate::support::*;

async fn start(hint: &str) -> TestResult<(Pair, RunningLedger)> {
    let pair = Box::pin(Pair::up(
        StackOptions::for_test(hint),
        StackOptions::for_test("standby"),
    ))
    .await?;
    let ledger = pair.start_ledger().await?;
    wait_for_write(&ledger).await?;
    Ok((pair, ledger))
}

async fn take_over(to: &Stack, from: &Stack, ledger: &RunningLedger) -> TestResult {
    let output = to.take_over_from(from).await?;
    println!("{output}");
    assert!(output.contains("follows") && !output.contains("warning"), "{output}");
    assert_eq!(writable_sites(from).await?, [""; 0]);
    wait_for_write(ledger).await
}

/// The primary moves there and back without a loss. The standby follows a failover of its source, takes over when that is lost
/// whole, and the returning group is reported as diverged.
#[tokio::test(flavor = "multi_thread")]
async fn the_primary_moves_there_and_back_and_a_cluster_is_lost() -> TestResult {
    let (Pair { first, second }, ledger) = start("there-and-back").await?;
    cut_over(&second, &["--dry-run"], 1, "--from").await?;
    take_over(&second, &first, &ledger).await?;
    take_over(&first, &second, &ledger).await?;
    first.wait_until_settled().await?;
    run_failover(&first, "pdx").await?;
    wait_for_write(&ledger).await?;
    let primary = &first.lab().site("pdx")?.server_uuid;
    second
        .wait_until("the new source", STEP_TIMEOUT, |group| {
            let source = group.status.source.as_deref();
            source.is_some_and(|source| {
                source.state == SourceState::Following
                    && source.server_uuid.is_some_and(|seen| seen.to_string() == *primary)
            })
        })
        .await?;
    let report = first.verify_ledger(ledger).await?;
    println!("{report}");
    assert!(report.is_clean() && report.per_server.len() == 3, "{report}");

    // The last transaction never leaves the first cluster.
    catch_up_with(&second, &executed_gtids(&first, "pdx").await?).await?;
    second.stop(Component::TopologyManager).await?;
    as_root(&second, "iad", &["STOP REPLICA IO_THREAD"]).await?;
    as_root(&first, "pdx", &["CREATE TABLE app.lost (id INT PRIMARY KEY)"]).await?;
    first.lose_cluster().await?;
    second.start(Component::TopologyManager).await?;
    cut_over(&second, &["--wait"], 1, "--accept-loss").await?;
    cut_over(&second, &["--wait", "--accept-loss"], 0, "cutover succeeded").await?;
    as_root(&second, "iad", &["CREATE TABLE app.later (id INT PRIMARY KEY)"]).await?;

    first.restart_cluster().await?;
    patch_spec(&first, &serde_json::json!({ "source": { "generation": 2 } })).await?;
    let message = first.wait_for_source(SourceState::Diverged).await?;
    assert!(
        message.contains("1 transaction") && message.contains(primary),
        "{message}"
    );
    assert_eq!(writable_sites(&first).await?, [""; 0]);
    first.seed(&["--discard"]).await?;
    catch_up_with(&first, &executed_gtids(&second, "iad").await?).await?;
    assert!(as_root(&first, "ord", &["TABLE app.lost"]).await.is_err());
    second.down().await?;
    Ok(first.down().await?)
}

async fn catch_up_with(stack: &Stack, set: &str) -> TestResult {
    let wanted: bloodraven_gtid::GtidSet = set.parse()?;
    for node in stack.lab().sites() {
        let has_all = async || {
            Ok(executed_gtids(stack, &node.site)
                .await?
                .parse::<bloodraven_gtid::GtidSet>()?
                .contains(&wanted)
                .then_some(()))
        };
        eventually("the GTID set", STEP_TIMEOUT, has_all).await?;
    }
    Ok(())
}

/// A prepared XA transaction keeps a move from starting. A move that is interrupted after the fence is undone by the opposite command, or completed by the same one.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_move_is_undone_or_continued() -> TestResult {
    let (Pair { first, second }, ledger) = start("interrupted").await?;
    as_root(
        &first,
        "iad",
        &[
            "CREATE TABLE app.xa (n INT)",
            "XA START 'a'",
            "INSERT INTO app.xa VALUES (1)",
            "XA END 'a'",
            "XA PREPARE 'a'",
        ],
    )
    .await?;
    catch_up_with(&second, &executed_gtids(&first, "iad").await?).await?;
    let [from, kubeconfig, back] = second.handover_arguments(&first)?;
    cut_over(&second, &[&from, &kubeconfig, &back], 1, "XA transaction").await?;
    as_root(&first, "iad", &["XA COMMIT 'a'"]).await?;
    for (to, from) in [(&first, &second), (&second, &first)] {
        // Without its topology manager, the first group never reports that its writes have stopped.
        first.stop(Component::TopologyManager).await?;
        let mut command = second.kubectl_command()?;
        let mut running = command
            .args(["bloodraven", "cutover", "orders"])
            .args(second.handover_arguments(&first)?)
            .spawn()?;
        let is_fenced = async || Ok(writable_sites(&first).await?.is_empty().then_some(()));
        eventually("the fence", STEP_TIMEOUT, is_fenced).await?;
        running.kill().await?;
        first.start(Component::TopologyManager).await?;
        first.wait_for_source(SourceState::Following).await?;
        assert_eq!(writable_sites(&second).await?, [""; 0]);
        take_over(to, from, &ledger).await?;
        to.wait_until_settled().await?;
    }
    verify_ledger(&second, ledger).await?;
    second.down().await?;
    Ok(first.down().await?)
}
