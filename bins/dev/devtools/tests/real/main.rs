//! The Helm charts are linted, rendered with many values and validated by a real API server (`--dry-run=server`), and
//! the alert rules are tested with promtool. The compose file and the generated pages are checked against the binaries.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod backup;
mod caches;
mod compose;
mod durability;
mod encryption;
mod manual;
mod objects;
mod pods;
mod protection;
mod references;
mod removals;
mod settings;
mod sql;
mod start;
mod values;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

pub(crate) fn charts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../k8s/charts")
        .canonicalize()
        .unwrap()
}

pub(crate) fn helm(arguments: &[&str], [chart, namespace]: [&str; 2], values: &[&str]) -> Output {
    let [helm, _] = bloodraven_server_binaries::helm_binaries().unwrap();
    let mut command = Command::new(helm);
    command
        .args(arguments)
        .arg(charts().join(chart))
        .args(["--namespace", namespace]);
    for value in values {
        command.args(["--set", value]);
    }
    command.output().unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Both charts pass `helm lint --strict`.
#[test]
fn charts_are_linted() {
    for chart in ["bloodraven", "mysql-group"] {
        let output = helm(&["lint", "--strict"], [chart, "shop"], &[]);
        assert!(output.status.success(), "{}", text(&output.stdout));
    }
}

/// No instruction applies or deletes the whole CRD directory, because external-dns may own one of the CRDs.
#[test]
fn the_definition_of_external_dns_is_left_alone() {
    let k8s = charts().join("..");
    for file in [
        "docs/2-set-up/install.md",
        "docs/2-set-up/existing-servers.md",
        "docs/4-operate/upgrade.md",
        "charts/bloodraven/templates/NOTES.txt",
    ] {
        let output_text = std::fs::read_to_string(k8s.join(file)).unwrap();
        for line in output_text.lines().filter(|line| line.contains("kubectl")) {
            assert!(!line.replace("k8s/crds/", "").contains("k8s/crds"), "{file}: {line}");
        }
    }
}

/// No alert has a link that leads nowhere: it has the given URL, or else the command that prints its section.
#[test]
fn alerts_lead_to_the_runbook() {
    for (values, key, start) in [
        ("prometheusRule.enabled=true", "runbook", "kubectl bloodraven runbook "),
        (
            "prometheusRule.enabled=true,prometheusRule.runbookUrl=https://example.com/r",
            "runbook_url",
            "https://example.com/r#",
        ),
    ] {
        let objects = pods::render_objects("bloodraven", &[values]);
        let rules = objects
            .iter()
            .find(|object| object["kind"] == "PrometheusRule")
            .unwrap();
        assert!(!rules.to_string().contains("k8s/runbook.md"), "{values}");
        let groups = rules["spec"]["groups"].as_array().unwrap();
        for rule in groups.iter().flat_map(|group| group["rules"].as_array().unwrap()) {
            let anchor = rule["alert"].as_str().unwrap().to_lowercase();
            assert_eq!(rule["annotations"][key], format!("{start}{anchor}"));
        }
    }
}

/// The alerts fire when they should and not before, and each links to a section of the runbook.
#[test]
fn alert_rule_tests_pass() {
    let [_, promtool] = bloodraven_server_binaries::helm_binaries().unwrap();
    let chart = charts().join("bloodraven");
    let output = Command::new(promtool)
        .args(["test", "rules"])
        .args(["tests/alerts.yaml", "tests/backup-alerts.yaml"].map(|file| chart.join(file)))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
    let rules = std::fs::read_to_string(chart.join("files/alerts.yaml")).unwrap();
    let runbook = std::fs::read_to_string(charts().join("../runbook.md")).unwrap();
    let alerts: Vec<&str> = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        assert!(
            runbook.contains(&format!("\n## {alert}\n")),
            "the runbook has no section {alert}"
        );
        assert!(
            rules.contains(&format!("k8s/runbook.md#{}\n", alert.to_lowercase())),
            "{alert} does not lead there"
        );
    }
}
