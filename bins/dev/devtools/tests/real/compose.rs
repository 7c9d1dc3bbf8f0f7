//! Checks the compose file's configuration of third-party software with that software's own tools.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::Command;

/// The configuration directory in the Prometheus container.
const CONFIGURATION: &str = "/etc/prometheus/";

fn compose() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../compose")
}

/// Prometheus accepts the mounted configuration and alert rules, and every scrape target is a compose service.
#[test]
fn prometheus_accepts_its_configuration() {
    let file = std::fs::read_to_string(compose().join("compose.yaml")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let own = format!("{}/", dir.path().display());
    let volumes = file
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- ")?.strip_suffix(":ro")?.split_once(':'));
    for (from, to) in volumes {
        if let Some(name) = to.strip_prefix(CONFIGURATION) {
            let text = std::fs::read_to_string(compose().join(from)).unwrap();
            std::fs::write(dir.path().join(name), text.replace(CONFIGURATION, &own)).unwrap();
        }
    }
    let configuration = dir.path().join("prometheus.yaml");
    let [_, promtool] = bloodraven_server_binaries::helm_binaries().unwrap();
    let mut check = Command::new(promtool);
    let output = check.args(["check", "config"]).arg(&configuration).output().unwrap();
    let output_text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{output_text}");
    assert!(
        output_text.contains("rules found"),
        "no alerts were checked: {output_text}"
    );

    let text = std::fs::read_to_string(configuration).unwrap();
    let words = text.split([' ', ',', '[', ']', '\n']);
    let targets: Vec<&str> = words.filter_map(|word| word.strip_suffix(":8080")).collect();
    assert!(!targets.is_empty(), "{text}");
    for target in targets {
        assert!(file.contains(&format!("\n  {target}:\n")), "{target} is no service");
    }
}
