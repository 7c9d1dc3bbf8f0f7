//! Requests backup operations, and observes the archiver.

use std::time::Duration;

use bloodraven_lab::{Wait, random_hex};
use bloodraven_types::backup::{Operation, OperationKind, OperationPhase, RestoreRequest};
use bloodraven_types::{Group, Timestamp};
use serde_json::json;

use crate::error::StackError;
use crate::files::tail;
use crate::logs::LogLine;
use crate::program::Component;
use crate::stack::Stack;

/// An operation starts mysqld several times, which is slow on a busy machine.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(600);
/// The archive may need a base backup first.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(300);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(10);
const METRICS_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Stack {
    /// Requests an operation by annotation, and returns its ID. A restore or a dry run is of the latest state.
    ///
    /// # Errors
    /// If an API request fails.
    pub async fn request_operation(&self, kind: OperationKind) -> Result<String, StackError> {
        if [OperationKind::Restore, OperationKind::DryRun].contains(&kind) {
            return self.request_restore(kind, RestoreRequest::default()).await;
        }
        let id = random_hex(8)?;
        self.group.annotate(kind.annotation(), &id).await?;
        Ok(id)
    }

    /// Requests a restore or a dry run, and returns its ID. Fills in `id`, and `confirm` unless it is set.
    ///
    /// # Errors
    /// If an API request fails.
    pub async fn request_restore(
        &self,
        kind: OperationKind,
        mut request: RestoreRequest,
    ) -> Result<String, StackError> {
        request.id = random_hex(8)?;
        let uid = self.read_group().await?.uid.to_string();
        request.confirm.get_or_insert(uid);
        self.group
            .annotate(kind.annotation(), &json!(request).to_string())
            .await?;
        Ok(request.id)
    }

    /// Waits until an operation has succeeded or failed.
    ///
    /// # Errors
    /// If it does not end in time.
    pub async fn wait_for_operation(&self, id: &str) -> Result<Operation, StackError> {
        let find = |group: &Group| {
            let mut operations = OperationKind::ALL
                .iter()
                .filter_map(|kind| group.latest_operation(*kind));
            operations
                .find(|operation| operation.id == id && !operation.is_running())
                .cloned()
        };
        let what = format!("the end of operation {id}");
        let group = self
            .wait_until(&what, OPERATION_TIMEOUT, |group| find(group).is_some())
            .await?;
        find(&group).ok_or(StackError::NoArchive)
    }

    /// Like [`Stack::wait_for_operation`], for an operation that must succeed.
    ///
    /// # Errors
    /// Also if the operation fails.
    pub async fn wait_for_success(&self, id: &str) -> Result<Operation, StackError> {
        let operation = self.wait_for_operation(id).await?;
        if operation.phase == OperationPhase::Failed {
            return Err(StackError::OperationFailed(Box::new(operation)));
        }
        Ok(operation)
    }

    /// Waits until the restorable window includes everything that has been committed so far. Returns the window's end.
    ///
    /// # Errors
    /// If that takes too long, or if the archive needs a base backup and the latest one has failed.
    pub async fn wait_until_archived(&self) -> Result<Timestamp, StackError> {
        #[expect(
            clippy::disallowed_methods,
            reason = "the servers and the archiver use the machine's clock"
        )]
        let now = jiff::Timestamp::now().as_duration().as_secs_f64();
        let wait = Wait::new("the archive to reach the present", ARCHIVE_TIMEOUT).every(METRICS_POLL_INTERVAL);
        let log = self.archiver_plan()?.log;
        loop {
            self.check_running()?;
            let end = self.backup_metric("restorable_to_timestamp_seconds").await;
            if let Some(end) = end.filter(|end| *end >= now) {
                return Ok(Timestamp::from_unix_seconds(end as i64));
            }
            if self.backup_metric("archive_gap").await == Some(1.0)
                && self.backup_metric("problems").await > Some(0.0)
                && let Some(backup) = self.read_group().await?.latest_operation(OperationKind::Backup)
                && backup.phase == OperationPhase::Failed
            {
                return Err(StackError::OperationFailed(Box::new(backup.clone())));
            }
            wait.retry().await.map_err(|timeout| timeout.with_last(tail(&log)))?;
        }
    }

    /// The largest value of `bloodraven_backup_<name>`, or `None` if the archiver does not report it.
    pub async fn backup_metric(&self, name: &str) -> Option<f64> {
        let metrics = self.fetch_admin(Component::Backup, "/metrics").await.ok()?;
        let prefix = format!("bloodraven_backup_{name}{{");
        let series = metrics.lines().filter(|line| line.starts_with(&prefix));
        series
            .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
            .reduce(f64::max)
    }

    /// Waits for a line of the archiver's log that contains `text`, ignoring the first `skipped` lines.
    ///
    /// # Errors
    /// If no such line appears in time.
    pub async fn wait_for_archiver_log(&self, skipped: usize, text: &str) -> Result<LogLine, StackError> {
        let wait = Wait::new(format!("the archiver to log {text}"), ARCHIVE_TIMEOUT).every(LOG_POLL_INTERVAL);
        let (log, mut known_size) = (self.archiver_plan()?.log, None);
        loop {
            let size = log.metadata().map_or(0, |metadata| metadata.len());
            if known_size.replace(size) != Some(size) {
                let mut lines = self.logs(Component::Backup).into_iter().skip(skipped);
                if let Some(line) = lines.find(|line| line.to_string().contains(text)) {
                    return Ok(line);
                }
            }
            wait.retry().await.map_err(|timeout| timeout.with_last(tail(&log)))?;
        }
    }

    /// Like [`Stack::wait_for_archiver_log`], for the beginning of a step such as `Cloning`.
    ///
    /// # Errors
    /// If the step does not begin in time.
    pub async fn wait_for_step(&self, skipped: usize, step: &str) -> Result<LogLine, StackError> {
        self.wait_for_archiver_log(skipped, &format!(" step={step:?}")).await
    }
}
