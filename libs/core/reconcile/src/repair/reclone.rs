//! Replaces the data of a site that has errant transactions, or that lacks transactions which no site can send it any
//! more.
//!
//! ```text
//! reclone-site annotation ─► evaluate_request ─► survey (live) ─► claim + Preparing ─► lock out ─► Cloning ─► clone
//!        Cloning ─► server restarts with the donor's set ─► Rejoining ─► replicates from the primary ─► Succeeded
//! ```
//!
//! # Why the site is never mistaken for one with complete data
//!
//! A clone drops the tables first and resets the GTID set later, so for a while the server reports transactions whose
//! data is gone. The server therefore first executes [`GIVEN_UP`](bloodraven_types::reclone::GIVEN_UP), a GTID that no other server has. It then counts as
//! diverged: it replicates from no site and is not promoted until the clone replaces its GTID set. In between it
//! reports an empty set, which the record explains.
//!
//! # Why the site accepts no writes
//!
//! A clone cannot start under `super_read_only`. Instead, `offline_mode` and `read_only` stay `ON`, so that no
//! application has a session or could write. The clone's session holds a lock by which sidecars and controllers
//! distinguish this server from a writable one. Without that session, or with either variable `OFF`, the server is
//! fenced like any other.

pub mod automatic;
mod donors;
mod error;
mod preservation;
pub mod reservation;

use bloodraven_group::fitness::{self};
use bloodraven_group::lineage::tombstones;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::probe_results::{ProbeResult, ProbeResults};
use bloodraven_group::site_data::{ConvergenceObstacle, has_discarded_data, reclone_convergence};
use bloodraven_group::view::recorded::count_transactions;
use bloodraven_group::view::work::active_reclone;
use bloodraven_group::{primary, restore, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, ReclonePhase};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::progress::Completion;
use bloodraven_types::reclone::RecloneConsent;
use bloodraven_types::{Group, ProblemCode, Reclone, RecloneRequest, ServerUuid, SiteName, Timestamp, plugin};

pub use self::donors::may_donate;
use self::error::ConsentError;
pub use self::error::SurveyError;
pub use self::preservation::{
    DataLoss, Inventories, check_clone, check_discarded, check_recipient, check_second_copy, check_tables,
    needs_second_copy,
};
use self::reservation::Reservation;

/// The longest GTID set that the record includes, in bytes (report B07).
const MAX_GTID_SET_BYTES: usize = 16 * 1024;
/// The length of the GTID prefix in messages: one server UUID.
const GTID_PREFIX_LEN: usize = 36;

/// The decision on a request, based on the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestDecision {
    /// Probe the sites, then start the reclone.
    Begin,
    /// The reclone is already in progress.
    InProgress,
    /// Another reclone or a short repair must complete first.
    Wait(String),
    /// The request is refused. The text explains how to proceed.
    Refuse(String),
}

/// The result of probing the sites before a reclone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The server whose data is replaced.
    pub server_uuid: ServerUuid,
    /// The recipient's transactions that the primary lacks.
    pub errant: GtidSet,
    /// Whether the recipient has executed and received no transaction.
    pub is_empty: bool,
    /// Whether a restore has left it to a reclone to replace the recipient's data.
    pub is_deferred: bool,
    /// The primary's transactions.
    pub primary: GtidSet,
    /// The possible donors, best first.
    pub donors: Vec<SiteName>,
    /// The GTIDs that the recipient would assign again.
    pub reservation: Reservation,
    /// The recipient's `SOURCE_DELAY`.
    pub delay_seconds: u64,
}

/// The progress of a clone, derived from a probe of the site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The clone is running.
    Cloning,
    /// The server does not respond. It is restarting with the new data, or is down.
    Unresponsive(String),
    /// The clone has completed.
    Cloned,
    /// No clone has completed, and none is running.
    Failed,
    /// A different server responds.
    Replaced(ServerUuid),
}

/// When a reclone is abandoned. A restore has no time limit, so it shows how long the reclones that complete it may take.
pub fn deadline(group: &Group, reclone: &Reclone) -> Timestamp {
    let restore = restore::deferred::server(group, &reclone.site).and(restore::in_effect(group));
    let needed = restore.and_then(|restore| Some(restore.completion_time?.since(restore.start_time) * 4));
    (reclone.progress_time.unwrap_or(reclone.start_time))
        .after(group.spec.clone_timeout.get().max(needed.unwrap_or_default()))
}

/// The record with a running clone's progress, or `None` if it is unchanged.
///
/// Only an attempt that gets further than all earlier ones postpones the [`deadline`], so attempts that keep failing end.
pub fn with_progress(reclone: &Reclone, completion: Completion, now: Timestamp) -> Option<Reclone> {
    let donor = reclone.donor.as_ref().filter(|_| completion.total > 0)?;
    let recorded = Completion {
        done: reclone.copied_bytes.unwrap_or_default(),
        ..completion
    };
    let mut next = reclone.clone();
    if completion.percent() > recorded.percent() {
        (next.copied_bytes, next.progress_time) = (Some(completion.done), Some(now.whole_seconds()));
    }
    next.message = format!("cloning from site \"{donor}\": {}", completion.describe_bytes());
    (next != *reclone).then_some(next)
}

/// Checks a request against the record only.
pub fn evaluate_request(group: &Group, request: &RecloneRequest, owner: &str) -> RequestDecision {
    let site = &request.site;
    if group.site(site).is_none() {
        let known: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
        return RequestDecision::Refuse(format!("the group has no site \"{site}\"; it has {}", known.join(", ")));
    }
    if active_reclone(group).is_some_and(|reclone| reclone.site == *site) {
        return RequestDecision::InProgress;
    }
    match &group.status.active_site {
        Some(active) if active == site => {
            return RequestDecision::Refuse(format!(
                "site \"{site}\" is the primary, so its data cannot be replaced; promote another site first"
            ));
        }
        Some(active) => {
            // The reclone in progress may restore the missing acknowledger.
            if let Some(cause) =
                donors::describe_blocked_donor(group, active, site).filter(|_| active_reclone(group).is_none())
            {
                return RequestDecision::Refuse(cause);
            }
        }
        None => {
            return RequestDecision::Refuse("the primary is unknown, so there is no donor to clone from".to_owned());
        }
    }
    if fitness::is_paused(group, site) {
        return RequestDecision::Refuse(format!(
            "site \"{site}\" is paused; first run: {}",
            plugin!(group.key, "resume", site)
        ));
    }
    if let Err(problem) = check_confirmation(group, request) {
        return RequestDecision::Refuse(problem.to_string());
    }
    let queued = active_reclone(group).map(|other| {
        RequestDecision::Wait(format!(
            "site \"{}\" is being recloned (started {})",
            other.site, other.start_time
        ))
    });
    check_ownership(group, owner)
        .or(queued)
        .unwrap_or(RequestDecision::Begin)
}

/// Checks that the administrator has seen which data will be discarded. The request must quote a prefix of the
/// divergent GTID set in the status or, if there is none, the name of the group.
fn check_confirmation(group: &Group, request: &RecloneRequest) -> Result<(), ConsentError> {
    let site = &request.site;
    let status = group.status.sites.iter().find(|status| status.name == site.as_str());
    let divergent = status.and_then(|status| status.divergent_gtid.as_deref());
    match (&request.consent, divergent) {
        (RecloneConsent::GtidPrefix(prefix), Some(divergent)) if divergent.starts_with(prefix.as_str()) => Ok(()),
        (RecloneConsent::Group(name), None) if *name == group.key.name => Ok(()),
        (RecloneConsent::GtidPrefix(prefix), Some(divergent)) => Err(ConsentError::WrongPrefix {
            site: site.clone(),
            given: prefix.clone(),
            divergent: divergent.to_owned(),
        }),
        (RecloneConsent::GtidPrefix(_), None) => Err(ConsentError::NoErrantTransactions {
            site: site.clone(),
            group: group.key.name.clone(),
        }),
        (RecloneConsent::Group(_), Some(divergent)) => Err(ConsentError::ErrantTransactions {
            site: site.clone(),
            divergent: divergent.to_owned(),
        }),
        (RecloneConsent::Group(name), None) => Err(ConsentError::WrongGroup {
            site: site.clone(),
            given: name.clone(),
            group: group.key.name.clone(),
        }),
    }
}

fn gtid_prefix(set: &str) -> &str {
    set.get(..GTID_PREFIX_LEN).unwrap_or(set)
}

fn abbreviate(set: &str) -> &str {
    if set.len() > MAX_GTID_SET_BYTES {
        gtid_prefix(set)
    } else {
        set
    }
}

/// Refuses the request while another run or controller owns the sites, or soon may. A request to discard data must not
/// outlast a failover, because its reason may no longer apply by then.
fn check_ownership(group: &Group, owner: &str) -> Option<RequestDecision> {
    let refuse = |who: String| Some(RequestDecision::Refuse(format!("{who}; retry afterwards")));
    if let Some(run) = claim::live_run(group) {
        return refuse(format!(
            "planned failover {} is in progress (phase {})",
            run.run_id, run.phase
        ));
    }
    if let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) {
        return refuse(format!(
            "emergency failover {} is in progress (phase {})",
            run.run_id, run.phase
        ));
    }
    match claim::holder(group) {
        Claim::Free => None,
        Claim::Other {
            kind: ClaimKind::Recovery,
            holder,
        } => (holder != owner).then(|| RequestDecision::Wait(format!("{holder} is running a repair"))),
        Claim::Other { kind, holder } => refuse(format!("the claim is held for {kind} by {holder}")),
        Claim::Planned { run_id } => refuse(format!("planned failover {run_id} holds the claim")),
        Claim::Held { run_id } => refuse(claim::describe_hold(run_id)),
    }
}

/// Checks the live responses. The primary must have been probed after the site.
///
/// # Errors
/// Returns the reason why the clone cannot start.
pub fn survey(group: &Group, site: &SiteName, answers: &ProbeResults) -> Result<Survey, SurveyError> {
    let answer = |name: &SiteName| match answers.get(name) {
        Some(Ok(answer)) => Ok(answer),
        Some(Err(error)) => Err(SurveyError::Unreachable {
            site: name.clone(),
            error: error.clone(),
        }),
        None => Err(SurveyError::NotProbed(name.clone())),
    };
    let active = primary::observed(group).filter(|active| *active != site);
    let active = active.ok_or_else(|| SurveyError::NoOtherPrimary(site.clone()))?;
    let (recipient, primary) = (answer(site)?, answer(active)?);
    if !primary.serves_writes() && !standby::is_standby(group) {
        return Err(SurveyError::PrimaryNotWritable(active.clone()));
    }
    if recipient.is_writable() {
        return Err(SurveyError::RecipientWritable(site.clone()));
    }
    if recipient.server_uuid == primary.server_uuid {
        return Err(SurveyError::SameServer {
            site: site.clone(),
            primary: active.clone(),
        });
    }
    let follower = answers.iter().find(|(name, answer)| {
        let answer = answer.as_ref().ok();
        **name != *site && answer.is_some_and(|answer| is_replicating_from(answer, recipient.server_uuid))
    });
    if let Some((follower, _)) = follower {
        return Err(SurveyError::HasReplica {
            site: site.clone(),
            replica: follower.clone(),
        });
    }
    let primary_set = parse_executed(active, primary)?;
    let held = executed_or_received(site, recipient)?;
    let mut own = held
        .subtract(&primary_set)
        .union(&tombstones::discarded(&held, &primary_set));
    if is_replicating_from(recipient, primary.server_uuid)
        || fitness::has_problem(
            &fitness::recorded_problems(group, site),
            ProblemCode::SourceHistoryShrank,
        )
    {
        // The primary's latest transactions may be visible on the recipient first. After a reset of the primary, its
        // GTIDs are meaningless.
        own = own.without(primary.server_uuid.as_uuid());
    }
    if restore::has_missed(group, &held) {
        // The restore has discarded these transactions already.
        own = GtidSet::new();
    }
    Ok(Survey {
        server_uuid: recipient.server_uuid,
        errant: own,
        is_empty: held.is_empty(),
        is_deferred: restore::has_missed(group, &held)
            && restore::deferred::server(group, site) == Some(recipient.server_uuid),
        donors: donors::rank(group, site, answers, primary.server_uuid, &primary_set),
        reservation: Reservation::new(
            group,
            (site, recipient.server_uuid),
            &held,
            (primary.server_uuid, &primary_set),
            answers,
        ),
        primary: primary_set,
        delay_seconds: (recipient.channels.first().map(|channel| channel.delay_seconds))
            .or_else(|| Some(restore::saved_channel(group, site)?.source_delay_seconds))
            .unwrap_or_default(),
    })
}

fn is_replicating_from(answer: &ServerObservation, source: ServerUuid) -> bool {
    answer
        .channels
        .iter()
        .any(|channel| channel.source_uuid == Some(source) && channel.io_running)
}

fn parse_executed(site: &SiteName, answer: &ServerObservation) -> Result<GtidSet, SurveyError> {
    let text = &answer.gtid_executed;
    text.parse().map_err(|error| SurveyError::InvalidExecutedSet {
        site: site.clone(),
        error,
    })
}

/// The transactions that a site has executed or only received. A reclone discards all of them (X-LAST-01).
fn executed_or_received(site: &SiteName, answer: &ServerObservation) -> Result<GtidSet, SurveyError> {
    let mut all = parse_executed(site, answer)?;
    for channel in &answer.channels {
        let received = channel.retrieved_gtid_set.parse::<GtidSet>();
        let received = received.map_err(|error| SurveyError::InvalidRetrievedSet {
            site: site.clone(),
            error,
        })?;
        all = all.union(&received);
    }
    Ok(all)
}

/// Creates the record of a new reclone.
pub fn new_reclone(request: &RecloneRequest, survey: &Survey, now: Timestamp) -> Reclone {
    let own = survey.errant.to_string();
    Reclone {
        site: request.site.clone(),
        server_uuid: survey.server_uuid,
        phase: ReclonePhase::Preparing,
        donor: None,
        start_time: now,
        completion_time: None,
        copied_bytes: None,
        progress_time: None,
        attempts: 0,
        least_transaction_count: 0,
        discarded_gtid: (!own.is_empty() && own.len() <= MAX_GTID_SET_BYTES).then_some(own),
        discarded_transaction_count: count_transactions(&survey.errant),
        source_delay_seconds: Some(survey.delay_seconds),
        incomplete: false,
        automatic_retries: None,
        message: "taking the site offline and discarding its data".to_owned(),
    }
}

/// Derives the progress of the clone from a response of the site.
pub fn progress(reclone: &Reclone, answer: &ProbeResult) -> Progress {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return Progress::Unresponsive(error.to_string()),
    };
    if answer.server_uuid != reclone.server_uuid {
        return Progress::Replaced(answer.server_uuid);
    }
    if answer.clone_session.is_some() {
        return Progress::Cloning;
    }
    match answer.gtid_executed.parse::<GtidSet>() {
        Ok(executed)
            if !has_discarded_data(&executed) && count_transactions(&executed) >= reclone.least_transaction_count =>
        {
            Progress::Cloned
        }
        Ok(_) | Err(_) => Progress::Failed,
    }
}

/// The reason why a site cannot be configured as a replica: its clone is running, a failed clone left it without data,
/// or the primary's history shrank or was restored, and replication would skip transactions.
pub fn replication_obstacle(group: &Group, site: &SiteName) -> Option<ConvergenceObstacle> {
    reclone_convergence(group, site).or_else(|| {
        let mut problems = fitness::status_of(group, site)?.problems.iter();
        let problem = problems
            .find(|problem| [ProblemCode::NotRestored, ProblemCode::SourceHistoryShrank].contains(&problem.code))?;
        // The status may not show yet that a reclone has replaced the data.
        let is_rejoining = active_reclone(group).is_some_and(|reclone| reclone.site == *site);
        let (state, reason) =
            if restore::deferred::awaits_reclone(group, site) && automatic::retry_time(group).is_none() {
                (ConvergenceState::Pending, ConvergenceReason::Recloning)
            } else {
                (ConvergenceState::Blocked, ConvergenceReason::TransactionsPurged)
            };
        (!is_rejoining).then(|| ConvergenceObstacle {
            state,
            reason,
            detail: problem.message.clone(),
        })
    })
}
