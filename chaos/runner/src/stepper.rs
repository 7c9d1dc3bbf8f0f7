//! Holds a run in one of its phases, which last milliseconds, so that a fault provably begins there.
//!
//! Only the status writer moves a run to its next phase. The suite lets it work for less time than one write of the record takes, stops it, and
//! reads the record, until the record is in that phase.

use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_stack::GroupObject;
use bloodraven_types::Group;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::playground::{Container, Project};

/// How long the status writer works between two reads.
const SLICE: Duration = Duration::from_millis(2);
/// How long it stands still at the least between two slices, in which the API server commits what was sent.
const PAUSE: Duration = Duration::from_millis(5);
/// How long a write that was sent in the last slice is given to arrive, before the record counts as held.
const IN_FLIGHT: Duration = Duration::from_millis(100);

/// A status writer that stands still, until this is dropped.
pub(crate) struct Stepper {
    status_writer: Pid,
}

impl Stepper {
    /// Stops the project's status writer.
    pub(crate) fn stop(project: &Project) -> anyhow::Result<Self> {
        let pid = Container::of(project, "status-writer")?.pid;
        let stepper = Self {
            status_writer: Pid::from_raw(pid.try_into()?),
        };
        stepper.send(Signal::SIGSTOP)?;
        Ok(stepper)
    }

    /// Lets it work in slices until the group is so, and gives the group as it is held then; none after `limit`.
    pub(crate) async fn until(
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
            // The runtime's timer would make the slice twice as long, or more.
            std::thread::sleep(SLICE);
            self.send(Signal::SIGSTOP)?;
            tokio::time::sleep(PAUSE).await;
        }
        tokio::time::sleep(IN_FLIGHT).await;
        Ok(Some(object.read().await?))
    }

    fn send(&self, signal: Signal) -> anyhow::Result<()> {
        kill(self.status_writer, signal).with_context(|| format!("sending {signal} to the status writer"))
    }
}

impl Drop for Stepper {
    fn drop(&mut self) {
        // The fault may have been its death.
        let _ = self.send(Signal::SIGCONT);
    }
}
