//! A run that fails after fencing has a bounded write outage: the source accepts writes again soon after the failure.

use std::time::Duration;

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::{Outcome, PlannedFailover, Reason};
use serde_json::{Value, json};

use crate::outcomes::rolled_back::{MAX_ROLLBACK_OUTAGE, run_with_delayed_target};
use crate::support::{
    TestResult, as_root, catch_up, mysqld, outcome_and_reason, patch_spec, remove_delay, verify_ledger, wait_for_write,
    wait_until_active, writable_sites,
};
use crate::topology::writers;

/// Faults on other sites while a run waits for its target result in a rollback or in a fence of the faulty site.
#[tokio::test(flavor = "multi_thread")]
async fn faults_on_other_sites_during_the_lag_wait_are_handled() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("capped").without_sidecars().with_gates()).await?;
    writes_resume_soon_after_a_failure(&stack).await?;
    stack.wait_until_settled().await?;
    writers::a_writable_disaster_recovery_site_is_fenced(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// With default settings, the source accepts writes within 15 s when the promotion is refused because of an
/// unresponsive peer, a target that is no longer promotable, or a manually unfenced source. The `rolled_back` tests
/// cover a lagging, lost or diverged target.
/// spec: PF-PRO-04, PF-PRO-05, PF-RBK-01, PF-RBK-03. report: B27
async fn writes_resume_soon_after_a_failure(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let (run, again) = run_with_delayed_target(stack, "pdx", async |stack| {
        stack.lab().pause(&mysqld("ord")).await?;
        remove_delay(stack, "pdx", "iad").await
    })
    .await?;
    stack.lab().resume(&mysqld("ord")).await?;
    assert_outage_capped(stack, &run, again, Reason::PeerUnreadable).await?;
    wait_for_write(&ledger).await?;

    let roles = [
        ("iad", "PrimaryCandidate"),
        ("pdx", "PrimaryCandidate"),
        ("ord", "DisasterRecovery"),
    ];
    let demoted = [
        ("iad", "PrimaryCandidate"),
        ("pdx", "DisasterRecovery"),
        ("ord", "PrimaryCandidate"),
    ];
    let (run, again) = run_with_delayed_target(stack, "pdx", async |stack| {
        set_roles(stack, &demoted).await?;
        remove_delay(stack, "pdx", "iad").await
    })
    .await?;
    set_roles(stack, &roles).await?;
    assert_outage_capped(stack, &run, again, Reason::TargetNotPromotable).await?;
    wait_for_write(&ledger).await?;

    let (run, again) = run_with_delayed_target(stack, "pdx", async |stack| {
        as_root(
            stack,
            "iad",
            &["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"],
        )
        .await?;
        remove_delay(stack, "pdx", "iad").await
    })
    .await?;
    assert_outage_capped(stack, &run, again, Reason::SourceUnfenced).await?;
    wait_for_write(&ledger).await?;
    verify_ledger(stack, ledger).await?;
    Ok(())
}

async fn assert_outage_capped(stack: &Stack, run: &PlannedFailover, again: Duration, reason: Reason) -> TestResult {
    assert_eq!(
        outcome_and_reason(run),
        Some((Outcome::RolledBack, Some(reason))),
        "{run:#?}"
    );
    assert!(again < MAX_ROLLBACK_OUTAGE, "{reason}: writable again after {again:?}");
    assert_eq!(writable_sites(stack).await?, ["iad"]);
    wait_until_active(stack, "iad").await?;
    catch_up(stack, "pdx", "iad").await?;
    catch_up(stack, "ord", "iad").await
}

async fn set_roles(stack: &Stack, roles: &[(&str, &str)]) -> TestResult {
    let name = stack.key().name.clone();
    let output = stack
        .kubectl(["get", "mysqlfailovergroup", &name, "--output", "json"])
        .await?;
    let shown: Value = serde_json::from_slice(&output.stdout)?;
    let mut sites = shown.pointer("/spec/sites").cloned().ok_or("no sites")?;
    for site in sites.as_array_mut().into_iter().flatten() {
        let role = roles.iter().find(|(name, _)| site.get("name") == Some(&json!(name)));
        if let (Some((_, role)), Some(site)) = (role, site.as_object_mut()) {
            site.insert("role".to_owned(), json!(role));
        }
    }
    patch_spec(stack, &json!({ "sites": sites })).await
}
