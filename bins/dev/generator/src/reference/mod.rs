//! `cargo xtask reference`: generates the reference for status values, Events, metrics and logs from the sources.
//!
//! ```text
//! enums of libs/core/types (each variant's doc comment is its meaning)    ┐
//! sources of the deployed crates: metrics, annotations, log lines    ┴─► k8s/reference.md
//! ```
//!
//! Generation fails on a value that no deployed binary produces, because users would look for it in vain.

mod labels;
mod logs;
mod macros;
pub(crate) mod parts;
mod producers;
mod scan;
mod source;
mod spec;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::bail;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Generated;
use bloodraven_types::EventReason;
use bloodraven_types::enums::{
    ConvergenceReason, ConvergenceState, DeferReason, EmergencyCause, EmergencyOutcome, EmergencyPhase,
    EmergencyWaitReason, OnCooldown, OnSyncTimeout, Outcome, Phase, Reason, SiteRole, StepState, Unpromotable,
    WaitReason, Warning,
};

use crate::drift::write_or_compare;
use crate::files::Files;

/// The generated file.
const FILE: &str = "k8s/reference.md";
/// Prefixes of the project's internal rule IDs, which mean nothing to users.
const OWN_IDS: [&str; 5] = ["PF-", "X-", "SB-", "report ", "B"];

const INTRODUCTION: &str = "\
# What Bloodraven says

Generated from the code by `cargo xtask reference`; do not edit. This page explains the values that can appear in a
`MysqlFailoverGroup`, an Event, a metric or a log line.
";

/// Writes the reference, or checks that the committed copy is up to date.
pub(crate) fn run(workspace: &Workspace, options: &Generated) -> anyhow::Result<()> {
    let files = Files::from([(FILE.into(), reference(workspace)?), (spec::FILE.into(), spec::page()?)]);
    write_or_compare(workspace, &files, options, "cargo xtask reference")
}

fn reference(workspace: &Workspace) -> anyhow::Result<String> {
    let sources = source::read_deployed(workspace)?;
    producers::check(&sources)?;
    producers::check_pairs(workspace, &sources)?;
    let mut text = INTRODUCTION.to_owned();
    text += &words();
    text += &events();
    text += &metrics(&scan::metrics(&sources)?)?;
    text += &annotations(&scan::annotations(&sources)?);
    for section in &logs::SECTIONS {
        let found = scan::log_lines(&sources, |file, message| section.selects(file, message))?;
        text += &log_lines(section, &found)?;
    }
    Ok(text)
}

/// One table for each enum of the spec and status.
fn words() -> String {
    macro_rules! vocabulary {
        ($title:literal, $field:literal, $word:literal, $type:ty) => {
            table(
                $title,
                $field,
                &[$word, "meaning"],
                <$type>::ALL
                    .iter()
                    .map(|word| vec![code(word.as_str()), plain(word.meaning())]),
            )
        };
    }
    [
        vocabulary!("Phases", "`status.plannedFailover.phase`", "phase", Phase),
        outcomes(),
        reasons(),
        vocabulary!("Warnings", "`result.warnings`", "warning", Warning),
        vocabulary!("Wait reasons", "`admission.waitReason`", "reason", WaitReason),
        vocabulary!("Defer reasons", "`admission.deferReason`", "reason", DeferReason),
        vocabulary!(
            "Phases of an emergency",
            "`status.emergency.phase`",
            "phase",
            EmergencyPhase
        ),
        vocabulary!(
            "Causes of an emergency",
            "`status.emergency.cause`",
            "cause",
            EmergencyCause
        ),
        vocabulary!(
            "What an emergency waits for",
            "`status.emergency.waitReason`",
            "reason",
            EmergencyWaitReason
        ),
        vocabulary!(
            "Why an emergency passes a site over",
            "`status.emergency.candidates[].reason`",
            "reason",
            Unpromotable
        ),
        vocabulary!(
            "Outcomes of an emergency",
            "`status.emergency.result.outcome`",
            "outcome",
            EmergencyOutcome
        ),
        vocabulary!(
            "Step states",
            "`fence.state`, `promotion.state`, `dragonfly.takeover.state`, `dns.state`",
            "state",
            StepState
        ),
        vocabulary!("Site roles", "`spec.sites[].role`", "role", SiteRole),
        vocabulary!(
            "Inside a cooldown",
            "`spec.plannedFailover.onCooldown`",
            "value",
            OnCooldown
        ),
        vocabulary!(
            "When the cache cannot follow",
            "`spec.dragonfly.plannedFailover.onSyncTimeout`",
            "value",
            OnSyncTimeout
        ),
        vocabulary!(
            "Convergence of followers",
            "`status.sites[].sourceConvergenceState`",
            "state",
            ConvergenceState
        ),
        vocabulary!(
            "Reasons of convergence",
            "`status.sites[].sourceConvergenceReason`",
            "reason",
            ConvergenceReason
        ),
    ]
    .concat()
}

fn outcomes() -> String {
    let rows = Outcome::ALL
        .iter()
        .map(|outcome| vec![code(outcome.as_str()), code(outcome.label()), plain(outcome.meaning())]);
    table(
        "Outcomes",
        "`result.outcome`, and the label `result` of `bloodraven_planned_failovers_total`",
        &["outcome", "label", "meaning"],
        rows,
    )
}

fn reasons() -> String {
    let beside = |reason: &Reason| {
        let outcomes = reason.outcomes().iter();
        outcomes
            .map(|outcome| code(outcome.as_str()))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let rows = Reason::ALL
        .iter()
        .map(|reason| vec![code(reason.as_str()), beside(reason), plain(reason.meaning())]);
    table(
        "Reasons",
        "`result.reason` and `rollback.reason`",
        &["reason", "outcomes", "meaning"],
        rows,
    )
}

fn events() -> String {
    let rows = EventReason::ALL.iter().map(|event| {
        let kind = if event.is_warning() { "Warning" } else { "Normal" };
        vec![code(event.as_str()), kind.to_owned(), plain(event.meaning())]
    });
    table("Events", "`kubectl get events`", &["event", "type", "when"], rows)
}

fn metrics(found: &BTreeMap<String, scan::Metric>) -> anyhow::Result<String> {
    let mut rows = Vec::new();
    let mut unlabelled = Vec::new();
    for (name, metric) in found {
        let written = metric
            .labels
            .as_ref()
            .map(|labels| labels.iter().map(String::as_str).collect());
        let Some(labels) = labels::labels(name).map(<[_]>::to_vec).or(written) else {
            unlabelled.push(name.as_str());
            continue;
        };
        let labels: Vec<String> = labels.into_iter().map(code).collect();
        rows.push(vec![
            code(name),
            metric.kind.to_owned(),
            labels.join(", "),
            plain(&metric.meaning),
        ]);
    }
    let known = labels::LABELS.iter().map(|(name, _)| *name);
    let gone: Vec<&str> = known.filter(|name| !found.contains_key(*name)).collect();
    if !unlabelled.is_empty() || !gone.is_empty() {
        bail!(
            "LABELS in bins/dev/generator/src/reference/labels.rs is out of date: add {unlabelled:#?}, whose labels are not inline in the macro call, and remove {gone:#?}, which are not metrics"
        );
    }
    Ok(table(
        "Metrics",
        "`/metrics` of each binary",
        &["metric", "type", "labels", "meaning"],
        rows.into_iter(),
    ))
}

fn annotations(found: &BTreeMap<String, String>) -> String {
    let rows = found.iter().map(|(key, meaning)| vec![code(key), plain(meaning)]);
    table(
        "Annotations and labels",
        "the metadata of the group, and of Leases that are deployment holds",
        &["key", "meaning"],
        rows,
    )
}

fn log_lines(section: &logs::Section, found: &BTreeMap<String, scan::LogLine>) -> anyhow::Result<String> {
    let mut rows = Vec::new();
    let mut unexplained = Vec::new();
    for (message, line) in found {
        let Some(meaning) = section.meaning(message) else {
            unexplained.push(message.as_str());
            continue;
        };
        let levels: Vec<&str> = line.levels.iter().map(String::as_str).collect();
        let fields: Vec<String> = line.fields.iter().map(|field| code(field)).collect();
        rows.push(vec![
            code(message),
            levels.join(", "),
            fields.join(", "),
            meaning.to_owned(),
        ]);
    }
    if !unexplained.is_empty() {
        bail!("bins/dev/generator/src/reference/logs has no meaning for {unexplained:#?}");
    }
    Ok(table(
        section.title,
        "JSON on standard output, the message in `msg`",
        &["message", "level", "fields", "meaning"],
        rows.into_iter(),
    ))
}

fn table(title: &str, place: &str, heads: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut text = format!(
        "\n## {title}\n\nIn {place}.\n\n| {} |\n|{}\n",
        heads.join(" | "),
        " --- |".repeat(heads.len())
    );
    for row in rows {
        let cells: Vec<String> = row.iter().map(|cell| cell.replace('|', "\\|")).collect();
        // Writing to a string cannot fail.
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
    text
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

/// Removes internal rule IDs and rustdoc link brackets from a doc comment.
fn plain(meaning: &str) -> String {
    let mut text = meaning.replace("[`", "`").replace("`]", "`");
    while let Some((start, end)) = own_ids(&text) {
        text.replace_range(start..end, "");
    }
    text
}

/// The byte range of the first parenthesis that contains only rule IDs, including the space before it.
fn own_ids(text: &str) -> Option<(usize, usize)> {
    let brackets = text.match_indices(" (").filter_map(|(start, _)| {
        let length = text.get(start..)?.find(')')?;
        Some((start, start + length + 1))
    });
    brackets.into_iter().find(|(start, end)| {
        let inside = text.get(start + 2..end - 1).unwrap_or_default();
        inside
            .split(", ")
            .all(|id| OWN_IDS.iter().any(|own| id.starts_with(own)) && id.ends_with(|c: char| c.is_ascii_digit()))
    })
}

#[cfg(test)]
mod tests {
    use super::{plain, table};

    /// Rule IDs are removed, and other parentheses are kept.
    #[test]
    fn lines_are_plain() {
        assert_eq!(
            plain("Acknowledges a hold: `<runID>` (PF-HLD-04)."),
            "Acknowledges a hold: `<runID>`."
        );
        assert_eq!(plain("Blocks (X-PRE-01, report B16)."), "Blocks.");
        assert_eq!(plain("A set (of one)."), "A set (of one).");
    }

    /// A `|` in a cell is escaped.
    #[test]
    fn tables_are_escaped() {
        let text = table(
            "T",
            "`x`",
            &["a", "b"],
            [vec!["1|2".to_owned(), "3".to_owned()]].into_iter(),
        );
        assert!(text.ends_with("| a | b |\n| --- | --- |\n| 1\\|2 | 3 |\n"), "{text}");
    }
}
