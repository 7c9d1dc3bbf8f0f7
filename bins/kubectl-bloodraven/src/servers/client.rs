//! The plugin's MySQL client: a program of its own, which is started beside the plugin and asked by lines.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, anyhow, bail};
use bloodraven_setup::Table;
use bloodraven_setup::wire::{Issue, Order, PROTOCOL, Reply, Request, Target, Text};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// The program's name.
const PROGRAM: &str = "kubectl-bloodraven-mysql";

/// The running client. It ends with this value, and its sessions with it.
#[derive(Debug)]
pub(crate) struct Client {
    questions: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

/// Why a server did not do what it was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The server's error number; nothing when it did not answer.
    pub(crate) code: Option<u16>,
    /// What it says, and what to do about it.
    pub(crate) detail: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.code {
            Some(code) => write!(f, "it refuses with {code}: {}", self.detail),
            None => write!(f, "it does not answer: {}", self.detail),
        }
    }
}

impl Client {
    /// Starts the program, from beside this one or from `PATH`.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let started = Command::new(program())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let mut process = started.map_err(|error| {
            if error.kind() == std::io::ErrorKind::NotFound {
                anyhow!(
                    "{PROGRAM} is not installed, the part of this plugin that talks to MySQL; install it from where the plugin came from \
                     (cargo install --profile plugin --git URL {PROGRAM}), into a folder on PATH"
                )
            } else {
                anyhow!(error).context(format!("starting {PROGRAM}"))
            }
        })?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        let (questions, answers) = pipes.context("the MySQL client has no pipes")?;
        let mut client = Self {
            questions,
            answers: BufReader::new(answers).lines(),
            _process: process,
        };
        if client.line().await? != PROTOCOL.to_string() {
            bail!("{PROGRAM} is of another release than this plugin; install both from the same one");
        }
        Ok(client)
    }

    /// Opens a session under a name.
    pub(crate) async fn connect(&mut self, session: &str, login: Target) -> anyhow::Result<Result<(), Refusal>> {
        let session = session.to_owned();
        Ok(self.send(&Request::Connect { session, login }).await?.map(drop))
    }

    /// Sends statements, and reads what each gives.
    pub(crate) async fn ask(&mut self, session: &str, text: &str) -> anyhow::Result<Result<Vec<Table>, Refusal>> {
        let (session, text) = (session.to_owned(), Text(text.to_owned()));
        self.send(&Request::Ask { session, text }).await
    }

    /// Ends a session.
    pub(crate) async fn close(&mut self, session: &str) -> anyhow::Result<()> {
        let session = session.to_owned();
        self.send(&Request::Close { session }).await.map(drop)
    }

    /// Has certificates made.
    pub(crate) async fn certify(&mut self, order: Order) -> anyhow::Result<Issue> {
        match self.exchange(&Request::Certify(order)).await? {
            Reply::Certified(issue) => issue.map_err(anyhow::Error::msg),
            Reply::Done(_) | Reply::Refused { .. } | Reply::Silent(_) => bail!("{PROGRAM} gives another answer"),
        }
    }

    async fn send(&mut self, question: &Request) -> anyhow::Result<Result<Vec<Table>, Refusal>> {
        Ok(match self.exchange(question).await? {
            Reply::Done(tables) => Ok(tables),
            Reply::Refused { code, detail } => Err(Refusal {
                code: Some(code),
                detail,
            }),
            Reply::Silent(detail) => Err(Refusal { code: None, detail }),
            Reply::Certified(_) => bail!("{PROGRAM} gives another answer"),
        })
    }

    async fn exchange(&mut self, question: &Request) -> anyhow::Result<Reply> {
        let mut line = serde_json::to_vec(question)?;
        line.push(b'\n');
        let sent = async {
            self.questions.write_all(&line).await?;
            self.questions.flush().await
        };
        sent.await.with_context(|| format!("{PROGRAM} has ended"))?;
        let answer = self.line().await?;
        // The error of a line that cannot be read may quote it, and there may be a key in it.
        serde_json::from_str(&answer).map_err(|_| anyhow!("an answer of {PROGRAM} cannot be read"))
    }

    async fn line(&mut self) -> anyhow::Result<String> {
        self.answers
            .next_line()
            .await?
            .with_context(|| format!("{PROGRAM} has ended"))
    }
}

fn program() -> PathBuf {
    let beside = std::env::current_exe()
        .ok()
        .and_then(|own| Some(own.parent()?.join(PROGRAM)));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| PROGRAM.into())
}
