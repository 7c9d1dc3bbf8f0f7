//! A planned failover on real servers, requested with kubectl, under write load.

use std::time::Duration;

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::{Outcome, Phase};

use crate::support::{TestResult, verify_ledger, wait_for_run};

/// A failover and failback lose and duplicate no write, never have two writers, and repoint the replicas. The fencer,
/// lag watcher and promoter abandon no statement, because killing one would prolong the write outage.
/// spec: PF-REQ-01, PF-REQ-10, PF-FEN-02, PF-PRO-01, PF-PUB-01, SB-01, X-PERF-01
#[tokio::test(flavor = "multi_thread")]
async fn failover_and_failback_under_load() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("there-and-back").with_nats_cluster()).await?;
    stack.wait_until_settled().await?;
    let ledger = stack.start_ledger().await?;
    for (target, source) in [("pdx", "iad"), ("iad", "pdx")] {
        let asked = stack.request_failover(target).await?;
        let run = wait_for_run(&stack, &asked, Duration::from_secs(60)).await?;
        let result = run.result.as_ref().ok_or("no result")?;
        assert_eq!(
            (run.phase, result.outcome),
            (Phase::Succeeded, Outcome::Succeeded),
            "{run:#?}"
        );
        assert_eq!(run.source_site.as_ref().map(|site| site.as_str()), Some(source));
        assert!(result.warnings.is_empty(), "{result:?}");
        let timeline = stack.timeline(run.run_id).await?;
        for phase in &timeline.phases {
            println!("{} {}", phase.at.to_precise_string(), phase.phase);
        }
    }
    verify_ledger(&stack, ledger).await?;
    let movers = [Component::Fencer, Component::LagWatcher, Component::Promoter];
    let lines = movers.into_iter().flat_map(|component| stack.logs(component));
    let given_up: Vec<_> = lines
        .filter(|line| line.message.contains("given up") || line.message.contains("statement was cancelled"))
        .collect();
    assert!(given_up.is_empty(), "{given_up:#?}");
    stack.down().await?;
    Ok(())
}
