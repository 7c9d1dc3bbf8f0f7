//! One site of a survey as it is assessed: what it has, what it is remembered to have received, and why it cannot be promoted.

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{Consent, SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::words::{RecoveryState, Unpromotable};
use bloodraven_types::{Group, ServerUuid, SiteRole};

use crate::fitness::{self, code};
use crate::reclone;

/// The longest set that the status repeats, in bytes; a longer one is told by its count (report B07).
pub(super) const LONGEST_SET: usize = 16 * 1024;

/// One site as it is assessed.
pub(super) struct Assessment<'a> {
    pub(super) site: &'a SurveyedSite,
    /// Received or executed; nothing when it did not answer or cannot be read.
    pub(super) all: Option<GtidSet>,
    pub(super) executed: GtidSet,
    pub(super) server_uuid: Option<ServerUuid>,
    /// What this look and the earlier ones of the emergency tell of what it has received.
    pub(super) remembered: Remembered,
    pub(super) reason: Option<Unpromotable>,
    pub(super) detail: Option<String>,
    /// Whether it could be promoted, but for the group's data that it lacks: only an administrator decides that (report B14).
    pub(super) is_outdated: bool,
    /// The problems that its settings show, and those that the status remembers.
    pub(super) problems: Vec<SiteProblem>,
}

/// The problem that keeps an emergency failover from promoting a site. The promoter starts a stopped event scheduler, and resets a channel
/// that it could not have moved.
pub fn obstacle_to_promotion(problems: &[SiteProblem]) -> Option<&SiteProblem> {
    let is_repaired =
        |problem: &SiteProblem| [code::EVENT_SCHEDULER_OFF, code::UNSUPPORTED_CHANNEL].contains(&problem.code.as_str());
    let obstacles = problems
        .iter()
        .filter(|problem| problem.prevents(SiteJob::Target) && !is_repaired(problem));
    obstacles.min_by_key(|problem| can_be_overruled(problem))
}

/// An administrator may accept missing data, but not a primary without a guard. A pause or an UNTIL condition is theirs to end.
fn can_be_overruled(problem: &SiteProblem) -> bool {
    ![
        code::GUARD_NOT_RUNNING,
        code::LEASE_NOT_KEPT,
        code::SEMI_SYNC_PLUGIN_MISSING,
        code::PAUSED,
        code::UNTIL_CONDITION,
    ]
    .contains(&problem.code.as_str())
}

impl Assessment<'_> {
    /// Whether the target may fetch transactions from it.
    pub(super) fn is_donor(&self) -> bool {
        fitness::obstacle(&self.problems, SiteJob::Donor).is_none()
    }

    /// Whether its applier has stopped before the end of what it has received.
    pub(super) fn cannot_apply(&self) -> bool {
        let has_failed = matches!(
            &self.site.answer,
            SurveyAnswer::Answered {
                applier_error: Some(_),
                ..
            }
        );
        has_failed && self.all.as_ref().is_some_and(|all| !self.executed.contains(all))
    }
}

pub(super) fn assess_all<'a>(group: &Group, surveyed: &'a Surveyed, stopped: bool) -> Vec<Assessment<'a>> {
    let assessments = surveyed.sites.iter().map(|site| {
        let mut assessment = assess(group, site, stopped);
        assessment.remembered = Remembered::of(group, &assessment);
        assessment
    });
    assessments.collect()
}

fn assess<'a>(group: &Group, site: &'a SurveyedSite, stopped: bool) -> Assessment<'a> {
    let mut assessment = Assessment {
        site,
        all: None,
        executed: GtidSet::new(),
        server_uuid: None,
        remembered: Remembered::default(),
        reason: None,
        detail: None,
        is_outdated: false,
        problems: fitness::merged(group, &site.site, site.problems.as_deref()),
    };
    let (executed, received, writable) = match &site.answer {
        SurveyAnswer::Answered {
            server_uuid,
            writable,
            executed,
            received,
            applier_error,
            heard_source: _,
        } => {
            assessment.server_uuid = Some(*server_uuid);
            assessment.detail.clone_from(applier_error);
            (executed, received, *writable)
        }
        SurveyAnswer::Silent { detail } => {
            assessment.reason = Some(Unpromotable::Silent);
            assessment.detail = Some(detail.clone());
            return assessment;
        }
    };
    match (executed.parse::<GtidSet>(), received.parse::<GtidSet>()) {
        (Ok(executed), _) if reclone::has_no_data(group, &site.site, &executed) => {
            assessment.reason = Some(Unpromotable::Recloning);
        }
        (Ok(executed), Ok(received)) => {
            assessment.all = Some(executed.union(&received));
            assessment.executed = executed;
        }
        (Err(error), _) | (Ok(_), Err(error)) => {
            assessment.reason = Some(Unpromotable::InvalidGTID);
            assessment.detail = Some(error.to_string());
        }
    }
    assessment.reason = match (site.role, writable, assessment.reason) {
        (SiteRole::DisasterRecovery | SiteRole::ReadOnly, _, _) => Some(Unpromotable::Role),
        (SiteRole::PrimaryCandidate, true, _) => Some(Unpromotable::Writable),
        (SiteRole::PrimaryCandidate, false, Some(reason)) => Some(reason),
        (SiteRole::PrimaryCandidate, false, None) => consent(&site.consent, stopped, &mut assessment.detail),
    };
    if assessment.reason.is_none()
        && let Some(problem) = obstacle_to_promotion(&assessment.problems)
    {
        assessment.is_outdated = can_be_overruled(problem);
        assessment.reason = Some(if assessment.is_outdated {
            Unpromotable::Recloning
        } else {
            Unpromotable::Role
        });
        assessment.detail = Some(format!("{}: {}", problem.code, problem.message));
    }
    if assessment.reason.is_none()
        && let Some(detail) = outdated(group, &assessment)
    {
        assessment.reason = Some(Unpromotable::Recloning);
        assessment.detail = Some(detail);
        assessment.is_outdated = true;
    }
    assessment
}

/// What a site lacks that could not follow the lost primary any more: a part of the group's data that may be days old.
fn outdated(group: &Group, assessment: &Assessment<'_>) -> Option<String> {
    let name = &assessment.site.site;
    let run = group.status.emergency.as_deref();
    let is_source = run.is_some_and(|run| run.source_site.as_ref() == Some(name));
    let mut sites = group.status.sites.iter();
    let known = sites.find(|status| status.name == name.as_str())?;
    if is_source || known.recovery_state != Some(RecoveryState::NeedsReclone) {
        return None;
    }
    let primary = run.and_then(|run| run.source_gtid_set.as_deref()?.parse::<GtidSet>().ok());
    let lacks = primary.unwrap_or_default().subtract(assessment.all.as_ref()?);
    let what = match lacks.count() {
        0 => "a part of the group's data".to_owned(),
        _ => format!("{} of the lost primary", counted(&lacks)),
    };
    let state = RecoveryState::NeedsReclone;
    Some(format!(
        "it could not follow the primary any more ({state}), and lacks {what}"
    ))
}

fn consent(consent: &Consent, stopped: bool, detail: &mut Option<String>) -> Option<Unpromotable> {
    match consent {
        Consent::Given { promise_left } if !stopped && !promise_left.get().is_zero() => {
            *detail = Some(format!(
                "its last promise to the old primary runs for another {promise_left}"
            ));
            Some(Unpromotable::PromiseRunning)
        }
        Consent::Given { .. } | Consent::NotNeeded => None,
        Consent::Missing { detail: missing } => {
            *detail = Some(missing.clone());
            Some(Unpromotable::ConsentMissing)
        }
    }
}

pub(super) fn counted(set: &GtidSet) -> String {
    let text = set.to_string();
    match set.count() {
        0 => "transactions that cannot be read".to_owned(),
        count if text.len() > LONGEST_SET => format!("{count} transactions"),
        count => format!("{count} transactions ({text})"),
    }
}

pub(super) fn union<'a>(sets: impl Iterator<Item = &'a GtidSet>) -> GtidSet {
    sets.fold(GtidSet::new(), |all, set| all.union(set))
}

/// What the looks of an emergency tell of what one site has received.
#[derive(Clone, Debug, Default)]
pub(super) struct Remembered {
    /// Received and not seen applied, at any look at which its receiver had heard of a source; nothing before the first such look.
    pub(super) unapplied: Option<GtidSet>,
    /// What of that an answer of now lacks: its server has started anew.
    pub(super) missing: GtidSet,
}

impl Remembered {
    /// What the record remembers of the site, and what this look adds.
    fn of(group: &Group, assessment: &Assessment<'_>) -> Self {
        let run = group.status.emergency.as_deref();
        let earlier = run.and_then(|run| run.candidates.iter().find(|known| known.name == assessment.site.site));
        let before: Option<GtidSet> = earlier
            .and_then(|known| known.unapplied_gtid.as_deref())
            .and_then(|text| text.parse().ok());
        let Some(all) = &assessment.all else {
            return Self {
                unapplied: before,
                missing: GtidSet::new(),
            };
        };
        let missing = before.as_ref().map(|before| before.subtract(all)).unwrap_or_default();
        // A server without a single transaction has nothing to remember, whatever it has heard.
        let heard = matches!(
            assessment.site.answer,
            SurveyAnswer::Answered { heard_source: true, .. }
        ) && !all.is_empty();
        let ever = match (before, heard) {
            (Some(before), true) => Some(before.union(all)),
            (None, true) => Some(all.clone()),
            (before, false) => before,
        };
        Self {
            unapplied: ever.map(|ever| ever.subtract(&assessment.executed)),
            missing,
        }
    }

    /// As the record keeps it.
    pub(super) fn to_text(&self) -> Option<String> {
        self.unapplied.as_ref().map(GtidSet::to_string)
    }
}
