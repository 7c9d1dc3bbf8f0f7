//! The in-sync set: which sites acknowledge the primary's commits, and what their state proves after the primary is lost.
//!
//! Commits wait for `waitCount` acknowledgements if they can, and never for fewer than the [`floor`]. `status.semiSync`
//! records the count `k` that is in force, and the members, which are the sites that may acknowledge. Without a count the
//! primary is [alone](is_alone), and no site replaces it automatically.
//!
//! **Invariant.** Unless the primary is alone, it waits for at least `k` acknowledgements, and only members can send them.
//! Every acknowledged write is in the last promotion's GTID set, or was received by `k` members. A member that has
//! restarted since its entry may have lost its copy.
//!
//! The invariant assumes that MySQL never gives up waiting. By default it falls back to asynchronous replication after a timeout,
//! so Bloodraven sets the maximum timeout, `rpl_semi_sync_source_wait_no_replica`, and the wait point `AFTER_SYNC`. Disabling
//! semi-sync, or a shutdown without a fence or the shutdown library, still reports success for the commits that are waiting.
//!
//! Once the topology manager has stopped all but `k − 1` members, no further commit is acknowledged, and the stopped members
//! together have received every acknowledged transaction. `bloodraven_reconcile::replica` keeps the invariant between failovers.
//!
//! ```text
//! listed in status.semiSync.ackers ─► acknowledging ─► … ─► confirmed disabled, others have its data ─► excluded
//! ```
//!
//! A site that is neither listed nor excluded may acknowledge too if it is in `status.unverifiedAckers`: it was in the
//! group when the record began, and an unreachable site keeps its settings. A site that joins later is listed before it is
//! configured to acknowledge. Until then it is like any server outside the group, whose acknowledgements the primary's
//! count of semi-sync clients would reveal.
//!
//! # Example
//!
//! `iad` is the primary, `k` is 1, and the members are `pdx` and `ord`.
//!
//! ```text
//! iad commits T1, which pdx acknowledges, and T2, which ord acknowledges. T3 waits. Then iad's node is lost
//! pdx responds, and its receiver is stopped. That is not enough: ord can still acknowledge, and may have the only copy of T2
//! ord responds, and its receiver is stopped. Now no member is left, so T3 can never be acknowledged
//! the site with the most transactions is promoted. It has T1 and T2. If it lacks T3, no client was told that T3 had succeeded
//! ```
//!
//! The order of the writes to the status matters for the same reason. Suppose that both replicas fail, and `iad` goes on alone. If
//! the statement came first, `iad` could commit T4 without a copy and be lost while the status still says `k` = 1. A returning
//! `pdx` would then be promoted with a false proof. So a change that weakens the set is recorded before its statement, and one
//! that strengthens it only after enough members have received everything that was committed before.

mod counts;
mod opening;
mod reported;
pub mod spare_ackers;

use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{EmergencyCause, EmergencyPhase, ReclonePhase, RecoveryState};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::{ClaimKind, SemiSyncStatus, SiteSpec, SiteStatus};
use bloodraven_types::inspection::CommitActivity;
use bloodraven_types::observation::{SemiSyncSource, ServerObservation};
use bloodraven_types::{Group, GroupSpec, Phase, ProblemCode, RunRef, ServerUuid, SiteName, SiteState};
pub use counts::{
    available_members, floor, has_outdated_sidecar, in_force, is_alone, is_leaving, is_waived, may_change_count,
    member_server, recorded_count, waiver_advice, will_run_alone_without,
};
pub use opening::{opening_count, planned_opening_count, promotion_count, record_promotion};
pub use reported::{has_unlimited_loss, primary_count};

use crate::fitness::{self};
use crate::ownership::claim::{self, Claim};
use crate::view::work::is_terminating;

/// Whether the spec or the status shows that Bloodraven manages semi-sync. Otherwise users may have configured it themselves.
pub fn manages_semi_sync(group: &Group) -> bool {
    group.spec.wait_count().is_some() || group.status.semi_sync.is_some()
}

/// Whether a site should acknowledge commits while another site is primary.
pub fn is_acker(spec: &GroupSpec, site: &SiteSpec) -> bool {
    spec.wait_count().is_some() && site.role.may_acknowledge()
}

/// Whether the status lists the site as an acker.
pub fn is_listed_acker(group: &Group, site: &SiteName) -> bool {
    let status = group.status.semi_sync.as_ref();
    status.is_some_and(|status| status.ackers.contains(site))
}

/// Whether a replica should acknowledge commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckDuty {
    /// The replica acknowledges.
    Acknowledge,
    /// The replica stops acknowledging as soon as other sites can replace it. A delayed replica would have to give up
    /// its delay to pass on the transactions it acknowledged, and an unfit or terminating one could not pass them on. Each is
    /// still better than a primary that cannot commit.
    StandBy,
    /// The replica never acknowledges.
    Never,
}

/// The duty of a replica while `primary` has the role.
pub fn ack_duty(group: &Group, primary: &SiteName, site: &SiteSpec) -> AckDuty {
    let has_old_data = fitness::status_of(group, &site.name)
        .is_some_and(|status| fitness::has_problem(&status.problems, ProblemCode::NotRestored));
    if !is_acker(&group.spec, site) || fitness::is_paused(group, &site.name) || has_old_data {
        return AckDuty::Never;
    }
    let is_preferred = |site: &SiteSpec| {
        fitness::is_fit(group, &site.name, SiteJob::Acknowledger)
            && !is_terminating(group, &site.name)
            && fitness::status_of(group, &site.name).is_none_or(|status| status.source_delay_seconds == 0)
    };
    let is_working = |site: &SiteSpec| {
        fitness::status_of(group, &site.name).is_some_and(|status| {
            status.state == SiteState::ReadOnly
                && status.replicating
                && !fitness::has_problem(&status.problems, ProblemCode::ReceiverStalled)
        })
    };
    let others = group
        .spec
        .sites
        .iter()
        .filter(|other| other.name != *primary && other.role.may_acknowledge());
    let working = others.filter(|other| is_preferred(other) && is_working(other)).count();
    let is_blocked = fitness::has_problem(&fitness::recorded_problems(group, primary), ProblemCode::CommitsBlocked);
    if is_preferred(site) || is_blocked || working < group.spec.semi_sync.wait_count as usize {
        AckDuty::Acknowledge
    } else {
        AckDuty::StandBy
    }
}

/// Whether the claim's owner is not a failover, and the primary's commits hang. Most of the semi-sync settings are left
/// alone under a claim, but a replica that stands by must still be enlisted: maintenance is when acknowledgers restart.
pub fn needs_acker_despite_claim(group: &Group, primary: &SiteName) -> bool {
    group.spec.wait_count().is_some()
        && matches!(claim::holder(group), Claim::Other { kind, .. } if kind != ClaimKind::Emergency)
        && fitness::has_problem(&fitness::recorded_problems(group, primary), ProblemCode::CommitsBlocked)
}

/// Whether a primary's commits lack acknowledgements. It still counts a replica whose connection broke without notice.
pub const fn is_starved(source: SemiSyncSource) -> bool {
    source.enabled && (source.clients < source.wait_for || source.waiting > 0)
}

/// Whether a site that responds could replicate from a new primary and acknowledge its commits.
pub fn could_acknowledge(group: &Group, site: &SiteSpec, problems: &[SiteProblem]) -> bool {
    let cannot = |problem: &SiteProblem| {
        // A site that skips changes still replicates, and acknowledges when no other site can.
        let follows = [ProblemCode::ReplicationFilter, ProblemCode::ApplierSkipsChanges].contains(&problem.code);
        let lacks_plugin =
            problem.code == ProblemCode::SemiSyncPluginMissing && problem.prevents(SiteJob::Acknowledger);
        problem.prevents(SiteJob::Replica) && !follows || lacks_plugin
    };
    site.role.may_acknowledge()
        && !problems.iter().any(cannot)
        && fitness::status_of(group, &site.name).is_none_or(can_replicate)
}

/// The GTID for an empty transaction whose acknowledgement also releases the commits in progress: the primary's next
/// one. Absent unless enough replicas have one of those commits already, since otherwise the empty transaction would
/// only wait with them.
pub fn releasing_gtid(
    wait_count: u64,
    primary: ServerUuid,
    activity: &CommitActivity,
    received: &[GtidSet],
) -> Option<GtidSet> {
    let in_progress: GtidSet = activity.in_progress.parse().ok()?;
    let copies = received.iter().filter(|set| !set.intersect(&in_progress).is_empty());
    if (copies.count() as u64) < wait_count {
        return None;
    }
    next_gtid(primary, activity)
}

/// The GTID that the primary would assign next.
pub fn next_gtid(primary: ServerUuid, activity: &CommitActivity) -> Option<GtidSet> {
    let uuid = primary.as_uuid();
    let used = activity
        .gtid_executed
        .parse::<GtidSet>()
        .ok()?
        .union(&activity.in_progress.parse().ok()?);
    // The server assigns the lowest unused number, so there are no gaps as a rule and the search ends at once.
    let count = used
        .counts()
        .find(|(origin, tag, _)| *origin == uuid && tag.is_none())
        .map_or(0, |(_, _, count)| count);
    let number = (u64::try_from(count).ok()? + 1..)
        .take(1_000)
        .find(|number| !used.contains_gtid(uuid, None, *number))?;
    format!("{uuid}:{number}").parse().ok()
}

/// Whether a receiver has heard from a source since the server started, as far as the server can tell. Without the
/// Performance Schema it counts no transactions, and a busy source sends no heartbeats. A server without a channel was
/// detached after it had applied everything.
///
/// Deleting the relay log clears the retrieved set, which is one reason why repairs keep even a fully applied one.
pub fn has_contacted_source(observation: &ServerObservation) -> bool {
    let channels = &observation.channels;
    channels.is_empty()
        || channels
            .iter()
            .any(|channel| channel.source_heard_milliseconds.is_some() || !channel.retrieved_gtid_set.is_empty())
}

/// Whether the site is not known to need a reclone before it can replicate.
pub fn can_replicate(status: &SiteStatus) -> bool {
    match status.recovery_state {
        None | Some(RecoveryState::RecoveryInProgress) => true,
        Some(RecoveryState::RecoveryBlocked | RecoveryState::NeedsReclone) => false,
    }
}

/// Whether the status shows the site replicating and able to acknowledge.
pub fn is_acknowledging(group: &Group, site: &SiteName) -> bool {
    group.site(site).is_some_and(|site| is_acker(&group.spec, site))
        && !fitness::is_paused(group, site)
        && fitness::status_of(group, site)
            .is_some_and(|status| status.state == SiteState::ReadOnly && status.replicating)
}

/// Whether the floor would stop commits if this site did not acknowledge.
pub fn lacks_ackers_without(group: &Group, site: &SiteName) -> bool {
    if crate::standby::is_standby(group) {
        return false;
    }
    let others = group
        .spec
        .sites
        .iter()
        .filter(|other| other.name != *site && is_acknowledging(group, &other.name));
    others.count() < floor(group) as usize
}

/// Every site other than `primary` that may acknowledge, or may hold the only copy of a commit that it acknowledged.
pub fn possible_ackers(group: &Group, primary: &SiteName) -> Vec<SiteName> {
    // Only while the record is in force is the primary known to have no unknown acknowledgers.
    let status = group.status.semi_sync.as_ref();
    let is_in_force = status.is_some_and(|status| status.in_force.is_some());
    listed_or(group, primary, |site| !is_in_force || is_unverified(group, site))
}

/// The sites that explain a semi-sync client of `primary`. Any further client may be a site that has joined since.
pub fn accounted_ackers(group: &Group, primary: &SiteName) -> Vec<SiteName> {
    listed_or(group, primary, |site| is_unverified(group, site))
}

/// Whether the site's server may acknowledge without being told to, for example because of its option file.
pub fn is_unverified(group: &Group, site: &SiteName) -> bool {
    let unverified = group.status.unverified_ackers.as_ref();
    group.status.semi_sync.is_none() || unverified.is_none_or(|sites| sites.contains(site))
}

/// The listed sites, and the selected ones among those that could acknowledge and are not excluded.
fn listed_or(group: &Group, primary: &SiteName, is_selected: impl Fn(&SiteName) -> bool) -> Vec<SiteName> {
    let status = group.status.semi_sync.as_ref();
    let eligible = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role.may_acknowledge() && is_selected(&site.name))
        .map(|site| &site.name);
    let eligible = eligible.filter(|site| status.is_none_or(|status| !status.excluded.contains(site)));
    let listed = status.into_iter().flat_map(|status| &status.ackers);
    let listed = listed.filter(|site| group.site(site).is_some() || !group.spec.retired_sites.contains(site));
    let sites: std::collections::BTreeSet<&SiteName> = eligible.chain(listed).filter(|site| *site != primary).collect();
    sites.into_iter().cloned().collect()
}

/// The sites that may have acknowledged one primary's commits, and how many of them are needed to cover all those
/// commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Every site that may acknowledge.
    pub ackers: Vec<SiteName>,
    /// How many acknowledgements a commit waits for.
    pub wait_count: u32,
    /// Any set of this many ackers includes at least one that acknowledged a given commit.
    pub needed: usize,
}

impl Quorum {
    /// The quorum with one more site that may have acknowledged.
    pub fn including(mut self, site: &SiteName) -> Self {
        if !self.ackers.contains(site) {
            self.ackers.push(site.clone());
            self.needed += 1;
        }
        self
    }
}

/// The members that cover the commits of `primary`, which may be the current or the former one. `None` if its `server` was not
/// verified to wait for acknowledgements.
pub fn quorum(group: &Group, primary: &SiteName, server: ServerUuid) -> Option<Quorum> {
    let wait_count = Some(recorded_count(group, server)).filter(|count| *count > 0)?;
    let ackers = possible_ackers(group, primary);
    let spared = usize::try_from(wait_count - 1).unwrap_or(usize::MAX);
    let needed = ackers.len().saturating_sub(spared);
    (needed > 0).then_some(Quorum {
        ackers,
        wait_count,
        needed,
    })
}

/// The quorum of the server that the status shows at `primary`.
pub fn observed_quorum(group: &Group, primary: &SiteName) -> Option<Quorum> {
    quorum(group, primary, fitness::status_of(group, primary)?.server_uuid?)
}

/// The site that a run has promoted or is about to promote, according to its record. `None` once another run or
/// controller has taken the claim.
pub fn promotion_target<'a>(group: &'a Group, about: &RunRef) -> Option<&'a SiteName> {
    let planned = group.run().filter(|run| run.run_id == about.run_id);
    let planned = planned.filter(|run| match run.phase {
        Phase::Promoting | Phase::Publishing | Phase::Succeeded => true,
        Phase::Admitting
        | Phase::Deferred
        | Phase::Fencing
        | Phase::Draining
        | Phase::WaitingForLag
        | Phase::WaitingForDragonflySync
        | Phase::PromotingDragonfly
        | Phase::RollingBack
        | Phase::Failed => false,
    });
    let emergency = group
        .status
        .emergency
        .as_deref()
        .filter(|run| run.run_id == about.run_id);
    let emergency = emergency.filter(|run| match run.phase {
        EmergencyPhase::Promoting | EmergencyPhase::Publishing | EmergencyPhase::Ended => true,
        EmergencyPhase::Detected
        | EmergencyPhase::Revoking
        | EmergencyPhase::WaitingForLease
        | EmergencyPhase::Surveying
        | EmergencyPhase::DrainingRelay => false,
    });
    let is_ours = match claim::holder(group) {
        Claim::Free => true,
        Claim::Planned { run_id } => run_id == about.run_id,
        Claim::Other { kind, holder } => kind == ClaimKind::Emergency && holder == about.run_id.to_string(),
        Claim::Held { .. } => false,
    };
    let site = planned
        .map(|run| &run.target_site)
        .or(emergency.and_then(|run| run.target_site.as_ref()));
    site.filter(|_| is_ours && group.uid == about.uid)
}

/// Returns the status with the site added to or removed from the ackers.
pub fn with_acker_listed(status: Option<&SemiSyncStatus>, site: &SiteName, may_acknowledge: bool) -> SemiSyncStatus {
    let mut next = status.cloned().unwrap_or_default();
    next.ackers.retain(|listed| listed != site);
    next.excluded.retain(|excluded| excluded != site);
    if may_acknowledge {
        next.ackers.push(site.clone());
        next.ackers.sort();
    } else {
        next.servers.remove(site.as_str());
    }
    next
}

/// The status with a site that no emergency failover has to wait for. Only a site whose role lets it acknowledge needs
/// an entry for that.
pub fn with_site_excluded(group: &Group, status: &SemiSyncStatus, site: &SiteName) -> SemiSyncStatus {
    let mut next = with_acker_listed(Some(status), site, false);
    if group.site(site).is_some_and(|site| site.role.may_acknowledge()) {
        next.excluded.push(site.clone());
        next.excluded.sort();
    }
    next.generation = Some(next_generation(group));
    next
}

/// The generation for a write of `status.semiSync` that is conditional on this version of the group. Only one write succeeds on
/// each version, so the token never repeats. A counter could, because release 0.4.0 drops the field.
pub fn next_generation(group: &Group) -> String {
    group.resource_version.as_str().to_owned()
}

/// The former primary that the promotion in progress excludes: it has no channel, and has not responded during this
/// failover, so it cannot acknowledge for its successor until a controller attaches it. `None` if too few other sites are
/// listed to meet the floor without it.
pub fn lost_former_primary(group: &Group) -> Option<&SiteName> {
    let run = group.status.emergency.as_deref()?;
    let (source, target) = run.source_site.as_ref().zip(run.target_site.as_ref())?;
    let surveyed = run.candidates.iter().find(|site| site.name == *source)?;
    // A site that was lost during its own promotion may still have its channel.
    let is_detached = run.cause != EmergencyCause::PromotedSiteLost
        && fitness::status_of(group, source)?.source_host.is_none()
        && surveyed.server_uuid.is_none()
        && surveyed.unapplied_gtid.is_none();
    let listed = group.status.semi_sync.as_ref()?.ackers.iter();
    let others = listed.filter(|site| ![source, target].contains(site)).count();
    (run.phase == EmergencyPhase::Promoting && is_detached && others >= floor(group) as usize).then_some(source)
}

/// Whether a clone is replacing the site's data. Its receiver is stopped, and its server restarts at the end.
pub fn is_being_cloned(group: &Group, site: &SiteName) -> bool {
    let reclone = group.status.reclone.as_deref();
    reclone.is_some_and(|reclone| reclone.site == *site && reclone.phase == ReclonePhase::Cloning)
}

/// The status without the recipient of a clone, if that site is still listed and the reclone has shown that it need not be.
///
/// Before a requested reclone discards complete data without errant transactions, it stops the receiver and finds all of
/// the site's transactions on another replica. The topology manager excludes other recipients after a check of its own, but
/// that needs the primary and a free claim.
pub fn with_recipient_excluded(group: &Group) -> Option<SemiSyncStatus> {
    let (reclone, status) = (group.status.reclone.as_deref()?, group.status.semi_sync.as_ref()?);
    let site = &reclone.site;
    if !is_being_cloned(group, site) || !is_listed_acker(group, site) || is_unverified(group, site) {
        return None;
    }
    let known = fitness::status_of(group, site).filter(|known| known.server_uuid == Some(reclone.server_uuid))?;
    let is_about_data = |problem: &SiteProblem| fitness::is_persistent(problem) || fitness::skips_changes(problem);
    let has_second_copy = reclone.automatic_retries.is_none()
        && reclone.discarded_transaction_count == 0
        && !known.problems.iter().any(is_about_data);
    has_second_copy.then(|| with_site_excluded(group, status, site))
}
