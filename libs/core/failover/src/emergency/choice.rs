//! Selects the candidate that an emergency failover promotes.
//!
//! Only a site that has a prefix of [the group's history](bloodraven_group::lineage) is promoted unasked. The most complete one wins,
//! unless its promotion would be unsafe. Ties are broken by `splitBrainPolicy.sitePriorities`, then by the order in the
//! spec. Every transaction that is known to be left behind is reported.

use std::cmp::Reverse;
use std::time::Duration;

use bloodraven_group::view::recorded::{self, count_transactions};
use bloodraven_group::{durability, history};
use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{CandidateStatus, EmergencyFailover, EmergencyWaiting, SurveyAnswer, Surveyed};
use bloodraven_types::enums::{EmergencyCause, EmergencyWaitReason, Unpromotable};
use bloodraven_types::{Group, ServerUuid, SiteName, SiteRole};

use super::advice::suggest_way_out;
use super::assessment::{Assessment, MAX_GTID_SET_BYTES, Survey, describe_transactions, union};
use super::known;
use super::plan::Plan;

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
    /// How many acknowledgements the chosen site's commits will wait for. `None` under asynchronous replication.
    pub wait_count: Option<u32>,
}

/// Chooses a target from a survey.
///
/// `stopped` means that promises to the former primary no longer have to expire first. `named` is an administrator's
/// choice: it accepts data loss, but never makes an ineligible site eligible.
pub fn choose_target(group: &Group, surveyed: &Surveyed, stopped: bool, named: Option<&SiteName>) -> Selection {
    select(&Survey::new(group, surveyed, stopped), named)
}

pub(super) fn select(survey: &Survey<'_>, named: Option<&SiteName>) -> Selection {
    let choice = decide_choice(survey, named);
    let assessments = &survey.sites;
    let chosen = match &choice {
        Choice::Promote { site, .. } => Some(site),
        Choice::Wait(_) => None,
    };
    let candidates = assessments
        .iter()
        .map(|assessment| candidate_status(survey.group, assessment, assessments, chosen))
        .map(|candidate| known::with_shutdown(survey, candidate))
        .collect();
    let wait_count = match &choice {
        Choice::Promote { site, goal, .. } => survey.site(site).and_then(|target| {
            Plan {
                survey,
                target,
                donor: None,
                goal: goal.clone(),
            }
            .wait_count()
        }),
        Choice::Wait(_) => None,
    };
    Selection {
        choice,
        candidates,
        wait_count,
    }
}

fn decide_choice(survey: &Survey<'_>, named: Option<&SiteName>) -> Choice {
    let writable = join_site_names(survey.sites.iter().filter(|assessment| is_writable(assessment)));
    if !writable.is_empty() {
        let detail = format!("cannot promote a site while another site is writable: {writable}");
        return wait(EmergencyWaitReason::SiteWritable, detail);
    }
    let chosen = named.and_then(|name| survey.site(name));
    if let Some(chosen) = chosen.filter(|site| site.can_be_chosen()) {
        return promote(Plan::chosen(survey, chosen));
    }
    // A primary whose commits hung has the most transactions, and may hang again. It keeps its role only if no other site
    // can take over.
    let is_last_resort = |site: &Assessment<'_>| survey.is_blocked_source(site) && !survey.has_drain_failed();
    let mut eligible: Vec<&Assessment<'_>> = survey.sites.iter().filter(|site| site.reason.is_none()).collect();
    eligible.sort_by_key(|site| {
        (
            is_last_resort(site),
            Reverse(site.data.count()),
            preference_key(survey.group, site),
        )
    });
    let everything = union(
        eligible
            .iter()
            .filter(|site| !is_last_resort(site))
            .map(|site| &site.data),
    );
    let mut first_obstacle = None;
    for site in eligible {
        let plan = Plan::new(survey, site);
        let obstacle = if plan.goal.contains(&everything) {
            check_plan(&plan)
        } else {
            Some(wait(
                EmergencyWaitReason::IncomparableCandidates,
                describe_divergence(&survey.sites),
            ))
        };
        if obstacle.is_none() {
            return promote(plan);
        }
        first_obstacle = first_obstacle.or(obstacle);
    }
    first_obstacle.unwrap_or_else(|| wait_without_candidate(survey))
}

fn promote(plan: Plan<'_>) -> Choice {
    let Some(server_uuid) = plan.target.server_uuid else {
        return wait_without_candidate(plan.survey);
    };
    Choice::Promote {
        site: plan.target.site.site.clone(),
        server_uuid,
        applied: plan.target.executed.contains(&plan.goal),
        left_behind: known::all_seen_transactions(&plan.survey.sites)
            .union(&known::required_transactions(plan.survey))
            .subtract(&plan.goal),
        from: plan.donor.map(|donor| donor.site.site.clone()),
        goal: plan.goal,
    }
}

/// The reason why the plan needs an administrator's consent, or more sites.
fn check_plan(plan: &Plan<'_>) -> Option<Choice> {
    let incomplete = |loss: String| {
        let detail = plan.survey.with_advice(loss, suggest_way_out);
        wait(EmergencyWaitReason::IncomparableCandidates, detail)
    };
    check_avoidable_loss(plan)
        .or_else(|| plan.describe_unfetchable().map(incomplete))
        .or_else(|| check_semi_sync_safety(plan))
        .or_else(|| plan.describe_excess_loss().map(incomplete))
}

/// The reason to wait under `SemiSync`: acknowledged writes may be missing, or the new primary could not commit.
fn check_semi_sync_safety(plan: &Plan<'_>) -> Option<Choice> {
    let survey = plan.survey;
    let unheard = known::check_acker_coverage(survey, &plan.goal);
    let detail = match (unheard, plan.describe_missing_ackers()) {
        (None, None) => return None,
        (Some(unheard), None) => survey.with_advice(unheard, suggest_way_out),
        (None, Some(lacking)) => survey.with_advice(lacking, |_| {
            format!("repair a site, or {}", durability::waiver_advice(survey.group))
        }),
        (Some(unheard), Some(lacking)) => survey.with_advice(format!("{unheard}; also, {lacking}"), suggest_way_out),
    };
    Some(wait(EmergencyWaitReason::AckersSilent, detail))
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
        Some(_) if super::loss::awaited_primary(group) == Some(site) => 0,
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
fn check_avoidable_loss(plan: &Plan<'_>) -> Option<Choice> {
    plan.survey.sites.iter().find_map(|assessment| {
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
        let lost = assessment.data.subtract(&plan.goal);
        if assessment.received_or_executed.is_some() && (lost.is_empty() || !assessment.is_sound()) {
            return None;
        }
        let why = assessment.detail.as_deref().unwrap_or("it cannot be promoted now");
        let detail = format!(
            "\"{}\" has {} that \"{}\" lacks, and {why}",
            assessment.site.site,
            describe_transactions(&lost),
            plan.target.site.site
        );
        let detail = plan.survey.with_advice(detail, suggest_way_out);
        // This wait reason records the failed fetch. Replacing it would repeat the fetch, and the advice would only be
        // visible between attempts.
        let failed = plan
            .survey
            .has_drain_failed()
            .then_some(EmergencyWaitReason::RelayNotApplied);
        Some(wait(failed.unwrap_or(reason), detail))
    })
}

fn wait_without_candidate(survey: &Survey<'_>) -> Choice {
    let assessments = &survey.sites;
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
    if !outdated.is_empty() {
        let detail = format!(
            "no candidate is known to have the group's data: {}",
            outdated.join("; ")
        );
        let detail = survey.with_advice(detail, suggest_way_out);
        return wait(EmergencyWaitReason::IncomparableCandidates, detail);
    }
    let reasons: Vec<String> = assessments
        .iter()
        .filter(|assessment| assessment.site.role == SiteRole::PrimaryCandidate)
        .filter(|assessment| !survey.is_assumed_lost(assessment))
        .map(describe_obstacle)
        .collect();
    wait(EmergencyWaitReason::NoCandidate, reasons.join("; "))
}

fn describe_obstacle(assessment: &Assessment<'_>) -> String {
    if let SurveyAnswer::Silent { detail } = &assessment.site.answer {
        return format!("candidate \"{}\" is unreachable ({detail})", assessment.site.site);
    }
    let obstacle = assessment
        .reason
        .map(|reason| describe_unpromotable(reason, assessment.detail.as_deref()));
    format!(
        "\"{}\": {}",
        assessment.site.site,
        obstacle.as_deref().unwrap_or("state unknown")
    )
}

/// Why a site cannot be promoted, for people. `Unpromotable` cannot grow while an earlier release has to read it, so two of
/// its values also stand for a site's problems. Their names would then mislead.
pub fn describe_unpromotable(reason: Unpromotable, detail: Option<&str>) -> String {
    let meaning = match reason {
        Unpromotable::Role | Unpromotable::Recloning if let Some(detail) = detail => return detail.to_owned(),
        Unpromotable::Role => "is not a PrimaryCandidate",
        Unpromotable::Recloning => "is being recloned",
        Unpromotable::Silent => "does not respond",
        Unpromotable::Writable => "accepts writes",
        Unpromotable::ConsentMissing => "has not confirmed the end of the old primary's write lease",
        Unpromotable::PromiseRunning => "must wait for the old primary to stop",
        Unpromotable::InvalidGTID => "has a GTID set that cannot be parsed",
        Unpromotable::RelayNotApplied => "cannot apply its relay log",
        Unpromotable::LessPreferred => "has fewer transactions or a lower priority than the chosen site",
    };
    format!(
        "{meaning} ({reason}){}",
        detail.map_or_default(|detail| format!(": {detail}"))
    )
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
    let passed_over = chosen.is_some_and(|chosen| *chosen != assessment.site.site);
    CandidateStatus {
        name: assessment.site.site.clone(),
        server_uuid: assessment.server_uuid,
        start_time: assessment.site.start_time,
        transaction_count: assessment.received_or_executed.as_ref().map(count_transactions),
        extra_gtid: (!extra.is_empty() && text.len() <= MAX_GTID_SET_BYTES).then_some(text),
        extra_transaction_count: (!extra.is_empty()).then(|| count_transactions(&extra)),
        reason: match chosen {
            Some(chosen) if *chosen == assessment.site.site => None,
            Some(_) | None => assessment.reason.or(passed_over.then_some(Unpromotable::LessPreferred)),
        },
        detail: assessment.detail.clone(),
        unapplied_gtid: assessment.remembered.to_text(),
        source_delay_seconds: recorded::delay_before_failover(group, &assessment.site.site)
            .or(assessment.site.source_delay_seconds),
        unfenced_shutdown: false,
    }
}
