//! The reclones that `spec.replication.rejoin: Automatic` or a restore requests. They are derived from the status, so any number of sites can
//! wait for their turn, and they pass the same checks as an administrator's request.

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_group::restore::deferred;
use bloodraven_group::tail::{self, Doubt};
use bloodraven_group::view::recorded;
use bloodraven_group::{durability, fitness, primary};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{ConvergenceReason, ReclonePhase, RecoveryState};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::reclone::{GIVEN_UP, RecloneConsent};
use bloodraven_types::{
    Group, ProblemCode, Reclone, RecloneRequest, ServerUuid, SiteName, SiteRole, SiteState, Timestamp, plugin,
};

use super::donors::full_copy;
use super::{DataLoss, Inventories, RequestDecision, Survey, SurveyError, evaluate_request, gtid_prefix};
use crate::repair::rejoin::is_automatic;

const FIRST_BACKOFF: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(3600);
/// A reclone blocks planned failovers, so one that nobody asked for gives up long before `spec.cloneTimeout`.
const MAX_ATTEMPTS: u32 = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long commits may wait for the other acknowledgers before an empty server becomes one.
const MAX_STALL: Duration = Duration::from_secs(5);
/// InnoDB's estimates are too rough to compare smaller tables.
const MIN_COMPARED_ROWS: u64 = 100;

/// Why the policy does not reclone a site that needs it.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("its errant transactions may have been acknowledged: {0}")]
    MayBeAcknowledged(#[from] Doubt),
    #[error("its tail is not saved yet, for which its sidecar needs sidecar.binlog-index and sidecar.pid-file")]
    NotSaved,
    #[error("its tail is not saved: {0}")]
    CannotSave(String),
    #[error("it may have other rows that the primary lacks ({0})")]
    OtherRows(ProblemCode),
    #[error(
        "it may have the only copy of data that predates replication, since the primary's tables were not compared with it"
    )]
    OnlyFullCopy,
    #[error("it has data")]
    HasData,
    #[error("site \"{0}\" still replicates from it, and must be recloned first")]
    HasReplica(String),
    #[error("{0}")]
    Refused(String),
}

/// The next request that could begin, apart from the backoff. Candidates go first, and the site that has just failed goes last.
pub fn next_request(group: &Group, owner: &str) -> Option<RecloneRequest> {
    let failed = last_failure(group).map(|reclone| &reclone.site);
    group
        .spec
        .sites
        .iter()
        .filter_map(|site| Some((site.role, request_for(group, &site.name)?)))
        .filter(|(_, request)| check_request(group, request, owner).is_ok_and(|may_begin| may_begin))
        .min_by_key(|(role, request)| (Some(&request.site) == failed, *role != SiteRole::PrimaryCandidate))
        .map(|(_, request)| request)
}

/// Why the policy does not reclone a site that needs it now, and the command that does. `None` if the reclone is only
/// waiting for its turn.
pub fn explain_inaction(group: &Group, site: &SiteName) -> Option<String> {
    let request = request_for(group, site)?;
    let why = match check_request(group, &request, "") {
        Err(obstacle) => obstacle.to_string(),
        Ok(_) => {
            let (failed, time) = last_failure(group).zip(retry_time(group))?;
            let message = (failed.site == *site).then_some(&failed.message)?;
            format!("the last attempt failed, and the next begins at {time}: {message}")
        }
    };
    let advice = match &request.consent {
        RecloneConsent::GtidPrefix(prefix) => format!(
            "first save the transactions that only this site has: {}; then, to discard its data, run: {}",
            plugin!(group.key, "errant", site),
            plugin!(group.key, "reclone", site, "--gtid-prefix", prefix)
        ),
        RecloneConsent::Group(_) => format!(
            "to discard its data, run: {}",
            plugin!(group.key, "reclone", site, "--cold")
        ),
    };
    Some(format!("not recloned automatically, because {why}; {advice}"))
}

/// The end of the backoff after a failure.
pub fn retry_time(group: &Group) -> Option<Timestamp> {
    let failed = last_failure(group)?;
    let factor = 2_u32.saturating_pow(failed.automatic_retries.unwrap_or_default());
    Some(
        failed
            .completion_time?
            .after(FIRST_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF)),
    )
}

/// Whether a new server should be cloned instead of replaying all binary logs. It replicates if commits or a planned failover
/// would wait for it, since no clone can begin then.
pub fn awaits_clone(group: &Group, site: &SiteName, seen: &ServerObservation, now: Timestamp) -> bool {
    is_automatic(group)
        && seen.gtid_executed.is_empty()
        && seen.channels.is_empty()
        && prefers_clone(group, site, seen.server_uuid)
        && claim::live_run(group).is_none()
        && !is_needed_for_commits(group, site, now)
}

/// Right after a failover no site acknowledges yet, so this counts those that could.
fn is_needed_for_commits(group: &Group, site: &SiteName, now: Timestamp) -> bool {
    let others = group
        .spec
        .sites
        .iter()
        .filter(|other| other.name != *site && other.role.may_acknowledge());
    let others = others.filter_map(|other| fitness::status_of(group, &other.name));
    let stalls = others
        .clone()
        .filter_map(|status| fitness::find_problem(&status.problems, ProblemCode::CommitsBlocked)?.since);
    let usable = others.filter(|status| {
        status.state != SiteState::Unreachable && has_transactions(status) && durability::can_replicate(status)
    });
    let floor = durability::floor(group) as usize;
    floor > 0 && usable.count() <= floor || stalls.min().is_some_and(|since| now.since(since) >= MAX_STALL)
}

fn has_transactions(status: &SiteStatus) -> bool {
    status
        .gtid_executed
        .as_ref()
        .is_some_and(|executed| !executed.is_empty())
}

/// Creates the record of an automatic reclone, unless the live responses contradict the status.
pub fn new_reclone(group: &Group, request: &RecloneRequest, survey: &Survey, now: Timestamp) -> Option<Reclone> {
    let failed = last_failure(group);
    let is_needed = !survey.errant.is_empty() || fitness::status_of(group, &request.site).is_some_and(only_lacks_logs);
    let is_disposable = is_needed && check_disposable(group, &request.site, &survey.errant).is_ok();
    (survey.is_deferred || is_automatic(group) && (survey.is_empty || is_disposable)).then(|| Reclone {
        automatic_retries: Some(count_retries(group)),
        // The donor shows that an earlier clone has dropped the site's data.
        donor: failed
            .filter(|failed| failed.server_uuid == survey.server_uuid)
            .and_then(|failed| failed.donor.clone()),
        ..super::new_reclone(request, survey, now)
    })
}

/// The record of an automatic reclone that an obstacle on the servers keeps from beginning. The status would not show
/// that obstacle otherwise.
pub fn refused_reclone(group: &Group, site: &SiteName, error: &SurveyError, now: Timestamp) -> Option<Reclone> {
    let is_lasting = matches!(error, SurveyError::HasReplica { .. } | SurveyError::SameServer { .. });
    Some(Reclone {
        site: site.clone(),
        server_uuid: fitness::status_of(group, site)?.server_uuid.filter(|_| is_lasting)?,
        phase: ReclonePhase::Preparing,
        donor: None,
        start_time: now,
        completion_time: None,
        attempts: 0,
        least_transaction_count: 0,
        discarded_gtid: None,
        discarded_transaction_count: 0,
        source_delay_seconds: None,
        incomplete: false,
        copied_bytes: None,
        progress_time: None,
        automatic_retries: Some(count_retries(group)),
        message: error.to_string(),
    })
}

fn count_retries(group: &Group) -> u32 {
    let failed = last_failure(group).and_then(|failed| failed.automatic_retries);
    failed.map_or(0, |count| count.saturating_add(1))
}

/// Checks the evidence again just before the data is discarded.
///
/// # Errors
/// If the site has data that only an administrator may discard.
pub fn check_evidence(group: &Group, site: &SiteName, survey: &Survey, tables: &Inventories) -> Result<(), DataLoss> {
    if survey.is_deferred {
        return Ok(());
    }
    let has_no_tables = tables
        .get(site)
        .is_some_and(|own| own.innodb.is_empty() && own.uncloneable.is_empty());
    // Tables without any transaction were loaded outside replication.
    let may_discard = match survey.is_empty {
        true if has_no_tables => true,
        true if survey.errant.is_empty() => false,
        true | false => check_disposable(group, site, &survey.errant).is_ok(),
    };
    if !may_discard {
        return Err(DataLoss::NeedsRequest);
    }
    let fuller = find_fuller_tables(group, site, tables).unwrap_or_default();
    if fuller.is_empty() {
        Ok(())
    } else {
        Err(DataLoss::OnlyCopyOfRows(fuller))
    }
}

/// The tables that have ten times as many rows on the site as on a primary that is not known to be a full copy. Such a
/// primary may have been given the tables without the rows that predate replication.
fn find_fuller_tables(group: &Group, site: &SiteName, tables: &Inventories) -> Option<Vec<String>> {
    let primary = primary::observed(group);
    let primary = primary.filter(|primary| may_be_only_full_copy(group, site, primary))?;
    let (own, other) = (&tables.get(site)?.row_estimates, &tables.get(primary)?.row_estimates);
    let fuller = own.iter().filter(|(name, rows)| {
        **rows >= MIN_COMPARED_ROWS && other.get(*name).is_some_and(|other| *other < **rows / 10)
    });
    Some(fuller.map(|(name, _)| name.clone()).collect())
}

fn may_be_only_full_copy(group: &Group, site: &SiteName, primary: &SiteName) -> bool {
    full_copy(group, site).is_some() && full_copy(group, primary).is_none()
}

/// Whether an automatic reclone should fail instead of making another attempt.
pub fn has_given_up(reclone: &Reclone, now: Timestamp) -> bool {
    let is_stuck = reclone.attempts == 0 && now >= reclone.start_time.after(START_TIMEOUT);
    reclone.automatic_retries.is_some() && (is_stuck || reclone.attempts >= MAX_ATTEMPTS)
}

/// The automatic request that the site needs, whether or not its data may be discarded.
fn request_for(group: &Group, site: &SiteName) -> Option<RecloneRequest> {
    let is_deferred = deferred::awaits_reclone(group, site);
    if !is_deferred && !is_automatic(group) {
        return None;
    }
    let status = fitness::status_of(group, site).filter(|status| status.state == SiteState::ReadOnly)?;
    let is_new = || {
        status.source_host.is_none()
            && status.gtid_executed.as_ref().is_some_and(String::is_empty)
            && status
                .server_uuid
                .is_some_and(|server| prefers_clone(group, site, server))
    };
    let consent = match &status.divergent_gtid {
        Some(errant) => RecloneConsent::GtidPrefix(gtid_prefix(errant).to_owned()),
        None if is_deferred || status.recovery_state == Some(RecoveryState::NeedsReclone) || is_new() => {
            RecloneConsent::Group(group.key.name.clone())
        }
        None => return None,
    };
    Some(RecloneRequest {
        site: site.clone(),
        consent,
    })
}

/// Checks a request against the status. `false` means that it has begun, or only waits for its turn.
fn check_request(group: &Group, request: &RecloneRequest, owner: &str) -> Result<bool, Obstacle> {
    let (site, decision) = (&request.site, evaluate_request(group, request, owner));
    let status = fitness::status_of(group, site).filter(|_| decision != RequestDecision::InProgress);
    let Some((status, spec)) = status.zip(group.site(site)) else {
        return Ok(false);
    };
    match recorded::divergent(status) {
        _ if deferred::awaits_reclone(group, site) => {}
        Some(Ok(errant)) => check_disposable(group, site, &errant)?,
        None if status.gtid_executed.as_ref().is_some_and(String::is_empty) => {}
        None if only_lacks_logs(status) => check_disposable(group, site, &GtidSet::new())?,
        Some(Err(_)) | None => return Err(Obstacle::HasData),
    }
    let address = Some(format!("{}:{}", spec.host, spec.port));
    let mut others = group.status.sites.iter();
    if let Some(replica) =
        others.find(|other| other.state == SiteState::ReadOnly && other.replicating && other.source_host == address)
    {
        return Err(Obstacle::HasReplica(replica.name.clone()));
    }
    match decision {
        RequestDecision::Begin => Ok(true),
        RequestDecision::InProgress | RequestDecision::Wait(_) => Ok(false),
        RequestDecision::Refuse(why) => Err(Obstacle::Refused(why)),
    }
}

/// The servers of a new group are full copies already.
fn prefers_clone(group: &Group, site: &SiteName, server: ServerUuid) -> bool {
    let own = fitness::status_of(group, site).filter(|status| status.server_uuid == Some(server));
    group
        .status
        .sites
        .iter()
        .any(|status| status.name != site.as_str() && has_transactions(status))
        && own.is_none_or(|status| status.full_copy.is_none())
        && last_failure(group).is_none_or(|failed| failed.server_uuid != server)
}

/// Whether the site only needs transactions that were purged. The old data of a delayed replica is what it is kept for.
fn only_lacks_logs(status: &SiteStatus) -> bool {
    status.source_convergence_reason == Some(ConvergenceReason::TransactionsPurged) && status.source_delay_seconds == 0
}

/// Proves that a site has nothing that the primary lacks, apart from a saved tail that was never acknowledged.
fn check_disposable(group: &Group, site: &SiteName, errant: &GtidSet) -> Result<(), Obstacle> {
    let tail = errant.without(GIVEN_UP.as_uuid());
    if !tail.is_empty() {
        tail::prove_unacknowledged(group, site, &tail, None)?;
        if !tail::is_saved(group, site, &tail) {
            let problem = fitness::status_of(group, site).and_then(|status| status.sidecar_problem.clone());
            return Err(problem.map_or(Obstacle::NotSaved, Obstacle::CannotSave));
        }
    }
    let suggests_other_rows = |problem: &SiteProblem| {
        ![ProblemCode::ServerReplaced, ProblemCode::DiscardedTransactions].contains(&problem.code)
            && (fitness::can_be_accepted(problem) || fitness::skips_changes(problem))
    };
    let mut problems = fitness::recorded_problems(group, site).into_iter();
    // Without a set, the errant transactions do not include those that this problem is about.
    if let Some(problem) = problems.find(|problem| {
        suggests_other_rows(problem)
            || (problem.code == ProblemCode::DiscardedTransactions && problem.gtid_set.is_none())
    }) {
        return Err(Obstacle::OtherRows(problem.code));
    }
    let is_uncompared = |primary: &SiteName| {
        may_be_only_full_copy(group, site, primary)
            && !fitness::status_of(group, primary).is_some_and(|status| status.tables_verified)
    };
    if primary::observed(group).is_some_and(is_uncompared) {
        return Err(Obstacle::OnlyFullCopy);
    }
    Ok(())
}

fn last_failure(group: &Group) -> Option<&Reclone> {
    group
        .status
        .reclone
        .as_deref()
        .filter(|reclone| reclone.phase == ReclonePhase::Failed)
}
