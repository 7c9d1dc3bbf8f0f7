//! One command's exchange with the archiver, through an API server that may fail at any time.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use bloodraven_archive::running_operation;
use bloodraven_types::backup::{Operation, OperationKind, OperationPhase};
use bloodraven_types::text::escape_controls;
use bloodraven_types::{Group, kubectl, plugin};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use crate::clock;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::failure::explain_api_error;
use crate::output::exit;
use crate::output::format::Output;
use crate::output::render::backup::{CHECK_ARCHIVER, describe_stale_archiver};
use crate::output::render::formatting::duration_text;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// A wrong kubeconfig is likelier than an outage, so the first read is retried only briefly.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to follow an operation without news from the API server, or from the archiver and its worker.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// An archiver that was just installed reports within this time.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Two of the archiver's reporting intervals.
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum time between two lines about one step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Ends the command with an exit code other than that of an API error.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Stop {
    code: u8,
    message: String,
}

pub(super) struct Session<'a> {
    server: &'a ApiServer,
    kind: OperationKind,
    output: Output,
    /// The group as last read.
    pub(super) group: Group,
    /// The annotation that this command may have written, and its value.
    written: Option<(&'static str, String)>,
    /// The time without an answer from the archiver. Outages of the API server do not count.
    waited: Duration,
    last_note: String,
    warnings: BTreeSet<String>,
}

impl Stop {
    pub(super) fn new(code: u8, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(super) fn refused(message: impl Into<String>) -> Self {
        Self::new(exit::NOT_STARTED, message)
    }
}

impl<'a> Session<'a> {
    pub(super) async fn open(server: &'a ApiServer, name: &str, kind: OperationKind, output: Output) -> Result<Self> {
        Ok(Self {
            server,
            kind,
            output,
            group: read(server, name, FIRST_READ_TIMEOUT).await?,
            written: None,
            waited: Duration::ZERO,
            last_note: String::new(),
            warnings: BTreeSet::new(),
        })
    }

    /// Runs the command. If it stops early, withdraws a request that would otherwise take effect at some later time.
    pub(super) async fn run(mut self, work: impl AsyncFnOnce(&mut Self) -> Result<u8>) -> Result<u8> {
        let mut terminate = signal(SignalKind::terminate())?;
        let error = tokio::select! {
            result = work(&mut self) => match result {
                Ok(code) => return Ok(code),
                Err(error) => Some(error),
            },
            Ok(()) = tokio::signal::ctrl_c() => None,
            Some(()) = terminate.recv() => None,
        };
        // Other requesters may rely on a queued request.
        if error.is_some() || !self.is_queued() {
            self.withdraw().await;
        }
        let stop = match error {
            Some(error) => error.downcast()?,
            None => Stop::new(exit::UNFINISHED, format!("interrupted; {}", self.describe_remainder())),
        };
        Ok(exit::report_error(stop.code, &escape_controls(&stop.message)))
    }

    pub(super) fn latest_id(&self, kind: OperationKind) -> Option<String> {
        self.group.latest_operation(kind).map(|latest| latest.id.clone())
    }

    /// Whether a request for a backup or a verification waits for the running one.
    pub(super) fn is_queued(&self) -> bool {
        let both = running_operation(&self.group, self.kind).zip(self.group.annotation(self.kind.annotation()));
        [OperationKind::Backup, OperationKind::Verification].contains(&self.kind)
            && both.is_some_and(|(running, requested)| running.id != requested)
    }

    /// Fails before anything is written if the group has never had an archiver.
    pub(super) async fn wait_for_archiver(&mut self) -> Result<()> {
        let start = Instant::now();
        while self.group.status.backup.is_none() {
            if start.elapsed() > FIRST_REPORT_TIMEOUT {
                bail!(Stop::refused(format!(
                    "not requested: {} has no archiver; enable backups as k8s/docs/2-set-up/backup.md describes, or {CHECK_ARCHIVER}",
                    self.group.key
                )));
            }
            self.note("the group has no status.backup; waiting for an archiver to start".to_owned());
            self.poll().await?;
        }
        Ok(())
    }

    /// Like [`Self::annotate`], and remembers the request so that it can be withdrawn.
    pub(super) async fn request(&mut self, key: &'static str, value: &str) -> Result<bool> {
        self.written = Some((key, value.to_owned()));
        self.annotate(key, Some(value)).await
    }

    /// Returns whether the write is known to have succeeded. Otherwise the next poll shows whether to repeat it.
    pub(super) async fn annotate(&mut self, key: &str, value: Option<&str>) -> Result<bool> {
        match with_timeout(self.server.annotate(&self.group, key, value)).await {
            Ok(outcome) => Ok(outcome == WriteOutcome::Done),
            Err(error) if is_refusal(&error) || self.waited >= ARCHIVER_TIMEOUT => Err(error),
            Err(error) => {
                self.warn(format!(
                    "{:#}; retrying",
                    explain_api_error(error, self.server.address())
                ));
                Ok(false)
            }
        }
    }

    /// Reads the group again while a request waits. Fails if the archiver does not respond.
    pub(super) async fn poll_archiver(&mut self) -> Result<()> {
        if self.waited >= ARCHIVER_TIMEOUT {
            bail!(Stop::refused(format!(
                "the archiver has not responded for {}; {CHECK_ARCHIVER}",
                duration_text(ARCHIVER_TIMEOUT)
            )));
        }
        let has_news = self.poll().await?;
        self.waited = if has_news && self.is_queued() {
            Duration::ZERO
        } else {
            self.waited + POLL_INTERVAL
        };
        Ok(())
    }

    /// Prints the progress of the latest operation until it ends. Returns `None` if another one replaces it.
    pub(super) async fn follow(&mut self, kind: OperationKind, no_wait: bool) -> Result<Option<Operation>> {
        (self.written, self.waited) = (None, Duration::ZERO);
        let id = self
            .latest_id(kind)
            .context("the operation was removed from status.backup")?;
        let is_dry_run = kind == OperationKind::DryRun;
        // Only a dry run has no worker that outlives the archiver.
        let limit = if is_dry_run { ARCHIVER_TIMEOUT } else { OUTAGE_TIMEOUT };
        let (mut shown, mut shown_at, mut idle) = (None, Instant::now(), Duration::ZERO);
        while let Some(operation) = self
            .group
            .latest_operation(kind)
            .filter(|latest| latest.id == id)
            .cloned()
        {
            // A dry run's warnings are printed with its plan.
            for warning in operation.warnings.iter().filter(|_| !is_dry_run) {
                self.warn(warning.clone());
            }
            if no_wait || !operation.is_running() {
                return Ok(Some(operation));
            }
            let step = Some((operation.step.clone(), operation.attempts));
            if (shown != step && !is_dry_run) || shown_at.elapsed() >= PROGRESS_INTERVAL {
                self.note(crate::output::render::backup::describe_step(&operation));
                (shown, shown_at) = (step, Instant::now());
            }
            if idle >= limit {
                let idle = duration_text(idle);
                bail!(Stop::new(
                    exit::UNFINISHED,
                    format!("no progress for {idle}; the {kind} continues when the archiver returns; {CHECK_ARCHIVER}")
                ));
            }
            let has_news = self
                .poll()
                .await
                .with_context(|| format!("cannot follow {kind} {id}, which may continue"))?;
            idle = if has_news { Duration::ZERO } else { idle + POLL_INTERVAL };
        }
        Ok(None)
    }

    /// Prints the operation's result, and returns the exit code.
    pub(super) fn report(&mut self, operation: &Operation) -> Result<u8> {
        self.print_document(operation)?;
        let Operation {
            kind,
            id,
            step,
            message,
            ..
        } = operation;
        if operation.is_running() {
            self.note(self.describe_remainder());
        } else if operation.phase == OperationPhase::Succeeded {
            let took = operation.completion_time.map(|end| end.since(operation.start_time));
            self.note(format!(
                "{kind} succeeded in {}: {message}",
                duration_text(took.unwrap_or_default())
            ));
            for line in &operation.instructions {
                self.print_text(&escape_controls(line));
            }
        } else {
            bail!(Stop::new(
                exit::OPERATION_FAILED,
                format!("{kind} {id} failed at step {step}: {message}")
            ));
        }
        Ok(exit::SUCCESS)
    }

    /// Prints the result for `-o json` and `-o yaml`.
    pub(super) fn print_document(&self, result: &impl Serialize) -> Result<()> {
        if self.is_structured() {
            crate::output::terminal::print_document(&self.output.serialize(&serde_json::to_value(result)?)?);
        }
        Ok(())
    }

    pub(super) fn print_text(&self, text: &str) {
        if self.is_structured() {
            eprintln!("{text}");
        } else {
            println!("{text}");
        }
    }

    /// Prints one line, unless it repeats the previous one.
    pub(super) fn note(&mut self, line: String) {
        if line != self.last_note {
            self.print_text(&escape_controls(&line));
            self.last_note = line;
        }
    }

    /// Reads the group again, and returns whether `status.backup` has changed.
    pub(super) async fn poll(&mut self) -> Result<bool> {
        sleep(POLL_INTERVAL).await;
        let group = read(self.server, &self.group.key.name, OUTAGE_TIMEOUT).await?;
        anyhow::ensure!(group.uid == self.group.uid, "the group was deleted and recreated");
        if let Some(stale) = describe_stale_archiver(&group, clock::now()) {
            self.warn(stale);
        }
        let has_news = group.status.backup != self.group.status.backup;
        self.group = group;
        Ok(has_news)
    }

    const fn is_structured(&self) -> bool {
        matches!(self.output, Output::Json | Output::Yaml)
    }

    fn warn(&mut self, warning: String) {
        let line = escape_controls(&warning);
        if self.warnings.insert(warning) {
            eprintln!("warning: {line}");
        }
    }

    async fn withdraw(&mut self) {
        let Some((key, value)) = self.written.take() else {
            return;
        };
        self.waited = Duration::ZERO;
        let removal = async {
            loop {
                self.poll().await?;
                if self.group.annotation(key) != Some(value.as_str()) {
                    return Ok(());
                }
                if self.annotate(key, None).await? {
                    eprintln!("withdrew the request");
                    return Ok(());
                }
            }
        };
        if with_timeout(removal).await.is_err() {
            let (namespace, name) = (&self.group.key.namespace, &self.group.key.name);
            let command = kubectl!(namespace, "annotate", "mysqlfailovergroup", name, format!("{key}-"));
            eprintln!("warning: the request may still take effect; withdraw it with: {command}");
        }
    }

    /// What continues after this command has exited.
    fn describe_remainder(&self) -> String {
        let kind = self.kind;
        let state = match running_operation(&self.group, kind) {
            Some(_) if self.is_queued() => format!("the {kind} stays queued"),
            Some(running) => format!("{kind} {} continues in the background", running.id),
            None => return format!("no {kind} is running"),
        };
        format!(
            "{state}; follow it with: {}",
            plugin!(self.group.key, "status", "--watch")
        )
    }
}

/// A request ID that differs even between requests in the same second.
pub(super) fn new_id() -> Result<String> {
    let mut bytes = [0; 4];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("generating the request's ID: {error}"))?;
    Ok(format!(
        "{}-{:08x}",
        clock::now().to_compact_string(),
        u32::from_be_bytes(bytes)
    ))
}

/// Retries every error for `limit`, because an API server that is starting also refuses valid credentials.
async fn read(server: &ApiServer, name: &str, limit: Duration) -> Result<Group> {
    crate::cluster::api::validate_group_name(name)?;
    let (start, mut has_warned) = (Instant::now(), false);
    loop {
        match with_timeout(server.get_raw_group(name)).await {
            Ok(Some(stored)) => return Ok(bloodraven_crd::read(stored)?),
            Ok(None) => bail!(server.missing_group_message(name).await),
            Err(error) if start.elapsed() >= limit => return Err(error),
            Err(_) if has_warned => {}
            Err(error) => eprintln!("warning: {:#}; retrying", explain_api_error(error, server.address())),
        }
        has_warned = true;
        sleep(POLL_INTERVAL * 2).await;
    }
}

fn with_timeout<T>(call: impl Future<Output = Result<T>>) -> impl Future<Output = Result<T>> {
    let limited = timeout(API_TIMEOUT, Box::pin(call));
    async { limited.await.map_err(|_| anyhow!("the API server did not respond"))? }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if matches!(status.code, 400..=404 | 422))
}
