//! Wall clock skew.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_lab::Wait;

use super::injectable::InjectableFault;
use crate::clock::now;
use crate::environment::{Hardware, Pods, Project, checked_output, docker};
use crate::scenario::object::TimeChaos;

/// The timeout for a process to pick up its clock file.
const CLOCK_CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
/// A component's health endpoint, inside its own network namespace.
const HEALTH_URL: &str = "http://127.0.0.1:8080/livez";
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The allowed difference, in seconds, between a clock and its expected value.
const TOLERANCE_SECONDS: i64 = 5;

/// Processes with a skewed wall clock.
struct ClockSkew<'a> {
    project: &'a Project,
    hardware: &'a Hardware,
    services: Vec<String>,
    ahead: i64,
}

pub(super) fn prepare<'a>(
    project: &'a Project,
    pods: &Pods,
    chaos: &TimeChaos,
) -> anyhow::Result<Box<dyn InjectableFault + 'a>> {
    let mut services = Vec::new();
    for pod in pods.select(&chaos.selector, chaos.mode)? {
        let named = pod.containers.iter().enumerate().filter(|(index, (name, _))| {
            if chaos.container_names.is_empty() {
                *index == 0
            } else {
                chaos.container_names.contains(name)
            }
        });
        services.extend(named.map(|(_, (_, service))| service.clone()));
    }
    if services.is_empty() {
        bail!("containerNames: none of {:?} exists", chaos.container_names);
    }
    Ok(Box::new(ClockSkew {
        project,
        hardware: project.hardware()?,
        services,
        ahead: parse_offset_seconds(&chaos.time_offset)?,
    }))
}

impl InjectableFault for ClockSkew<'_> {
    fn inject(&mut self) -> anyhow::Result<()> {
        let mut services = self.services.iter();
        services.try_for_each(|service| self.hardware.set_clock(service, self.ahead))
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        self.services
            .iter()
            .try_for_each(|service| self.verify_skew(service).with_context(|| service.clone()))
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        let mut services = self.services.iter();
        services.try_for_each(|service| self.hardware.set_clock(service, 0))
    }
}

impl ClockSkew<'_> {
    fn verify_skew(&self, service: &str) -> anyhow::Result<()> {
        let container = self.project.container(service)?;
        // An emergency failover starts by killing the server, so only the other processes' clocks can be checked.
        if docker(["inspect", "--format", "{{.State.Running}}", &container])?.trim() != "true" {
            return Ok(());
        }
        let time = if service.starts_with("mysql-") {
            time_of_mysql
        } else {
            time_of_component
        };
        let wait = Wait::new(format!("a clock {} s ahead", self.ahead), CLOCK_CHANGE_TIMEOUT).every(POLL_INTERVAL);
        loop {
            let ahead = time(&container)? - now().as_second();
            if (ahead - self.ahead).abs() <= TOLERANCE_SECONDS {
                return Ok(());
            }
            wait.retry_blocking()
                .map_err(|timeout| timeout.with_last(format!("{ahead} s ahead")))?;
        }
    }
}

/// Returns MySQL's current time in seconds.
fn time_of_mysql(container: &str) -> anyhow::Result<i64> {
    let query = "SELECT UNIX_TIMESTAMP()";
    let response = docker([
        "exec",
        "--env",
        "LD_PRELOAD=",
        container,
        "mysql",
        "--user=root",
        "-N",
        "-B",
        "-e",
        query,
    ])?;
    response
        .trim()
        .parse()
        .with_context(|| format!("unexpected response from the server: {response:?}"))
}

/// Returns a component's current time, from the `Date` header of its health check response.
fn time_of_component(container: &str) -> anyhow::Result<i64> {
    let pid = docker(["inspect", "--format", "{{.State.Pid}}", container])?;
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={}", pid.trim())).args(["--net", "curl"]);
    command.args(["--silent", "--show-error", "--max-time", "2", "--head", HEALTH_URL]);
    let output = command.output().context("this needs nsenter and curl")?;
    let response = checked_output("curl", output)?;
    parse_date_header(&response).with_context(|| format!("the response has no Date header: {response:?}"))
}

/// Parses the `Date` header of an HTTP response.
fn parse_date_header(head: &str) -> Option<i64> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let (_, date) = fields.find(|(name, _)| name.eq_ignore_ascii_case("date"))?;
    let date = jiff::fmt::rfc2822::parse(date.trim()).ok()?;
    Some(date.timestamp().as_second())
}

/// An offset like `10m` or `-1h`.
fn parse_offset_seconds(text: &str) -> anyhow::Result<i64> {
    let wrong = || format!("timeOffset {text:?} is not an offset such as 10m or -1h");
    let span: jiff::SignedDuration = text.parse().with_context(wrong)?;
    Ok(span.as_secs())
}

#[cfg(test)]
mod tests {
    use super::{parse_date_header, parse_offset_seconds};

    /// The `Date` header is matched case-insensitively, and a missing header is detected.
    #[test]
    fn date_header_is_parsed() {
        let head = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\ndate: Thu, 24 Dec 2026 12:51:08 GMT\r\n\r\n";
        assert_eq!(parse_date_header(head), Some(1_798_116_668));
        assert_eq!(parse_date_header(&head.replace("date", "Date")), Some(1_798_116_668));
        assert_eq!(parse_date_header("HTTP/1.1 200 OK\r\n"), None);
    }

    /// Offsets are read as Chaos Mesh writes them, with their sign.
    #[test]
    fn offsets_have_a_sign() {
        assert_eq!(parse_offset_seconds("10m").unwrap(), 600);
        assert_eq!(parse_offset_seconds("-1h").unwrap(), -3600);
        assert_eq!(parse_offset_seconds("1h30m").unwrap(), 5400);
        assert!(format!("{:#}", parse_offset_seconds("soon").unwrap_err()).contains("soon"));
    }
}
