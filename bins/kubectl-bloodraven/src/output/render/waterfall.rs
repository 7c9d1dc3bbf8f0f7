//! The runs in a group's history with the length of each phase, for the terminal and the console.

use std::time::Duration;

use bloodraven_health::status::run_history::latest_runs;
use bloodraven_types::enums::EmergencyOutcome;
use bloodraven_types::history::{RunKind, RunSummary};
use bloodraven_types::record::RecordedOutage;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, Outcome, RunId, Timestamp};
use serde::Serialize;

use super::columns::{columns, table};
use super::formatting::{ago, list, or_placeholder};
use crate::output::ending::RunResult;

/// The span before an emergency failover's first phase.
const DETECTION: &str = "Detection";
/// The span after the last phase, if the primary could not commit.
const BLOCKED: &str = "CommitsBlocked";

/// One run. All times are milliseconds since its first span.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Waterfall {
    #[serde(flatten)]
    pub(crate) run: RunSummary,
    start_time: String,
    /// Empty if the phases were not recorded.
    spans: Vec<Span>,
    total: u64,
    outage: Option<Outage>,
    /// The data that the run lost. Absent unless it promoted a site.
    pub(super) loss: Option<String>,
    /// Why an emergency failover has lost nothing.
    pub(super) proof: Option<String>,
    /// The dropped transactions that no client saw commit.
    pub(super) unacknowledged: Option<String>,
    /// The delayed replicas that applied their backlog.
    pub(super) undelayed: Option<String>,
}

#[derive(Debug, Serialize)]
struct Span {
    phase: String,
    description: String,
    start: u64,
    length: u64,
}

#[derive(Debug, Serialize)]
struct Outage {
    start: u64,
    /// Absent if the run has not seen a site accept writes again.
    length: Option<u64>,
}

/// The group's latest runs, newest first.
pub(crate) fn waterfalls(group: &Group, now: Timestamp) -> Vec<Waterfall> {
    let build = |mut run: RunSummary| {
        let is_current = group.run().is_some_and(|record| record.run_id == run.run_id);
        if let Some(ending) = RunResult::of(group).filter(|ending| is_current && ending.by_marker) {
            // The status stopped being written, so the phases are incomplete.
            run.phases.clear();
            run.outcome = Some(ending.outcome.to_string());
            run.reason = ending.reason.map(|reason| reason.to_string());
        }
        Waterfall::new(group, run, now)
    };
    latest_runs(&group.status).into_iter().map(build).collect()
}

impl Waterfall {
    fn new(group: &Group, run: RunSummary, now: Timestamp) -> Self {
        let mut starts = run.phase_starts();
        let elapsed = u64::try_from(now.since(run.start_time()).as_millis()).unwrap_or(u64::MAX);
        let offset = |outage: RecordedOutage| {
            u64::try_from(
                outage
                    .start_unix_milliseconds
                    .saturating_sub(run.start_unix_milliseconds),
            )
            .unwrap_or(0)
        };
        // The last phase of a completed run is its end. A run in progress gets the present as its end.
        if let (None, Some(&(_, last))) = (&run.outcome, starts.last()) {
            starts.push(("", elapsed.max(last)));
        } else if let Some(blocked) = run.blocked_commits
            && let Some((_, last)) = starts.pop()
        {
            let end = blocked
                .milliseconds
                .map_or(elapsed, |length| offset(blocked).saturating_add(length));
            starts.extend([(BLOCKED, last), ("", end.max(last))]);
        }
        let detection = run.detection_milliseconds.unwrap_or_default();
        if run.detection_milliseconds.is_some() && !starts.is_empty() {
            starts
                .iter_mut()
                .for_each(|(_, start)| *start = start.saturating_add(detection));
            starts.insert(0, (DETECTION, 0));
        }
        let spans = starts.array_windows().map(|&[(phase, start), (_, end)]| Span {
            phase: phase.to_owned(),
            description: describe_phase(&run, phase),
            start,
            length: end.saturating_sub(start),
        });
        let blocked = run.blocked_commits.map_or(Some(0), |blocked| blocked.milliseconds);
        let outage = run.write_outage.map(|outage| Outage {
            start: offset(outage),
            length: outage
                .milliseconds
                .zip(blocked)
                .map(|(length, blocked)| length.saturating_add(detection).saturating_add(blocked)),
        });
        Self {
            start_time: run.start_time().to_precise_string(),
            spans: spans.collect(),
            total: starts.last().map_or(0, |(_, start)| *start),
            outage,
            loss: describe_loss(&run),
            proof: describe_proof(group, &run),
            unacknowledged: run.unacknowledged_transaction_count.map(at_least),
            undelayed: (!run.undelayed_sites.is_empty()).then(|| {
                let sites = list(&run.undelayed_sites);
                format!("{sites} had to apply the whole backlog, and cannot undo a mistake from before this failover")
            }),
            run,
        }
    }

    /// The run with this ID, if its phases were recorded.
    pub(super) fn find(group: &Group, run_id: RunId, now: Timestamp) -> Option<Self> {
        let mut all = waterfalls(group, now).into_iter();
        all.find(|found| found.run.run_id == run_id && !found.spans.is_empty())
    }

    /// Whether a site was promoted, and neither a count nor a period limits the loss.
    pub(super) const fn has_unknown_loss(&self) -> bool {
        self.loss.is_some() && self.run.lost_transaction_count.is_none() && self.run.loss_window_seconds.is_none()
    }

    pub(super) fn duration(&self) -> String {
        format!("{} ms", self.total)
    }

    /// The row for the write outage, once the run has ended it.
    pub(super) fn outage_row(&self) -> Option<(&'static str, String)> {
        if self
            .run
            .blocked_commits
            .is_some_and(|blocked| blocked.milliseconds.is_none())
        {
            return Some(("Write outage", "ongoing, because commits are blocked".to_owned()));
        }
        let length = self.outage.as_ref()?.length?;
        let detection = self
            .run
            .detection_milliseconds
            .map(|time| format!(", of which detection took {time} ms"));
        Some(("Write outage", format!("{length} ms{}", detection.unwrap_or_default())))
    }

    /// Renders a line for each phase: time of day, time since the start, length, and whether writes were interrupted.
    pub(super) fn timeline(&self) -> String {
        let width = self.total.to_string().len();
        let detection = Duration::from_millis(self.run.detection_milliseconds.unwrap_or_default());
        let row = |start: u64, phase: &str| {
            let time = self.run.start_time().after(Duration::from_millis(start)).inner();
            let clock = time
                .checked_sub(detection)
                .unwrap_or(time)
                .strftime("    %H:%M:%S%.3fZ")
                .to_string();
            vec![clock, format!("{start:>+0$} ms", width + 1), phase.to_owned()]
        };
        let phases = self.spans.iter().map(|span| {
            let is_outage = self.outage.as_ref().is_some_and(|outage| {
                let since = span.start.checked_sub(outage.start);
                since.is_some_and(|since| outage.length.is_none_or(|length| since < length))
            });
            let mut cells = row(span.start, &span.phase);
            cells.extend([
                format!("{:>width$} ms", span.length),
                if is_outage { "write outage" } else { "" }.to_owned(),
                span.description.clone(),
            ]);
            cells
        });
        let end = self.run.outcome.as_deref().map(|outcome| row(self.total, outcome));
        columns(&phases.chain(end).collect::<Vec<_>>())
    }
}

/// Renders the table of the latest `limit` runs. Empty unless there is more than the run that is shown in full.
pub(super) fn history(group: &Group, limit: usize, now: Timestamp) -> String {
    let mut runs = waterfalls(group, now);
    runs.truncate(limit);
    if runs.len() < 2 {
        return String::new();
    }
    let rows = runs.into_iter().map(
        |Waterfall {
             run,
             outage,
             loss,
             unacknowledged,
             ..
         }| {
            let undelayed =
                (!run.undelayed_sites.is_empty()).then(|| format!("delay of {} given up", list(&run.undelayed_sites)));
            let notes: Vec<String> = unacknowledged
                .map(|count| format!("unacknowledged: {count}"))
                .into_iter()
                .chain(undelayed)
                .collect();
            vec![
                ago(run.start_time(), now),
                format!("{:?}", run.kind),
                or_placeholder(run.source_site),
                or_placeholder(run.target_site),
                run.outcome.unwrap_or_else(|| "in progress".to_owned()),
                or_placeholder(run.reason),
                or_placeholder(
                    outage
                        .and_then(|outage| outage.length)
                        .map(|length| format!("{length} ms")),
                ),
                or_placeholder(loss),
                list(&notes),
            ]
        },
    );
    let heading = [
        "STARTED",
        "KIND",
        "FROM",
        "TO",
        "OUTCOME",
        "REASON",
        "WRITE-OUTAGE",
        "DATA-LOSS",
        "NOTES",
    ];
    format!("\nHistory\n{}", table(&heading, rows))
}

fn describe_loss(run: &RunSummary) -> Option<String> {
    let outcome = run.outcome.as_deref()?;
    if run.kind == RunKind::Planned {
        return (outcome == Outcome::Succeeded.as_str()).then(|| "none".to_owned());
    }
    (outcome == EmergencyOutcome::Promoted.as_str()).then(|| match run.lost_transaction_count {
        None => run.loss_window_seconds.map_or_else(
            || "unknown".to_owned(),
            |seconds| format!("at most the last {seconds} s of writes"),
        ),
        Some(0) => "none".to_owned(),
        Some(count) => at_least(count),
    })
}

/// Only the run's record has the members that were heard.
fn describe_proof(group: &Group, run: &RunSummary) -> Option<String> {
    let is_promoted = run.outcome.as_deref() == Some(EmergencyOutcome::Promoted.as_str());
    let (source, target) = (run.source_site.as_ref()?, run.target_site.as_ref()?);
    if !is_promoted || run.lost_transaction_count != Some(0) {
        return None;
    }
    if run.source_intact {
        return Some(if source == target {
            format!("{source} returned with all its data")
        } else {
            format!("{source} responded with all its data, and {target} applied it")
        });
    }
    let record = group
        .status
        .emergency
        .as_deref()
        .filter(|record| record.run_id == run.run_id)?;
    let heard = record.ackers_heard.as_ref()?;
    Some(format!(
        "each commit waited for {} of {}, and {target} has all that was acknowledged by {}",
        heard.wait_count,
        counted(heard.ackers, "replica"),
        list(&heard.heard)
    ))
}

fn at_least(count: u64) -> String {
    format!("at least {}", counted(count, "transaction"))
}

/// The phase is text, because a newer release may have recorded one that this one does not know.
fn describe_phase(run: &RunSummary, phase: &str) -> String {
    let source = run.source_site.as_ref().map_or("the primary", |site| site.as_str());
    let target = run.target_site.as_ref().map_or("the target", |site| site.as_str());
    match phase {
        "Admitting" => "checking the request and the sites".to_owned(),
        "Deferred" => "waiting for a cooldown or a hold".to_owned(),
        "Fencing" => format!("making {source} read-only"),
        "Draining" => format!("killing application sessions on {source}"),
        "WaitingForLag" => format!("waiting for {target} to catch up"),
        "WaitingForDragonflySync" => "waiting for the cache to catch up".to_owned(),
        "PromotingDragonfly" => format!("promoting the cache on {target}"),
        "Promoting" => format!("making {target} writable"),
        "Publishing" if run.kind == RunKind::Emergency => format!("routing clients to {target}"),
        "Publishing" => format!("{target} accepts writes"),
        "RollingBack" => format!("making {source} writable again"),
        DETECTION => format!("from the last sign that {source} worked"),
        BLOCKED => "the primary is writable, but cannot commit".to_owned(),
        "Detected" => "waiting to start".to_owned(),
        "Revoking" => "revoking the write lease".to_owned(),
        "WaitingForLease" => format!("proving that {source} has stopped"),
        "Surveying" => "choosing the site to promote".to_owned(),
        "DrainingRelay" => format!("applying the relay log on {target}"),
        "Retrying" => "further attempts".to_owned(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_types::Phase;
    use bloodraven_types::enums::EmergencyPhase;

    use super::*;
    use crate::fixture::{Fixture, now};

    /// Every phase that takes time has a description.
    #[test]
    fn every_phase_is_described() {
        let run = waterfalls(&Fixture::succeeded().group(), now()).remove(0).run;
        let planned = Phase::ALL.iter().map(|phase| (phase.as_str(), phase.is_terminal()));
        let emergency = EmergencyPhase::ALL
            .iter()
            .map(|phase| (phase.as_str(), phase.is_terminal()));
        for (phase, is_terminal) in planned.chain(emergency) {
            assert_eq!(describe_phase(&run, phase).is_empty(), is_terminal, "{phase}");
        }
    }
}
