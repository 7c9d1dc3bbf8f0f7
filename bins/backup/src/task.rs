//! One attempt at an operation. A later attempt, a cancellation or a later request takes away its right to write.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use bloodraven_archive::{TableSelector, operation_uuid, running_operation};
use bloodraven_types::backup::{Operation, OperationKind};
use bloodraven_types::{Group, GroupStatus};
use uuid::Uuid;

use crate::clients::Clients;
use crate::progress::Progress;

pub(crate) struct Task {
    pub(crate) clients: Clients,
    /// The operation when this attempt began.
    pub(crate) operation: Operation,
    /// The same for all attempts at the operation.
    pub(crate) uuid: Uuid,
    /// For the scratch server. It may have the files of an earlier attempt.
    pub(crate) directory: PathBuf,
    pub(crate) progress: Progress,
}

/// A short form of [`operation_uuid`].
pub(crate) fn fingerprint(group: &Group, operation: &Operation) -> String {
    format!("{:08x}", operation_uuid(group, operation).as_fields().0)
}

pub(crate) fn find_running<'a>(group: &'a Group, kind: OperationKind, wanted: &str) -> Option<&'a Operation> {
    running_operation(group, kind).filter(|operation| fingerprint(group, operation) == wanted)
}

impl Task {
    pub(crate) fn accepted_damage(&self) -> Result<Vec<TableSelector>> {
        self.clients
            .config
            .backup
            .accepted_damage(self.operation.request.as_ref())
    }

    /// The operation, if this attempt may still act for it.
    pub(crate) fn current<'a>(&self, group: &'a Group) -> Result<&'a Operation> {
        let running = running_operation(group, self.operation.kind);
        let own =
            running.filter(|now| operation_uuid(group, now) == self.uuid && now.attempts == self.operation.attempts);
        own.context("the operation has ended, or another worker has taken it over")
    }

    /// Writes the progress, together with a change that must not happen once the attempt is over.
    pub(crate) async fn update(
        &self,
        change: impl Fn(&Group, &mut GroupStatus, &mut Operation) -> Result<()>,
    ) -> Result<Group> {
        let change = |group: &Group, status: &mut GroupStatus| {
            let (mut operation, mut progress) = (self.current(group)?.clone(), self.progress.snapshot());
            if !progress.step.is_empty() {
                (operation.step, operation.message) = (progress.step.to_owned(), progress.message);
            }
            progress.warnings.extend(operation.warnings);
            operation.warnings = progress.warnings.into_iter().collect();
            change(group, status, &mut operation)?;
            status.backup.get_or_insert_default().record(operation);
            Ok(())
        };
        self.clients.update_status(change).await
    }
}
