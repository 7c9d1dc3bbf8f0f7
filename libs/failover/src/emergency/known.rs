//! What is known of the lost primary's writes: whose answers tell of everything that was acknowledged, and who has what a target lacks.
//!
//! A server that starts drops what it had received and not applied. So a site's answer tells of everything that it acknowledged only when
//! its receiver has heard of a source since that start, and only while nothing is missing that an earlier look has seen there.

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{AckersHeard, CandidateStatus, EmergencyFailover, EmergencyWaiting, Surveyed};
use bloodraven_types::words::EmergencyWaitReason;
use bloodraven_types::{Group, ServerUuid, SiteName};

use super::assessment::{Assessment, assess_all, counted, union};
use crate::{durability, fitness, healing};

/// Whether the site's answer tells of everything that it ever acknowledged.
fn tells_all(assessment: &Assessment<'_>) -> bool {
    assessment.all.is_some() && assessment.remembered.unapplied.is_some() && assessment.remembered.missing.is_empty()
}

/// Whether a look has seen anything that a server could lose and the record does not say yet.
pub(super) fn remembers_more(now: &[CandidateStatus], recorded: &[CandidateStatus]) -> bool {
    let set = |candidate: &CandidateStatus| candidate.unapplied_gtid.as_deref()?.parse::<GtidSet>().ok();
    now.iter().any(|candidate| {
        let before = recorded
            .iter()
            .find(|before| before.name == candidate.name)
            .and_then(set);
        set(candidate).is_some_and(|now| before.is_none_or(|before| !before.contains(&now)))
    })
}

/// Everything that any site has, or was seen to have in this emergency.
pub(super) fn ever_seen(assessments: &[Assessment<'_>]) -> GtidSet {
    let now = union(assessments.iter().filter_map(|assessment| assessment.all.as_ref()));
    let before = assessments
        .iter()
        .filter_map(|assessment| assessment.remembered.unapplied.as_ref());
    now.union(&union(before))
}

/// The ackers that answered, when everything that was ever acknowledged is in their sets.
pub(super) fn heard(group: &Group, surveyed: &Surveyed) -> Option<AckersHeard> {
    let run = group.status.emergency.as_deref()?;
    let quorum = durability::revocable(group, run.source_site.as_ref()?, run.source_server_uuid?)?;
    let assessments = assess_all(group, surveyed, true);
    if gone(group, &assessments).is_some() {
        return None;
    }
    let heard: Vec<SiteName> = assessments
        .iter()
        .filter(|assessment| tells_all(assessment) && quorum.ackers.contains(&assessment.site.site))
        .map(|assessment| assessment.site.site.clone())
        .collect();
    (heard.len() >= quorum.needed).then(|| AckersHeard {
        heard,
        ackers: u32::try_from(quorum.ackers.len()).unwrap_or(u32::MAX),
        wait_count: quorum.wait_count,
    })
}

/// What the lost primary was seen to have committed while its commits waited for acknowledgements: all of it was acknowledged.
pub(super) fn committed(group: &Group) -> GtidSet {
    let set = || {
        durability::wait_count(&group.spec)?;
        let run = group.status.emergency.as_deref()?;
        let in_force = group.status.semi_sync.as_ref()?.in_force?;
        let same = Some(in_force.server_uuid) == run.source_server_uuid;
        run.source_gtid_set.as_deref().filter(|_| same)?.parse().ok()
    };
    set().unwrap_or_default()
}

/// Where no site has that any more, the server that had acknowledged it has started anew since, and the others have never received it.
fn gone(group: &Group, assessments: &[Assessment<'_>]) -> Option<EmergencyWaiting> {
    let gone = committed(group).subtract(&union(
        assessments.iter().filter_map(|assessment| assessment.all.as_ref()),
    ));
    (!gone.is_empty()).then(|| EmergencyWaiting {
        reason: EmergencyWaitReason::AckersSilent,
        detail: format!(
            "the primary had committed {}, and no site that answers has that",
            counted(&gone)
        ),
    })
}

/// So few ackers tell of everything they acknowledged that some of it may be nowhere else. The old primary itself knows everything, when
/// it answers (X-ACK-01).
pub(super) fn unheard(group: &Group, assessments: &[Assessment<'_>], target: &SiteName) -> Option<EmergencyWaiting> {
    let run = group.status.emergency.as_deref()?;
    let source = run.source_site.as_ref()?;
    if let Some(gone) = gone(group, assessments) {
        return Some(gone);
    }
    let quorum = durability::quorum(group, source)?;
    let of = |site: &SiteName| assessments.iter().find(|assessment| assessment.site.site == *site);
    let unknown: Vec<String> = quorum
        .ackers
        .iter()
        .filter(|site| !of(site).is_some_and(tells_all))
        .map(|site| untold(site, of(site)))
        .collect();
    let knows_itself = of(source).is_some_and(|assessment| {
        let same = run
            .source_server_uuid
            .is_none_or(|server| assessment.server_uuid == Some(server));
        let reaches_target = target == source || assessment.is_donor() && !is_cut_from_replicas(group, run);
        assessment.all.is_some() && same && reaches_target
    });
    // The role may have gone on from there since, to a site whose writes it does not know.
    let was_last = healing::last_failover_target(group).is_none_or(|last| last == *source);
    if (was_last && knows_itself) || quorum.ackers.len() - unknown.len() >= quorum.needed {
        return None;
    }
    Some(EmergencyWaiting {
        reason: EmergencyWaitReason::AckersSilent,
        detail: format!(
            "writes were acknowledged by {} of {} sites, and it is not known what these had: {}",
            quorum.wait_count,
            quorum.ackers.len(),
            unknown.join(", ")
        ),
    })
}

fn untold(site: &SiteName, assessment: Option<&Assessment<'_>>) -> String {
    match assessment.filter(|assessment| assessment.all.is_some()) {
        Some(assessment) if !assessment.remembered.missing.is_empty() => format!(
            "{site} (its server has started anew and lacks {} that it had received)",
            counted(&assessment.remembered.missing)
        ),
        Some(_) => format!(
            "{site} (its server or its receiver was restarted and has not reached a source since, so its relay log may be incomplete)"
        ),
        None => site.to_string(),
    }
}

/// What `set` lacks of the lost primary's writes and one site has, and which site that is: the target gets it from there.
pub(super) fn rest(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    still_at_source(group, assessments, set)
        .or_else(|| acknowledged(group, assessments, set))
        .or_else(|| surviving(group, assessments, set))
}

/// Whether the former primary's commits waited for acknowledgements in vain: then no replica can fetch anything from it either.
fn is_cut_from_replicas(group: &Group, run: &EmergencyFailover) -> bool {
    run.commits_blocked && durability::wait_count(&group.spec).is_some()
}

/// What the old primary itself has, where it answers and has everything that the target has. Left to it when a try at that came to
/// nothing.
fn still_at_source(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    let run = group.status.emergency.as_deref()?;
    if run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied) || is_cut_from_replicas(group, run) {
        return None;
    }
    let source = assessments
        .iter()
        .find(|assessment| Some(&assessment.site.site) == run.source_site.as_ref())?;
    let more = source.executed.subtract(set);
    (source.all.is_some() && source.is_donor() && source.executed.contains(set) && !more.is_empty())
        .then(|| (source.site.site.clone(), more))
}

/// The fit acker that has most of the acknowledged transactions that `set` lacks, and those transactions.
fn acknowledged(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    let donors = only_at_ackers(group, assessments, set)
        .into_iter()
        .filter(|(acker, _)| acker.is_donor());
    // A delayed replica has to give up its delay, so it comes last among equals.
    let (acker, more) = donors.max_by_key(|(acker, more)| (more.count(), acker.site.source_delay_seconds.is_none()))?;
    Some((acker.site.site.clone(), more))
}

/// Each acker that has transactions of the old primary which `set` lacks, with those transactions.
fn only_at_ackers<'a, 'b>(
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
    // What a follower wrote itself was never acknowledged. Everything else counts: the primary may have been lost before the topology
    // manager saw its server, or that it was the primary.
    let followers = assessments
        .iter()
        .filter(|assessment| Some(&assessment.site.site) != source);
    let own: Vec<ServerUuid> = followers.filter_map(|assessment| assessment.server_uuid).collect();
    let lacking = |assessment: &'a Assessment<'b>| {
        let all = assessment.all.clone()?;
        let acknowledged = own.iter().fold(all, |all, own| all.without(own.as_uuid()));
        let more = acknowledged.subtract(set);
        (!more.is_empty()).then_some((assessment, more))
    };
    let ackers = assessments
        .iter()
        .filter(|assessment| quorum.ackers.contains(&assessment.site.site));
    ackers.filter_map(lacking).collect()
}

/// Acknowledged transactions that `goal` lacks and that only a site has which is unfit to pass them on.
pub(super) fn unobtainable(group: &Group, assessments: &[Assessment<'_>], goal: &GtidSet) -> Option<String> {
    only_at_ackers(group, assessments, goal)
        .into_iter()
        .find_map(|(acker, more)| {
            let problem = fitness::obstacle(&acker.problems, bloodraven_types::fitness::SiteJob::Donor)?;
            Some(format!(
                "only \"{}\" has {} that clients may have seen committed, and they cannot be fetched from there: {}",
                acker.site.site,
                counted(&more),
                problem.message
            ))
        })
}

/// Everything that the former primary is known to have committed.
pub(super) fn at_source(group: &Group, run: &EmergencyFailover) -> GtidSet {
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

/// Whether the site is known to hold what the primary had not.
pub fn has_parted(group: &Group, site: &SiteName) -> bool {
    let known = group.status.sites.iter().find(|known| known.name == site.as_str());
    known.is_some_and(|known| known.divergent_gtid.is_some())
}

/// What any other follower still has of the lost primary's own transactions and `set` lacks, where commits wait for no acknowledgement. It
/// is fetched from one that has no other transactions to give, and left behind when a try at that failed: no client was promised that it
/// lasts.
fn surviving(group: &Group, assessments: &[Assessment<'_>], set: &GtidSet) -> Option<(SiteName, GtidSet)> {
    let run = group.status.emergency.as_deref()?;
    let primary = run.source_server_uuid?;
    if durability::wait_count(&group.spec).is_some() || run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied) {
        return None;
    }
    let followers = assessments.iter().filter(|assessment| {
        Some(&assessment.site.site) != run.source_site.as_ref()
            && !has_parted(group, &assessment.site.site)
            && assessment.is_donor()
    });
    let more = followers.map(|assessment| (assessment.site.site.clone(), assessment.executed.subtract(set)));
    more.filter(|(_, more)| !more.is_empty() && more.without(primary.as_uuid()).is_empty())
        .max_by_key(|(_, more)| more.count())
}
