//! A group that sets nothing: no automatic action loses an acknowledged write, and a lost replica does not stop writes.

use std::time::Duration;

use bloodraven_stack::{Component, RunningLedger, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;
use bloodraven_types::enums::EmergencyWaitReason;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;
use crate::fleet::handover::terminate;
use crate::rejoin::wait_until_redundant;

/// Enough writes to show that commits flow, and not only that one was released.
const WRITES: u64 = 100;

fn two_sites(hint: &str) -> StackOptions {
    StackOptions::for_test(hint).with_cooldown().with_two_sites()
}

fn three_sites(hint: &str) -> StackOptions {
    StackOptions::for_test(hint).with_cooldown().with_three_candidates()
}

/// A group under write load.
struct Loaded {
    stack: Stack,
    ledger: RunningLedger,
}

impl Loaded {
    async fn start(options: StackOptions) -> TestResult<Self> {
        let stack = start(options).await?;
        let ledger = stack.start_ledger().await?;
        let loaded = Self { stack, ledger };
        loaded.wait_for_writes().await?;
        Ok(loaded)
    }

    async fn wait_for_writes(&self) -> TestResult {
        Ok(self
            .stack
            .wait_for_writes(&self.ledger, WRITES, SCENARIO_TIMEOUT)
            .await?)
    }

    async fn kill(&self, site: &str) -> TestResult {
        // A sidecar that saw its server exit would release the lease.
        self.stack.kill_sidecar(site).await?;
        Ok(self.stack.lab().kill(&mysqld(site)).await?)
    }

    /// Cuts the site off first, so that no connection is closed.
    async fn lose_node(&self, site: &str) -> TestResult<impl Sized + use<>> {
        let cut = self.stack.network()?.isolate(site);
        self.kill(site).await?;
        Ok(cut)
    }

    async fn boot(&self, site: &str) -> TestResult {
        self.stack.start_sidecar(site)?;
        self.stack.start_server(site).await?;
        Ok(())
    }

    /// Waits for the next emergency failover, which must prove that it lost nothing. Returns the new primary.
    async fn fail_over(&self, before: &Group) -> TestResult<String> {
        let before = before.status.emergency.as_ref().map(|run| run.run_id);
        let run = self.stack.wait_for_emergency(before, SCENARIO_TIMEOUT).await?;
        self.wait_for_writes().await?;
        let is_summarized = |group: &Group| group.status.history.iter().any(|summary| summary.run_id == run.run_id);
        let group = self
            .stack
            .wait_until("the summary", WAIT_TIMEOUT, is_summarized)
            .await?;
        let summary = group.status.history.first().ok_or("no history")?;
        assert_eq!(summary.lost_transaction_count, Some(0), "{summary:?}");
        Ok(run.target_site.ok_or("no target")?.to_string())
    }

    async fn wait_until_alone(&self) -> TestResult {
        self.stack
            .wait_until("a lone primary", SCENARIO_TIMEOUT, |group| !is_in_force(group))
            .await?;
        self.wait_for_writes().await
    }

    /// Requires that the group becomes whole without a person, and that every site has every acknowledged write.
    async fn finish(self) -> TestResult {
        wait_until_redundant(&self.stack).await?;
        self.stack.wait_until_settled().await?;
        crate::support::verify_ledger(&self.stack, self.ledger).await?;
        Ok(self.stack.down().await?)
    }
}

fn is_in_force(group: &Group) -> bool {
    group
        .status
        .semi_sync
        .as_ref()
        .is_some_and(|status| status.in_force.is_some())
}

/// With two sites, writes survive the loss of the replica's node and then of the primary's, and both return without a person.
#[tokio::test(flavor = "multi_thread")]
async fn two_sites_survive_the_loss_of_either_node() -> TestResult {
    let loaded = Loaded::start(two_sites("pair-nodes").with_network()).await?;
    let cut = loaded.lose_node(PDX).await?;
    loaded.wait_until_alone().await?;
    drop(cut);
    loaded.boot(PDX).await?;
    loaded.stack.wait_until_settled().await?;

    let before = loaded.stack.read_group().await?;
    let cut = loaded.lose_node(IAD).await?;
    assert_eq!(loaded.fail_over(&before).await?, PDX);
    drop(cut);
    loaded.boot(IAD).await?;
    Box::pin(loaded.finish()).await
}

/// A partition of the primary before its node dies loses none of the writes that clients sent to it meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_before_a_node_loss_loses_nothing() -> TestResult {
    let loaded = Loaded::start(three_sites("cut-then-power").with_network()).await?;
    let before = loaded.stack.read_group().await?;
    let cut = loaded.stack.network()?.isolate(IAD);
    // The length of the partition.
    tokio::time::sleep(Duration::from_secs(3)).await;
    loaded.kill(IAD).await?;
    loaded.fail_over(&before).await?;
    drop(cut);
    loaded.boot(IAD).await?;
    Box::pin(loaded.finish()).await
}

/// Three sites fail over twice in a row, the second time to a primary without replicas.
#[tokio::test(flavor = "multi_thread")]
async fn three_sites_survive_two_primaries() -> TestResult {
    let loaded = Loaded::start(three_sites("two-primaries").with_network()).await?;
    let before = loaded.stack.read_group().await?;
    // The first primary's tail must still be provable after the second failover.
    let cut = loaded.stack.network()?.isolate(IAD);
    let _tail = insert_in_background(&loaded.stack, IAD).await?;
    let successor = loaded.fail_over(&before).await?;
    loaded.kill(IAD).await?;
    drop(cut);
    let before = loaded.stack.read_group().await?;
    loaded.kill(&successor).await?;
    assert_ne!(loaded.fail_over(&before).await?, successor);
    loaded.boot(IAD).await?;
    loaded.boot(&successor).await?;
    Box::pin(loaded.finish()).await
}

/// A primary whose replicas die keeps accepting writes and says that it is alone. Once it is lost too, no returning replica
/// replaces it.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_primary_writes_and_is_not_replaced() -> TestResult {
    let loaded = Loaded::start(three_sites("lone-primary")).await?;
    let stack = &loaded.stack;
    tokio::try_join!(loaded.kill(PDX), loaded.kill(ORD))?;
    loaded.wait_until_alone().await?;
    wait_for_condition(stack, "Degraded", "True", "PrimaryAlone").await?;
    wait_for_event(stack, "SemiSyncDegraded", "alone").await?;

    loaded.kill(IAD).await?;
    tokio::try_join!(loaded.boot(PDX), loaded.boot(ORD))?;
    wait_for_emergency_wait_reason(stack, EmergencyWaitReason::AckersSilent, "alone").await?;
    loaded.boot(IAD).await?;
    loaded.wait_for_writes().await?;
    assert_eq!(stack.active_site().await?, IAD);
    Box::pin(loaded.finish()).await
}

/// The hook of either pod of two returns only when commits no longer wait for its server.
#[tokio::test(flavor = "multi_thread")]
async fn no_commit_waits_for_an_evicted_server() -> TestResult {
    for (evicted, remaining) in [(PDX, IAD), (IAD, PDX)] {
        let loaded = Loaded::start(two_sites("pair-eviction")).await?;
        let stack = &loaded.stack;
        terminate(stack, evicted).await?;
        // Nothing can lower the count from here on.
        stack.pause(Component::TopologyManager)?;
        wait_for_commit(stack, remaining).await?;
        stack.resume(Component::TopologyManager)?;
        assert_eq!(stack.read_group().await?.status.emergency, None);
        let report = stack.verify_ledger_against(loaded.ledger, remaining, &[]).await?;
        assert!(report.is_clean(), "{report}");
        loaded.stack.down().await?;
    }
    Ok(())
}

/// Under a floor, commits wait until an administrator waives it, and the waiver ends when a replica is back.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiver_ends_when_a_replica_is_back() -> TestResult {
    let loaded = Loaded::start(three_sites("waiver").with_semi_sync()).await?;
    let stack = &loaded.stack;
    tokio::try_join!(loaded.kill(PDX), loaded.kill(ORD))?;
    let insert = insert_in_background(stack, IAD).await?;
    wait_for_problem(stack, IAD, "CommitsBlocked").await?;
    assert!(!insert.is_finished());
    let waiver = format!("{WAIVE_MIN_WAIT_COUNT}=true");
    stack
        .kubectl(["annotate", "mysqlfailovergroup", "orders", &waiver])
        .await?;
    loaded.wait_until_alone().await?;
    insert.await??;

    tokio::try_join!(loaded.boot(PDX), loaded.boot(ORD))?;
    let has_ended = |group: &Group| is_in_force(group) && group.annotation(WAIVE_MIN_WAIT_COUNT).is_none();
    stack
        .wait_until("the end of the waiver", SCENARIO_TIMEOUT, has_ended)
        .await?;
    Box::pin(loaded.finish()).await
}

/// A replica that was stopped outside Kubernetes' view, and starts only after the primary is lost, does not hold up the failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_replica_is_not_waited_for() -> TestResult {
    let loaded = Loaded::start(three_sites("stopped-member").with_semi_sync()).await?;
    let stack = &loaded.stack;
    stack.lab().stop(&mysqld(ORD)).await?;
    let is_removed = |group: &Group| (group.status.semi_sync.iter()).all(|set| !set.ackers.contains(&ORD.into()));
    let before = stack
        .wait_until("the member's removal", SCENARIO_TIMEOUT, is_removed)
        .await?;
    loaded.kill(IAD).await?;
    stack.start_server(ORD).await?;
    assert_eq!(loaded.fail_over(&before).await?, PDX);
    loaded.boot(IAD).await?;
    Box::pin(loaded.finish()).await
}

/// An account change that waits for dead replicas blocks all logins, and is released through a session that is already open.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_account_change_is_released() -> TestResult {
    let loaded = Loaded::start(two_sites("pair-account").with_network()).await?;
    let mut session = loaded.stack.lab().mysql(IAD).await?;
    let cut = loaded.lose_node(PDX).await?;
    tokio::time::timeout(SCENARIO_TIMEOUT, session.query_drop("CREATE USER auditor")).await??;
    loaded.wait_until_alone().await?;
    drop(cut);
    loaded.boot(PDX).await?;
    Box::pin(loaded.finish()).await
}
