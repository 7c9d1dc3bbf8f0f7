//! Backups and restores as the terminal shows them.

use insta::assert_snapshot;
use serde_json::{Value, json};

use super::*;
use crate::cluster::liveness::Liveness;
use crate::fixture::{Fixture, now};
use crate::output::render::{Columns, detail, explain};

const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
const NARROW: Columns = Columns {
    wide: false,
    namespace: false,
};

fn operation(kind: &str, phase: &str, message: &str) -> Value {
    json!({ "kind": kind, "id": "1", "phase": phase, "step": "Cloning", "message": message, "startTime": "2026-04-20T14:35:00Z" })
}

fn status(updated: &str, operations: &[Value]) -> Value {
    json!({ "operations": operations, "archive": {
        "url": "s3://backups/orders", "timeline": 2, "updateTime": updated, "lastBackupTime": "2026-04-20T02:00:00Z",
        "restorableFrom": "2026-04-13T02:00:00Z", "restorableTo": updated,
    }})
}

/// The compact status shows the window, a stale archiver, a problem, and running and failed operations.
#[test]
fn backups_at_risk() {
    let operations = [
        operation("Backup", "Running", "80 of 200 MiB"),
        operation("Verification", "Failed", "the disk is full"),
        operation("Restore", "Succeeded", "done"),
    ];
    let mut backup = status("2026-04-20T14:36:00Z", &operations);
    backup["archive"]["problems"] = json!(["the archive has a gap"]);
    assert_snapshot!(detail(
        &Fixture::healthy().status("backup", backup).snapshot(),
        NARROW,
        now()
    ));
}

/// While a restore holds the claim, neither `status` nor `explain` suggests a promotion, a reclone or a release.
#[test]
fn a_group_that_is_restored() {
    let mut seen = Fixture::with_sites([("read-only", 1), ("unreachable", 1), ("read-only", 1)])
        .status(
            "backup",
            status("2026-04-20T14:39:50Z", &[operation("Restore", "Running", "site pdx")]),
        )
        .status(
            "claim",
            json!({ "kind": "Restore", "holder": "bloodraven-backup", "epoch": 4 }),
        )
        .snapshot();
    seen.group.status.sites[2].recovery_state = Some(bloodraven_types::enums::RecoveryState::RecoveryBlocked);
    assert_snapshot!(detail(&seen, NARROW, now()) + "\n" + &explain(&seen.group, &Liveness::default(), None, now()));
}

/// The plan marks the restore point, and keeps each statement on its own line.
#[test]
fn a_restore_plan() {
    let listed = |number: u32, bytes: u64, summary: &str| {
        json!({
            "gtid": format!("{UUID}:{number}"), "time": format!("2026-04-20T14:05:{number}.250000Z"),
            "bytes": bytes, "summary": summary, "restored": number < 40,
        })
    };
    let plan = json!({
        "backup": "20260420T020000Z", "timeline": 2, "lastEntry": 9, "gtidSet": format!("{UUID}:1-39"),
        "time": "2026-04-20T14:05:40Z", "dataBytes": 200 << 20, "replayedTransactionCount": 30,
        "discardedGtid": format!("{UUID}:40-55"), "discardedTransactionCount": 16,
        "transactions": [
            listed(20, 30 << 20, "shop.items"), listed(40, 210, "DROP TABLE `orders`"),
            listed(50, 300, "CREATE TABLE `a\nrestored\u{1b}[2J`"),
        ],
    });
    let mut dry_run = Operation::new(OperationKind::DryRun, "1".to_owned(), now());
    dry_run.request.get_or_insert_default().before_gtid = Some(format!("{UUID}:40"));
    dry_run
        .warnings
        .push("the archive lacks the group's latest transactions".to_owned());
    let (group, plan) = (Fixture::healthy().group(), serde_json::from_value(plan).unwrap());
    assert_snapshot!(restore_plan(
        &group,
        &dry_run,
        &plan,
        "kubectl bloodraven restore orders"
    ));
}
