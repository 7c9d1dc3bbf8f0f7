//! The writers that meet the demo's planned failovers behind the proxy.

use anyhow::ensure;
use bloodraven_stack::ledger_report::Options;
use bloodraven_stack::{RunningLedger, Stack};

use super::outcome::ClientErrors;
use super::output;

pub(super) struct ProxiedWriters(RunningLedger);

impl ProxiedWriters {
    /// Starts writers with a ledger of their own, so that they do not shorten the Service's measured write outage.
    pub(super) async fn start(stack: &Stack) -> anyhow::Result<Self> {
        let options = Options {
            table: "proxied".to_owned(),
            ..stack.proxied_ledger_options()
        };
        println!("four more insert through the proxy at {}", options.endpoints.join(", "));
        Ok(Self(stack.start_ledger_with(&options).await?))
    }

    /// Stops the writers, and prints their errors next to those of the Service's writers.
    pub(super) async fn compare(self, stack: &Stack, service: &RunningLedger) -> anyhow::Result<ClientErrors> {
        let (report, counts) = (stack.verify_ledger(self.0).await?, service.running.counts());
        let errors = ClientErrors {
            service: counts.refused + counts.unknown,
            proxy: report.errors.iter().map(|error| error.count).sum(),
        };
        output::print_heading("failed writes in these planned failovers");
        println!("through the Service: {}", errors.service);
        println!(
            "through the proxy:   {} (the longest pause was {:.0} ms)",
            errors.proxy, report.write_outage_ms
        );
        ensure!(
            report.is_clean() && errors.proxy == 0,
            "the writers behind the proxy were affected:\n{report}"
        );
        Ok(errors)
    }
}
