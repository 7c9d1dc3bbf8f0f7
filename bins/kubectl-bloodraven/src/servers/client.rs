//! The plugin's MySQL client: a separate binary that runs as a child process and speaks a line-based protocol.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use bloodraven_prerequisites::Table;
use bloodraven_prerequisites::wire::{Issue, Order, PROTOCOL_VERSION, Reply, Request, Target, Text, Transactions};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// The name of the client binary.
pub(super) const CLIENT_BINARY: &str = "kubectl-bloodraven-mysql";
/// The longest pause on a waiting session. Load balancers in front of an API server commonly close a connection, and
/// with it a forwarded port, after 60 idle seconds.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// The running client. Dropping it kills the process and closes its sessions.
#[derive(Debug)]
pub(crate) struct Client {
    questions: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    /// The names of the open sessions.
    sessions: BTreeSet<String>,
    _process: Child,
}

/// The reason why a connection or a statement failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The MySQL error number, or `None` if the server did not respond.
    pub(crate) code: Option<u16>,
    /// The error message, with a hint for fixing it.
    pub(crate) detail: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.code {
            Some(code) => write!(f, "MySQL error {code}: {}", self.detail),
            None => write!(f, "no response: {}", self.detail),
        }
    }
}

impl std::error::Error for Refusal {}

impl Client {
    /// Starts the client from the plugin's own directory or from `PATH`.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let started = Command::new(client_path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let mut process = started.map_err(|error| {
            if error.kind() == std::io::ErrorKind::NotFound {
                anyhow!(
                    "{CLIENT_BINARY}, the plugin's MySQL client, is not installed; install it from the same source as the \
                     plugin (cargo install --profile plugin --git URL {CLIENT_BINARY}) into a directory on PATH"
                )
            } else {
                anyhow!(error).context(format!("starting {CLIENT_BINARY}"))
            }
        })?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        let (questions, answers) = pipes.context("the MySQL client has no pipes")?;
        let mut client = Self {
            questions,
            answers: BufReader::new(answers).lines(),
            sessions: BTreeSet::new(),
            _process: process,
        };
        if client.read_line().await? != PROTOCOL_VERSION.to_string() {
            bail!("{CLIENT_BINARY} is from a different release than this plugin; install both from the same release");
        }
        Ok(client)
    }

    /// Opens a named session.
    pub(crate) async fn connect(&mut self, session: &str, login: Target) -> anyhow::Result<Result<(), Refusal>> {
        let request = Request::Connect {
            session: session.to_owned(),
            login,
        };
        let connected = self.send(&request).await?.map(drop);
        if connected.is_ok() {
            self.sessions.insert(session.to_owned());
        }
        Ok(connected)
    }

    /// Waits for `duration` without letting any session become idle.
    pub(crate) async fn keep_alive(&mut self, duration: Duration) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let remaining = duration.saturating_sub(started.elapsed());
            tokio::time::sleep(remaining.min(KEEPALIVE_INTERVAL)).await;
            if remaining <= KEEPALIVE_INTERVAL {
                return Ok(());
            }
            for session in self.sessions.clone() {
                // A lost session is reported by the next step that needs it.
                drop(self.query(&session, "DO 0").await?);
            }
        }
    }

    /// Executes statements and returns the result set of each.
    pub(crate) async fn query(&mut self, session: &str, text: &str) -> anyhow::Result<Result<Vec<Table>, Refusal>> {
        let (session, text) = (session.to_owned(), Text(text.to_owned()));
        self.send(&Request::Ask { session, text }).await
    }

    /// Closes a session.
    pub(crate) async fn close(&mut self, session: &str) -> anyhow::Result<()> {
        self.sessions.remove(session);
        let session = session.to_owned();
        self.send(&Request::Close { session }).await.map(drop)
    }

    /// Asks the client to issue certificates.
    pub(crate) async fn issue_certificates(&mut self, order: Order) -> anyhow::Result<Issue> {
        match self.exchange(&Request::Certify(order)).await? {
            Reply::Certified(issue) => Ok(issue?),
            Reply::Done(_) | Reply::Refused { .. } | Reply::Silent(_) | Reply::Line(_) => {
                bail!("unexpected response from {CLIENT_BINARY}")
            }
        }
    }

    /// Prints transactions as the client decodes them.
    pub(crate) async fn print(&mut self, source: Transactions, login: Option<Target>) -> anyhow::Result<()> {
        let mut reply = self.exchange(&Request::Print { source, login }).await?;
        while let Reply::Line(Text(line)) = reply {
            match writeln!(std::io::stdout(), "{}", crate::terminal::escape_lines(&line)) {
                // A pager has seen enough.
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(()),
                written => written?,
            }
            reply = self.read_reply().await?;
        }
        if let Reply::Silent(detail) = reply {
            bail!(detail);
        }
        Ok(())
    }

    async fn send(&mut self, question: &Request) -> anyhow::Result<Result<Vec<Table>, Refusal>> {
        Ok(match self.exchange(question).await? {
            Reply::Done(tables) => Ok(tables),
            Reply::Refused { code, detail } => Err(Refusal {
                code: Some(code),
                detail,
            }),
            Reply::Silent(detail) => Err(Refusal { code: None, detail }),
            Reply::Certified(_) | Reply::Line(_) => bail!("unexpected response from {CLIENT_BINARY}"),
        })
    }

    async fn exchange(&mut self, question: &Request) -> anyhow::Result<Reply> {
        let mut line = serde_json::to_vec(question)?;
        line.push(b'\n');
        let sent = async {
            self.questions.write_all(&line).await?;
            self.questions.flush().await
        };
        sent.await.with_context(|| format!("{CLIENT_BINARY} has exited"))?;
        self.read_reply().await
    }

    async fn read_reply(&mut self) -> anyhow::Result<Reply> {
        let answer = self.read_line().await?;
        // Drop the parse error, because it may quote the line, which may contain a private key.
        serde_json::from_str(&answer).map_err(|_| anyhow!("cannot parse a response from {CLIENT_BINARY}"))
    }

    async fn read_line(&mut self) -> anyhow::Result<String> {
        self.answers
            .next_line()
            .await?
            .with_context(|| format!("{CLIENT_BINARY} has exited"))
    }
}

fn client_path() -> PathBuf {
    let beside = std::env::current_exe()
        .ok()
        .and_then(|own| Some(own.parent()?.join(CLIENT_BINARY)));
    beside
        .filter(|path| path.is_file())
        .unwrap_or_else(|| CLIENT_BINARY.into())
}
