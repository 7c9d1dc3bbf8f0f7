//! Why a failover does not go on, in words, and what to do about it.

use bloodraven_failover::automation_hold;
use bloodraven_failover::planned::legacy;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::group::{HELD_CONDITION, READY_CONDITION, SiteStatus};
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::runbook::Section;
use bloodraven_types::words::{
    EmergencyOutcome, EmergencyWaitReason, Outcome, Phase, Reason, RecoveryState, WaitReason,
};
use bloodraven_types::{EmergencyFailover, Group, SiteState, Timestamp};

use super::columns::fields;
use super::emergency::{cause, known_loss};
use super::reasons::{Explanation, of_deferral, of_emergency_phase, of_emergency_wait, of_phase, of_reason, of_wait};
use super::recovery::recovery;
use super::runbook::{Seen, runbook};
use super::silence::silence;
use super::words::{ago, length};
use crate::ending::Ending;

/// The whole text; `event` is the newest refusal that left no block.
pub(crate) fn explain(group: &Group, event: Option<&str>, now: Timestamp) -> String {
    let mut text = silence(group, now);
    let is_kept = text.is_empty();
    text.push_str(&of_hold(group));
    let emergency = current_emergency(group);
    if let Some(emergency) = emergency {
        text.push_str(&of_emergency(group, emergency, now));
        text.push('\n');
    }
    text.push_str(&of_two_writers(group));
    let without_writer = of_no_writer(group);
    text.push_str(&without_writer);
    if let Some(value) = not_taken_up(group) {
        text.push_str(&block(
            &format!("{value:?} is asked for and not taken up yet"),
            "bloodraven-admission and bloodraven-status-writer judge a request within a second",
            None,
            "see that both are running, that they watch this namespace, and that they reach the bus",
        ));
        text.push('\n');
    }
    match group.run() {
        Some(run) => {
            if emergency.is_some() {
                let asked = ago(run.start_time, now);
                text.push_str(&format!("The planned failover that was asked for {asked}:\n"));
            }
            text.push_str(&of_run(group, run, now));
            text.push_str(&how_to_withdraw(group, run));
        }
        None if legacy::is_live(group) => text.push_str(&reason_block(Reason::LegacyRunRefused, None)),
        None if group.status.legacy_run.is_some() => {
            text.push_str("The latest planned failover has ended; another release wrote its record.\n");
        }
        None if not_taken_up(group).is_some() => {}
        None => text.push_str("No planned failover was asked for yet.\n"),
    }
    text.push_str(&recovery(group, now));
    if let Some(event) = event {
        text.push_str(&format!("\nThe last refusal (an Event): {event}\n"));
    }
    // A block ends with an empty line, for what follows it.
    text.truncate(text.trim_end().len());
    text.push('\n');
    text.push_str(&of_sites(group, &text));
    let has_writer = without_writer.is_empty();
    text.push_str(&runbook(group, Seen { has_writer, is_kept }, now));
    text
}

/// What the controllers say of sites, beside what is in the text already.
fn of_sites(group: &Group, told: &str) -> String {
    let mut lines: Vec<(Vec<&str>, &String)> = Vec::new();
    for site in &group.status.sites {
        let said = [&site.message, &site.sidecar_problem, &site.semi_sync_problem];
        let problems = site.problems.iter().map(|problem| &problem.message);
        for said in said
            .into_iter()
            .flatten()
            .chain(problems)
            .filter(|said| !told.contains(*said))
        {
            match lines.iter_mut().find(|(_, text)| *text == said) {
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

/// The emergency that is under way, or that has moved the role since the latest planned failover ended.
fn current_emergency(group: &Group) -> Option<&EmergencyFailover> {
    let emergency = group.status.emergency.as_deref()?;
    let Some(result) = &emergency.result else {
        return emergency.is_live().then_some(emergency);
    };
    let planned = group.run().map(|run| {
        run.result
            .as_ref()
            .map_or(run.start_time, |result| result.completion_time)
    });
    let is_latest = planned.is_none_or(|planned| planned <= result.completion_time);
    (is_latest && result.outcome == EmergencyOutcome::Promoted).then_some(emergency)
}

/// A run that waits may have lost its annotation, by validation or to another request, so that only `cancel` is sure to end it.
fn how_to_withdraw(group: &Group, run: &PlannedFailover) -> String {
    if !matches!(run.phase, Phase::Admitting | Phase::Deferred) || Ending::of(group).is_some() {
        return String::new();
    }
    let (target, name) = (&run.target_site, &group.key.name);
    format!(
        "\nThe role moves to {target} when the wait is over. To withdraw the request: kubectl bloodraven cancel {name}\n"
    )
}

/// The hold that stands, whatever carries it; nothing without one.
fn of_hold(group: &Group) -> String {
    let Some(standing) = automation_hold::standing(group) else {
        return String::new();
    };
    let off = "all automation is off until an administrator has looked";
    let name = &group.key.name;
    let text = match (&group.status.planned_failover_hold, standing.run_id) {
        (Some(hold), _) => {
            let next = format!(
                "look at {}; leave one writable, then: kubectl bloodraven ack-planned-failover-hold {name}",
                super::words::list(&hold.ambiguous_sites),
            );
            let state = format!("held by run {} since {} ({})", hold.run_id, hold.hold_time, hold.reason);
            block(&state, off, Some(of_reason(hold.reason).why), &next)
        }
        (None, Some(run_id)) => {
            let next = format!(
                "look at every site; leave one writable, then: kubectl bloodraven ack-planned-failover-hold {name}"
            );
            block(&format!("held by run {run_id}"), off, None, &next)
        }
        (None, None) => {
            let detail = group
                .condition(HELD_CONDITION)
                .map(|condition| condition.message.as_str());
            block(
                &format!("held by the condition {HELD_CONDITION}"),
                off,
                detail.filter(|detail| !detail.is_empty()),
                "look at every site; leave one writable, then remove the condition from the status",
            )
        }
    };
    format!("{text}\n")
}

/// A group in which no site takes writes, while neither an emergency nor a planned failover is at work on it.
fn of_no_writer(group: &Group) -> String {
    let emergency = group
        .status
        .emergency
        .as_deref()
        .is_some_and(|run| !run.phase.is_terminal());
    let planned = group.run().is_some_and(|run| run.phase.needs_claim());
    let is_writable = |site: &SiteStatus| site.state == SiteState::Writable;
    // `activeSite` may still name a site that was just lost.
    let is_there = |site: &SiteStatus| {
        Some(site.name.as_str()) == group.status.active_site.as_ref().map(|active| active.as_str())
            && site.state != SiteState::Unreachable
    };
    let has_writer = group
        .status
        .sites
        .iter()
        .any(|site| is_writable(site) || is_there(site));
    // A hold says what to do itself, and nothing begins while it stands.
    let held = automation_hold::standing(group).is_some();
    if emergency || planned || has_writer || held || group.status.sites.is_empty() {
        return String::new();
    }
    let next = if group.spec.write_lease.enabled {
        "nothing: an emergency failover begins within seconds of the loss; if none does, see that bloodraven-topology-manager runs"
    } else {
        "promote a site by hand: without spec.writeLease no emergency failover can be safe"
    };
    let ready = group
        .condition(READY_CONDITION)
        .map(|condition| condition.message.clone());
    let silent = group
        .status
        .sites
        .iter()
        .filter(|site| site.state == SiteState::Unreachable);
    let silent: Vec<String> = silent
        .map(|site| match &site.message {
            Some(message) => format!("{}: {message}", site.name),
            None => format!("{} does not answer", site.name),
        })
        .collect();
    let detail = ready
        .filter(|detail| !detail.is_empty())
        .unwrap_or_else(|| silent.join("; "));
    let detail = Some(detail.as_str()).filter(|detail| !detail.is_empty());
    format!(
        "{}\n",
        block(
            "no site takes writes",
            "the primary is lost, or was fenced",
            detail,
            next
        )
    )
}

/// Sites that take writes beside each other.
fn of_two_writers(group: &Group) -> String {
    let writable = group
        .status
        .sites
        .iter()
        .filter(|site| site.state == SiteState::Writable);
    let names: Vec<&str> = writable.map(|site| site.name.as_str()).collect();
    if names.len() < 2 {
        return String::new();
    }
    let text = block(
        &format!("{} take writes at the same time", names.join(" and ")),
        "each write makes two histories of one; the controllers fence one of the sites where it is certain which is right",
        None,
        "stop the application or lead it to one site, and go on as the runbook says",
    );
    format!("{text}\n")
}

/// The request on the annotation that no run stands for.
fn not_taken_up(group: &Group) -> Option<&str> {
    let waits = group.run().is_some_and(|run| !run.phase.is_terminal());
    group.annotation(PLANNED_FAILOVER).filter(|_| !waits)
}

fn of_emergency(group: &Group, run: &EmergencyFailover, now: Timestamp) -> String {
    let source = run.source_site.as_ref().map_or("the primary", |site| site.as_str());
    let lost = format!(
        "emergency: {source} was lost {} ({})",
        ago(run.start_time, now),
        cause(run)
    );
    if let (Some(result), Some(target)) = (&run.result, &run.target_site) {
        let state = format!("{lost}; {target} was promoted {}", ago(result.completion_time, now));
        let next = format!("find out why {source} was lost: {}", Section::FailedOver.link());
        let why = if run.source_site == run.target_site {
            "the same site was opened again"
        } else {
            "the role has moved"
        };
        let left_behind = run.left_behind.as_ref().map(|set| format!("left behind: {set}"));
        let detail = known_loss(run).map(|loss| format!("lost: {loss}")).or(left_behind);
        return block(&state, why, detail.as_deref(), &next);
    }
    let Some(reason) = run.wait_reason else {
        let Explanation { why, next } = of_emergency_phase(run.phase);
        return block(&format!("{lost}; {}", run.phase), why, None, next);
    };
    let Explanation { why, next } = of_emergency_wait(reason);
    // What only an administrator can settle.
    let choice = if reason == EmergencyWaitReason::IncomparableCandidates {
        format!(": kubectl bloodraven choose {} <site>", group.key.name)
    } else {
        String::new()
    };
    let state = format!("{lost}; waits for {reason}");
    block(&state, why, run.wait_detail.as_deref(), &format!("{next}{choice}"))
}

fn of_run(group: &Group, run: &PlannedFailover, now: Timestamp) -> String {
    if let Some(ending) = Ending::of(group) {
        return of_ending(run, &ending);
    }
    let admission = &run.admission;
    match (run.phase, admission.wait_reason, admission.defer_reason) {
        (Phase::Admitting | Phase::Deferred, Some(reason), _) => {
            let Explanation { why, next } = never_catches_up(group, run, reason).unwrap_or_else(|| of_wait(reason));
            let until = admission
                .deadline_time
                .map(|deadline| format!(", until {deadline} (in {})", length(now.whole_seconds(), deadline)));
            let state = format!("waits for {reason}{}", until.unwrap_or_default());
            block(&state, why, admission.wait_detail.as_deref(), next)
        }
        (Phase::Deferred, None, Some(reason)) => {
            let Explanation { why, next } = of_deferral(reason);
            let retry = admission
                .retry_time
                .map(|retry| format!(", tried again at {retry} (in {})", length(now.whole_seconds(), retry)));
            let state = format!("deferred: {reason}{}", retry.unwrap_or_default());
            block(&state, why, Some(&run.message), next)
        }
        (phase, ..) => {
            let Explanation { why, next } = of_phase(phase);
            let state = format!("{phase}, began {}", ago(run.start_time, now));
            let detail = Some(run.message.as_str()).filter(|message| !message.is_empty());
            block(&state, why, detail, next)
        }
    }
}

/// A target that is no follower any more is behind for good: what it lacks is purged, or it holds what the primary does not.
fn never_catches_up(group: &Group, run: &PlannedFailover, reason: WaitReason) -> Option<Explanation> {
    let target = group
        .status
        .sites
        .iter()
        .find(|site| site.name == run.target_site.as_str())?;
    let why = match target.recovery_state.filter(|_| reason == WaitReason::TargetLagging)? {
        RecoveryState::NeedsReclone => {
            "the target lacks transactions that the primary has purged: no waiting brings them"
        }
        RecoveryState::RecoveryBlocked => {
            "the target holds transactions that the primary does not, so it cannot follow it"
        }
        RecoveryState::RecoveryInProgress => return None,
    };
    let next = "kubectl bloodraven cancel withdraws the request; how the target's data is replaced stands below";
    Some(Explanation { why, next })
}

fn of_ending(run: &PlannedFailover, ending: &Ending) -> String {
    let next_by_outcome = match ending.outcome {
        Outcome::Succeeded => "nothing; look at the warnings, if there are any",
        Outcome::NotStarted => "nothing was sent to any site",
        Outcome::RolledBack => "the source is writable again",
        Outcome::SourceLeftFenced => {
            "see which site is writable; if none becomes so by itself, unfence the most complete one by hand"
        }
        Outcome::PromotedUnconfirmed => {
            "read read_only, super_read_only and gtid_executed on source and target before anything else"
        }
        Outcome::ManualRecoveryRequired => "put the sites in order by hand, then acknowledge the hold",
    };
    let state = format!("ended {ending}");
    let detail = Some(run.message.as_str()).filter(|message| !message.is_empty());
    match ending.reason {
        Some(reason) => {
            let Explanation { why, next } = of_reason(reason);
            let next = format!("{next}; {next_by_outcome}");
            block(&state, why, detail, &next)
        }
        None => block(&state, "the role has moved", detail, next_by_outcome),
    }
}

fn reason_block(reason: Reason, detail: Option<&str>) -> String {
    let Explanation { why, next } = of_reason(reason);
    block(&reason.to_string(), why, detail, next)
}

pub(super) fn block(state: &str, why: &str, detail: Option<&str>, next: &str) -> String {
    let mut rows = vec![("State", state.to_owned()), ("Why", why.to_owned())];
    rows.extend(detail.map(|detail| ("Detail", detail.to_owned())));
    rows.push(("Next", next.to_owned()));
    fields(0, rows)
}

#[cfg(test)]
mod tests;
