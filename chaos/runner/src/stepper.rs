//! Holds a run in one phase, so that a fault provably starts there. Phases otherwise last only milliseconds.
//!
//! Only the status writer advances a run. The suite resumes the status writer for less time than one status write
//! takes, pauses it, and reads the status, until the run is in the target phase.

use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_stack::GroupObject;
use bloodraven_types::Group;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::environment::{Container, Project};

/// How long the status writer runs between two reads.
const SLICE_DURATION: Duration = Duration::from_millis(2);
/// The minimum pause between two slices, in which the API server commits any pending write.
const PAUSE_DURATION: Duration = Duration::from_millis(5);
/// How long to wait for a write from the last slice before the run counts as held.
const IN_FLIGHT_WRITE_TIMEOUT: Duration = Duration::from_millis(100);

/// Keeps the status writer paused until dropped.
pub(crate) struct Stepper {
    status_writer: Pid,
}

impl Stepper {
    /// Pauses the project's status writer.
    pub(crate) fn stop(project: &Project) -> anyhow::Result<Self> {
        let pid = Container::of(project, "status-writer")?.pid;
        let stepper = Self {
            status_writer: Pid::from_raw(pid.try_into()?),
        };
        stepper.send(Signal::SIGSTOP)?;
        Ok(stepper)
    }

    /// Runs the status writer in slices until the group meets the condition, and returns the held group. Returns `None`
    /// after `limit`.
    pub(crate) async fn step_until(
        &self,
        object: &GroupObject,
        limit: Duration,
        is_so: impl Fn(&Group) -> bool,
    ) -> anyhow::Result<Option<Group>> {
        let began = Instant::now();
        while !is_so(&object.read().await?) {
            if began.elapsed() > limit {
                return Ok(None);
            }
            self.send(Signal::SIGCONT)?;
            // The runtime's timer would at least double the length of the slice.
            std::thread::sleep(SLICE_DURATION);
            self.send(Signal::SIGSTOP)?;
            tokio::time::sleep(PAUSE_DURATION).await;
        }
        tokio::time::sleep(IN_FLIGHT_WRITE_TIMEOUT).await;
        Ok(Some(object.read().await?))
    }

    fn send(&self, signal: Signal) -> anyhow::Result<()> {
        kill(self.status_writer, signal).with_context(|| format!("sending {signal} to the status writer"))
    }
}

impl Drop for Stepper {
    fn drop(&mut self) {
        // The fault may have killed the status writer.
        let _ = self.send(Signal::SIGCONT);
    }
}
