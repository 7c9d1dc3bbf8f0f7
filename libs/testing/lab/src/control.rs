//! Kills, pauses and starts individual lab processes.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::error::LabError;
use crate::lab::Lab;
use crate::process::{POLL_INTERVAL, ProcessId, ProcessName, ProcessSpec, ProcessState};
use crate::servers::nats;
use crate::wait::Wait;

/// Time allowed for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed for a process to change state after `SIGKILL`, `SIGSTOP` or `SIGCONT`.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(15);

impl Lab {
    /// Simulates a crash with `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// `Unknown`, `WrongState` if the process is not running, `TimedOut` if it does not exit.
    pub async fn kill(&self, name: &ProcessName) -> Result<(), LabError> {
        let (spec, id) = self.find_live_process(name, "killed")?;
        id.signal(Signal::SIGKILL);
        self.await_state(spec, id, ProcessState::Stopped, "gone", SIGNAL_TIMEOUT)
            .await
    }

    /// Shuts a process down gracefully with `SIGTERM` and waits for it to exit.
    ///
    /// # Errors
    /// As [`Lab::kill`].
    pub async fn stop(&self, name: &ProcessName) -> Result<(), LabError> {
        let (spec, id) = self.find_live_process(name, "stopped")?;
        id.signal(Signal::SIGTERM);
        // A paused process handles `SIGTERM` only after it resumes.
        id.signal(Signal::SIGCONT);
        self.await_state(spec, id, ProcessState::Stopped, "stopped", STOP_TIMEOUT)
            .await
    }

    /// Restarts a stopped process with its previous ports and files, and waits until it is ready.
    ///
    /// # Errors
    /// `Unknown`, `WrongState` if the process is running, `Died` or `TimedOut` with the log tail if it fails to start.
    pub async fn start(&self, name: &ProcessName) -> Result<(), LabError> {
        let state = self.spec(name)?.state();
        if state != ProcessState::Stopped {
            return Err(LabError::WrongState {
                process: name.clone(),
                state: describe(state),
                verb: "started",
            });
        }
        self.launch(name)?;
        self.await_ready(name).await
    }

    /// Freezes a process with `SIGSTOP`. Its connections stay open, but it does not respond.
    ///
    /// # Errors
    /// As [`Lab::kill`].
    pub async fn pause(&self, name: &ProcessName) -> Result<(), LabError> {
        let (spec, id) = self.find_live_process(name, "paused")?;
        id.signal(Signal::SIGSTOP);
        self.await_state(spec, id, ProcessState::Paused, "paused", SIGNAL_TIMEOUT)
            .await
    }

    /// Resumes a paused process with `SIGCONT`.
    ///
    /// # Errors
    /// As [`Lab::kill`].
    pub async fn resume(&self, name: &ProcessName) -> Result<(), LabError> {
        let (spec, id) = self.find_live_process(name, "resumed")?;
        id.signal(Signal::SIGCONT);
        self.await_state(spec, id, ProcessState::Running, "running", SIGNAL_TIMEOUT)
            .await
    }

    /// Rotates a NATS user's password as an administrator would: updates every server's configuration and triggers a
    /// reload, which closes that user's connections.
    ///
    /// # Errors
    /// `Io` if a configuration file cannot be written; as [`Lab::kill`] if a server is not running.
    pub fn replace_nats_password(&self, variable: &str, password: &str) -> Result<(), LabError> {
        for node in self.nats_nodes() {
            let (spec, id) = self.find_live_process(&ProcessName::Nats(node.number), "reloaded")?;
            nats::replace_password(&spec.dir, variable, password)?;
            id.signal(Signal::SIGHUP);
        }
        Ok(())
    }

    /// Whether a process is running, paused or stopped.
    ///
    /// # Errors
    /// `Unknown`.
    pub fn process_state(&self, name: &ProcessName) -> Result<ProcessState, LabError> {
        Ok(self.spec(name)?.state())
    }

    /// The process id of a running process.
    ///
    /// # Errors
    /// `Unknown`, or `WrongState` if the process is not running.
    pub fn pid(&self, name: &ProcessName) -> Result<i32, LabError> {
        self.find_live_process(name, "queried for its PID")
            .map(|(_, id)| id.pid)
    }

    /// Looks up a process that is running or paused.
    fn find_live_process(&self, name: &ProcessName, verb: &'static str) -> Result<(&ProcessSpec, ProcessId), LabError> {
        let spec = self.spec(name)?;
        match spec.last_started().filter(|id| id.state() != ProcessState::Stopped) {
            Some(id) => Ok((spec, id)),
            None => Err(LabError::WrongState {
                process: name.clone(),
                state: describe(ProcessState::Stopped),
                verb,
            }),
        }
    }

    async fn await_state(
        &self,
        spec: &ProcessSpec,
        id: ProcessId,
        wanted: ProcessState,
        word: &'static str,
        timeout: Duration,
    ) -> Result<(), LabError> {
        let wait = Wait::new(word, timeout).every(POLL_INTERVAL / 5);
        while id.state() != wanted {
            wait.retry()
                .await
                .map_err(|timeout| spec.timeout_error(word, timeout.waited))?;
        }
        Ok(())
    }
}

fn describe(state: ProcessState) -> String {
    match state {
        ProcessState::Running => "running",
        ProcessState::Paused => "paused",
        ProcessState::Stopped => "not running",
    }
    .to_owned()
}
