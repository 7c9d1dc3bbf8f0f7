//! Tracks the lost primary's writes: which responses cover every acknowledged transaction, and which site has the
//! transactions that a target lacks.
//!
//! A server that restarts discards the transactions that it had received but not applied. A site's response therefore
//! covers everything it acknowledged only if its receiver has reached a source since the restart, and no transaction
//! that an earlier survey saw there is missing.

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{AckersHeard, CandidateStatus, EmergencyFailover, EmergencyWaiting, Surveyed};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::{Group, ServerUuid, SiteName};

use super::assessment::{Assessment, assess_all, describe_transactions, union};
use crate::planned::follow_up;
use crate::{durability, fitness};

/// Whether the site's response includes every transaction that it ever acknowledged.
fn has_complete_history(assessment: &Assessment<'_>) -> bool {
    assessment.received_or_executed.is_some()
        && assessment.remembered.unapplied.is_some()
        && assessment.remembered.missing.is_empty()
}

/// Whether a survey saw unapplied transactions, which a restart would lose, that the status does not record yet.
pub(super) fn has_new_unapplied(now: &[CandidateStatus], recorded: &[CandidateStatus]) -> bool {
    let set = |candidate: &CandidateStatus| candidate.unapplied_gtid.as_deref()?.parse::<GtidSet>().ok();
    now.iter().any(|candidate| {
        let before = recorded
            .iter()
            .find(|before| before.name == candidate.name)
            .and_then(set);
        set(candidate).is_some_and(|now| before.is_none_or(|before| !before.contains(&now)))
    })
}

/// Every transaction that any site has, or was seen to have during this emergency failover.
pub(super) fn all_seen_transactions(assessments: &[Assessment<'_>]) -> GtidSet {
    let now = union(
        assessments
            .iter()
            .filter_map(|assessment| assessment.received_or_executed.as_ref()),
    );
    let before = assessments
        .iter()
        .filter_map(|assessment| assessment.remembered.unapplied.as_ref());
    now.union(&union(before))
}

/// The ackers that responded, provided that their GTID sets contain every acknowledged transaction.
pub(super) fn responding_ackers(group: &Group, surveyed: &Surveyed) -> Option<AckersHeard> {
    let run = group.status.emergency.as_deref()?;
    let quorum = durability::ackers_to_stop(group, run.source_site.as_ref()?, run.source_server_uuid?)?;
    let assessments = assess_all(group, surveyed, true);
    if check_committed_present(group, &assessments).is_some() {
        return None;
    }
    let heard: Vec<SiteName> = assessments
        .iter()
        .filter(|assessment| has_complete_history(assessment) && quorum.ackers.contains(&assessment.site.site))
        .map(|assessment| assessment.site.site.clone())
        .collect();
    (heard.len() >= quorum.needed).then(|| AckersHeard {
        heard,
        ackers: u32::try_from(quorum.ackers.len()).unwrap_or(u32::MAX),
        wait_count: quorum.wait_count,
    })
}

/// The transactions that the lost primary was seen to commit while semi-sync was active. All of them were acknowledged.
pub(super) fn known_committed_transactions(group: &Group) -> GtidSet {
    let set = || {
        durability::wait_count(&group.spec)?;
        let run = group.status.emergency.as_deref()?;
        let in_force = group.status.semi_sync.as_ref()?.in_force?;
        let same = Some(in_force.server_uuid) == run.source_server_uuid;
        run.source_gtid_set.as_deref().filter(|_| same)?.parse().ok()
    };
    set().unwrap_or_default()
}

/// Waits if no site has some of the [`known_committed_transactions`] transactions. The server that acknowledged them has restarted since,
/// and the others never received them.
fn check_committed_present(group: &Group, assessments: &[Assessment<'_>]) -> Option<EmergencyWaiting> {
    let gone = known_committed_transactions(group).subtract(&union(
        assessments
            .iter()
            .filter_map(|assessment| assessment.received_or_executed.as_ref()),
    ));
    (!gone.is_empty()).then(|| EmergencyWaiting {
        reason: EmergencyWaitReason::AckersSilent,
        detail: format!(
            "the primary committed {} that no reachable site has",
            describe_transactions(&gone)
        ),
    })
}

/// Waits if so few ackers gave a complete response that an acknowledged transaction may exist nowhere else. A response
/// from the former primary itself covers all of them (X-ACK-01).
pub(super) fn check_acker_coverage(
    group: &Group,
    assessments: &[Assessment<'_>],
    target: &SiteName,
) -> Option<EmergencyWaiting> {
    let run = group.status.emergency.as_deref()?;
    let source = run.source_site.as_ref()?;
    if let Some(gone) = check_committed_present(group, assessments) {
        return Some(gone);
    }
    let quorum = durability::quorum(group, source)?;
    let of = |site: &SiteName| assessments.iter().find(|assessment| assessment.site.site == *site);
    let unknown: Vec<String> = quorum
        .ackers
        .iter()
        .filter(|site| !of(site).is_some_and(has_complete_history))
        .map(|site| describe_incomplete_acker(site, of(site)))
        .collect();
    let knows_itself = of(source).is_some_and(|assessment| {
        let same = run
            .source_server_uuid
            .is_none_or(|server| assessment.server_uuid == Some(server));
        let reaches_target =
            target == source || assessment.is_donor() && !is_source_partitioned_from_replicas(group, run);
        assessment.received_or_executed.is_some() && same && reaches_target
    });
    // The role may since have moved to another site, whose writes the source does not have.
    let was_last = follow_up::last_failover_target(group).is_none_or(|last| last == *source);
    if (was_last && knows_itself) || quorum.ackers.len() - unknown.len() >= quorum.needed {
        return None;
    }
    Some(EmergencyWaiting {
        reason: EmergencyWaitReason::AckersSilent,
        detail: format!(
            "writes were acknowledged by {} of {} sites, and the transactions received by these sites are unknown: {}",
            quorum.wait_count,
            quorum.ackers.len(),
            unknown.join(", ")
        ),
    })
}

fn describe_incomplete_acker(site: &SiteName, assessment: Option<&Assessment<'_>>) -> String {
    match assessment.filter(|assessment| assessment.received_or_executed.is_some()) {
        Some(assessment) if !assessment.remembered.missing.is_empty() => format!(
            "{site} (its server restarted and lacks {} that it had received)",
            describe_transactions(&assessment.remembered.missing)
        ),
        Some(_) => format!(
            "{site} (its server or its receiver was restarted and has not reached a source since, so its relay log may be incomplete)"
        ),
        None => site.to_string(),
    }
}

/// The lost primary's transactions that `set` lacks, and the site from which the target can fetch them.
pub(super) fn find_donor(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    missing_from_source(group, assessments, set)
        .or_else(|| missing_from_ackers(group, assessments, set))
        .or_else(|| missing_from_replicas(group, assessments, set))
}

/// Whether the former primary's commits were blocked waiting for acknowledgements. If so, no replica can fetch from it
/// either.
fn is_source_partitioned_from_replicas(group: &Group, run: &EmergencyFailover) -> bool {
    run.commits_blocked && durability::wait_count(&group.spec).is_some()
}

/// The additional transactions of the former primary, if it responds and has everything that the target has. They are
/// left behind once a fetch has failed.
fn missing_from_source(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    let run = group.status.emergency.as_deref()?;
    if run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied) || is_source_partitioned_from_replicas(group, run)
    {
        return None;
    }
    let source = assessments
        .iter()
        .find(|assessment| Some(&assessment.site.site) == run.source_site.as_ref())?;
    let more = source.executed.subtract(set);
    (source.received_or_executed.is_some() && source.is_donor() && source.executed.contains(set) && !more.is_empty())
        .then(|| (source.site.site.clone(), more))
}

/// The fit acker that has most of the acknowledged transactions that `set` lacks, and those transactions.
fn missing_from_ackers(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    let donors = missing_by_acker(group, assessments, set)
        .into_iter()
        .filter(|(acker, _)| acker.is_donor());
    // A delayed replica has to give up its delay, so it comes last among equals.
    let (acker, more) = donors.max_by_key(|(acker, more)| (more.count(), acker.site.source_delay_seconds.is_none()))?;
    Some((acker.site.site.clone(), more))
}

/// Each acker that has transactions of the old primary which `set` lacks, with those transactions.
fn missing_by_acker<'a, 'b>(
    group: &Group,
    assessments: &'a [Assessment<'b>],
    set: &GtidSet,
) -> Vec<(&'a Assessment<'b>, GtidSet)> {
    let source = group
        .status
        .emergency
        .as_deref()
        .and_then(|run| run.source_site.as_ref());
    let Some(quorum) = source.and_then(|source| durability::quorum(group, source)) else {
        return Vec::new();
    };
    // A replica's errant transactions were never acknowledged. All others count, because the primary may have been lost
    // before the topology manager saw its server UUID, or saw that it was the primary.
    let replicas = assessments
        .iter()
        .filter(|assessment| Some(&assessment.site.site) != source);
    let own: Vec<ServerUuid> = replicas.filter_map(|assessment| assessment.server_uuid).collect();
    let lacking = |assessment: &'a Assessment<'b>| {
        let all = assessment.received_or_executed.clone()?;
        let acknowledged = own.iter().fold(all, |all, own| all.without(own.as_uuid()));
        let more = acknowledged.subtract(set);
        (!more.is_empty()).then_some((assessment, more))
    };
    let ackers = assessments
        .iter()
        .filter(|assessment| quorum.ackers.contains(&assessment.site.site));
    ackers.filter_map(lacking).collect()
}

/// Describes acknowledged transactions that `goal` lacks and that exist only on a site that is unfit as a donor.
pub(super) fn describe_unfetchable(group: &Group, assessments: &[Assessment<'_>], goal: &GtidSet) -> Option<String> {
    missing_by_acker(group, assessments, goal)
        .into_iter()
        .find_map(|(acker, more)| {
            let problem = fitness::blocking_problem(&acker.problems, bloodraven_types::fitness::SiteJob::Donor)?;
            Some(format!(
                "only \"{}\" has {} that clients may have seen committed, and they cannot be fetched from there: {}",
                acker.site.site,
                describe_transactions(&more),
                problem.message
            ))
        })
}

/// Everything that the former primary is known to have committed.
pub(super) fn known_source_transactions(group: &Group, run: &EmergencyFailover) -> GtidSet {
    let status = run
        .source_site
        .as_ref()
        .and_then(|source| fitness::status_of(group, source));
    // Under SemiSync a fenced primary also shows commits that no client saw succeed.
    let status = status
        .filter(|status| durability::wait_count(&group.spec).is_none() && status.server_uuid == run.source_server_uuid);
    let sets = [
        run.source_gtid_set.as_deref(),
        status.and_then(|status| status.gtid_executed.as_deref()),
    ];
    let sets = sets
        .into_iter()
        .flatten()
        .filter_map(|text| text.parse::<GtidSet>().ok());
    sets.fold(GtidSet::new(), |all, set| all.union(&set))
}

/// Whether the site is known to have errant transactions.
pub fn has_errant_transactions(group: &Group, site: &SiteName) -> bool {
    let known = group.status.sites.iter().find(|known| known.name == site.as_str());
    known.is_some_and(|known| known.divergent_gtid.is_some())
}

/// Under asynchronous replication: the lost primary's own transactions that another replica has and `set` lacks. They
/// are fetched only from a replica that would send nothing else. After a failed fetch they are left behind, because no
/// client was guaranteed that they survive a failover.
fn missing_from_replicas(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    let run = group.status.emergency.as_deref()?;
    let primary = run.source_server_uuid?;
    if durability::wait_count(&group.spec).is_some() || run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied) {
        return None;
    }
    let replicas = assessments.iter().filter(|assessment| {
        Some(&assessment.site.site) != run.source_site.as_ref()
            && !has_errant_transactions(group, &assessment.site.site)
            && assessment.is_donor()
    });
    let more = replicas.map(|assessment| (assessment.site.site.clone(), assessment.executed.subtract(set)));
    more.filter(|(_, more)| !more.is_empty() && more.without(primary.as_uuid()).is_empty())
        .max_by_key(|(_, more)| more.count())
}
