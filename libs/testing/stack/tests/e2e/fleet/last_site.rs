//! Both candidates are lost, and the command that `explain` prints makes the DisasterRecovery site the primary.

use std::time::Duration;

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;
use bloodraven_types::enums::{Durability, EmergencyWaitReason};
use bloodraven_types::{Group, SiteState};

use crate::fleet::fixture::*;
use crate::support::writable_sites;

async fn promote_last_site(options: StackOptions, loses_sidecars: bool) -> TestResult {
    let stack = start(options).await?;
    let durability = stack.read_group().await?.spec.durability;
    insert(&stack, IAD, 20).await?;
    catch_up(&stack, ORD, IAD).await?;
    assert_eq!(
        plugin(&stack, &["choose", "orders", ORD, "--accept-loss"]).await?.0,
        Some(1)
    );
    for site in [PDX, IAD] {
        if loses_sidecars {
            stack.kill_sidecar(site).await?;
        }
        stack.lab().kill(&mysqld(site)).await?;
        wait_for_site(&stack, site, "unreachable", |status| {
            status.state == SiteState::Unreachable
        })
        .await?;
    }

    let command = advised_command(&stack).await?;
    let (code, refusal) = plugin(&stack, &["choose", "orders", ORD, "--accept-loss"]).await?;
    assert!(code == Some(1) && refusal.contains(&command), "{refusal}");
    let printed = run(&stack, &command).await?;
    println!("{refusal}\n{printed}");
    insert(&stack, ORD, 1).await?;
    assert_eq!(count_rows(&stack, ORD).await?, 21);
    let is_waived = |group: &Group| group.annotation(WAIVE_MIN_WAIT_COUNT).is_some();
    let group = stack.read_group().await?;
    assert_eq!(group.spec.durability, durability);
    assert_eq!(is_waived(&group), durability == Some(Durability::SemiSync));

    assert_candidates_rejoin(&stack, loses_sidecars).await?;
    stack
        .wait_until("the end of the waiver", SCENARIO_TIMEOUT, |group| !is_waived(group))
        .await?;
    Ok(stack.down().await?)
}

async fn advised_command(stack: &Stack) -> TestResult<String> {
    let advice = run(stack, "explain orders").await?;
    assert!(!advice.contains("an emergency failover starts"), "{advice}");
    let mut next = advice.lines().filter(|line| line.starts_with("Next:"));
    let command = next.find_map(|line| Some(line.split_once("kubectl bloodraven choose ")?.1));
    Ok(format!("choose {}", command.ok_or(advice.clone())?))
}

async fn assert_candidates_rejoin(stack: &Stack, needs_sidecars: bool) -> TestResult {
    for site in [IAD, PDX] {
        stack.lab().start(&mysqld(site)).await?;
        if needs_sidecars {
            stack.start_sidecar(site)?;
        }
    }
    assert_holds_for("one writer", Duration::from_secs(5), async || {
        Ok(writable_sites(stack).await? == [ORD])
    })
    .await?;
    assert_eq!(stack.wait_until_settled().await?, ORD);
    catch_up(stack, IAD, ORD).await
}

/// Under `SemiSync` and with both hosts gone, the command also replaces the lost sidecar's consent, and waives the floor until a replica is back.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_site_takes_over_from_lost_hosts() -> TestResult {
    Box::pin(promote_last_site(options("last-hosts").with_semi_sync(), true)).await
}

/// A default group needs no waiver.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_site_takes_over_without_a_floor() -> TestResult {
    Box::pin(promote_last_site(options("last-default"), true)).await
}

/// Under `Async` and with the sidecars still running, the same command works.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_site_takes_over_from_lost_servers() -> TestResult {
    Box::pin(promote_last_site(options("last-servers").with_async(), false)).await
}

/// Candidates that return empty do not count as acknowledgers, so the last site can commit.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_site_takes_over_from_lost_volumes() -> TestResult {
    let stack = start(options("last-volumes").with_semi_sync()).await?;
    as_root(
        &stack,
        ORD,
        &[
            "FLUSH LOCAL BINARY LOGS",
            "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY",
        ],
    )
    .await?;
    for site in [PDX, IAD] {
        wait_for_site(&stack, site, "with transactions", |site| {
            site.gtid_executed.as_deref() > Some("")
        })
        .await?;
        stack.lab().kill(&mysqld(site)).await?;
    }
    for site in [PDX, IAD] {
        stack.replace_volume(site).await?;
        wait_for_problem(&stack, site, "ServerReplaced").await?;
    }
    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::IncomparableCandidates, IAD).await?;
    run(&stack, &advised_command(&stack).await?).await?;
    insert(&stack, ORD, 1).await?;
    Ok(stack.down().await?)
}
