//! The group is recreated, or loses a site, in the middle of a run.

use std::time::Duration;

use bloodraven_stack::{Component, FailoverRequest, Stack, StackOptions};
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason};
use serde_json::{Value, json};

use crate::api_faults::fixture::{assert_failed_over, wait_until_settled};
use crate::support::{
    TestResult, as_root, eventually, outcome_and_reason, patch_spec, remove_delay, request_with_delayed_target,
    run_failover, verify_ledger, wait_for_phase, wait_for_run, wait_for_write, wait_until_active, writable_sites,
};

const GROUP: &str = "mysqlfailovergroup";
const CRD_NAME: &str = "mysqlfailovergroups.shipstream.io";
/// Part of the message of the validation rule that forbids removing a site.
const NEVER_REMOVED: &str = "can never be removed";
/// Timeout for the end of a run that may no longer touch any server.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for an automatic change to become visible.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const UNFENCE: [&str; 2] = ["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"];

/// A group that is deleted and recreated during a run inherits no run and no claim. No controller acts for the old
/// object, so the source stays fenced and the target stays a replica; after a manual unfence, the new group accepts a
/// request.
/// spec: PF-CLM-08
#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_group_inherits_nothing() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("recreated").without_sidecars().with_gates()).await?;
    let ledger = stack.start_ledger().await?;
    wait_until_settled(&stack).await?;
    let asked = request_with_delayed_target(&stack, "pdx").await?;
    let old = stack.read_group().await?;
    let name = stack.key().name.clone();
    let shown = get_json(&stack, GROUP, &name).await?;
    stack.kubectl(["delete", GROUP, &name]).await?;
    let object = json!({
        "apiVersion": shown.get("apiVersion"),
        "kind": shown.get("kind"),
        "metadata": { "name": name },
        "spec": shown.get("spec"),
    });
    let file = stack.dir().join("anew.json");
    std::fs::write(&file, object.to_string())?;
    stack
        .kubectl(["create".as_ref(), "--filename".as_ref(), file.as_os_str()])
        .await?;
    // The target catches up, which is what the old run's lag watcher was waiting for.
    remove_delay(&stack, "pdx", "iad").await?;
    let observed = |group: &Group| group.uid != old.uid && group.status.sites.len() == group.spec.sites.len();
    let group = stack
        .wait_until("an observation of the sites of the new object", WAIT_TIMEOUT, observed)
        .await?;
    assert_ne!(group.uid, old.uid);
    // Longer than the lag watcher needs to report, and longer than the command retry interval.
    for _ in 0..50 {
        let group = stack.read_group().await?;
        assert!(group.run().is_none(), "{:#?}", group.run());
        assert!(asked.run(&group).is_none());
        assert_eq!(
            writable_sites(&stack).await?,
            [""; 0],
            "no controller acts for a deleted object"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    as_root(&stack, "iad", &UNFENCE).await?;
    wait_until_active(&stack, "iad").await?;
    wait_for_write(&ledger).await?;
    wait_until_settled(&stack).await?;
    let run = run_failover(&stack, "pdx").await?;
    assert_failed_over(&stack, &run).await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// Removing the target or the source from the spec during `WaitingForLag` ends the run immediately as
/// `SourceLeftFenced`, without touching a server. Removing the target while the promoter is frozen before its first
/// statement ends the run as `PromotedUnconfirmed`, and the resumed promoter drops its obsolete command.
/// spec: PF-CLM-07
#[tokio::test(flavor = "multi_thread")]
async fn removing_a_site_from_the_spec_ends_the_run() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("taken-out").without_sidecars().with_gates()).await?;
    allow_site_removal(&stack).await?;
    let ledger = stack.start_ledger().await?;
    for gone in ["pdx", "iad"] {
        wait_until_settled(&stack).await?;
        let asked = request_with_delayed_target(&stack, "pdx").await?;
        let run = remove_site(&stack, &asked, gone).await?;
        assert_eq!(
            outcome_and_reason(&run),
            Some((Outcome::SourceLeftFenced, Some(Reason::UnknownSite))),
            "{run:#?}"
        );
        assert!(run.promotion.is_none(), "{run:#?}");
        recover_manually(&stack).await?;
        wait_for_write(&ledger).await?;
    }
    wait_until_settled(&stack).await?;
    let asked = request_with_delayed_target(&stack, "pdx").await?;
    stack.pause(Component::Promoter)?;
    remove_delay(&stack, "pdx", "iad").await?;
    wait_for_phase(&stack, &asked, Phase::Promoting).await?;
    let run = remove_site(&stack, &asked, "pdx").await?;
    assert_eq!(
        outcome_and_reason(&run),
        Some((Outcome::PromotedUnconfirmed, Some(Reason::UnknownSite))),
        "{run:#?}"
    );
    stack.resume(Component::Promoter)?;
    eventually("the promoter being ready again", WAIT_TIMEOUT, async || {
        Ok(stack
            .fetch_admin(Component::Promoter, "/readyz")
            .await?
            .contains("\"ready\":true")
            .then_some(()))
    })
    .await?;
    recover_manually(&stack).await?;
    wait_for_write(&ledger).await?;
    wait_until_settled(&stack).await?;
    let run = run_failover(&stack, "pdx").await?;
    assert_failed_over(&stack, &run).await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// Removes a site from the spec, checks that no site is writable, and returns the finished run.
async fn remove_site(stack: &Stack, asked: &FailoverRequest, gone: &str) -> TestResult<PlannedFailover> {
    let shown = get_json(stack, GROUP, &stack.key().name).await?;
    let sites = shown
        .pointer("/spec/sites")
        .and_then(Value::as_array)
        .ok_or("no sites")?
        .clone();
    let kept = stack.dir().join("sites.json");
    std::fs::write(&kept, Value::from(sites.clone()).to_string())?;
    let mut left: Vec<Value> = sites
        .into_iter()
        .filter(|site| site.get("name") != Some(&json!(gone)))
        .collect();
    // The spec must keep two promotable sites.
    for site in &mut left {
        if let Some(site) = site.as_object_mut() {
            site.insert("role".to_owned(), json!("PrimaryCandidate"));
            site.entry("lbIP").or_insert(json!("192.0.2.30"));
        }
    }
    patch_spec(stack, &json!({ "sites": left })).await?;
    let run = wait_for_run(stack, asked, ABORT_TIMEOUT).await?;
    assert_eq!(writable_sites(stack).await?, [""; 0], "no server is touched");
    Ok(run)
}

/// Restores the sites and unfences the source, as an administrator would have to.
async fn recover_manually(stack: &Stack) -> TestResult {
    let sites: Value = serde_json::from_slice(&std::fs::read(stack.dir().join("sites.json"))?)?;
    patch_spec(stack, &json!({ "sites": sites })).await?;
    assert_eq!(writable_sites(stack).await?, [""; 0]);
    as_root(stack, "iad", &UNFENCE).await?;
    wait_until_active(stack, "iad").await?;
    remove_delay(stack, "pdx", "iad").await
}

/// Drops the CRD rule that forbids removing a site. Such a spec can be stored whenever the rule is not enforced.
async fn allow_site_removal(stack: &Stack) -> TestResult {
    let mut definition = get_json(stack, "customresourcedefinition", CRD_NAME).await?;
    drop_rule(&mut definition);
    let file = stack.dir().join("definition.json");
    std::fs::write(&file, definition.to_string())?;
    stack
        .kubectl(["replace".as_ref(), "--filename".as_ref(), file.as_os_str()])
        .await?;
    Ok(())
}

fn drop_rule(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::Array(rules)) = fields.get_mut("x-kubernetes-validations") {
                rules.retain(|rule| !rule.to_string().contains(NEVER_REMOVED));
            }
            fields.values_mut().for_each(drop_rule);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_rule),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

async fn get_json(stack: &Stack, kind: &str, name: &str) -> TestResult<Value> {
    let output = stack.kubectl(["get", kind, name, "--output", "json"]).await?;
    Ok(serde_json::from_slice(&output.stdout)?)
}
