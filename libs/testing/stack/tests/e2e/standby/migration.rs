//! The move from a plain server into a group.

use bloodraven_stack::{OutsideServer, StackOptions};
use bloodraven_types::source::SourceState;
use bloodraven_types::{Group, Outcome};

use super::{ORDERS, STEP_TIMEOUT, check_follows, cut_over};
use crate::support::*;

/// A group is seeded under load, moves its head twice, and is cut over without a loss once its source is read-only.
#[tokio::test(flavor = "multi_thread")]
async fn a_plain_server_moves_into_a_group() -> TestResult {
    let source = OutsideServer::up(None).await?;
    source.execute(ORDERS).await?;
    let stack = source.start_standby(StackOptions::for_test("migrate")).await?;
    let ledger = source.start_ledger(&stack).await?;
    stack.wait_for_source(SourceState::NeedsSeed).await?;
    cut_over(&stack, &["--wait"], 1, "kubectl bloodraven seed").await?;
    stack.seed(&[]).await?;
    check_follows(&source, &stack, &["iad", "pdx", "ord"]).await?;
    let (_, status) = plugin(&stack, &["status", "orders"]).await?;
    assert!(
        status.contains(&format!("{} (Following", source.address()?)),
        "{status}"
    );

    stack.lab().kill(&mysqld("iad")).await?;
    check_follows(&source, &stack, &["pdx", "ord"]).await?;
    stack.lab().start(&mysqld("iad")).await?;
    assert_eq!(
        stack
            .wait_until("pdx", STEP_TIMEOUT, |group| bloodraven_stack::is_followed(group, "pdx"))
            .await?
            .status
            .emergency,
        None
    );
    let run = run_failover(&stack, "iad").await?;
    assert_eq!(
        outcome_and_reason(&run),
        Some((Outcome::Succeeded, None)),
        "{}",
        run.message
    );
    check_follows(&source, &stack, &["iad", "pdx", "ord"]).await?;
    stack
        .wait_until("iad", STEP_TIMEOUT, |group| bloodraven_stack::is_followed(group, "iad"))
        .await?;
    let [user, password] = stack.administrator();
    let compared = stack.run_verb("verify", &[&user, &password, "--load=100"]).await?;
    assert!(compared.contains("Equal to the primary"), "{compared}");

    cut_over(&stack, &["--dry-run"], 6, "the source accepts writes").await?;
    cut_over(
        &stack,
        &["--wait", "--accept-loss", "--timeout=1s"],
        1,
        "the source accepts writes",
    )
    .await?;
    cut_over(&stack, &[], 0, "requested the cutover").await?;
    assert_eq!(writable_sites(&stack).await?, [""; 0]);
    source.execute("SET GLOBAL super_read_only = ON").await?;
    stack.wait_for_source(SourceState::CutOver).await?;
    wait_for_write(&ledger).await?;
    assert_eq!(stack.wait_until_settled().await?, "iad");
    let group: Group = stack.read_group().await?;
    let (start, last) = (source.lab.sites()[0].server_uuid.as_str(), group.status.lineage.last());
    assert!(
        last.is_some_and(|entry| entry.gtid_executed.contains(start)),
        "{last:?}"
    );

    // From now on it is an ordinary group, although its spec still has the source.
    stack.lab().kill(&mysqld("iad")).await?;
    stack.wait_for_emergency(None, STEP_TIMEOUT).await?;
    wait_for_write(&ledger).await?;
    let report = stack.verify_ledger_against(ledger, "pdx", &["ord"]).await?;
    assert!(report.is_clean(), "{report}");
    Ok(stack.down().await?)
}
