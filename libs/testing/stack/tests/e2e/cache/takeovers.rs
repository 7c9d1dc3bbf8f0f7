//! The cache during planned failovers on real servers: it moves with the database, or the run reports that it did not.

use std::time::{Duration, Instant};

use bloodraven_stack::lab::{CacheImplementation, ProcessName, ProcessState};
use bloodraven_stack::{Component, Stack};
use bloodraven_types::annotation::VACATE_CACHE;
use bloodraven_types::cache::{CachePhase, CacheSiteRole};
use bloodraven_types::record::{Sessions, TakeoverMethod};
use bloodraven_types::{Group, Outcome, Phase, Reason, StepState};

use super::{
    RUN_TIMEOUT, WAIT_TIMEOUT, fail_over_to, role, up, wait_for_service_target, wait_for_session_writes,
    wait_until_ready_at,
};
use crate::support::{TestResult, eventually, outcome_and_reason};

/// Counts the `REPLTAKEOVER` commands in a stand-in's log.
fn count_takeover_commands(stack: &Stack, site: &str) -> TestResult<usize> {
    let mut nodes = stack.lab().valkey_nodes().iter();
    let node = nodes.find(|node| node.site == site).ok_or("no such cache")?;
    let log = std::fs::read_to_string(&node.log)?;
    Ok(log.lines().filter(|line| line.starts_with("REPLTAKEOVER")).count())
}

/// Valkey loses no session in a failover, or in a restart after one.
#[tokio::test(flavor = "multi_thread")]
async fn valkey_keeps_every_session() -> TestResult {
    let stack = up("cache-valkey", CacheImplementation::Valkey, "Fail").await?;
    sessions_move_with_the_database(&stack).await?;
    the_master_moves_without_the_database(&stack).await?;
    a_ring_of_caches_gets_a_master(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// The master leaves a vacated site for its restart and returns afterwards, with every session and without a MySQL failover.
async fn the_master_moves_without_the_database(stack: &Stack) -> TestResult {
    let (before, sessions) = (stack.read_group().await?.status.last_failover, stack.start_sessions()?);
    let vacate_until = async |year: u16| {
        let request = format!("{VACATE_CACHE}=iad:until={year}-01-01T00:00:00Z");
        stack
            .kubectl(["annotate", "--overwrite", "mysqlfailovergroup", "orders", &request])
            .await
    };
    vacate_until(2999).await?;
    wait_until_ready_at(stack, "pdx").await?;
    stack.lab().stop(&ProcessName::valkey("iad")).await?;
    wait_for_session_writes(&sessions).await?;
    stack.lab().start(&ProcessName::valkey("iad")).await?;
    vacate_until(2000).await?;
    assert_eq!(wait_until_ready_at(stack, "iad").await?.status.last_failover, before);
    wait_for_session_writes(&sessions).await?;
    assert_eq!(sessions.stop(stack, "iad").await?.lost(), 0);
    Ok(())
}

/// Failover and failback with Valkey under load lose no session, record the takeover method
/// and turn the old master into a replica.
/// spec: PF-DFY-01, PF-DFY-08, X-VK-01. report: B67
async fn sessions_move_with_the_database(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let sessions = stack.start_sessions()?;
    for (target, source) in [("pdx", "iad"), ("iad", "pdx")] {
        let run = fail_over_to(stack, target).await?;
        assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
        let cache = run.dragonfly.as_ref().ok_or("no cache in the run")?;
        let takeover = cache.takeover.as_ref().ok_or("no takeover in the run")?;
        assert_eq!(
            (cache.sessions, takeover.state, takeover.method),
            (
                Some(Sessions::Preserved),
                StepState::Succeeded,
                Some(TakeoverMethod::Failover)
            )
        );
        assert!(takeover.target_offset >= cache.source_offset && cache.source_offset.is_some());
        let group = wait_until_ready_at(stack, target).await?;
        assert_eq!(role(&group, source), Some(CacheSiteRole::Replica));
        // Clients of the demoted cache were disconnected and find the new master (report B67).
        wait_for_session_writes(&sessions).await?;
    }
    let report = sessions.stop(stack, "iad").await?;
    println!("{report:?}");
    assert_eq!(report.lost(), 0, "{report:?}");
    let report = stack.verify_ledger(ledger).await?;
    assert!(report.is_clean(), "{:?}", report.reasons);
    Ok(())
}

/// A Dragonfly replica takes over, the old master exits, and its replacement is attached as a replica even though it
/// loaded an old snapshot.
/// spec: PF-DFY-03, PF-TOP-08
#[tokio::test(flavor = "multi_thread")]
async fn a_dragonfly_takes_over_and_its_old_site_is_attached_again() -> TestResult {
    let stack = up("cache-df", CacheImplementation::any_dragonfly(), "Fail").await?;
    let sessions = stack.start_sessions()?;
    wait_for_session_writes(&sessions).await?;
    stack.query_cache::<()>("iad", &["SAVE"]).await?;
    let run = fail_over_to(&stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let takeover = run.dragonfly.as_ref().and_then(|cache| cache.takeover.as_ref());
    assert_eq!(
        takeover.and_then(|takeover| takeover.method),
        Some(TakeoverMethod::ReplTakeover)
    );
    // Only the stand-in logs its commands.
    if CacheImplementation::any_dragonfly() == CacheImplementation::StandIn {
        assert_eq!(count_takeover_commands(&stack, "pdx")?, 1);
    }
    let old = ProcessName::valkey("iad");
    let ended = async || Ok((stack.lab().process_state(&old)? == ProcessState::Stopped).then_some(()));
    eventually("the end of the former master", WAIT_TIMEOUT, ended).await?;
    stack.lab().start(&old).await?;
    let group = wait_until_ready_at(&stack, "pdx").await?;
    assert_eq!(group.status.dragonfly.ok_or("no cache status")?.message, "");
    let report = sessions.stop(&stack, "iad").await?;
    println!("{report:?}");
    assert!(report.acknowledged > 50 && report.lost() == 0, "{report:?}");
    stack.down().await?;
    Ok(())
}

/// A takeover whose reply is missing, late or lost is recorded as failed and not retried; MySQL still fails over in
/// time, and the Service routes to the actual master.
/// spec: PF-DFY-04, PF-DFY-07, PF-DFY-08. report: B64, B65
#[tokio::test(flavor = "multi_thread")]
async fn an_unconfirmed_takeover_is_recorded_as_failed() -> TestResult {
    for (manner, leads) in [("never", "iad"), ("late:20000", "pdx"), ("unheard", "pdx")] {
        let stack = up(
            &format!("cache-{}", &manner[..4]),
            CacheImplementation::StandIn,
            "Proceed",
        )
        .await?;
        let ledger = stack.start_ledger().await?;
        stack
            .query_cache::<()>("pdx", &["CONFIG", "SET", "stand-in-takeover-reply", manner])
            .await?;
        let run = fail_over_to(&stack, "pdx").await?;
        assert_eq!(
            outcome_and_reason(&run),
            Some((Outcome::Succeeded, None)),
            "{manner}: {run:#?}"
        );
        let cache = run.dragonfly.as_ref().ok_or("no cache in the run")?;
        assert_eq!(
            (cache.reason, cache.takeover.as_ref().map(|takeover| takeover.state)),
            (Some(Reason::DragonflyPromotionFailed), Some(StepState::Failed)),
            "{manner}"
        );
        let timeline = stack.timeline(run.run_id).await?;
        let held = timeline
            .between(Phase::PromotingDragonfly, Phase::Promoting)
            .ok_or("no takeover phase")?;
        println!("{manner}: the takeover held the run up for {held:?}");
        // One second for the takeover, half a second for its reply, plus the surrounding polls.
        assert!(held < Duration::from_secs(2 + 5), "{manner}: {held:?}");
        assert_eq!(cache.sessions, None, "{manner}");
        if manner != "late:20000" {
            wait_for_service_target(&stack, leads).await?;
        }
        // The reconciler must not repeat the takeover either, once it has seen the outcome.
        let outcome = if leads == "pdx" {
            CacheSiteRole::Master
        } else {
            CacheSiteRole::Unreachable
        };
        let is_settled = |group: &Group| role(group, "pdx") == Some(outcome);
        stack
            .wait_until("the outcome in the cache's status", WAIT_TIMEOUT, is_settled)
            .await?;
        assert_eq!(count_takeover_commands(&stack, "pdx")?, 1, "{manner}");
        let report = stack.verify_ledger(ledger).await?;
        assert!(report.is_clean(), "{manner}: {:?}", report.reasons);
        stack.down().await?;
    }
    Ok(())
}

/// Under `Fail`, an unconfirmed takeover rolls MySQL back and leaves the active site unchanged. spec: PF-DFY-08
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_takeover_rolls_back_under_fail() -> TestResult {
    let stack = up("cache-fail", CacheImplementation::StandIn, "Fail").await?;
    stack
        .query_cache::<()>("pdx", &["CONFIG", "SET", "stand-in-takeover-reply", "never"])
        .await?;
    let run = fail_over_to(&stack, "pdx").await?;
    let expected = (Outcome::RolledBack, Some(Reason::DragonflyPromotionFailed));
    assert_eq!(outcome_and_reason(&run), Some(expected), "{run:#?}");
    assert_eq!(stack.active_site().await?, "iad");
    assert_eq!(run.dragonfly.and_then(|cache| cache.sessions), None, "nothing was lost");
    wait_for_service_target(&stack, "iad").await?;
    assert_eq!(count_takeover_commands(&stack, "pdx")?, 1);
    stack.down().await?;
    Ok(())
}

/// A dragonfly-promoter that is killed during a takeover does not retry it, and records it as failed because the
/// outcome is unknown, even though the takeover succeeds.
/// spec: PF-DFY-04, PF-DFY-06. report: B64
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_promoter_does_not_retry_the_takeover() -> TestResult {
    let stack = up("cache-restart", CacheImplementation::StandIn, "Proceed").await?;
    stack
        .query_cache::<()>("iad", &["CONFIG", "SET", "stand-in-takeover-delay-ms", "700"])
        .await?;
    let asked = stack.request_failover("pdx").await?;
    let is_asked = async || Ok((count_takeover_commands(&stack, "pdx")? > 0).then_some(()));
    eventually("the takeover", WAIT_TIMEOUT, is_asked).await?;
    stack.restart(Component::DragonflyPromoter).await?;
    let group = stack.wait_for_end(&asked, RUN_TIMEOUT).await?;
    let run = asked.run(&group).ok_or("no run")?;
    assert_eq!(outcome_and_reason(run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let cache = run.dragonfly.as_ref().ok_or("no cache in the run")?;
    assert_eq!(cache.reason, Some(Reason::DragonflyPromotionFailed));
    // Absent or `Lost`, depending on whether the takeover is over when the new process polls.
    assert_ne!(cache.sessions, Some(Sessions::Preserved));
    wait_for_service_target(&stack, "pdx").await?;
    assert_eq!(count_takeover_commands(&stack, "pdx")?, 1);
    stack.down().await?;
    Ok(())
}

/// A dead cache master is replaced by its replica without moving the MySQL primary, while a frozen one keeps its role.
/// report: B66
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cache_is_replaced_and_a_frozen_one_is_not() -> TestResult {
    let stack = up("cache-dead", CacheImplementation::any_dragonfly(), "Proceed").await?;
    let old = ProcessName::valkey("iad");
    for number in 0..20 {
        let key = format!("session:{number}");
        stack.query_cache::<()>("iad", &["SET", &key, "1"]).await?;
    }
    // The cache replicates asynchronously, so any data still unsent at the freeze would be lost.
    let all = async || Ok((stack.query_cache::<u64>("pdx", &["DBSIZE"]).await? >= 20).then_some(()));
    eventually("every session at the replica", WAIT_TIMEOUT, all).await?;
    stack.lab().pause(&old).await?;
    stack
        .wait_until("a word about the frozen cache", WAIT_TIMEOUT, |group| {
            let status = group.status.dragonfly.as_deref();
            status.is_some_and(|status| status.message.contains("may still be running"))
        })
        .await?;
    tokio::time::sleep(Duration::from_secs(8)).await;
    let role: Vec<redis::Value> = stack.query_cache("pdx", &["ROLE"]).await?;
    assert_eq!(role.len(), 4, "still a replica");
    stack.lab().kill(&old).await?;
    stack
        .wait_until("the replica leading", WAIT_TIMEOUT, |group| {
            let status = group.status.dragonfly.as_deref();
            status.is_some_and(|status| status.active_site.as_ref().is_some_and(|site| site.as_str() == "pdx"))
        })
        .await?;
    wait_for_service_target(&stack, "pdx").await?;
    assert_eq!(stack.active_site().await?, "iad", "MySQL stays");
    let kept: u64 = stack.query_cache("pdx", &["DBSIZE"]).await?;
    assert_eq!(kept, 20);
    stack.down().await?;
    Ok(())
}

/// When the new master restarts with its original configuration, as a container does, the two caches replicate from
/// each other; within seconds one of them becomes master, with every session.
/// spec: X-CCH-01
async fn a_ring_of_caches_gets_a_master(stack: &Stack) -> TestResult {
    let sessions = stack.start_sessions()?;
    wait_for_session_writes(&sessions).await?;
    let run = fail_over_to(stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    wait_for_session_writes(&sessions).await?;
    let leads = |group: &Group| {
        let status = group.status.dragonfly.as_deref();
        let ready = status.filter(|status| status.phase == CachePhase::Ready);
        ready.and_then(|status| status.active_site.clone())
    };
    let leads_at_pdx = |group: &Group| leads(group).is_some_and(|site| site.as_str() == "pdx");
    stack
        .wait_until("the cache leading at pdx", WAIT_TIMEOUT, leads_at_pdx)
        .await?;
    let cache = ProcessName::valkey("pdx");
    stack.lab().kill(&cache).await?;
    stack.lab().start(&cache).await?;
    let began = Instant::now();
    wait_for_session_writes(&sessions).await?;
    println!("sessions were written again after {:?}", began.elapsed());
    let group = stack
        .wait_until("a cache that leads", WAIT_TIMEOUT, |group| leads(group).is_some())
        .await?;
    let site = leads(&group).ok_or("no cache leads")?;
    let report = sessions.stop(stack, site.as_str()).await?;
    println!("{report:?}");
    assert_eq!(report.lost(), 0, "{report:?}");
    Ok(())
}

/// The master leaves a terminating pod with every session, and applications have a user that cannot change roles.
#[tokio::test(flavor = "multi_thread")]
async fn the_master_leaves_a_terminating_pod() -> TestResult {
    let stack = up("cache-drain", CacheImplementation::Valkey, "Fail").await?;
    let patch = r#"{"stringData":{"app-password":"secret"}}"#;
    stack
        .kubectl(["patch", "secret/orders-cache", "--patch", patch])
        .await?;
    stack.restart(bloodraven_stack::Component::DragonflyPromoter).await?;
    let sessions = stack.start_sessions()?;
    wait_until_ready_at(&stack, "iad").await?;
    crate::fleet::handover::begin_termination(&stack, "pod/dragonfly-orders-iad-0").await?;
    wait_until_ready_at(&stack, "pdx").await?;
    stack.lab().stop(&ProcessName::valkey("iad")).await?;
    wait_for_session_writes(&sessions).await?;
    assert_eq!(sessions.stop(&stack, "pdx").await?.lost(), 0);
    assert_eq!(stack.active_site().await?, "iad");

    let client = redis::Client::open(format!(
        "redis://bloodraven-app:secret@{}",
        super::address(&stack, "pdx")?
    ))?;
    let mut app = client.get_multiplexed_async_connection().await?;
    for (command, is_allowed) in [
        ("SET a 1", true),
        ("PUBLISH a 1", true),
        ("INFO", true),
        ("REPLICAOF NO ONE", false),
        ("FAILOVER", false),
        ("CONFIG GET masterauth", false),
        ("ACL LIST", false),
        ("SHUTDOWN", false),
    ] {
        let answer = redis::Cmd::new()
            .arg(Vec::from_iter(command.split(' ')))
            .exec_async(&mut app)
            .await;
        assert_eq!(
            answer.err().as_ref().and_then(|error| error.code()),
            (!is_allowed).then_some("NOPERM"),
            "{command}"
        );
    }
    Ok(stack.down().await?)
}
