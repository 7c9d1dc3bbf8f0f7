//! Clients behind `bloodraven-proxy` and behind HAProxy, during real failovers.

mod haproxy;

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};

use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason, WaitReason};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::json;

use self::haproxy::Haproxy;
use crate::support::{
    RUN_TIMEOUT, TestResult, eventually, mysqld, outcome_and_reason, plugin, run_failover, verify_ledger,
    wait_for_phase, wait_for_run, wait_for_write,
};

/// Writers behind a proxy get no error in planned failovers that wait, fail or succeed, an idle session survives an
/// emergency failover, and HAProxy follows the roles throughout.
#[tokio::test(flavor = "multi_thread")]
async fn proxied_clients_get_no_errors() -> TestResult {
    let options = StackOptions::for_test("proxy").with_proxies(2);
    let stack = Stack::up(options.with_spec("plannedFailover", json!({ "fenceGrace": "3s" }))).await?;
    stack.wait_until_settled().await?;
    let haproxy = Haproxy::start(&stack)?;
    haproxy.wait_for_routes(&stack, "iad", &["pdx", "ord"]).await?;
    let ledger = stack.start_ledger_with(&stack.proxied_ledger_options()).await?;
    haproxy::lag_is_bounded(&stack).await?;

    a_pinned_session_delays_admission(&stack).await?;
    haproxy.wait_for_routes(&stack, "pdx", &["iad", "ord"]).await?;
    overlapping_transactions_roll_the_run_back(&stack).await?;
    end_blockers_gives_up_a_pinned_session(&stack).await?;
    a_frozen_proxy_does_not_stop_the_run(&stack).await?;
    wait_for_write(&ledger).await?;
    let report = verify_ledger(&stack, ledger).await?;
    assert!(report.errors.is_empty() && report.per_server.len() == 2, "{report}");

    an_idle_session_survives_an_emergency(&stack).await?;
    haproxy.wait_for_routes(&stack, "iad", &["ord"]).await?;
    stack.stop(Component::Proxy).await?;
    let logged = format!("{:?}", stack.logs(Component::Proxy));
    assert!(!logged.contains(&stack.lab().credentials().app.password));
    Ok(stack.down().await?)
}

/// The fence waits beyond `fenceGrace` for a proxy that reports that its clients have not paused for that long.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_proxy_gets_its_whole_grace_period() -> TestResult {
    // Its time is so far ahead that the report stays fresh even if the next one is delayed.
    const REPORT: &str = "SET @bloodraven_proxy = CONCAT(CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS UNSIGNED) + 700, ' holding\nlate'); DO SLEEP(0.05)";
    let mut options = StackOptions::for_test("late-proxy").with_spec("plannedFailover", json!({ "fenceGrace": "1s" }));
    options.lab.performance_schema = true;
    let stack = Stack::up(options).await?;
    let mut proxy = stack.lab().mysql(&stack.wait_until_settled().await?).await?;
    proxy
        .query_drop(format!("DO GET_LOCK('bloodraven.proxy.0', 0); {REPORT}"))
        .await?;
    let asked = stack.request_failover_by_api("pdx").await?;
    let is_fencing = AtomicBool::new(false);
    let keep_reporting = async {
        let mut reports = 0;
        while reports < 50 {
            proxy.query_drop(REPORT).await?;
            reports += u32::from(is_fencing.load(Ordering::Relaxed));
        }
        assert_eq!(proxy.query_first("SELECT @@read_only").await?, Some(false));
        TestResult::Ok(proxy.disconnect().await?)
    };
    let begin = async {
        wait_for_phase(&stack, &asked, Phase::Fencing).await?;
        is_fencing.store(true, Ordering::Relaxed);
        Ok(())
    };
    tokio::try_join!(keep_reporting, begin)?;
    assert_succeeded(&wait_for_run(&stack, &asked, RUN_TIMEOUT).await?);
    Ok(stack.down().await?)
}

/// A session on the second proxy, which the ledger does not use, once the group has settled.
async fn connect(stack: &Stack, setup: &str) -> TestResult<Conn> {
    stack.wait_until_settled().await?;
    let address = stack.proxy_addresses().pop().ok_or("no proxy")?;
    let mut client = Conn::new(stack.lab().mysql_opts_at(address, MysqlAccount::App)).await?;
    client.query_drop(setup).await?;
    Ok(client)
}

#[track_caller]
fn assert_succeeded(run: &PlannedFailover) {
    assert_eq!(run.phase, Phase::Succeeded, "{run:#?}");
}

/// The dry run and admission name a lock and a long transaction, and the run proceeds once both have ended.
async fn a_pinned_session_delays_admission(stack: &Stack) -> TestResult {
    let mut locker = connect(stack, "CREATE TABLE t (n INT PRIMARY KEY); DO GET_LOCK('job', 0)").await?;
    let mut long = connect(stack, "BEGIN; INSERT INTO t VALUES (1)").await?;
    let names_both = |text: &str| text.contains("GET_LOCK('job')") && text.contains("session with an open transaction");
    eventually("the dry run naming both sessions", RUN_TIMEOUT, async || {
        let (code, output) = plugin(stack, &["promote", "orders", "pdx", "--dry-run", "--output", "json"]).await?;
        if code == Some(1) && names_both(&output) {
            Ok(Some(()))
        } else {
            Err(output.into())
        }
    })
    .await?;
    let asked = stack.request_failover("pdx").await?;
    let waits = |group: &Group| {
        asked.run(group).is_some_and(|run| {
            run.admission.wait_reason == Some(WaitReason::FenceWouldBlock)
                && run.admission.wait_detail.as_deref().is_some_and(names_both)
        })
    };
    stack
        .wait_until("admission naming both sessions", RUN_TIMEOUT, waits)
        .await?;
    locker.query_drop("DO RELEASE_LOCK('job')").await?;
    long.query_drop("COMMIT").await?;
    assert_succeeded(&wait_for_run(stack, &asked, RUN_TIMEOUT).await?);
    let written = long.query_drop("INSERT INTO t VALUES (2)").await;
    Ok(written.map_err(|error| format!("the session did not survive the failover: {error}"))?)
}

/// A client that always has a transaction open on one of two connections fails the fence by name, and gets no error.
async fn overlapping_transactions_roll_the_run_back(stack: &Stack) -> TestResult {
    let (mut outer, mut inner) = (connect(stack, "DO 1").await?, connect(stack, "DO 1").await?);
    let asked = stack.request_failover("iad").await?;
    let nested = async {
        // Each transaction is too short for admission, and the next one begins before it ends, on the other connection.
        outer.query_drop("BEGIN").await?;
        while asked
            .run(&stack.read_group().await?)
            .is_none_or(|run| run.result.is_none())
        {
            inner.query_drop("BEGIN; SELECT COUNT(*) FROM t").await?;
            outer.query_drop("DO SLEEP(0.05); COMMIT").await?;
            std::mem::swap(&mut outer, &mut inner);
        }
        TestResult::Ok(outer.query_drop("INSERT INTO t VALUES (3); COMMIT").await?)
    };
    let (run, ()) = tokio::try_join!(wait_for_run(stack, &asked, RUN_TIMEOUT), nested)?;
    assert_eq!(
        outcome_and_reason(&run),
        Some((Outcome::RolledBack, Some(Reason::FenceFailed))),
        "{run:#?}"
    );
    assert!(run.message.contains("an open transaction"), "{}", run.message);
    Ok(())
}

/// With `endBlockers`, a transaction that commits during the hold succeeds, and a pinned session is listed and closed.
async fn end_blockers_gives_up_a_pinned_session(stack: &Stack) -> TestResult {
    let mut pinned = connect(stack, "CREATE TEMPORARY TABLE scratch (n INT)").await?;
    let mut late = connect(stack, "BEGIN; INSERT INTO t VALUES (4)").await?;
    let asked = stack.request_failover_by_api("iad:endBlockers=true").await?;
    wait_for_phase(stack, &asked, Phase::Fencing).await?;
    late.query_drop("DO SLEEP(0.3); COMMIT").await?;
    let run = wait_for_run(stack, &asked, RUN_TIMEOUT).await?;
    assert_succeeded(&run);
    let ended = run.fence.ok_or("no fence")?.ended_sessions;
    assert_matches!(&ended[..], [only] if only.what.contains("a temporary table"),
        "{ended:?}");
    assert!(pinned.ping().await.is_err());
    Ok(late.ping().await?)
}

/// The fencer does not wait beyond the grace period for a proxy that has stopped responding.
async fn a_frozen_proxy_does_not_stop_the_run(stack: &Stack) -> TestResult {
    let mut open = connect(stack, "BEGIN; INSERT INTO t VALUES (5)").await?;
    let frozen = bloodraven_stack::Replica {
        program: Component::Proxy,
        number: 1,
    };
    stack.pause_replica(frozen)?;
    assert_succeeded(&run_failover(stack, "pdx").await?);
    stack.resume_replica(frozen)?;
    assert!(open.query_drop("COMMIT").await.is_err());
    Ok(())
}

/// After a crash of the primary, a statement waits for the new one, and an open transaction fails.
async fn an_idle_session_survives_an_emergency(stack: &Stack) -> TestResult {
    let mut idle = connect(stack, "SET time_zone = '+05:00'").await?;
    let mut open = connect(stack, "BEGIN; INSERT INTO t VALUES (6)").await?;
    stack.lab().kill(&mysqld("pdx")).await?;
    assert!(open.query_drop("COMMIT").await.is_err());
    let state = idle
        .query_first("SELECT @@time_zone, @@read_only, GROUP_CONCAT(n ORDER BY n) FROM t")
        .await?;
    assert_eq!(state, Some(("+05:00".to_owned(), 0, "1,2,3,4".to_owned())));
    Ok(())
}
