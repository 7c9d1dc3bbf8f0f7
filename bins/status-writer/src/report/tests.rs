//! Tests the log lines and metrics that each effect produces.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bloodraven_group::run::step::{Effect, LogLine};
use bloodraven_types::enums::DeferReason;
use bloodraven_types::{EventReason, Group, Outcome, Reason, RunId};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::{Value, json};
use tracing_subscriber::fmt::MakeWriter;

use super::report;

/// A log buffer that a test can read.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

fn group() -> Group {
    let site = |name: &str| json!({ "name": name, "role": "PrimaryCandidate", "host": name });
    bloodraven_crd::read(json!({
        "apiVersion": "shipstream.io/v1alpha1",
        "kind": "MysqlFailoverGroup",
        "metadata": { "namespace": "shop", "name": "orders", "uid": "uid-1", "resourceVersion": "1" },
        "spec": { "sites": [site("iad"), site("pdx")] },
    }))
    .unwrap()
}

/// The single log line that an effect produces, as JSON.
fn line(effect: &Effect) -> Value {
    let log = Log::default();
    let subscriber = tracing_subscriber::fmt().json().with_writer(log.clone()).finish();
    tracing::subscriber::with_default(subscriber, || report(&group(), effect));
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    serde_json::from_str(&text).unwrap()
}

/// Each record-related log line of the contract has its specified text, level, group and key fields.
/// spec: PF-OBS-05
#[test]
fn the_named_lines_come_out() {
    let held: RunId = "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10".parse().unwrap();
    let lines = [
        (
            Effect::Log(LogLine::StatusStalled {
                outcome: Outcome::SourceLeftFenced,
                reason: Some(Reason::StatusStalled),
            }),
            "ERROR",
            "planned failover: status stalled; ended the run with a terminal marker",
            json!({ "outcome": "SourceLeftFenced", "reason": "StatusStalled" }),
        ),
        (
            Effect::Log(LogLine::FailoverRecordNotDurable),
            "WARN",
            "planned failover: status stalled, but the promotion's failover record is not durable yet; retrying",
            json!({}),
        ),
        (
            Effect::Log(LogLine::HoldMarkerStands { held }),
            "ERROR",
            "planned failover: status stalled, but another run's hold marker stands; keeping the claim",
            json!({ "held": held.to_string() }),
        ),
        (
            Effect::Log(LogLine::PublishingWithoutClaim),
            "INFO",
            "planned failover: promotion already recorded; publishing without the claim",
            json!({}),
        ),
        (
            Effect::Log(LogLine::ConfirmationNotRecorded {
                error: "forbidden".to_owned(),
            }),
            "ERROR",
            "planned failover: could not record the promotion's confirmation; keeping the claim",
            json!({ "error": "forbidden" }),
        ),
        (
            Effect::Log(LogLine::NamedForReassert { site: "iad".into() }),
            "WARN",
            "planned failover: named fenced source for re-assert",
            json!({ "site": "iad" }),
        ),
        (
            Effect::Log(LogLine::UnconfirmedTargetNotNamed { target: "pdx".into() }),
            "WARN",
            "planned failover: a failover was recorded during the run; the unconfirmed target is not named",
            json!({ "target": "pdx" }),
        ),
        (
            Effect::Log(LogLine::OrphanHoldReleased),
            "WARN",
            "planned failover: released an automation hold no durable record backs",
            json!({}),
        ),
        (
            Effect::Released { why: "orphanHold" },
            "INFO",
            "planned failover: claim released",
            json!({ "why": "orphanHold" }),
        ),
    ];
    for (effect, level, text, fields) in lines {
        let said = line(&effect);
        assert_eq!(
            (said["level"].as_str(), said["fields"]["message"].as_str()),
            (Some(level), Some(text))
        );
        assert_eq!(said["fields"]["group"], "shop/orders", "{text}");
        for (key, value) in fields.as_object().unwrap() {
            assert_eq!(&said["fields"][key], value, "{text}: {key}");
        }
    }
}

/// The metrics have the contract's names and labels. A group is identified by `group` and `namespace`, as in every
/// other metric.
/// spec: PF-OBS-03
#[test]
fn the_metrics_have_the_contracts_labels() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    let effects = [
        Effect::Ended {
            target: "pdx".into(),
            outcome: Outcome::RolledBack,
            duration: Some(Duration::from_secs(7)),
        },
        Effect::Ended {
            target: "pdx".into(),
            outcome: Outcome::NotStarted,
            duration: None,
        },
        Effect::LagWaited {
            target: "pdx".into(),
            duration: Duration::from_secs(1),
        },
        Effect::Deferred {
            reason: DeferReason::CooldownActive,
        },
        Effect::CachePromoted {
            target: "pdx".into(),
            result: bloodraven_types::cache::CachePromotionResult::Success,
        },
        Effect::Event {
            reason: EventReason::PlannedFailoverStarted,
            message: "as told".to_owned(),
        },
    ];
    metrics::with_local_recorder(&recorder, || {
        for effect in &effects {
            report(&group(), effect);
        }
    });
    let text = handle.render();
    for expected in [
        r#"bloodraven_planned_failovers_total{target_site="pdx",result="rolled-back"} 1"#,
        r#"bloodraven_planned_failovers_total{target_site="pdx",result="not-started"} 1"#,
        r#"bloodraven_planned_failovers_deferred_total{namespace="shop",group="shop/orders",reason="CooldownActive"} 1"#,
        r#"bloodraven_dragonfly_promotions_total{namespace="shop",group="shop/orders",target_site="pdx",result="success"} 1"#,
        r#"bloodraven_planned_failover_duration_seconds_count{target_site="pdx"} 1"#,
        r#"bloodraven_planned_failover_lag_wait_seconds_count{target_site="pdx"} 1"#,
    ] {
        assert!(text.contains(expected), "{expected}\n{text}");
    }
}
