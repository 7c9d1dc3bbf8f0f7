//! Where an emergency takes place, and what holds after it.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{Drill, RunningLedger, Stack, StackOptions};
use bloodraven_types::words::ConvergenceState;
use bloodraven_types::{EmergencyFailover, RunId};
use mysql_async::prelude::Queryable as _;

use crate::support;
pub(crate) use crate::support::TestResult;

/// The site that is primary at first.
pub(crate) const FIRST: &str = "iad";
/// The other candidate.
pub(crate) const SECOND: &str = "pdx";
/// The site that is never promoted.
pub(crate) const COPY: &str = "ord";
/// How long an emergency may take to end: a lease, and what comes before and after it.
pub(crate) const EMERGENCY: Duration = Duration::from_secs(60);
/// How long writes may take to go on.
pub(crate) const WRITES: Duration = Duration::from_secs(30);
/// Writes before the fault and after it: a second of traffic.
const STEADY: u64 = 300;

/// A stack with sidecars and default settings, and writers on it.
pub(crate) struct Scene {
    pub(crate) stack: Stack,
    pub(crate) ledger: RunningLedger,
    before: Option<RunId>,
}

impl Scene {
    /// Starts everything and waits until the traffic is steady.
    pub(crate) async fn set(options: StackOptions) -> TestResult<Self> {
        Self::on(Stack::up(options).await?).await
    }

    /// The same on a stack that is up, and whose primary is the first site.
    pub(crate) async fn on(stack: Stack) -> TestResult<Self> {
        let ledger = stack.start_ledger_with(&stack.ledger_options()).await?;
        stack.settled().await?;
        stack.wait_for_writes(&ledger, STEADY, WRITES).await?;
        let before = stack.record().await?.status.emergency.map(|run| run.run_id);
        Ok(Self { stack, ledger, before })
    }

    /// Waits until the emergency has promoted a site and writes go on there.
    pub(crate) async fn promoted(&mut self) -> TestResult<EmergencyFailover> {
        let run = self.stack.wait_for_emergency(self.before, EMERGENCY).await?;
        self.before = Some(run.run_id);
        self.stack.wait_for_writes(&self.ledger, STEADY, WRITES).await?;
        Ok(run)
    }

    /// Stops the writers and judges by that site and by the others that share its history.
    pub(crate) async fn judged(self, active: &str, others: &[&str]) -> TestResult<(Stack, Report)> {
        let Self { stack, ledger, .. } = self;
        let report = stack.judge_by(ledger, active, others).await?;
        println!("{report}");
        Ok((stack, report))
    }
}

/// Prints what an emergency came to.
pub(crate) fn tell(name: &str, run: &EmergencyFailover, report: &Report) {
    println!("{name}: {:?}", Drill::of(run, report.write_outage_ms));
}

/// No two servers acknowledged at once, and every site that was compared has the same history.
pub(crate) fn one_writer(report: &Report) {
    assert!(report.overlaps.is_empty(), "{:?}", report.overlaps);
    assert!(
        report
            .survivors
            .iter()
            .all(bloodraven_stack::ledger_report::SurvivorReport::agrees),
        "{:?}",
        report.survivors
    );
    assert!(report.acknowledged > 0);
}

/// The outage, which has to be within the bound.
pub(crate) fn outage_within(report: &Report, bound: Duration) {
    let outage = Duration::from_secs_f64(report.write_outage_ms / 1000.0);
    assert!(outage <= bound, "{outage:?} of {bound:?}");
}

/// What a site has executed, over its socket.
pub(crate) async fn executed(stack: &Stack, site: &str) -> TestResult<GtidSet> {
    Ok(support::executed(stack, site).await?.parse()?)
}

/// Whether a site takes writes.
pub(crate) async fn is_writable(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut session = stack.lab().mysql(site).await?;
    let fenced: Option<bool> = session.query_first("SELECT @@GLOBAL.super_read_only").await?;
    Ok(fenced == Some(false))
}

/// What asynchronous replication lost is what the old primary alone has, and the ledger finds no more than that.
pub(crate) async fn lost_no_more_than_diverged(stack: &Stack, report: &Report, old: &str, new: &str) -> TestResult {
    let alone = executed(stack, old).await?.subtract(&executed(stack, new).await?);
    let damaged = u128::from(report.gone + report.stolen);
    println!(
        "{old} alone has {} transactions; {damaged} acknowledged writes are lost",
        alone.count()
    );
    assert!(damaged <= alone.count(), "{alone}");
    Ok(())
}

/// Those of the sites whose history is part of the active one's. A copy may have heard of a write just before the primary was cut
/// off that the new primary has not: then it is no survivor to compare with, but one that the group has to name as parted.
pub(crate) async fn same_history<'a>(stack: &Stack, active: &str, sites: &[&'a str]) -> TestResult<Vec<&'a str>> {
    let mut same = Vec::new();
    for site in sites {
        let own = executed(stack, site).await?;
        if executed(stack, active).await?.contains(&own) {
            same.push(*site);
            continue;
        }
        let blocked = |group: &bloodraven_types::Group| {
            let known = group.status.sites.iter().find(|known| known.name == *site);
            known.is_some_and(|known| known.source_convergence_state == Some(ConvergenceState::Blocked))
        };
        stack.wait_until("a parted history on record", WRITES, blocked).await?;
    }
    Ok(same)
}
