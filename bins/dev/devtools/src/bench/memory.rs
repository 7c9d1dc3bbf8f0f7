//! The peak memory of a process.

use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::process::Command;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The largest resident set that a process has had.
pub(super) fn peak_mebibytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()?.div_ceil(1024))
}

/// Makes [`peak_mebibytes`] begin again at the present size.
pub(super) fn reset_peak(pid: u32) -> std::io::Result<()> {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// Runs a command that must succeed, and returns its output and its peak.
pub(super) async fn run_sampled(command: &mut Command) -> Result<(Output, Option<u64>)> {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (pid, mut peak) = (child.id(), None);
    let mut exit = std::pin::pin!(child.wait_with_output());
    let output = loop {
        match tokio::time::timeout(SAMPLE_INTERVAL, &mut exit).await {
            Ok(output) => break output?,
            // A plugin replaces kubectl, which begins a new peak.
            Err(_) => peak = pid.and_then(peak_mebibytes).or(peak),
        }
    };
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "the command failed: {stdout}{stderr}");
    Ok((output, peak))
}
