//! Controller replicas: finds the leader, and kills, stops or pauses individual replicas.

use std::path::Path;
use std::time::Duration;

use bloodraven_lab::Wait;
use futures::future::join_all;
use nix::sys::signal::Signal;

use crate::error::StackError;
use crate::process::{self, Process};
use crate::program::Component;
use crate::stack::Stack;

/// Time allowed for leader election. Covers the longest Lease used in tests, on a busy machine.
const LEADER_TIMEOUT: Duration = Duration::from_secs(40);
/// Time allowed for metrics to reflect a record. They are updated after the commit.
const METRIC_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One replica of a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The controller.
    pub program: Component,
    /// The replica's index, starting at 0.
    pub number: usize,
}

impl Stack {
    /// Waits until exactly one running replica of a controller reports that it is the leader.
    ///
    /// # Errors
    /// If the wait times out.
    pub async fn wait_for_leader(&self, program: Component) -> Result<Replica, StackError> {
        let wait = Wait::new(format!("exactly one leader of {program}"), LEADER_TIMEOUT).every(POLL_INTERVAL);
        loop {
            let leaders = self.leaders(program).await;
            if let [leader] = leaders.as_slice() {
                return Ok(*leader);
            }
            wait.retry_after(format!("leaders: {leaders:?}")).await?;
        }
    }

    /// All running replicas that report being the leader. Unresponsive replicas are omitted.
    pub async fn leaders(&self, program: Component) -> Vec<Replica> {
        let binary = program.name().trim_start_matches("bloodraven-");
        let line = format!("bloodraven_leader{{binary=\"{binary}\"}} 1");
        let count = self.lock().get(&program).map_or(0, Vec::len);
        let replicas = (0..count).map(|number| Replica { program, number });
        let asked = join_all(replicas.map(async |replica| {
            let metrics = self.fetch_replica_admin(replica, "/metrics").await.unwrap_or_default();
            metrics.lines().any(|found| found == line).then_some(replica)
        }));
        asked.await.into_iter().flatten().collect()
    }

    /// Waits until a counter of the controller's first replica equals `count`. A missing series counts as 0. A step is
    /// counted after its commit, so a test can see the record before the metric.
    ///
    /// # Errors
    /// If the wait times out. The error includes all series of the metric.
    pub async fn wait_for_counter(
        &self,
        program: Component,
        metric: &str,
        labels: &[(&str, &str)],
        count: u64,
    ) -> Result<(), StackError> {
        let labels: Vec<String> = labels
            .iter()
            .map(|(name, value)| format!("{name}=\"{value}\""))
            .collect();
        let what = format!("{count} in {metric}{{{}}} of {program}", labels.join(","));
        let wait = Wait::new(what, METRIC_TIMEOUT).every(POLL_INTERVAL);
        loop {
            let metrics = self.fetch_admin(program, "/metrics").await?;
            let series = format!("{metric}{{");
            let lines: Vec<&str> = metrics.lines().filter(|line| line.starts_with(&series)).collect();
            let own = lines
                .iter()
                .find(|line| labels.iter().all(|label| line.contains(label)));
            if own.map_or("0", |line| line.rsplit(' ').next().unwrap_or_default()) == count.to_string() {
                return Ok(());
            }
            wait.retry_after(lines.join("\n")).await?;
        }
    }

    /// Fetches an admin endpoint from a replica.
    ///
    /// # Errors
    /// If the replica is not running or does not respond.
    pub async fn fetch_replica_admin(&self, replica: Replica, path: &str) -> Result<String, StackError> {
        let address = self.replica_admin_address(replica)?;
        let answered = process::get(address, path).await;
        let (_, body) = answered.map_err(|source| StackError::io("read", Path::new(path), source))?;
        Ok(body)
    }

    /// The address of a replica's admin endpoints.
    ///
    /// # Errors
    /// If it does not run.
    pub fn replica_admin_address(&self, replica: Replica) -> Result<std::net::SocketAddr, StackError> {
        let address = {
            let processes = self.lock();
            let slot = processes
                .get(&replica.program)
                .and_then(|slots| slots.get(replica.number));
            slot.and_then(|slot| slot.process.as_ref())
                .and_then(Process::admin_address)
        };
        address.ok_or(StackError::State {
            program: replica.program,
            state: "does not serve admin endpoints",
        })
    }

    /// The PID of a running replica.
    #[must_use]
    pub fn pid(&self, replica: Replica) -> Option<u32> {
        let processes = self.lock();
        let slot = processes.get(&replica.program)?.get(replica.number)?;
        slot.process.as_ref().map(Process::pid)
    }

    /// Simulates a crash by killing one replica. [`Stack::start`] restarts it.
    ///
    /// # Errors
    /// If the replica is not running.
    pub async fn kill_replica(&self, replica: Replica) -> Result<(), StackError> {
        self.kill_where(replica.program, |number| number == replica.number)
            .await
    }

    /// Shuts down one replica gracefully and waits for it to exit. [`Stack::start`] restarts it.
    ///
    /// # Errors
    /// If the replica is not running, exits with an error, or does not stop in time.
    pub async fn stop_replica(&self, replica: Replica) -> Result<(), StackError> {
        for (_, process) in self.take(replica.program, |number| number == replica.number)? {
            process.stop().await?;
        }
        Ok(())
    }

    /// Freezes one replica (`SIGSTOP`).
    ///
    /// # Errors
    /// If the replica is not running.
    pub fn pause_replica(&self, replica: Replica) -> Result<(), StackError> {
        self.signal(replica.program, |number| number == replica.number, Signal::SIGSTOP)
    }

    /// Resumes a frozen replica with `SIGCONT`.
    ///
    /// # Errors
    /// If the replica is not running.
    pub fn resume_replica(&self, replica: Replica) -> Result<(), StackError> {
        self.signal(replica.program, |number| number == replica.number, Signal::SIGCONT)
    }
}
