//! Deployment holds and claims on real servers, through kubectl: which operations they block or defer, and how they
//! end.

use std::process::Output;
use std::time::{Duration, Instant};

use bloodraven_stack::{FailoverRequest, Stack, StackOptions};
use bloodraven_types::enums::DeferReason;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Outcome, Phase, WaitReason};
use kube::Api;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};

use crate::sizes;
use crate::support::{TestResult, eventually, wait_for_event};

const HOLD_ARGUMENTS: [&str; 6] = ["--operation", "deploy", "--instance", "web", "--owner", "ci"];

/// Runs the plugin with the RBAC permissions of `identity`.
async fn plugin_as(stack: &Stack, identity: &str, arguments: &[&str]) -> TestResult<(Option<i32>, String)> {
    let mut command = stack.kubectl_command()?;
    command.env("KUBECONFIG", stack.lab().kubeconfig(identity)?);
    let Output { status, stdout, stderr } = command
        .args(["bloodraven", "--namespace", "default"])
        .args(arguments)
        .output()
        .await?;
    Ok((
        status.code(),
        String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned(),
    ))
}

async fn run_as_claimant(stack: &Stack, arguments: &[&str]) -> TestResult<(Option<i32>, String)> {
    plugin_as(stack, "bloodraven-claimant", arguments).await
}

async fn run_as_deployer(stack: &Stack, verb: &str, more: &[&str]) -> TestResult<(Option<i32>, String)> {
    let arguments = [&[verb, "orders"], &HOLD_ARGUMENTS[..], more].concat();
    plugin_as(stack, "bloodraven-deployer", &arguments).await
}

/// Returns the name of the hold's Lease as kubectl prints it, or an empty string if the Lease does not exist.
async fn lease(stack: &Stack) -> TestResult<String> {
    let query = "get lease hold.deploy.web.orders --ignore-not-found -o name";
    let output = stack.kubectl(query.split(' ')).await?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(crate) async fn patch_status(stack: &Stack, status: serde_json::Value) -> TestResult {
    let client = stack.lab().kube_client("admin").await?;
    let resource = ApiResource::erase::<bloodraven_crd::MysqlFailoverGroup>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(client, "default", &resource);
    let patch = Patch::Merge(serde_json::json!({ "status": status }));
    api.patch_status("orders", &PatchParams::default(), &patch).await?;
    Ok(())
}

/// Waits until a deployment may begin, and takes the hold.
async fn hold_when_stable(stack: &Stack) -> TestResult {
    eventually("a stable group", Duration::from_secs(30), async || {
        let (code, output) = plugin_as(stack, "bloodraven-deployer", &["stability", "orders"]).await?;
        (code == Some(0)).then_some(Some(())).ok_or(output.into())
    })
    .await?;
    let (code, output) = run_as_deployer(stack, "hold", &["--ttl", "2m"]).await?;
    assert_eq!(code, Some(0), "{output}");
    Ok(())
}

async fn wait_for_lease_deletion(stack: &Stack, within: Duration) -> TestResult {
    let gone = async || Ok(lease(stack).await?.is_empty().then_some(()));
    eventually("the end of the hold", within, gone).await
}

fn is_deferred_by_hold(asked: &FailoverRequest, group: &Group) -> bool {
    asked.run(group).is_some_and(|run| {
        run.phase == Phase::Deferred && run.admission.defer_reason == Some(DeferReason::DeploymentHold)
    })
}

async fn expect_success(stack: &Stack, asked: &FailoverRequest) -> TestResult<Group> {
    let group = stack.wait_for_end(asked, Duration::from_secs(60)).await?;
    let run = asked.run(&group).ok_or("no run")?;
    let outcome = run.result.as_ref().map(|result| result.outcome);
    assert_eq!(outcome, Some(Outcome::Succeeded), "{run:#?}");
    Ok(group)
}

/// With only the `claimant` and `deployer` permissions and no controller running, a claim is exclusive and names its
/// holder, only its owner can renew a hold, and claims and holds block the operations that conflict with them.
/// spec: PF-CLM-01, PF-ADM-07, PF-OBS-07, PF-TOP-07
#[tokio::test(flavor = "multi_thread")]
async fn claims_and_holds_are_mutually_exclusive() -> TestResult {
    let options = StackOptions {
        programs: Vec::new(),
        ..StackOptions::for_test("claims").without_sidecars()
    };
    let stack = Stack::up(options).await?;
    patch_status(&stack, serde_json::json!({ "activeSite": "iad" })).await?;

    let (code, output) =
        run_as_claimant(&stack, &["claim", "orders", "--kind", "update", "--owner", "upgrader"]).await?;
    assert_eq!(code, Some(0), "{output}");
    let (code, output) =
        run_as_claimant(&stack, &["claim", "orders", "--kind", "restore", "--owner", "restorer"]).await?;
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("upgrader") && output.contains("Update"), "{output}");
    let (code, output) = run_as_claimant(
        &stack,
        &["release", "orders", "--kind", "update", "--owner", "restorer"],
    )
    .await?;
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("upgrader"), "{output}");
    let (code, output) = run_as_deployer(&stack, "hold", &[]).await?;
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("ClaimHeld"), "{output}");
    assert_eq!(lease(&stack).await?, "");
    let (code, output) = run_as_claimant(
        &stack,
        &["release", "orders", "--kind", "update", "--owner", "upgrader"],
    )
    .await?;
    assert_eq!(code, Some(0), "{output}");
    let claim = stack.read_group().await?.status.claim.ok_or("no claim")?;
    assert_eq!((claim.epoch.get(), claim.kind, claim.holder), (1, None, None));

    for said_first in ["holding default/orders", "renewed the hold of default/orders"] {
        let (code, output) = run_as_deployer(&stack, "hold", &["--ttl", "30s"]).await?;
        assert_eq!(code, Some(0), "{output}");
        assert!(output.starts_with(said_first), "{output}");
    }
    let (code, output) = plugin_as(
        &stack,
        "bloodraven-deployer",
        &[
            "hold",
            "orders",
            "--operation",
            "deploy",
            "--instance",
            "web",
            "--owner",
            "another",
        ],
    )
    .await?;
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("is held by ci since 20"), "{output}");
    for (kind, code) in [("update", 1), ("restore", 1), ("bootstrap", 0)] {
        let (found, output) = run_as_claimant(&stack, &["claim", "orders", "--kind", kind, "--owner", "x"]).await?;
        assert_eq!(found, Some(code), "{kind}: {output}");
        assert!(code == 0 || output.contains("must wait for deployments"), "{output}");
    }
    let (code, output) = plugin_as(&stack, "bloodraven-deployer", &["stability", "orders", "-o", "json"]).await?;
    assert_eq!(code, Some(1), "{output}");
    let stability: serde_json::Value = serde_json::from_str(&output)?;
    assert_eq!(stability["unstableReason"], "ClaimHeld");
    assert_eq!(stability["holds"][0]["instance"], "web");
    run_as_claimant(&stack, &["release", "orders", "--kind", "bootstrap", "--owner", "x"]).await?;
    let (code, output) = run_as_deployer(&stack, "unhold", &[]).await?;
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = run_as_deployer(&stack, "unhold", &[]).await?;
    assert_eq!(code, Some(1), "{output}");
    let (code, output) = run_as_claimant(&stack, &["claim", "orders", "--kind", "emergency", "--owner", "x"]).await?;
    assert_eq!(code, Some(64), "{output}");
    stack.down().await?;
    Ok(())
}

/// Requests complete after holds and claims end, and despite maximum-size inputs.
#[tokio::test(flavor = "multi_thread")]
async fn requests_complete_despite_holds_and_large_inputs() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("deployment").without_sidecars()).await?;
    a_deferred_run_starts_once_it_is_unblocked(&stack).await?;
    stack.wait_until_settled().await?;
    sizes::large_inputs_stay_within_the_memory_limit(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// A waiting planned failover starts automatically when the hold is released or expires, or the claim expires.
/// spec: PF-ADM-07, PF-ADM-09, PF-CLM-01, PF-TOP-07, PF-OBS-07
async fn a_deferred_run_starts_once_it_is_unblocked(stack: &Stack) -> TestResult {
    // Case 1: the hold is released.
    hold_when_stable(stack).await?;
    let asked = stack.request_failover("pdx").await?;
    let limit = Duration::from_secs(20);
    let group = stack
        .wait_until("the deferral", limit, |group| is_deferred_by_hold(&asked, group))
        .await?;
    let run = asked.run(&group).ok_or("no run")?;
    assert!(
        run.message.contains("\"deploy\"") && run.message.contains("\"web\""),
        "{}",
        run.message
    );
    assert!(run.admission.retry_time.is_some());
    let (code, output) = run_as_deployer(stack, "hold", &["--ttl", "2m"]).await?;
    assert_eq!(
        code,
        Some(0),
        "a deferred run owns nothing and a hold is renewed beside it: {output}"
    );
    let lifted = Instant::now();
    let (code, output) = run_as_deployer(stack, "unhold", &[]).await?;
    assert_eq!(code, Some(0), "{output}");
    let group = expect_success(stack, &asked).await?;
    println!("succeeded {:?} after the hold was lifted", lifted.elapsed());
    assert!(lifted.elapsed() < Duration::from_secs(20), "{:?}", lifted.elapsed());
    assert_eq!(group.status.topology_generation, 1);

    // Case 2: the hold is renewed with a short TTL and then expires.
    hold_when_stable(stack).await?;
    let asked = stack.request_failover("iad").await?;
    stack
        .wait_until("the deferral", limit, |group| is_deferred_by_hold(&asked, group))
        .await?;
    let (code, output) = run_as_deployer(stack, "hold", &["--ttl", "5s"]).await?;
    assert_eq!(code, Some(0), "{output}");
    wait_for_lease_deletion(stack, Duration::from_secs(15)).await?;
    expect_success(stack, &asked).await?;

    // Case 3: another claimant holds the claim.
    let claim = ["claim", "orders", "--kind", "update", "--owner", "upgrader", "--ttl"];
    let (code, output) = run_as_claimant(stack, &[&claim[..], &["10m"]].concat()).await?;
    assert_eq!(code, Some(0), "{output}");
    let asked = stack.request_failover("pdx").await?;
    stack
        .wait_until("the wait", limit, |group| {
            let reason = asked.run(group).and_then(|run| run.admission.wait_reason);
            reason == Some(WaitReason::UpdateInFlight)
        })
        .await?;
    let kind = stack.read_group().await?.status.claim.and_then(|claim| claim.kind);
    assert_eq!(kind, Some(ClaimKind::Update));
    // Renew the claim with a short TTL and let it expire.
    let (code, output) = run_as_claimant(stack, &[&claim[..], &["3s"]].concat()).await?;
    assert_eq!(code, Some(0), "{output}");
    expect_success(stack, &asked).await?;
    Ok(())
}

async fn assert_not_renewed(stack: &Stack, arguments: &[&str], cause: &str) -> TestResult {
    // A group that has just failed over refuses every hold for a moment.
    eventually(cause, Duration::from_secs(30), async || {
        let (code, output) = run_as_deployer(stack, "hold", arguments).await?;
        assert_eq!(code, Some(1), "{output}");
        Ok(output.contains(cause).then_some(()))
    })
    .await
}

/// A hold that a failover or an administrator has revoked delays nothing, and cannot be renewed until its owner releases it.
/// spec: PF-ADM-07, PF-TOP-07
#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_hold_is_not_renewed() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("revocation")).await?;
    hold_when_stable(&stack).await?;
    patch_status(&stack, serde_json::json!({ "topologyGeneration": 9 })).await?;
    wait_for_event(&stack, "DeploymentLeaseRevoked", "the primary has changed").await?;
    assert_not_renewed(&stack, &[], "the primary has changed").await?;
    run_as_deployer(&stack, "unhold", &[]).await?;
    assert_not_renewed(&stack, &["--renew"], "has expired or was released").await?;

    hold_when_stable(&stack).await?;
    let asked = stack.request_failover("pdx").await?;
    stack
        .wait_until("the deferral", Duration::from_secs(20), |group| {
            is_deferred_by_hold(&asked, group)
        })
        .await?;
    let name = ["orders", "--operation=deploy", "--instance=web"];
    let (code, output) = plugin_as(&stack, "bloodraven-deployer", &[&["revoke-hold"], &name[..]].concat()).await?;
    assert_eq!(code, Some(0), "{output}");
    expect_success(&stack, &asked).await?;
    assert_not_renewed(&stack, &[], "an administrator").await?;
    let (code, output) = plugin_as(
        &stack,
        "bloodraven-deployer",
        &[&["hold", "--owner=next"], &name[..]].concat(),
    )
    .await?;
    assert_eq!(code, Some(0), "{output}");
    assert_not_renewed(&stack, &[], "held by next").await?;
    Ok(stack.down().await?)
}
