//! Tracks the lost primary's writes: the transactions that the next primary must have, and which responses cover every
//! acknowledged transaction.
//!
//! A server that restarts discards the transactions that it had received but not applied. A site's response therefore
//! covers everything it acknowledged only if its server has the start time that the in-sync set records, its receiver has reached a
//! source, and no transaction that an earlier survey saw there is missing.

use bloodraven_group::durability::{self, Quorum};
use bloodraven_group::fitness;
use bloodraven_group::run::follow_up;
use bloodraven_gtid::{GtidSet, ParseGtidError};
use bloodraven_types::emergency::{AckersHeard, CandidateStatus, EmergencyFailover, Surveyed};
use bloodraven_types::released_text::SHUT_DOWN;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName};

use super::assessment::{Assessment, Survey, describe_transactions, union};

fn records_shutdown(candidates: &[CandidateStatus]) -> bool {
    candidates.iter().any(CandidateStatus::has_unfenced_shutdown)
}

/// Whether an emergency failover has recorded that it must wait for the last transaction of this site's shutdown.
pub fn waits_for_shutdown(group: &Group, site: &SiteName) -> bool {
    let run = group.status.emergency.as_deref();
    run.is_some_and(|run| run.is_live() && run.source_site.as_ref() == Some(site) && records_shutdown(&run.candidates))
}

/// Adds a shutdown that may have confirmed missing commits to the former primary's entry, so that it outlasts the sidecar that reported it.
pub(super) fn with_shutdown(survey: &Survey<'_>, mut candidate: CandidateStatus) -> CandidateStatus {
    let run = survey.group.status.emergency.as_deref();
    if run.and_then(|run| run.source_site.as_ref()) == Some(&candidate.name) && may_lack_shutdown_commits(survey) {
        let rest = candidate.detail.map(|detail| format!("; {detail}")).unwrap_or_default();
        candidate.detail = Some(format!("{SHUT_DOWN}{rest}"));
        candidate.unfenced_shutdown = true;
    }
    candidate
}

/// Whether a survey has found something that a later one might not.
pub(super) fn has_new_evidence(now: &[CandidateStatus], recorded: &[CandidateStatus]) -> bool {
    has_new_unapplied(now, recorded) || records_shutdown(now) != records_shutdown(recorded)
}

/// Whether a shutdown may have confirmed a commit that no acker has. An acker with the last transaction has the earlier ones too.
fn may_lack_shutdown_commits(survey: &Survey<'_>) -> bool {
    let mut sites = survey.sites.iter();
    let Some(shutdown) = sites.find_map(|site| fitness::find_problem(&site.problems, ProblemCode::ConfirmedByShutdown))
    else {
        let run = survey.group.status.emergency.as_deref().filter(|_| !survey.is_forecast);
        return run.is_some_and(|run| records_shutdown(&run.candidates));
    };
    let last = shutdown.gtid_set.as_deref().and_then(|set| set.parse::<GtidSet>().ok());
    last.is_none_or(|last| !required_transactions(survey).contains(&last))
}

/// Whether the site's response includes every transaction that it ever acknowledged.
fn has_complete_history(assessment: &Assessment<'_>) -> bool {
    assessment.received_or_executed.is_some()
        && assessment.remembered.unapplied.is_some()
        && assessment.remembered.missing.is_empty()
}

/// Whether a survey saw unapplied transactions, which a restart would lose, that the status does not record yet.
fn has_new_unapplied(now: &[CandidateStatus], recorded: &[CandidateStatus]) -> bool {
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
    let quorum = durability::quorum(group, run.source_site.as_ref()?, run.source_server_uuid?)?;
    let survey = Survey::new(group, surveyed, true);
    let quorum = with_unlisted_ackers(&survey, quorum);
    if may_lack_shutdown_commits(&survey) && intact_primary(&survey).is_none()
        || check_committed_present(&survey).is_some()
        || !survey.history.is_primary(run.source_server_uuid?)
    {
        return None;
    }
    let heard: Vec<SiteName> = survey
        .sites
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
fn committed_transactions(group: &Group) -> Option<Result<GtidSet, ParseGtidError>> {
    group.spec.wait_count()?;
    let run = group.status.emergency.as_deref()?;
    let in_force = group.status.semi_sync.as_ref()?.in_force?;
    let same = Some(in_force.server_uuid) == run.source_server_uuid;
    run.source_gtid_set.as_deref().filter(|_| same).map(str::parse)
}

/// Describes the [`committed_transactions`] that no site has. The server that acknowledged them has restarted since, and
/// the others never received them.
fn check_committed_present(survey: &Survey<'_>) -> Option<String> {
    let gone = match committed_transactions(survey.group)? {
        Ok(committed) => committed.subtract(&union(survey.sites.iter().map(|site| &site.data))),
        Err(error) => return Some(format!("cannot parse status.emergency.sourceGtidSet: {error}")),
    };
    (!gone.is_empty()).then(|| {
        format!(
            "the primary committed {} that no reachable site has",
            describe_transactions(&gone)
        )
    })
}

/// The lost primary's site and, if it is known, its server.
fn lost_primary<'a>(survey: &'a Survey<'_>) -> Option<(&'a SiteName, Option<ServerUuid>)> {
    let run = survey.group.status.emergency.as_deref()?;
    let recorded = survey
        .history
        .primary()
        .map(|primary| (&primary.site, Some(primary.server_uuid)));
    recorded.or_else(|| Some((run.source_site.as_ref()?, run.source_server_uuid)))
}

fn quorum(survey: &Survey<'_>) -> Option<Quorum> {
    let (site, server) = lost_primary(survey)?;
    Some(with_unlisted_ackers(
        survey,
        durability::quorum(survey.group, site, server?)?,
    ))
}

/// Whether the run's source may have acknowledged writes without a second copy.
pub(super) fn was_unprotected(group: &Group, run: &EmergencyFailover) -> bool {
    run.source_server_uuid
        .is_none_or(|server| durability::recorded_count(group, server) == 0)
}

/// Adds the sites that were configured to acknowledge behind the status's back. The recipient of a clone has been cut off
/// since before its data was discarded.
fn with_unlisted_ackers(survey: &Survey<'_>, quorum: Quorum) -> Quorum {
    let unlisted = survey.sites.iter().filter(|site| {
        fitness::has_problem(&site.problems, ProblemCode::UnlistedAcknowledger) && site.received_or_executed.is_some()
    });
    unlisted.fold(quorum, |quorum, site| quorum.including(&site.site.site))
}

/// The last primary, if it responds and has lost nothing. It then has every acknowledged transaction.
fn intact_primary<'a>(survey: &'a Survey<'a>) -> Option<&'a Assessment<'a>> {
    let primary = survey
        .sites
        .iter()
        .find(|site| site.is_last_primary && site.is_sound())?;
    // Without a recorded promotion, the role may since have moved to a site whose writes this one does not have.
    let was_last = survey.history.is_recorded()
        || follow_up::last_failover_target(survey.group).is_none_or(|last| last == primary.site.site);
    was_last.then_some(primary)
}

/// Whether `goal` has every transaction that the last primary ever committed, according to that server itself.
pub(super) fn covers_intact_primary(group: &Group, surveyed: &Surveyed, goal: &GtidSet) -> bool {
    let survey = Survey::new(group, surveyed, true);
    intact_primary(&survey).is_some_and(|primary| {
        goal.contains(&primary.executed) && !fitness::has_problem(&primary.problems, ProblemCode::NotCrashSafe)
    })
}

/// The transactions that only an administrator may give up: those from before the last promotion, and under `SemiSync`
/// all that may have been acknowledged.
pub(super) fn required_transactions(survey: &Survey<'_>) -> GtidSet {
    // A change to `Async` or a lone primary ends the wait for members that are down. The others still have to pass on what they
    // acknowledged.
    let without_quorum = || {
        let (site, server) = lost_primary(survey)?;
        let in_force = (survey.group.status.semi_sync.as_ref()).and_then(|status| status.in_force);
        let was_promised = survey.group.spec.wait_count().is_some() || Some(in_force?.server_uuid) == server;
        was_promised.then(|| durability::possible_ackers(survey.group, site))
    };
    let ackers = quorum(survey)
        .map(|quorum| quorum.ackers)
        .or_else(without_quorum)
        .unwrap_or_default();
    let ackers = ackers.iter().filter_map(|name| survey.site(name));
    // An unsound site may have GTIDs that the primary never assigned.
    let acknowledged = ackers.map(|site| match intact_primary(survey).filter(|_| !site.is_sound()) {
        Some(primary) => site.in_history.intersect(&primary.data),
        None => site.in_history.clone(),
    });
    // `check_committed_present` stops the failover if this set cannot be parsed.
    let committed = committed_transactions(survey.group).and_then(Result::ok);
    let sets = acknowledged.chain(committed);
    sets.fold(survey.history.inherited(), |all, set| all.union(&set))
}

/// Explains why an acknowledged transaction may be missing from `goal`: too few ackers gave a complete response, and
/// the last primary's own set does not settle the question (X-ACK-01).
pub(super) fn check_acker_coverage(survey: &Survey<'_>, goal: &GtidSet) -> Option<String> {
    if let Some(gone) = check_committed_present(survey) {
        return Some(gone);
    }
    survey.group.spec.wait_count()?;
    let Some(quorum) = quorum(survey) else {
        let (site, _) = lost_primary(survey)?;
        let has_everything = intact_primary(survey).is_some_and(|primary| goal.contains(&primary.executed));
        return (!has_everything)
            .then(|| format!("\"{site}\" is alone, so it may have the only copy of acknowledged writes"));
    };
    let unknown: Vec<String> = quorum
        .ackers
        .iter()
        .filter(|site| !survey.site(site).is_some_and(has_complete_history))
        .map(|site| describe_incomplete_acker(survey.group, site, survey.site(site)))
        .collect();
    // A primary that does not flush its commits can lose acknowledged ones in a crash, and only its ackers show that.
    let ackers = quorum.ackers.iter().filter_map(|site| survey.site(site));
    let is_confirmed = ackers.filter(|site| site.standing.is_some()).count() >= quorum.needed;
    let has_everything = intact_primary(survey).is_some_and(|primary| {
        let is_crash_safe = !fitness::has_problem(&primary.problems, ProblemCode::NotCrashSafe);
        goal.contains(&primary.executed) && (is_crash_safe || is_confirmed)
    });
    if !has_everything && may_lack_shutdown_commits(survey) {
        return Some(SHUT_DOWN.to_owned());
    }
    (!has_everything && quorum.ackers.len() - unknown.len() < quorum.needed).then(|| {
        format!(
            "writes were acknowledged by {} of {} sites, and the transactions received by these sites are unknown: {}",
            quorum.wait_count,
            quorum.ackers.len(),
            unknown.join(", ")
        )
    })
}

fn describe_incomplete_acker(group: &Group, site: &SiteName, assessment: Option<&Assessment<'_>>) -> String {
    match assessment.filter(|assessment| assessment.received_or_executed.is_some()) {
        Some(assessment) if !assessment.remembered.missing.is_empty() => format!(
            "{site} (its server restarted and lacks {} that it had received)",
            describe_transactions(&assessment.remembered.missing)
        ),
        Some(assessment) if assessment.may_have_restarted(group) => format!(
            "{site} (its server has restarted since it was last seen to have caught up, so its relay log may be incomplete)"
        ),
        Some(_) => format!(
            "{site} (its server or its receiver was restarted and has not reached a source since, so its relay log may be incomplete)"
        ),
        None => site.to_string(),
    }
}

/// Everything that the former primary is known to have committed.
pub(super) fn known_source_transactions(group: &Group, run: &EmergencyFailover) -> GtidSet {
    let status = run
        .source_site
        .as_ref()
        .and_then(|source| fitness::status_of(group, source));
    // Under SemiSync a fenced primary also shows commits that no client saw succeed.
    let status = status.filter(|status| was_unprotected(group, run) && status.server_uuid == run.source_server_uuid);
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
