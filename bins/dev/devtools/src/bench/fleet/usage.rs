//! Measures the controllers' processor time, memory and API requests.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_stack::{Component, Stack};
use serde::Serialize;

use super::objects::Objects;

/// Linux reports processor time in hundredths of a second.
pub(super) const MILLISECONDS_PER_TICK: f64 = 10.0;

/// What all controllers used during a period.
#[derive(Debug, Serialize)]
pub(super) struct Usage {
    millicores: BTreeMap<&'static str, f64>,
    memory_mib: BTreeMap<&'static str, u64>,
    api_requests_per_s: f64,
}

/// The usage in one state of the fleet, and what each simulated group adds to it.
#[derive(Debug, Serialize)]
pub(super) struct Cost {
    total_millicores: f64,
    millicores_per_group: f64,
    memory_kib_per_group: u64,
    api_requests_per_group_per_s: f64,
    #[serde(flatten)]
    usage: Usage,
}

impl Usage {
    pub(super) async fn during(stack: &Stack, objects: &Objects, period: Duration) -> anyhow::Result<Self> {
        let (requests, ticks, start) = (objects.count_requests().await?, read_ticks(stack)?, Instant::now());
        tokio::time::sleep(period).await;
        let requests = objects.count_requests().await? - requests;
        let seconds = start.elapsed().as_secs_f64();
        let used = read_ticks(stack)?.into_iter().zip(ticks.into_values());
        let used = used.map(|((name, end), start)| (name, round((end - start) * MILLISECONDS_PER_TICK / seconds)));
        Ok(Self {
            millicores: used.collect(),
            memory_mib: memory_mib(stack, "VmRSS")?,
            api_requests_per_s: round(requests / seconds),
        })
    }

    pub(super) fn cost(self, baseline: &Self, groups: u16) -> Cost {
        let millicores = |usage: &Self| usage.millicores.values().sum::<f64>();
        let memory_kib = |usage: &Self| usage.memory_mib.values().sum::<u64>() * 1024;
        let per_group = |total: f64| round(total / f64::from(groups));
        Cost {
            total_millicores: millicores(&self).round(),
            millicores_per_group: per_group(millicores(&self) - millicores(baseline)),
            memory_kib_per_group: memory_kib(&self).saturating_sub(memory_kib(baseline)) / u64::from(groups),
            api_requests_per_group_per_s: per_group(self.api_requests_per_s - baseline.api_requests_per_s),
            usage: self,
        }
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} millicores in all; per group {} millicores, {} KiB, {} API requests/s",
            self.total_millicores,
            self.millicores_per_group,
            self.memory_kib_per_group,
            self.api_requests_per_group_per_s
        )
    }
}

/// Rounds to three decimal places.
pub(super) fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

/// A field of each controller's `/proc/<pid>/status`, in MiB.
pub(super) fn memory_mib(stack: &Stack, field: &str) -> anyhow::Result<BTreeMap<&'static str, u64>> {
    read_controllers(stack, "status", |status| {
        let line = status.lines().find(|line| line.starts_with(field))?;
        Some(line.split_whitespace().nth(1)?.parse::<u64>().ok()? / 1024)
    })
}

/// Each controller's processor time in user and kernel mode.
fn read_ticks(stack: &Stack) -> anyhow::Result<BTreeMap<&'static str, f64>> {
    read_controllers(stack, "stat", parse_ticks)
}

/// The processor time in a `/proc/<pid>/stat`.
pub(super) fn parse_ticks(stat: &str) -> Option<f64> {
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    times.map(|ticks| ticks.parse::<f64>().ok()).sum()
}

fn read_controllers<T>(
    stack: &Stack,
    file: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> anyhow::Result<BTreeMap<&'static str, T>> {
    let read = |program: Component| {
        let pid = *stack
            .pids(program)
            .first()
            .with_context(|| format!("{program} is not running"))?;
        let path = format!("/proc/{pid}/{file}");
        let value = parse(&std::fs::read_to_string(&path)?).with_context(|| format!("cannot parse {path}"))?;
        Ok((program.name().trim_start_matches("bloodraven-"), value))
    };
    Component::ALL.into_iter().map(read).collect()
}
