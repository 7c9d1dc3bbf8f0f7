//! Per-component users: the shipped NATS permissions are enough for a whole run, and passwords rotate without a
//! restart.

use bloodraven_stack::{Component, PasswordFile, Stack, StackOptions};
use bloodraven_types::annotation::DRY_RUN;
use bloodraven_types::{Outcome, Phase};
use mysql_async::prelude::Queryable as _;

use crate::support::{RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, as_root, catch_up, eventually, replica_source};

/// The controllers that log in to MySQL.
const AT_MYSQL: [Component; 5] = [
    Component::Fencer,
    Component::LagWatcher,
    Component::Promoter,
    Component::DragonflyPromoter,
    Component::TopologyManager,
];
const NEW_PASSWORD: &str = "the next password";

async fn fail_over_to(stack: &Stack, target: &str) -> TestResult {
    let asked = stack.request_failover(target).await?;
    let group = stack.wait_for_end(&asked, RUN_TIMEOUT).await?;
    let run = asked.run(&group).ok_or("no run")?;
    let result = run.result.as_ref().ok_or("no result")?;
    let ended = (run.phase, result.outcome);
    assert_eq!(ended, (Phase::Succeeded, Outcome::Succeeded), "{run:#?}");
    assert!(result.warnings.is_empty(), "{result:?}");
    assert!(stack.timeline(run.run_id).await?.is_complete());
    Ok(())
}

/// Alters an account on the primary and waits for every replica, which would reject a new password until then.
async fn alter_user(stack: &Stack, primary: &str, user: &str, change: &str) -> TestResult {
    as_root(stack, primary, &[&format!("ALTER USER '{user}'@'%' {change}")]).await?;
    for node in stack.lab().sites() {
        catch_up(stack, &node.site, primary).await?;
    }
    Ok(())
}

/// Rotates both accounts' passwords as the manual describes: the old ones stay valid until every controller has the
/// new.
async fn replace_passwords(stack: &Stack, primary: &str) -> TestResult {
    let credentials = stack.lab().credentials();
    let accounts = [
        (&credentials.bloodraven.user, PasswordFile::Controllers),
        (&credentials.replication.user, PasswordFile::Replication),
    ];
    for (user, file) in accounts {
        let change = format!("IDENTIFIED BY '{NEW_PASSWORD}' RETAIN CURRENT PASSWORD");
        alter_user(stack, primary, user, &change).await?;
        stack.replace_password(file, NEW_PASSWORD)?;
    }
    for component in AT_MYSQL {
        eventually(&format!("{component} with both passwords"), WAIT_TIMEOUT, async || {
            let lines = stack.logs(component);
            let replaced = lines
                .iter()
                .filter(|line| line.message.starts_with("a password was replaced"));
            Ok((replaced.count() == accounts.len()).then_some(()))
        })
        .await?;
    }
    for (user, _) in accounts {
        alter_user(stack, primary, user, "DISCARD OLD PASSWORD").await?;
    }
    // Open sessions survive the rotation, so kill them to force new logins.
    for node in stack.lab().sites() {
        let mut root = stack.lab().mysql(&node.site).await?;
        let sessions = format!(
            "SELECT id FROM information_schema.processlist WHERE user = '{}'",
            credentials.bloodraven.user
        );
        let sessions: Vec<u64> = root.query(sessions).await?;
        for session in sessions {
            // The session may have closed already.
            let _ = root.query_drop(format!("KILL {session}")).await;
        }
        root.disconnect().await?;
    }
    Ok(())
}

/// A dry run, a failover, a password rotation and a failback succeed with no NATS permission violation and no restart.
#[tokio::test(flavor = "multi_thread")]
async fn failover_and_failback_with_a_password_rotation() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("own-users").with_nats_cluster().with_own_users()).await?;
    let dry_run = format!("{DRY_RUN}=pdx:id=one");
    stack
        .kubectl(["annotate", "mysqlfailovergroup", "orders", &dry_run])
        .await?;
    let group = stack
        .wait_until("the result of a dry run", RUN_TIMEOUT, |group| {
            group.status.planned_failover_dry_run.is_some()
        })
        .await?;
    let answer = group.status.planned_failover_dry_run.ok_or("no answer")?;
    // Every controller has responded to the permission check.
    assert!(answer.would_start(), "{answer:#?}");
    fail_over_to(&stack, "pdx").await?;
    replace_passwords(&stack, "pdx").await?;
    fail_over_to(&stack, "iad").await?;
    for site in ["pdx", "ord"] {
        eventually(
            &format!("{site} following with the new password"),
            WAIT_TIMEOUT,
            async || {
                Ok(replica_source(&stack, site)
                    .await?
                    .filter(|follows| follows.running)
                    .map(drop))
            },
        )
        .await?;
    }
    for component in Component::ALL {
        let lines = stack.logs(component);
        let refused: Vec<_> = lines
            .iter()
            .filter(|line| line.to_string().contains("Permissions Violation"))
            .collect();
        assert!(refused.is_empty(), "{refused:#?}");
    }
    stack.down().await?;
    Ok(())
}
