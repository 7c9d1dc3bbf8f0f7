//! The wall clock of one host is stepped forward and back by an hour.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::{Part, SilentProgress, WallClock, install};
use bloodraven_stack::{CONTROLLERS, FIRST_SIDECAR, Line, Program, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::EmergencyPhase;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::ListParams;

use crate::emergency::scene::{
    COPY, FIRST, SECOND, Scene, TestResult, is_writable, lost_no_more_than_diverged, one_writer, outage_within, tell,
};
use crate::support::{eventually, now};

const HOUR: Duration = Duration::from_secs(3600);
/// An hour forward, then back. A clock behind real time would reject the lab's certificates as not yet valid.
const STEPS: [Duration; 2] = [HOUR, Duration::ZERO];
/// Timeout for the controllers to renew their Leases with the stepped clock.
const SEEN: Duration = Duration::from_secs(20);
/// Longer than a lease, so a component that measured time by the wall clock would have acted by then.
const LOOK_ON: Duration = Duration::from_secs(13);
/// The default lease plus five seconds.
const BOUND: Duration = Duration::from_secs(15);
/// The longest gap between writes that an application does not notice as an outage.
const UNNOTICED: Duration = Duration::from_secs(3);
/// Timeout for the guard to fence after its sidecar dies: the rest of the lease, plus slack for a busy machine.
const GUARD: Duration = Duration::from_secs(12);

fn options(hint: &str) -> TestResult<StackOptions> {
    install(&[Part::Faketime], &SilentProgress)?;
    Ok(StackOptions::for_test(hint).with_defaults().with_clocks())
}

/// Stepping the clock of the primary's sidecar an hour forward and back causes no promotion or write outage, and the
/// guard still fences in time when the sidecar then dies.
/// spec: X-LEASE-01, X-LEASE-03, SB-01. report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_with_a_stepped_clock_goes_on() -> TestResult {
    let scene = Scene::set(options("clock-primary")?).await?;
    for step in STEPS {
        scene.stack.lab().wall_clock(FIRST_SIDECAR)?.set_ahead(step)?;
        tokio::time::sleep(LOOK_ON).await;
        assert_eq!(scene.stack.record().await?.status.emergency, None, "{step:?}");
        assert!(is_writable(&scene.stack, FIRST).await?, "{step:?}");
    }
    let reckoned = scene
        .stack
        .sidecar_logs(FIRST)
        .iter()
        .any(|line| line.message.contains("stepped back"));
    assert!(reckoned, "the step back was seen");
    let dead = Instant::now();
    scene.stack.kill_sidecar(FIRST).await?;
    while is_writable(&scene.stack, FIRST).await? {
        assert!(dead.elapsed() < GUARD, "the guard does not fence");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (stack, report) = scene.judged(FIRST, &[SECOND, COPY]).await?;
    assert!(report.is_clean(), "{:?}", report.reasons);
    let longest = report
        .outages
        .iter()
        .filter(|outage| outage.ended)
        .map(|outage| outage.ms);
    let longest = Duration::from_secs_f64(longest.fold(0.0, f64::max) / 1000.0);
    assert!(longest < UNNOTICED, "{longest:?}");
    stack.down().await?;
    Ok(())
}

/// Stepping the controllers' clock an hour forward does not shorten the wait for a partitioned primary's lease, so two
/// servers never accept writes at once.
/// spec: X-LEASE-01, SB-01. report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_is_not_shortened_by_a_step_ahead() -> TestResult {
    let [ahead, _] = STEPS;
    waits_in_full(Scene::set(options("clock-ahead")?.with_lines()).await?, ahead).await
}

/// Stepping the controllers' clock an hour back does not prolong the wait for a partitioned primary's lease.
/// spec: X-LEASE-01, SB-01. report: B42
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_is_not_prolonged_by_a_step_back() -> TestResult {
    let [ahead, back] = STEPS;
    let scene = Scene::set(options("clock-behind")?.with_lines()).await?;
    scene.stack.lab().wall_clock(CONTROLLERS)?.set_ahead(ahead)?;
    sees_the_step(&scene.stack).await?;
    waits_in_full(scene, back).await
}

/// Waits until every controller has renewed its Lease with the advanced clock.
async fn sees_the_step(stack: &Stack) -> TestResult {
    let api: Api<Lease> = Api::namespaced(stack.lab().kube_client("admin").await?, "bloodraven-system");
    eventually("the Leases of a later time", SEEN, async || {
        let ahead = now().after(HOUR / 2).inner();
        let leases = api.list(&ListParams::default()).await?.items;
        let renewed = |lease: &Lease| {
            lease
                .spec
                .as_ref()
                .and_then(|spec| spec.renew_time.as_ref())
                .map(|time| time.0)
        };
        let all = leases
            .iter()
            .all(|lease| renewed(lease).is_some_and(|time| time > ahead));
        Ok((all && !leases.is_empty()).then_some(()))
    })
    .await
}

async fn waits_in_full(mut scene: Scene, step: Duration) -> TestResult {
    scene.stack.lines()?.cut(&Line::ALL);
    let waits = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.phase == EmergencyPhase::WaitingForLease)
    };
    scene.stack.wait_until("the wait for the lease", BOUND, waits).await?;
    let revoked = Instant::now();
    scene.stack.lab().wall_clock(CONTROLLERS)?.set_ahead(step)?;
    let run = scene.promoted().await?;
    println!("promoted {:?} after the revocation was recorded", revoked.elapsed());
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert!(matches!(proof, Some(StopProof::LeaseEnded { .. })), "{run:#?}");
    let (stack, report) = scene.judged(SECOND, &[]).await?;
    tell("cut, and the waiting host's clock stepped", &run, &report);
    one_writer(&report);
    outage_within(&report, BOUND);
    lost_no_more_than_diverged(&stack, &report, FIRST, SECOND).await?;
    let kept = stack
        .pids(Program::StatusWriter)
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
