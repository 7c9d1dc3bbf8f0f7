//! Turns the annotations that request or cancel operations into the group's status.

use bloodraven_group::restore::unfinished;
use bloodraven_group::view::work::is_replacing_data;
use bloodraven_types::backup::{Operation, OperationKind, RestoreRequest};
use bloodraven_types::sql::SYSTEM_SCHEMAS;
use bloodraven_types::{Group, Timestamp, annotation};
use uuid::Uuid;

use crate::plan::Point;
use crate::tables::TableSelector;

const MAX_ID_LENGTH: usize = 64;
/// The request is stored in the status, which every failover writes.
const MAX_SELECTORS: usize = 100;
/// This leaves room for the suffix of the schema that gets the replaced tables.
const MAX_SCHEMA_LENGTH: usize = 55;
pub(crate) const CANCELLED: &str = "the operation was cancelled";

/// The next write. The status comes first, so that an interruption loses no request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestStep {
    /// Record this operation.
    Record(Box<Operation>),
    /// Remove this annotation.
    Remove(&'static str),
}

/// Whether a failure must not end the operation, because the group would be left without a writer.
pub fn must_finish(group: &Group, kind: OperationKind) -> bool {
    kind == OperationKind::Restore && is_replacing_data(group)
}

/// Whether the operation has discarded no data. The write that cancels a restore must also release its claim.
pub fn can_cancel(group: &Group, kind: OperationKind) -> bool {
    // A restore still runs after it has released the claim, until the group accepts writes.
    let has_replaced_data = (group.status.restore.as_deref().zip(running_operation(group, kind)))
        .is_some_and(|(restore, operation)| restore.marker.as_uuid() == operation_uuid(group, operation));
    kind != OperationKind::Restore || (unfinished(group).is_none() && !has_replaced_data)
}

/// Identifies an operation even if its ID has been used before.
pub fn operation_uuid(group: &Group, operation: &Operation) -> Uuid {
    let name = format!(
        "{}/{}/{}/{}",
        group.uid, operation.kind, operation.id, operation.start_time
    );
    Uuid::new_v5(&Uuid::NAMESPACE_OID, name.as_bytes())
}

/// The group's running operation of this kind.
pub fn running_operation(group: &Group, kind: OperationKind) -> Option<&Operation> {
    group.latest_operation(kind).filter(|operation| operation.is_running())
}

/// The next write that the group's annotations call for.
pub fn next_request_step(group: &Group, now: Timestamp) -> Option<RequestStep> {
    let accepted = OperationKind::ALL.iter().find_map(|kind| accept(group, *kind, now));
    accepted.or_else(|| cancel(group, now))
}

/// Refuses a bucket's URL that may have a secret, because URLs appear in the status and in logs.
///
/// # Errors
/// With the reason, which does not repeat the URL.
pub fn check_url(url: &str) -> Result<(), String> {
    if url.contains(['@', '?']) {
        return Err(
            "the bucket's URL must not have credentials or a query; pass them as environment variables".to_owned(),
        );
    }
    Ok(())
}

/// Checks everything about a request that does not depend on the group.
///
/// # Errors
/// With the reason and the fix.
pub fn check_request(kind: OperationKind, request: &RestoreRequest) -> Result<(), String> {
    check_url(request.from.as_deref().unwrap_or_default())?;
    Point::try_from(request).map_err(|error| error.to_string())?;
    for texts in [&request.tables, &request.search, &request.accept_damaged] {
        if TableSelector::parse_all(texts)?.len() > MAX_SELECTORS {
            return Err(format!("name at most {MAX_SELECTORS} tables, or else their schema"));
        }
    }
    let tables = TableSelector::parse_all(&request.tables)?;
    if let Some(own) = tables
        .iter()
        .find(|table| SYSTEM_SCHEMAS.contains(&table.schema.as_str()))
    {
        return Err(format!(
            "{own} is not an application's data; read it with `bloodraven-backup extract`"
        ));
    }
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if request
        .into
        .as_ref()
        .is_some_and(|name| !(1..=MAX_SCHEMA_LENGTH).contains(&name.len()) || !name.bytes().all(is_allowed))
    {
        return Err(format!(
            "the new schema's name must have 1 to {MAX_SCHEMA_LENGTH} lowercase letters, digits and underscores"
        ));
    }
    if kind == OperationKind::Restore && (!tables.is_empty() || request.into.is_some()) {
        return Err(format!(
            "this annotation replaces all data; for `tables`, use {}",
            annotation::RESTORE_TABLES
        ));
    }
    if kind == OperationKind::TableRestore && tables.is_empty() {
        return Err("`tables` is missing".to_owned());
    }
    Ok(())
}

fn operation_id(text: &str) -> String {
    text.trim().chars().take(MAX_ID_LENGTH).collect()
}

fn accept(group: &Group, kind: OperationKind, now: Timestamp) -> Option<RequestStep> {
    let value = group.annotation(kind.annotation())?;
    let mut operation = Operation::new(kind, operation_id(value), now);
    let supersedes = [
        OperationKind::Restore,
        OperationKind::DryRun,
        OperationKind::TableRestore,
    ]
    .contains(&kind);
    if supersedes && let Err(problem) = read_request(group, value, &mut operation) {
        operation.end(Err(format!("the request is invalid: {problem}")), now);
    }
    match group.latest_operation(kind) {
        Some(latest) if latest.id == operation.id || (latest.is_running() && !operation.is_running()) => {
            Some(RequestStep::Remove(kind.annotation()))
        }
        // A backup that is running may predate what the requester wants to keep.
        Some(latest) if latest.is_running() && !supersedes => None,
        Some(_) | None => Some(RequestStep::Record(Box::new(operation))),
    }
}

fn read_request(group: &Group, value: &str, operation: &mut Operation) -> Result<(), String> {
    let fields: serde_json::Map<_, _> = serde_json::from_str(value).map_err(|error| error.to_string())?;
    let request: RestoreRequest = serde_json::from_str(value).map_err(|error| error.to_string())?;
    operation.id = operation_id(&request.id);
    // A misspelt or null point would otherwise mean the latest state.
    let known = serde_json::to_value(&request).map_err(|error| error.to_string())?;
    if let Some(unknown) = fields.keys().find(|name| known.get(name).is_none()) {
        return Err(format!("the field {unknown:?} is unknown or null"));
    }
    check_request(operation.kind, &request)?;
    if operation.kind != OperationKind::DryRun && request.confirm != Some(group.uid.to_string()) {
        return Err("`confirm` must be the group's metadata.uid; use `kubectl bloodraven restore`".to_owned());
    }
    operation.request = Some(request);
    Ok(())
}

fn cancel(group: &Group, now: Timestamp) -> Option<RequestStep> {
    let id = operation_id(group.annotation(annotation::CANCEL_BACKUP_OPERATION)?);
    let mut requests = OperationKind::ALL.iter().map(|kind| kind.annotation());
    if let Some(waiting) = requests.find(|name| group.annotation(name).is_some_and(|value| operation_id(value) == id)) {
        return Some(RequestStep::Remove(waiting));
    }
    let mut running = OperationKind::ALL
        .iter()
        .filter_map(|kind| running_operation(group, *kind));
    let Some(mut operation) = running
        .find(|operation| operation.id == id && can_cancel(group, operation.kind))
        .cloned()
    else {
        return Some(RequestStep::Remove(annotation::CANCEL_BACKUP_OPERATION));
    };
    operation.end(Err(CANCELLED.to_owned()), now);
    Some(RequestStep::Record(Box::new(operation)))
}
