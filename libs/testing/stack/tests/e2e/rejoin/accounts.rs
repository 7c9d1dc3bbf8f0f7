//! An account management statement blocks every login until it has committed, also the logins of the replicas.

use bloodraven_stack::lab::ProcessState;

use super::*;

/// A primary whose `CREATE USER` waits for acknowledgers that cannot log in is killed, and writes resume after its restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_recovers_from_a_blocked_account_change() -> TestResult {
    let stack = start_group(options("account-waits").with_semi_sync()).await?;
    let (mut writer, mut root) = (stack.lab().mysql(IAD).await?, stack.lab().mysql(IAD).await?);
    for replica in [PDX, ORD] {
        stack.lab().kill(&mysqld(replica)).await?;
    }
    let change = tokio::spawn(async move { writer.query_drop("CREATE USER auditor").await });
    eventually("a waiting commit", SCENARIO_TIMEOUT, async || {
        Ok(root.query_first::<String, _>(WAITING).await?)
    })
    .await?;
    for replica in [PDX, ORD] {
        stack.lab().start(&mysqld(replica)).await?;
    }
    assert!(tokio::time::timeout(SCENARIO_TIMEOUT, change).await??.is_err());
    eventually("the exit of the primary", SCENARIO_TIMEOUT, async || {
        Ok((stack.lab().process_state(&mysqld(IAD))? == ProcessState::Stopped).then_some(()))
    })
    .await?;
    stack.start_server(IAD).await?;
    assert_rejoined(&stack).await?;
    insert(&stack, &stack.wait_until_settled().await?, 1).await?;
    Ok(stack.down().await?)
}
