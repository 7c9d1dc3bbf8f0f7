//! Assesses each surveyed site: its transactions, its standing in the group's history, the transactions that earlier
//! surveys saw it receive, and why it cannot be promoted.

use bloodraven_group::fitness::{self, can_be_overridden, obstacle_to_promotion};
use bloodraven_group::lineage::{self, Defect, History, SiteData, Standing};
use bloodraven_group::{durability, site_data};
use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{Consent, SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::enums::{EmergencyWaitReason, RecoveryState, Unpromotable};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, ServerUuid, SiteName, SiteRole};

/// The longest GTID set that the status includes, in bytes. A longer set is reported by its count only (report B07).
pub(super) const MAX_GTID_SET_BYTES: usize = 16 * 1024;

/// The assessment of one surveyed site.
pub(super) struct Assessment<'a> {
    pub(super) site: &'a SurveyedSite,
    /// The received or executed transactions. `None` if the site did not respond or its GTID sets are unusable.
    pub(super) received_or_executed: Option<GtidSet>,
    pub(super) executed: GtidSet,
    /// The transactions that the site's channels have received.
    received: GtidSet,
    /// The received or executed transactions, without errant ones that change no data.
    pub(super) data: GtidSet,
    /// The part of `data` that belongs to the group's history.
    pub(super) in_history: GtidSet,
    pub(super) purged: GtidSet,
    /// `None` if the site's transactions are unknown.
    pub(super) standing: Option<Standing>,
    /// Whether this server, and not merely this site, was the last primary.
    pub(super) is_last_primary: bool,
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

impl Assessment<'_> {
    /// Whether the site responded and has a prefix of the group's history.
    pub(super) fn is_sound(&self) -> bool {
        self.standing.as_ref().is_some_and(Standing::is_sound)
    }

    pub(super) const fn is_diverged(&self) -> bool {
        matches!(self.standing, Some(Standing::Diverged(_)))
    }

    /// Whether the site may lack rows of transactions whose GTIDs it has.
    pub(super) fn may_lack_rows(&self) -> bool {
        !self.is_sound() && self.problems.iter().any(lineage::shows_different_data)
    }

    /// Whether the server may have restarted since its entry in the in-sync set. Having heard from a source since then proves
    /// nothing: after a brief connection it has only the first of the transactions that it lost with its relay log.
    pub(super) fn may_have_restarted(&self, group: &Group) -> bool {
        durability::member_server(group, &self.site.site).is_some_and(|entry| {
            Some(entry.server_uuid) != self.server_uuid
                || entry.start_time.is_none()
                || entry.start_time != self.site.start_time
        })
    }

    /// Whether an administrator's choice would promote the site.
    pub(super) const fn can_be_chosen(&self) -> bool {
        self.reason.is_none() || self.is_only_missing_data
    }

    /// Why the site is not sound.
    pub(super) fn describe_standing(&self) -> Option<String> {
        Some(match self.standing.as_ref()? {
            Standing::Current | Standing::Behind => return None,
            Standing::Diverged(errant) => format!(
                "it has diverged: the group's history does not include {}",
                describe_transactions(errant)
            ),
            Standing::Incomplete(Defect::Skipped(missing) | Defect::Holes(missing)) => {
                format!(
                    "it is incomplete: it has skipped or lost {}",
                    describe_transactions(missing)
                )
            }
            Standing::Incomplete(Defect::DataMayDiffer) => "it may lack rows that no GTID set shows".to_owned(),
        })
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

/// The assessments of all sites, and the history that they were compared with.
pub(super) struct Survey<'a> {
    pub(super) group: &'a Group,
    pub(super) history: History<'a>,
    pub(super) sites: Vec<Assessment<'a>>,
    /// Whether the primary is only assumed to be lost.
    pub(super) is_forecast: bool,
}

impl<'a> Survey<'a> {
    pub(super) fn new(group: &'a Group, surveyed: &'a Surveyed, stopped: bool) -> Self {
        let mut history = History::of_lost_primary(group);
        let mut sites: Vec<_> = surveyed.sites.iter().map(|site| assess(group, site, stopped)).collect();
        let source = group
            .status
            .emergency
            .as_deref()
            .and_then(|run| run.source_site.as_ref());
        // A primary can commit under other UUIDs than its own, and the status shows those commits only seconds later.
        for site in &mut sites {
            site.is_last_primary = match history.primary() {
                Some(primary) => primary.site == site.site.site && Some(primary.server_uuid) == site.server_uuid,
                None => source == Some(&site.site.site),
            };
            let follows = site
                .site
                .source_server_uuid
                .is_some_and(|source| history.is_primary(source));
            if site.is_last_primary {
                history.extend(&site.executed);
            } else if follows && !site.problems.iter().any(fitness::is_persistent) {
                history.extend(&site.received);
            }
        }
        for site in &mut sites {
            compare_with_history(&history, site);
            check_data(group, &history, site);
            site.remembered = ReceivedHistory::of(group, site);
        }
        Self {
            group,
            history,
            sites,
            is_forecast: false,
        }
    }

    /// Adds the way out of a wait. A forecast gets none: nobody should accept a loss while the primary is running.
    pub(super) fn with_advice(&self, problem: String, advice: impl FnOnce(&Self) -> String) -> String {
        if self.is_forecast {
            problem
        } else {
            format!("{problem}; {}", advice(self))
        }
    }

    /// Whether the site is the running primary of a forecast. Its absence is the premise, not an obstacle.
    pub(super) fn is_assumed_lost(&self, site: &Assessment<'_>) -> bool {
        self.is_forecast && self.history.primary().is_some_and(|lost| lost.site == site.site.site)
    }

    pub(super) fn site(&self, name: &SiteName) -> Option<&Assessment<'a>> {
        self.sites.iter().find(|assessment| assessment.site.site == *name)
    }

    /// Whether the previous target failed to fetch or apply its transactions.
    pub(super) fn has_drain_failed(&self) -> bool {
        let run = self.group.status.emergency.as_deref();
        run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied))
    }

    /// Whether the site is a primary that is being replaced because its commits hung.
    pub(super) fn is_blocked_source(&self, site: &Assessment<'_>) -> bool {
        let run = self.group.status.emergency.as_deref();
        run.is_some_and(|run| run.commits_blocked && run.source_site.as_ref() == Some(&site.site.site))
    }
}

/// For each surveyed site in order: its server and errant transactions, if its binary log could prove them harmless.
pub fn errant_transactions(group: &Group, surveyed: &Surveyed) -> Vec<Option<(ServerUuid, GtidSet)>> {
    let sites = Survey::new(group, surveyed, true).sites.into_iter();
    let errant = sites.map(|site| {
        let Some(Standing::Diverged(errant)) = &site.standing else {
            return None;
        };
        let is_provable = site.executed.contains(errant) && !site.may_lack_rows();
        is_provable.then_some((site.server_uuid?, errant.clone()))
    });
    errant.collect()
}

fn compare_with_history(history: &History<'_>, site: &mut Assessment<'_>) {
    let Some(server_uuid) = site.server_uuid.filter(|_| site.received_or_executed.is_some()) else {
        return;
    };
    let standing = history.classify(SiteData {
        server_uuid,
        transactions: &site.data,
        problems: &site.problems,
    });
    site.in_history = match &standing {
        Standing::Diverged(errant) => site.data.subtract(errant),
        Standing::Current | Standing::Behind | Standing::Incomplete(_) => site.data.clone(),
    };
    // Without a recorded promotion, a replica's own transactions may be errant or date from its time as the primary.
    if !history.is_recorded() {
        let unproven = site.data.only_from(server_uuid.as_uuid()).subtract(history.known());
        site.in_history = site.in_history.subtract(&unproven);
    }
    site.standing = Some(standing);
}

fn assess<'a>(group: &Group, site: &'a SurveyedSite, stopped: bool) -> Assessment<'a> {
    let mut assessment = Assessment {
        site,
        received_or_executed: None,
        executed: GtidSet::new(),
        received: GtidSet::new(),
        data: GtidSet::new(),
        in_history: GtidSet::new(),
        purged: GtidSet::new(),
        standing: None,
        is_last_primary: false,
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
    let [purged, harmless] = [&site.purged, &site.harmless_gtid].map(|set| set.as_deref().unwrap_or_default());
    match [executed.as_str(), received, purged, harmless].map(str::parse::<GtidSet>) {
        [Ok(executed), ..] if site_data::has_no_data(group, &site.site, &executed) => {
            assessment.reason = Some(Unpromotable::Recloning);
        }
        [Ok(executed), Ok(received), Ok(purged), Ok(harmless)] => {
            let all = executed.union(&received);
            assessment.data = all.subtract(&harmless);
            assessment.received_or_executed = Some(all);
            assessment.executed = executed;
            assessment.received = received;
            assessment.purged = purged;
        }
        [Err(error), ..] | [_, Err(error), ..] | [.., Err(error), _] | [.., Err(error)] => {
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
    assessment
}

/// Rules out a candidate because of its problems or its standing.
fn check_data(group: &Group, history: &History<'_>, assessment: &mut Assessment<'_>) {
    let mut problems = assessment.problems.clone();
    problems.retain(|problem| !assessment.is_last_primary || !lineage::is_relative_to_primary(problem));
    if assessment.reason.is_none()
        && let Some(problem) = obstacle_to_promotion(&problems)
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
        && let Some(detail) = assessment
            .describe_standing()
            .or_else(|| describe_missing_data(group, history, assessment))
    {
        assessment.reason = Some(Unpromotable::Recloning);
        assessment.detail = Some(detail);
        assessment.is_only_missing_data = true;
    }
}

/// Describes the data missing on a site that was not replicating from the lost primary. The gap may be days old.
fn describe_missing_data(group: &Group, history: &History<'_>, assessment: &Assessment<'_>) -> Option<String> {
    let known = fitness::status_of(group, &assessment.site.site).filter(|_| !assessment.is_last_primary)?;
    let lacks = history.known().subtract(&assessment.data);
    // The survey can see a new volume before the status reports it as a problem.
    if known.server_uuid.is_some() && known.server_uuid != assessment.server_uuid && !lacks.is_empty() {
        return Some(format!(
            "its server was replaced, and lacks {}",
            describe_transactions(&lacks)
        ));
    }
    if known.recovery_state != Some(RecoveryState::NeedsReclone) {
        return None;
    }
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
                "its sidecar has allowed the former primary to accept writes for another {promise_left}"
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
        count if text.len() > MAX_GTID_SET_BYTES => counted(count, "transaction"),
        count => format!("{} ({text})", counted(count, "transaction")),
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
        ) && (!all.is_empty() || was_primary_empty(group))
            && !assessment.may_have_restarted(group);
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
