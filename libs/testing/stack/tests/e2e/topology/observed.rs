//! How a run appears in the metrics and logs of all binaries.

use std::time::Duration;

use bloodraven_stack::{Component, Stack};
use bloodraven_types::PlannedFailover;

use crate::support::{TestResult, as_root, eventually};

/// The write outage, in seconds, that the gauge must reach, and the timeout for observing it.
const MIN_OUTAGE_SECONDS: f64 = 3.0;
const GAUGE_TIMEOUT: Duration = Duration::from_secs(20);

/// A manually fenced primary shows up in a gauge that rises until the primary is writable again.
/// spec: X-OBS-01; report: B27
pub(crate) async fn a_fenced_primary_shows_in_the_metrics(stack: &Stack) -> TestResult {
    as_root(stack, "iad", &["SET GLOBAL super_read_only = ON"]).await?;
    eventually("the gauge rising", GAUGE_TIMEOUT, async || {
        Ok((write_outage_seconds(stack).await? >= MIN_OUTAGE_SECONDS).then_some(()))
    })
    .await?;
    as_root(
        stack,
        "iad",
        &["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"],
    )
    .await?;
    eventually("the gauge at rest", GAUGE_TIMEOUT, async || {
        Ok((write_outage_seconds(stack).await? == 0.0).then_some(()))
    })
    .await
}

/// Every binary logs the run under one id, which is also its trace id, and the write outage and the fence wait are one
/// sample each.
/// spec: X-OBS-01; report: B27
pub(crate) async fn assert_logged_under_one_id(stack: &Stack, run: &PlannedFailover) -> TestResult {
    let id = run.run_id.to_string();
    for component in [
        Component::Admission,
        Component::StatusWriter,
        Component::Fencer,
        Component::LagWatcher,
        Component::Promoter,
        Component::TopologyManager,
        Component::Publisher,
    ] {
        let lines = stack.logs(component);
        let own =
            |line: &&bloodraven_stack::LogLine| line.fields.get("run").and_then(serde_json::Value::as_str) == Some(&id);
        assert!(
            lines.iter().any(|line| own(&line)),
            "{component} logged nothing about the run"
        );
    }
    let target = ("target_site", "pdx");
    for (metric, labels) in [
        (
            "bloodraven_write_outage_seconds_count",
            &[("kind", "planned"), target][..],
        ),
        ("bloodraven_fence_wait_seconds_count", &[target]),
    ] {
        stack
            .wait_for_counter(Component::StatusWriter, metric, labels, 1)
            .await?;
    }
    Ok(())
}

/// Reads the current write outage, in seconds, from the topology manager's metrics.
async fn write_outage_seconds(stack: &Stack) -> TestResult<f64> {
    let metrics = stack.fetch_admin(Component::TopologyManager, "/metrics").await?;
    let line = metrics
        .lines()
        .find(|line| line.starts_with("bloodraven_without_writable_site_seconds{"))
        .ok_or("no gauge")?;
    Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
}
