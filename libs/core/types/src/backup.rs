//! `status.backup`, and the requests for backups, verifications and restores.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::annotation;
use crate::time::{ConfigDuration, Timestamp};

/// The holder of the claim while a restore replaces the sites' data. All restores share it, so that a later one can
/// finish what an earlier one began.
pub const RESTORE_CLAIM_HOLDER: &str = "bloodraven-backup";

/// The state of the group's backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The contents of the bucket.
    #[serde(default)]
    pub archive: ArchiveStatus,
    /// The latest backup, verification, restore and dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<Operation>,
    /// The latest restore of tables. Earlier releases could not read its kind in `operations`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_restore: Option<Box<Operation>>,
}

/// The contents of the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// The bucket and the prefix.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// When the archiver last wrote this block, which it does at least every 30 s between failovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update_time: Option<Timestamp>,
    /// The transactions that are archived. Sidecars keep the binary logs that have others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_set: Option<String>,
    /// The time up to which every transaction is archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_time: Option<Timestamp>,
    /// The current timeline. Each restore begins a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<u64>,
    /// The start of the latest period in which every point can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_from: Option<Timestamp>,
    /// The end of that period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_to: Option<Timestamp>,
    /// The time of the latest base backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_time: Option<Timestamp>,
    /// When a verification last succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_verification_time: Option<Timestamp>,
    /// What puts a restore at risk, each with a fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The tables whose rows the latest base backup lacks, each with the reason. A long list is shortened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete_tables: Option<String>,
}

/// The kinds of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    /// A base backup.
    Backup,
    /// A restore of the latest state on a scratch server.
    Verification,
    /// A restore that replaces the group's data.
    Restore,
    /// The plan of a restore.
    DryRun,
    /// A restore of some tables into a new schema of the running group.
    TableRestore,
}

/// The progress of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OperationPhase {
    /// The operation is accepted. It continues after an interruption.
    Running,
    /// The operation is complete.
    Succeeded,
    /// The operation was refused, cancelled or unsuccessful. The message gives the reason.
    Failed,
}

/// A backup, a verification, a restore or a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// The kind of operation.
    pub kind: OperationKind,
    /// The request's ID.
    pub id: String,
    /// The current phase.
    pub phase: OperationPhase,
    /// The current or last step, such as `Cloning` or `Replaying`.
    pub step: String,
    /// The step's progress, or the result.
    pub message: String,
    /// What to know about the result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// How often the operation has been started.
    #[serde(default)]
    pub attempts: u32,
    /// When the request was accepted.
    pub start_time: Timestamp,
    /// When the operation ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    /// The request of a restore or a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RestoreRequest>,
    /// What is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<RestorePlan>,
    /// How to use the result, as lines of text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instructions: Vec<String>,
}

/// A request for a restore or a dry run. Without `time`, `beforeGtid` and `backup`, it means the latest state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreRequest {
    /// Distinguishes this request from the previous one.
    pub id: String,
    /// Restore the transactions that were committed up to this RFC 3339 time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Restore the transactions that precede this GTID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_gtid: Option<String>,
    /// Begin with this base backup. Without `time` and `beforeGtid`, restore only the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The timeline. Default: the one that was current at `time`, or the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<u64>,
    /// The URL of another group's archive, which is only read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// A dry run lists the notable transactions within this time of the restore point. Default: 15 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub around: Option<ConfigDuration>,
    /// Replace the data even if the archive cannot bring the group's present state back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discard_unarchived: Option<bool>,
    /// The group's `metadata.uid`. A restore needs it, so that a copy of the annotation has no effect on another group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
    /// What a restore of tables loads, each as `schema.table` or `schema`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<String>,
    /// The new schema for `tables`. Default: `restored_<date>_<time>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub into: Option<String>,
    /// A dry run lists the transactions that changed these tables or schemas, whatever their size.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub search: Vec<String>,
    /// The tables that may lose their rows if they cannot be restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_damaged: Vec<String>,
    /// Also bring back the accounts, roles and privileges that were removed after the restore point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_accounts: Option<bool>,
}

/// The result that a restore must reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestorePlan {
    /// The base backup.
    pub backup: String,
    /// The timeline.
    pub timeline: u64,
    /// The latest journal entry that the plan considers. An interrupted restore therefore reaches the same result.
    pub last_entry: u64,
    /// The expected `gtid_executed`.
    pub gtid_set: String,
    /// The time of the restored state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// The size of the base backup's files, in bytes.
    pub data_bytes: u64,
    /// The number of transactions that are replayed on the base backup.
    pub replayed_transaction_count: u64,
    /// The transactions that the restore discards: those up to the plan and, once the sites are fenced, all.
    pub discarded_gtid: String,
    /// Their number.
    pub discarded_transaction_count: u64,
    /// For a dry run, the DDL and large transactions nearest to the restore point, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transactions: Vec<NotableTransaction>,
    /// For a dry run, the first statements about accounts after the restore point.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub account_changes: Vec<String>,
}

/// A DDL statement or a large transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotableTransaction {
    /// Its GTID.
    pub gtid: String,
    /// Its commit time in RFC 3339, with microseconds.
    pub time: String,
    /// Its size in the binary log, in bytes.
    pub bytes: u64,
    /// The beginning of the statement without string literals, or the changed tables.
    pub summary: String,
    /// Whether the restore includes it.
    pub restored: bool,
}

impl OperationKind {
    /// Every kind.
    pub const ALL: &'static [Self] = &[
        Self::Backup,
        Self::Verification,
        Self::Restore,
        Self::DryRun,
        Self::TableRestore,
    ];

    /// The annotation that requests such an operation.
    pub const fn annotation(self) -> &'static str {
        match self {
            Self::Backup => annotation::BACKUP,
            Self::Verification => annotation::VERIFY_BACKUP,
            Self::Restore => annotation::RESTORE,
            Self::DryRun => annotation::RESTORE_DRY_RUN,
            Self::TableRestore => annotation::RESTORE_TABLES,
        }
    }

    /// The name in messages, metric labels and the names of Jobs.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Verification => "verification",
            Self::Restore => "restore",
            Self::DryRun => "dry-run",
            Self::TableRestore => "table-restore",
        }
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

impl Operation {
    /// An operation that has just been accepted.
    pub fn new(kind: OperationKind, id: String, now: Timestamp) -> Self {
        Self {
            kind,
            id,
            phase: OperationPhase::Running,
            step: "Starting".to_owned(),
            message: "the request is accepted".to_owned(),
            warnings: Vec::new(),
            attempts: 0,
            start_time: now.whole_seconds(),
            completion_time: None,
            request: None,
            plan: None,
            instructions: Vec::new(),
        }
    }

    /// Whether the operation has not ended.
    pub fn is_running(&self) -> bool {
        self.phase == OperationPhase::Running
    }

    /// Ends the operation with the message of its success or failure.
    pub fn end(&mut self, result: Result<String, String>, now: Timestamp) {
        (self.phase, self.message) = match result {
            Ok(message) => (OperationPhase::Succeeded, message),
            Err(message) => (OperationPhase::Failed, message),
        };
        self.completion_time = Some(now.whole_seconds());
    }
}

impl BackupStatus {
    /// Replaces the latest operation of the same kind.
    pub fn record(&mut self, operation: Operation) {
        if operation.kind == OperationKind::TableRestore {
            self.table_restore = Some(Box::new(operation));
            return;
        }
        self.operations.retain(|other| other.kind != operation.kind);
        self.operations.push(operation);
        self.operations.sort_by_key(|operation| operation.kind);
    }
}
