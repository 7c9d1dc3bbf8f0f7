//! How annotations become operations.

use std::assert_matches;

use bloodraven_archive::{RequestStep, next_request_step};
use bloodraven_types::annotation::{BACKUP, CANCEL_BACKUP_OPERATION, RESTORE, RESTORE_DRY_RUN, RESTORE_TABLES};
use bloodraven_types::backup::OperationKind::{self, Backup, DryRun, Restore};
use bloodraven_types::backup::OperationPhase::{self, Failed, Running};
use bloodraven_types::backup::RESTORE_CLAIM_HOLDER;
use bloodraven_types::enums::Durability;
use bloodraven_types::group::{ClaimKind, GroupSpec};
use bloodraven_types::{ConfigDuration, Group, GroupKey, ObjectUid, ResourceVersion, Timestamp};
use serde_json::json;

use crate::world::{IAD, at, gtid, uuid};

/// A request is recorded before its annotation is removed, and does not run again if it reappears.
#[test]
fn request_runs_once() {
    let mut group = group();
    assert_matches!(
        request(&mut group, BACKUP, " a\n")[..],
        [RequestStep::Record(_), RequestStep::Remove(BACKUP)]
    );
    request(&mut group, CANCEL_BACKUP_OPERATION, "a");
    assert_eq!(request(&mut group, BACKUP, "a"), [RequestStep::Remove(BACKUP)]);
    assert_eq!(state(&group, Backup), ("a", Failed));
}

/// A request for tables never becomes a restore of all data, and stays out of the list that earlier releases read.
#[test]
fn tables_have_their_own_operation() {
    let (mut group, value) = (
        group(),
        confirmed("t").replacen('{', r#"{"tables": ["shop.orders"], "#, 1),
    );
    request(&mut group, RESTORE_TABLES, &confirmed("none"));
    assert_eq!(state(&group, OperationKind::TableRestore), ("none", Failed));
    request(&mut group, RESTORE_TABLES, &value);
    assert_eq!(state(&group, OperationKind::TableRestore), ("t", Running));
    assert!(group.status.backup.as_ref().unwrap().operations.is_empty());
    request(&mut group, RESTORE, &value);
    assert_eq!(state(&group, Restore), ("t", Failed));
}

/// A second backup waits for the first, and delays no restore.
#[test]
fn second_backup_waits() {
    let mut group = group();
    request(&mut group, BACKUP, "a");
    assert!(request(&mut group, BACKUP, "b").is_empty());
    request(&mut group, RESTORE, &confirmed("r"));
    assert_eq!(state(&group, Restore), ("r", Running));
    request(&mut group, CANCEL_BACKUP_OPERATION, "a");
    assert_eq!(state(&group, Backup), ("b", Running));
}

/// Cancelling a backup that is still waiting withdraws its request.
#[test]
fn waiting_backup_can_be_cancelled() {
    let mut group = group();
    request(&mut group, BACKUP, "a");
    request(&mut group, BACKUP, "b");
    request(&mut group, CANCEL_BACKUP_OPERATION, "b");
    assert!(group.annotations.is_empty());
    assert_eq!(state(&group, Backup), ("a", Running));
}

/// The ID that has requested an operation also cancels it, even if it is long or padded.
#[test]
fn any_id_can_be_cancelled() {
    for id in ["é".repeat(100), " r ".to_owned()] {
        let mut group = group();
        request(&mut group, RESTORE, &confirmed(&id));
        request(&mut group, CANCEL_BACKUP_OPERATION, &id);
        assert_eq!(state(&group, Restore).1, Failed);
    }
}

/// A restore with an unclear point or another group's UID fails instead of meaning the latest state.
#[test]
fn invalid_restore_fails() {
    for (mut fields, problem) in [
        (json!({"before": gtid(IAD, 1)}), "unknown or null"),
        (json!({"time": null}), "unknown or null"),
        (json!({"time": ""}), "not a time"),
        (json!({"time": "2026-03-01 14:05:00"}), "with an offset"),
        (json!({"beforeGtid": ""}), "single GTID"),
        (json!({"beforeGtid": format!("{}:1-2", uuid(IAD))}), "single GTID"),
        (json!({"time": at(1), "beforeGtid": gtid(IAD, 1)}), "either"),
        (json!({"timeline": "two"}), "invalid type"),
        (json!({"confirm": "uid-2"}), "metadata.uid"),
    ] {
        let mut group = group();
        fields["id"] = json!("r");
        fields
            .as_object_mut()
            .unwrap()
            .entry("confirm")
            .or_insert(json!("uid-1"));
        request(&mut group, RESTORE, &fields.to_string());
        let operation = group.latest_operation(Restore).unwrap();
        assert!(
            operation.phase == Failed && operation.message.contains(problem),
            "{operation:?}"
        );
    }
}

/// Only a dry run needs no confirmation.
#[test]
fn restore_needs_confirmation() {
    let mut group = group();
    request(&mut group, RESTORE, r#"{"id": "r"}"#);
    request(&mut group, RESTORE_DRY_RUN, r#"{"id": "r"}"#);
    assert_eq!((state(&group, Restore).1, state(&group, DryRun).1), (Failed, Running));
}

/// Nothing but another valid restore ends one that has discarded data.
#[test]
fn restore_that_discards_data_can_only_be_superseded() {
    let mut group = group();
    request(&mut group, RESTORE, &confirmed("a"));
    let claim = json!({"epoch": 1, "kind": ClaimKind::Restore, "holder": RESTORE_CLAIM_HOLDER});
    group.status.claim = serde_json::from_value(claim).unwrap();
    let mut unchanged = group.clone();
    request(&mut unchanged, CANCEL_BACKUP_OPERATION, "a");
    assert_eq!(state(&unchanged, Restore), ("a", Failed));

    let (marker, now) = (
        "3e11fa47-71ca-11e1-9e33-c80aa9429562".parse().unwrap(),
        Timestamp::new(at(0)),
    );
    let begun = bloodraven_types::restore::Restore::new(marker, group.epoch(), Vec::new(), now);
    group.status.restore = Some(Box::new(begun));
    request(&mut group, CANCEL_BACKUP_OPERATION, "a");
    request(&mut group, RESTORE, "not JSON");
    assert_eq!(state(&group, Restore), ("a", Running));
    request(&mut group, RESTORE, &confirmed("b"));
    assert_eq!(state(&group, Restore), ("b", Running));
}

/// A restore that has replaced the data and released the claim cannot be cancelled, but the next one can.
#[test]
fn installed_restore_cannot_be_cancelled() {
    let mut group = group();
    request(&mut group, RESTORE, &confirmed("a"));
    let marker = bloodraven_archive::operation_uuid(&group, group.latest_operation(Restore).unwrap());
    let installed = json!({"marker": marker, "epoch": 1, "startTime": at(0), "completionTime": at(1)});
    group.status.restore = serde_json::from_value(installed).unwrap();
    request(&mut group, CANCEL_BACKUP_OPERATION, "a");
    assert_eq!(state(&group, Restore), ("a", Running));
    request(&mut group, RESTORE, &confirmed("b"));
    request(&mut group, CANCEL_BACKUP_OPERATION, "b");
    assert_eq!(state(&group, Restore), ("b", Failed));
}

/// A URL with a signature is refused, and stays neither in the status nor in the annotations.
#[test]
fn credentials_in_a_url_are_not_recorded() {
    let mut group = group();
    request(
        &mut group,
        RESTORE_DRY_RUN,
        r#"{"id": "r", "from": "az://backups/orders?sig=hunter2"}"#,
    );
    assert_eq!(state(&group, DryRun), ("r", Failed));
    assert!(!format!("{group:?}").contains("hunter2"));
}

/// Sets the annotation, and applies the steps that follow.
pub(crate) fn request(group: &mut Group, annotation: &str, value: &str) -> Vec<RequestStep> {
    group.annotations.insert(annotation.to_owned(), value.to_owned());
    let mut steps = Vec::new();
    while let Some(step) = next_request_step(group, Timestamp::new(at(0))) {
        assert!(!steps.contains(&step), "{step:?} is repeated");
        steps.push(step.clone());
        match step {
            RequestStep::Record(operation) => group.status.backup.get_or_insert_default().record(*operation),
            RequestStep::Remove(name) => drop(group.annotations.remove(name)),
        }
    }
    steps
}

fn confirmed(id: &str) -> String {
    json!({"id": id, "confirm": "uid-1"}).to_string()
}

fn state(group: &Group, kind: OperationKind) -> (&str, OperationPhase) {
    let operation = group.latest_operation(kind).unwrap();
    (&operation.id, operation.phase)
}

pub(crate) fn group() -> Group {
    let second = ConfigDuration::seconds(1);
    bloodraven_types::Group {
        key: GroupKey::new("shop", "orders"),
        uid: ObjectUid::new("uid-1"),
        resource_version: ResourceVersion::new("1"),
        generation: 1,
        annotations: Default::default(),
        spec: GroupSpec {
            sites: Vec::new(),
            retired_sites: Vec::new(),
            failover_cooldown: second,
            poll_interval: second,
            failure_threshold: 1,
            recovery_threshold: 1,
            planned_failover: Default::default(),
            dragonfly: None,
            dns: None,
            sidecar: Default::default(),
            write_lease: Default::default(),
            split_brain_policy: Default::default(),
            replication: Default::default(),
            durability: Some(Durability::Async),
            semi_sync: Default::default(),
            clone_timeout: second,
            connection_drain_timeout: second,
            credentials: None,
            binary_logs: None,
            source: None,
        },
        status: Default::default(),
        holds: Vec::new(),
        problems: Vec::new(),
    }
}
