//! Administrator access to a stack: kubectl, the group and the timeline of a run.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use bloodraven_lab::{LabError, TimedOut, kubectl};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::{Group, RunId};

use crate::error::StackError;
use crate::group::FailoverRequest;
use crate::stack::Stack;
use crate::timeline::{self, Timeline};

/// Time allowed for an active site to be reported. Covers several polls of the servers.
const ACTIVE_SITE_TIMEOUT: Duration = Duration::from_secs(30);

impl Stack {
    /// Reads the group's current state.
    ///
    /// # Errors
    /// If the API request fails.
    pub async fn read_group(&self) -> Result<Group, StackError> {
        self.group.read().await
    }

    /// The target of the last failover, or else the active site. The observed active site lags a failover by one poll;
    /// the failover record does not. Waits if neither is set, which can happen between the end of a run and the next
    /// poll.
    ///
    /// # Errors
    /// If the API request fails or no site becomes active.
    pub async fn active_site(&self) -> Result<String, StackError> {
        let known = |group: &Group| group.status.last_failover.is_some() || group.status.active_site.is_some();
        let status = self
            .wait_until("an active site", ACTIVE_SITE_TIMEOUT, known)
            .await?
            .status;
        let site = status.last_failover.map(|last| last.target).or(status.active_site);
        site.map(|site| site.to_string()).ok_or_else(|| {
            StackError::from(TimedOut {
                what: "an active site".to_owned(),
                waited: ACTIVE_SITE_TIMEOUT,
                last: Some("the group has none".to_owned()),
            })
        })
    }

    /// Requests a planned failover by running `kubectl annotate`.
    ///
    /// # Errors
    /// When kubectl fails.
    pub async fn request_failover(&self, value: &str) -> Result<FailoverRequest, StackError> {
        let asked = self.prepare_request().await?;
        let annotation = format!("{PLANNED_FAILOVER}={value}");
        self.kubectl(["annotate", "mysqlfailovergroup", &self.key().name, &annotation])
            .await?;
        Ok(asked)
    }

    /// Like [`Stack::request_failover`], but without kubectl, whose start disturbs a measurement on a small machine.
    ///
    /// # Errors
    /// If an API request fails.
    pub async fn request_failover_by_api(&self, value: &str) -> Result<FailoverRequest, StackError> {
        let asked = self.prepare_request().await?;
        self.group.annotate(PLANNED_FAILOVER, value).await?;
        Ok(asked)
    }

    /// Records the latest run. Call this before requesting a failover by other means than [`Stack::request_failover`].
    ///
    /// # Errors
    /// If the API request fails.
    pub async fn prepare_request(&self) -> Result<FailoverRequest, StackError> {
        Ok(FailoverRequest {
            before: self.read_group().await?.run().map(|run| run.run_id),
        })
    }

    /// Runs kubectl as administrator in the group's namespace.
    ///
    /// # Errors
    /// If kubectl fails.
    pub async fn kubectl<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<Output, StackError> {
        let mut command = self.kubectl_command()?;
        command.args(arguments);
        let shown = format!("{:?}", command.as_std());
        let output = command
            .output()
            .await
            .map_err(|source| StackError::io("run", Path::new("kubectl"), source))?;
        if output.status.success() {
            return Ok(output);
        }
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(StackError::Command {
            command: shown,
            status: output.status.to_string(),
            output: stderr,
        })
    }

    /// Builds a kubectl command that runs as administrator in the group's namespace and can find `kubectl bloodraven`.
    ///
    /// # Errors
    /// When kubectl is not installed.
    pub fn kubectl_command(&self) -> Result<tokio::process::Command, StackError> {
        let mut command = tokio::process::Command::new(kubectl().map_err(LabError::from)?);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders = std::iter::once(self.binary_dir.clone()).chain(std::env::split_paths(&path));
        command
            .env("PATH", std::env::join_paths(folders).unwrap_or(path))
            .kill_on_drop(true);
        // kubectl accepts flags only after a plugin's name, so pass the kubeconfig in the environment.
        command.env("KUBECONFIG", self.lab().kubeconfig("admin")?);
        Ok(command)
    }

    /// Watches the group until the condition holds. `what` describes the condition in the timeout error.
    ///
    /// # Errors
    /// If `limit` elapses first. The error includes the last observed state.
    pub async fn wait_until(
        &self,
        what: &str,
        limit: Duration,
        holds: impl FnMut(&Group) -> bool,
    ) -> Result<Group, StackError> {
        self.group.wait_until(what, limit, holds).await
    }

    /// Waits until the requested run has completed, according to its record or a terminal marker.
    ///
    /// # Errors
    /// If `limit` elapses first. The error includes the last observed state.
    pub async fn wait_for_end(&self, asked: &FailoverRequest, limit: Duration) -> Result<Group, StackError> {
        self.wait_until("the end of the run", limit, |group| asked.has_ended(group))
            .await
    }

    /// Returns a run's phase times and messages. Waits until the run's final record is on the stream.
    ///
    /// # Errors
    /// If the stream cannot be read or the final record does not arrive.
    pub async fn timeline(&self, run_id: RunId) -> Result<Timeline, StackError> {
        timeline::read(self.bus(), self.key(), run_id).await
    }
}
