//! `status.history` and `status.operations`: summaries of a group's latest runs and operations, for people. No decision depends on them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{RunId, SiteName};
use crate::record::RecordedOutage;
use crate::time::Timestamp;

/// The most phases in a summary. An emergency failover can retry without limit.
const MAX_PHASES: usize = 16;
/// Stands for all phases that did not fit.
const OMITTED_PHASES: &str = "Retrying";

/// The kind of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RunKind {
    /// A planned failover.
    Planned,
    /// An emergency failover.
    Emergency,
}

/// The summary of a planned or an emergency failover. Its times are from the status writer's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunSummary {
    /// The run's ID.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The kind of run.
    pub kind: RunKind,
    /// When the run began, in milliseconds since the Unix epoch.
    pub start_unix_milliseconds: i64,
    /// When each phase began, in milliseconds since the start, such as `Admitting=0,Fencing=95`. Absent if the phases
    /// were not recorded.
    // One string, because the API server validates and copies every field in each write of the write outage.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub phases: String,
    /// The former primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// The site to promote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_site: Option<SiteName>,
    /// The run's outcome. Absent while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The reason for a planned failover's outcome, or the cause of an emergency failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The write outage, as in the run's record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_outage: Option<RecordedOutage>,
    /// The part of an emergency failover's write outage that precedes `writeOutage`: the time from the last evidence that
    /// the primary worked until the run began. Absent if there was no such evidence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detection_milliseconds: Option<u64>,
    /// The part of the write outage that follows `writeOutage`, if the primary could not commit right after the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_commits: Option<RecordedOutage>,
    /// The minimum number of transactions that an emergency failover lost. 0 if it provably lost no acknowledged write,
    /// and absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_transaction_count: Option<u64>,
    /// Whether the former primary responded with its data, and an emergency failover's target gets all of it. That proves
    /// that no write is lost, even if commits did not wait for a replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub source_intact: bool,
    /// A bound for a loss that is unknown: only the writes of this many seconds before the promotion can be missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss_window_seconds: Option<u64>,
    /// The minimum number of transactions that an emergency failover dropped, and that no client had seen commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unacknowledged_transaction_count: Option<u64>,
    /// The delayed replicas that an emergency failover made apply their whole backlog. They can no longer undo a mistake
    /// from before the failover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undelayed_sites: Vec<SiteName>,
}

impl RunSummary {
    /// The summary of a run that began at `start`.
    pub fn new(run_id: RunId, kind: RunKind, start: Timestamp) -> Self {
        Self {
            run_id,
            kind,
            start_unix_milliseconds: start.inner().as_millisecond(),
            phases: String::new(),
            source_site: None,
            target_site: None,
            outcome: None,
            reason: None,
            write_outage: None,
            detection_milliseconds: None,
            blocked_commits: None,
            lost_transaction_count: None,
            source_intact: false,
            loss_window_seconds: None,
            unacknowledged_transaction_count: None,
            undelayed_sites: Vec::new(),
        }
    }

    /// When the run began.
    pub fn start_time(&self) -> Timestamp {
        Timestamp::new(jiff::Timestamp::from_millisecond(self.start_unix_milliseconds).unwrap_or_default())
    }

    /// Each phase with its start, in milliseconds since the start of the run. Malformed items are skipped.
    pub fn phase_starts(&self) -> Vec<(&str, u64)> {
        let items = self.phases.split(',').filter_map(|item| item.split_once('='));
        items
            .filter_map(|(phase, start)| Some((phase, start.parse().ok()?)))
            .collect()
    }

    /// Records that the run is in `phase` at `now`. Starts never decrease, even if the clock was set back.
    pub fn enter_phase(&mut self, phase: &str, now: Timestamp) {
        let mut starts = self.phase_starts();
        let (current, since) = starts.last().copied().unwrap_or_default();
        if current == phase {
            return;
        }
        if starts.len() >= MAX_PHASES {
            starts.truncate(MAX_PHASES - 1);
            if let Some((name, _)) = starts.last_mut() {
                *name = OMITTED_PHASES;
            }
        }
        let elapsed = u64::try_from(now.since(self.start_time()).as_millis()).unwrap_or(u64::MAX);
        starts.push((phase, elapsed.max(since)));
        let items: Vec<String> = starts.iter().map(|(phase, start)| format!("{phase}={start}")).collect();
        self.phases = items.join(",");
    }
}

/// The summary of a rewind, a clone or a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationSummary {
    /// `Rewind`, `AutomaticClone`, `Reclone` or `Restore`.
    // A string, so that this release can read the kinds of later ones.
    pub kind: String,
    /// The site whose data was changed. Absent for a restore, which changes every site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// When the operation began. For a rewind, when the site was first seen to replicate again.
    pub start_time: Timestamp,
    /// When a clone or a restore ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    /// `Succeeded`, `Failed`, or `Unknown` if its end was not seen. Absent while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The emergency failover whose unacknowledged transactions the operation discarded.
    #[serde(default, rename = "failoverRunID", skip_serializing_if = "Option::is_none")]
    pub failover_run_id: Option<RunId>,
    /// A human-readable message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl OperationSummary {
    /// The summary of an operation that began at `start`.
    pub fn new(kind: &str, site: Option<SiteName>, start: Timestamp) -> Self {
        Self {
            kind: kind.to_owned(),
            site,
            start_time: start.whole_seconds(),
            completion_time: None,
            outcome: None,
            failover_run_id: None,
            message: String::new(),
        }
    }
}
