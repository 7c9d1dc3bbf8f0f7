//! Server processes that can outlive their parent. Each runs in its own session and is identified by PID *and* start
//! time, so that a recycled PID is never signalled. Children of the current process are reaped.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_server_binaries::InstallError;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::error::LabError;
use crate::files;
pub use crate::process_name::ProcessName;
use crate::wait::Wait;

/// Time allowed for a killed process to leave the process table.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between checks while waiting for a process.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The exit code with which mysqld asks its parent to restart it, for example after a clone.
const RESTART_EXIT_CODE: i32 = 16;
/// Environment variable with the PID of mysqld's supervisor. mysqld only accepts the PID of its actual parent.
const PARENT_PID_VARIABLE: &str = "MYSQLD_PARENT_PID";
/// The number of log lines included in an error.
const TAIL_LINES: usize = 12;

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessState {
    /// The process is running.
    Running,
    /// The process is frozen by `SIGSTOP`.
    Paused,
    /// The process has exited or was never started.
    Stopped,
}

/// Everything needed to start or restart a server, from any process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProcessSpec {
    pub(crate) name: ProcessName,
    pub(crate) program: PathBuf,
    pub(crate) args: Vec<String>,
    /// The process's working directory.
    pub(crate) dir: PathBuf,
    pub(crate) log: PathBuf,
    /// Listen addresses, keyed by purpose.
    pub(crate) ports: BTreeMap<String, SocketAddr>,
    /// Files that a killed process leaves behind and that would prevent a restart.
    pub(crate) stale_files: Vec<PathBuf>,
}

/// Identifies a process by PID and start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    pub(crate) pid: i32,
    /// Clock ticks between boot and the start of the process.
    pub(crate) start_ticks: u64,
}

/// Receives a child's exit status from the thread that reaps it.
pub(crate) type ExitCell = Arc<Mutex<Option<ExitStatus>>>;

impl FromStr for ProcessName {
    type Err = LabError;

    fn from_str(text: &str) -> Result<Self, LabError> {
        let unknown = || LabError::Unknown {
            kind: "process",
            name: text.to_owned(),
            known: [
                "mysql-<site>",
                "nats-<number>",
                "etcd",
                "kube-apiserver",
                "valkey-<site>",
                "knot",
                "s3",
            ]
            .map(str::to_owned)
            .to_vec(),
        };
        match text.split_once('-') {
            Some(("mysql", site)) if !site.is_empty() => Ok(Self::mysql(site)),
            Some(("valkey", site)) if !site.is_empty() => Ok(Self::valkey(site)),
            Some(("nats", number)) => number.parse().map(Self::Nats).map_err(|_| unknown()),
            None if text == "etcd" => Ok(Self::Etcd),
            None if text == "knot" => Ok(Self::Knot),
            None if text == "s3" => Ok(Self::S3),
            Some(_) if text == "kube-apiserver" => Ok(Self::KubeApiserver),
            Some(_) | None => Err(unknown()),
        }
    }
}

impl TryFrom<String> for ProcessName {
    type Error = LabError;

    fn try_from(text: String) -> Result<Self, LabError> {
        text.parse()
    }
}

impl ProcessId {
    /// Identifies the process that currently has this PID.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        stat_fields(pid).map(|Stat { start_ticks, .. }| Self { pid, start_ticks })
    }

    /// Identifies the current process.
    pub(crate) fn current() -> Option<Self> {
        Self::of(nix::unistd::getpid().as_raw())
    }

    /// The process's state. A zombie counts as stopped, unless only its main thread has exited: the remaining threads
    /// keep its ports open.
    pub(crate) fn state(self) -> ProcessState {
        match stat_fields(self.pid) {
            Some(stat) if stat.start_ticks == self.start_ticks => match stat.state {
                'Z' | 'X' | 'x' if stat.threads <= 1 => ProcessState::Stopped,
                'T' | 't' => ProcessState::Paused,
                _ => ProcessState::Running,
            },
            Some(_) | None => ProcessState::Stopped,
        }
    }

    /// Whether the process is still in the process table, even as a zombie.
    fn is_listed(self) -> bool {
        stat_fields(self.pid).is_some_and(|stat| stat.start_ticks == self.start_ticks)
    }

    /// Sends a signal, unless the process has exited or its PID has been reused.
    pub(crate) fn signal(self, signal: Signal) {
        if self.state() != ProcessState::Stopped {
            // The process may exit between the check and the signal. That is the goal of a terminating signal anyway,
            // and after `SIGSTOP` or `SIGCONT` the caller checks the state.
            let _ = kill(Pid::from_raw(self.pid), signal);
        }
    }

    /// Time since the process started, or `None` if it has exited.
    pub(crate) fn uptime(self) -> Option<Duration> {
        let up: f64 = fs::read_to_string("/proc/uptime")
            .ok()?
            .split_whitespace()
            .next()?
            .parse()
            .ok()?;
        let ticks_per_second = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok()??;
        #[expect(clippy::cast_precision_loss, reason = "ticks since boot stay far below 2^52")]
        let started = self.start_ticks as f64 / ticks_per_second as f64;
        (self.state() != ProcessState::Stopped).then(|| Duration::from_secs_f64((up - started).max(0.0)))
    }

    /// Resident memory in bytes, or `None` if the process has exited.
    pub(crate) fn resident_bytes(self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        line.split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
            .map(|kibibytes| kibibytes * 1024)
    }
}

impl ProcessSpec {
    fn id_file(&self) -> PathBuf {
        self.dir.join("process.json")
    }

    /// The most recently started instance, regardless of which process started it.
    pub(crate) fn last_started(&self) -> Option<ProcessId> {
        fs::read(self.id_file())
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
    }

    /// The state of the most recently started instance.
    pub(crate) fn state(&self) -> ProcessState {
        self.last_started().map_or(ProcessState::Stopped, ProcessId::state)
    }

    /// Starts the process in its own session, redirects its output to its log, and records its ID in its directory.
    /// Returns `None` if it runs already: a server that exits to be restarted may also be started by a test at that moment.
    pub(crate) fn spawn(&self) -> Result<Option<ExitCell>, LabError> {
        static SPAWNING: Mutex<()> = Mutex::new(());
        let _alone = SPAWNING.lock().unwrap_or_else(PoisonError::into_inner);
        if self.state() != ProcessState::Stopped {
            return Ok(None);
        }
        for stale in &self.stale_files {
            files::remove_all(stale)?;
        }
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(|source| LabError::io("open", &self.log, source))?;
        let errors = log
            .try_clone()
            .map_err(|source| LabError::io("open", &self.log, source))?;
        // setsid(1) calls setsid(2) and then execs the server, so the child's PID is the server's.
        let mut child = Command::new("setsid")
            .arg(&self.program)
            .args(&self.args)
            .current_dir(&self.dir)
            .env(PARENT_PID_VARIABLE, std::process::id().to_string())
            // Trade memory for CPU time in the Go servers, which share the cores with everything else.
            .env("GOGC", "400")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .map_err(|error| self.spawn_error(&error))?;
        let pid = i32::try_from(child.id()).unwrap_or_default();
        // A child stays in the process table until it is reaped, so this lookup always finds it.
        let id =
            ProcessId::of(pid).ok_or_else(|| self.spawn_error(&std::io::Error::from(std::io::ErrorKind::NotFound)))?;
        let exit: ExitCell = Arc::default();
        let (cell, spec) = (Arc::clone(&exit), self.clone());
        std::thread::spawn(move || {
            let status = child.wait().ok();
            *cell.lock().unwrap_or_else(PoisonError::into_inner) = status;
            let wants_restart = status.and_then(|status| status.code()) == Some(RESTART_EXIT_CODE);
            // The restart fails harmlessly if the lab has been torn down and its directory removed.
            if wants_restart && matches!(spec.name, ProcessName::Mysql(_)) {
                let _ = spec.spawn();
            }
        });
        let json = serde_json::to_vec(&id).map_err(|source| LabError::State {
            path: self.id_file(),
            source,
        })?;
        files::write_private(&self.id_file(), &json).inspect_err(|_| id.signal(Signal::SIGKILL))?;
        Ok(Some(exit))
    }

    fn spawn_error(&self, error: &std::io::Error) -> LabError {
        LabError::Install(InstallError::Command {
            what: self.name.to_string(),
            command: format!("setsid {} {}", self.program.display(), self.args.join(" ")),
            status: error.to_string(),
            output: String::new(),
        })
    }

    /// Builds the error for a process that exited before it became ready.
    pub(crate) fn exited_error(&self, exit: Option<ExitStatus>) -> LabError {
        LabError::Died {
            process: self.name.clone(),
            status: exit.map_or_else(|| "exit status unknown".to_owned(), |status| status.to_string()),
            log: self.log.clone(),
            tail: files::tail(&self.log, TAIL_LINES),
        }
    }

    /// Builds the error for a process that did not reach a state in time.
    pub(crate) fn timeout_error(&self, state: &'static str, waited: Duration) -> LabError {
        LabError::TimedOut {
            process: self.name.clone(),
            state,
            waited,
            log: self.log.clone(),
            tail: files::tail(&self.log, TAIL_LINES),
        }
    }
}

/// Kills the processes and waits until all have exited.
///
/// # Errors
/// `TimedOut` if a process remains after 15 s, for example in uninterruptible sleep.
pub(crate) fn kill_all(specs: &[ProcessSpec]) -> Result<(), LabError> {
    let running: Vec<(&ProcessSpec, ProcessId)> = specs
        .iter()
        .filter_map(|spec| spec.last_started().map(|id| (spec, id)))
        .collect();
    for (_, id) in &running {
        id.signal(Signal::SIGKILL);
    }
    let own = nix::unistd::getpid().as_raw();
    let wait = Wait::new("the processes to exit", KILL_TIMEOUT).every(POLL_INTERVAL / 5);
    for (spec, id) in running {
        // Wait until our own children are reaped. For other processes, exiting is enough.
        while id.state() != ProcessState::Stopped || (id.is_listed() && parent(id.pid) == Some(own)) {
            wait.retry_blocking()
                .map_err(|timeout| spec.timeout_error("gone", timeout.waited))?;
        }
    }
    Ok(())
}

/// Fields of `/proc/<pid>/stat`.
struct Stat {
    /// The state code of the main thread.
    state: char,
    threads: u32,
    start_ticks: u64,
}

fn stat_fields(pid: i32) -> Option<Stat> {
    let fields = stat_after_name(pid)?;
    let mut words = fields.split_whitespace();
    // Fields 3, 20 and 22 of the file.
    let state = words.next()?.chars().next()?;
    let threads = words.nth(16)?.parse().ok()?;
    let start_ticks = words.nth(1)?.parse().ok()?;
    Some(Stat {
        state,
        threads,
        start_ticks,
    })
}

fn parent(pid: i32) -> Option<i32> {
    stat_after_name(pid)?.split_whitespace().nth(1)?.parse().ok()
}

/// The fields of `/proc/<pid>/stat` after the command name, which can itself contain spaces and parentheses.
fn stat_after_name(pid: i32) -> Option<String> {
    let stat = fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat")).ok()?;
    stat.rsplit_once(')').map(|(_, fields)| fields.to_owned())
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use nix::sys::signal::Signal;

    use super::{ProcessId, ProcessName, ProcessState, Wait, stat_fields};

    /// Every process name round-trips through its text form, and invalid names are rejected.
    #[test]
    fn names_round_trip() {
        for name in ["mysql-iad", "nats-3", "etcd", "kube-apiserver", "valkey-ord"] {
            assert_eq!(name.parse::<ProcessName>().unwrap().to_string(), name);
        }
        for name in ["", "mysql-", "nats-x", "etcd-1", "kube", "redis-iad"] {
            assert!(name.parse::<ProcessName>().is_err(), "{name}");
        }
    }

    /// A recycled PID (same number, different start time) counts as stopped and is never signalled.
    #[test]
    fn another_start_time_is_another_process() {
        let own = ProcessId::current().unwrap();
        assert_eq!(own.state(), ProcessState::Running);
        let other = ProcessId {
            start_ticks: own.start_ticks + 1,
            ..own
        };
        assert_eq!(other.state(), ProcessState::Stopped);
        other.signal(Signal::SIGKILL);
        assert!(own.uptime().is_some() && other.uptime().is_none());
    }

    /// A killed server's main thread can exit before the other threads, which keep its port open. The process counts as
    /// running until they exit too.
    #[test]
    fn a_process_ends_with_its_last_thread() {
        let leaves_a_thread = "import ctypes, threading, time\n\
            threading.Thread(target=time.sleep, args=(60,)).start()\n\
            ctypes.CDLL(None).syscall(60, 0)";
        let mut child = Command::new("python3").args(["-c", leaves_a_thread]).spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let id = ProcessId::of(pid).unwrap();
        let wait = Wait::new("the process to exit", Duration::from_secs(30)).every(Duration::from_millis(5));
        while stat_fields(pid).unwrap().state != 'Z' {
            wait.retry_blocking().unwrap();
        }
        assert_eq!(id.state(), ProcessState::Running);
        id.signal(Signal::SIGKILL);
        while id.state() != ProcessState::Stopped {
            wait.retry_blocking().unwrap();
        }
        assert!(id.is_listed(), "the process has not been reaped yet");
        child.wait().unwrap();
    }
}
