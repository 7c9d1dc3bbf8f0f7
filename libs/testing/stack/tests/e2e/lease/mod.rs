//! The write lease on real servers, with killed or paused sidecars, a killed mysqld and an API server outage. A client
//! that writes continuously records each acknowledgement.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod manual_unfence;

use std::time::{Duration, Instant};

use bloodraven_stack::lab::{AfterRejection, MysqlAccount, ProcessName, Wait, Writer, WriterOptions};
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::{Outcome, WaitReason};
use k8s_openapi::api::coordination::v1::Lease;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::support::{WAIT_TIMEOUT, eventually, outcome_and_reason, wait_for_run};

const FIRST: &str = "iad";
/// The guard's maximum `wait_timeout` with a 10 s lease, plus one second for the event.
const GUARD_FENCE_TIMEOUT: Duration = Duration::from_secs(9);
/// The default lease.
const LEASE_DURATION: Duration = Duration::from_secs(10);
/// Interval between writes, and therefore the resolution of the measured end of writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// Slack for a busy machine.
const SLACK: Duration = Duration::from_millis(700);

/// Starts MySQL, the API server and the sidecars, but no controller, so that only the lease decides.
async fn up(hint: &str) -> Stack {
    let options = StackOptions {
        programs: Vec::new(),
        ..StackOptions::for_test(hint).with_async().with_manual_rejoin()
    };
    Stack::up(options).await.unwrap()
}

async fn lease(stack: &Stack) -> (Option<String>, String) {
    let client = stack.lab().kube_client("admin").await.unwrap();
    let api: kube::Api<Lease> = kube::Api::namespaced(client, "default");
    let lease = api.get("mysql-orders-writer").await.unwrap();
    let state = lease.metadata.annotations.unwrap_or_default();
    let state = state
        .get("bloodraven.shipstream.io/write-lease")
        .cloned()
        .unwrap_or_default();
    (lease.spec.unwrap().holder_identity, state)
}

async fn fence_flags(stack: &Stack, site: &str) -> (bool, bool) {
    let mut connection = stack.lab().mysql(site).await.unwrap();
    let row: Option<(bool, bool)> = connection
        .query_first("SELECT @@GLOBAL.super_read_only, @@GLOBAL.offline_mode")
        .await
        .unwrap();
    row.unwrap()
}

/// Starts writing to the first site, and waits for the first acknowledgement.
async fn start_writer(stack: &Stack) -> Writer {
    let server = stack.lab().mysql_opts(FIRST, MysqlAccount::App).unwrap();
    let create = "CREATE TABLE IF NOT EXISTS written (id BIGINT AUTO_INCREMENT PRIMARY KEY)";
    let mut session = Conn::new(server.clone()).await.unwrap();
    session.query_drop(create).await.unwrap();
    session.disconnect().await.unwrap();
    let options = WriterOptions {
        interval: WRITE_INTERVAL,
        retry_interval: WRITE_INTERVAL,
        after_rejection: AfterRejection::Reconnect,
    };
    let writer = Writer::start(server, options, |_| "INSERT INTO written () VALUES ()".to_owned());
    writer.wait_for_writes(1, Duration::from_secs(5)).await.unwrap();
    writer
}

fn last_acknowledged_at(writer: &Writer) -> Instant {
    writer.log().acknowledged.last().unwrap().acknowledged_at
}

/// The longest time without an acknowledgement between `since` and now.
fn longest_gap(writer: &Writer, since: Instant) -> Duration {
    let log = writer.log();
    let times = log.acknowledged.iter().map(|write| write.acknowledged_at.max(since));
    let ends = times.clone().skip(1).chain([Instant::now()]);
    times.zip(ends).map(|(from, to)| to - from).max().unwrap()
}

/// Waits until no write has been acknowledged for 1.5 s, and returns the time of the last acknowledgement.
async fn wait_until_writes_stop(writer: &Writer, limit: Duration) -> Instant {
    let wait = Wait::new("writes to stop", limit).every(WRITE_INTERVAL);
    while last_acknowledged_at(writer).elapsed() < Duration::from_millis(1_500) {
        wait.retry().await.unwrap();
    }
    last_acknowledged_at(writer)
}

/// Asserts repeatedly, for `time`, that the site's `super_read_only` and `offline_mode` have the given values.
async fn assert_fence_stays(stack: &Stack, site: &str, super_read_only: bool, offline_mode: bool, time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        assert_eq!(
            fence_flags(stack, site).await,
            (super_read_only, offline_mode),
            "{site} after {:?}",
            began.elapsed()
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads a metric of the first site's sidecar. Returns NaN while the sidecar does not respond.
async fn metric(stack: &Stack, name: &str) -> f64 {
    let answer = stack.fetch_sidecar_admin(FIRST, "/metrics").await;
    let metrics = answer.map(|(_, metrics)| metrics).unwrap_or_default();
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.and_then(|value| value.parse().ok()).unwrap_or(f64::NAN)
}

/// Waits until the first site's sidecar holds the lease for its server.
async fn wait_for_lease_holder(stack: &Stack) {
    let api: kube::Api<Lease> = kube::Api::namespaced(stack.lab().kube_client("admin").await.unwrap(), "default");
    let held = eventually("a lease that is held", Duration::from_secs(20), async || {
        // A sidecar that has just started does not respond yet.
        let left = metric(stack, "bloodraven_sidecar_seconds_to_deadline").await;
        Ok(api.get_opt("mysql-orders-writer").await?.filter(|_| left > 7.0))
    });
    held.await.unwrap();
}

/// Waits until the lease is released and has no holder.
async fn wait_for_lease_release(stack: &Stack) {
    let released = async || Ok(Some(lease(stack).await).filter(|(_, state)| state == "Released"));
    let (holder, _) = eventually("the release", WAIT_TIMEOUT, released).await.unwrap();
    assert_eq!(holder, None);
}

/// X-LEASE-03, X-LEASE-06: when a killed sidecar loses its lock, mysqld fences itself shortly before the lease expires
/// and stays open to replicas. X-LEASE-05: the restarted sidecar counts the fence, with its cause, in its metrics.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_sidecar_fences_its_server() {
    let stack = up("sidecar-killed").await;
    let writer = start_writer(&stack).await;
    wait_for_lease_holder(&stack).await;
    // By then the guard's event has been reported twice.
    assert_fence_stays(&stack, FIRST, false, false, Duration::from_secs(3)).await;
    let killed = Instant::now();
    stack.kill_sidecar(FIRST).await.unwrap();
    let last = wait_until_writes_stop(&writer, Duration::from_secs(20)).await;
    let took = last.saturating_duration_since(killed);
    println!("sidecar SIGKILL: last acknowledgement {took:?} after it");
    assert!(took > Duration::from_secs(6) && took < LEASE_DURATION, "{took:?}");
    assert_eq!(fence_flags(&stack, FIRST).await, (true, false));
    stack.start_sidecar(FIRST).unwrap();
    let fences = "bloodraven_sidecar_fences_total{cause=\"guard\"}";
    let counted = async || Ok((metric(&stack, fences).await == 1.0).then_some(()));
    eventually("the count of the fence", LEASE_DURATION, counted)
        .await
        .unwrap();
    stack.down().await.unwrap();
}

/// X-LEASE-03, B42: the guard fences the server of a paused sidecar before the lease expires, and the resumed sidecar
/// releases the lease without unfencing.
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_sidecar_fences_its_server() {
    let stack = up("sidecar-paused").await;
    let writer = start_writer(&stack).await;
    wait_for_lease_holder(&stack).await;
    let paused = Instant::now();
    stack.pause_sidecar(FIRST).unwrap();
    let last = wait_until_writes_stop(&writer, Duration::from_secs(30)).await;
    let took = last.saturating_duration_since(paused);
    println!("sidecar SIGSTOP: last acknowledgement {took:?} after it");
    assert!(took <= GUARD_FENCE_TIMEOUT + SLACK, "{took:?}");
    assert!(took < LEASE_DURATION, "{took:?}");
    stack.resume_sidecar(FIRST).unwrap();
    wait_for_lease_release(&stack).await;
    assert_eq!(fence_flags(&stack, FIRST).await, (true, false));
    stack.down().await.unwrap();
}

/// X-LEASE-01: the sidecar releases the lease as soon as mysqld dies, so no controller has to wait for it to expire.
#[tokio::test(flavor = "multi_thread")]
async fn the_lease_of_a_killed_server_is_released() {
    let stack = up("server-killed").await;
    let writer = start_writer(&stack).await;
    wait_for_lease_holder(&stack).await;
    let (holder, state) = lease(&stack).await;
    assert_eq!(state, "Held");
    assert!(holder.is_some_and(|holder| holder.starts_with("iad/")));
    let killed = Instant::now();
    stack.lab().kill(&ProcessName::mysql(FIRST)).await.unwrap();
    wait_for_lease_release(&stack).await;
    println!("mysqld SIGKILL: the lease was released after {:?}", killed.elapsed());
    assert!(
        killed.elapsed() < Duration::from_secs(2) + SLACK,
        "{:?}",
        killed.elapsed()
    );
    drop(writer);
    // mysqld starts read-only, and the sidecar does not change that.
    stack.lab().start(&ProcessName::mysql(FIRST)).await.unwrap();
    assert_fence_stays(&stack, FIRST, true, false, Duration::from_secs(3)).await;
    stack.down().await.unwrap();
}

/// X-LEASE-02, B45: writes continue through a one-minute API server outage while every candidate's sidecar renews its
/// promise, and stop by the lease deadline once one of those sidecars is gone.
#[tokio::test(flavor = "multi_thread")]
async fn the_failsafe_needs_every_candidate() {
    let stack = up("failsafe").await;
    let writer = start_writer(&stack).await;
    wait_for_lease_holder(&stack).await;
    // Sidecars without a record of earlier promises make none for the length of a lease.
    assert_fence_stays(&stack, FIRST, false, false, LEASE_DURATION + Duration::from_secs(1)).await;
    let stopped = Instant::now();
    stack.lab().pause(&ProcessName::KubeApiserver).await.unwrap();
    while stopped.elapsed() < Duration::from_secs(60) {
        assert!(
            last_acknowledged_at(&writer).elapsed() < Duration::from_secs(3),
            "no write for 3 s after {:?}",
            stopped.elapsed()
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!(
        "API server stopped for 60 s: longest time without a write {:?}",
        longest_gap(&writer, stopped)
    );
    let cut = Instant::now();
    stack.kill_sidecar("pdx").await.unwrap();
    let last = wait_until_writes_stop(&writer, Duration::from_secs(30)).await;
    let took = last.saturating_duration_since(cut);
    println!("API server stopped and a candidate's sidecar gone: last acknowledgement {took:?} after it");
    assert!(took > Duration::from_secs(5) && took <= LEASE_DURATION, "{took:?}");
    stack.lab().resume(&ProcessName::KubeApiserver).await.unwrap();
    assert_eq!(fence_flags(&stack, FIRST).await, (true, false));
    stack.down().await.unwrap();
}

/// A planned failover moves the lease, and waits if the target could not hold it.
#[tokio::test(flavor = "multi_thread")]
async fn planned_runs_move_the_lease() {
    let options = StackOptions::for_test("lease-planned").with_async();
    let stack = Stack::up(options).await.unwrap();
    the_lease_follows_the_primary_role(&stack).await;
    a_target_without_its_sidecar_is_not_ready(&stack).await;
    stack.down().await.unwrap();
}

/// X-LEASE-01, X-LEASE-03, SB-01: in a planned failover and failback the lease follows the primary role, with no lost
/// write, no second writer and no fence on the new primary.
async fn the_lease_follows_the_primary_role(stack: &Stack) {
    let ledger = stack.start_ledger().await.unwrap();
    for target in ["pdx", "iad"] {
        let asked = stack.request_failover(target).await.unwrap();
        let run = wait_for_run(stack, &asked, Duration::from_secs(60)).await.unwrap();
        assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
        let moved = eventually("the lease at the target", Duration::from_secs(5), async || {
            let (holder, state) = lease(stack).await;
            Ok(holder.filter(|holder| state == "Held" && holder.starts_with(&format!("{target}/"))))
        });
        moved.await.unwrap();
        // Long enough for an unrenewed deadline to pass and for the guard to act.
        assert_fence_stays(stack, target, false, false, LEASE_DURATION + Duration::from_secs(2)).await;
    }
    let report = stack.verify_ledger(ledger).await.unwrap();
    println!("{report}");
    assert!(report.is_clean(), "{:?}", report.reasons);
}

/// X-LEASE-03: a request for a target whose sidecar is dead waits, reports why, and continues once the sidecar is back.
async fn a_target_without_its_sidecar_is_not_ready(stack: &Stack) {
    stack.kill_sidecar("pdx").await.unwrap();
    let asked = stack.request_failover("pdx").await.unwrap();
    let waiting = stack
        .wait_until("the wait", Duration::from_secs(20), |group| {
            let admission = asked.run(group).map(|run| &run.admission);
            admission.is_some_and(|admission| admission.wait_reason == Some(WaitReason::TargetNotReady))
        })
        .await
        .unwrap();
    let detail = asked
        .run(&waiting)
        .and_then(|run| run.admission.wait_detail.clone())
        .unwrap();
    assert!(
        detail.contains("guard's lock") || detail.contains("sidecar"),
        "{detail}"
    );
    stack.start_sidecar("pdx").unwrap();
    let group = stack.wait_for_end(&asked, Duration::from_secs(60)).await.unwrap();
    let outcome = asked.run(&group).unwrap().result.as_ref().map(|result| result.outcome);
    assert_eq!(outcome, Some(Outcome::Succeeded));
}
