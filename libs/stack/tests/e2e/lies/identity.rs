//! The object changes its identity, or loses a site, in the middle of a run.

use std::time::Duration;

use bloodraven_stack::{Asked, Program, Stack, StackOptions};
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason};
use serde_json::{Value, json};

use crate::lies::scene::{moved, settled};
use crate::support::{
    TestResult, as_root, ask, ask_held_back, end, end_of, eventually, goes_on, in_phase, is_active, judge, let_go,
    patch_spec, writable_sites,
};

const GROUP: &str = "mysqlfailovergroup";
const DEFINITION: &str = "mysqlfailovergroups.shipstream.io";
/// What the rule says that keeps sites in a spec.
const NEVER_REMOVED: &str = "can never be removed";
/// How soon a run ends that may not touch a server any more.
const AT_ONCE: Duration = Duration::from_secs(10);
/// How long something may take to show that follows by itself.
const SOON: Duration = Duration::from_secs(20);
const UNFENCE: [&str; 2] = ["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"];

/// A group that is deleted and made again under its name while its target is waited for: the new object has no run and no
/// claim, no program acts for the old one any more, neither on the source, which stays fenced, nor on the target, which
/// stays a replica, and once a human has lifted the fence the new group takes a request.
/// spec: PF-CLM-08
#[tokio::test(flavor = "multi_thread")]
async fn a_group_made_anew_inherits_nothing() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("made-anew").with_gates()).await?;
    let ledger = stack.start_ledger().await?;
    settled(&stack).await?;
    let asked = ask_held_back(&stack, "pdx").await?;
    let old = stack.record().await?;
    let name = stack.key().name.clone();
    let shown = shown(&stack, GROUP, &name).await?;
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
    // What the old run waited for comes about, and the lag watcher is told.
    let_go(&stack, "pdx", "iad").await?;
    let observed = |group: &Group| group.uid != old.uid && group.status.sites.len() == group.spec.sites.len();
    let group = stack
        .wait_until("a look at the sites of the new object", SOON, observed)
        .await?;
    assert_ne!(group.uid, old.uid);
    // Longer than the lag watcher's fact takes, and than commands are repeated.
    for _ in 0..50 {
        let group = stack.record().await?;
        assert!(group.run().is_none(), "{:#?}", group.run());
        assert!(asked.run(&group).is_none());
        assert_eq!(
            writable_sites(&stack).await?,
            [""; 0],
            "no program acts for an object that is gone"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    as_root(&stack, "iad", &UNFENCE).await?;
    is_active(&stack, "iad").await?;
    goes_on(&ledger).await?;
    settled(&stack).await?;
    let run = ask(&stack, "pdx").await?;
    moved(&stack, &run).await?;
    judge(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// The target, then the source, is taken out of the spec while the target is waited for: the run ends at once with its
/// source left fenced and no server is touched. The target is taken out while the promoter is frozen right before its
/// first statement: the run ends unconfirmed, and the promoter finds that its command is over when it goes on.
/// spec: PF-CLM-07
#[tokio::test(flavor = "multi_thread")]
async fn a_site_taken_out_of_the_spec_ends_the_run() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("taken-out").with_gates()).await?;
    sites_may_go(&stack).await?;
    let ledger = stack.start_ledger().await?;
    for gone in ["pdx", "iad"] {
        settled(&stack).await?;
        let asked = ask_held_back(&stack, "pdx").await?;
        let run = taken_out(&stack, &asked, gone).await?;
        assert_eq!(
            end(&run),
            Some((Outcome::SourceLeftFenced, Some(Reason::UnknownSite))),
            "{run:#?}"
        );
        assert!(run.promotion.is_none(), "{run:#?}");
        healed_by_hand(&stack).await?;
        goes_on(&ledger).await?;
    }
    settled(&stack).await?;
    let asked = ask_held_back(&stack, "pdx").await?;
    stack.pause(Program::Promoter)?;
    let_go(&stack, "pdx", "iad").await?;
    in_phase(&stack, &asked, Phase::Promoting).await?;
    let run = taken_out(&stack, &asked, "pdx").await?;
    assert_eq!(
        end(&run),
        Some((Outcome::PromotedUnconfirmed, Some(Reason::UnknownSite))),
        "{run:#?}"
    );
    stack.resume(Program::Promoter)?;
    eventually("the promoter being ready again", SOON, async || {
        Ok(stack
            .admin(Program::Promoter, "/readyz")
            .await?
            .contains("\"ready\":true")
            .then_some(()))
    })
    .await?;
    healed_by_hand(&stack).await?;
    goes_on(&ledger).await?;
    settled(&stack).await?;
    let run = ask(&stack, "pdx").await?;
    moved(&stack, &run).await?;
    judge(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// Takes a site out of the spec and gives the run's end; the other sites stay, and no site takes writes.
async fn taken_out(stack: &Stack, asked: &Asked, gone: &str) -> TestResult<PlannedFailover> {
    let shown = shown(stack, GROUP, &stack.key().name).await?;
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
    // Two sites that can be promoted have to be left.
    for site in &mut left {
        if let Some(site) = site.as_object_mut() {
            site.insert("role".to_owned(), json!("PrimaryCandidate"));
            site.entry("lbIP").or_insert(json!("192.0.2.30"));
        }
    }
    patch_spec(stack, &json!({ "sites": left })).await?;
    let run = end_of(stack, asked, AT_ONCE).await?;
    assert_eq!(writable_sites(stack).await?, [""; 0], "no server is touched");
    Ok(run)
}

/// Puts the sites back and lifts the fence, as an administrator has to.
async fn healed_by_hand(stack: &Stack) -> TestResult {
    let sites: Value = serde_json::from_slice(&std::fs::read(stack.dir().join("sites.json"))?)?;
    patch_spec(stack, &json!({ "sites": sites })).await?;
    assert_eq!(writable_sites(stack).await?, [""; 0]);
    as_root(stack, "iad", &UNFENCE).await?;
    is_active(stack, "iad").await?;
    let_go(stack, "pdx", "iad").await
}

/// Lifts the rule that keeps sites in a spec, where the API server knows it: such a spec can be stored when the rule was not
/// in force.
async fn sites_may_go(stack: &Stack) -> TestResult {
    let mut definition = shown(stack, "customresourcedefinition", DEFINITION).await?;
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

async fn shown(stack: &Stack, kind: &str, name: &str) -> TestResult<Value> {
    let output = stack.kubectl(["get", kind, name, "--output", "json"]).await?;
    Ok(serde_json::from_slice(&output.stdout)?)
}
