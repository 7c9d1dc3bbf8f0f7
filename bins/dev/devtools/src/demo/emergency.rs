//! The demonstration's emergency failover: the primary's mysqld is killed while the application writes.

use anyhow::Context;
use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::ledger_report::{MonotonicTime, Report};
use bloodraven_stack::{Drill, RunningLedger, Stack};
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::EmergencyFailover;

use super::failovers::{RUN_TIMEOUT, WRITES_BETWEEN_RUNS, wait_for_writes};
use super::output;

/// An emergency failover after which writes have resumed.
pub(super) struct Completed {
    killed_site: String,
    run: EmergencyFailover,
    from: MonotonicTime,
    to: MonotonicTime,
}

/// Kills the primary's mysqld, and waits until another site accepts writes. The killed server stays down.
pub(super) async fn kill_primary(stack: &Stack, ledger: &RunningLedger) -> anyhow::Result<Completed> {
    output::print_heading("emergency failover");
    let heartbeat = Heartbeat::begin("waiting for every replica to acknowledge");
    let killed_site = stack.wait_until_settled().await?;
    drop(heartbeat);
    wait_for_writes(ledger, WRITES_BETWEEN_RUNS).await?;

    let previous = stack.read_group().await?.status.emergency.map(|run| run.run_id);
    println!("killing mysqld of {killed_site} with SIGKILL");
    let from = ledger.running.now();
    stack.lab().kill(&ProcessName::mysql(&killed_site)).await?;
    let heartbeat = Heartbeat::begin("waiting for the emergency failover");
    let run = stack.wait_for_emergency(previous, RUN_TIMEOUT).await?;
    drop(heartbeat);
    println!("{}", run.message);
    wait_for_writes(ledger, WRITES_BETWEEN_RUNS).await?;
    Ok(Completed {
        killed_site,
        run,
        from,
        to: ledger.running.now(),
    })
}

impl Completed {
    pub(super) fn killed_site(&self) -> &str {
        &self.killed_site
    }

    /// The failover with the write outage that the ledger measured.
    pub(super) fn measure(&self, report: &Report) -> anyhow::Result<Drill> {
        let outage = report.outage_between(self.from, self.to);
        let outage = outage.context("the ledger recorded nothing during the emergency failover")?;
        Ok(Drill::of(&self.run, outage.ms))
    }
}
