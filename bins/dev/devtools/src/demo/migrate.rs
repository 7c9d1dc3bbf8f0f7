//! `cargo xtask demo --migrate`: moves from a plain MySQL 8.0 into a group that runs 8.4, while the ledger writes.
//!
//! ```text
//! ledger on the source ─► seed ─► SIGKILL for the head ─► cutover ─► read_only on the source ─► the ledger's verdict
//! ```

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::{ProcessName, Series};
use bloodraven_stack::{OutsideServer, Stack, StackOptions, is_followed};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::Group;
use bloodraven_types::source::SourceState;

use super::output::print_heading;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const WRITES_BETWEEN_STEPS: u64 = 200;

/// Runs the demo. The returned stack is still running.
pub(super) async fn run_demo(workspace: &Workspace) -> Result<Stack> {
    print_heading("starting a plain MySQL 8.0, and a standby group with MySQL 8.4 at three sites");
    let heartbeat = Heartbeat::begin("waiting for the servers");
    let source = OutsideServer::up(Some(Series::OLDEST)).await?;
    let mut options = StackOptions::new(&format!("demo-{}", std::process::id()));
    (options.binary_dir, options.checkout) = (Some(workspace.programs()), Some(workspace.root().to_owned()));
    options.lab.series = Some(Series::CHART);
    let stack = source.start_standby(options).await?;
    let ledger = source.start_ledger(&stack).await?;
    stack.wait_for_source(SourceState::NeedsSeed).await?;
    drop(heartbeat);
    println!("the group's account on the source has only SELECT, REPLICATION SLAVE and REPLICATION CLIENT");
    stack
        .wait_for_writes(&ledger, WRITES_BETWEEN_STEPS, STEP_TIMEOUT)
        .await?;

    print_heading("seed");
    println!("$ kubectl bloodraven seed {} --user admin", stack.key().name);
    let heartbeat = Heartbeat::begin("seeding");
    print!("{}", stack.seed(&[]).await?);
    drop(heartbeat);

    print_heading("the head is lost");
    let head = stack.active_site().await?;
    println!("killing mysqld of {head} with SIGKILL");
    stack.lab().kill(&ProcessName::mysql(&head)).await?;
    let has_moved = |group: &Group| {
        group
            .status
            .active_site
            .as_ref()
            .is_some_and(|site| site.as_str() != head)
    };
    stack.wait_until("another head", STEP_TIMEOUT, has_moved).await?;
    stack.lab().start(&ProcessName::mysql(&head)).await?;
    let head = stack.active_site().await?;
    stack
        .wait_until("the sites to follow the head", STEP_TIMEOUT, |group| {
            is_followed(group, &head)
        })
        .await?;
    stack.wait_for_source(SourceState::Following).await?;
    run_verb(&stack, "status", &[]).await?;

    print_heading("cutover");
    run_verb(&stack, "cutover", &[]).await?;
    let awaits_source = |group: &Group| {
        let cutover = group.status.source.as_ref().and_then(|source| source.cutover.as_ref());
        cutover.is_some_and(|cutover| cutover.awaits_source)
    };
    stack
        .wait_until("the cutover to wait for the source", STEP_TIMEOUT, awaits_source)
        .await?;
    stack
        .wait_for_writes(&ledger, WRITES_BETWEEN_STEPS, STEP_TIMEOUT)
        .await?;
    println!("source> SET GLOBAL super_read_only = ON;");
    let from = ledger.running.now();
    source.execute("SET GLOBAL super_read_only = ON").await?;
    stack.wait_for_source(SourceState::CutOver).await?;
    stack
        .wait_for_writes(&ledger, WRITES_BETWEEN_STEPS, STEP_TIMEOUT)
        .await?;
    let to = ledger.running.now();
    stack.wait_until_settled().await?;
    run_verb(&stack, "status", &[]).await?;

    print_heading("the ledger's verdict");
    let report = stack.verify_ledger(ledger).await?;
    println!("{report}");
    let pause = report
        .outage_between(from, to)
        .context("the ledger recorded nothing during the cutover")?;
    println!(
        "write outage of the cutover, from the source's last commit to the group's first: {:.1} ms",
        pause.ms
    );
    ensure!(
        report.is_clean(),
        "the ledger is not clean: {}",
        report.reasons.join("; ")
    );
    Ok(stack)
}

async fn run_verb(stack: &Stack, verb: &str, arguments: &[&str]) -> Result<()> {
    println!(
        "$ kubectl bloodraven {}",
        [&[verb, &stack.key().name], arguments].concat().join(" ")
    );
    print!("{}", stack.run_verb(verb, arguments).await?);
    Ok(())
}
