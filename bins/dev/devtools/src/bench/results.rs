//! The results of a benchmark, as JSON and as a table.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bloodraven_stack::ledger_report::Report;
use comfy_table::{Table, presets};
use serde::Serialize;

use crate::percentiles::Percentiles;

/// The conditions of a measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Setup {
    pub(super) rtt_ms: u32,
    pub(super) sessions: u32,
    pub(super) inserts_per_s: u32,
    pub(super) cache: bool,
    pub(super) semi_sync: bool,
}

/// Which of a failover's two sites the controllers are next to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Controllers {
    Both,
    Source,
    Target,
}

/// The write outages of one failover and of the floor that followed it.
pub(super) struct Sample {
    pub(super) floor: Duration,
    pub(super) orchestrator: Option<Duration>,
    pub(super) direct: Duration,
    pub(super) service: Duration,
    /// When each message was sent, counted from the command to fence.
    pub(super) steps: BTreeMap<&'static str, Duration>,
}

#[derive(Debug, Serialize)]
pub(super) struct Case {
    #[serde(flatten)]
    setup: Setup,
    controllers: Controllers,
    runs: usize,
    pub(super) floor_ms: Percentiles,
    pub(super) direct_ms: Percentiles,
    pub(super) service_ms: Percentiles,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) orchestrator_ms: Option<Percentiles>,
    gone: u64,
    stolen: u64,
    overlap_ms: f64,
    /// The median time of each message, in order.
    steps_ms: Vec<(&'static str, f64)>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Results {
    pub(super) cases: Vec<Case>,
}

impl Setup {
    pub(super) fn round_trip(self) -> Duration {
        Duration::from_millis(self.rtt_ms.into())
    }
}

impl Case {
    /// `report` covers all failovers of the setup.
    pub(super) fn new(setup: Setup, controllers: Controllers, samples: &[Sample], report: &Report) -> Self {
        let mut steps: BTreeMap<&str, Vec<Duration>> = BTreeMap::new();
        for (name, time) in samples.iter().flat_map(|sample| &sample.steps) {
            steps.entry(name).or_default().push(*time);
        }
        let usual = steps.into_iter().filter(|(_, times)| times.len() * 2 > samples.len());
        let mut steps_ms: Vec<_> = usual.map(|(name, times)| (name, Percentiles::of(times).p50)).collect();
        steps_ms.sort_by(|a, b| a.1.total_cmp(&b.1));
        let percentiles = |outage: fn(&Sample) -> Duration| Percentiles::of(samples.iter().map(outage));
        Self {
            setup,
            controllers,
            runs: samples.len(),
            floor_ms: percentiles(|sample| sample.floor),
            direct_ms: percentiles(|sample| sample.direct),
            service_ms: percentiles(|sample| sample.service),
            orchestrator_ms: (samples.iter().all(|sample| sample.orchestrator.is_some()))
                .then(|| Percentiles::of(samples.iter().filter_map(|sample| sample.orchestrator))),
            gone: report.gone,
            stolen: report.stolen,
            overlap_ms: report.overlap_ms,
            steps_ms,
        }
    }

    pub(super) fn label(&self) -> String {
        match self.controllers {
            Controllers::Both => self.setup.to_string(),
            Controllers::Source => format!("{}, controllers at the source", self.setup),
            Controllers::Target => format!("{}, controllers at the target", self.setup),
        }
    }
}

impl Results {
    pub(super) fn is_safe(&self) -> bool {
        let mut cases = self.cases.iter();
        cases.all(|case| case.gone + case.stolen == 0 && case.overlap_ms <= 0.0)
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ms apart, {} sessions, {} inserts/s",
            self.rtt_ms, self.sessions, self.inserts_per_s
        )?;
        f.write_str(if self.cache { ", Valkey" } else { "" })?;
        f.write_str(if self.semi_sync { ", SemiSync" } else { "" })
    }
}

impl fmt::Display for Percentiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} / {:.0}", self.p50, self.p99)
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Median time of each message, in milliseconds after the command to fence"
        )?;
        for case in &self.cases {
            let steps: Vec<String> = case
                .steps_ms
                .iter()
                .map(|(name, ms)| format!("{name} {ms:.0}"))
                .collect();
            writeln!(f, "  {}:\n    {}", case.label(), steps.join(", "))?;
        }
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header([
            "CASE",
            "RUNS",
            "FLOOR",
            "DIRECT",
            "SERVICE",
            "ORCHESTRATOR",
            "GONE",
            "STOLEN",
        ]);
        for case in &self.cases {
            let outages = [case.floor_ms, case.direct_ms, case.service_ms].map(|outage| outage.to_string());
            let losses = [case.gone, case.stolen].map(|count| count.to_string());
            table.add_row(
                [case.label(), case.runs.to_string()]
                    .into_iter()
                    .chain(outages)
                    .chain([case
                        .orchestrator_ms
                        .map_or_else(|| "-".to_owned(), |outage| outage.to_string())])
                    .chain(losses),
            );
        }
        write!(f, "\nWrite outage in milliseconds, p50 / p99\n{}", table.trim_fmt())
    }
}
