//! Renders `status.backup` and the plan of a restore. Line feeds in their text are escaped too, because a table's name
//! could otherwise forge a line of the plan.

use bloodraven_archive::running_operation;
use bloodraven_group::archiver;
use bloodraven_group::view::work::is_replacing_data;
use bloodraven_types::backup::{
    NotableTransaction, Operation, OperationKind, OperationPhase, RestorePlan, RestoreRequest,
};
use bloodraven_types::text::{counted, escape_controls};
use bloodraven_types::{Group, Timestamp, plugin};

use super::columns::{fields, table};
use super::formatting::{age, ago, gtid_text, or_placeholder};
use super::report::Report;

pub(crate) const CHECK_ARCHIVER: &str = "check the group's archiver pod and its log";
const OPERATIONS: [(OperationKind, &str); 4] = [
    (OperationKind::Backup, "Base backup"),
    (OperationKind::Verification, "Verification"),
    (OperationKind::Restore, "Restore"),
    (OperationKind::TableRestore, "Table restore"),
];

type Rows = Vec<(&'static str, String)>;

pub(crate) fn describe_stale_archiver(group: &Group, now: Timestamp) -> Option<String> {
    archiver::silent_since(group, now)
        .map(|time| format!("the archiver has not reported since {time}; {CHECK_ARCHIVER}"))
}

pub(crate) fn describe_step(operation: &Operation) -> String {
    match operation.attempts {
        0 | 1 => format!("{}: {}", operation.step, operation.message),
        attempt => format!("{} (attempt {attempt}): {}", operation.step, operation.message),
    }
}

pub(crate) fn describe_point(request: &RestoreRequest) -> String {
    let point = match (&request.time, &request.before_gtid, &request.backup) {
        (Some(time), ..) => time.clone(),
        (None, Some(gtid), _) => format!("just before {gtid}"),
        (None, None, Some(backup)) => format!("backup {backup}"),
        (None, None, None) => "the latest state".to_owned(),
    };
    let timeline = request.timeline.map(|number| format!(" on timeline {number}"));
    let source = request.from.as_ref().map(|url| format!(" of {url}"));
    point + &timeline.unwrap_or_default() + &source.unwrap_or_default()
}

/// Whether the archive has a problem, or its latest backup or verification has failed.
pub(crate) fn is_at_risk(group: &Group, now: Timestamp) -> bool {
    let has_failed = |kind| {
        group
            .latest_operation(kind)
            .is_some_and(|last| last.phase == OperationPhase::Failed)
    };
    problem_rows(group, now).next().is_some()
        || has_failed(OperationKind::Backup)
        || has_failed(OperationKind::Verification)
}

/// The window, and whatever is running or needs attention. Empty for a group without backups.
pub(super) fn summary_rows(group: &Group, now: Timestamp) -> Rows {
    let Some(backup) = &group.status.backup else {
        return Vec::new();
    };
    let archive = &backup.archive;
    let window = archive.restorable_from.zip(archive.restorable_to);
    let last = |time: Option<Timestamp>| time.map_or_else(|| "never".to_owned(), |time| ago(time, now));
    let (taken, verified) = (last(archive.last_backup_time), last(archive.last_verification_time));
    let mut rows = vec![
        (
            "Restorable",
            window.map_or_else(|| "nothing".to_owned(), |(from, to)| format!("{from} to {to}")),
        ),
        ("Last backup", format!("{taken} (last verification: {verified})")),
    ];
    rows.extend(archive.incomplete_tables.clone().map(|tables| ("Rows omitted", tables)));
    rows.extend(problem_rows(group, now));
    rows.extend(operation_rows(group, false, now));
    escape(rows)
}

/// The summary, the operations that have succeeded, and the archive's location.
pub(crate) fn detail_rows(group: &Group, now: Timestamp) -> Rows {
    let mut rows = operation_rows(group, true, now);
    rows.extend(group.status.backup.as_ref().map(|backup| {
        let timeline = or_placeholder(backup.archive.timeline);
        ("Archive", format!("{} (timeline {timeline})", backup.archive.url))
    }));
    [summary_rows(group, now), escape(rows)].concat()
}

/// The progress of the restore that holds the claim.
pub(crate) fn describe_replacement(group: &Group) -> Option<String> {
    is_replacing_data(group).then(|| match running_operation(group, OperationKind::Restore) {
        Some(running) => escape_controls(&describe_step(running)),
        None => "a restore holds the claim, but none is running".to_owned(),
    })
}

/// Explains a group whose claim a restore holds.
pub(super) fn explain_replacement(group: &Group, now: Timestamp) -> Option<Report> {
    let detail = describe_replacement(group)?;
    let next = describe_stale_archiver(group, now).unwrap_or_else(|| {
        if running_operation(group, OperationKind::Restore).is_some() {
            format!(
                "wait; if it cannot complete, choose another point with: {}",
                plugin!(group.key, "restore", "--replace")
            )
        } else {
            format!("request it again with: {}", plugin!(group.key, "restore"))
        }
    });
    let why =
        "the sites may have different data until the restore completes, so writes, failovers and repairs wait for it";
    Some(Report::block(
        "a restore is replacing the data of every site",
        why,
        Some(&detail),
        &next,
    ))
}

/// Renders a dry run. `command` is the beginning of a `restore` command for the same group and archive.
pub(crate) fn restore_plan(group: &Group, dry_run: &Operation, plan: &RestorePlan, command: &str) -> String {
    let request = dry_run.request.clone().unwrap_or_default();
    let mut rows = vec![
        ("Group", group.key.to_string()),
        ("Restore to", describe_point(&request)),
        ("State of", or_placeholder(plan.time)),
        ("Timeline", plan.timeline.to_string()),
        ("Base backup", format!("{} ({})", plan.backup, size(plan.data_bytes))),
        ("Replays", counted(plan.replayed_transaction_count, "transaction")),
        ("GTID set", gtid_text(&plan.gtid_set)),
    ];
    rows.extend(effect_rows(&request, plan));
    rows.extend(dry_run.warnings.iter().map(|warning| ("Warning", warning.clone())));
    let summary = fields(0, escape(rows));
    let (heading, absent) = match request.search.join(", ").as_str() {
        "" => (
            "DDL and large transactions".to_owned(),
            "DDL or large transactions".to_owned(),
        ),
        tables => ["Changes", "changes"]
            .map(|word| escape_controls(&format!("{word} to {tables}")))
            .into(),
    };
    if plan.transactions.is_empty() {
        return format!("{summary}\nNo {absent} near the restore point; --around widens the search.\n");
    }
    let cells = |listed: &NotableTransaction| {
        let effect = if listed.restored {
            "restored"
        } else if !request.tables.is_empty() || !request.search.is_empty() {
            "left out"
        } else {
            "discarded"
        };
        [effect, &listed.time, &listed.gtid, &size(listed.bytes), &listed.summary]
            .map(escape_controls)
            .to_vec()
    };
    let side = |restored| {
        plan.transactions
            .iter()
            .filter(move |listed| listed.restored == restored)
            .map(cells)
    };
    let mark = vec!["────────►".to_owned(), "restore point".to_owned()];
    format!(
        "{summary}\n{heading} near the restore point:\n{}\nTo restore to just before one of them:\n  \
         {command} --timeline {} --before GTID\n",
        table(
            &["EFFECT", "COMMITTED", "GTID", "SIZE", "SUMMARY"],
            side(true).chain([mark]).chain(side(false))
        ),
        plan.timeline
    )
}

/// What the restore does to the group.
fn effect_rows(request: &RestoreRequest, plan: &RestorePlan) -> Rows {
    if !request.tables.is_empty() {
        let schema = request.into.as_deref().unwrap_or("a new schema");
        return vec![
            ("Loads", format!("{} into {schema}", request.tables.join(", "))),
            ("Discards", "nothing; writes continue".to_owned()),
        ];
    }
    if !request.search.is_empty() {
        return vec![(
            "Discards",
            "nothing; this is a search, and its command below only loads tables".to_owned(),
        )];
    }
    let later = "every write from now until the restore begins";
    let discarded = match plan.discarded_transaction_count {
        0 => later.to_owned(),
        count => format!(
            "{} ({}), and {later}",
            counted(count, "transaction"),
            gtid_text(&plan.discarded_gtid)
        ),
    };
    let mut rows = vec![("Discards", discarded)];
    if !plan.account_changes.is_empty() {
        let rule = if request.restore_accounts == Some(true) {
            "whatever these later statements have removed comes back"
        } else {
            "these later statements stay in effect; --restore-accounts brings back what they have removed"
        };
        rows.push(("Accounts", rule.to_owned()));
        rows.extend(plan.account_changes.iter().map(|change| ("Statement", change.clone())));
    }
    rows
}

fn problem_rows(group: &Group, now: Timestamp) -> impl Iterator<Item = (&'static str, String)> {
    let reported = group
        .status
        .backup
        .iter()
        .flat_map(|backup| backup.archive.problems.clone());
    describe_stale_archiver(group, now)
        .into_iter()
        .chain(reported)
        .map(|problem| ("Backup risk", problem))
}

fn operation_rows(group: &Group, succeeded: bool, now: Timestamp) -> Rows {
    let mut rows = Vec::new();
    for (kind, name) in OPERATIONS {
        let latest = group.latest_operation(kind);
        let Some(operation) = latest.filter(|latest| (latest.phase == OperationPhase::Succeeded) == succeeded) else {
            continue;
        };
        let ended = ago(operation.completion_time.unwrap_or(operation.start_time), now);
        let state = if operation.is_running() {
            format!(
                "running for {}; {}",
                age(operation.start_time, now),
                describe_step(operation)
            )
        } else {
            format!(
                "{} {ended}: {}",
                if succeeded { "succeeded" } else { "failed" },
                operation.message
            )
        };
        let point = operation
            .request
            .as_ref()
            .map(|request| format!("to {}, ", describe_point(request)));
        rows.push((name, point.unwrap_or_default() + &state));
        rows.extend(operation.instructions.iter().map(|line| ("Next step", line.clone())));
        rows.extend(operation.warnings.iter().map(|warning| ("Warning", warning.clone())));
    }
    rows
}

fn escape(rows: Rows) -> Rows {
    rows.into_iter()
        .map(|(name, value)| (name, escape_controls(&value)))
        .collect()
}

fn size(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) = units
        .into_iter()
        .find(|(shift, _)| bytes >> shift >= 10)
        .unwrap_or((0, "B"));
    format!("{} {unit}", bytes >> shift)
}

#[cfg(test)]
mod tests;
