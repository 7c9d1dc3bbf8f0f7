//! The decisions of a restore, and its changes to the status. Each change may be applied again to its own result.

use bloodraven_group::claimant::{self, ClaimRefusal, Claimant};
use bloodraven_group::ownership::claim;
use bloodraven_group::run::follow_up;
use bloodraven_group::{durability, fitness, history, primary, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_types::backup::RESTORE_CLAIM_HOLDER;
use bloodraven_types::enums::{EmergencyOutcome, EmergencyPhase};
use bloodraven_types::fitness::FullCopy;
use bloodraven_types::group::{ClaimKind, ClaimStatus, FailoverRecord, SiteSpec};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::restore::{DeferredSite, Restore, SavedChannel};
use bloodraven_types::{
    Group, GroupStatus, Phase, ProblemCode, Reassert, ServerUuid, SiteName, SiteRole, StepState, Timestamp,
};

/// Why a restore cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The restored group could not commit. Has the advice for `Async`.
    #[error("too few sites would acknowledge commits after the restore; resume a site, or {0}")]
    TooFewAckers(String),
    /// No site could become the primary.
    #[error("every PrimaryCandidate is paused; run `kubectl bloodraven resume`")]
    NoCandidate,
    /// The claim is not available, or is not the restore's.
    #[error(transparent)]
    Claim(#[from] ClaimRefusal),
    /// An administrator has released the claim.
    #[error("the restore's claim was released; request the restore again")]
    ClaimReleased,
    /// A former writer is neither fenced nor known to have lost its lease.
    #[error(
        "\"{0}\" cannot be fenced and may still accept writes; retry when it responds, or when an emergency failover has \
         ended its write lease"
    )]
    WriterNotStopped(SiteName),
    /// The primary would not be re-asserted because of this site.
    #[error(
        "\"{0}\" has errant transactions and the group has no write lease, so a restore that fails would leave the primary \
         read-only; reclone that site, or accept this by setting super_read_only = ON on the primary first"
    )]
    IrreversibleFence(String),
    /// The chosen primary is not among the restored sites.
    #[error("the new primary is not restored")]
    NoPrimary,
    /// The restore cannot leave this site to a reclone.
    #[error("\"{0}\" is not restored yet")]
    NotRestored(SiteName),
    /// Another restore has taken over.
    #[error("status.restore describes another restore")]
    Superseded,
}

/// The sites whose data is replaced.
pub fn participants(group: &Group) -> impl Iterator<Item = &SiteSpec> {
    group
        .spec
        .sites
        .iter()
        .filter(|site| !fitness::is_paused(group, &site.name))
}

/// The primary keeps its role if it can. Fails if the restored group could not commit.
pub fn choose_primary(group: &Group) -> Result<&SiteSpec, Refusal> {
    let ackers = participants(group).filter(|site| site.role.may_acknowledge()).count();
    if ackers > 0 && ackers <= durability::floor(group) as usize {
        return Err(Refusal::TooFewAckers(durability::waiver_advice(group)));
    }
    let rank = |site: &&SiteSpec| {
        let mut problems = fitness::recorded_problems(group, &site.name);
        problems.retain(|problem| !fitness::is_persistent(problem));
        let mut priorities = group.spec.split_brain_policy.site_priorities.iter();
        (
            primary::last_known(group) != Some(&site.name),
            fitness::obstacle_to_promotion(&problems).is_some(),
            priorities.position(|name| *name == site.name).unwrap_or(usize::MAX),
        )
    };
    let candidates = participants(group).filter(|site| site.role == SiteRole::PrimaryCandidate);
    candidates.min_by_key(rank).ok_or(Refusal::NoCandidate)
}

/// The sites without which the group of an unfinished restore could commit.
pub fn dispensable(group: &Group) -> Vec<&SiteName> {
    let Some((restore, primary)) = restore::unfinished(group).zip(choose_primary(group).ok()) else {
        return Vec::new();
    };
    let mut ackers = 0..durability::floor(group);
    (restore.deferred.iter())
        .filter_map(|deferred| participants(group).find(|site| site.name == deferred.site))
        .filter(|site| site.name != primary.name)
        .filter(|site| !site.role.may_acknowledge() || ackers.next().is_none())
        .map(|site| &site.name)
        .collect()
}

/// The restore's claim. An emergency failover that cannot find a primary gives way, since it might wait forever.
pub fn take_claim(group: &Group, now: Timestamp) -> Result<Option<ClaimStatus>, ClaimRefusal> {
    let mut group = group.clone();
    if let Some(run) = claim::live_run(&group).filter(|run| [Phase::Promoting, Phase::Publishing].contains(&run.phase))
    {
        // The run has released the claim, but will still record its promotion.
        return Err(ClaimRefusal::Planned {
            run_id: run.run_id,
            phase: run.phase,
            since: run.claim_time,
        });
    }
    if let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) {
        let holder = run.run_id.to_string();
        if [EmergencyPhase::Promoting, EmergencyPhase::Publishing].contains(&run.phase) {
            return Err(ClaimRefusal::Other {
                kind: ClaimKind::Emergency,
                holder,
                since: run.claim_time,
            });
        }
        if run.wait_reason.is_some() && claim::has_claim(&group, run) {
            group.status = claimant::release(&group, ClaimKind::Emergency, &holder)?;
        }
    }
    let claimant = Claimant {
        kind: ClaimKind::Restore,
        owner: RESTORE_CLAIM_HOLDER.to_owned(),
        site: None,
        ttl: None,
    };
    Ok(claimant::take(&group, &claimant, now)?.status.claim)
}

fn release_claim(group: &Group, status: &mut GroupStatus) -> Result<(), Refusal> {
    status.claim = claimant::release(group, ClaimKind::Restore, RESTORE_CLAIM_HOLDER)?.claim;
    Ok(())
}

/// Releases the claim of a restore that has discarded no data.
pub fn release_unused_claim(group: &Group, status: &mut GroupStatus) -> Result<(), Refusal> {
    if restore::is_replacing_data(group) && restore::unfinished(group).is_none() {
        release_claim(group, status)?;
    }
    Ok(())
}

/// Fails unless a restore holds the claim.
pub fn require_claim(group: &Group) -> Result<(), Refusal> {
    restore::is_replacing_data(group)
        .then_some(())
        .ok_or(Refusal::ClaimReleased)
}

/// A primary that lacks another site's transactions is not re-asserted. If the restore ended after its fence, only an
/// emergency failover would bring a writer back, and that needs the write lease.
pub fn check_fence_is_reversible(group: &Group) -> Result<(), Refusal> {
    let mut sites = group.status.sites.iter();
    match sites
        .find(|site| site.divergent_gtid.is_some() && !fitness::has_problem(&site.problems, ProblemCode::NotRestored))
    {
        Some(site) if !group.spec.write_lease.enabled => Err(Refusal::IrreversibleFence(site.name.clone())),
        Some(_) | None => Ok(()),
    }
}

/// A re-assert does not wait for a paused site, so a writer that the restore could not fence must have lost its lease.
pub fn check_writer_stopped(group: &Group, is_fenced: impl Fn(&SiteName) -> bool) -> Result<(), Refusal> {
    let run = group.status.emergency.as_deref();
    let run = run.filter(|run| {
        run.result
            .as_ref()
            .is_none_or(|result| result.outcome == EmergencyOutcome::Superseded)
    });
    let run = run.filter(|run| run.epoch.next() == group.epoch());
    let has_proof = run.is_some_and(|run| run.lease.as_ref().is_some_and(|lease| lease.proof.is_some()));
    if has_proof || !group.spec.write_lease.enabled || restore::unfinished(group).is_some() {
        return Ok(());
    }
    let unconfirmed = follow_up::unconfirmed_target(group).map(|promotion| promotion.target);
    let writers = [
        primary::last_known(group),
        unconfirmed.as_ref(),
        run.and_then(|run| run.source_site.as_ref()),
    ];
    let unfenced = writers.into_iter().flatten().find(|site| !is_fenced(site));
    unfenced.map_or(Ok(()), |site| Err(Refusal::WriterNotStopped(site.clone())))
}

/// Precedes the fence. Without a write lease or a failover, nothing else would distinguish it from an administrator's
/// fence, and a restore that gives the group back would leave it read-only.
pub fn intend_reassert(
    group: &Group,
    status: &mut GroupStatus,
    site: &SiteName,
    server_uuid: ServerUuid,
    now: Timestamp,
) -> Result<(), Refusal> {
    require_claim(group)?;
    if !group.spec.write_lease.enabled && follow_up::last_failover_target(group).is_none() {
        status.reassert = Some(Box::new(Reassert {
            site: site.clone(),
            server_uuid,
            run_id: None,
            time: now.whole_seconds(),
            state: StepState::Intended,
        }));
    }
    Ok(())
}

/// Records the point of no return.
pub fn begin(
    group: &Group,
    status: &mut GroupStatus,
    marker: ServerUuid,
    channels: &[SavedChannel],
    deferrable: &[DeferredSite],
    reserved: &GtidSet,
    now: Timestamp,
) -> Result<(), Refusal> {
    require_claim(group)?;
    let earlier = restore::unfinished(group);
    if earlier.is_none_or(|earlier| earlier.marker != marker) {
        // The restore that this one supersedes may have discarded the channels.
        let channels = earlier.map_or(channels, |earlier| &earlier.channels).to_vec();
        let mut restore = Restore::new(marker, group.epoch(), channels, now);
        restore.reserved_gtid = (!reserved.is_empty()).then(|| reserved.to_string());
        restore.deferred = deferrable.to_vec();
        status.restore = Some(Box::new(restore));
        (status.reclone, status.reassert) = (None, None);
        // This expires the differences that `verify` has reported.
        status.topology_generation += 1;
    }
    Ok(())
}

/// Whether this restore has replaced the data and released the claim.
pub fn is_complete(group: &Group, marker: ServerUuid) -> bool {
    let restore = group.status.restore.as_deref();
    restore.is_some_and(|restore| restore.marker == marker && restore.completion_time.is_some())
}

/// The result of replacing the sites' data.
pub struct Completion {
    /// The UUID of the restore's marker.
    pub marker: ServerUuid,
    /// Begins with the new primary.
    pub lineage: Vec<LineageEntry>,
    /// The sites that have the restored data.
    pub restored: Vec<SiteName>,
    /// The other sites that take part.
    pub deferred: Vec<DeferredSite>,
    /// The current time.
    pub time: Timestamp,
}

impl Completion {
    /// Releases the claim, and removes whatever would make the controllers look for the discarded transactions.
    pub fn record(&self, group: &Group, status: &mut GroupStatus) -> Result<(), Refusal> {
        if is_complete(group, self.marker) {
            return Ok(());
        }
        release_claim(group, status)?;
        let primary = self.lineage.first().ok_or(Refusal::NoPrimary)?;
        // The newest failover record wins, and another host's clock has dated the previous one.
        let previous = history::failover_record(group).ok().flatten();
        let time = previous
            .iter()
            .fold(self.time.whole_seconds(), |time, record| time.max(record.time));
        let restore = status.restore.as_mut().filter(|restore| restore.marker == self.marker);
        let restore = restore.ok_or(Refusal::Superseded)?;
        // A site that was paused meanwhile may have been the primary or its acknowledger.
        let dispensable = dispensable(group);
        if let Some(needed) = self.deferred.iter().find(|site| !dispensable.contains(&&site.site)) {
            return Err(Refusal::NotRestored(needed.site.clone()));
        }
        (restore.completion_time, restore.deferred) = (Some(time), self.deferred.clone());
        let record = FailoverRecord {
            time,
            target: primary.site.clone(),
            promotion_gtid_executed: Some(primary.gtid_executed.clone()),
            last_replica_session: None,
        };
        status.last_failover = None;
        history::store_failover_record(status, record);
        status.lineage.clone_from(&self.lineage);
        status.active_site = None;
        (
            status.emergency,
            status.unconfirmed_promotion,
            status.unattributed_fence,
        ) = (None, None, None);
        let after = group.with_status(status.clone());
        if follow_up::fenced_source(&after).is_some() || follow_up::unattributed_fence(&after).is_some() {
            status.planned_failover = None;
        }
        status.event_schedule = None;
        self.record_sites(group, status);
        Ok(())
    }

    fn record_sites(&self, group: &Group, status: &mut GroupStatus) {
        for site in &mut status.sites {
            site.full_copy = None;
            if self.restored.iter().any(|name| name.as_str() == site.name) {
                site.full_copy = Some(FullCopy::Original);
                site.problems.retain(|problem| problem.since.is_none());
                (
                    site.recovery_state,
                    site.source_convergence_state,
                    site.source_convergence_reason,
                ) = (None, None, None);
                (
                    site.divergent_gtid,
                    site.divergent_transaction_count,
                    site.divergent_tail,
                ) = (None, None, None);
            }
        }
        if durability::manages_semi_sync(group) {
            let semi_sync = status.semi_sync.get_or_insert_default();
            semi_sync.in_force = None;
            // A site without the marker cannot acknowledge, so no emergency failover needs to wait for it.
            for site in group
                .spec
                .sites
                .iter()
                .filter(|site| !self.restored.contains(&site.name))
            {
                let executed = fitness::status_of(group, &site.name).and_then(|status| status.gtid_executed.as_ref());
                if executed.is_none_or(|executed| !executed.contains(&self.marker.to_string())) {
                    *semi_sync = durability::with_site_excluded(group, semi_sync, &site.name);
                }
            }
        }
    }
}
