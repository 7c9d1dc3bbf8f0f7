//! The reclones that `spec.replication.rejoin: Automatic` requests. They are derived from the status, so any number of sites can
//! wait for their turn, and they pass the same checks as an administrator's request.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{DivergentTail, ReclonePhase, RecoveryState};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::reclone::{GIVEN_UP, RecloneConsent};
use bloodraven_types::{Group, Reclone, RecloneRequest, ServerUuid, SiteName, SiteRole, SiteState, Timestamp};

use super::donors::full_copy;
use super::{DataLoss, Inventories, RequestDecision, Survey, evaluate_request, gtid_prefix};
use crate::ownership::claim;
use crate::repair::rejoin::{classify_divergent_tail, is_automatic};
use crate::repair::rewind;
use crate::{durability, fitness};

const FIRST_BACKOFF: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(3600);
/// A reclone blocks planned failovers, so one that nobody asked for gives up long before `spec.cloneTimeout`.
const MAX_ATTEMPTS: u32 = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long commits may wait for the other acknowledgers before an empty server becomes one.
const MAX_STALL: Duration = Duration::from_secs(5);

/// The next request that could begin, apart from the backoff. Candidates go first, and the site that has just failed goes last.
pub fn next_request(group: &Group, owner: &str) -> Option<RecloneRequest> {
    let failed = last_failure(group).map(|reclone| &reclone.site);
    let sites = group.spec.sites.iter().filter(|_| is_automatic(group));
    sites
        .filter_map(|site| Some((site.role, request_for(group, &site.name)?)))
        .filter(|(_, request)| evaluate_request(group, request, owner) == RequestDecision::Begin)
        .min_by_key(|(role, request)| (Some(&request.site) == failed, *role != SiteRole::PrimaryCandidate))
        .map(|(_, request)| request)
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
        .filter_map(|status| fitness::find_problem(&status.problems, fitness::code::COMMITS_BLOCKED)?.since);
    let usable = others.filter(|status| {
        status.state != SiteState::Unreachable && has_transactions(status) && durability::can_replicate(status)
    });
    durability::wait_count(&group.spec).is_some_and(|count| usable.count() <= count as usize)
        || stalls.min().is_some_and(|since| now.since(since) >= MAX_STALL)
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
    (survey.is_empty || may_discard(group, &request.site, &survey.errant)).then(|| Reclone {
        automatic_retries: Some(
            failed
                .and_then(|failed| failed.automatic_retries)
                .map_or(0, |count| count.saturating_add(1)),
        ),
        // The donor shows that an earlier clone has dropped the site's data.
        donor: failed
            .filter(|failed| failed.server_uuid == survey.server_uuid)
            .and_then(|failed| failed.donor.clone()),
        ..super::new_reclone(request, survey, now)
    })
}

/// Checks the evidence again just before the data is discarded.
///
/// # Errors
/// If the site has data that only an administrator may discard.
pub fn check_evidence(group: &Group, site: &SiteName, survey: &Survey, tables: &Inventories) -> Result<(), DataLoss> {
    let has_no_tables = tables
        .get(site)
        .is_some_and(|own| own.innodb.is_empty() && own.uncloneable.is_empty());
    if (survey.is_empty && has_no_tables) || may_discard(group, site, &survey.errant) {
        Ok(())
    } else {
        Err(DataLoss::NeedsRequest)
    }
}

/// Whether an automatic reclone should fail instead of making another attempt.
pub fn has_given_up(reclone: &Reclone, now: Timestamp) -> bool {
    let is_stuck = reclone.attempts == 0 && now >= reclone.start_time.after(START_TIMEOUT);
    reclone.automatic_retries.is_some() && (is_stuck || reclone.attempts >= MAX_ATTEMPTS)
}

fn request_for(group: &Group, site: &SiteName) -> Option<RecloneRequest> {
    let status = fitness::status_of(group, site).filter(|status| status.state == SiteState::ReadOnly)?;
    if let Some(errant) = &status.divergent_gtid {
        return may_discard(group, site, &errant.parse().ok()?).then(|| RecloneRequest {
            site: site.clone(),
            consent: RecloneConsent::GtidPrefix(gtid_prefix(errant).to_owned()),
        });
    }
    let needs_clone = status.recovery_state == Some(RecoveryState::NeedsReclone)
        || (status.source_host.is_none() && prefers_clone(group, site, status.server_uuid?));
    (needs_clone && status.gtid_executed.as_ref()?.is_empty()).then(|| RecloneRequest {
        site: site.clone(),
        consent: RecloneConsent::Group(group.key.name.clone()),
    })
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

/// Whether a diverged site provably has nothing that the primary lacks, apart from a saved tail that was never acknowledged.
fn may_discard(group: &Group, site: &SiteName, errant: &GtidSet) -> bool {
    let tail = errant.without(GIVEN_UP.as_uuid());
    let is_disposable = tail.is_empty()
        || (classify_divergent_tail(group, site, &tail) == DivergentTail::NeverAcknowledged
            && rewind::is_saved(group, site, &tail));
    let may_have_other_rows = fitness::recorded_problems(group, site).iter().any(|problem| {
        problem.code != fitness::code::SERVER_REPLACED
            && (fitness::can_be_accepted(problem) || fitness::skips_changes(problem))
    });
    let is_primary_complete = group
        .status
        .active_site
        .as_ref()
        .is_some_and(|primary| full_copy(group, primary).is_some());
    !errant.is_empty()
        && is_disposable
        && !may_have_other_rows
        && (is_primary_complete || full_copy(group, site).is_none())
}

fn last_failure(group: &Group) -> Option<&Reclone> {
    group
        .status
        .reclone
        .as_deref()
        .filter(|reclone| reclone.phase == ReclonePhase::Failed)
}
