//! The output of `explain`: why a failover is not progressing, and what to do about it.

mod next_steps;

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim;
use bloodraven_group::view::legacy_block;
use bloodraven_group::{durability, primary, standby};
use bloodraven_health::status::readiness::{is_failing_over, reason};
use bloodraven_health::status::standby_conditions;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::emergency::EmergencyResult;
use bloodraven_types::enums::{
    EmergencyOutcome, EmergencyWaitReason, Outcome, Phase, Reason, RecoveryState, WaitReason,
};
use bloodraven_types::group::{FAILOVER_READY_CONDITION, HELD_CONDITION, READY_CONDITION, SiteStatus};
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::runbook::Section;
use bloodraven_types::{EmergencyFailover, Group, ProblemCode, SiteState, Timestamp, plugin};

use super::emergency::{cause, loss_rows};
use super::formatting::{ago, duration_between, gtid_text};
use super::list::latest_emergency;
use super::reasons::{
    Explanation, explain_deferral, explain_emergency_phase, explain_emergency_wait, explain_phase, explain_reason,
    explain_wait,
};
use super::recovery::recovery;
use super::report::Report;
use super::runbook::{KnownFacts, sections};
use super::staleness::{describe_absent, describe_ended_lease, unmanaged_warning};
use super::waterfall::Waterfall;
use crate::cluster::liveness::Liveness;
use crate::cluster::queries::{is_awaiting_probe, writable_sites};
use crate::output::ending::RunResult;
use crate::output::verdict::{Level, describe_overdue_phase, verdict};

/// Whether to explain a planned failover that no longer affects the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PastRuns {
    Explain,
    Omit,
}

/// Renders the explanation. `event` is the message of the newest refusal that left no run in the status.
pub(crate) fn explain(group: &Group, liveness: &Liveness, event: Option<&str>, now: Timestamp) -> String {
    let (report, links) = explanation(group, liveness, event, PastRuns::Explain, now);
    let separator = if links.is_empty() { "" } else { "\n" };
    let links: Vec<String> = links.iter().map(|link| format!("Runbook: {link}\n")).collect();
    let health = verdict(group, liveness, now).health;
    // The report is about failovers and replicas, and someone who asks may have another problem.
    let heading = if health.level == Level::Healthy {
        format!(
            "{health}. If statements are slow, run: {}\n\n",
            plugin!(group.key, "top")
        )
    } else {
        String::new()
    };
    format!("{heading}{report}{separator}{}", links.concat())
}

/// The explanation, and the links to the relevant sections of the runbook.
pub(crate) fn explanation(
    group: &Group,
    liveness: &Liveness,
    event: Option<&str>,
    past: PastRuns,
    now: Timestamp,
) -> (Report, Vec<&'static str>) {
    let mut text = describe_controllers(group, liveness, now);
    let has_controllers = text.is_empty();
    text.append(describe_hold(group));
    // The usual advice for a group without a writer would interfere with a restore.
    if let Some(restore) = super::backup::explain_replacement(group, now) {
        text.append(describe_split_brain(group));
        text.append(restore);
        return (text, Vec::new());
    }
    text.append(describe_standby(group).unwrap_or_default());
    let blocked = describe_blocked_primary(group);
    let can_commit = blocked.is_none();
    text.append(blocked.unwrap_or_default());
    let emergency = current_emergency(group);
    if let Some(emergency) = emergency {
        text.append(describe_emergency(group, emergency, now));
        text.push_str("\n");
    }
    text.append(describe_split_brain(group));
    let mut write_outage = describe_write_outage(group, liveness, now);
    if let Some(ended) = describe_ended_lease(group, liveness, now).filter(|_| write_outage.is_empty()) {
        let next = next_steps::without_writer(group, liveness, now);
        write_outage = Report::block("no site accepts writes", &ended, None, &next).with_blank_line();
    }
    let has_writer = can_commit && write_outage.is_empty();
    text.append(write_outage);
    text.append(describe_lone_primary(group).filter(|_| has_writer).unwrap_or_default());
    let obstacle = describe_failover_obstacle(group).filter(|_| has_writer && has_controllers);
    let can_fail_over = obstacle.is_none();
    text.append(obstacle.unwrap_or_default());
    if let Some(value) = unprocessed_request(group) {
        text.append(Report::block(
            &format!("request {value:?} has not been picked up yet"),
            "bloodraven-admission and bloodraven-status-writer normally process a request within a second",
            None,
            "check that both are running, watch this namespace and can reach the bus",
        ));
        text.push_str("\n");
    }
    let is_past =
        RunResult::of(group).is_some_and(|ending| ending.outcome == Outcome::Succeeded || emergency.is_some());
    match group.run() {
        Some(_) if is_past && past == PastRuns::Omit => {}
        Some(run) => {
            if emergency.is_some() {
                let asked = ago(run.start_time, now);
                text.push_str(&format!("Planned failover requested {asked}:\n"));
            }
            text.append(describe_run(group, run, now));
            text.push_str(&cancel_hint(group, run));
        }
        None if legacy_block::is_live(group) => text.append(reason_block(Reason::LegacyRunRefused, None)),
        None if group.status.legacy_run.is_some() => {
            text.push_str("The latest planned failover has finished; its record was written by another release.\n");
        }
        None if unprocessed_request(group).is_some() || past == PastRuns::Omit => {}
        None => text.push_str("No planned failover has been requested.\n"),
    }
    text.append(recovery(group, now));
    let repeats_run = |event: &&str| {
        group
            .run()
            .is_some_and(|run| !run.message.is_empty() && event.contains(&run.message))
    };
    if let Some(event) = event.filter(|event| !repeats_run(event)) {
        text.push_str(&format!("\nLast refusal (from an Event): {event}\n"));
    }
    // Each block ends with a blank separator line, which the last block does not need.
    text.trim_end();
    text.push_str(&describe_site_messages(group, &text.to_string()));
    let known = KnownFacts {
        has_writer,
        has_controllers,
        can_fail_over,
    };
    (text, sections(group, known, now))
}

/// Describes missing controllers. Empty if there are none.
fn describe_controllers(group: &Group, liveness: &Liveness, now: Timestamp) -> Report {
    let unmanaged = unmanaged_warning(group, liveness, now);
    let Some(absent) = describe_absent(liveness.absent()).filter(|_| unmanaged.is_empty()) else {
        return unmanaged;
    };
    let why = "no pod renews the leader Lease, and a failover that needs the controller waits for it";
    Report::block(&absent, why, None, "check the controller's pods and their logs").with_blank_line()
}

/// Describes why a standby accepts no writes, and what keeps it from following its source.
fn describe_standby(group: &Group) -> Option<Report> {
    let following = standby_conditions::following(group).filter(|_| standby::is_standby(group))?;
    let state = format!(
        "the group is a standby, so no site accepts writes ({})",
        following.reason
    );
    let cutover = standby::status(group).and_then(|status| status.cutover.as_ref());
    let cutover = cutover.map(|cutover| format!("latest cutover: {}: {}", cutover.state, cutover.message));
    let next = if following.holds {
        format!(
            "to see what a cutover would do, run: {}",
            plugin!(group.key, "cutover", "--dry-run")
        )
    } else {
        "follow the advice above, or that of k8s/docs/6-reference/standby.md#states".to_owned()
    };
    Some(Report::block(&state, &following.message, cutover.as_deref(), &next).with_blank_line())
}

/// Describes a primary that is writable, and still fails applications.
fn describe_blocked_primary(group: &Group) -> Option<Report> {
    let primary = primary::published(group).filter(|_| !is_failing_over(group))?;
    let status = fitness::status_of(group, primary).filter(|site| site.state == SiteState::Writable)?;
    let codes = [ProblemCode::CommitsBlocked, ProblemCode::TooManyConnections];
    let problem = codes
        .iter()
        .find_map(|code| fitness::find_problem(&status.problems, code))?;
    let state = format!("applications cannot write to {primary} ({})", problem.code);
    let next = format!("follow the advice above; to see the statements that wait, run SHOW PROCESSLIST on {primary}");
    Some(Report::block(&state, &problem.message, None, &next).with_blank_line())
}

/// Describes a primary whose commits wait for no replica.
fn describe_lone_primary(group: &Group) -> Option<Report> {
    let primary = primary::published(group).filter(|_| durability::is_alone(group) && !is_failing_over(group))?;
    let block = Report::block(
        &format!("{primary} is alone: its writes have no second copy"),
        "no replica is known to acknowledge its commits, so no site would replace it automatically",
        fitness::status_of(group, primary)?.semi_sync_problem.as_deref(),
        &next_steps::for_obstacle(group, EmergencyWaitReason::AckersSilent.as_str()),
    );
    Some(block.with_blank_line())
}

/// Describes why the loss of the primary would not lead to a prompt failover.
fn describe_failover_obstacle(group: &Group) -> Option<Report> {
    // The other blocks explain these.
    let covered = [
        reason::NO_PRIMARY,
        reason::FAILOVER_IN_PROGRESS,
        reason::WRITE_LEASE_DISABLED,
        reason::ONE_SITE,
    ];
    let found = group
        .condition(FAILOVER_READY_CONDITION)
        .filter(|_| !is_failing_over(group))?;
    let is_alone = found.reason == EmergencyWaitReason::AckersSilent.as_str() && durability::is_alone(group);
    (found.status == "False" && !covered.contains(&found.reason.as_str()) && !is_alone).then(|| {
        let state = format!(
            "the group would not fail over promptly if {} died now ({})",
            primary::published(group).map_or("its primary", |site| site.as_str()),
            found.reason
        );
        Report::block(
            &state,
            &found.message,
            None,
            &next_steps::for_obstacle(group, &found.reason),
        )
        .with_blank_line()
    })
}

/// Renders the controllers' messages about sites, except those that `rendered` already contains.
fn describe_site_messages(group: &Group, rendered: &str) -> String {
    let mut lines: Vec<(Vec<&str>, &String)> = Vec::new();
    for site in &group.status.sites {
        let said = [&site.message, &site.sidecar_problem, &site.semi_sync_problem];
        let problems = site.problems.iter().map(|problem| &problem.message);
        for said in said
            .into_iter()
            .flatten()
            .chain(problems)
            .filter(|said| !rendered.contains(*said))
        {
            match lines.iter_mut().find(|(_, text)| *text == said) {
                Some((sites, _)) if sites.contains(&site.name.as_str()) => {}
                Some((sites, _)) => sites.push(&site.name),
                None => lines.push((vec![&site.name], said)),
            }
        }
    }
    let line = |(sites, said): (Vec<&str>, &String)| {
        let noun = if sites.len() == 1 { "Site" } else { "Sites" };
        format!("\n{noun} {}: {said}\n", sites.join(", "))
    };
    lines.into_iter().map(line).collect()
}

/// The emergency failover that is in progress, or that promoted a site after the latest planned failover ended.
fn current_emergency(group: &Group) -> Option<&EmergencyFailover> {
    let has_promoted = |result: &EmergencyResult| result.outcome == EmergencyOutcome::Promoted;
    latest_emergency(group).filter(|run| run.result.as_ref().is_none_or(has_promoted))
}

/// Suggests `cancel` for a waiting run. Removing the annotation is not reliable: validation may already have removed
/// it, or another request may have replaced it.
fn cancel_hint(group: &Group, run: &PlannedFailover) -> String {
    if !matches!(run.phase, Phase::Admitting | Phase::Deferred) || RunResult::of(group).is_some() {
        return String::new();
    }
    let target = &run.target_site;
    format!(
        "\n{target} will be promoted when the wait is over. To cancel the request: {}\n",
        plugin!(group.key, "cancel")
    )
}

/// Describes the automation hold, wherever it is recorded. Empty if there is none.
fn describe_hold(group: &Group) -> Report {
    let Some(standing) = claim::active_hold(group) else {
        return Report::default();
    };
    let off = "all automation is suspended until an administrator has checked the sites";
    let text = match (&group.status.planned_failover_hold, standing.run_id) {
        (Some(hold), _) => {
            let next = format!(
                "check {}; leave exactly one site writable, then run: {}",
                super::formatting::list(&hold.ambiguous_sites),
                plugin!(group.key, "ack-planned-failover-hold")
            );
            let state = format!("held by run {} since {} ({})", hold.run_id, hold.hold_time, hold.reason);
            Report::block(&state, off, Some(explain_reason(hold.reason).why), &next)
        }
        (None, Some(run_id)) => {
            let next = format!(
                "check every site; leave exactly one writable, then run: {}",
                plugin!(group.key, "ack-planned-failover-hold")
            );
            Report::block(&format!("held by run {run_id}"), off, None, &next)
        }
        (None, None) => {
            let detail = group
                .condition(HELD_CONDITION)
                .map(|condition| condition.message.as_str());
            Report::block(
                &format!("held by the condition {HELD_CONDITION}"),
                off,
                detail.filter(|detail| !detail.is_empty()),
                "check every site; leave exactly one writable, then remove the condition from the status",
            )
        }
    };
    text.with_blank_line()
}

/// Describes a group that has no writable site and no failover in progress. Empty otherwise.
fn describe_write_outage(group: &Group, liveness: &Liveness, now: Timestamp) -> Report {
    let emergency = group
        .status
        .emergency
        .as_deref()
        .is_some_and(|run| !run.phase.is_terminal());
    let planned = group.run().is_some_and(|run| run.phase.needs_claim());
    let is_writable = |site: &SiteStatus| site.state == SiteState::Writable;
    // `activeSite` may still name a site that was just lost.
    let is_reachable_primary = |site: &SiteStatus| {
        Some(site.name.as_str()) == group.status.active_site.as_ref().map(|active| active.as_str())
            && site.state != SiteState::Unreachable
    };
    let is_just_promoted = |site: &SiteStatus| {
        let is_target = group
            .status
            .last_failover
            .as_ref()
            .is_some_and(|last| last.target.as_str() == site.name);
        is_target && site.state == SiteState::ReadOnly && is_awaiting_probe(group, site)
    };
    let has_writer = group
        .status
        .sites
        .iter()
        .any(|site| is_writable(site) || is_reachable_primary(site) || is_just_promoted(site));
    // A hold has its own instructions, and no failover starts while it is in effect.
    let held = claim::active_hold(group).is_some();
    if emergency || planned || has_writer || held || group.status.sites.is_empty() || standby::is_standby(group) {
        return Report::default();
    }
    let ready = group
        .condition(READY_CONDITION)
        .map(|condition| condition.message.clone());
    let unreachable = group
        .status
        .sites
        .iter()
        .filter(|site| site.state == SiteState::Unreachable);
    let unreachable: Vec<String> = unreachable
        .map(|site| match &site.message {
            Some(message) => format!("{}: {message}", site.name),
            None => format!("{} is unreachable", site.name),
        })
        .collect();
    if unreachable.len() == group.status.sites.len() {
        return Report::block(
            "the controllers cannot reach any site, so nothing fails over; the primary may still accept writes",
            "the servers or the network are down, or the group's hosts or credentials are wrong",
            Some(&unreachable.join("; ")),
            "correct the cause that the sites' messages name",
        )
        .with_blank_line();
    }
    let detail = ready
        .into_iter()
        .filter(|detail| !detail.is_empty())
        .chain(unreachable)
        .collect::<Vec<_>>()
        .join("; ");
    let detail = Some(detail.as_str()).filter(|detail| !detail.is_empty());
    Report::block(
        "no site accepts writes",
        "the primary is lost or was fenced, unless only the controllers cannot reach it",
        detail,
        &next_steps::without_writer(group, liveness, now),
    )
    .with_blank_line()
}

/// Describes a group with more than one writable site. Empty otherwise.
fn describe_split_brain(group: &Group) -> Report {
    let names = writable_sites(group);
    if names.len() < 2 {
        return Report::default();
    }
    let text = Report::block(
        &format!("{} accept writes at the same time", names.join(" and ")),
        "split brain: every write makes the sites diverge; the controllers fence a site only if the correct primary \
         is certain",
        None,
        "stop the application or point it at one site, then follow the runbook",
    );
    text.with_blank_line()
}

/// The value of the request annotation, if no run is in progress for it.
fn unprocessed_request(group: &Group) -> Option<&str> {
    let waits = group.run().is_some_and(|run| !run.phase.is_terminal());
    group.annotation(PLANNED_FAILOVER).filter(|_| !waits)
}

fn describe_emergency(group: &Group, run: &EmergencyFailover, now: Timestamp) -> Report {
    let source = run.source_site.as_ref().map_or("the primary", |site| site.as_str());
    let waterfall = Waterfall::find(group, run.run_id, now);
    let detection = waterfall.as_ref().and_then(|found| found.run.detection_milliseconds);
    let lost = format!(
        "emergency failover: {source} was lost {} ({})",
        ago(
            run.start_time,
            now.after(Duration::from_millis(detection.unwrap_or_default()))
        ),
        cause(run)
    );
    if let (Some(result), Some(target)) = (&run.result, &run.target_site) {
        let outcome = if run.source_site == run.target_site {
            "came back as the primary"
        } else {
            "was promoted"
        };
        let state = format!("{lost}; {target} {outcome} {}", ago(result.completion_time, now));
        let mut next = format!("find out why {source} was lost: {}", Section::FailedOver.link());
        if run.source_site != run.target_site
            && waterfall
                .as_ref()
                .is_some_and(|found| found.run.lost_transaction_count != Some(0))
        {
            let errant = plugin!(group.key, "errant", source);
            next += &format!("; when it is back, and before you reclone it, print the lost writes: {errant}");
        }
        let why = if run.source_site == run.target_site {
            "the same site was made writable again"
        } else {
            "the primary has changed"
        };
        let left_behind = run
            .left_behind
            .as_ref()
            .map(|set| format!("left behind: {}", gtid_text(set)));
        let losses = loss_rows(run, waterfall.as_ref()).into_iter();
        let losses: Vec<String> = losses
            .map(|(name, value)| format!("{}: {value}", name.to_lowercase()))
            .collect();
        let left_behind = left_behind.filter(|_| run.lost_gtid.is_none());
        let detail =
            Some(losses.into_iter().chain(left_behind).collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty());
        return Report::block(&state, why, detail.as_deref(), &next);
    }
    let Some(reason) = run.wait_reason else {
        let Explanation { why, next } = explain_emergency_phase(run.phase);
        let overdue = describe_overdue_phase(group, now);
        return Report::block(
            &format!("{lost}; {}", run.phase),
            why,
            None,
            overdue.as_deref().unwrap_or(next),
        );
    };
    let Explanation { why, next } = explain_emergency_wait(reason);
    // Only an administrator can decide between incomparable candidates.
    let choice = if reason == EmergencyWaitReason::IncomparableCandidates {
        format!(": {}", plugin!(group.key, "choose", "SITE"))
    } else {
        String::new()
    };
    let state = format!("{lost}; waiting: {reason}");
    let is_without_candidate = [
        EmergencyWaitReason::NoCandidate,
        EmergencyWaitReason::IncomparableCandidates,
        EmergencyWaitReason::ConsentMissing,
        EmergencyWaitReason::AckersSilent,
    ]
    .contains(&reason);
    let last_resort = next_steps::without_candidate(group).filter(|_| is_without_candidate);
    Report::block(
        &state,
        why,
        run.wait_detail.as_deref(),
        &last_resort.unwrap_or_else(|| format!("{next}{choice}")),
    )
}

fn describe_run(group: &Group, run: &PlannedFailover, now: Timestamp) -> Report {
    if let Some(ending) = RunResult::of(group) {
        return describe_result(run, &ending);
    }
    let admission = &run.admission;
    match (run.phase, admission.wait_reason, admission.defer_reason) {
        (Phase::Admitting | Phase::Deferred, Some(reason), _) => {
            let Explanation { why, next } =
                explain_permanent_lag(group, run, reason).unwrap_or_else(|| explain_wait(reason));
            let until = admission.deadline_time.map(|deadline| {
                format!(
                    ", until {deadline} (in {})",
                    duration_between(now.whole_seconds(), deadline)
                )
            });
            let state = format!("waiting: {reason}{}", until.unwrap_or_default());
            Report::block(&state, why, admission.wait_detail.as_deref(), next)
        }
        (Phase::Deferred, None, Some(reason)) => {
            let Explanation { why, next } = explain_deferral(reason);
            let retry = admission.retry_time.map(|retry| {
                format!(
                    ", next attempt at {retry} (in {})",
                    duration_between(now.whole_seconds(), retry)
                )
            });
            let state = format!("deferred: {reason}{}", retry.unwrap_or_default());
            Report::block(&state, why, Some(&run.message), next)
        }
        (phase, ..) => {
            let Explanation { why, next } = explain_phase(phase);
            let state = format!("{phase}, started {}", ago(run.start_time, now));
            let detail = Some(run.message.as_str()).filter(|message| !message.is_empty());
            Report::block(
                &state,
                why,
                detail,
                describe_overdue_phase(group, now).as_deref().unwrap_or(next),
            )
        }
    }
}

/// Explains a target that can never catch up, because it needs purged transactions or has errant ones.
fn explain_permanent_lag(group: &Group, run: &PlannedFailover, reason: WaitReason) -> Option<Explanation> {
    let target = group
        .status
        .sites
        .iter()
        .find(|site| site.name == run.target_site.as_str())?;
    let why = match target.recovery_state.filter(|_| reason == WaitReason::TargetLagging)? {
        RecoveryState::NeedsReclone => {
            "the target needs transactions that the primary has purged, so it cannot catch up"
        }
        RecoveryState::RecoveryBlocked => "the target has errant transactions, so it cannot replicate from the primary",
        RecoveryState::RecoveryInProgress => return None,
    };
    let next = "cancel the request with kubectl bloodraven cancel, then reclone the target as shown below";
    Some(Explanation { why, next })
}

fn describe_result(run: &PlannedFailover, ending: &RunResult) -> Report {
    let next_by_outcome = match ending.outcome {
        Outcome::Succeeded => "no action needed; review any warnings",
        Outcome::NotStarted => "no site was changed",
        Outcome::RolledBack => "the source is writable again",
        Outcome::SourceLeftFenced => {
            "check which site is writable; if none becomes writable automatically, unfence the most up-to-date one \
             manually"
        }
        Outcome::PromotedUnconfirmed => {
            "before any other action, check read_only, super_read_only and gtid_executed on the source and the target"
        }
        Outcome::ManualRecoveryRequired => "repair the sites manually, then acknowledge the hold",
    };
    let state = format!("ended {ending}");
    let detail = Some(run.message.as_str()).filter(|message| !message.is_empty());
    match ending.reason {
        Some(reason) => {
            let Explanation { why, next } = explain_reason(reason);
            let next = format!("{next}; {next_by_outcome}");
            Report::block(&state, why, detail, &next)
        }
        None => Report::block(&state, "the primary has changed", detail, next_by_outcome),
    }
}

fn reason_block(reason: Reason, detail: Option<&str>) -> Report {
    let Explanation { why, next } = explain_reason(reason);
    Report::block(&reason.to_string(), why, detail, next)
}

#[cfg(test)]
mod tests;
