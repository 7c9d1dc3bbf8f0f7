//! A running component: its process, log and admin address.

use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use bloodraven_lab::{Wait, WallClock};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::StackError;
use crate::files::tail;
use crate::logs;
use crate::program::Component;
use crate::spawner;

/// Time allowed for a component to become ready. A debug build on a busy machine starts slowly.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time allowed for an admin endpoint to respond.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Everything needed to start or restart a component.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) program: Component,
    pub(crate) path: PathBuf,
    pub(crate) arguments: Vec<String>,
    /// Environment variables in addition to `PATH`.
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) log: PathBuf,
}

/// A started component. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Process {
    program: Component,
    child: Child,
    log: PathBuf,
    /// The log offset at which this process started. A restart appends to the same file.
    log_start: u64,
}

impl Process {
    /// Starts the component and appends its output to its log.
    pub(crate) fn start(plan: &Plan) -> Result<Self, StackError> {
        let open = || OpenOptions::new().create(true).append(true).open(&plan.log);
        let log = open().map_err(|source| StackError::io("open", &plan.log, source))?;
        let log_start = log.metadata().map_or(0, |metadata| metadata.len());
        let errors = log
            .try_clone()
            .map_err(|source| StackError::io("open", &plan.log, source))?;
        // Linux divides CPU time between sessions (autogroup in sched(7)), and each server has its own. In ours, the components
        // of all tests together would get one server's share. Ctrl-C also reaches only this process, which tears the stack down.
        let mut command = spawner::command_killed_on_exit("setsid".as_ref());
        command
            .arg(&plan.path)
            .args(&plan.arguments)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors);
        // Components read configuration from the environment, so they must not inherit ours.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("RUST_BACKTRACE", "1");
        command.envs(plan.environment.iter().map(|(name, value)| (name, value)));
        let child = spawner::spawn(command).map_err(|source| StackError::io("start", &plan.path, source))?;
        Ok(Self {
            program: plan.program,
            child,
            log: plan.log.clone(),
            log_start,
        })
    }

    /// Waits until the component reports ready. Fails immediately if it exits.
    pub(crate) async fn await_ready(&mut self) -> Result<(), StackError> {
        let wait = Wait::new(format!("{} to become ready", self.program), READY_TIMEOUT).every(POLL_INTERVAL);
        let mut last = "nothing was logged".to_owned();
        loop {
            self.check_running()?;
            if let Some(address) = self.admin_address() {
                match get(address, "/readyz").await {
                    Ok((200, _)) => return Ok(()),
                    Ok((status, body)) => last = format!("/readyz returned {status}: {}", body.trim()),
                    Err(error) => last = format!("/readyz: {error}"),
                }
            }
            wait.retry()
                .await
                .map_err(|timeout| timeout.with_last(format!("{last}\n{}", tail(&self.log))))?;
        }
    }

    /// The process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, or `None` while the process is running.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Fails if the process has exited.
    pub(crate) fn check_running(&mut self) -> Result<(), StackError> {
        match self.exit_status() {
            None => Ok(()),
            Some(status) => {
                let (program, status) = (self.program, status.to_string());
                Err(StackError::Exited {
                    program,
                    status,
                    tail: tail(&self.log),
                })
            }
        }
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Ok(pid) = i32::try_from(self.child.id()) {
            // A child keeps its PID until it is reaped, so the signal cannot hit another process.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Simulates a crash by killing the process, and waits for it to exit.
    pub(crate) fn kill(mut self) {
        self.kill_and_wait();
    }

    /// Shuts the component down gracefully and waits for it to exit.
    pub(crate) async fn stop(mut self) -> Result<(), StackError> {
        self.signal(Signal::SIGTERM);
        self.signal(Signal::SIGCONT);
        let wait = Wait::new(format!("{} to shut down gracefully", self.program), STOP_TIMEOUT).every(POLL_INTERVAL);
        loop {
            match self.exit_status() {
                Some(status) if status.success() => return Ok(()),
                Some(_) => return self.check_running(),
                None => wait
                    .retry()
                    .await
                    .map_err(|timeout| timeout.with_last(tail(&self.log)))?,
            }
        }
    }

    fn kill_and_wait(&mut self) {
        // Killing a child that has already exited is harmless, and `SIGKILL` cannot be ignored.
        let _ = self.child.kill();
        let _ = self.child.wait();
        for file in WallClock::shared_memory(self.pid()) {
            // These files exist only for a process with a private wall clock.
            let _ = std::fs::remove_file(file);
        }
    }

    /// The admin address that the component has logged since it was last started.
    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        let lines = logs::read(self.program, &self.log, self.log_start);
        let line = lines.iter().find(|line| line.message == "admin endpoints are served")?;
        line.fields.get("address")?.as_str()?.parse().ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_and_wait();
    }
}

/// Sends a minimal HTTP GET request and returns the status code and body.
pub(crate) async fn get(address: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    get_within(address, path, HTTP_TIMEOUT).await
}

/// Like [`get`], for an endpoint that delays its response.
pub(crate) async fn get_within(address: SocketAddr, path: &str, limit: Duration) -> std::io::Result<(u16, String)> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&answer).into_owned())
    };
    let answer = tokio::time::timeout(limit, exchange)
        .await
        .map_err(|_| std::io::ErrorKind::TimedOut)??;
    let malformed = || std::io::Error::from(std::io::ErrorKind::InvalidData);
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(malformed)?;
    let status = head
        .split_whitespace()
        .nth(1)
        .and_then(|code| code.parse().ok())
        .ok_or_else(malformed)?;
    Ok((status, body.to_owned()))
}
