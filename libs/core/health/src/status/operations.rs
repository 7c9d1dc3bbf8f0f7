//! Maintains `status.operations`, the history of rewinds, clones and restores. Each has a record of its own that the next
//! one replaces.

use bloodraven_group::{fitness, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::history::OperationSummary;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, Reclone, SiteName, Timestamp};

/// The most operations in the history. It is small because every status write in a write outage carries all of them.
pub const MAX_OPERATIONS: usize = 5;

const REWIND: &str = "Rewind";
const AUTOMATIC_CLONE: &str = "AutomaticClone";
const RECLONE: &str = "Reclone";
const RESTORE: &str = "Restore";
const SUCCEEDED: &str = "Succeeded";
/// The record was replaced, or its claim was taken away, before an end was seen.
const UNKNOWN: &str = "Unknown";

/// The latest operations, newest first, including those that only their records show so far.
pub fn latest_operations(group: &Group, now: Timestamp) -> Vec<OperationSummary> {
    let mut history = group.status.operations.clone();
    let reclone = group
        .status
        .reclone
        .as_deref()
        .map(|reclone| summarize_reclone(group, reclone));
    let recorded: Vec<OperationSummary> = reclone.into_iter().chain(summarize_restore(group)).collect();
    let is_same = |one: &OperationSummary, other: &OperationSummary| {
        (&one.kind, &one.site, one.start_time) == (&other.kind, &other.site, other.start_time)
    };
    for known in &mut history {
        known.outcome.get_or_insert_with(|| UNKNOWN.to_owned());
    }
    for summary in &recorded {
        let before = history.iter().position(|known| is_same(known, summary));
        let failover_run_id = summary
            .failover_run_id
            .or_else(|| history.get(before?)?.failover_run_id);
        let mut summary = summary.clone();
        summary.failover_run_id = failover_run_id;
        match before.and_then(|at| history.get_mut(at)) {
            Some(known) => *known = summary,
            None => history.insert(0, summary),
        }
    }
    for site in &group.status.sites {
        if !history.iter().any(|known| has_discarded_tail(known, site)) {
            history.splice(0..0, summarize_rewind(site, now));
        }
    }
    history.sort_by_key(|summary| std::cmp::Reverse(summary.start_time));
    // An operation whose record remains would be added again.
    let has_record = |known: &OperationSummary| {
        recorded.iter().any(|summary| is_same(known, summary))
            || group.status.sites.iter().any(|site| has_discarded_tail(known, site))
    };
    let mut rank = 0;
    history.retain(|known| {
        rank += 1;
        rank <= MAX_OPERATIONS || has_record(known)
    });
    history
}

/// Whether the operation removed the tail that the site's status shows.
fn has_discarded_tail(summary: &OperationSummary, site: &SiteStatus) -> bool {
    summary.site.as_ref().is_some_and(|name| name.as_str() == site.name)
        && site
            .saved_tail
            .as_ref()
            .is_some_and(|tail| Some(tail.run_id) == summary.failover_run_id)
}

/// A site that replicates although it had a tail was rewound, unless a clone has discarded that tail.
fn summarize_rewind(site: &SiteStatus, now: Timestamp) -> Option<OperationSummary> {
    let tail = site
        .saved_tail
        .as_ref()
        .filter(|_| site.replicating && site.divergent_gtid.is_none())?;
    let count = tail.gtid_set.parse::<GtidSet>().ok()?.count();
    let mut summary = OperationSummary::new(REWIND, Some(SiteName::new(&site.name)), now);
    summary.outcome = Some(SUCCEEDED.to_owned());
    summary.failover_run_id = Some(tail.run_id);
    summary.message = format!(
        "discarded {}, saved in {}",
        counted(count, "unacknowledged transaction"),
        tail.path
    );
    Some(summary)
}

fn summarize_reclone(group: &Group, reclone: &Reclone) -> OperationSummary {
    let kind = reclone.automatic_retries.map_or(RECLONE, |_| AUTOMATIC_CLONE);
    let mut summary = OperationSummary::new(kind, Some(reclone.site.clone()), reclone.start_time);
    summary.completion_time = reclone.completion_time.map(Timestamp::whole_seconds);
    summary.outcome = reclone.phase.is_terminal().then(|| reclone.phase.to_string());
    let tail = fitness::status_of(group, &reclone.site).and_then(|site| site.saved_tail.as_ref());
    let discarded = reclone
        .discarded_gtid
        .as_deref()
        .and_then(|set| set.parse::<GtidSet>().ok());
    let tail = tail.zip(discarded).filter(|(tail, discarded)| {
        // A reclone that failed before it had a donor has discarded nothing.
        reclone.donor.is_some()
            && tail
                .gtid_set
                .parse()
                .is_ok_and(|saved| !discarded.intersect(&saved).is_empty())
    });
    summary.failover_run_id = tail.map(|(tail, _)| tail.run_id);
    // The record's own message changes with every percent of a clone.
    summary.message = match (&reclone.donor, reclone.discarded_transaction_count) {
        _ if reclone.phase == ReclonePhase::Failed => reclone.message.clone(),
        (None, _) => String::new(),
        (Some(donor), 0) => format!("from {donor}"),
        (Some(donor), count) => format!("from {donor}; discarded {}", counted(count, "errant transaction")),
    };
    summary
}

fn summarize_restore(group: &Group) -> Option<OperationSummary> {
    let record = group.status.restore.as_deref()?;
    let mut summary = OperationSummary::new(RESTORE, None, record.start_time);
    summary.completion_time = record.completion_time.map(Timestamp::whole_seconds);
    summary.outcome = match record.completion_time {
        Some(_) => Some(SUCCEEDED.to_owned()),
        None => restore::unfinished(group).is_none().then(|| UNKNOWN.to_owned()),
    };
    "the sites' data is replaced from the archive".clone_into(&mut summary.message);
    Some(summary)
}
