//! The verdict in the console and in the terminal during incidents, and the actions that end them.

use std::time::Instant;

use bloodraven_lab::Wait;
use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::enums::ReclonePhase;
use mysql_async::prelude::Queryable as _;

use crate::browser::Browser;
use crate::{POLL_INTERVAL, Plugin, TIMEOUT, TestResult};

const INSERT: &str = "INSERT INTO app.orders () VALUES ()";

/// Starts a group with one table, and shows its page once it is ready to fail over.
async fn start(options: StackOptions) -> TestResult<(Stack, Browser, Plugin)> {
    let stack = Box::pin(Stack::up(options)).await?;
    stack.wait_until_settled().await?;
    sql(
        &stack,
        "iad",
        "CREATE TABLE app.orders (id INT AUTO_INCREMENT PRIMARY KEY)",
    )
    .await?;
    let mut page = Browser::start().await?;
    let mut console = Plugin::start(&stack, &["ui", "orders"])?;
    page.open(&console.wait_for_line("?token=").await?).await?;
    page.wait_for_text("#readiness", &["Failover: ready", "\"pdx\" would take over"])
        .await?;
    Ok((stack, page, console))
}

async fn sql(stack: &Stack, site: &str, statements: &str) -> TestResult {
    let mut root = stack.lab().mysql(site).await?;
    root.query_drop(statements).await?;
    Ok(root.disconnect().await?)
}

/// Asserts the exit code and the output of a plugin command.
async fn assert_prints(stack: &Stack, command: &str, code: i32, texts: &[&str]) -> TestResult<String> {
    let mut kubectl = stack.kubectl_command()?;
    let output = kubectl.arg("bloodraven").args(command.split(' ')).output().await?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    println!("$ {command}\n{printed}");
    assert_eq!(output.status.code(), Some(code), "{command}");
    assert!(
        texts.iter().all(|text| printed.contains(text)),
        "{command} does not print {texts:?}"
    );
    Ok(printed)
}

/// A dead promoter is named before and during the emergency failover that it blocks, and the lists show that failover
/// instead of an earlier run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium or Chrome: set BLOODRAVEN_CHROME to its path"]
async fn browser_names_a_dead_promoter() -> TestResult {
    let (stack, mut page, _console) = start(
        StackOptions::for_test("console-promoter")
            .with_async()
            .with_manual_rejoin(),
    )
    .await?;
    stack.kill(Component::Promoter).await?;
    page.wait_for_text("#health", &["Cannot fail over"]).await?;
    page.wait_for_text("#readiness", &["not ready", "bloodraven-promoter"])
        .await?;
    page.check_layout("dead-promoter").await?;
    assert_prints(
        &stack,
        "status mfg/orders",
        0,
        &["Cannot fail over", "bloodraven-promoter"],
    )
    .await?;
    assert_prints(&stack, "promote orders pdx", 0, &[]).await?;
    page.wait_for_text("#explanation", &["ExecutorAbsent"]).await?;
    assert_prints(&stack, "cancel orders", 0, &[]).await?;
    stack.start(Component::Promoter).await?;
    page.wait_for_text("#health", &["Healthy"]).await?;
    assert!(
        !assert_prints(&stack, "status", 0, &["Healthy", "Canceled"])
            .await?
            .contains("Failed")
    );

    assert_prints(&stack, "promote orders pdx --wait", 0, &[]).await?;
    stack.wait_until_settled().await?;
    page.wait_for_text("#readiness", &["\"iad\" would take over"]).await?;
    page.wait_for_text("#health", &["Healthy"]).await?;
    let status = assert_prints(&stack, "status orders", 0, &["Healthy: pdx accepts writes", "VERSION"]).await?;
    assert!(status.starts_with("Status:") && status.lines().count() <= 24);
    let version: Option<String> = stack.lab().mysql("pdx").await?.query_first("SELECT @@version").await?;
    assert!(version.is_some_and(|version| status.contains(&version)));

    stack.kill(Component::Promoter).await?;
    stack.lab().kill(&ProcessName::mysql("pdx")).await?;
    page.wait_for_text(
        "#explanation",
        &["Promoting has lasted", "bloodraven-promoter is not running"],
    )
    .await?;
    page.check_layout("overdue").await?;
    let explanation = assert_prints(&stack, "explain orders", 0, &["check that bloodraven-promoter"]).await?;
    assert!(!explanation.contains("milliseconds"));
    assert!(
        !assert_prints(&stack, "status", 0, &["Emergency failover", "Promoting"])
            .await?
            .contains("Succeeded")
    );
    page.press("nav a").await?;
    page.wait_for_text("#groups", &["Emergency failover", "bloodraven-promoter"])
        .await?;
    page.check_layout("emergency-list").await?;
    page.close().await
}

/// Without controllers, the lease shows that the primary has died. Afterwards the history has the whole outage, the commit
/// that no client saw, and the delayed replica that had to apply its backlog.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium or Chrome: set BLOODRAVEN_CHROME to its path"]
async fn browser_sees_an_outage_without_controllers() -> TestResult {
    let mut options = StackOptions::for_test("console-outage").with_manual_rejoin();
    // It has the replicas' last contact with the primary.
    options.lab.performance_schema = true;
    let (stack, mut page, _console) = start(options).await?;
    page.wait_for_text("#readiness", &["no acknowledged write would be lost"])
        .await?;
    for controller in Component::ALL {
        stack.kill(controller).await?;
    }
    page.wait_for_text("#health", &["Not monitored"]).await?;
    sql(
        &stack,
        "ord",
        "STOP REPLICA SQL_THREAD; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600; START REPLICA",
    )
    .await?;
    sql(&stack, "pdx", "STOP REPLICA IO_THREAD").await?;
    let before_last_commit = Instant::now();
    sql(&stack, "iad", INSERT).await?;
    sql(&stack, "ord", "STOP REPLICA IO_THREAD").await?;
    let (mut writer, mut root) = (stack.lab().mysql("iad").await?, stack.lab().mysql("iad").await?);
    let unacknowledged = tokio::spawn(async move { writer.query_drop(INSERT).await });
    let waiting = "SELECT 1 FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'";
    let wait = Wait::new("a commit that waits for an ACK", TIMEOUT).every(POLL_INTERVAL);
    while root.query_first::<u8, _>(waiting).await?.is_none() {
        wait.retry().await?;
    }
    stack.lab().kill(&ProcessName::mysql("iad")).await?;
    let killed = Instant::now();
    assert!(unacknowledged.await?.is_err());

    page.wait_for_text("#health", &["No primary"]).await?;
    page.wait_for_text("[data-site=iad]", &["No write lease"]).await?;
    page.check_layout("no-controllers").await?;
    assert_prints(
        &stack,
        "status orders",
        0,
        &["No primary: the write lease of iad", "not running"],
    )
    .await?;
    assert_prints(&stack, "stability orders", 1, &["is unstable"]).await?;

    let undetected = killed.elapsed();
    for controller in Component::ALL {
        stack.start(controller).await?;
    }
    page.wait_for_text(
        ".run",
        &[
            "Promoted",
            "Detection",
            "Data loss none",
            "ord had to apply the whole backlog",
        ],
    )
    .await?;
    let run = stack.read_group().await?.status.history.remove(0);
    let detection = u128::from(run.detection_milliseconds.ok_or("no detection time")?);
    assert!(
        (undetected.as_millis()..=before_last_commit.elapsed().as_millis()).contains(&detection),
        "{run:?}"
    );
    let shown = page
        .evaluate(r"Number(document.querySelector('.outage .length').innerText.replace(/\D/g, ''))")
        .await?;
    assert!(shown.as_u64().map(u128::from) > Some(detection), "{shown}");

    stack.lab().start(&ProcessName::mysql("iad")).await?;
    page.wait_for_text(
        ".run",
        &["Data loss none", "at least 1 transaction, which no client saw commit"],
    )
    .await?;
    page.check_layout("post-mortem").await?;
    assert_prints(
        &stack,
        "status orders",
        0,
        &["of which detection took", "Unacknowledged:", "Delayed replica:"],
    )
    .await?;
    page.close().await
}

async fn confirm(page: &mut Browser, site: &str, verb: &str, texts: &[&str]) -> TestResult {
    page.press(&format!("[data-site={site}] [data-verb={verb}]")).await?;
    page.wait_for_text("dialog", texts).await?;
    page.check_layout(&verb.to_lowercase()).await?;
    page.press("#confirm").await?;
    page.wait_until("!document.querySelector('dialog').open").await
}

/// The console pauses, resumes, reclones and chooses a site, and states the loss first.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium or Chrome: set BLOODRAVEN_CHROME to its path"]
async fn browser_acts_on_sites() -> TestResult {
    let (stack, mut page, _console) = start(
        StackOptions::for_test("console-sites")
            .with_async()
            .with_manual_rejoin(),
    )
    .await?;
    confirm(&mut page, "pdx", "Pause", &["not repaired, promoted"]).await?;
    page.wait_for_text("#readiness", &["not ready", "Paused"]).await?;
    confirm(&mut page, "pdx", "Resume", &["start the replication of pdx"]).await?;
    page.wait_for_text("#health", &["Healthy"]).await?;

    // The sidecar, the guard and the topology manager would each fence the replica before its write.
    let errant = "SET GLOBAL event_scheduler = OFF, GLOBAL super_read_only = OFF; CREATE TABLE app.own (id INT PRIMARY KEY); \
                  SET GLOBAL super_read_only = ON, GLOBAL event_scheduler = ON";
    stack.kill_sidecar("ord").await?;
    stack.stop(Component::TopologyManager).await?;
    sql(&stack, "ord", errant).await?;
    stack.start_sidecar("ord")?;
    stack.start(Component::TopologyManager).await?;
    page.wait_for_text("[data-site=ord]", &["Errant transactions: 1"])
        .await?;
    confirm(&mut page, "ord", "Reclone", &["This loses 1 errant transaction that"]).await?;
    let is_recloned = |group: &Group| {
        group
            .status
            .reclone
            .as_ref()
            .is_some_and(|reclone| reclone.phase == ReclonePhase::Succeeded)
    };
    stack.wait_until("the reclone", TIMEOUT, is_recloned).await?;

    sql(
        &stack,
        "pdx",
        "STOP REPLICA SQL_THREAD; CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (audit); START REPLICA",
    )
    .await?;
    page.wait_for_text("#readiness", &["not ready", "\"pdx\""]).await?;
    let dry_run = assert_prints(&stack, "promote orders pdx --dry-run", 1, &["ReplicationFilter"]).await?;
    assert!(!dry_run.contains("Claim"));
    stack.lab().kill(&ProcessName::mysql("iad")).await?;
    page.wait_for_text("#explanation", &["waiting: IncomparableCandidates"])
        .await?;
    assert!(
        !assert_prints(&stack, "status orders", 0, &["Not promoted"])
            .await?
            .contains("Recloning")
    );
    confirm(
        &mut page,
        "pdx",
        "Choose",
        &["This loses the transactions that pdx lacks"],
    )
    .await?;
    page.wait_for_text(".run", &["Emergency iad → pdx", "Promoted"]).await?;
    page.close().await
}
