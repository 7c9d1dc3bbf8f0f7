//! Tracks the mysqld process next to a sidecar, as far as it is visible to the sidecar.
//!
//! A sidecar in a separate PID namespace sees a different process under mysqld's PID, or none. A process therefore
//! counts as exited only if it was previously seen running. A refused connection proves only that nothing is listening.

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

/// Tracks the process named in the server's PID file.
#[derive(Debug)]
pub(crate) struct ServerProcess {
    pid_file: Option<PathBuf>,
    /// The process most recently seen running.
    seen: Mutex<Option<Process>>,
}

/// Identifies a process. The PID alone is not enough, because it can be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    pid: u32,
    /// The start time, in clock ticks since boot.
    started: u64,
}

impl ServerProcess {
    pub(crate) fn new(pid_file: Option<PathBuf>) -> Self {
        Self {
            pid_file,
            seen: Mutex::default(),
        }
    }

    /// Returns the PID from the PID file if that process is mysqld and any of its threads is still running.
    pub(crate) fn running_pid(&self) -> Option<u32> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let text = fs::read_to_string(self.pid_file.as_ref()?).ok()?;
        let pid = text.trim().parse().ok()?;
        let stat = Stat::read(pid).filter(|stat| stat.is_running)?;
        let process = Process {
            pid,
            started: stat.started,
        };
        if *seen != Some(process) && !stat.is_mysqld(&fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default()) {
            return None;
        }
        *seen = Some(process);
        Some(pid)
    }

    /// Whether a server that no longer listens is shutting down or has done so. A crash closes the sockets last, and leaves
    /// the PID file behind.
    pub(crate) fn is_orderly_exit(&self) -> bool {
        let was_seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        self.running_pid().is_some() || was_seen && self.pid_file.as_ref().is_some_and(|file| !file.exists())
    }

    /// Whether a process that was seen running has exited and has not been replaced.
    pub(crate) fn has_exited(&self) -> bool {
        if self.running_pid().is_some() {
            return false;
        }
        let seen = *self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.is_some_and(|seen| {
            let stat = Stat::read(seen.pid);
            !stat.is_some_and(|stat| stat.is_running && stat.started == seen.started)
        })
    }
}

/// Fields of `/proc/<pid>/stat`, whose format is `pid (name) state …`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    name: String,
    /// Whether the process can still acknowledge a commit. A zombie has exited only once all its threads have: a killed
    /// server's main thread may be gone while another thread is still sending the result of a write.
    is_running: bool,
    started: u64,
}

impl Stat {
    fn read(pid: u32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let (name, fields) = text.split_once('(').and_then(|(_, rest)| rest.rsplit_once(')'))?;
        let mut fields = fields.split_whitespace();
        // Fields 3, 20 and 22 of the file.
        let is_zombie = matches!(fields.next()?, "Z" | "X");
        let threads: u32 = fields.nth(16)?.parse().ok()?;
        Some(Self {
            name: name.to_owned(),
            is_running: !(is_zombie && threads <= 1),
            started: fields.nth(1)?.parse().ok()?,
        })
    }

    /// Checks the process name and also the command line, because mysqld may have been started through a loader.
    fn is_mysqld(&self, cmdline: &[u8]) -> bool {
        let is_program = |argument: &[u8]| argument.rsplit(|byte| *byte == b'/').next() == Some(b"mysqld".as_slice());
        self.name == "mysqld" || cmdline.split(|byte| *byte == 0).any(is_program)
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    fn stat(name: &str, state: &str, threads: u32) -> Stat {
        let text = format!("4711 ({name}) {state} 1 4711 4711 0 -1 4194560 9 0 0 0 7 3 0 0 20 0 {threads} 0 88 0 0");
        Stat::parse(&text).unwrap()
    }

    /// A server counts as exited only when its last thread has exited.
    #[test]
    fn a_server_ends_with_its_last_thread() {
        assert!(stat("mysqld", "S", 40).is_running && stat("mysqld", "S", 40).started == 88);
        assert!(stat("mysqld", "Z", 2).is_running, "a thread is left");
        assert!(!stat("mysqld", "Z", 1).is_running);
        assert!(stat("mysqld", "S", 1).is_mysqld(b""));
        assert!(!stat("my) sqld", "S", 1).is_mysqld(b"/bin/my) sqld\0"));
        assert!(stat("ld-linux-x86-64", "S", 1).is_mysqld(b"ld.so\0/usr/sbin/mysqld\0--defaults-file=x\0"));
        assert_eq!(Stat::parse(""), None);
    }

    /// A process that was never seen does not count as exited, whether the PID file is missing or names a PID from
    /// another container. A process that was seen counts as exited once it exits. X-LEASE-01
    #[test]
    fn gone_only_when_seen() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("mysqld.pid");
        assert!(!ServerProcess::new(None).has_exited());
        let process = ServerProcess::new(Some(file.clone()));
        assert!(!process.has_exited(), "there is no file yet");
        fs::write(&file, std::process::id().to_string()).unwrap();
        assert_eq!(process.running_pid(), None, "the test process is not mysqld");
        fs::write(&file, "4194303").unwrap();
        assert!(!process.has_exited(), "no process was ever observed with that PID");

        let mysqld = dir.path().join("mysqld");
        std::os::unix::fs::symlink("/bin/sleep", &mysqld).unwrap();
        let mut child: Child = Command::new(&mysqld).arg("60").spawn().unwrap();
        fs::write(&file, child.id().to_string()).unwrap();
        assert_eq!(process.running_pid(), Some(child.id()));
        assert!(!process.has_exited());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(process.has_exited());
    }
}
