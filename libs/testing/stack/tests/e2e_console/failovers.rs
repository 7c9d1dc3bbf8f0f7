//! The console during planned and emergency failovers.

use bloodraven_stack::lab::{CacheImplementation, ProcessName};
use bloodraven_stack::{Component, HoldPoint, Stack, StackOptions};
use serde_json::json;

use crate::browser::Browser;
use crate::{Plugin, TestResult, kubectl};

/// On a machine this slow, the replicas reconnect so late that warnings are justified.
const STARVED_OUTAGE_MS: u64 = 1_500;

/// The console requests, follows and cancels planned failovers, and explains an emergency failover until it completes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium or Chrome: set BLOODRAVEN_CHROME to its path"]
async fn browser_follows_failovers() -> TestResult {
    let options = StackOptions::for_test("console").with_manual_rejoin().with_gates();
    let stack = Stack::up(options.with_cache(CacheImplementation::Valkey, json!({}))).await?;
    let mut page = Browser::start().await?;
    let mut console = Plugin::start(&stack, &["ui"])?;
    page.open(&console.wait_for_line("?token=").await?).await?;
    stack.wait_until_settled().await?;

    page.wait_for_text("#groups", &["orders", "Healthy", "iad primary"])
        .await?;
    page.press("#groups a").await?;
    page.wait_for_text("[data-site=iad]", &["Primary", "Sidecar Guard Semi-sync Cache master"])
        .await?;
    page.wait_for_text(".replicas", &["Replica of iad", "lag 0s", "pdx", "ord"])
        .await?;
    page.wait_for_text("#lease", &["Held", "s left", "Holder iad"]).await?;
    page.check_layout("healthy").await?;

    a_slow_failover_is_shown_while_it_runs(&stack, &mut page).await?;
    a_promotion_is_confirmed_and_drawn(&stack, &mut page).await?;
    a_waiting_request_is_canceled(&stack, &mut page).await?;
    an_emergency_is_explained(&stack, &mut page).await?;
    page.close().await?;
    stack.down().await?;
    Ok(())
}

/// The warning Events and the topology manager's alerts.
async fn alarms(stack: &Stack) -> TestResult<(String, Vec<String>)> {
    let events = kubectl(
        stack,
        "get events --field-selector type=Warning -o custom-columns=:reason,:message",
    )
    .await?;
    let lines = stack
        .logs(Component::TopologyManager)
        .into_iter()
        .map(|line| format!("{line:?}"));
    Ok((events, lines.filter(|line| line.contains("ALERT")).collect()))
}

async fn a_slow_failover_is_shown_while_it_runs(stack: &Stack, page: &mut Browser) -> TestResult {
    let (_, before) = alarms(stack).await?;
    let mut fence = stack
        .gate("iad")?
        .hold_next("SET GLOBAL super_read_only = ON", HoldPoint::Before);
    stack.request_failover("pdx").await?;
    page.wait_for_text(".waterfall", &["Fencing"]).await?;
    fence.wait_until_reached().await?;
    stack.pause(Component::Promoter)?;
    drop(fence);
    page.wait_for_text("#health", &["Planned failover"]).await?;
    page.wait_for_text("[data-site=iad]", &["Fenced"]).await?;
    page.wait_for_text(".run", &["In progress", "Write outage ongoing", "making pdx writable"])
        .await?;
    // Several probes must find no writable site.
    page.wait_until(r"document.querySelector('.step:nth-last-child(2) .length').innerText.replace(/\D/g, '') > 3000")
        .await?;
    assert_eq!(alarms(stack).await?.1, before, "a slow failover raised an alert");
    stack.resume(Component::Promoter)?;
    page.wait_for_text(".run", &["Succeeded"]).await?;
    page.wait_for_text("#health", &["Healthy"]).await?;
    stack.wait_until_settled().await?;
    Ok(())
}

async fn a_promotion_is_confirmed_and_drawn(stack: &Stack, page: &mut Browser) -> TestResult {
    let before = alarms(stack).await?;
    let mut terminal = Plugin::start(stack, &["status", "orders", "--watch"])?;
    terminal.wait_for_line("iad ─► pdx").await?;
    page.press("#promote").await?;
    page.press("#check").await?;
    page.wait_for_text("dialog", &["pdx becomes read-only", "Target lag: at most"])
        .await?;
    page.check_layout("confirmation").await?;
    assert_eq!(
        stack.read_group().await?.status.history.len(),
        1,
        "a run started without confirmation"
    );
    page.press("#confirm").await?;
    page.wait_for_text(".run", &["Planned pdx → iad", "Succeeded", "Data loss none", "Fencing"])
        .await?;

    let group = stack.read_group().await?;
    let outage = group
        .run()
        .and_then(|run| run.write_outage?.milliseconds)
        .ok_or("no outage")?;
    let shown = page
        .evaluate("document.querySelector('.outage .length').innerText.replace(',', '')")
        .await?;
    assert_eq!(shown, format!("{outage} ms"));
    terminal.wait_for_line("iad accepts writes").await?;
    page.wait_for_text("#health", &["Healthy"]).await?;
    page.wait_for_text("#lease", &["Holder iad"]).await?;
    stack.wait_until_settled().await?;
    page.wait_until("!document.querySelector('#toast p')").await?;
    if outage < STARVED_OUTAGE_MS {
        assert_eq!(alarms(stack).await?, before, "a healthy failover raised an alarm");
    } else {
        println!("skipped: the check for warnings, because the write outage lasted {outage} ms");
    }
    page.check_layout("run").await
}

async fn a_waiting_request_is_canceled(stack: &Stack, page: &mut Browser) -> TestResult {
    stack.kill_sidecar("pdx").await?;
    page.wait_for_text("[data-site=pdx]", &["Sidecar not ready"]).await?;
    page.press("#promote").await?;
    page.press("#check").await?;
    page.wait_for_text("dialog", &["Blocked"]).await?;
    page.check_layout("blocked").await?;
    page.press("#confirm").await?;
    page.wait_for_text("#explanation", &["waiting: "]).await?;
    page.press("#cancel").await?;
    page.press("#confirm").await?;
    page.wait_for_text(".run", &["NotStarted", "Canceled"]).await
}

/// The only other candidate still has no sidecar, so the failover must wait. It must then complete although no site
/// has ever had a transaction.
async fn an_emergency_is_explained(stack: &Stack, page: &mut Browser) -> TestResult {
    stack.lab().kill(&ProcessName::mysql("iad")).await?;
    page.wait_for_text("#health", &["Emergency failover"]).await?;
    page.wait_for_text("#explanation", &["iad was lost", "waiting: ConsentMissing"])
        .await?;
    page.wait_for_text("[data-site=iad]", &["Unreachable"]).await?;
    page.check_layout("waiting-emergency").await?;
    page.press("#explanation .link").await?;
    page.wait_for_text("dialog", &["MysqlGroupWithoutWriter", "--accept-loss"])
        .await?;
    page.check_layout("runbook").await?;
    page.press("#close").await?;

    stack.start_sidecar("pdx")?;
    page.wait_for_text(
        ".run",
        &[
            "Emergency iad → pdx",
            "Promoted",
            "Data loss none",
            "making pdx writable",
        ],
    )
    .await?;
    page.wait_for_text("#lease", &["Holder pdx"]).await?;
    page.wait_for_text("#runs", &["Planned iad → pdx", "Planned pdx → iad"])
        .await?;
    page.check_layout("emergency").await?;
    let status = kubectl(stack, "bloodraven status orders").await?;
    let history = status.split_once("\nHistory\n").ok_or("no history")?.1;
    assert!(history.contains("Emergency") && history.contains("Planned"), "{status}");
    Ok(())
}
