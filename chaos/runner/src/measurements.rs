//! The clients' measurements of a scenario, from their ledger stores or from the output of `bloodraven-ledger`.

use std::collections::BTreeMap;

use anyhow::Context;
use bloodraven_ledger::outage::Outage;
use bloodraven_ledger::{MonotonicTime, OrderReport, Report, SurvivorReport};

use crate::clients::{VerifiedWrites, site_of};
use crate::environment::ErrantCounts;

/// Clients stop one after another, so every record ends with a short gap without writes.
const FINAL_GAP_MS: f64 = 1_000.0;

/// The clients' measurements.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurements {
    pub(crate) acknowledged: u64,
    pub(crate) overlap_s: f64,
    /// The overlap seen by the Service's clients only.
    pub(crate) service_overlap_s: f64,
    pub(crate) gone: u64,
    pub(crate) stolen: u64,
    /// The number of acknowledged transactions that are missing.
    pub(crate) lost_transactions: u64,
    /// Merged or reordered histories and differing tables, which no fault excuses.
    pub(crate) order_violations: Vec<String>,
    /// The number of lost writes and transactions, by acknowledging site.
    pub(crate) lost: BTreeMap<String, u64>,
    /// Writes that no site has and that got no response. A lost primary may have committed them.
    pub(crate) unanswered: u64,
    /// The write outages of the Service's clients, shortest first.
    pub(crate) outages_s: Vec<f64>,
    pub(crate) ended: bool,
    /// Whether every site holds the same rows.
    pub(crate) agrees: bool,
}

impl Measurements {
    /// Measures from the ledger's reports. Only outages between `begun` and `ended` count.
    pub(crate) fn of(verified: &VerifiedWrites, begun: MonotonicTime, ended: MonotonicTime) -> Self {
        let during = |outage: &&Outage| outage.to > begun && outage.from < ended;
        Self::new(&verified.report, &verified.by_service, during)
    }

    /// Measures from the JSON reports of `bloodraven-ledger` for all clients and for the Service's clients.
    pub(crate) fn read(all: &str, by_service: &str) -> anyhow::Result<Self> {
        Ok(Self::new(&read(all)?, &read(by_service)?, |_| true))
    }

    fn new(report: &Report, by_service: &Report, counts: impl Fn(&&Outage) -> bool) -> Self {
        let during = || by_service.outages.iter().filter(&counts);
        let order = report.order.as_ref();
        let lost = report.per_server.iter().map(|server| {
            let transactions = order.and_then(|order| order.lost.get(&server.server).copied());
            (
                server.name.as_str(),
                server.gone + server.stolen + transactions.unwrap_or_default(),
            )
        });
        Self {
            acknowledged: by_service.acknowledged,
            overlap_s: report.overlap_ms / 1_000.0,
            service_overlap_s: by_service.overlap_ms / 1_000.0,
            gone: report.gone,
            stolen: report.stolen,
            lost_transactions: order.map_or(0, OrderReport::lost_count),
            order_violations: order.map(OrderReport::violations).unwrap_or_default(),
            lost: by_site(lost),
            unanswered: report.unknown.absent + order.map_or(0, |order| order.unknown_absent),
            outages_s: sorted_seconds(during().map(|outage| outage.ms)),
            ended: during().all(|outage| outage.ended || outage.ms < FINAL_GAP_MS),
            agrees: report.survivors.iter().all(SurvivorReport::matches_first),
        }
    }

    /// Returns a message for each site that reports more errant transactions than the clients can have lost. An
    /// inflated count would excuse any loss.
    pub(crate) fn overstated_divergence(&self, errant_counts: &ErrantCounts) -> Vec<String> {
        let (lost, unanswered) = (self.gone + self.stolen + self.lost_transactions, self.unanswered);
        let too_many = errant_counts.iter().filter(|(_, errant)| **errant > lost + unanswered);
        too_many
            .map(|(site, errant)| {
                format!("{site} reports {errant} transactions as errant, but only {lost} writes are lost and {unanswered} got no response")
            })
            .collect()
    }

    /// Returns the given percentile of the write outages.
    pub(crate) fn outage_s(&self, percent: usize) -> f64 {
        let last = self.outages_s.len().saturating_sub(1);
        let index = (self.outages_s.len() * percent).div_ceil(100).saturating_sub(1);
        self.outages_s.get(index.min(last)).copied().unwrap_or_default()
    }
}

fn sorted_seconds(milliseconds: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut seconds: Vec<f64> = milliseconds.map(|ms| ms / 1_000.0).collect();
    seconds.sort_by(f64::total_cmp);
    seconds
}

fn by_site<'a>(servers: impl Iterator<Item = (&'a str, u64)>) -> BTreeMap<String, u64> {
    let mut sites = BTreeMap::new();
    for (server, lost) in servers {
        *sites.entry(site_of(server).to_owned()).or_default() += lost;
    }
    sites
}

/// Parses the JSON report of `bloodraven-ledger`, ignoring the table that may follow it.
fn read(text: &str) -> anyhow::Result<Report> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<Report>();
    let report = values.next().context("the ledger printed no report")?;
    report.with_context(|| format!("reading the ledger's report: {text}"))
}

#[cfg(test)]
mod tests {
    use super::{ErrantCounts, Measurements};

    /// A site may report only lost and unanswered writes as errant. report: B70
    #[test]
    fn an_overstated_errant_count_is_reported() {
        let seen = Measurements {
            gone: 3,
            stolen: 2,
            unanswered: 1,
            ..Measurements::default()
        };
        let message = |count| {
            seen.overstated_divergence(&ErrantCounts::from([("iad".to_owned(), count)]))
                .concat()
        };
        assert_eq!(message(6), "");
        assert!(message(7).starts_with("iad reports 7 transactions"), "{}", message(7));
    }
}
