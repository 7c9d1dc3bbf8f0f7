//! The demo's results, as written to the JSON file, and its verdict.

use anyhow::bail;
use bloodraven_stack::Drill;
use bloodraven_stack::ledger_report::{OrderReport, Report};
use serde::Serialize;

/// The results of the demo.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Outcome {
    /// The runs in order.
    pub(crate) runs: Vec<RunOutcome>,
    /// The emergency failover after the planned ones; absent with `--without-sidecars`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) emergency: Option<Drill>,
    /// The results for cached sessions, if the demo used a cache.
    pub(crate) cache: Option<CacheOutcome>,
    /// The writes that failed in the planned failovers.
    pub(crate) client_errors: ClientErrors,
    /// The verdict on the writes.
    pub(crate) ledger: LedgerOutcome,
    /// Why the ledger is not clean.
    #[serde(skip)]
    pub(crate) reasons: Vec<String>,
}

/// Failed writes, by the way in which the writers connect.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct ClientErrors {
    pub(crate) service: u64,
    pub(crate) proxy: u64,
}

/// The results for cached sessions.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CacheOutcome {
    /// The cache engine.
    pub(crate) engine: String,
    /// The number of sessions acknowledged when the last failover was requested.
    pub(crate) keys_before: u64,
    /// The number of acknowledged sessions on the primary cache at the end.
    pub(crate) keys_after: u64,
    /// The number of acknowledged sessions that were lost.
    pub(crate) lost: u64,
    /// The total time during which cache writes failed, in milliseconds.
    pub(crate) client_errors_ms: f64,
    /// The most time that the cache added to a write outage, in milliseconds.
    pub(crate) added_outage_ms: f64,
    /// The time that the cache added to each run, for the printed summary.
    #[serde(skip)]
    pub(crate) added_by_run_ms: Vec<f64>,
}

/// One run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RunOutcome {
    /// The run's ID.
    pub(crate) run_id: String,
    /// The source site.
    pub(crate) source: String,
    /// The target site.
    pub(crate) target: String,
    /// The run's outcome.
    pub(crate) outcome: String,
    /// The outcome's reason; absent for `Succeeded`.
    pub(crate) reason: Option<String>,
    /// When each phase began.
    pub(crate) phases: Vec<PhaseOutcome>,
    /// The longest time without an acknowledgement around the run, in milliseconds.
    pub(crate) write_outage_ms: f64,
}

/// When a phase began.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PhaseOutcome {
    /// The phase.
    pub(crate) phase: String,
    /// RFC 3339 with milliseconds.
    pub(crate) at: String,
}

/// The verdict on the writes.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LedgerOutcome {
    /// How many writes were acknowledged.
    pub(crate) acknowledged: u64,
    /// The number of acknowledged writes that are present and unchanged.
    pub(crate) intact: u64,
    /// The number of acknowledged writes that are missing.
    pub(crate) gone: u64,
    /// The number of acknowledged writes whose ID now holds a different write.
    pub(crate) stolen: u64,
    /// How long two servers acknowledged writes concurrently, in milliseconds.
    pub(crate) overlap_ms: f64,
    /// The contended transactions, and the comparison of the sites' contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<OrderReport>,
}

impl From<&Report> for LedgerOutcome {
    fn from(report: &Report) -> Self {
        Self {
            acknowledged: report.acknowledged,
            intact: report.intact,
            gone: report.gone,
            stolen: report.stolen,
            overlap_ms: report.overlap_ms,
            order: report.order.clone(),
        }
    }
}

/// The median, 90th percentile and longest write outage, in milliseconds.
#[derive(Debug, PartialEq)]
pub(crate) struct Outages {
    pub(crate) median: f64,
    pub(crate) ninetieth: f64,
    pub(crate) longest: f64,
}

impl Outcome {
    /// Fails unless every run succeeded and no acknowledged write or session was lost.
    pub(crate) fn verify(&self) -> anyhow::Result<()> {
        let failed: Vec<&str> = self
            .runs
            .iter()
            .filter(|run| run.outcome != "Succeeded")
            .map(|run| run.run_id.as_str())
            .collect();
        if !failed.is_empty() {
            bail!(
                "{} of {} runs did not succeed: {}",
                failed.len(),
                self.runs.len(),
                failed.join(", ")
            );
        }
        if let Some(cache) = self.cache.as_ref().filter(|cache| cache.lost > 0) {
            bail!("{} acknowledged sessions are missing from the cache", cache.lost);
        }
        if !self.reasons.is_empty() {
            bail!("the ledger is not clean: {}", self.reasons.join("; "));
        }
        Ok(())
    }

    /// Summarises the runs' write outages. `None` if there was no run.
    pub(crate) fn outages(&self) -> Option<Outages> {
        let outages = sorted(self.runs.iter().map(|run| run.write_outage_ms));
        Some(Outages {
            median: percentile(&outages, 50)?,
            ninetieth: percentile(&outages, 90)?,
            longest: *outages.last()?,
        })
    }

    /// The median time that the cache added to a write outage, in milliseconds.
    pub(crate) fn median_cache_overhead_ms(&self) -> Option<f64> {
        let added = self.cache.as_ref()?.added_by_run_ms.iter().copied();
        percentile(&sorted(added), 50)
    }
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

/// The smallest value that `percent` % of the values do not exceed.
fn percentile(sorted: &[f64], percent: usize) -> Option<f64> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(outcome: &str, write_outage_ms: f64) -> RunOutcome {
        RunOutcome {
            run_id: "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10".to_owned(),
            source: "iad".to_owned(),
            target: "pdx".to_owned(),
            outcome: outcome.to_owned(),
            reason: None,
            phases: vec![PhaseOutcome {
                phase: "Admitting".to_owned(),
                at: "2026-04-20T14:32:00.123Z".to_owned(),
            }],
            write_outage_ms,
        }
    }

    fn outcome(runs: Vec<RunOutcome>, reasons: Vec<String>) -> Outcome {
        let ledger = LedgerOutcome {
            acknowledged: 2000,
            intact: 2000,
            gone: 0,
            stolen: 0,
            overlap_ms: 0.0,
            order: None,
        };
        let cache = CacheOutcome {
            engine: "valkey".to_owned(),
            keys_before: 90,
            keys_after: 100,
            lost: 0,
            client_errors_ms: 40.0,
            added_outage_ms: 900.0,
            added_by_run_ms: vec![900.0],
        };
        Outcome {
            client_errors: ClientErrors::default(),
            runs,
            emergency: None,
            cache: Some(cache),
            ledger,
            reasons,
        }
    }

    /// The file has exactly the keys that its readers expect. spec: X-PERF-01
    #[test]
    fn the_file_has_its_keys() {
        let written = serde_json::to_value(outcome(vec![run("Succeeded", 12.5)], Vec::new())).unwrap();
        let expected = serde_json::json!({
            "runs": [{
                "run_id": "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10", "source": "iad", "target": "pdx",
                "outcome": "Succeeded", "reason": null,
                "phases": [{ "phase": "Admitting", "at": "2026-04-20T14:32:00.123Z" }],
                "write_outage_ms": 12.5,
            }],
            "cache": { "engine": "valkey", "keys_before": 90, "keys_after": 100, "lost": 0, "client_errors_ms": 40.0, "added_outage_ms": 900.0 },
            "client_errors": { "service": 0, "proxy": 0 },
            "ledger": { "acknowledged": 2000, "intact": 2000, "gone": 0, "stolen": 0, "overlap_ms": 0.0 },
        });
        assert_eq!(written, expected);
    }

    /// The demo passes only if all runs succeeded and the ledger is clean.
    #[test]
    fn the_verdict_needs_both() {
        assert!(outcome(vec![run("Succeeded", 1.0)], Vec::new()).verify().is_ok());
        assert!(outcome(vec![run("RolledBack", 1.0)], Vec::new()).verify().is_err());
        let mut without_sessions = outcome(vec![run("Succeeded", 1.0)], Vec::new());
        without_sessions.cache.as_mut().unwrap().lost = 1;
        assert!(without_sessions.verify().is_err());
        assert!(
            outcome(vec![run("Succeeded", 1.0)], vec!["1 GONE".to_owned()])
                .verify()
                .is_err()
        );
    }

    /// Percentiles are measured values, not interpolated ones, for any sample size.
    #[test]
    fn percentiles_are_measured_values() {
        let twenty = (1..=20)
            .rev()
            .map(|number| run("Succeeded", f64::from(number)))
            .collect();
        assert_eq!(
            outcome(twenty, Vec::new()).outages(),
            Some(Outages {
                median: 10.0,
                ninetieth: 18.0,
                longest: 20.0
            })
        );
        assert_eq!(
            outcome(vec![run("Succeeded", 7.0)], Vec::new()).outages(),
            Some(Outages {
                median: 7.0,
                ninetieth: 7.0,
                longest: 7.0
            })
        );
        assert_eq!(outcome(Vec::new(), Vec::new()).outages(), None);
        assert_eq!(outcome(Vec::new(), Vec::new()).median_cache_overhead_ms(), Some(900.0));
    }
}
