//! The results of `cargo xtask compose test`.

use std::fmt;

use anyhow::bail;
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::ledger_report::outage::Outage;
use jiff::Timestamp;
use serde::Serialize;

/// The results of all steps.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Outcome {
    /// Seconds from startup until the first site is writable and has replicas.
    pub(super) up_s: f64,
    /// The steps, in order.
    pub(super) acts: Vec<Step>,
    /// The ledger's verdict on all writes.
    pub(super) ledger: Verdict,
}

/// One step of the test.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Step {
    /// A description of the step.
    pub(super) what: &'static str,
    /// The primary site before the step.
    pub(super) from: String,
    /// The primary site after the step.
    pub(super) to: String,
    /// When the step started.
    #[serde(skip)]
    pub(super) begun: Timestamp,
    /// When writes had resumed on the new primary.
    #[serde(skip)]
    pub(super) ended: Timestamp,
    /// The longest write outage during the step, in milliseconds.
    pub(super) write_outage_ms: f64,
}

/// The ledger's verdict on the acknowledged writes.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Verdict {
    /// The number of acknowledged writes.
    pub(super) acknowledged: u64,
    /// The number of acknowledged writes that are missing.
    pub(super) gone: u64,
    /// The number of acknowledged writes whose ID now holds a different write.
    pub(super) stolen: u64,
    /// How long two servers acknowledged writes concurrently, in milliseconds.
    pub(super) overlap_ms: f64,
    /// Why the ledger is not clean.
    pub(super) reasons: Vec<String>,
}

impl Outcome {
    /// Assigns each step its write outage from the ledger's report.
    pub(super) fn new(up_s: f64, mut acts: Vec<Step>, report: Report) -> Self {
        for act in &mut acts {
            let during = report.outages.iter().filter(|outage| overlaps(outage, act));
            act.write_outage_ms = during.map(|outage| outage.ms).fold(0.0, f64::max);
        }
        let ledger = Verdict {
            acknowledged: report.acknowledged,
            gone: report.gone,
            stolen: report.stolen,
            overlap_ms: report.overlap_ms,
            reasons: report.reasons,
        };
        Self { up_s, acts, ledger }
    }

    /// Fails if two sites accepted writes concurrently or an acknowledged write was lost. With the default durability,
    /// emergency failovers must not lose writes either.
    pub(super) fn verify(&self) -> anyhow::Result<()> {
        if self.ledger.reasons.is_empty() {
            return Ok(());
        }
        bail!("the ledger is not clean: {}", self.ledger.reasons.join("; "))
    }
}

/// Whether an outage overlaps a step.
fn overlaps(outage: &Outage, act: &Step) -> bool {
    outage.from.timestamp() <= act.ended && outage.to.timestamp() >= act.begun
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "\n{:<32} {:<12} write outage", "", "role")?;
        for act in &self.acts {
            let role = format!("{} ─► {}", act.from, act.to);
            writeln!(
                formatter,
                "{:<32} {role:<12} {:.1} s",
                act.what,
                act.write_outage_ms / 1000.0
            )?;
        }
        let ledger = &self.ledger;
        write!(
            formatter,
            "\n{} writes acknowledged, {} gone, {} replaced; two writers at once: {} ms; up after {:.0} s",
            ledger.acknowledged, ledger.gone, ledger.stolen, ledger.overlap_ms, self.up_s
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Outcome, Step};

    /// A step is assigned the longest outage that overlaps it, and an unclean ledger fails the test.
    #[test]
    fn outages_are_assigned_to_steps() {
        let act = Step {
            what: "planned failover",
            from: "iad".to_owned(),
            to: "pdx".to_owned(),
            begun: "2026-04-20T14:32:00Z".parse().unwrap(),
            ended: "2026-04-20T14:32:10Z".parse().unwrap(),
            write_outage_ms: 0.0,
        };
        let outage = |from: &str, to: &str, ms: f64| json!({ "from": from, "to": to, "ms": ms, "ended": true, "before": null, "after": null });
        let none = json!({ "present": 0, "absent": 0 });
        let mut report = json!({
            "clean": true, "reasons": [], "acknowledged": 9, "intact": 9, "gone": 0, "stolen": 0, "unknown": none, "refused": none,
            "unrecorded": 0, "overlap_ms": 0.0, "overlaps": [], "write_outage_ms": 59000.0, "per_server": [], "per_writer": [],
            "periods": [], "period_count": 0, "errors": [], "gone_samples": [], "stolen_samples": [], "survivors": [],
            "outages": [
                outage("2026-04-20T14:31:00Z", "2026-04-20T14:31:59Z", 59000.0),
                outage("2026-04-20T14:32:01.5Z", "2026-04-20T14:32:02Z", 500.0),
                outage("2026-04-20T14:32:03Z", "2026-04-20T14:32:03.2Z", 200.0),
            ],
        });
        let read = |report: &Value| serde_json::from_value(report.clone()).unwrap();
        let outcome = Outcome::new(1.0, vec![act.clone()], read(&report));
        assert!((outcome.acts[0].write_outage_ms - 500.0).abs() < f64::EPSILON);
        assert!(outcome.verify().is_ok());
        report["reasons"] = json!(["1 GONE"]);
        assert!(Outcome::new(1.0, vec![act], read(&report)).verify().is_err());
    }
}
