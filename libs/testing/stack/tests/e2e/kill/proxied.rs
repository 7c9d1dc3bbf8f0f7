//! The kill matrix for writers behind a proxy.

use std::fmt;
use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Component, Replica, Stack};
use bloodraven_types::Outcome;

use super::fixture::{Failure, Fixture};
use super::kill_point::KillPoint;
use super::{EVERY_PHASE, selected_cells, stack_options};
use crate::support::{eventually, is_interrupted_handshake, wait_for_run, writable_sites};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Proxy,
    Fencer,
    Nats,
    ApiServer,
}

struct Cell(Victim, KillPoint);

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} killed in {:?}", self.0, self.1)
    }
}

/// Killing the proxy, the fencer, NATS or the API server in any phase ends neither in an endless hold nor in a lost,
/// repeated or overlapping write, and a dead proxy does not change the run's outcome.
async fn a_killed_binary_leaves_no_proxied_client_waiting(victim: Victim) -> Result<(), Failure> {
    let Some(cells) = selected_cells(EVERY_PHASE.map(|point| Cell(victim, point))) else {
        return Ok(());
    };
    let stack = Stack::up(stack_options().with_proxies(2)).await?;
    stack.wait_until_settled().await?;
    for cell in cells {
        run(&stack, &cell).await.map_err(|error| format!("{cell}: {error}"))?;
    }
    Ok(stack.down_ignoring(is_interrupted_handshake).await?)
}
tests_for!(a_killed_binary_leaves_no_proxied_client_waiting:
    proxy = Victim::Proxy, fencer = Victim::Fencer, nats = Victim::Nats, api_server = Victim::ApiServer);

async fn wait_for_writer(stack: &Stack, exists: bool) -> Result<(), Failure> {
    let what = if exists { "a writable site" } else { "no writable site" };
    let holds = async || Ok((writable_sites(stack).await?.is_empty() != exists).then_some(()));
    eventually(what, RECOVERY_TIMEOUT, holds).await
}

async fn run(stack: &Stack, cell: &Cell) -> Result<(), Failure> {
    let (&Cell(victim, point), fixture) = (cell, Fixture::prepare(stack).await?);
    let ledger = stack.start_ledger_with(&stack.proxied_ledger_options()).await?;
    stack.wait_for_writes(&ledger, 10, RECOVERY_TIMEOUT).await?;
    // Some kill points need writes after the hold has begun.
    let mut options = stack.proxied_ledger_options();
    options.endpoints = vec![stack.lab().site(&fixture.source)?.address().to_string()];
    (options.writers, options.slot) = (1, Duration::from_millis(200));
    let direct = stack.start_ledger_with(&options).await?;
    let (asked, hold) = point.reach(&fixture).await?;
    let server = if victim == Victim::Nats {
        ProcessName::Nats(1)
    } else {
        ProcessName::KubeApiserver
    };
    match victim {
        Victim::Proxy => {
            stack
                .kill_replica(Replica {
                    program: Component::Proxy,
                    number: 0,
                })
                .await?
        }
        Victim::Fencer => stack.kill(Component::Fencer).await?,
        Victim::Nats | Victim::ApiServer => stack.lab().kill(&server).await?,
    }
    hold.release(stack).await?;
    if (victim, point) == (Victim::ApiServer, KillPoint::RollingBack) {
        // Promises extend only a lease that its holder has renewed, so the source is unfenced and then fenced again.
        wait_for_writer(stack, true).await?;
        wait_for_writer(stack, false).await?;
    }
    match victim {
        // The run has to complete without it.
        Victim::Proxy => {}
        Victim::Fencer => stack.start(Component::Fencer).await?,
        Victim::Nats | Victim::ApiServer => stack.lab().start(&server).await?,
    }
    let run = wait_for_run(stack, &asked, RECOVERY_TIMEOUT).await?;
    if victim == Victim::Proxy {
        fixture.check_outcome(&run, point.outcome()).await?;
        stack.start(Component::Proxy).await?;
    } else {
        let outcome = run.result.as_ref().map(|result| result.outcome);
        let has_new_lease = [KillPoint::Promoting, KillPoint::Publishing, KillPoint::RollingBack].contains(&point);
        if victim == Victim::ApiServer
            && has_new_lease
            && matches!(outcome, Some(Outcome::Succeeded | Outcome::RolledBack))
        {
            // If the new lease has expired, the topology manager can unfence the primary only after the run.
            wait_for_writer(stack, true).await?;
        }
        fixture.check_allowed_outcome(&run).await?;
    }
    stack.wait_for_writes(&ledger, 10, RECOVERY_TIMEOUT).await?;
    println!("{cell}: {}, {:?}", run.phase, ledger.running.counts());
    direct.running.stop().await?;
    let report = stack.verify_ledger(ledger).await?;
    // A repeated write would violate the unique key, and an endless hold would outlast the writers' timeout.
    let is_allowed = |code: &str| !["1062", "statement-timeout", "connect-timeout"].contains(&code);
    assert!(
        report.is_clean() && report.errors.iter().all(|error| is_allowed(&error.code)),
        "{cell}: {report}"
    );
    assert_eq!(report.refused.present, 0, "{cell}: {report}");
    Ok(())
}
