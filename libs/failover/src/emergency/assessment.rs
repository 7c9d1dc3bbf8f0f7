//! Assesses one surveyed site: its transactions, the transactions that earlier surveys saw it receive, and why it
//! cannot be promoted.

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{Consent, SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::enums::{RecoveryState, Unpromotable};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::{Group, ServerUuid, SiteRole};

use crate::fitness::{self, code};
use crate::repair::reclone;

/// The longest GTID set that the status includes, in bytes. A longer set is reported by its count only (report B07).
pub(super) const MAX_GTID_SET_BYTES: usize = 16 * 1024;

/// The assessment of one surveyed site.
pub(super) struct Assessment<'a> {
    pub(super) site: &'a SurveyedSite,
    /// The received or executed transactions. `None` if the site did not respond or its GTID sets are unusable.
    pub(super) received_or_executed: Option<GtidSet>,
    pub(super) executed: GtidSet,
    pub(super) server_uuid: Option<ServerUuid>,
    /// The received transactions that this survey and the earlier surveys of the run have seen.
    pub(super) remembered: ReceivedHistory,
    pub(super) reason: Option<Unpromotable>,
    pub(super) detail: Option<String>,
    /// Whether missing data is the only obstacle to promotion. Only an administrator can accept that loss (report B14).
    pub(super) is_only_missing_data: bool,
    /// The problems found in the site's settings, merged with those recorded in the status.
    pub(super) problems: Vec<SiteProblem>,
}

/// The problem that keeps an emergency failover from promoting a site. The promoter starts a stopped event scheduler,
/// and resets a channel that it could not have moved.
pub fn obstacle_to_promotion(problems: &[SiteProblem]) -> Option<&SiteProblem> {
    let is_repaired =
        |problem: &SiteProblem| [code::EVENT_SCHEDULER_OFF, code::UNSUPPORTED_CHANNEL].contains(&problem.code.as_str());
    let obstacles = problems
        .iter()
        .filter(|problem| problem.prevents(SiteJob::Target) && !is_repaired(problem));
    obstacles.min_by_key(|problem| can_be_overridden(problem))
}

/// An administrator may accept missing data, but not a primary without a guard. A pause or an `UNTIL` condition must be
/// removed first.
fn can_be_overridden(problem: &SiteProblem) -> bool {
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
    /// Whether the target may fetch transactions from this site.
    pub(super) fn is_donor(&self) -> bool {
        fitness::blocking_problem(&self.problems, SiteJob::Donor).is_none()
    }

    /// Whether the site's applier failed before it applied all received transactions.
    pub(super) fn has_failed_applier(&self) -> bool {
        let has_failed = matches!(
            &self.site.answer,
            SurveyAnswer::Answered {
                applier_error: Some(_),
                ..
            }
        );
        has_failed
            && self
                .received_or_executed
                .as_ref()
                .is_some_and(|all| !self.executed.contains(all))
    }
}

pub(super) fn assess_all<'a>(group: &Group, surveyed: &'a Surveyed, stopped: bool) -> Vec<Assessment<'a>> {
    let assessments = surveyed.sites.iter().map(|site| {
        let mut assessment = assess(group, site, stopped);
        assessment.remembered = ReceivedHistory::of(group, &assessment);
        assessment
    });
    assessments.collect()
}

fn assess<'a>(group: &Group, site: &'a SurveyedSite, stopped: bool) -> Assessment<'a> {
    let mut assessment = Assessment {
        site,
        received_or_executed: None,
        executed: GtidSet::new(),
        server_uuid: None,
        remembered: ReceivedHistory::default(),
        reason: None,
        detail: None,
        is_only_missing_data: false,
        problems: fitness::merge_problems(group, &site.site, site.problems.as_deref()),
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
            assessment.received_or_executed = Some(executed.union(&received));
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
        (SiteRole::PrimaryCandidate, false, None) => check_consent(&site.consent, stopped, &mut assessment.detail),
    };
    if assessment.reason.is_none()
        && let Some(problem) = obstacle_to_promotion(&assessment.problems)
    {
        assessment.is_only_missing_data = can_be_overridden(problem);
        assessment.reason = Some(if assessment.is_only_missing_data {
            Unpromotable::Recloning
        } else {
            Unpromotable::Role
        });
        assessment.detail = Some(format!("{}: {}", problem.code, problem.message));
    }
    if assessment.reason.is_none()
        && let Some(detail) = describe_missing_data(group, &assessment)
    {
        assessment.reason = Some(Unpromotable::Recloning);
        assessment.detail = Some(detail);
        assessment.is_only_missing_data = true;
    }
    assessment
}

/// Describes the data missing on a site that could no longer replicate from the lost primary. The gap may be days old.
fn describe_missing_data(group: &Group, assessment: &Assessment<'_>) -> Option<String> {
    let name = &assessment.site.site;
    let run = group.status.emergency.as_deref();
    let is_source = run.is_some_and(|run| run.source_site.as_ref() == Some(name));
    let mut sites = group.status.sites.iter();
    let known = sites.find(|status| status.name == name.as_str())?;
    if is_source || known.recovery_state != Some(RecoveryState::NeedsReclone) {
        return None;
    }
    let primary = run.and_then(|run| run.source_gtid_set.as_deref()?.parse::<GtidSet>().ok());
    let lacks = primary
        .unwrap_or_default()
        .subtract(assessment.received_or_executed.as_ref()?);
    let what = match lacks.count() {
        0 => "part of the group's data".to_owned(),
        _ => format!("{} from the lost primary", describe_transactions(&lacks)),
    };
    let state = RecoveryState::NeedsReclone;
    Some(format!(
        "the site could no longer replicate from the primary ({state}) and lacks {what}"
    ))
}

fn check_consent(consent: &Consent, stopped: bool, detail: &mut Option<String>) -> Option<Unpromotable> {
    match consent {
        Consent::Given { promise_left } if !stopped && !promise_left.get().is_zero() => {
            *detail = Some(format!(
                "its last failsafe promise to the former primary expires in {promise_left}"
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

pub(super) fn describe_transactions(set: &GtidSet) -> String {
    let text = set.to_string();
    match set.count() {
        0 => "an unknown number of transactions".to_owned(),
        count if text.len() > MAX_GTID_SET_BYTES => format!("{count} transactions"),
        count => format!("{count} transactions ({text})"),
    }
}

pub(super) fn union<'a>(sets: impl Iterator<Item = &'a GtidSet>) -> GtidSet {
    sets.fold(GtidSet::new(), |all, set| all.union(set))
}

/// The transactions that one site was seen to receive, across all surveys of an emergency failover.
#[derive(Clone, Debug, Default)]
pub(super) struct ReceivedHistory {
    /// Transactions that were received but not seen applied, from every survey at which the receiver had reached a
    /// source. `None` before the first such survey.
    pub(super) unapplied: Option<GtidSet>,
    /// The part of `unapplied` that the current response lacks because the server restarted.
    pub(super) missing: GtidSet,
}

impl ReceivedHistory {
    /// Combines the recorded transactions of the site with those of the current survey.
    fn of(group: &Group, assessment: &Assessment<'_>) -> Self {
        let run = group.status.emergency.as_deref();
        let earlier = run.and_then(|run| run.candidates.iter().find(|known| known.name == assessment.site.site));
        let before: Option<GtidSet> = earlier
            .and_then(|known| known.unapplied_gtid.as_deref())
            .and_then(|text| text.parse().ok());
        let Some(all) = &assessment.received_or_executed else {
            return Self {
                unapplied: before,
                missing: GtidSet::new(),
            };
        };
        let missing = before.as_ref().map(|before| before.subtract(all)).unwrap_or_default();
        // A server with no transactions may have been wiped, even if its receiver has reached a source since.
        let heard = matches!(
            assessment.site.answer,
            SurveyAnswer::Answered { heard_source: true, .. }
        ) && (!all.is_empty() || was_primary_empty(group));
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

    /// The unapplied transactions, formatted for the status.
    pub(super) fn to_text(&self) -> Option<String> {
        self.unapplied.as_ref().map(GtidSet::to_string)
    }
}

/// Whether the lost primary had no transaction when it was last seen, as in a new group. An unknown set does not count.
fn was_primary_empty(group: &Group) -> bool {
    group.status.emergency.as_deref().is_some_and(|run| {
        let source = run
            .source_site
            .as_ref()
            .and_then(|site| fitness::status_of(group, site));
        let executed = source.and_then(|source| source.gtid_executed.as_deref());
        run.source_gtid_set.as_deref() == Some("") && executed == Some("")
    })
}
