//! The console when the group, the API server or the user's permissions are not as they should be.

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Component, Stack, StackOptions};
use mysql_async::prelude::Queryable as _;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::{Plugin, TestResult, kubectl};

/// The console shows a split brain, keeps markup as text, respects RBAC, and never presents old data as live.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium or Chrome: set BLOODRAVEN_CHROME to its path"]
async fn browser_shows_faults() -> TestResult {
    // Without sidecars or an earlier failover, nothing resolves the split brain.
    let stack = Stack::up(StackOptions::for_test("console-faults").without_sidecars()).await?;
    let mut page = Browser::start().await?;
    a_viewer_of_one_namespace_cannot_act(&stack, &mut page).await?;
    let mut console = Plugin::start(&stack, &["ui", "orders"])?;
    let link = console.wait_for_line("?token=").await?;
    page.open(&format!("{link}0")).await?;
    page.wait_for_text("#problem", &["token is missing or outdated"])
        .await?;
    page.open(&link).await?;
    page.wait_for_text("#health", &["Healthy"]).await?;
    assert_eq!(page.evaluate("location.href.includes('token')").await?, false);

    let labels = "app.kubernetes.io/name=bloodraven-proxy,app.kubernetes.io/instance=orders";
    kubectl(&stack, &format!("run orders-proxy-0 --image=proxy --labels={labels}")).await?;
    page.wait_for_text("#clients", &["0 of 1 ready", "orders-proxy-0 Not ready"])
        .await?;

    let (from, to) = ("2020-04-13T02:00:00Z", "2020-04-20T14:00:00Z");
    let backup = json!({ "status": { "backup": { "archive": {
        "url": "s3://backups/orders", "timeline": 1, "lastBackupTime": from,
        "restorableFrom": from, "restorableTo": to, "updateTime": to,
    }}}});
    kubectl(
        &stack,
        &format!("patch mfg orders --subresource=status --type=merge -p {backup}"),
    )
    .await?;
    page.wait_for_text("#backups", &["At risk", from, "the archiver has not reported"])
        .await?;

    stack
        .lab()
        .mysql("pdx")
        .await?
        .query_drop("SET GLOBAL read_only = OFF")
        .await?;
    page.wait_for_text("#health", &["Split brain"]).await?;
    page.wait_for_text(
        "#explanation",
        &["iad and pdx accept writes", "MysqlGroupWithTwoWriters"],
    )
    .await?;
    page.check_layout("split-brain").await?;

    stack.kill(Component::Admission).await?;
    let markup = format!("<img/src=x/onerror=alert(1)>{}", "w".repeat(200));
    kubectl(
        &stack,
        &format!("annotate mfg orders bloodraven.shipstream.io/planned-failover={markup}"),
    )
    .await?;
    page.wait_for_text("#explanation", &[&markup]).await?;
    page.check_layout("markup").await?;

    stack.lab().pause(&ProcessName::KubeApiserver).await?;
    page.wait_for_text("#problem", &["Not live", "did not respond"]).await?;
    page.wait_for_text("#cancel:disabled", &["Cancel"]).await?;
    page.check_layout("not-live").await?;
    stack.lab().resume(&ProcessName::KubeApiserver).await?;
    page.wait_for_text("#connection", &["Live"]).await?;

    kubectl(&stack, "delete mfg orders").await?;
    page.wait_for_text("#absent", &["was deleted"]).await?;
    drop(console);
    page.wait_for_text("#problem", &["the plugin does not respond"]).await?;
    page.close().await?;
    stack.down().await?;
    Ok(())
}

async fn a_viewer_of_one_namespace_cannot_act(stack: &Stack, page: &mut Browser) -> TestResult {
    kubectl(
        stack,
        "create role viewer --verb=get,list,watch --resource=mysqlfailovergroups",
    )
    .await?;
    kubectl(stack, "create rolebinding viewer --role=viewer --user=viewer").await?;
    let mut config: Value = serde_json::from_str(&kubectl(stack, "config view --raw --flatten -o json").await?)?;
    config["users"][0]["user"]["as"] = json!("viewer");
    let path = stack.dir().join("viewer.kubeconfig");
    std::fs::write(&path, config.to_string())?;

    let mut console = Plugin::start(stack, &["ui", "--kubeconfig", &path.to_string_lossy()])?;
    page.open(&console.wait_for_line("?token=").await?).await?;
    page.wait_for_text("#cluster", &["namespace default"]).await?;
    page.press("#groups a").await?;
    page.wait_for_text("#actions", &["lacks the permission"]).await?;
    page.wait_for_text("#promote:disabled", &["Promote"]).await?;
    page.wait_for_text("#clients", &["Primary iad", "forbidden"]).await?;
    page.check_layout("viewer").await
}
