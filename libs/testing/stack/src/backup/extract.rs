//! Restores into a directory, and starts a server there to inspect the result.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bloodraven_lab::{LocalServer, Wait, random_hex};
use mysql_async::Conn;
use tokio::process::Command;

use crate::error::StackError;
use crate::files::tail;
use crate::spawner::{Spawned, command_killed_on_exit};
use crate::stack::Stack;

const EXTRACT_TIMEOUT: Duration = Duration::from_secs(600);
const START_TIMEOUT: Duration = Duration::from_secs(120);
const SERVER_OPTIONS: [&str; 10] = [
    "--no-defaults",
    "--skip-networking",
    "--mysqlx=OFF",
    "--skip-log-bin",
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
    "--event-scheduler=OFF",
    // Generating keys takes seconds.
    "--auto-generate-certs=OFF",
    "--loose-sha256-password-auto-generate-rsa-keys=OFF",
    "--caching-sha2-password-auto-generate-rsa-keys=OFF",
];

/// The result of `bloodraven-backup extract`. Dropping it removes the directory.
#[derive(Debug)]
pub struct Extraction {
    /// Whether the command exited with 0.
    pub succeeded: bool,
    /// The data directory, which should exist only after a success.
    pub directory: PathBuf,
    /// The GTID set that the command printed.
    pub gtid_set: String,
    /// The progress, the warnings and the error.
    pub stderr: String,
}

impl Drop for Extraction {
    fn drop(&mut self) {
        // Whatever remains is removed with the lab.
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// A mysqld that is not part of the group. Dropping it kills the process.
#[derive(Debug)]
pub struct PlainServer {
    process: Spawned,
    /// The Unix socket, where `root` needs no password.
    pub socket: PathBuf,
}

impl PlainServer {
    /// Opens a `root` session.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn connect(&self) -> Result<Conn, StackError> {
        let (site, socket) = ("the plain server", self.socket.as_path());
        Ok(LocalServer { site, socket }.connect().await?)
    }
}

impl Stack {
    /// Builds a `bloodraven-backup` command with the archiver's configuration and environment, but no subcommand.
    ///
    /// # Errors
    /// If the stack has no archiver.
    pub fn backup_command(&self) -> Result<Command, StackError> {
        let plan = self.archiver_plan()?;
        let mut command = Command::new(plan.path);
        command
            .args(plan.arguments)
            .env_clear()
            .envs(plan.environment)
            .kill_on_drop(true);
        Ok(command)
    }

    /// Runs `extract` into a new directory, with arguments such as `--before GTID`.
    ///
    /// # Errors
    /// If the command cannot be run or does not end. A refusal is not an error.
    pub async fn extract(&self, arguments: &[&str]) -> Result<Extraction, StackError> {
        let directory = self.dir.join(format!("extracted-{}", random_hex(4)?));
        let mut command = self.backup_command()?;
        command.arg("extract").arg(&directory).args(arguments);
        let output = tokio::time::timeout(EXTRACT_TIMEOUT, command.output()).await;
        let output = output.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let output = output.map_err(|source| StackError::io("extract into", &directory, source))?;
        Ok(Extraction {
            succeeded: output.status.success(),
            directory,
            gtid_set: String::from_utf8_lossy(&output.stdout).trim().to_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Starts mysqld on a data directory, by default without a binary log or a TCP port.
    ///
    /// # Errors
    /// If the server does not start.
    pub async fn start_plain_server(&self, data: &Path, options: &[&str]) -> Result<PlainServer, StackError> {
        self.start_mysqld(self.lab.mysqld_script(), data, options).await
    }

    /// Like [`Stack::start_plain_server`], with the keyring of the command that `extract` has printed for encrypted data.
    ///
    /// # Errors
    /// If the server does not start.
    pub async fn open_extraction(&self, extraction: &Extraction, options: &[&str]) -> Result<PlainServer, StackError> {
        let command = extraction.stderr.lines().filter(|line| line.starts_with("to read it"));
        let mut words = command.flat_map(|line| line.split([' ', '\'']));
        let program = words
            .find(|word| word.ends_with("/mysqld"))
            .map_or_else(|| self.lab.mysqld_script(), PathBuf::from);
        let plugins = Vec::from_iter(words.find(|word| word.starts_with("--plugin-dir=")));
        self.start_mysqld(program, &extraction.directory, &[options, &plugins].concat())
            .await
    }

    async fn start_mysqld(&self, program: PathBuf, data: &Path, options: &[&str]) -> Result<PlainServer, StackError> {
        let socket = self.lab.dir().join(format!("{}.sock", random_hex(4)?));
        let log = socket.with_extension("log");
        let mut command = command_killed_on_exit(&program);
        command
            .args(SERVER_OPTIONS)
            .args(options)
            .arg(format!("--datadir={}", data.display()))
            .arg(format!("--socket={}", socket.display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).map_err(|source| StackError::io("create", &log, source))?);
        let process = Spawned::start(command).map_err(|source| StackError::io("start", &program, source))?;
        let mut server = PlainServer { process, socket };
        let wait = Wait::new("the plain server", START_TIMEOUT);
        while server.connect().await.is_err() {
            if let Ok(Some(status)) = server.process.0.try_wait() {
                return Err(StackError::Command {
                    command: program.display().to_string(),
                    status: status.to_string(),
                    output: tail(&log),
                });
            }
            wait.retry().await.map_err(|timeout| timeout.with_last(tail(&log)))?;
        }
        Ok(server)
    }
}
