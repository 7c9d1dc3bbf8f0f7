//! The detailed view of one group: its primary, its sites and its latest run.

use bloodraven_group::fitness::{self};
use bloodraven_group::primary;
use bloodraven_group::view::work;
use bloodraven_health::status::spread;
use bloodraven_types::group::{SiteSpec, SiteStatus};
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::{Group, ProblemCode, Timestamp, plugin};

use super::caches::{cache_problem, caches};
use super::columns::{fields, table};
use super::durability::describe_durability;
use super::emergency::emergency;
use super::formatting::{PLACEHOLDER, ago, duration_between, gtid_text_with, list, or_placeholder};
use super::keys::key_rows;
use super::operations::operations;
use super::reasons::{explain_deferral, explain_wait};
use super::recovery::recovery;
use super::staleness::describe_stale_status;
use super::timeline::timeline;
use super::waterfall::{Waterfall, history};
use super::{Columns, backup, compact, hold_suffix};
use crate::cluster::snapshot::GroupSnapshot;
use crate::output::ending::RunResult;
use crate::output::verdict::{Level, Verdict};

/// Renders the output of `status <group>`. A healthy group gets the compact form, unless the output is wide.
pub(crate) fn detail(seen: &GroupSnapshot, columns: Columns, now: Timestamp) -> String {
    let (group, verdict) = (&seen.group, seen.verdict(now));
    let mut header = header(seen, &verdict, now);
    if verdict.health.level == Level::Healthy && !columns.wide {
        header.extend(compact::header_rows(group));
        header.extend(backup::summary_rows(group, now));
        return format!(
            "{}\n{}{}{}",
            fields(0, header),
            sites(group, columns, now),
            compact::latest_runs(group, now),
            operations(group, compact::OPERATION_ROWS, now)
        );
    }
    let mut text = fields(0, header);
    text.push('\n');
    text.push_str(&sites(group, columns, now));
    // The fixes for the sites' problems would interfere with a restore.
    if work::is_replacing_data(group) {
        text.push_str(&caches(group));
    } else {
        text.extend([unready_sites(group), caches(group), recovery(group, now).to_string()]);
    }
    if group.status.backup.is_some() {
        text.push_str(&format!("\nBackups\n{}", fields(2, backup::detail_rows(group, now))));
    }
    if let Some(schedule) = crate::output::render::summaries::describe_schedule(group) {
        text.push_str(&format!("\nScheduled failover: {schedule}\n"));
    }
    if let Some(run) = group.run() {
        text.push('\n');
        text.push_str(&run_block(group, run, now));
    }
    text.push_str(&emergency(group, now));
    if group.status.legacy_run.is_some() {
        text.push_str("\nPlanned failover: the stored record was not written by this version and cannot be parsed\n");
    }
    if let Some(hold) = &group.status.planned_failover_hold {
        text.push_str("\nAutomation is held\n");
        text.push_str(&fields(
            2,
            [
                ("Run", hold.run_id.to_string()),
                ("Reason", hold.reason.to_string()),
                ("Since", format!("{} ({})", hold.hold_time, ago(hold.hold_time, now))),
                ("Sites to check", list(&hold.ambiguous_sites)),
                ("To acknowledge", plugin!(group.key, "ack-planned-failover-hold")),
            ],
        ));
    }
    text.push_str(&history(group, usize::MAX, now));
    text.push_str(&operations(group, usize::MAX, now));
    // Conditions that nothing updates would contradict the verdict, and so would their advice during a restore.
    if describe_stale_status(group, &seen.liveness, now).is_none() && !work::is_replacing_data(group) {
        text.push_str(&conditions(group, now));
    }
    text
}

fn header(seen: &GroupSnapshot, verdict: &Verdict, now: Timestamp) -> Vec<(&'static str, String)> {
    let group = &seen.group;
    let last = group.status.last_failover.as_ref();
    let last = last.map(|record| format!("to {} at {} ({})", record.target, record.time, ago(record.time, now)));
    let mark = hold_suffix(group);
    let name = if mark.is_empty() {
        group.key.to_string()
    } else {
        format!("{} {mark}", group.key)
    };
    let mut rows = vec![
        ("Status", verdict.health.to_string()),
        ("Failover", verdict.failover.to_string()),
        ("Durability", describe_durability(group)),
    ];
    rows.extend(spread::shortfall(group).map(|condition| ("Placement", condition.message.clone())));
    rows.extend([
        ("Group", name),
        ("Active site", or_placeholder(group.status.active_site.as_ref())),
        ("Last failover", or_placeholder(last)),
    ]);
    rows.extend(crate::output::render::summaries::describe_source(group).map(|source| ("Source", source)));
    rows.extend(dns(group).map(|record| ("DNS", record)));
    rows.extend(key_rows(group));
    if seen.liveness.absent_controllers.is_none() {
        let unknown = "their Leases are not visible, so their loss may show only after two minutes";
        rows.push(("Controllers", unknown.to_owned()));
    }
    rows
}

fn dns(group: &Group) -> Option<String> {
    let dns = group.spec.dns.as_ref()?;
    let active = group.status.active_site.as_ref().and_then(|name| group.site(name));
    let address = or_placeholder(active.and_then(|site| site.lb_ip.as_ref()));
    Some(format!("{} ─► {address} (ttl {}s)", dns.hostname, dns.ttl))
}

fn sites(group: &Group, columns: Columns, now: Timestamp) -> String {
    let mut heading = vec!["NAME", "ROLE", "STATE", "REPL", "LAG", "SOURCE", "LAST-SEEN", "VERSION"];
    if columns.wide {
        heading.extend(["CONVERGENCE", "DIVERGENT", "SERVER-UUID", "GTID-EXECUTED", "MESSAGE"]);
    }
    table(
        &heading,
        group.spec.sites.iter().map(|site| site_row(group, site, columns, now)),
    )
}

/// Renders site problems that the table does not show but that affect the next failover.
fn unready_sites(group: &Group) -> String {
    let mut text = String::new();
    for site in &group.status.sites {
        for problem in site.sidecar_problem.iter().chain(&site.semi_sync_problem) {
            text.push_str(&format!("\nSite {}: {problem}\n", site.name));
        }
        for problem in &site.problems {
            text.push_str(&format!(
                "\nSite {}: {}: {}\n",
                site.name, problem.code, problem.message
            ));
        }
    }
    text
}

fn site_row(group: &Group, site: &SiteSpec, columns: Columns, now: Timestamp) -> Vec<String> {
    let unknown = SiteStatus::default();
    let found = group
        .status
        .sites
        .iter()
        .find(|status| status.name == site.name.as_str());
    let status = found.unwrap_or(&unknown);
    let replicates = status.replicating || status.source_host.is_some();
    let is_stalled = [ProblemCode::ApplierStalled, ProblemCode::ReceiverStalled]
        .iter()
        .any(|code| fitness::has_problem(&status.problems, code));
    let running = match (status.replicating, is_stalled) {
        (true, false) => "yes",
        (true, true) => "stalled",
        (false, _) => "no",
    };
    let mut cells = vec![
        site.name.to_string(),
        site.role.to_string(),
        if fitness::is_paused(group, &site.name) {
            format!("{},paused", status.state)
        } else {
            status.state.to_string()
        },
        if replicates {
            running.to_owned()
        } else {
            PLACEHOLDER.to_owned()
        },
        or_placeholder(status.seconds_behind_source.map(|seconds| format!("{seconds}s"))),
        or_placeholder(status.source_host.as_ref()),
        or_placeholder(status.last_seen.map(|seen| ago(seen, now))),
        or_placeholder(status.version.as_ref()),
    ];
    if columns.wide {
        let convergence = match (status.source_convergence_state, status.source_convergence_reason) {
            (Some(state), Some(reason)) => format!("{state}:{reason}"),
            (Some(state), None) => state.to_string(),
            (None, _) => PLACEHOLDER.to_owned(),
        };
        let writer = primary::last_known(group).and_then(|primary| fitness::status_of(group, primary)?.server_uuid);
        cells.extend([
            convergence,
            or_placeholder(status.divergent_transaction_count),
            or_placeholder(status.server_uuid),
            or_placeholder(status.gtid_executed.as_deref().map(|set| gtid_text_with(set, writer))),
            or_placeholder(status.message.as_ref()),
        ]);
    }
    cells
}

fn run_block(group: &Group, run: &PlannedFailover, now: Timestamp) -> String {
    let source = or_placeholder(run.source_site.as_ref());
    let mut rows = vec![
        ("Run", format!("{} (revision {})", run.run_id, run.revision)),
        ("From, to", format!("{source} ─► {}", run.target_site)),
        ("Phase", run.phase.to_string()),
    ];
    rows.extend(wait_rows(run, now));
    let ending = RunResult::of(group);
    if let Some(ending) = ending.as_ref().filter(|ending| !ending.by_marker) {
        rows.push(("Outcome", ending.to_string()));
    }
    let waterfall = Waterfall::find(group, run.run_id, now);
    let duration = |end| {
        waterfall
            .as_ref()
            .map_or_else(|| duration_between(run.start_time, end), Waterfall::duration)
    };
    match &run.result {
        Some(result) => rows.push(("Duration", duration(result.completion_time))),
        None if ending.is_none() => rows.push(("Running for", duration_between(run.start_time, now.whole_seconds()))),
        None => {}
    }
    let outage = waterfall.as_ref().and_then(Waterfall::outage_row);
    rows.extend(outage.or_else(|| super::formatting::outage_row(run.write_outage)));
    if let Some(ending) = ending.as_ref().filter(|ending| !ending.warnings.is_empty()) {
        rows.push(("Warnings", list(&ending.warnings)));
    }
    let remaining = run.drain.as_ref().and_then(|drain| drain.remaining_connections);
    rows.extend(
        remaining
            .filter(|count| *count > 0)
            .map(|count| ("Sessions not killed", count.to_string())),
    );
    if let Some(error) = run.dns.as_ref().and_then(|dns| dns.last_error.as_ref()) {
        rows.push(("DNS error", error.clone()));
    }
    if !run.message.is_empty() {
        rows.push(("Message", run.message.clone()));
    }
    rows.extend(cache_problem(run).map(|problem| ("Cache", problem)));
    let mut text = format!("Planned failover\n{}", fields(2, rows));
    if let Some(ending) = ending.filter(|ending| ending.by_marker) {
        text.push_str(&format!("  Ended by terminal marker: {ending}\n"));
    }
    text.push_str("  Timeline:\n");
    text.push_str(&waterfall.map_or_else(|| timeline(run), |waterfall| waterfall.timeline()));
    text
}

/// The rows that show why a run has not started.
fn wait_rows(run: &PlannedFailover, now: Timestamp) -> Vec<(&'static str, String)> {
    let admission = &run.admission;
    let mut rows = Vec::new();
    if run.claim_time.is_some() || run.phase.is_terminal() {
        return rows;
    }
    if let Some(reason) = admission.wait_reason {
        let detail = admission
            .wait_detail
            .as_ref()
            .map(|detail| format!(" ({detail})"))
            .unwrap_or_default();
        rows.push(("Waiting", format!("{reason}{detail}")));
        rows.push(("Why", explain_wait(reason).why.to_owned()));
    }
    if let Some(reason) = admission.defer_reason {
        let retry = admission
            .retry_time
            .map(|time| format!(", next attempt in {}", duration_between(now.whole_seconds(), time)));
        rows.push(("Deferred", format!("{reason}{}", retry.unwrap_or_default())));
        rows.push(("Why", explain_deferral(reason).why.to_owned()));
    }
    rows
}

fn conditions(group: &Group, now: Timestamp) -> String {
    if group.status.conditions.is_empty() {
        return String::new();
    }
    let rows = group.status.conditions.iter().map(|condition| {
        vec![
            condition.kind.clone(),
            condition.status.clone(),
            condition.reason.clone(),
            ago(condition.last_transition_time, now),
            condition.message.clone(),
        ]
    });
    format!(
        "\n{}",
        table(&["CONDITION", "STATUS", "REASON", "CHANGED", "MESSAGE"], rows)
    )
}
