//! Sites that have lost the key of their encrypted tables.

use bloodraven_stack::Stack;
use bloodraven_types::Group;
use bloodraven_types::enums::EmergencyWaitReason;

use crate::fleet::fixture::*;
use crate::one_history::settings::create_administrator;
use crate::support::writable_sites;

const READ: &str = "TABLE app.cards";

/// Starts a group with an encrypted table, and returns the keys that the standby has then lost.
async fn start_with_lost_keys(hint: &str) -> TestResult<(Stack, Vec<u8>)> {
    let mut options = options(hint).with_async();
    options.lab.keyrings = true;
    let stack = start(options).await?;
    let create = "CREATE TABLE app.cards (id INT PRIMARY KEY) ENCRYPTION = 'Y'";
    as_root(&stack, IAD, &[create, "INSERT INTO app.cards VALUES (1)"]).await?;
    catch_up(&stack, PDX, IAD).await?;
    let keys = std::fs::read(stack.lab().site(PDX)?.keyring_file())?;
    restart_with_keys(&stack, b"").await?;
    wait_for_problem(&stack, PDX, "CannotDecrypt").await?;
    Ok((stack, keys))
}

async fn restart_with_keys(stack: &Stack, keys: &[u8]) -> TestResult {
    stack.lab().stop(&mysqld(PDX)).await?;
    std::fs::write(stack.lab().site(PDX)?.keyring_file(), keys)?;
    Ok(stack.lab().start(&mysqld(PDX)).await?)
}

/// A standby without its keys is neither promoted nor recloned, and can be both once it has them again.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_without_its_keys_is_refused() -> TestResult {
    let (stack, keys) = start_with_lost_keys("keyring").await?;
    wait_for_condition(&stack, "Degraded", "True", "SiteUnfit").await?;
    let is_not_ready = |group: &Group| {
        let condition = group.condition("FailoverReady");
        condition.is_some_and(|condition| condition.status == "False" && condition.message.contains("app/cards"))
    };
    stack
        .wait_until("FailoverReady=False", WAIT_TIMEOUT, is_not_ready)
        .await?;
    assert_refused(&stack, PDX, "no valid key for app/cards").await?;
    create_administrator(&stack).await?;
    let (_, report) = plugin(&stack, &["doctor", "orders", "--secret", "administrator"]).await?;
    assert_eq!(report.matches("no valid key for app/cards").count(), 1, "{report}");
    for plain in ["but not app/orders, mysql", "but not the redo log"] {
        assert!(report.contains(plain), "{report}");
    }
    plugin(&stack, &["reclone", "orders", PDX, "--cold"]).await?;
    wait_for_event(&stack, "RecloneRejected", "cannot decrypt app/cards").await?;

    restart_with_keys(&stack, &keys).await?;
    wait_for_no_problem(&stack, PDX).await?;
    super::fitness::reclone(&stack, PDX).await?;
    fail_over_to(&stack, PDX).await?;
    as_root(&stack, PDX, &[READ]).await
}

/// An emergency failover waits for the standby's keys, and then promotes it.
#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_failover_waits_for_the_keys() -> TestResult {
    let (stack, keys) = start_with_lost_keys("keyring-emergency").await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::IncomparableCandidates, "app/cards").await?;
    assert_eq!(writable_sites(&stack).await?, [""; 0]);
    restart_with_keys(&stack, &keys).await?;
    wait_for_promotion(&stack, PDX).await?;
    as_root(&stack, PDX, &[READ]).await
}
