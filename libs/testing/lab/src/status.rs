//! The data shown by `lab status`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use crate::process::{ProcessName, ProcessSpec, ProcessState};

/// A lab and its processes.
#[derive(Clone, Debug, Serialize)]
pub struct LabStatus {
    /// The lab's name.
    pub name: String,
    /// The lab's state directory.
    pub dir: PathBuf,
    /// Whether the lab outlives the process that started it.
    pub detached: bool,
    /// The lab's processes.
    pub processes: Vec<ProcessStatus>,
}

/// One process of a lab.
#[derive(Clone, Debug, Serialize)]
pub struct ProcessStatus {
    /// The process's name.
    pub name: ProcessName,
    /// The process's state.
    pub state: ProcessState,
    /// The last PID, even if the process has exited. `None` if it was never started.
    pub pid: Option<i32>,
    /// Time since the process started, if it is running.
    pub uptime: Option<Duration>,
    /// Resident memory in bytes, if the process is running.
    pub resident_bytes: Option<u64>,
    /// Listen addresses, keyed by purpose.
    pub ports: BTreeMap<String, SocketAddr>,
    /// The log file.
    pub log: PathBuf,
}

impl ProcessStatus {
    pub(crate) fn of(spec: &ProcessSpec) -> Self {
        let id = spec.last_started();
        Self {
            name: spec.name.clone(),
            state: spec.state(),
            pid: id.map(|id| id.pid),
            uptime: id.and_then(|id| id.uptime()),
            resident_bytes: id.and_then(|id| id.resident_bytes()),
            ports: spec.ports.clone(),
            log: spec.log.clone(),
        }
    }
}

impl LabStatus {
    /// Whether every process is running.
    #[must_use]
    pub fn is_all_running(&self) -> bool {
        self.processes
            .iter()
            .all(|process| process.state == ProcessState::Running)
    }
}
