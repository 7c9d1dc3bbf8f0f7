//! The kubectl plugin on a real group: requesting, following, inspecting and cancelling a run.

use std::process::Stdio;

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::{Outcome, Phase, Reason};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::support::{
    RUN_TIMEOUT, TestResult, outcome_and_reason, plugin, wait_for_phase, wait_for_request_removal, wait_for_run,
};
use crate::topology::{observed, pools};

/// The plugin requests, follows and shows a run, and cancels a waiting one. spec: PF-CLI-01, PF-CLI-02
#[tokio::test(flavor = "multi_thread")]
async fn a_run_is_followed_or_cancelled() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("plugin")).await?;
    a_run_is_requested_followed_and_reported(&stack).await?;
    a_waiting_run_is_detached_or_cancelled(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// `promote --wait` prints each phase and exits with the outcome's code, `status` and `runs` show the run afterwards,
/// and a rejected request prints its reason. The same run also checks a connection pool and the logs and metrics.
async fn a_run_is_requested_followed_and_reported(stack: &Stack) -> TestResult {
    observed::a_fenced_primary_shows_in_the_metrics(stack).await?;
    let pool = pools::Pool::open(stack).await?;

    let (code, output) = plugin(stack, &["promote", "orders", "pdx", "--wait", "--timeout", "60s"]).await?;
    assert_eq!(code, Some(0), "{output}");
    pool.writes_to_the_new_primary(stack).await?;
    let mut rest = output.as_str();
    for phase in ["phase: Fencing", "phase: Promoting", "] Succeeded"] {
        let at = rest
            .find(phase)
            .ok_or_else(|| format!("no {phase:?} in its place in\n{output}"))?;
        rest = rest.get(at..).unwrap_or_default();
    }

    let (code, output) = plugin(stack, &["status", "orders"]).await?;
    assert_eq!(code, Some(0), "{output}");
    let is_outcome = |line: &str| line.split_whitespace().eq(["Outcome:", "Succeeded"]);
    assert!(
        output.lines().any(is_outcome) && output.contains("pdx accepts writes"),
        "{output}"
    );

    let urls = stack.lab().nats_urls();
    let bus = urls.first().ok_or("no bus")?;
    let group = stack.read_group().await?;
    let run = group.run().ok_or("no run")?;
    assert_eq!(outcome_and_reason(run), Some((Outcome::Succeeded, None)), "{run:#?}");
    observed::assert_logged_under_one_id(stack, run).await?;
    let run = run.run_id;
    stack.timeline(run).await?;
    let (_, output) = plugin(stack, &["runs", "orders", "--bus", bus]).await?;
    assert!(
        output.contains(&run.to_string()) && output.contains("Succeeded"),
        "{output}"
    );
    let (code, output) = plugin(stack, &["runs", "orders", "latest", "--bus", bus]).await?;
    assert_eq!(code, Some(0), "{output}");
    for (kind, name) in [
        ("fact", "requested"),
        ("command", "fence"),
        ("fact", "promoted"),
        ("record", "succeeded"),
    ] {
        let reported = output
            .lines()
            .any(|line| line.contains(&format!(" {kind} ")) && line.contains(&format!(" {name} ")));
        assert!(reported, "no {kind} {name} in\n{output}");
    }

    let (code, output) = plugin(stack, &["promote", "orders", "iad", "--expect", "ord", "--wait"]).await?;
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("NotStarted:UnexpectedActiveSite"), "{output}");
    wait_for_request_removal(stack).await?;
    Ok(())
}

/// Ctrl-C leaves a waiting run in place and says so, while `cancel` or removing the annotation cancels it. Without a
/// kubeconfig, the plugin names both ways to provide one.
async fn a_waiting_run_is_detached_or_cancelled(stack: &Stack) -> TestResult {
    let withdrawn = Some((Outcome::NotStarted, Some(Reason::Canceled)));
    // No claim is granted while the fencer is down.
    stack.stop(Component::Fencer).await?;
    let asked = stack.prepare_request().await?;
    let mut command = stack.kubectl_command()?;
    command.args(["bloodraven", "promote", "orders", "iad", "--wait"]);
    let mut waiting = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(waiting.stdout.take().ok_or("no output")?).lines();
    while !tokio::time::timeout(RUN_TIMEOUT, lines.next_line())
        .await??
        .ok_or("it has ended")?
        .contains("Admitting")
    {}
    kill(
        Pid::from_raw(waiting.id().ok_or("it has ended")?.try_into()?),
        Signal::SIGINT,
    )?;
    let output = waiting.wait_with_output().await?;
    assert_eq!(output.status.code(), Some(6), "{output:?}");
    assert!(String::from_utf8(output.stderr)?.contains("kubectl bloodraven status orders"));
    let (code, printed) = plugin(stack, &["cancel", "orders"]).await?;
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(
        outcome_and_reason(&wait_for_run(stack, &asked, RUN_TIMEOUT).await?),
        withdrawn
    );
    wait_for_request_removal(stack).await?;

    let (code, printed) = plugin(
        stack,
        &["claim", "orders", "--kind", "update", "--owner", "test", "--ttl", "10m"],
    )
    .await?;
    assert_eq!(code, Some(0), "{printed}");
    let asked = stack.request_failover("iad").await?;
    wait_for_phase(stack, &asked, Phase::Admitting).await?;
    stack
        .kubectl([
            "annotate",
            "mysqlfailovergroup",
            "orders",
            &format!("{PLANNED_FAILOVER}-"),
        ])
        .await?;
    assert_eq!(
        outcome_and_reason(&wait_for_run(stack, &asked, RUN_TIMEOUT).await?),
        withdrawn
    );

    let mut command = stack.kubectl_command()?;
    command
        .env("KUBECONFIG", stack.dir().join("none"))
        .env_remove("KUBERNETES_SERVICE_HOST");
    let printed = String::from_utf8(command.args(["bloodraven", "status"]).output().await?.stderr)?;
    assert!(printed.contains("--kubeconfig or KUBECONFIG"), "{printed}");
    stack.start(Component::Fencer).await?;
    Ok(())
}
