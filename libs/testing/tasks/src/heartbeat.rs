//! Prints a heartbeat while a long task produces no output.

use std::io::{IsTerminal, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context;

/// The heartbeat interval, chosen so that a user never waits ten seconds for output.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(9);

/// Periodically prints a task's elapsed time to standard error, until dropped.
#[derive(Debug)]
pub struct Heartbeat {
    /// Signals other output, which postpones the next heartbeat.
    activity: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Heartbeat {
    /// Starts the heartbeat for the task described by `what`.
    #[must_use]
    pub fn begin(what: &'static str) -> Self {
        let begun = Instant::now();
        let (activity, receiver) = mpsc::channel();
        let thread = thread::spawn(move || {
            loop {
                match receiver.recv_timeout(HEARTBEAT_INTERVAL) {
                    Ok(()) => {}
                    Err(RecvTimeoutError::Timeout) => eprintln!("{}  still {what}", clock(begun.elapsed())),
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        });
        Self {
            activity: Some(activity),
            thread: Some(thread),
        }
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        drop(self.activity.take());
        // A panic in the thread has already been printed.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Runs a command that shows progress only on a terminal, and adds a heartbeat when there is no terminal.
///
/// # Errors
/// Fails if the command cannot be started.
pub fn run_with_heartbeat(mut command: Command, what: &'static str) -> anyhow::Result<ExitStatus> {
    if std::io::stderr().is_terminal() {
        return command.status().with_context(|| format!("{command:?}"));
    }
    let heartbeat = Heartbeat::begin(what);
    let mut child = command
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("{command:?}"))?;
    if let Some(mut stderr) = child.stderr.take() {
        std::io::copy(&mut stderr, &mut Forward(&heartbeat)).context("forwarding the command's output")?;
    }
    child.wait().with_context(|| format!("{command:?}"))
}

/// Writes to standard error and postpones the heartbeat on each write.
struct Forward<'a>(&'a Heartbeat);

impl Write for Forward<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if let Some(activity) = &self.0.activity {
            // The receiver lives as long as the `Heartbeat`.
            let _ = activity.send(());
        }
        std::io::stderr().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

/// Formats a duration as minutes and seconds.
#[must_use]
pub fn clock(time: Duration) -> String {
    format!("{:>2}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
