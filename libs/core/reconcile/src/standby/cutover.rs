//! Decides whether a standby may be made writable.
//!
//! The proof is a live read of a source to which [nobody can write](super::writers), and which has no transaction that the head
//! lacks. It is repeated once the head's replication has stopped. A source that is itself a group would make its primary writable
//! again, so it must have become a standby first, which the request states.
//!
//! The proof exempts a managed provider's heartbeats, which continue under `read_only`. The topology manager also waits while the
//! head has a prepared XA transaction, because a read-only source can still commit it.
//!
//! # Example
//!
//! Bloodraven does not control the source, so it cannot fence it, or make it hold a lease. It can only observe that writes have stopped.
//!
//! ```text
//! the administrator   requests the cutover, and sets read_only on the source
//! judge               finds an account that ignores read_only: AwaitSource, with the statement that removes its privilege
//! the administrator   runs that, or sets super_read_only
//! judge               reads the source at src:1-900, and the head at src:1-897: CatchUp
//! judge               finds both at src:1-900: Proceed
//! topology manager    takes the claim and the role lock, stops the head's replication, and calls judge again
//! topology manager    removes the channel, marks the group as cut over, and makes the head writable
//! ```
//!
//! The head is read before the source. In the other order, transactions that it received in between would look like errant
//! ones, which the source lacks. The second judgement covers the time until replication had stopped. If it fails, the
//! head replicates again, and nothing is lost. Only `--accept-loss` proceeds without the proof, and reports what it leaves behind.
//!
//! No proof covers the future: a restart can make the source writable again. The group therefore
//! [watches its former source](super::former_source), and reports each later write.

use std::time::Duration;

use bloodraven_group::site_data::has_discarded_data;
use bloodraven_group::view::{ServerView, recorded};
use bloodraven_group::{durability, fitness, primary, standby, succession};
use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::source::{Cutover, CutoverRequest, CutoverState, SourceState};
use bloodraven_types::text::counted;
use bloodraven_types::{Group, ProblemCode, SiteName, Timestamp, plugin};

use super::source::{Finding, SourceView};
use super::writers;

/// How long a request without a timeout waits for its proof.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// More missing transactions are quicker to wait for than to examine.
const MAX_HEARTBEATS: u128 = 10;
/// How far the clock of the requester may be behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// The request in this annotation that has no result yet, or the failure of an invalid one.
pub fn pending(
    group: &Group,
    annotation: &str,
    last: Option<&Cutover>,
) -> Option<Result<CutoverRequest, (String, String)>> {
    let value = group.annotation(annotation)?;
    let request = CutoverRequest::parse(value).map_err(|error| {
        let id = bloodraven_types::annotation::told(value).to_owned();
        (
            id,
            format!("{annotation} is invalid: {error}; use kubectl bloodraven cutover"),
        )
    });
    let id = match &request {
        Ok(request) if request.yields || standby::generation(group) != Some(request.generation) => return None,
        Ok(request) => &request.id,
        Err((id, _)) => id,
    };
    last.is_none_or(|last| {
        last.id != *id || last.state == CutoverState::Waiting && annotation == bloodraven_types::annotation::CUTOVER
    })
    .then_some(request)
}

/// Whether a request that was first seen at `start` has waited long enough. One that was written while no topology manager ran
/// must not take effect long afterwards.
pub fn is_overdue(request: &CutoverRequest, start: Timestamp, now: Timestamp) -> bool {
    let start = request
        .time
        .map_or(start, |time| time.after(CLOCK_TOLERANCE).min(start));
    now.since(start) > request.timeout.map_or(DEFAULT_TIMEOUT, |timeout| timeout.get())
}

/// The decision about a cutover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The head may be made writable.
    Proceed(Outcome),
    /// The source is ready, and the head must apply these transactions.
    CatchUp(GtidSet),
    /// Everything is ready, but the source accepts writes.
    AwaitSource(String),
    /// This obstacle may pass.
    Wait(String),
    /// Waiting would not help.
    Refuse(String),
}

/// What a cutover gives up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Whether it lacks its proof.
    pub is_forced: bool,
    /// The transactions that are known to be left behind.
    pub lost: GtidSet,
    /// The evidence, and what the administrator must still do.
    pub message: String,
}

/// Why the group could not commit after a cutover, according to its status.
pub fn find_obstacle(group: &Group, head: &SiteName) -> Option<String> {
    if standby::status(group).is_none_or(|status| status.writes_stopped.is_none()) {
        return Some("the group's former primary is not known to have stopped yet".to_owned());
    }
    let problems = fitness::recorded_problems(group, head);
    if let Some(problem) = problems.iter().find(|problem| problem.prevents(SiteJob::Target)) {
        return Some(format!("the head \"{head}\" is unfit: {}", problem.message));
    }
    let ackers = group.spec.sites.iter().filter(|site| {
        site.name != *head
            && durability::is_acknowledging(group, &site.name)
            && durability::is_listed_acker(group, &site.name)
    });
    (ackers.count() < durability::floor(group) as usize).then(|| {
        format!(
            "too few sites would acknowledge commits; wait for them, or {}",
            durability::waiver_advice(group)
        )
    })
}

/// Judges the head and the source, which was read after it.
pub fn judge(
    group: &Group,
    request: &CutoverRequest,
    head: &ServerView,
    source: Result<&SourceView, &Finding>,
) -> Verdict {
    if has_discarded_data(&head.executed) {
        return Verdict::Refuse(Finding::needs_seed(group).message);
    }
    let source = match source {
        Ok(source) => source,
        Err(error) => return force(group, request, head, None, &error.message),
    };
    let status = standby::status(group);
    let errant = source.errant(group, head);
    let is_continued = request.source_gtid_set.is_some()
        && head.executed.contains(&source.logged)
        && errant.intersect(&source.logged).is_empty();
    let is_stuck = |state| {
        [
            SourceState::NeedsSeed,
            SourceState::TransactionsPurged,
            SourceState::NewerSeries,
            SourceState::Unsuitable,
        ]
        .contains(&state)
    };
    let stuck = status.filter(|status| {
        is_stuck(status.state) && !is_continued && (head.executed.is_empty() || !head.executed.contains(&source.logged))
    });
    let own = succession::own_history(group)
        .filter(|own| primary::head(group).is_none_or(|site| !succession::has_history(own, site, &head.executed)));
    let doubt = if let Some(former) = own.and_then(|own| own.former_primary.as_ref()) {
        Some(format!(
            "the head may lack the last transactions of the group's former primary \"{former}\""
        ))
    } else if !errant.is_empty() && !is_continued {
        Some(format!(
            "the group has {} that the source lacks: {errant}",
            counted(errant.count(), "transaction")
        ))
    } else if let Some(status) = stuck {
        Some(status.message.clone())
    } else if !source.logs_gtids {
        Some("the source has no GTIDs".to_owned())
    } else if request.source_gtid_set.is_some() {
        None
    } else if source.is_in_group {
        Some(format!(
            "the source is a group, and only {} proves that its writes have stopped for good",
            plugin!(group.key, "cutover", "--from", "GROUP")
        ))
    } else {
        source
            .is_replica
            .then(|| "the source has a replication channel, so another server may accept writes".to_owned())
    };
    if let Some(doubt) = doubt.as_ref().filter(|_| !request.accept_loss) {
        return force(group, request, head, Some(source), doubt);
    }
    // Stopping the source's writes would then only begin an outage.
    let failure = status
        .filter(|status| status.state == SourceState::ReplicationFailed && !head.executed.contains(&source.logged));
    if let Some(status) = failure.filter(|_| !request.accept_loss) {
        return Verdict::Wait(status.message.clone());
    }
    if !source.read_only {
        let writers = status.and_then(|status| status.writers.as_ref());
        return Verdict::AwaitSource(writers.map_or_else(
            || "the source accepts writes; set read_only=ON there, and super_read_only=ON if you can".to_owned(),
            |writers| format!("the source accepts writes, and {writers}"),
        ));
    }
    let known = status.map(|status| status.super_users.as_slice()).unwrap_or_default();
    let is_fenced = source.super_read_only || request.source_gtid_set.is_some();
    let writers = writers::describe(source.accounts.as_ref(), known).filter(|_| !is_fenced);
    if let Some(writers) = writers.clone().filter(|_| !request.accept_loss) {
        return Verdict::AwaitSource(writers);
    }
    let stated = request.source_gtid_set.as_deref().unwrap_or_default();
    let Ok(goal) = stated
        .parse::<GtidSet>()
        .map(|stated| stated.union(&source.logged).subtract(&source.dispensable))
    else {
        return Verdict::Refuse(format!("the request has an invalid GTID set: {stated:?}"));
    };
    let has_failed = status.filter(|status| status.state == SourceState::ReplicationFailed && request.accept_loss);
    if let Some(status) = has_failed.filter(|_| !head.executed.contains(&goal)) {
        return force(group, request, head, Some(source), &status.message);
    }
    if !head.executed.contains(&goal) && errant.is_empty() && stuck.is_none() {
        return Verdict::CatchUp(goal);
    }
    if let Some(doubt) = doubt.or(writers.map(|_| "some accounts of the source may ignore read_only".to_owned())) {
        return force(group, request, head, Some(source), &doubt);
    }
    Verdict::Proceed(Outcome {
        is_forced: false,
        lost: GtidSet::new(),
        message: format!(
            "the source {} accepts no writes, and the group has all of its transactions",
            source.server_uuid
        ),
    })
}

/// The few transactions that the head lacks, if they may be a provider's heartbeats. Those continue under `read_only`, and a head that
/// is far away would never have the latest one.
pub fn find_possible_heartbeats(verdict: &Verdict, head: &ServerView, source: &SourceView) -> Option<GtidSet> {
    let is_managed = (source.accounts.as_ref()).is_some_and(|accounts| accounts.provider.is_some());
    let missing = source.logged.subtract(&head.executed);
    (matches!(verdict, Verdict::CatchUp(_)) && is_managed && missing.count() <= MAX_HEARTBEATS).then_some(missing)
}

/// The decision when there is no proof, for the reason `doubt`.
fn force(
    group: &Group,
    request: &CutoverRequest,
    head: &ServerView,
    source: Option<&SourceView>,
    doubt: &str,
) -> Verdict {
    let status = standby::status(group);
    let last = status.and_then(|status| status.gtid_executed.as_deref()?.parse().ok());
    let is_own = succession::own_history(group).is_some();
    let sound = group
        .status
        .sites
        .iter()
        .filter(|site| is_own || site.divergent_gtid.is_none());
    let known = (source.map(|source| source.logged.clone()).or(last).into_iter())
        .chain(
            sound
                .filter_map(recorded::executed)
                .filter(|executed| !has_discarded_data(executed)),
        )
        .chain([head.received.clone()]);
    let lost = known
        .fold(GtidSet::new(), |all, set| all.union(&set))
        .subtract(&head.executed);
    let lacking = if lost.is_empty() {
        "the group has every transaction that the source was seen to have".to_owned()
    } else {
        format!("the group lacks {}: {lost}", counted(lost.count(), "transaction"))
    };
    let known = match status.and_then(|status| status.last_seen).filter(|_| source.is_none()) {
        Some(time) => format!("{lacking}; the source last responded at {time}, and may have committed more"),
        None if source.is_none() => "the source has never responded".to_owned(),
        None => lacking,
    };
    if !request.accept_loss {
        let message = format!(
            "{doubt}; {known}. To go ahead, make sure that the source accepts no writes, and run {}",
            plugin!(group.key, "cutover", "--accept-loss")
        );
        // A fence disconnects the source's clients for a moment, and a source that has responded to this request may be busy.
        let attempt = status.and_then(|status| status.cutover.as_ref());
        let is_waiting =
            attempt.is_some_and(|attempt| attempt.id == request.id && attempt.state == CutoverState::Waiting);
        let may_pass = source.is_none() && (request.source_gtid_set.is_some() || is_waiting);
        return if may_pass {
            Verdict::Wait(message)
        } else {
            Verdict::Refuse(message)
        };
    }
    let can_apply = head.channels.iter().all(|channel| channel.sql_error.is_none());
    let withheld = status.and_then(|status| status.withheld_gtid.as_deref()?.parse().ok());
    let goal = head.transactions().subtract(&withheld.unwrap_or_default());
    if !head.executed.contains(&goal) && can_apply {
        return Verdict::CatchUp(goal);
    }
    Verdict::Proceed(Outcome {
        is_forced: true,
        lost,
        message: format!("there is no proof, because {doubt}; {known}"),
    })
}

/// Why a site of a standby, or of one whose object was lost, cannot be made writable.
pub fn find_refusal(group: &Group, site: &SiteName) -> Option<String> {
    if standby::is_standby(group) {
        return Some(format!(
            "the group is a standby; only {} makes it writable",
            plugin!(group.key, "cutover")
        ));
    }
    let problems = fitness::recorded_problems(group, site);
    fitness::find_problem(&problems, ProblemCode::WasStandby).map(|problem| format!("\"{site}\": {}", problem.message))
}
