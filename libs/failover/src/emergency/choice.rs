//! Selects the candidate that an emergency failover promotes.
//!
//! The candidate with the most complete set of received or executed transactions wins. Ties are broken by
//! `splitBrainPolicy.sitePriorities`, then by the order in the spec. Only an administrator chooses between diverged
//! histories, and every transaction that is known to be left behind is reported.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{CandidateStatus, EmergencyFailover, EmergencyWaiting, SurveyAnswer, Surveyed};
use bloodraven_types::enums::{EmergencyCause, EmergencyWaitReason, Unpromotable};
use bloodraven_types::{Group, ServerUuid, SiteName, SiteRole};

use super::assessment::{Assessment, MAX_GTID_SET_BYTES, assess_all, describe_transactions, union};
use super::known;
use crate::durability;
use crate::fitness::{self, code};
use crate::status::history;

/// A site that loses its lease this soon after its promotion will probably lose the lease again.
const REPEATED_LOSS_WINDOW: Duration = Duration::from_secs(60);

/// The decision made from a survey.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Promote this site.
    Promote {
        /// The target site.
        site: SiteName,
        /// The target's server.
        server_uuid: ServerUuid,
        /// The transactions that the target must apply before it is detached, including all that it has received.
        goal: GtidSet,
        /// Whether the target has already applied `goal`.
        applied: bool,
        /// The site from which the target fetches the part of `goal` that it lacks.
        from: Option<SiteName>,
        /// Transactions that other servers are known to have and that the target will not get.
        left_behind: GtidSet,
    },
    /// No site can be promoted yet.
    Wait(EmergencyWaiting),
}

/// The choice, and the assessments that led to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The decision.
    pub choice: Choice,
    /// The assessment of each site.
    pub candidates: Vec<CandidateStatus>,
}

/// Chooses a target from a survey.
///
/// `stopped` means that promises to the former primary no longer have to expire first. `named` is an administrator's
/// choice: it accepts data loss, but never makes an ineligible site eligible.
pub fn choose_target(group: &Group, surveyed: &Surveyed, stopped: bool, named: Option<&SiteName>) -> Selection {
    let assessments = assess_all(group, surveyed, stopped);
    let choice = decide_choice(group, &assessments, named);
    let chosen = match &choice {
        Choice::Promote { site, .. } => Some(site),
        Choice::Wait(_) => None,
    };
    let candidates = assessments
        .iter()
        .map(|assessment| candidate_status(group, assessment, &assessments, chosen))
        .collect();
    Selection { choice, candidates }
}

fn decide_choice(group: &Group, assessments: &[Assessment<'_>], named: Option<&SiteName>) -> Choice {
    let writable = join_site_names(assessments.iter().filter(|assessment| is_writable(assessment)));
    if !writable.is_empty() {
        let detail = format!("cannot promote a site while another site is writable: {writable}");
        return wait(EmergencyWaitReason::SiteWritable, detail);
    }
    let mut eligible: Vec<(&Assessment<'_>, &GtidSet)> = assessments
        .iter()
        .filter(|assessment| assessment.reason.is_none())
        .filter_map(|assessment| Some((assessment, assessment.received_or_executed.as_ref()?)))
        .collect();
    let outdated = assessments.iter().filter(|assessment| assessment.is_only_missing_data);
    let mut choosable = outdated
        .filter_map(|assessment| Some((assessment, assessment.received_or_executed.as_ref()?)))
        .chain(eligible.iter().copied());
    let by_name = named.and_then(|name| choosable.find(|(assessment, _)| assessment.site.site == *name));
    if eligible.is_empty() && by_name.is_none() {
        return wait_without_candidate(group, assessments);
    }
    // A primary whose commits hung has the most transactions, and would hang again. It keeps its role only if no other
    // site can commit.
    let can_commit = |assessment: &Assessment<'_>| {
        !is_blocked_source(group, assessment) && describe_missing_ackers(group, assessments, assessment).is_none()
    };
    if eligible.iter().any(|(assessment, _)| can_commit(assessment)) {
        eligible.retain(|(assessment, _)| !is_blocked_source(group, assessment));
    }
    let (best, set) = match by_name {
        Some(chosen) => chosen,
        None => match find_most_complete(group, &eligible) {
            Ok(best) => best,
            Err(()) => {
                return wait(
                    EmergencyWaitReason::IncomparableCandidates,
                    describe_divergence(assessments),
                );
            }
        },
    };
    if by_name.is_none()
        && let Some(waiting) = check_semi_sync_safety(group, assessments, best)
    {
        return Choice::Wait(waiting);
    }
    // If a fetch has already failed, an administrator's choice leaves those transactions behind.
    let run = group.status.emergency.as_deref();
    let was_tried = run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied));
    let rest = match by_name {
        Some(_) if was_tried => None,
        Some(_) | None => known::find_donor(group, assessments, set),
    };
    let reached = match &rest {
        Some((_, more)) => set.union(more),
        None => set.clone(),
    };
    if by_name.is_none()
        && let Some(waiting) = check_avoidable_loss(group, assessments, best, &reached)
    {
        // This wait reason records the failed fetch. Replacing it would repeat the fetch, and the advice would only be
        // visible between attempts.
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
        let loss = known::describe_unfetchable(group, assessments, &reached)
            .or_else(|| describe_excess_loss(group, supplier.unwrap_or(best), &reached));
        if let Some(loss) = loss {
            return wait(
                EmergencyWaitReason::IncomparableCandidates,
                format!("{loss}; {}", force_promotion_advice(group, best)),
            );
        }
    }
    let (from, goal) = match rest {
        Some((from, more)) => (Some(from), set.union(&more)),
        None => (None, set.clone()),
    };
    let Some(server_uuid) = best.server_uuid else {
        return wait_without_candidate(group, assessments);
    };
    Choice::Promote {
        site: best.site.site.clone(),
        server_uuid,
        applied: best.executed.contains(&goal),
        left_behind: known::all_seen_transactions(assessments)
            .union(&known::known_committed_transactions(group))
            .subtract(&goal),
        goal,
        from,
    }
}

fn is_blocked_source(group: &Group, assessment: &Assessment<'_>) -> bool {
    let run = group.status.emergency.as_deref();
    run.is_some_and(|run| run.commits_blocked && run.source_site.as_ref() == Some(&assessment.site.site))
}

fn force_promotion_advice(group: &Group, site: &Assessment<'_>) -> String {
    format!(
        "to promote it anyway: kubectl bloodraven choose {} {} --accept-loss",
        group.key.name, site.site.site
    )
}

/// The reason to wait under `SemiSync`: acknowledged writes may be missing, or the new primary could not commit.
fn check_semi_sync_safety(
    group: &Group,
    assessments: &[Assessment<'_>],
    best: &Assessment<'_>,
) -> Option<EmergencyWaiting> {
    let unheard = known::check_acker_coverage(group, assessments, &best.site.site).map(|waiting| waiting.detail);
    let detail = match (unheard, describe_missing_ackers(group, assessments, best)) {
        (None, None) => return None,
        (Some(unheard), None) => format!("{unheard}; {}", force_promotion_advice(group, best)),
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

/// Explains why no commit could succeed on `target` after its promotion. A former primary is exempt: making it writable
/// again does not move the role, and its replicas can reconnect when they return.
fn describe_missing_ackers(group: &Group, assessments: &[Assessment<'_>], target: &Assessment<'_>) -> Option<String> {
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
        let cause = if other.received_or_executed.is_none() {
            "is unreachable"
        } else if let Some(error) = &target.site.replication_login_error {
            error
        } else if other
            .received_or_executed
            .as_ref()
            .is_some_and(|all| !all.contains(&purged))
        {
            "lacks transactions that the candidate has purged from its binary logs"
        } else if is_blocked_source(group, other) {
            "could not commit"
        } else if durability::could_acknowledge(group, site, &other.problems) {
            return None;
        } else {
            fitness::blocking_problem(&other.problems, bloodraven_types::fitness::SiteJob::Replica)
                .map_or("needs a reclone", |problem| &problem.message)
        };
        Some(format!("\"{}\": {cause}", site.name))
    };
    let obstacles: Vec<String> = others.clone().filter_map(obstacle).collect();
    let available = others.count() - obstacles.len();
    (available < wait_count as usize).then(|| {
        format!(
            "no commit could succeed on \"{}\": it needs {wait_count} acknowledgements and only {available} sites can \
             acknowledge ({})",
            target.site.site,
            obstacles.join("; ")
        )
    })
}

/// Describes the data loss if it exceeds `spec.replication.maxDataLossSeconds`. `freshest` is the site whose
/// transactions the target ends up with.
fn describe_excess_loss(group: &Group, freshest: &Assessment<'_>, goal: &GtidSet) -> Option<String> {
    let limit = group.spec.replication.max_data_loss_seconds?;
    let lost = known::known_source_transactions(group, group.status.emergency.as_deref()?).subtract(goal);
    let is_stale = limit == 0 || fitness::has_problem(&freshest.problems, code::STALE);
    (is_stale && !lost.is_empty()).then(|| {
        format!(
            "the best candidate lacks {} from the lost primary, more than {limit} s of writes \
             (spec.replication.maxDataLossSeconds)",
            describe_transactions(&lost)
        )
    })
}

/// The most preferred of the candidates whose GTID set contains those of all the others.
fn find_most_complete<'a, 'b>(
    group: &Group,
    eligible: &[(&'a Assessment<'b>, &'a GtidSet)],
) -> Result<(&'a Assessment<'b>, &'a GtidSet), ()> {
    let everything = union(eligible.iter().map(|(_, set)| *set));
    eligible
        .iter()
        .filter(|(_, set)| set.contains(&everything))
        .min_by_key(|(assessment, _)| preference_key(group, assessment))
        .copied()
        .ok_or(())
}

/// A candidate's sort key. The fields are compared in the order in which they are declared.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    rank: u8,
    /// The index in `sitePriorities`.
    priority: usize,
    /// The index in `spec.sites`.
    position: usize,
}

/// The sort key for equally complete candidates; the lowest wins.
///
/// A primary that is merely read-only keeps its role, unless an emergency failover has just promoted it: then it could
/// not keep the write lease, and would lose it repeatedly. A site that cannot apply its relay log, or whose last
/// attempt failed, ranks last. Remaining ties are broken by `sitePriorities`, then by the order in the spec.
fn preference_key(group: &Group, assessment: &Assessment<'_>) -> Preference {
    let (run, site) = (group.status.emergency.as_deref(), &assessment.site.site);
    let rank = match run {
        _ if assessment.has_failed_applier() => 3,
        Some(run) if has_failed_attempt(run, site) => 3,
        Some(run) if was_too_slow(run, assessment) => 3,
        Some(run) if was_just_promoted(group, run, site) => 2,
        Some(run) if run.cause == EmergencyCause::NoWriter && run.source_site.as_ref() == Some(site) => 0,
        Some(_) | None => 1,
    };
    let preferred = group.spec.split_brain_policy.site_priorities.iter();
    let declared = group.spec.sites.iter();
    Preference {
        rank,
        priority: preferred
            .into_iter()
            .position(|name| name == site)
            .unwrap_or(usize::MAX),
        position: declared
            .into_iter()
            .position(|spec| spec.name == *site)
            .unwrap_or(usize::MAX),
    }
}

/// Whether the previous emergency failover promoted this site shortly before `run` started. A planned failover does not
/// count, because a restart is then the more likely cause.
pub fn was_just_promoted(group: &Group, run: &EmergencyFailover, site: &SiteName) -> bool {
    let Ok(Some(last)) = history::failover_record(group) else {
        return false;
    };
    let was_planned = group
        .run()
        .is_some_and(|planned| history::is_own_record(planned, &last));
    last.target == *site && !was_planned && run.start_time < last.time.after(REPEATED_LOSS_WINDOW)
}

/// Whether this site was the last target, and was unreachable for the promoter or failed to fetch or apply its
/// transactions. The last target is the only candidate to which the survey gave no reason.
fn has_failed_attempt(run: &EmergencyFailover, site: &SiteName) -> bool {
    let tried = |candidate: &CandidateStatus| candidate.name == *site && candidate.reason.is_none();
    let has_failed = matches!(
        run.wait_reason,
        Some(EmergencyWaitReason::TargetUnreachable | EmergencyWaitReason::RelayNotApplied)
    );
    has_failed && run.candidates.iter().any(tried)
}

/// Whether this site was chosen last and still has transactions to apply. A candidate that has applied them all can be
/// promoted at once.
fn was_too_slow(run: &EmergencyFailover, assessment: &Assessment<'_>) -> bool {
    let tried = |candidate: &CandidateStatus| candidate.name == assessment.site.site && candidate.reason.is_none();
    run.wait_reason == Some(EmergencyWaitReason::TargetChanged)
        && run.candidates.iter().any(tried)
        && assessment
            .received_or_executed
            .as_ref()
            .is_some_and(|all| !assessment.executed.contains(all))
}

/// Waits, and reports the potential loss, if a candidate that responds but cannot be promoted yet may have transactions
/// that the best candidate lacks. Sites that are never promoted are ignored, because waiting would not recover their
/// transactions.
fn check_avoidable_loss(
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
        let lost = match &assessment.received_or_executed {
            Some(all) => all.subtract(set),
            None => GtidSet::new(),
        };
        if assessment.received_or_executed.is_some() && lost.is_empty() {
            return None;
        }
        let why = assessment.detail.as_deref().unwrap_or("it cannot be promoted now");
        let detail = format!(
            "\"{}\" has {} that \"{}\" lacks, and {why}; {}",
            assessment.site.site,
            describe_transactions(&lost),
            best.site.site,
            force_promotion_advice(group, best)
        );
        Some(EmergencyWaiting { reason, detail })
    })
}

fn wait_without_candidate(group: &Group, assessments: &[Assessment<'_>]) -> Choice {
    let unwilling: Vec<String> = assessments
        .iter()
        .filter(|assessment| {
            matches!(
                assessment.reason,
                Some(Unpromotable::ConsentMissing | Unpromotable::PromiseRunning)
            )
        })
        .map(describe_obstacle)
        .collect();
    if !unwilling.is_empty() {
        return wait(EmergencyWaitReason::ConsentMissing, unwilling.join("; "));
    }
    let outdated: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.is_only_missing_data)
        .map(describe_obstacle)
        .collect();
    if let Some(first) = assessments.iter().find(|assessment| assessment.is_only_missing_data) {
        let detail = format!(
            "an administrator must accept the data loss: {}; {}",
            outdated.join("; "),
            force_promotion_advice(group, first)
        );
        return wait(EmergencyWaitReason::IncomparableCandidates, detail);
    }
    let reasons: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.site.role == SiteRole::PrimaryCandidate)
        .map(describe_obstacle)
        .collect();
    wait(EmergencyWaitReason::NoCandidate, reasons.join("; "))
}

fn describe_obstacle(assessment: &Assessment<'_>) -> String {
    let reason = assessment.reason.map_or("state unknown", Unpromotable::as_str);
    match &assessment.detail {
        Some(detail) => format!("\"{}\": {reason}: {detail}", assessment.site.site),
        None => format!("\"{}\": {reason}", assessment.site.site),
    }
}

/// Lists every site that responded, with the exact transactions that no other site has (report B11).
fn describe_divergence(assessments: &[Assessment<'_>]) -> String {
    let sites: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.received_or_executed.is_some())
        .map(|assessment| {
            let extra = exclusive_transactions(assessment, assessments);
            if extra.is_empty() {
                return format!("\"{}\" has no unique transactions", assessment.site.site);
            }
            format!(
                "only \"{}\" has {}",
                assessment.site.site,
                describe_transactions(&extra)
            )
        })
        .collect();
    format!(
        "the GTID histories have diverged and an administrator must choose a site: {}",
        sites.join("; ")
    )
}

/// The transactions that this site has and all other responding sites lack.
fn exclusive_transactions(assessment: &Assessment<'_>, assessments: &[Assessment<'_>]) -> GtidSet {
    let others = assessments
        .iter()
        .filter(|other| other.site.site != assessment.site.site)
        .filter_map(|other| other.received_or_executed.as_ref());
    let others = union(others);
    assessment
        .received_or_executed
        .as_ref()
        .map(|all| all.subtract(&others))
        .unwrap_or_default()
}

fn is_writable(assessment: &Assessment<'_>) -> bool {
    matches!(assessment.site.answer, SurveyAnswer::Answered { writable: true, .. })
}

fn join_site_names<'a>(assessments: impl Iterator<Item = &'a Assessment<'a>>) -> String {
    let names: Vec<&str> = assessments.map(|assessment| assessment.site.site.as_str()).collect();
    names.join(", ")
}

fn wait(reason: EmergencyWaitReason, detail: String) -> Choice {
    Choice::Wait(EmergencyWaiting { reason, detail })
}

fn candidate_status(
    group: &Group,
    assessment: &Assessment<'_>,
    assessments: &[Assessment<'_>],
    chosen: Option<&SiteName>,
) -> CandidateStatus {
    let extra = exclusive_transactions(assessment, assessments);
    let text = extra.to_string();
    let count = |set: &GtidSet| u64::try_from(set.count()).unwrap_or(u64::MAX);
    let passed_over = chosen.is_some_and(|chosen| *chosen != assessment.site.site);
    CandidateStatus {
        name: assessment.site.site.clone(),
        server_uuid: assessment.server_uuid,
        transaction_count: assessment.received_or_executed.as_ref().map(count),
        extra_gtid: (!extra.is_empty() && text.len() <= MAX_GTID_SET_BYTES).then_some(text),
        extra_transaction_count: (!extra.is_empty()).then(|| count(&extra)),
        reason: match chosen {
            Some(chosen) if *chosen == assessment.site.site => None,
            Some(_) | None => assessment.reason.or(passed_over.then_some(Unpromotable::LessPreferred)),
        },
        detail: assessment.detail.clone(),
        unapplied_gtid: assessment.remembered.to_text(),
        source_delay_seconds: crate::repair::rejoin::delay_before_failover(group, &assessment.site.site)
            .or(assessment.site.source_delay_seconds),
    }
}
