//! A former primary with errant transactions, and a site that needs purged transactions: how each is reported, and how
//! a reclone recovers it.

use std::time::{Duration, Instant};

use bloodraven_stack::{Component, HoldPoint, Stack, StackOptions};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::enums::{ConvergenceState, EmergencyOutcome, ReclonePhase, RecoveryState};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, Reclone};
use mysql_async::prelude::Queryable;

use crate::support::{
    RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, as_root, catch_up, eventually, executed_gtids, mysqld, outcome_and_reason,
    plugin, run_failover, verify_ledger, wait_for_event, wait_until_active, writable_sites,
};

/// Timeout for a clone, including the expiry of a dead topology manager's claim.
const CLONE_TIMEOUT: Duration = Duration::from_secs(120);

/// A former primary that returns with an errant transaction keeps its data, and the status reports the exact GTID set.
/// A reclone request with the wrong set, an unknown site or the primary is rejected with a hint. One with the right set
/// replaces the data, after which the site replicates and can become primary again.
/// spec: PF-TOP-03. report: B12
#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_primary_rejoins_after_a_reclone() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("reclone").with_async().with_manual_rejoin()).await?;
    wait_until_active(&stack, "iad").await?;
    // The replicas may donate only if they were seen before the first table existed.
    let may_donate = |group: &Group| group.status.sites.iter().all(|site| site.full_copy.is_some());
    stack.wait_until("full copies", RUN_TIMEOUT, may_donate).await?;
    kill_with_unreplicated_commit(&stack).await?;
    let ended = |group: &Group| {
        let result = group.status.emergency.as_deref().and_then(|run| run.result.as_ref());
        result.is_some_and(|result| result.outcome == EmergencyOutcome::Promoted)
    };
    let group = stack.wait_until("the emergency's end", RUN_TIMEOUT, ended).await?;
    let primary = group
        .status
        .emergency
        .as_deref()
        .and_then(|run| run.target_site.clone());
    let primary = primary.ok_or("no site was promoted")?.to_string();
    wait_until_active(&stack, &primary).await?;
    stack.lab().start(&mysqld("iad")).await?;

    let blocked = |group: &Group| {
        site(group, "iad").is_some_and(|site| site.recovery_state == Some(RecoveryState::RecoveryBlocked))
    };
    let group = stack.wait_until("the divergence", RUN_TIMEOUT, blocked).await?;
    let status = site(&group, "iad").ok_or("no status")?;
    let mut root = stack.lab().mysql("iad").await?;
    let own: Option<String> = root
        .exec_first(
            "SELECT GTID_SUBTRACT(@@GLOBAL.gtid_executed, ?)",
            (executed_gtids(&stack, &primary).await?,),
        )
        .await?;
    root.disconnect().await?;
    let own = own.ok_or("no set")?;
    assert_eq!(status.divergent_gtid.as_deref(), Some(own.as_str()));
    assert_eq!(status.divergent_transaction_count, Some(1), "{own}");

    let group = format!("iad:confirm={}", stack.key().name);
    let the_primary = format!("{primary}:confirm={}", stack.key().name);
    let right = format!("iad:gtidPrefix={}", own.get(..36).ok_or("a short set")?);
    for (value, expected_text) in [
        ("iad:gtidPrefix=00000000", right.as_str()),
        ("iad:force=yes", "gtidPrefix="),
        (&group, right.as_str()),
        ("sjc:confirm=orders", "it has iad, pdx, ord"),
        (&the_primary, "is the primary"),
    ] {
        request(&stack, value).await?;
        let event = wait_for_event(&stack, "RecloneRejected", &format!("{RECLONE_SITE}={value} ")).await?;
        assert!(event.message.contains(expected_text), "{}", event.message);
        wait_for_request_removal(&stack).await?;
    }
    assert!(has_tail(&stack, "iad").await?, "a refused request has thrown data away");

    let ledger = stack.start_ledger().await?;
    // A replica that lacks the ledger's table is passed over.
    catch_up(&stack, "ord", &primary).await?;
    let began = Instant::now();
    request(&stack, &right).await?;
    let reclone = wait_for_reclone(&stack).await?;
    println!("recloned from {:?} within {:?}", reclone.donor, began.elapsed());
    assert_eq!(reclone.phase, ReclonePhase::Succeeded, "{reclone:#?}");
    assert_eq!(reclone.discarded_gtid.as_deref(), Some(own.as_str()));
    assert_ne!(
        reclone.donor.as_ref().map(|donor| donor.as_str()),
        Some(primary.as_str()),
        "a replica was available"
    );
    assert!(!has_tail(&stack, "iad").await?);
    wait_for_event(&stack, "RecloneRequested", &own).await?;
    wait_for_event(&stack, "RecoveryComplete", "site \"iad\" was cloned from").await?;
    let operations = "bloodraven_reclone_operations_total";
    stack
        .wait_for_counter(Component::TopologyManager, operations, &[("site", "iad")], 1)
        .await?;
    stack.wait_until_settled().await?;
    let run = run_failover(&stack, "iad").await?;
    assert_eq!(outcome_and_reason(&run).map(|end| end.1), Some(None), "{run:#?}");
    wait_until_active(&stack, "iad").await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// When the topology manager is killed just before a clone and again during it, its successor resumes from the status,
/// the site never becomes writable, and the group keeps accepting writes.
/// report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_survives_topology_manager_restarts() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("reclone-killed").with_async().with_gates()).await?;
    wait_until_active(&stack, "iad").await?;
    let rows = [
        "CREATE TABLE app.filling (id BIGINT AUTO_INCREMENT PRIMARY KEY, text LONGTEXT)",
        "USE app",
        "INSERT INTO filling (text) SELECT REPEAT(SHA2(RAND(), 512), 15000) FROM information_schema.collations LIMIT 30",
    ];
    as_root(&stack, "iad", &rows).await?;
    let ledger = stack.start_ledger().await?;
    let value = format!("ord:confirm={}", stack.key().name);

    let mut held = stack.gate("ord")?.hold_next("CLONE INSTANCE", HoldPoint::Before);
    request(&stack, &value).await?;
    held.wait_until_reached().await?;
    stack.kill(Component::TopologyManager).await?;
    drop(held);
    // Throttle the second clone so that it outlasts the successor's startup, even on a slow machine.
    let slowly = [
        "SET GLOBAL clone_autotune_concurrency = OFF",
        "SET GLOBAL clone_max_concurrency = 1",
        "SET GLOBAL clone_max_data_bandwidth = 5",
    ];
    as_root(&stack, "ord", &slowly).await?;
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    stack.start(Component::TopologyManager).await?;

    let copying = || async {
        let mut root = stack.lab().mysql("ord").await?;
        let copying: Option<Option<u64>> = root
            .query_first("SELECT id FROM information_schema.processlist WHERE info LIKE '%CLONE INSTANCE FROM%' AND id <> CONNECTION_ID()")
            .await?;
        root.disconnect().await?;
        Ok(copying.flatten())
    };
    eventually("a clone by the successor", CLONE_TIMEOUT, copying).await?;
    stack.kill(Component::TopologyManager).await?;
    assert!(
        copying().await?.is_some(),
        "the copy was over before its manager was killed"
    );
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    stack.start(Component::TopologyManager).await?;
    let reclone = wait_for_reclone(&stack).await?;
    assert_eq!(
        (reclone.phase, reclone.attempts),
        (ReclonePhase::Succeeded, 2),
        "{reclone:#?}"
    );
    stack.wait_until_settled().await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// A replica that needs transactions which the primary has purged is reported as `NeedsReclone` and recovers by a
/// reclone, while the other replica is unaffected.
/// report: B74
pub(super) async fn a_replica_that_lacks_purged_transactions_is_reported(stack: &Stack) -> TestResult {
    wait_until_active(stack, "iad").await?;
    stack.lab().stop(&mysqld("ord")).await?;
    as_root(stack, "iad", &["CREATE TABLE app.purged (id INT PRIMARY KEY)"]).await?;
    let lacked = executed_gtids(stack, "iad").await?;
    // Retry, because a binary log that is being sent to a replica cannot be purged.
    eventually("purged binary logs", WAIT_TIMEOUT, async || {
        let purge = ["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"];
        as_root(stack, "iad", &purge).await?;
        let mut root = stack.lab().mysql("iad").await?;
        let purged: Option<bool> = root
            .exec_first("SELECT GTID_SUBSET(?, @@GLOBAL.gtid_purged)", (&lacked,))
            .await?;
        root.disconnect().await?;
        Ok((purged == Some(true)).then_some(()))
    })
    .await?;
    stack.lab().start(&mysqld("ord")).await?;
    let needs =
        |group: &Group| site(group, "ord").is_some_and(|site| site.recovery_state == Some(RecoveryState::NeedsReclone));
    stack.wait_until("NeedsReclone", RUN_TIMEOUT, needs).await?;
    wait_for_event(stack, "RecloneNeeded", "has purged").await?;
    let group = stack.read_group().await?;
    let other = site(&group, "pdx").and_then(|site| site.source_convergence_state);
    assert_eq!(other, Some(ConvergenceState::Converged));
    for verb in ["status", "explain"] {
        let (_, output) = plugin(stack, &[verb, "orders"]).await?;
        assert!(
            output.contains("kubectl bloodraven reclone orders ord --cold"),
            "{output}"
        );
    }
    let (code, output) = plugin(stack, &["reclone", "orders", "ord", "--cold"]).await?;
    assert_eq!(code, Some(0), "{output}");
    let reclone = wait_for_reclone(stack).await?;
    assert_eq!(reclone.phase, ReclonePhase::Succeeded, "{reclone:#?}");
    Ok(())
}

/// Commits one transaction that no replica receives, and kills the primary.
async fn kill_with_unreplicated_commit(stack: &Stack) -> TestResult {
    // Convergence would start the replicas' threads again.
    stack.pause(Component::TopologyManager)?;
    for site in ["pdx", "ord"] {
        as_root(stack, site, &["STOP REPLICA IO_THREAD"]).await?;
    }
    as_root(stack, "iad", &["CREATE DATABASE tail"]).await?;
    stack.lab().kill(&mysqld("iad")).await?;
    stack.resume(Component::TopologyManager).map_err(Into::into)
}

async fn has_tail(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut root = stack.lab().mysql(site).await?;
    let found: Option<String> = root.query_first("SHOW DATABASES LIKE 'tail'").await?;
    root.disconnect().await?;
    Ok(found.is_some())
}

async fn request(stack: &Stack, value: &str) -> TestResult {
    let annotation = format!("{RECLONE_SITE}={value}");
    let name = stack.key().name.clone();
    stack
        .kubectl(["annotate", "mysqlfailovergroup", &name, &annotation])
        .await?;
    Ok(())
}

async fn wait_for_request_removal(stack: &Stack) -> TestResult {
    let gone = |group: &Group| group.annotation(RECLONE_SITE).is_none();
    stack
        .wait_until("the removal of the request", WAIT_TIMEOUT, gone)
        .await?;
    Ok(())
}

async fn wait_for_reclone(stack: &Stack) -> TestResult<Reclone> {
    let ended = |group: &Group| {
        let reclone = group.status.reclone.as_deref();
        reclone.is_some_and(|reclone| reclone.phase.is_terminal())
    };
    let group = stack.wait_until("the end of the reclone", CLONE_TIMEOUT, ended).await?;
    Ok(group.status.reclone.as_deref().cloned().ok_or("no reclone")?)
}

fn site<'a>(group: &'a Group, name: &str) -> Option<&'a SiteStatus> {
    group.status.sites.iter().find(|site| site.name == name)
}
