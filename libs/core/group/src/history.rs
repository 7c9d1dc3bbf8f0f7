//! The durable failover record. It is stored in both the status and the annotations, and the newer copy wins.

use bloodraven_types::group::{FailoverRecord, GroupStatus, SiteStatus};
use bloodraven_types::record::ClaimBaseline;
use bloodraven_types::{Group, PlannedFailover, SiteName, Timestamp, annotation};

/// The maximum size in bytes of a fenced set stored in an annotation. Kubernetes limits an object's annotations to 256
/// KiB in total (PF-DUR-08, report B07).
pub const MAX_WATERMARK_BYTES: usize = 64 * 1024;

/// A failover record exists, but no copy of it is valid (`InvalidFailoverState`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the failover record cannot be read: {time:?} to {target:?}")]
pub struct InvalidFailoverRecord {
    /// The failover time in the invalid copy.
    pub time: String,
    /// The target site in the invalid copy.
    pub target: Option<String>,
}

/// Returns the newest valid copy of the failover record.
///
/// A copy is invalid if it cannot be parsed or its site is no longer in the spec. An invalid copy is ignored if the
/// other copy is valid.
///
/// # Errors
/// Fails if a record exists but no copy is valid.
pub fn failover_record(group: &Group) -> Result<Option<FailoverRecord>, InvalidFailoverRecord> {
    let in_status = group
        .status
        .last_failover
        .clone()
        .filter(|record| group.site(&record.target).is_some());
    let Some(time) = group.annotation(annotation::LAST_FAILOVER) else {
        return match (in_status, &group.status.last_failover) {
            (None, Some(invalid)) => Err(InvalidFailoverRecord {
                time: invalid.time.to_string(),
                target: Some(invalid.target.to_string()),
            }),
            (in_status, Some(_) | None) => Ok(in_status),
        };
    };
    let target = group.annotation(annotation::LAST_FAILOVER_TARGET);
    match (time.parse::<Timestamp>(), target) {
        (Ok(parsed), Some(site)) if group.site(&SiteName::new(site)).is_some() => {
            let record = FailoverRecord {
                time: parsed,
                target: SiteName::new(site),
                promotion_gtid_executed: group.annotation(annotation::LAST_FAILOVER_WATERMARK).map(str::to_owned),
                last_replica_session: annotated_replica_session(group),
            };
            Ok(match in_status {
                Some(status) if status.time >= record.time => Some(status),
                Some(_) | None => Some(record),
            })
        }
        (Ok(_) | Err(_), _) if in_status.is_some() => Ok(in_status),
        (Ok(_) | Err(_), _) => Err(InvalidFailoverRecord {
            time: time.to_owned(),
            target: target.map(str::to_owned),
        }),
    }
}

/// `lastReplicaSession` of the record in the annotations.
pub fn annotated_replica_session(group: &Group) -> Option<u64> {
    group
        .annotation(annotation::LAST_FAILOVER_REPLICA_SESSION)?
        .parse()
        .ok()
}

/// Whether the site's last successful probe came after the event at `time`. For the failover in the status, this
/// compares topology generations, because the two timestamps come from different hosts. For other events, and for a
/// status written by an earlier release, only the timestamps are available.
pub fn was_probed_after(group: &Group, site: &SiteStatus, time: Timestamp) -> bool {
    let is_counted = group
        .status
        .last_failover
        .as_ref()
        .is_some_and(|record| record.time == time);
    match site
        .topology_generation
        .filter(|_| is_counted && group.status.topology_generation > 0)
    {
        Some(generation) => generation >= group.status.topology_generation,
        None => site.last_seen.is_some_and(|seen| seen > time),
    }
}

/// Whether the durable record is this run's own, recognised by content: its target, its fenced set as the watermark, and a
/// time not before its promotion intent (PF-CLM-06).
pub fn is_own_record(run: &PlannedFailover, record: &FailoverRecord) -> bool {
    let Some(promotion) = &run.promotion else { return false };
    let fenced = run.fence.as_ref().and_then(|fence| fence.gtid_set.as_deref());
    record.target == run.target_site
        && record.time >= promotion.intent_time
        && watermark(fenced.unwrap_or_default()).as_deref() == record.promotion_gtid_executed.as_deref()
}

/// Records a failover in the status and increments the topology generation, which revokes deployment holds taken at an
/// earlier generation (PF-TOP-07). A record older than the one in the status is ignored (PF-PUB-03).
pub fn store_failover_record(status: &mut GroupStatus, record: FailoverRecord) {
    if status
        .last_failover
        .as_ref()
        .is_some_and(|last| last.time > record.time)
    {
        return;
    }
    if status.last_failover.as_ref() != Some(&record) {
        status.topology_generation = status.topology_generation.saturating_add(1);
    }
    status.last_failover = Some(record);
}

/// Whether the run's own failover record is durable and has everything needed after a restart: the time, the target,
/// and the complete fenced set as the watermark. A large set does not fit in an annotation (PF-DUR-04, PF-DUR-08).
pub fn is_durable(group: &Group, run: &PlannedFailover) -> bool {
    let fenced = run.fence.as_ref().and_then(|fence| fence.gtid_set.as_deref());
    let whole = |record: &FailoverRecord| {
        is_own_record(run, record) && record.promotion_gtid_executed.as_deref() == Some(fenced.unwrap_or_default())
    };
    matches!(failover_record(group), Ok(Some(record)) if whole(&record))
}

/// Returns the baseline to store with a claim that is taken now.
///
/// # Errors
/// Fails if a failover record exists but no copy is valid.
pub fn baseline(group: &Group) -> Result<ClaimBaseline, InvalidFailoverRecord> {
    let record = failover_record(group)?;
    Ok(ClaimBaseline {
        time: record.as_ref().map(|record| record.time.whole_seconds()),
        target: record.map(|record| record.target),
    })
}

/// Whether no other failover was recorded since the run took the claim: the durable record is either the claim's
/// baseline or the run's own promotion. An unreadable record proves nothing, so it counts as another failover
/// (PF-CLM-05).
pub fn has_no_other_failover(group: &Group, run: &PlannedFailover) -> bool {
    let own = || matches!(failover_record(group), Ok(Some(record)) if is_own_record(run, &record));
    baseline(group).is_ok_and(|now| run.claim_baseline.as_ref().is_none_or(|then| *then == now)) || own()
}

/// Returns the watermark to store in an annotation, or `None` if the set exceeds [`MAX_WATERMARK_BYTES`].
pub fn watermark(gtid_set: &str) -> Option<String> {
    (gtid_set.len() <= MAX_WATERMARK_BYTES).then(|| gtid_set.to_owned())
}
