//! A waiting emergency failover names the obstacle, removes it if that loses nothing, or suggests a command that works.

use bloodraven_stack::{Component, HoldPoint, SiteLink};
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::{Group, SiteState};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;

/// A dump that holds table locks on the target is killed after the grace period, and named.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_that_blocks_the_target_is_killed() -> TestResult {
    let mut options = options("dump");
    options.lab.performance_schema = true;
    let stack = start(options).await?;
    let (mut dump, mut reader) = (application(&stack, PDX).await?, application(&stack, PDX).await?);
    dump.query_drop("LOCK TABLES app.orders READ LOCAL").await?;
    insert(&stack, IAD, 20).await?;
    catch_up(&stack, ORD, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_promotion(&stack, PDX).await?;
    wait_for_event(&stack, "EmergencyFailoverWaiting", &format!("session {}", dump.id())).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    assert_eq!((is_open(&mut dump).await, is_open(&mut reader).await), (false, true));
    Ok(())
}

/// A dump on a target that has nothing left to apply is killed once it blocks writes, with and without the performance
/// schema.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_that_blocks_the_new_primary_is_killed() -> TestResult {
    for performance_schema in [true, false] {
        let mut options = options("idle-dump").with_async();
        options.lab.performance_schema = performance_schema;
        let stack = start(options).await?;
        insert(&stack, IAD, 20).await?;
        catch_up(&stack, PDX, IAD).await?;
        let mut dump = application(&stack, PDX).await?;
        dump.query_drop("LOCK TABLES app.orders READ LOCAL").await?;
        stack.lab().kill(&mysqld(IAD)).await?;

        wait_for_promotion(&stack, PDX).await?;
        tokio::time::timeout(SCENARIO_TIMEOUT, insert(&stack, PDX, 1)).await??;
        assert!(!is_open(&mut dump).await);
    }
    Ok(())
}

/// An application that connects while the target is made writable keeps its table locks when an earlier dump is killed.
#[tokio::test(flavor = "multi_thread")]
async fn an_application_of_the_new_primary_is_not_killed() -> TestResult {
    let stack = start(options("late-lock").with_gates()).await?;
    catch_up(&stack, PDX, IAD).await?;
    let mut dump = application(&stack, PDX).await?;
    dump.query_drop("LOCK TABLES app.orders READ LOCAL").await?;
    let mut opening = stack
        .gate(PDX)?
        .hold_next("SET GLOBAL super_read_only = OFF", HoldPoint::After);
    stack.lab().kill(&mysqld(IAD)).await?;
    let is_promoting = |group: &Group| {
        let run = group.status.emergency.as_ref();
        run.is_some_and(|run| run.phase == EmergencyPhase::Promoting)
    };
    stack
        .wait_until("the promotion", SCENARIO_TIMEOUT, is_promoting)
        .await?;
    opening.wait_until_reached().await?;
    let mut later = application(&stack, PDX).await?;
    later.query_drop("LOCK TABLES app.orders READ LOCAL").await?;
    drop(opening);

    let unlocked = async {
        let is_killed = async || Ok((!is_open(&mut dump).await).then_some(()));
        crate::support::eventually("the end of the dump", SCENARIO_TIMEOUT, is_killed).await?;
        Ok(later.query_drop("UNLOCK TABLES").await?)
    };
    tokio::try_join!(wait_for_promotion(&stack, PDX), unlocked)?;
    Ok(())
}

/// On servers that lack the controllers' role, a dump of root is reported with the `KILL` statement to run.
#[tokio::test(flavor = "multi_thread")]
async fn a_protected_dump_is_reported() -> TestResult {
    let stack = start(options("root-dump")).await?;
    as_root(&stack, IAD, &["DROP ROLE bloodraven_kill"]).await?;
    catch_up(&stack, PDX, IAD).await?;
    let mut dump = stack.lab().mysql(PDX).await?;
    dump.query_drop("LOCK TABLES app.orders READ LOCAL").await?;
    insert(&stack, IAD, 20).await?;
    catch_up(&stack, ORD, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    let kill = format!("KILL {}", dump.id());
    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::RelayNotApplied, &kill).await?;
    as_root(&stack, PDX, &[&kill]).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    Ok(())
}

/// A primary that returns with all its data is made writable again while the target still has minutes of backlog.
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_returns_is_preferred_to_a_slow_target() -> TestResult {
    let stack = start(options("slow-target").with_async()).await?;
    insert(&stack, IAD, 1).await?;
    as_root(&stack, PDX, &["SET GLOBAL binlog_group_commit_sync_delay = 1000000"]).await?;
    as_root(&stack, IAD, &["UPDATE app.orders SET n = n + 1"; 180]).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    let is_draining = |group: &Group| {
        group
            .status
            .emergency
            .as_ref()
            .is_some_and(|run| run.phase == EmergencyPhase::DrainingRelay)
    };
    stack
        .wait_until("the target applying its relay log", SCENARIO_TIMEOUT, is_draining)
        .await?;

    stack.lab().start(&mysqld(IAD)).await?;
    assert_eq!(wait_for_promotion(&stack, IAD).await?.lost_transaction_count, None);
    Ok(())
}

/// Errant transactions from `FLUSH` neither block a failover nor need a reclone, even if the primary is lost first.
#[tokio::test(flavor = "multi_thread")]
async fn errant_transactions_without_data_are_reconciled() -> TestResult {
    let stack = start(options("flush")).await?;
    stack.stop(Component::TopologyManager).await?;
    for site in [IAD, PDX, ORD] {
        as_root(&stack, site, &["FLUSH SLOW LOGS", "USE app", "FLUSH STATUS"]).await?;
    }
    insert(&stack, IAD, 10).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    stack.start(Component::TopologyManager).await?;

    wait_for_promotion(&stack, PDX).await?;
    catch_up(&stack, PDX, ORD).await?;
    stack.lab().start(&mysqld(IAD)).await?;
    stack.wait_until_settled().await?;
    as_root(&stack, IAD, &["FLUSH ERROR LOGS"]).await?;
    fail_over_to(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 10);
    Ok(())
}

/// Without a write Lease an emergency failover waits for an administrator, and proceeds safely after `choose`.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_lease_is_recoverable() -> TestResult {
    let stack = start(options("no-lease")).await?;
    stack.kill_sidecar(IAD).await?;
    stack.kubectl(["delete", "lease", "mysql-orders-writer"]).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_emergency_wait_reason(
        &stack,
        EmergencyWaitReason::LeaseUnreachable,
        "choose orders pdx --accept-loss",
    )
    .await?;
    let (_, advice) = plugin(&stack, &["explain", "orders"]).await?;
    assert!(advice.contains("choose orders pdx --accept-loss"), "{advice}");
    run(&stack, "choose orders pdx --accept-loss").await?;
    wait_for_promotion(&stack, PDX).await.map(drop)
}

/// `choose` also recovers a group that has no Lease, a read-only primary and an unreachable reader.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_lease_with_a_dead_reader_is_recoverable() -> TestResult {
    let stack = start(options("dead-reader").with_async()).await?;
    let patch = r#"[{"op":"replace","path":"/spec/sites/2/role","value":"ReadOnly"}]"#;
    stack
        .kubectl([
            "patch",
            "mysqlfailovergroup",
            "orders",
            "--type",
            "json",
            "--patch",
            patch,
        ])
        .await?;
    stack.lab().kill(&mysqld(ORD)).await?;
    wait_for_site(&stack, ORD, "unreachable", |status| {
        status.state == SiteState::Unreachable
    })
    .await?;
    as_root(&stack, IAD, &["SET GLOBAL super_read_only = ON"]).await?;
    wait_for_site(&stack, IAD, "read-only", |status| status.state == SiteState::ReadOnly).await?;
    stack.kubectl(["delete", "lease", "mysql-orders-writer"]).await?;

    wait_for_emergency_wait_reason(
        &stack,
        EmergencyWaitReason::LeaseUnreachable,
        "choose orders iad --accept-loss",
    )
    .await?;
    run(&stack, "choose orders iad --accept-loss").await?;
    wait_for_promotion(&stack, IAD).await.map(drop)
}

/// A topology manager that starts after the primary's death still fetches the transactions that only the
/// DisasterRecovery site has.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_topology_manager_knows_the_dead_primary() -> TestResult {
    let stack = start(options("new-manager").with_async().with_network()).await?;
    stack.stop(Component::TopologyManager).await?;
    let behind = stack.network()?.delay_replica(PDX, FOREVER);
    insert(&stack, IAD, 20).await?;
    catch_up(&stack, ORD, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    as_root(&stack, PDX, &["STOP REPLICA IO_THREAD"]).await?;
    drop(behind);
    assert_eq!(count_rows(&stack, PDX).await?, 0);

    stack.start(Component::TopologyManager).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    Ok(())
}

/// A primary that has lost the API server and its peers is not made writable over and over: the other candidate takes
/// over, and the data loss is reported.
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_cannot_keep_the_lease_is_not_reasserted_forever() -> TestResult {
    let stack = start(options("no-lease-news").with_async().with_lines()).await?;
    stack.stop(Component::TopologyManager).await?;
    for site in [PDX, ORD] {
        as_root(&stack, site, &["STOP REPLICA IO_THREAD"]).await?;
    }
    insert(&stack, IAD, 5).await?;
    stack
        .site_links()?
        .cut(&[SiteLink::Replication, SiteLink::ApiServer, SiteLink::Peers]);
    stack.start(Component::TopologyManager).await?;

    let has_moved = |group: &Group| {
        let run = group
            .status
            .emergency
            .as_deref()
            .filter(|run| run.lost_transaction_count == Some(5));
        run.is_some()
            && group
                .status
                .active_site
                .as_ref()
                .is_some_and(|site| site.as_str() == PDX)
    };
    stack
        .wait_until("the failover to pdx", 2 * SCENARIO_TIMEOUT, has_moved)
        .await?;
    wait_for_commit(&stack, PDX).await
}
