//! `SemiSync`: an emergency failover loses no acknowledged write, and promotes only a site that can commit.

use std::time::Duration;

use bloodraven_stack::lab::ProcessState;
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::{Group, SiteState};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;
use crate::support::{set_delay, writable_sites};

/// Long enough for several surveys.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(3);

fn semi_sync_options(hint: &str) -> StackOptions {
    options(hint).with_semi_sync().with_network()
}

/// Writes 20 rows that only the DisasterRecovery site receives and acknowledges, then kills the primary.
async fn lose_primary_with_target_behind(stack: &Stack) -> TestResult {
    let behind = stack.network()?.delay_replica(PDX, FOREVER);
    insert(stack, IAD, 20).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    as_root(stack, PDX, &["STOP REPLICA IO_THREAD"]).await?;
    drop(behind);
    Ok(())
}

async fn delay_dr_site(stack: &Stack) -> TestResult {
    set_delay(stack, ORD, 3_600).await?;
    wait_for_site(stack, ORD, "delayed", |status| status.source_delay_seconds == 3_600).await?;
    let is_standby = |group: &Group| {
        group
            .status
            .semi_sync
            .as_ref()
            .is_some_and(|status| status.excluded == [ORD.into()])
    };
    stack
        .wait_until("the delayed site on standby", SCENARIO_TIMEOUT, is_standby)
        .await?;
    Ok(())
}

/// While maintenance holds the claim and takes the acknowledger down, the delayed site is enlisted, and the commit that
/// was waiting completes.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_site_acknowledges_under_a_claim() -> TestResult {
    let stack = start(semi_sync_options("delayed-claim")).await?;
    delay_dr_site(&stack).await?;
    run(&stack, "claim orders --kind update --owner alice").await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    let waiting = insert_in_background(&stack, IAD).await?;
    tokio::time::timeout(SCENARIO_TIMEOUT, waiting).await???;
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, ORD).await?, 0);
    run(&stack, "release orders --kind update --owner alice")
        .await
        .map(drop)
}

/// Under a claim, hanging commits start the receiver that an interrupted step has left stopped, but not a stopped replica.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_receiver_is_started_under_a_claim() -> TestResult {
    let stack = start(semi_sync_options("stopped-claim")).await?;
    run(&stack, "claim orders --kind update --owner alice").await?;
    as_root(&stack, PDX, &["STOP REPLICA"]).await?;
    let interrupted = [
        "STOP REPLICA IO_THREAD",
        "SET GLOBAL rpl_semi_sync_replica_enabled = OFF",
    ];
    as_root(&stack, ORD, &interrupted).await?;
    let waiting = insert_in_background(&stack, IAD).await?;
    tokio::time::timeout(SCENARIO_TIMEOUT, waiting).await???;
    catch_up(&stack, ORD, IAD).await?;
    assert_eq!(replica_status(&stack, PDX, "Replica_IO_Running").await?, "No");
    Ok(())
}

/// A delayed site stands by while another one acknowledges. After the primary's loss it acknowledges for the new
/// primary, and has applied nothing early.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_site_keeps_its_delay() -> TestResult {
    let stack = start(semi_sync_options("delayed")).await?;
    delay_dr_site(&stack).await?;
    insert(&stack, IAD, 20).await?;

    // The delayed site receives one more transaction than the target, which no client sees commit.
    stack.stop(Component::TopologyManager).await?;
    let behind = stack.network()?.delay_replica(PDX, FOREVER);
    let unacknowledged = insert_in_background(&stack, IAD).await?;
    let has_it = async || {
        Ok(replica_status(&stack, ORD, "Retrieved_Gtid_Set")
            .await?
            .ends_with("-22")
            .then_some(()))
    };
    eventually("the last transaction in the relay log", WAIT_TIMEOUT, has_it).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    as_root(&stack, PDX, &["STOP REPLICA IO_THREAD"]).await?;
    drop(behind);
    stack.start(Component::TopologyManager).await?;

    wait_for_promotion(&stack, PDX).await?;
    assert!(unacknowledged.await?.is_err());
    let summary = stack.read_group().await?.status.history.remove(0);
    assert_eq!(
        (summary.lost_transaction_count, summary.unacknowledged_transaction_count),
        (Some(0), Some(1))
    );
    assert!(summary.undelayed_sites.is_empty(), "{summary:?}");
    assert_eq!(
        (count_rows(&stack, PDX).await?, count_rows(&stack, ORD).await?),
        (20, 0)
    );
    assert_eq!(replica_status(&stack, ORD, "SQL_Delay").await?, "3600");
    Ok(())
}

/// When only the delayed site has acknowledged some writes, it applies them for the target and gets its delay back.
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_only_a_delayed_site_has_are_not_lost() -> TestResult {
    let stack = start(semi_sync_options("delayed-acker")).await?;
    set_delay(&stack, ORD, 3_600).await?;
    lose_primary_with_target_behind(&stack).await?;

    wait_for_promotion(&stack, PDX).await?;
    wait_for_event(&stack, "EmergencyFailoverWaiting", "must apply its whole backlog").await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    assert_eq!(replica_status(&stack, ORD, "SQL_Delay").await?, "3600");
    Ok(())
}

/// A dump on the only other site does not stop that site from acknowledging for the new primary, and is not killed.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_on_the_acknowledger_does_not_block_writes() -> TestResult {
    let stack = start(semi_sync_options("acker-dump")).await?;
    let mut dump = stack.lab().mysql(ORD).await?;
    dump.query_drop("LOCK TABLES app.orders READ LOCAL").await?;
    insert(&stack, IAD, 20).await?;
    catch_up(&stack, PDX, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_promotion(&stack, PDX).await?;
    dump.query_drop("UNLOCK TABLES").await?;
    catch_up(&stack, ORD, PDX).await?;
    assert_eq!(count_rows(&stack, ORD).await?, 20);
    Ok(())
}

/// With no site left to acknowledge, the target is not promoted. The primary gets its role back when it returns.
#[tokio::test(flavor = "multi_thread")]
async fn no_site_is_promoted_that_could_not_commit() -> TestResult {
    let stack = start(semi_sync_options("no-acker")).await?;
    stack.lab().kill(&mysqld(ORD)).await?;
    wait_for_site(&stack, ORD, "unreachable", |status| {
        status.state == SiteState::Unreachable
    })
    .await?;
    insert(&stack, IAD, 20).await?;
    let cut = stack.network()?.isolate(IAD);
    let _unacknowledged = insert_in_background(&stack, IAD).await?;

    wait_for_emergency_wait_reason(
        &stack,
        EmergencyWaitReason::AckersSilent,
        "no commit could succeed on \"pdx\"",
    )
    .await?;
    drop(cut);
    // On a busy machine, the fence behind the waiting commit can take so long that the sidecar kills the server.
    if stack.lab().process_state(&mysqld(IAD))? == ProcessState::Stopped {
        stack.lab().start(&mysqld(IAD)).await?;
    }
    wait_for_promotion(&stack, IAD).await?;
    catch_up(&stack, PDX, IAD).await?;
    assert!(count_rows(&stack, PDX).await? >= 20);
    Ok(())
}

/// A group that was deleted and applied again cannot know that commits waited. An administrator's choice keeps what any site has.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_record_the_primary_may_have_been_alone() -> TestResult {
    let stack = start(semi_sync_options("reapplied")).await?;
    let manifest = delete_group(&stack).await?;
    lose_primary_with_target_behind(&stack).await?;
    stack.kubectl(["apply", "--filename", &manifest]).await?;

    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::AckersSilent, "is alone").await?;
    run(&stack, "choose orders pdx --accept-loss").await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    Ok(())
}

/// A site that was unreachable can return and acknowledge while no topology manager watches, so an emergency failover
/// waits for it.
#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_site_may_have_acknowledged() -> TestResult {
    let stack = start(semi_sync_options("unseen-acker")).await?;
    let cut = stack.network()?.isolate(ORD);
    wait_for_site(&stack, ORD, "unreachable", |status| {
        status.state == SiteState::Unreachable
    })
    .await?;
    assert_holds_for("writes go on", OBSERVATION_PERIOD, async || {
        wait_for_commit(&stack, IAD).await.map(|()| true)
    })
    .await?;
    stack.stop(Component::TopologyManager).await?;
    drop(cut);
    lose_primary_with_target_behind(&stack).await?;
    stack.lab().pause(&mysqld(ORD)).await?;
    stack.start(Component::TopologyManager).await?;

    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::AckersSilent, ORD).await?;
    stack.lab().resume(&mysqld(ORD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    assert_eq!(writable_sites(&stack).await?, [PDX]);
    Ok(())
}

/// A candidate that no replica could log in to is not promoted, and the conditions stay current during the wait.
#[tokio::test(flavor = "multi_thread")]
async fn a_locked_replication_account_prevents_the_promotion() -> TestResult {
    let stack = start(options("locked-account").with_semi_sync()).await?;
    let user = replica_status(&stack, PDX, "Source_User").await?;
    as_root(&stack, IAD, &[&format!("ALTER USER '{user}'@'%' ACCOUNT LOCK")]).await?;
    catch_up(&stack, PDX, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::AckersSilent, "3118").await?;
    wait_for_condition(&stack, "Degraded", "True", "Degraded").await
}

/// A candidate that has purged transactions which its only acknowledger lacks is not promoted.
#[tokio::test(flavor = "multi_thread")]
async fn purged_logs_on_the_candidate_prevent_the_promotion() -> TestResult {
    let stack = start(
        options("purged-candidate")
            .with_semi_sync()
            .with_manual_rejoin()
            .with_network(),
    )
    .await?;
    let _behind = stack.network()?.delay_replica(ORD, FOREVER);
    insert(&stack, IAD, 3).await?;
    catch_up(&stack, PDX, IAD).await?;
    let purge = "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY";
    as_root(&stack, PDX, &["FLUSH LOCAL BINARY LOGS", purge]).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::AckersSilent, "has purged").await
}

/// A site that has skipped rows under a filter is not promoted, although the filter and the group's status are gone.
#[tokio::test(flavor = "multi_thread")]
async fn skipped_rows_are_remembered_without_the_status() -> TestResult {
    let stack = start(options("kept-problems").with_semi_sync()).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (app)").await?;
    wait_for_problem(&stack, PDX, "ReplicationFilter").await?;
    insert(&stack, IAD, 1).await?;
    catch_up(&stack, PDX, IAD).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = ()").await?;
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;

    let manifest = delete_group(&stack).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    stack.kubectl(["apply", "--filename", &manifest]).await?;
    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::IncomparableCandidates, "DataMayDiffer").await?;
    Ok(stack.down().await?)
}
