//! Fixture and assertions for the emergency failover tests.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{Drill, RunningLedger, Stack, StackOptions};
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::{EmergencyFailover, RunId};
use mysql_async::prelude::Queryable as _;

use crate::support;
pub(crate) use crate::support::TestResult;

/// The initial primary site.
pub(crate) const FIRST: &str = "iad";
/// The other candidate.
pub(crate) const SECOND: &str = "pdx";
/// The site that is never promoted.
pub(crate) const DR_SITE: &str = "ord";
/// Timeout for an emergency failover: one lease plus the steps before and after it.
pub(crate) const EMERGENCY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for writes to resume.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Writes before the fault and after it: a second of traffic.
const STEADY_WRITES: u64 = 300;

/// A stack with sidecars and default settings, under write load.
pub(crate) struct Fixture {
    pub(crate) stack: Stack,
    pub(crate) ledger: RunningLedger,
    before: Option<RunId>,
}

impl Fixture {
    /// Starts everything and waits until the traffic is steady.
    pub(crate) async fn start(options: StackOptions) -> TestResult<Self> {
        Self::start_on(Stack::up(options).await?).await
    }

    /// Like `start`, on a running stack whose primary is the first site.
    pub(crate) async fn start_on(stack: Stack) -> TestResult<Self> {
        let ledger = stack.start_ledger_with(&stack.ledger_options()).await?;
        stack.wait_until_settled().await?;
        stack.wait_for_writes(&ledger, STEADY_WRITES, WRITE_TIMEOUT).await?;
        let before = stack.read_group().await?.status.emergency.map(|run| run.run_id);
        Ok(Self { stack, ledger, before })
    }

    /// Waits until the emergency failover has promoted a site and writes have resumed.
    pub(crate) async fn wait_for_promotion(&mut self) -> TestResult<EmergencyFailover> {
        let run = self.stack.wait_for_emergency(self.before, EMERGENCY_TIMEOUT).await?;
        self.before = Some(run.run_id);
        self.stack
            .wait_for_writes(&self.ledger, STEADY_WRITES, WRITE_TIMEOUT)
            .await?;
        Ok(run)
    }

    /// Stops the writers and verifies the ledger against `active` and the `others` that share its history.
    pub(crate) async fn verify_ledger(self, active: &str, others: &[&str]) -> TestResult<(Stack, Report)> {
        let Self { stack, ledger, .. } = self;
        let report = stack.verify_ledger_against(ledger, active, others).await?;
        println!("{report}");
        Ok((stack, report))
    }
}

/// Prints a summary of an emergency failover.
pub(crate) fn print_summary(name: &str, run: &EmergencyFailover, report: &Report) {
    println!("{name}: {:?}", Drill::of(run, report.write_outage_ms));
}

/// Asserts that no two servers acknowledged writes at once and that all compared sites have the same history.
pub(crate) fn assert_one_writer(report: &Report) {
    assert!(report.overlaps.is_empty(), "{:?}", report.overlaps);
    assert!(
        report
            .survivors
            .iter()
            .all(bloodraven_stack::ledger_report::SurvivorReport::matches_first),
        "{:?}",
        report.survivors
    );
    assert!(report.acknowledged > 0);
}

/// Asserts that the write outage is within `bound`.
pub(crate) fn assert_outage_within(report: &Report, bound: Duration) {
    let outage = Duration::from_secs_f64(report.write_outage_ms / 1000.0);
    assert!(outage <= bound, "{outage:?} of {bound:?}");
}

/// Reads a site's executed GTID set over its Unix socket.
pub(crate) async fn executed_gtids(stack: &Stack, site: &str) -> TestResult<GtidSet> {
    Ok(support::executed_gtids(stack, site).await?.parse()?)
}

/// Whether a site accepts writes.
pub(crate) async fn is_writable(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut session = stack.lab().mysql(site).await?;
    let fenced: Option<bool> = session.query_first("SELECT @@GLOBAL.super_read_only").await?;
    Ok(fenced == Some(false))
}

/// Asserts that the ledger lost no more writes than there are transactions that only the old primary has.
pub(crate) async fn assert_loss_within_divergence(stack: &Stack, report: &Report, old: &str, new: &str) -> TestResult {
    let alone = executed_gtids(stack, old)
        .await?
        .subtract(&executed_gtids(stack, new).await?);
    let damaged = u128::from(report.gone + report.stolen);
    println!(
        "{old} alone has {} transactions; {damaged} acknowledged writes are lost",
        alone.count()
    );
    assert!(damaged <= alone.count(), "{alone}");
    Ok(())
}

/// Returns the sites whose history is a subset of the active site's.
///
/// Just before the partition, a replica may have received a write that the new primary lacks. Such a site cannot be
/// compared, so this function waits until the status reports it as diverged.
pub(crate) async fn sites_with_same_history<'a>(
    stack: &Stack,
    active: &str,
    sites: &[&'a str],
) -> TestResult<Vec<&'a str>> {
    let mut same = Vec::new();
    for site in sites {
        let own = executed_gtids(stack, site).await?;
        if executed_gtids(stack, active).await?.contains(&own) {
            same.push(*site);
            continue;
        }
        let blocked = |group: &bloodraven_types::Group| {
            let known = group.status.sites.iter().find(|known| known.name == *site);
            known.is_some_and(|known| known.source_convergence_state == Some(ConvergenceState::Blocked))
        };
        stack
            .wait_until("the divergence in the status", WRITE_TIMEOUT, blocked)
            .await?;
    }
    Ok(same)
}
