//! Forecasts the emergency failover that would follow if the primary died now.
//!
//! ```text
//! latest probes ─► a survey without the primary ─► the real start and choice of an emergency failover ─► FailoverReady
//! ```
//!
//! The sites are probed at different moments, so under load their GTID sets differ by chance. A replica that keeps up
//! therefore counts as having the newest transactions that any probe has shown.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_group::fitness::{self};
use bloodraven_group::view::recorded;
use bloodraven_gtid::GtidSet;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_health::fitness::Tracker;
use bloodraven_health::status::readiness::{self, not_ready, reason};
use bloodraven_health::status::summary::ConditionState;
use bloodraven_types::emergency::{Consent, LeaseSight, PrimaryLost, SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::enums::{EmergencyCause, EmergencyWaitReason};
use bloodraven_types::group::{SiteSpec, SiteStatus};
use bloodraven_types::observation::Channel;
use bloodraven_types::text::counted;
use bloodraven_types::{ConfigDuration, Group, ProblemCode, RunId, ServerUuid, SiteName, SiteState, Timestamp};

use super::assessment::Survey;
use super::choice::{Choice, Selection, select};
use super::loss::describe_unlogged_session;
use super::starting::{new_run, try_take_claim};
use super::survey::{surveyed_site, undelayed_sites};
use super::{can_handle_loss, known};

/// A receiver or an applier that is no further behind keeps up. Its backlog would not noticeably prolong the outage.
const MAX_LAG: Duration = Duration::from_secs(5);

/// Why the accounts on a candidate would not allow its promotion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountProblems {
    /// The replication account's error, if a survey would find it too.
    pub login_error: Option<String>,
    /// A problem that a failover would meet only after it has chosen the site.
    pub after_choice: Option<String>,
}

/// What the topology manager already knows about a group.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The site that accepts writes.
    pub primary: &'a SiteName,
    /// The status of each site, which may be newer than the group's.
    pub sites: &'a [SiteStatus],
    /// The last successful probe of each site.
    pub probes: &'a BTreeMap<&'a SiteName, &'a ProbeOutcome>,
    /// The problems of each candidate's accounts.
    pub accounts: &'a BTreeMap<&'a SiteName, &'a AccountProblems>,
    /// The sites' settings and lag.
    pub fitness: &'a Tracker,
    /// Whether the group's write Lease exists.
    pub has_lease: bool,
}

/// The site that would take over and the data that would be lost, or the obstacle.
pub fn forecast(group: &Group, evidence: &Evidence<'_>, now: Timestamp) -> ConditionState {
    if group.spec.has_one_site() {
        let message = "the group has one site; if its server stops, writes resume when it is back";
        return not_ready(reason::ONE_SITE, message);
    }
    let mut state = play_failover(group, evidence, now);
    if !state.holds && state.reason != reason::NO_PRIMARY {
        state.message = format!("if {} died now, {}", evidence.primary, state.message);
    }
    state
}

fn play_failover(group: &Group, evidence: &Evidence<'_>, now: Timestamp) -> ConditionState {
    let mut group = group.clone();
    group.status.sites = evidence.sites.to_vec();
    let primary = fitness::status_of(&group, evidence.primary)
        .and_then(|status| Some((status.server_uuid?, recorded::executed(status)?)));
    let Some((server, committed)) = primary else {
        return readiness::without_primary();
    };
    let has_lease = group.spec.write_lease.enabled && evidence.has_lease;
    let lost = PrimaryLost {
        cause: EmergencyCause::PrimaryUnreachable,
        source: Some(evidence.primary.clone()),
        source_server_uuid: Some(server),
        source_gtid_set: Some(committed.only_from(server.as_uuid()).to_string()),
        commits_blocked: false,
        lease: if has_lease {
            LeaseSight::Lapsed
        } else {
            LeaseSight::None
        },
        detail: String::new(),
        last_working_unix_milliseconds: None,
    };
    if let Some(obstacle) = begin(&mut group, &lost, now) {
        return obstacle;
    }
    let surveyed = survey(&group, evidence, server, &committed);
    let mut selection = choose(&group, &surveyed);
    // A real failover abandons a target that has a backlog for a candidate that has none.
    if let (Choice::Promote { applied: false, .. }, Some(run)) = (&selection.choice, &mut group.status.emergency) {
        run.wait_reason = Some(EmergencyWaitReason::TargetChanged);
        run.candidates = selection.candidates;
        selection = choose(&group, &surveyed);
    }
    if let Choice::Promote { site, .. } = &selection.choice
        && let Some(problem) = evidence
            .accounts
            .get(site)
            .and_then(|found| found.after_choice.as_ref())
    {
        return not_ready(
            reason::ACCOUNT_UNUSABLE,
            format!("\"{site}\" would be chosen, but {problem}"),
        );
    }
    describe(&group, evidence.primary, &surveyed, selection.choice, &committed)
}

/// Records the run in the group, or returns the reason why it would not begin.
fn begin(group: &mut Group, lost: &PrimaryLost, now: Timestamp) -> Option<ConditionState> {
    if !can_handle_loss(group, lost) {
        let message = "an administrator would have to promote a site, because spec.writeLease.enabled is false";
        return Some(not_ready(reason::WRITE_LEASE_DISABLED, message));
    }
    let run = new_run(RunId::UNKNOWN, lost, now);
    let wait = try_take_claim(group, &run, lost, now).err();
    group.status.emergency = Some(Box::new(run));
    wait.map(|wait| {
        let message = if wait.reason == EmergencyWaitReason::LeaseUnreachable {
            "the group has no write Lease; start the primary's sidecar".to_owned()
        } else {
            wait.detail
        };
        not_ready(wait.reason.as_str(), format!("the failover would wait: {message}"))
    })
}

fn choose(group: &Group, surveyed: &Surveyed) -> Selection {
    let survey = Survey {
        is_forecast: true,
        ..Survey::new(group, surveyed, true)
    };
    select(&survey, None)
}

fn survey(group: &Group, evidence: &Evidence<'_>, primary: ServerUuid, committed: &GtidSet) -> Surveyed {
    let channel = |site: &SiteName| match evidence.probes.get(site)? {
        ProbeOutcome::Responded(observation) => observation.channels.first(),
        ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) | ProbeOutcome::TimedOut(_) => None,
    };
    let receiving = |site: &SiteName| {
        let keeps_up = evidence.fitness.receive_lag(site).is_some_and(|lag| lag <= MAX_LAG);
        channel(site).filter(|channel| keeps_up && channel.io_running && channel.source_uuid == Some(primary))
    };
    let sites = group.spec.sites.iter();
    let received = sites
        .clone()
        .filter_map(|site| receiving(&site.name)?.retrieved_gtid_set.parse::<GtidSet>().ok());
    let newest = received.fold(committed.clone(), |all, set| {
        all.union(&set.only_from(primary.as_uuid()))
    });
    let add_newest = |text: &mut String| {
        if let Ok(set) = text.parse::<GtidSet>() {
            *text = set.union(&newest).to_string();
        }
    };
    let sites = sites.map(|site| {
        let mut entry = survey_site(group, evidence, site);
        if let (SurveyAnswer::Answered { executed, received, .. }, Some(channel)) =
            (&mut entry.answer, receiving(&site.name))
        {
            add_newest(received);
            if is_applying(group, &site.name, channel) {
                add_newest(executed);
            }
        }
        entry
    });
    Surveyed { sites: sites.collect() }
}

fn survey_site(group: &Group, evidence: &Evidence<'_>, site: &SiteSpec) -> SurveyedSite {
    let status = fitness::status_of(group, &site.name);
    let responds = site.name != *evidence.primary && status.is_some_and(|status| status.state == SiteState::ReadOnly);
    let silent = ProbeOutcome::Unresponsive("it does not respond to probes".to_owned());
    let probe = evidence.probes.get(&site.name).copied().filter(|_| responds);
    let consent = match status.and_then(|status| status.sidecar_problem.clone()) {
        Some(detail) => Consent::Missing { detail },
        None => Consent::Given {
            promise_left: ConfigDuration::default(),
        },
    };
    SurveyedSite {
        replication_login_error: evidence
            .accounts
            .get(&site.name)
            .and_then(|found| found.login_error.clone()),
        // The topology manager clears the start time of a member that has restarted.
        start_time: durability::member_server(group, &site.name).and_then(|server| server.start_time),
        purged: evidence.fitness.purged(&site.name).map(str::to_owned),
        ..surveyed_site(site, probe.unwrap_or(&silent), consent)
    }
}

fn is_applying(group: &Group, site: &SiteName, channel: &Channel) -> bool {
    let status = fitness::status_of(group, site);
    channel.sql_running
        && channel.delay_seconds == 0
        && channel
            .seconds_behind_source
            .is_some_and(|lag| lag <= MAX_LAG.as_secs())
        && status.is_some_and(|status| !fitness::has_problem(&status.problems, ProblemCode::ApplierStalled))
}

fn describe(
    group: &Group,
    primary: &SiteName,
    surveyed: &Surveyed,
    choice: Choice,
    committed: &GtidSet,
) -> ConditionState {
    let (site, goal, applied, from) = match choice {
        Choice::Promote {
            site,
            goal,
            applied,
            from,
            ..
        } => (site, goal, applied, from),
        Choice::Wait(wait) => {
            return not_ready(
                wait.reason.as_str(),
                format!("the failover would wait: {}", wait.detail),
            );
        }
    };
    if !applied {
        let work = from.as_ref().map_or_else(
            || "apply its relay log".to_owned(),
            |donor| format!("fetch the transactions that it lacks from \"{donor}\""),
        );
        let mut message = format!("\"{site}\" would first have to {work}, and writes would wait for that");
        for delayed in undelayed_sites(surveyed, &site, from.as_ref(), &goal) {
            message.push_str(&format!(
                "; the delayed replica \"{delayed}\" would apply its whole backlog"
            ));
        }
        return not_ready(reason::TARGET_LAGGING, message);
    }
    let missing = committed.subtract(&goal).count();
    let (reason, loss) = if known::responding_ackers(group, surveyed).is_some() {
        match describe_unlogged_session(group, primary) {
            Some(doubt) => (reason::MAY_LOSE_WRITES, doubt),
            None => (reason::LOSSLESS, "no acknowledged write would be lost".to_owned()),
        }
    } else if missing == 0 {
        (reason::MAY_LOSE_WRITES, "the last writes may be lost".to_owned())
    } else {
        let count = counted(missing, "transaction");
        (reason::WOULD_LOSE_WRITES, format!("at least {count} would be lost"))
    };
    ConditionState {
        holds: true,
        reason,
        message: format!("\"{site}\" would take over from \"{primary}\"; {loss}"),
    }
}
