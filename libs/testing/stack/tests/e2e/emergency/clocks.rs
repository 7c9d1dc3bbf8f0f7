//! The wall clock of one host is stepped forward and back by an hour.

use std::assert_matches;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::{Part, SilentProgress, Wait, WallClock, install};
use bloodraven_stack::{CONTROLLERS, Component, FIRST_SIDECAR, SiteLink, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::EmergencyPhase;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::ListParams;

use crate::emergency::fixture::{
    DR_SITE, EMERGENCY_TIMEOUT, FIRST, Fixture, SECOND, TestResult, assert_loss_within_divergence, assert_one_writer,
    is_writable, print_summary,
};
use crate::support::{eventually, now};

const HOUR: Duration = Duration::from_secs(3600);
/// An hour forward, then back. A clock behind real time would reject the lab's certificates as not yet valid.
const CLOCK_STEPS: [Duration; 2] = [HOUR, Duration::ZERO];
/// Timeout for the controllers to renew their Leases with the stepped clock.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than a lease, so a component that measured time by the wall clock would have acted by then.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(13);
/// The longest gap between writes that an application does not notice as an outage.
const MAX_WRITE_GAP: Duration = Duration::from_secs(3);
/// Timeout for the guard to fence after its sidecar dies: the rest of the lease, plus slack for a busy machine.
const GUARD_FENCE_TIMEOUT: Duration = Duration::from_secs(12);

fn options(hint: &str) -> TestResult<StackOptions> {
    install(&[Part::Faketime], &SilentProgress)?;
    Ok(StackOptions::for_test(hint).with_async().with_cooldown().with_clocks())
}

/// Stepping the clock of the primary's sidecar an hour forward and back causes no promotion or write outage, and the
/// guard still fences in time when the sidecar then dies.
/// spec: X-LEASE-01, X-LEASE-03, SB-01. report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_tolerates_clock_steps() -> TestResult {
    let fixture = Fixture::start(options("clock-primary")?).await?;
    for step in CLOCK_STEPS {
        fixture.stack.lab().wall_clock(FIRST_SIDECAR)?.set_ahead(step)?;
        tokio::time::sleep(OBSERVATION_PERIOD).await;
        assert_eq!(fixture.stack.read_group().await?.status.emergency, None, "{step:?}");
        assert!(is_writable(&fixture.stack, FIRST).await?, "{step:?}");
    }
    let estimated = fixture
        .stack
        .sidecar_logs(FIRST)
        .iter()
        .any(|line| line.message.contains("stepped back"));
    assert!(estimated, "the step back was seen");
    let wait = Wait::new("the guard's fence", GUARD_FENCE_TIMEOUT).every(Duration::from_millis(20));
    fixture.stack.kill_sidecar(FIRST).await?;
    while is_writable(&fixture.stack, FIRST).await? {
        wait.retry().await?;
    }
    let (stack, report) = fixture.verify_ledger(FIRST, &[SECOND, DR_SITE]).await?;
    assert!(report.is_clean(), "{:?}", report.reasons);
    let longest = report
        .outages
        .iter()
        .filter(|outage| outage.ended)
        .map(|outage| outage.ms);
    let longest = Duration::from_secs_f64(longest.fold(0.0, f64::max) / 1000.0);
    assert!(longest < MAX_WRITE_GAP, "{longest:?}");
    stack.down().await?;
    Ok(())
}

/// Stepping the controllers' clock an hour forward does not shorten the wait for a partitioned primary's lease, so two
/// servers never accept writes at once.
/// spec: X-LEASE-01, SB-01. report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_is_not_shortened_by_a_step_ahead() -> TestResult {
    let [ahead, _] = CLOCK_STEPS;
    Box::pin(assert_full_lease_wait(
        Fixture::start(options("clock-ahead")?.with_lines()).await?,
        ahead,
    ))
    .await
}

/// Stepping the controllers' clock an hour back does not prolong the wait for a partitioned primary's lease.
/// spec: X-LEASE-01, SB-01. report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_is_not_prolonged_by_a_step_back() -> TestResult {
    let [ahead, back] = CLOCK_STEPS;
    let fixture = Fixture::start(options("clock-behind")?.with_lines()).await?;
    fixture.stack.lab().wall_clock(CONTROLLERS)?.set_ahead(ahead)?;
    wait_for_clock_step(&fixture.stack).await?;
    Box::pin(assert_full_lease_wait(fixture, back)).await
}

/// Waits until every controller has renewed its Lease with the advanced clock.
async fn wait_for_clock_step(stack: &Stack) -> TestResult {
    let api: Api<Lease> = Api::namespaced(stack.lab().kube_client("admin").await?, "bloodraven-system");
    eventually("the Leases of a later time", RENEWAL_TIMEOUT, async || {
        let ahead = now().after(HOUR / 2).inner();
        let leases = api.list(&ListParams::default()).await?.items;
        let renewed = |lease: &Lease| {
            lease
                .spec
                .as_ref()
                .and_then(|spec| spec.renew_time.as_ref())
                .map(|time| bloodraven_crd::from_api_time(time.0).inner())
        };
        let all = leases
            .iter()
            .all(|lease| renewed(lease).is_some_and(|time| time > ahead));
        Ok((all && !leases.is_empty()).then_some(()))
    })
    .await
}

async fn assert_full_lease_wait(mut fixture: Fixture, step: Duration) -> TestResult {
    fixture.stack.site_links()?.cut(&SiteLink::ALL);
    let waits = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.phase == EmergencyPhase::WaitingForLease)
    };
    fixture
        .stack
        .wait_until("the wait for the lease", EMERGENCY_TIMEOUT, waits)
        .await?;
    let revoked = Instant::now();
    fixture.stack.lab().wall_clock(CONTROLLERS)?.set_ahead(step)?;
    let run = fixture.wait_for_promotion().await?;
    println!("promoted {:?} after the revocation was recorded", revoked.elapsed());
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert_matches!(proof, Some(StopProof::LeaseEnded { .. }), "{run:#?}");
    let (stack, report) = fixture.verify_ledger(SECOND, &[]).await?;
    print_summary("cut, and the waiting host's clock stepped", &run, &report);
    assert_one_writer(&report);
    assert_loss_within_divergence(&stack, &report, FIRST, SECOND).await?;
    let kept = stack
        .pids(Component::StatusWriter)
        .into_iter()
        .flat_map(WallClock::shared_memory);
    let kept: Vec<PathBuf> = kept.collect();
    assert!(
        kept.iter().all(|file| file.exists()),
        "{kept:?} is what its clock is in"
    );
    stack.down().await?;
    assert!(!kept.iter().any(|file| file.exists()), "{kept:?} stays behind");
    Ok(())
}
