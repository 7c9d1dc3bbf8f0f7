//! Which candidate an emergency promotes: the most complete one by what it has received or executed, then
//! `splitBrainPolicy.sitePriorities`, then the order of the spec. Between histories that have parted only an administrator chooses, and a
//! transaction that some server is known to have is not left behind without being named.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{CandidateStatus, EmergencyFailover, EmergencyWaiting, SurveyAnswer, Surveyed};
use bloodraven_types::words::{EmergencyCause, EmergencyWaitReason, Unpromotable};
use bloodraven_types::{Group, ServerUuid, SiteName, SiteRole};

use super::assessment::{Assessment, LONGEST_SET, assess_all, counted, union};
use super::known;
use crate::fitness::{self, code};
use crate::{durability, history};

/// A site that loses its lease within this time after it was opened will most likely do so again.
const SHORTLY: Duration = Duration::from_secs(60);

/// What the survey comes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// This site.
    Promote {
        /// Its name.
        site: SiteName,
        /// Its server.
        server_uuid: ServerUuid,
        /// Everything that it has received or executed: all of it is applied before it is detached.
        goal: GtidSet,
        /// Whether it has applied all of that already.
        applied: bool,
        /// The site that has the part of it which has not reached this one.
        from: Option<SiteName>,
        /// What other servers that answered have, and it has not: left behind.
        left_behind: GtidSet,
    },
    /// None yet.
    Wait(EmergencyWaiting),
}

/// The choice, and what it was made from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// What the survey comes to.
    pub choice: Choice,
    /// What it says of each site.
    pub candidates: Vec<CandidateStatus>,
}

/// Weighs a survey. `stopped` says that promises to the old primary need not be waited for any more; `named` is an administrator's choice,
/// which settles what may be left behind but never which site may be promoted.
pub fn choose(group: &Group, surveyed: &Surveyed, stopped: bool, named: Option<&SiteName>) -> Selection {
    let assessments = assess_all(group, surveyed, stopped);
    let choice = decide(group, &assessments, named);
    let chosen = match &choice {
        Choice::Promote { site, .. } => Some(site),
        Choice::Wait(_) => None,
    };
    let candidates = assessments
        .iter()
        .map(|assessment| status(group, assessment, &assessments, chosen))
        .collect();
    Selection { choice, candidates }
}

fn decide(group: &Group, assessments: &[Assessment<'_>], named: Option<&SiteName>) -> Choice {
    let writable = names(assessments.iter().filter(|assessment| is_writable(assessment)));
    if !writable.is_empty() {
        let detail = format!("no site is promoted beside one that takes writes: {writable}");
        return wait(EmergencyWaitReason::SiteWritable, detail);
    }
    let mut eligible: Vec<(&Assessment<'_>, &GtidSet)> = assessments
        .iter()
        .filter(|assessment| assessment.reason.is_none())
        .filter_map(|assessment| Some((assessment, assessment.all.as_ref()?)))
        .collect();
    let outdated = assessments.iter().filter(|assessment| assessment.is_outdated);
    let mut choosable = outdated
        .filter_map(|assessment| Some((assessment, assessment.all.as_ref()?)))
        .chain(eligible.iter().copied());
    let by_name = named.and_then(|name| choosable.find(|(assessment, _)| assessment.site.site == *name));
    if eligible.is_empty() && by_name.is_none() {
        return no_candidate(group, assessments);
    }
    // A primary whose commits hung has the most transactions, and would hang again. It keeps its role only if no other site can commit.
    let can_commit = |assessment: &Assessment<'_>| {
        !is_blocked_source(group, assessment) && lacks_ackers(group, assessments, assessment).is_none()
    };
    if eligible.iter().any(|(assessment, _)| can_commit(assessment)) {
        eligible.retain(|(assessment, _)| !is_blocked_source(group, assessment));
    }
    let (best, set) = match by_name {
        Some(chosen) => chosen,
        None => match most_complete(group, &eligible) {
            Ok(best) => best,
            Err(()) => return wait(EmergencyWaitReason::IncomparableCandidates, parted(assessments)),
        },
    };
    if by_name.is_none()
        && let Some(waiting) = unsafe_to_commit(group, assessments, best)
    {
        return Choice::Wait(waiting);
    }
    // What could not be had once is left behind by who chooses a site then.
    let run = group.status.emergency.as_deref();
    let was_tried = run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied));
    let rest = match by_name {
        Some(_) if was_tried => None,
        Some(_) | None => known::rest(group, assessments, set),
    };
    let reached = match &rest {
        Some((_, more)) => set.union(more),
        None => set.clone(),
    };
    if by_name.is_none()
        && let Some(waiting) = avoidable_loss(group, assessments, best, &reached)
    {
        // The reason records the failed fetch. With another one it would be repeated, and the advice would show only between attempts.
        let reason = if was_tried {
            EmergencyWaitReason::RelayNotApplied
        } else {
            waiting.reason
        };
        return wait(reason, waiting.detail);
    }
    if by_name.is_none() {
        let supplier = rest
            .as_ref()
            .and_then(|(from, _)| assessments.iter().find(|assessment| assessment.site.site == *from));
        let loss = known::unobtainable(group, assessments, &reached)
            .or_else(|| too_stale(group, supplier.unwrap_or(best), &reached));
        if let Some(loss) = loss {
            return wait(
                EmergencyWaitReason::IncomparableCandidates,
                format!("{loss}; {}", choose_advice(group, best)),
            );
        }
    }
    let (from, goal) = match rest {
        Some((from, more)) => (Some(from), set.union(&more)),
        None => (None, set.clone()),
    };
    let Some(server_uuid) = best.server_uuid else {
        return no_candidate(group, assessments);
    };
    Choice::Promote {
        site: best.site.site.clone(),
        server_uuid,
        applied: best.executed.contains(&goal),
        left_behind: known::ever_seen(assessments)
            .union(&known::committed(group))
            .subtract(&goal),
        goal,
        from,
    }
}

fn is_blocked_source(group: &Group, assessment: &Assessment<'_>) -> bool {
    let run = group.status.emergency.as_deref();
    run.is_some_and(|run| run.commits_blocked && run.source_site.as_ref() == Some(&assessment.site.site))
}

fn choose_advice(group: &Group, site: &Assessment<'_>) -> String {
    format!(
        "to promote it anyway: kubectl bloodraven choose {} {} --accept-loss",
        group.key.name, site.site.site
    )
}

/// Under `SemiSync`: acknowledged writes may be missing, or the new primary could not commit.
fn unsafe_to_commit(group: &Group, assessments: &[Assessment<'_>], best: &Assessment<'_>) -> Option<EmergencyWaiting> {
    let unheard = known::unheard(group, assessments, &best.site.site).map(|waiting| waiting.detail);
    let detail = match (unheard, lacks_ackers(group, assessments, best)) {
        (None, None) => return None,
        (Some(unheard), None) => format!("{unheard}; {}", choose_advice(group, best)),
        (None, Some(lacking)) => format!("{lacking}; repair a site, or {}", durability::async_advice(group)),
        // Accepting the loss alone would give the group a primary that cannot commit.
        (Some(unheard), Some(lacking)) => format!(
            "{unheard}; also, {lacking}; bring a site back, or give up those writes and {}",
            durability::async_advice(group)
        ),
    };
    Some(EmergencyWaiting {
        reason: EmergencyWaitReason::AckersSilent,
        detail,
    })
}

/// Why no commit could succeed on `target` after its promotion. A former primary may be reopened regardless: that moves no role, and its
/// replicas can follow it when they return.
fn lacks_ackers(group: &Group, assessments: &[Assessment<'_>], target: &Assessment<'_>) -> Option<String> {
    let wait_count = durability::wait_count(&group.spec)?;
    if group.status.emergency.as_deref()?.source_site.as_ref() == Some(&target.site.site) {
        return None;
    }
    let others = assessments
        .iter()
        .filter(|other| other.site.site != target.site.site && other.site.role.may_acknowledge());
    let purged: GtidSet = target
        .site
        .purged
        .as_deref()
        .and_then(|set| set.parse().ok())
        .unwrap_or_default();
    let obstacle = |other: &Assessment<'_>| {
        let site = group.site(&other.site.site)?;
        let cause = if other.all.is_none() {
            "is unreachable"
        } else if let Some(error) = &target.site.replication_login_error {
            error
        } else if other.all.as_ref().is_some_and(|all| !all.contains(&purged)) {
            "lacks transactions that the candidate has purged from its binary logs"
        } else if is_blocked_source(group, other) {
            "could not commit"
        } else if durability::could_acknowledge(group, site, &other.problems) {
            return None;
        } else {
            fitness::obstacle(&other.problems, bloodraven_types::fitness::SiteJob::Replica)
                .map_or("needs a reclone", |problem| &problem.message)
        };
        Some(format!("\"{}\": {cause}", site.name))
    };
    let obstacles: Vec<String> = others.clone().filter_map(obstacle).collect();
    let available = others.count() - obstacles.len();
    (available < wait_count as usize).then(|| {
format!(
"no commit could succeed on \"{}\": it needs {wait_count} acknowledgements and {available} sites can give one ({})",
target.site.site,
obstacles.join("; ")
)
})
}

/// The loss, if it is more than `spec.replication.maxDataLossSeconds` allows. `freshest` is the site whose transactions the target ends up with.
fn too_stale(group: &Group, freshest: &Assessment<'_>, goal: &GtidSet) -> Option<String> {
    let limit = group.spec.replication.max_data_loss_seconds?;
    let lost = known::at_source(group, group.status.emergency.as_deref()?).subtract(goal);
    let is_stale = limit == 0 || fitness::has(&freshest.problems, code::STALE);
    (is_stale && !lost.is_empty()).then(|| {
format!(
"the best candidate lacks {} of the lost primary, more than {limit} s of writes (spec.replication.maxDataLossSeconds)",
counted(&lost)
)
})
}

/// The first by preference among those that have everything that any of them has.
fn most_complete<'a, 'b>(
    group: &Group,
    eligible: &[(&'a Assessment<'b>, &'a GtidSet)],
) -> Result<(&'a Assessment<'b>, &'a GtidSet), ()> {
    let everything = union(eligible.iter().map(|(_, set)| *set));
    eligible
        .iter()
        .filter(|(_, set)| set.contains(&everything))
        .min_by_key(|(assessment, _)| preference(group, assessment))
        .copied()
        .ok_or(())
}

/// A primary that is only read-only keeps its role between equals, unless an emergency has opened it a moment ago: it could not keep the
/// write lease, and would lose it again and again. A site that cannot apply what it has received, or that was tried just now in vain, comes last.
/// Else the place in `sitePriorities`, after those the place in the spec.
fn preference(group: &Group, assessment: &Assessment<'_>) -> (u8, usize, usize) {
    let (run, site) = (group.status.emergency.as_deref(), &assessment.site.site);
    let rank = match run {
        _ if assessment.cannot_apply() => 3,
        Some(run) if was_in_vain(run, site) => 3,
        Some(run) if was_too_slow(run, assessment) => 3,
        Some(run) if was_just_opened(group, run, site) => 2,
        Some(run) if run.cause == EmergencyCause::NoWriter && run.source_site.as_ref() == Some(site) => 0,
        Some(_) | None => 1,
    };
    let preferred = group.spec.split_brain_policy.site_priorities.iter();
    let declared = group.spec.sites.iter();
    (
        rank,
        preferred
            .into_iter()
            .position(|name| name == site)
            .unwrap_or(usize::MAX),
        declared
            .into_iter()
            .position(|spec| spec.name == *site)
            .unwrap_or(usize::MAX),
    )
}

/// Whether the emergency before this one has opened this site so shortly before. After a planned failover a restart is the likelier cause.
pub fn was_just_opened(group: &Group, run: &EmergencyFailover, site: &SiteName) -> bool {
    let Ok(Some(last)) = history::failover_record(group) else {
        return false;
    };
    let was_planned = group.run().is_some_and(|planned| history::is_own(planned, &last));
    last.target == *site && !was_planned && run.start_time < last.time.after(SHORTLY)
}

/// Whether this site was chosen last, and the promoter could not reach it, or it could not get or apply everything. Its survey gave every other
/// site a reason.
fn was_in_vain(run: &EmergencyFailover, site: &SiteName) -> bool {
    let tried = |candidate: &CandidateStatus| candidate.name == *site && candidate.reason.is_none();
    let in_vain = matches!(
        run.wait_reason,
        Some(EmergencyWaitReason::TargetUnreachable | EmergencyWaitReason::RelayNotApplied)
    );
    in_vain && run.candidates.iter().any(tried)
}

/// Whether this site was chosen last and still has transactions to apply. A candidate that has applied them all can be promoted at once.
fn was_too_slow(run: &EmergencyFailover, assessment: &Assessment<'_>) -> bool {
    let tried = |candidate: &CandidateStatus| candidate.name == assessment.site.site && candidate.reason.is_none();
    run.wait_reason == Some(EmergencyWaitReason::TargetChanged)
        && run.candidates.iter().any(tried)
        && assessment
            .all
            .as_ref()
            .is_some_and(|all| !assessment.executed.contains(all))
}

/// A candidate that answers but cannot be promoted now may have what the best one has not: then it is waited for, with the
/// loss named. What only a site has that is never promoted cannot be had by waiting.
fn avoidable_loss(
    group: &Group,
    assessments: &[Assessment<'_>],
    best: &Assessment<'_>,
    set: &GtidSet,
) -> Option<EmergencyWaiting> {
    assessments.iter().find_map(|assessment| {
        let reason = match assessment.reason? {
            Unpromotable::ConsentMissing | Unpromotable::PromiseRunning => EmergencyWaitReason::ConsentMissing,
            Unpromotable::InvalidGTID => EmergencyWaitReason::InvalidGTID,
            Unpromotable::Role
            | Unpromotable::Silent
            | Unpromotable::Writable
            | Unpromotable::RelayNotApplied
            | Unpromotable::Recloning
            | Unpromotable::LessPreferred => return None,
        };
        let lost = match &assessment.all {
            Some(all) => all.subtract(set),
            None => GtidSet::new(),
        };
        if assessment.all.is_some() && lost.is_empty() {
            return None;
        }
        let why = assessment.detail.as_deref().unwrap_or("it cannot be promoted now");
        let detail = format!(
            "\"{}\" has {} that \"{}\" has not, and {why}; {}",
            assessment.site.site,
            counted(&lost),
            best.site.site,
            choose_advice(group, best)
        );
        Some(EmergencyWaiting { reason, detail })
    })
}

fn no_candidate(group: &Group, assessments: &[Assessment<'_>]) -> Choice {
    let unwilling: Vec<String> = assessments
        .iter()
        .filter(|assessment| {
            matches!(
                assessment.reason,
                Some(Unpromotable::ConsentMissing | Unpromotable::PromiseRunning)
            )
        })
        .map(told)
        .collect();
    if !unwilling.is_empty() {
        return wait(EmergencyWaitReason::ConsentMissing, unwilling.join("; "));
    }
    let outdated: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.is_outdated)
        .map(told)
        .collect();
    if let Some(first) = assessments.iter().find(|assessment| assessment.is_outdated) {
        let detail = format!(
            "a human must accept what the site lacks: {}; {}",
            outdated.join("; "),
            choose_advice(group, first)
        );
        return wait(EmergencyWaitReason::IncomparableCandidates, detail);
    }
    let reasons: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.site.role == SiteRole::PrimaryCandidate)
        .map(told)
        .collect();
    wait(EmergencyWaitReason::NoCandidate, reasons.join("; "))
}

fn told(assessment: &Assessment<'_>) -> String {
    let reason = assessment.reason.map_or("nothing is known of it", Unpromotable::as_str);
    match &assessment.detail {
        Some(detail) => format!("\"{}\": {reason}: {detail}", assessment.site.site),
        None => format!("\"{}\": {reason}", assessment.site.site),
    }
}

/// Every site that answered, with exactly what no other one has (report B11).
fn parted(assessments: &[Assessment<'_>]) -> String {
    let sites: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.all.is_some())
        .map(|assessment| {
            let extra = extra(assessment, assessments);
            if extra.is_empty() {
                return format!("\"{}\" has nothing of its own", assessment.site.site);
            }
            format!("\"{}\" alone has {}", assessment.site.site, counted(&extra))
        })
        .collect();
    format!(
        "the histories have parted and a human must choose one: {}",
        sites.join("; ")
    )
}

/// What a site has and no other site that answered.
fn extra(assessment: &Assessment<'_>, assessments: &[Assessment<'_>]) -> GtidSet {
    let others = assessments
        .iter()
        .filter(|other| other.site.site != assessment.site.site)
        .filter_map(|other| other.all.as_ref());
    let others = union(others);
    assessment
        .all
        .as_ref()
        .map(|all| all.subtract(&others))
        .unwrap_or_default()
}

fn is_writable(assessment: &Assessment<'_>) -> bool {
    matches!(assessment.site.answer, SurveyAnswer::Answered { writable: true, .. })
}

fn names<'a>(assessments: impl Iterator<Item = &'a Assessment<'a>>) -> String {
    let names: Vec<&str> = assessments.map(|assessment| assessment.site.site.as_str()).collect();
    names.join(", ")
}

fn wait(reason: EmergencyWaitReason, detail: String) -> Choice {
    Choice::Wait(EmergencyWaiting { reason, detail })
}

fn status(
    group: &Group,
    assessment: &Assessment<'_>,
    assessments: &[Assessment<'_>],
    chosen: Option<&SiteName>,
) -> CandidateStatus {
    let extra = extra(assessment, assessments);
    let text = extra.to_string();
    let count = |set: &GtidSet| u64::try_from(set.count()).unwrap_or(u64::MAX);
    let passed_over = chosen.is_some_and(|chosen| *chosen != assessment.site.site);
    CandidateStatus {
        name: assessment.site.site.clone(),
        server_uuid: assessment.server_uuid,
        transaction_count: assessment.all.as_ref().map(count),
        extra_gtid: (!extra.is_empty() && text.len() <= LONGEST_SET).then_some(text),
        extra_transaction_count: (!extra.is_empty()).then(|| count(&extra)),
        reason: match chosen {
            Some(chosen) if *chosen == assessment.site.site => None,
            Some(_) | None => assessment.reason.or(passed_over.then_some(Unpromotable::LessPreferred)),
        },
        detail: assessment.detail.clone(),
        unapplied_gtid: assessment.remembered.to_text(),
        source_delay_seconds: crate::recovery::delay_before_failover(group, &assessment.site.site)
            .or(assessment.site.source_delay_seconds),
    }
}
