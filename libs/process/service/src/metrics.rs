//! The process-wide metrics recorder behind `/metrics`, and the metrics that every component exports.
//!
//! Other crates define and describe their metrics through the `metrics` facade. Only this crate knows the exporter.

use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use crate::error::BoxError;

/// Always 1. The labels identify the binary and its version.
pub const BUILD_INFO: &str = "bloodraven_build_info";
/// Messages handled, by name and result.
pub const MESSAGES_HANDLED: &str = "bloodraven_messages_handled_total";

/// Buckets of every histogram that ends in `_seconds`, unless it has its own: from one statement (1 ms) to the longest wait
/// of a planned run (300 s).
pub const SECONDS_BUCKETS: &[f64] = &[
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0,
];

/// How often histogram samples are aggregated when Prometheus is not scraping.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Renders what was recorded.
#[derive(Clone)]
pub struct MetricsHandle {
    handle: PrometheusHandle,
}

impl MetricsHandle {
    /// The Prometheus text format.
    pub fn render(&self) -> String {
        self.handle.render()
    }

    /// Keeps the memory of unscraped histograms bounded, for as long as the runtime lives.
    pub(crate) fn spawn_upkeep(&self) {
        let handle = self.handle.clone();
        tokio::spawn(async move {
            let mut tick = tokio::time::interval(UPKEEP_INTERVAL);
            loop {
                tick.tick().await;
                handle.run_upkeep();
            }
        });
    }
}

impl std::fmt::Debug for MetricsHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsHandle").finish_non_exhaustive()
    }
}

/// Buckets for one histogram, by its full name.
pub type Buckets = (&'static str, &'static [f64]);

/// Builds the recorder. `buckets` override [`SECONDS_BUCKETS`].
pub(crate) fn build_recorder(buckets: &[Buckets]) -> Result<(PrometheusRecorder, MetricsHandle), BuildError> {
    let mut builder =
        PrometheusBuilder::new().set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS_BUCKETS)?;
    for (name, bounds) in buckets {
        builder = builder.set_buckets_for_metric(Matcher::Full((*name).to_owned()), bounds)?;
    }
    let recorder = builder.build_recorder();
    let handle = MetricsHandle {
        handle: recorder.handle(),
    };
    Ok((recorder, handle))
}

/// Installs the global recorder.
pub(crate) fn install(buckets: &[Buckets]) -> Result<MetricsHandle, BoxError> {
    let (recorder, handle) = build_recorder(buckets)?;
    metrics::set_global_recorder(recorder).map_err(|error| error.to_string())?;
    Ok(handle)
}

/// Describes and sets the metrics that every component exports.
pub(crate) fn register_common_metrics(binary: &'static str, version: &'static str) {
    metrics::describe_gauge!(BUILD_INFO, "The running binary and its version. Always 1.");
    metrics::describe_counter!(
        MESSAGES_HANDLED,
        "Messages handled by this binary, by message name and result."
    );
    metrics::gauge!(BUILD_INFO, "binary" => binary, "version" => version).set(1.0);
}

/// The outcome of handling one message, as the label `result`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageResult {
    /// The message was handled.
    Handled,
    /// The message had already been handled.
    Duplicate,
    /// The message was ignored because its run, revision or time had passed.
    Refused,
    /// The message could not be decoded.
    Malformed,
    /// Handling failed, and the message will be redelivered.
    Failed,
}

impl MessageResult {
    /// The label's value.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Handled => "handled",
            Self::Duplicate => "duplicate",
            Self::Refused => "refused",
            Self::Malformed => "malformed",
            Self::Failed => "failed",
        }
    }
}

/// Counts handled messages for one component. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MessageCounter {
    binary: Arc<str>,
}

impl MessageCounter {
    /// Creates a counter for the named component.
    pub fn new(binary: &str) -> Self {
        Self { binary: binary.into() }
    }

    /// Counts one message called `name`.
    pub fn count(&self, name: &str, result: MessageResult) {
        let [binary, name] = [self.binary.to_string(), name.to_owned()];
        metrics::counter!(MESSAGES_HANDLED, "binary" => binary, "name" => name, "result" => result.as_str())
            .increment(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shared metrics carry their labels, and duration histograms use the default buckets unless overridden.
    #[test]
    fn metrics_are_rendered() {
        let (recorder, handle) =
            build_recorder(&[("bloodraven_planned_failover_duration_seconds", &[1.0, 300.0])]).unwrap();
        ::metrics::with_local_recorder(&recorder, || {
            register_common_metrics("fencer", "1.2.3");
            MessageCounter::new("fencer").count("fence", MessageResult::Refused);
            ::metrics::histogram!("bloodraven_fence_seconds").record(0.004);
            ::metrics::histogram!("bloodraven_planned_failover_duration_seconds").record(12.0);
        });
        let text = handle.render();
        for line in [
            r#"bloodraven_build_info{binary="fencer",version="1.2.3"} 1"#,
            r#"bloodraven_messages_handled_total{binary="fencer",name="fence",result="refused"} 1"#,
            r#"bloodraven_fence_seconds_bucket{le="0.0025"} 0"#,
            r#"bloodraven_fence_seconds_bucket{le="0.005"} 1"#,
            r#"bloodraven_planned_failover_duration_seconds_bucket{le="1"} 0"#,
            r#"bloodraven_planned_failover_duration_seconds_bucket{le="300"} 1"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        assert!(
            !text.contains(r#"failover_duration_seconds_bucket{le="0.005"}"#),
            "{text}"
        );
    }
}
