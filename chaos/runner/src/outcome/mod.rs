//! The outcome of a scenario: measurements, violated bounds and the data for its timeline chart.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bloodraven_ledger::{ServerReport, WriterReport};
use jiff::Timestamp;
use serde::Serialize;

use crate::clients::VerifiedWrites;
use crate::environment::ErrantCounts;
use crate::execution::Window;
use crate::measurements::Measurements;
use crate::observer::Observations;
use crate::scenario::{Bounds, Scenario, durability_name};
use crate::writable::{self, Probes};

/// The width of the buckets in which writes are counted for the chart.
pub(crate) const SLOT_MS: i32 = 250;

/// The outcome of a scenario.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Outcome {
    /// The scenario's name.
    pub(crate) name: String,
    /// A description of the faults.
    pub(crate) breaks: String,
    /// The group's activity during the fault, other than client writes.
    pub(crate) while_it: String,
    /// Whether the scenario passed.
    pub(crate) result: Result,
    /// The time from a healthy group to a recovered group, including any retry.
    pub(crate) took_s: f64,
    /// Why each earlier attempt was inconclusive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_tries: Vec<String>,
    /// The measurements; absent if none could be taken.
    #[serde(flatten)]
    pub(crate) verdict: Option<Verdict>,
    /// The outcome of acknowledged writes, per server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) servers: Vec<ServerReport>,
    /// The outcome of acknowledged writes, per client.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) clients: Vec<WriterReport>,
    /// The data for the timeline chart.
    #[serde(skip)]
    pub(crate) timeline: Option<ScenarioTimeline>,
    /// The ledger's report as text.
    #[serde(skip)]
    pub(crate) table: String,
}

/// How a scenario ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase", tag = "result", content = "why")]
pub(crate) enum Result {
    /// Every bound held.
    Passed,
    /// At least one bound was violated.
    Failed(Vec<String>),
    /// The fault did not have its declared effect, or cannot be injected here.
    Inconclusive(String),
}

/// A scenario's measurements.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Verdict {
    /// The number of acknowledged writes.
    pub(crate) acknowledged: u64,
    /// How long two sites accepted writes at once.
    pub(crate) overlap_s: f64,
    /// The overlap seen by Service clients only: those that kept their connections, and one that was restarted.
    pub(crate) service_overlap_s: f64,
    /// The longest time in which two servers were writable at once, whether or not both could acknowledge writes.
    pub(crate) open_at_once_s: f64,
    /// Acknowledged writes that no site has.
    pub(crate) gone: u64,
    /// Acknowledged writes whose id now belongs to another write.
    pub(crate) stolen: u64,
    /// The longest write outage.
    pub(crate) without_writer_s: f64,
    /// The median write outage.
    pub(crate) outage_p50_s: f64,
    /// The 99th percentile write outage.
    pub(crate) outage_p99_s: f64,
    /// The time from the end of the last fault until every replica was replicating again; absent if that never
    /// happened.
    pub(crate) whole_again_s: Option<f64>,
    /// The requested planned failovers and their outcomes.
    pub(crate) runs: Vec<String>,
    /// Violated invariants, which apply under any fault: a single writer, no data loss, and recovery of the group.
    #[serde(skip)]
    pub(crate) violated_invariants: Vec<String>,
    /// Violated scenario-specific bounds: the length of the write outage, and which site is the primary.
    #[serde(skip)]
    pub(crate) violated_bounds: Vec<String>,
}

/// A scenario's timeline.
#[derive(Clone, Debug)]
pub(crate) struct ScenarioTimeline {
    /// The start of the timeline.
    pub(crate) from: Timestamp,
    /// The end of the timeline.
    pub(crate) to: Timestamp,
    /// The number of acknowledged writes per site and bucket, keyed by the start of the bucket.
    pub(crate) writes: BTreeMap<String, BTreeMap<Timestamp, u32>>,
    /// The intervals in which two sites accepted writes.
    pub(crate) overlaps: Vec<(Timestamp, Timestamp)>,
    /// The intervals in which faults were active.
    pub(crate) faults: Vec<Window>,
    /// The observed state of the group.
    pub(crate) seen: Observations,
}

impl Verdict {
    /// Checks the clients' measurements against the bounds. If data loss is allowed, a lost primary may lose only as
    /// many writes as it reports errant transactions.
    pub(crate) fn new(bounds: &Bounds, excused: Option<&ErrantCounts>, seen: &Measurements) -> Self {
        let mut invariants = seen.order_violations.clone();
        let mut broken = Vec::new();
        let without_writer_s = seen.outage_s(100);
        invariants.extend(check_duration(
            "two sites accepted writes at the same time",
            seen.overlap_s,
            bounds.overlap,
        ));
        broken.extend(check_duration(
            "no client could write",
            without_writer_s,
            bounds.without_writer,
        ));
        let at_least_s = bounds.without_writer_at_least.as_secs_f64();
        if without_writer_s < at_least_s {
            broken.push(format!(
                "the write outage lasted only {without_writer_s:.3} s; expected the primary to be fenced for at least {at_least_s} s"
            ));
        }
        let counts = [
            ("gone", seen.gone + seen.lost_transactions, bounds.gone),
            ("replaced by another", seen.stolen, bounds.stolen),
        ];
        match excused {
            None => invariants.extend(
                counts
                    .into_iter()
                    .filter(|(_, seen, bound)| seen > bound)
                    .map(|(what, seen, bound)| format!("{seen} acknowledged writes are {what} (limit {bound})")),
            ),
            Some(errant_counts) => invariants.extend(seen.lost.iter().filter_map(|(site, lost)| {
                let errant = errant_counts.get(site).copied().unwrap_or_default();
                let message = format!(
                    "{lost} writes that {site} acknowledged are lost, but it had only {errant} errant transactions"
                );
                (*lost > errant).then_some(message)
            })),
        }
        if !seen.ended {
            invariants.push("clients of the Service can no longer write".to_owned());
        }
        if !seen.agrees {
            invariants.push("the sites hold different rows".to_owned());
        }
        if seen.acknowledged == 0 {
            invariants.push("no write was acknowledged at all".to_owned());
        }
        Self {
            acknowledged: seen.acknowledged,
            overlap_s: seen.overlap_s,
            service_overlap_s: seen.service_overlap_s,
            gone: seen.gone,
            stolen: seen.stolen,
            without_writer_s,
            outage_p50_s: seen.outage_s(50),
            outage_p99_s: seen.outage_s(99),
            violated_invariants: invariants,
            violated_bounds: broken,
            ..Self::default()
        }
    }

    /// Records a violation if a site was promoted although the primary must not change.
    pub(crate) fn check_promotion(&mut self, bounds: &Bounds, was_promoted: bool) {
        if was_promoted && bounds.primary_stays {
            let message = "a site was promoted although the primary was healthy";
            self.violated_bounds.push(message.to_owned());
        }
    }

    /// Checks how long two servers were writable at once against `limit`.
    pub(crate) fn check_writable_overlap(&mut self, probes: &Probes, limit: Duration) {
        // Every scenario starts with a responsive group. Without this check, a site that was never observed would count
        // as never writable.
        let unseen = probes.iter().filter(|(_, probes)| !writable::has_responded(probes));
        self.violated_invariants.extend(unseen.map(|(site, _)| {
            format!("the server of {site} never responded to a probe, so it is unknown which sites were writable")
        }));
        let longest = writable::find_overlaps(probes)
            .into_iter()
            .max_by_key(writable::WritableOverlap::min_duration);
        if let Some(longest) = longest {
            let [one, other] = longest.sites;
            self.open_at_once_s = longest.min_duration().as_secs_f64();
            let what = format!("the servers of {one} and {other} were writable at once");
            self.violated_invariants
                .extend(check_duration(&what, self.open_at_once_s, limit));
        }
    }
}

fn check_duration(what: &str, seen_s: f64, bound: Duration) -> Option<String> {
    let bound_s = bound.as_secs_f64();
    (seen_s > bound_s).then(|| format!("{what} for {seen_s:.3} s (limit {bound_s} s)"))
}

impl Outcome {
    /// Builds the outcome of an evaluated scenario.
    pub(crate) fn new(
        scenario: &Scenario,
        verdict: Verdict,
        inconclusive_reason: Option<anyhow::Error>,
        faults: Vec<Window>,
        seen: Observations,
        verified: &VerifiedWrites,
    ) -> Self {
        Self {
            timeline: ScenarioTimeline::new(faults, seen, verified),
            table: verified.report.to_string(),
            servers: verified.report.per_server.clone(),
            clients: verified.report.per_writer.clone(),
            ..Self::from_measurements(scenario, verdict, inconclusive_reason)
        }
    }

    /// Like `new`, without a timeline. If the fault did not have its declared effect, that may explain an exceeded time
    /// limit. Two writers, data loss and a group that does not recover are still failures.
    pub(crate) fn from_measurements(
        scenario: &Scenario,
        verdict: Verdict,
        inconclusive_reason: Option<anyhow::Error>,
    ) -> Self {
        let broken = verdict
            .violated_invariants
            .iter()
            .chain(&verdict.violated_bounds)
            .cloned();
        let broken: Vec<String> = broken.collect();
        let result = match inconclusive_reason {
            None if broken.is_empty() => Result::Passed,
            None => Result::Failed(broken),
            Some(why) if broken.is_empty() => Result::Inconclusive(format!("{why:#}")),
            Some(why) if verdict.violated_invariants.is_empty() => {
                Result::Inconclusive(format!("{why:#}; also: {}", broken.join("; ")))
            }
            Some(why) => Result::Failed(broken.into_iter().chain([format!("also: {why:#}")]).collect()),
        };
        Self {
            result,
            verdict: Some(verdict),
            ..Self::inconclusive(scenario, String::new())
        }
    }

    /// Builds the outcome of a scenario that could not be evaluated.
    pub(crate) fn inconclusive(scenario: &Scenario, why: String) -> Self {
        let Scenario {
            during,
            load,
            shape,
            durability,
            ..
        } = scenario;
        Self {
            name: scenario.name.clone(),
            breaks: scenario.breaks(),
            while_it: format!(
                "{during}, load: {load}, {shape}, durability: {}",
                durability_name(*durability)
            ),
            result: Result::Inconclusive(why),
            took_s: 0.0,
            earlier_tries: Vec::new(),
            verdict: None,
            servers: Vec::new(),
            clients: Vec::new(),
            timeline: None,
            table: String::new(),
        }
    }

    /// Builds the outcome of a scenario that failed so badly that nothing could be evaluated.
    pub(crate) fn failed(scenario: &Scenario, why: String) -> Self {
        Self {
            result: Result::Failed(vec![why]),
            ..Self::inconclusive(scenario, String::new())
        }
    }

    /// Adds a failure reason.
    pub(crate) fn fail(&mut self, why: String) {
        match &mut self.result {
            Result::Failed(all) => all.push(why),
            Result::Passed | Result::Inconclusive(_) => self.result = Result::Failed(vec![why]),
        }
    }

    /// Whether the group recovered. True if there are no measurements.
    pub(crate) fn has_recovered(&self) -> bool {
        let verdict = self.verdict.as_ref();
        verdict.is_none_or(|verdict| verdict.whole_again_s.is_some())
    }

    /// Whether every bound held.
    pub(crate) fn has_passed(&self) -> bool {
        self.result == Result::Passed
    }
}

impl ScenarioTimeline {
    fn new(faults: Vec<Window>, seen: Observations, verified: &VerifiedWrites) -> Option<Self> {
        let mut writes: BTreeMap<String, BTreeMap<Timestamp, u32>> = BTreeMap::new();
        for (site, write) in verified.writes() {
            let slot = i64::from(SLOT_MS);
            let slot = write.acked.timestamp().as_millisecond().div_euclid(slot) * slot;
            let slot = Timestamp::from_millisecond(slot).unwrap_or_default();
            *writes.entry(site.to_owned()).or_default().entry(slot).or_default() += 1;
        }
        let moments = || {
            writes
                .values()
                .flat_map(BTreeMap::keys)
                .copied()
                .chain(faults.iter().map(|fault| fault.to))
        };
        let overlaps = verified.report.overlaps.iter();
        Some(Self {
            from: moments().min()?,
            to: moments().max()?,
            overlaps: overlaps
                .map(|overlap| (overlap.start.timestamp(), overlap.end.timestamp()))
                .collect(),
            writes,
            faults,
            seen,
        })
    }
}

impl ScenarioTimeline {
    /// Returns the intervals in which a site's server was writable.
    pub(crate) fn writable_intervals(&self, site: &str) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        let probes = self.seen.probes.get(site);
        probes
            .into_iter()
            .flat_map(|probes| writable::writable_intervals(probes))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match &self.result {
            Result::Passed => "passed",
            Result::Failed(_) => "FAILED",
            Result::Inconclusive(_) => "inconclusive",
        };
        write!(formatter, "{word:<13}{:<52}", self.name)?;
        if let Some(verdict) = &self.verdict {
            write!(
                formatter,
                " overlap {:.3} s, gone {}, stolen {}, write outage {:.1} s, ",
                verdict.overlap_s, verdict.gone, verdict.stolen, verdict.without_writer_s
            )?;
            match verdict.whole_again_s {
                Some(took) => write!(formatter, "recovered in {took:.0} s")?,
                None => write!(formatter, "never recovered")?,
            }
        }
        let reasons = match &self.result {
            Result::Passed => &[][..],
            Result::Failed(why) => why,
            Result::Inconclusive(why) => std::slice::from_ref(why),
        };
        // A reason may end with the group's full status, which belongs only in the report.
        reasons
            .iter()
            .filter_map(|why| why.lines().next())
            .try_for_each(|why| write!(formatter, "\n             {why}"))
    }
}

#[cfg(test)]
mod tests;
