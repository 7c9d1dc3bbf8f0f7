//! Spawns children that the kernel kills when this process exits for any reason.
//!
//! The parent-death signal is tied to the *thread* that spawned the child, and runtime threads can exit at any time.
//! One thread that lives as long as the process therefore spawns all children.

use std::io;
use std::process::{Child, Command};
use std::sync::OnceLock;
use std::sync::mpsc::{Sender, channel};

type Request = (Command, Sender<io::Result<Child>>);

/// Builds a command whose process is killed when this process exits. Add arguments and pass it to [`Spawned::start`].
pub fn command_killed_on_exit(program: &std::path::Path) -> Command {
    // setpriv(1) sets the parent-death signal and then execs `program`, so the child's PID is the program's.
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// A third-party process. Dropping it kills the process.
#[derive(Debug)]
pub struct Spawned(pub Child);

impl Spawned {
    /// Starts a command from [`command_killed_on_exit`].
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start(command: Command) -> io::Result<Self> {
        spawn(command).map(Self)
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Spawns a process from the dedicated thread.
pub(crate) fn spawn(command: Command) -> io::Result<Child> {
    static SPAWNER: OnceLock<Sender<Request>> = OnceLock::new();
    let spawner = SPAWNER.get_or_init(|| {
        let (sender, requests) = channel::<Request>();
        std::thread::spawn(move || {
            for (mut command, answer) in requests {
                // If the caller is no longer waiting for the child, kill it.
                if let Err(unwanted) = answer.send(command.spawn())
                    && let Ok(mut child) = unwanted.0
                {
                    let _ = child.kill();
                }
            }
        });
        sender
    });
    let (answer, answered) = channel();
    let gone = || io::Error::other("the spawner thread has exited");
    spawner.send((command, answer)).map_err(|_| gone())?;
    answered.recv().map_err(|_| gone())?
}
