//! The web console in headless Chromium, against real servers. Every control is operated by keyboard.

#![expect(clippy::indexing_slicing, reason = "a missing JSON field reads as null")]

mod browser;
mod failovers;
mod faults;
mod incidents;

use std::error::Error;
use std::process::Stdio;
use std::time::Duration;

use bloodraven_stack::Stack;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

type TestResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The limit of every wait. It allows for a starved machine.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A plugin command that runs until it is dropped.
struct Plugin {
    _process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Plugin {
    fn start(stack: &Stack, arguments: &[&str]) -> TestResult<Self> {
        let mut command = stack.kubectl_command()?;
        let mut process = command
            .arg("bloodraven")
            .args(arguments)
            .stdout(Stdio::piped())
            .spawn()?;
        Ok(Self {
            lines: BufReader::new(process.stdout.take().ok_or("no stdout")?).lines(),
            _process: process,
        })
    }

    /// Returns the next line that contains `text`.
    async fn wait_for_line(&mut self, text: &str) -> TestResult<String> {
        let search = async {
            while let Some(line) = self.lines.next_line().await? {
                if line.contains(text) {
                    return Ok(line.trim().to_owned());
                }
            }
            Err(format!("the plugin exited without printing {text:?}").into())
        };
        tokio::time::timeout(TIMEOUT, search)
            .await
            .map_err(|_| format!("the plugin did not print {text:?}"))?
    }
}

/// Runs kubectl with arguments that are separated by spaces, and returns its output.
async fn kubectl(stack: &Stack, arguments: &str) -> TestResult<String> {
    let output = stack.kubectl(arguments.split(' ')).await?;
    assert!(output.status.success(), "{arguments}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
