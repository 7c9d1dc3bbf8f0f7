//! What all looks say about the primary, and its loss, told to the status writer while it lasts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::latest_probes::LatestProbes;
use super::lease_sight::LeaseWatch;
use bloodraven_failover::claim::{self, Claim};
use bloodraven_failover::detection::{LastPrimary, PrimarySight, SiteDetector, primary};
use bloodraven_failover::fitness::Tracker;
use bloodraven_failover::without_writer::{self, WithoutWriter};
use bloodraven_failover::{blocked_primary, emergency, history};
use bloodraven_ports::{Bus, Clock, Database, GroupStore};
use bloodraven_types::GroupKey;
use bloodraven_types::emergency::{LeaseSight, PrimaryBack, PrimaryLost};
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::words::EmergencyPhase;
use bloodraven_types::{
    EmergencyFailover, Epoch, EventReason, Fact, Group, Revision, RunId, RunRef, SiteName, SiteState,
};

use crate::common::step_context::StepContext;

/// A loss that lasts is told this often: the record takes it in when what stood in its way is gone.
const AGAIN: Duration = Duration::from_secs(1);
/// A loss that was told for this long and is on no record is told to administrators too: the bus or the status writer is away.
const UNHEARD: Duration = Duration::from_secs(5);
/// How often administrators are told again.
const REMIND: Duration = Duration::from_secs(30);

/// Makes the id of each emergency that is told.
pub type RunIds = Arc<dyn Fn() -> RunId + Send + Sync>;

/// Something about the sites is to be set right, and a planned failover owns them: its end comes first (PF-CLM-02).
pub(super) fn deferred(group: &GroupKey, run: RunId) {
    tracing::warn!(%group, %run, "cross-site action deferred: planned failover in progress");
}

/// What is remembered of one group's primary.
pub struct LossDetector<D: Database, S: GroupStore, C: Clock, B> {
    ctx: StepContext<D, S, C>,
    bus: B,
    ids: RunIds,
    last: LastPrimary,
    /// The latest failover on record, and when it appeared there; no time for the one that was there at the start.
    failover: (Option<FailoverRecord>, Option<Duration>),
    lease: LeaseWatch,
    told_at: Option<Duration>,
    /// Under which id the loss is told.
    reported: Option<ReportedLoss>,
    /// Since when the loss is told and not on record.
    unheard_since: Option<Duration>,
    /// When administrators were told so.
    reminded_at: Option<Duration>,
    sight: Option<&'static str>,
    debounce: Debounce,
    /// The planned failover whose end the loss was last said to wait for.
    deferred_by: Option<RunId>,
    /// For how long no site has taken writes.
    without: WithoutWriter,
    /// What is seen, for the procedure that ends a lease in this process.
    latest_probes: LatestProbes,
}

/// A loss that is told.
#[derive(Debug)]
struct ReportedLoss {
    run_id: RunId,
    /// The lost site, and the group's epoch and latest emergency when the loss was first told.
    about: (Option<SiteName>, Epoch, Option<RunId>),
}

/// A sight that may be none, and since when it is seen. Each site is looked at in its own time, so while the role moves both of two sites
/// can seem to take writes, or neither. No administrator is to be alerted for that.
#[derive(Debug, Default)]
struct Debounce(Option<(&'static str, Duration)>);

impl Debounce {
    /// Whether the sight counts now: at once when it is certain, else when it has lasted until every site was looked at anew.
    fn counts(&mut self, sight: &'static str, certain: bool, now: Duration, interval: Duration) -> bool {
        let since = match self.0 {
            Some((doubtful, since)) if doubtful == sight => since,
            Some(_) | None => now,
        };
        self.0 = (!certain).then_some((sight, since));
        certain || now.saturating_sub(since) > interval
    }
}

impl<D: Database, S: GroupStore, C: Clock, B: Bus> LossDetector<D, S, C, B> {
    /// Remembers what the object says of the primary. `latest_probes` are told what is seen.
    pub fn new((ctx, bus): (StepContext<D, S, C>, B), latest_probes: LatestProbes, ids: RunIds, group: &Group) -> Self {
        latest_probes.saw(&group.key, &PrimarySight::Undecided);
        Self {
            ctx,
            bus,
            ids,
            last: remembered(group),
            failover: (group.status.last_failover.clone(), None),
            lease: LeaseWatch::default(),
            told_at: None,
            reported: None,
            unheard_since: None,
            reminded_at: None,
            sight: None,
            debounce: Debounce::default(),
            deferred_by: None,
            without: WithoutWriter::default(),
            latest_probes,
        }
    }

    /// After a look: judges, and tells a loss, or that there is none any more. Says what was seen.
    pub async fn look(
        &mut self,
        group: &Group,
        detectors: &BTreeMap<SiteName, SiteDetector>,
        fitness: &Tracker,
    ) -> PrimarySight {
        let now = self.ctx.clock.monotonic();
        if self.failover.0 != group.status.last_failover {
            self.failover = (group.status.last_failover.clone(), Some(now));
            self.unheard_since = None;
        }
        let healthy = primary(&group.spec, detectors, &self.last, LeaseSight::Unknown, now);
        let (sight, lease) = match healthy {
            PrimarySight::Present(ref site) => {
                self.lease.forget();
                let stall = fitness.stalled_primary().filter(|(stalled, _)| *stalled == site);
                let blocked = stall
                    .and_then(|(_, stall)| blocked_primary::loss(group, detectors, site, stall, self.ctx.clock.now()));
                (blocked.map_or(healthy, PrimarySight::Lost), LeaseSight::Unknown)
            }
            // The lease is read then: the sidecar of a site that does not answer may have given it back.
            PrimarySight::Undecided
            | PrimarySight::Alive { .. }
            | PrimarySight::Lost(_)
            | PrimarySight::NoPrimary
            | PrimarySight::TotalLoss
            | PrimarySight::SplitBrain(_)
            | PrimarySight::ForeignWritable(_) => {
                let lease = self.lease.look(&self.ctx, group, &mut self.last).await;
                (primary(&group.spec, detectors, &self.last, lease, now), lease)
            }
        };
        self.latest_probes.saw(&group.key, &sight);
        self.latest_probes.saw_lease(&group.key, self.lease.seen());
        self.log(group, &sight, now);
        let lasting = self.without.look(group, &sight, now);
        if let Some(lost) = without_writer::loss(group, detectors, &self.last, (&sight, lease), lasting) {
            self.lost(group, lost, now).await;
        }
        match sight.clone() {
            PrimarySight::Present(site) => self.present(group, detectors, site).await,
            PrimarySight::Lost(lost) if emergency::can_deal_with(group, &lost) => self.lost(group, lost, now).await,
            PrimarySight::Lost(_)
            | PrimarySight::Undecided
            | PrimarySight::Alive { .. }
            | PrimarySight::NoPrimary
            | PrimarySight::TotalLoss
            | PrimarySight::SplitBrain(_)
            | PrimarySight::ForeignWritable(_) => {}
        }
        sight
    }

    /// An emergency that has changed nothing yet ends when its primary is back; one that has goes on.
    async fn present(&mut self, group: &Group, detectors: &BTreeMap<SiteName, SiteDetector>, site: SiteName) {
        self.last = LastPrimary {
            server_uuid: detectors.get(&site).and_then(|detector| detector.status().server_uuid),
            site: Some(site.clone()),
        };
        self.told_at = None;
        self.reported = None;
        self.unheard_since = None;
        let waiting = group
            .status
            .emergency
            .as_deref()
            .is_some_and(|run| run.phase == EmergencyPhase::Detected);
        if let (true, Some(about)) = (waiting, RunRef::of_emergency(group)) {
            self.tell(&about, Fact::PrimaryBack(PrimaryBack { site })).await;
        }
    }

    async fn lost(&mut self, group: &Group, lost: PrimaryLost, now: Duration) {
        let is_news = emergency::is_news(group, &lost) && !self.was_replaced(group, &lost, now);
        if !is_news || self.told_at.is_some_and(|at| now.saturating_sub(at) < AGAIN) {
            return;
        }
        self.told_at = Some(now);
        if let Claim::Planned { run_id } = claim::holder(group)
            && self.deferred_by != Some(run_id)
        {
            self.deferred_by = Some(run_id);
            deferred(&group.key, run_id);
        }
        self.warn_if_unrecorded(group, &lost, now).await;
        let about = RunRef {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: self.id_of(group, &lost),
            revision: Revision::default(),
            epoch: group.epoch(),
        };
        self.tell(&about, Fact::PrimaryLost(lost)).await;
    }

    /// Whether the lost site has just been replaced. A whole promotion fits between two looks at its target, which seems read-only until the
    /// next one: another emergency would overwrite the record of the first, and might revoke the new primary's lease.
    fn was_replaced(&self, group: &Group, lost: &PrimaryLost, now: Duration) -> bool {
        let (Some(record), Some(since)) = &self.failover else {
            return false;
        };
        lost.source.as_ref() != Some(&record.target)
            && now.saturating_sub(*since) < without_writer::debounce(&group.spec)
    }

    /// The id of the emergency that the loss begins, or has begun and that waits. It stays the same while the loss lasts, so that people see one
    /// run and the stream keeps one message; an id of an emergency that has ended begins nothing.
    fn id_of(&mut self, group: &Group, lost: &PrimaryLost) -> RunId {
        let latest = group.status.emergency.as_deref();
        if let Some(waiting) = latest.filter(|run| run.phase == EmergencyPhase::Detected) {
            self.reported = None;
            return waiting.run_id;
        }
        let about = (lost.source.clone(), group.epoch(), latest.map(|run| run.run_id));
        match &self.reported {
            Some(reported) if reported.about == about => reported.run_id,
            Some(_) | None => {
                let run_id = (self.ids)();
                self.reported = Some(ReportedLoss { run_id, about });
                run_id
            }
        }
    }

    /// The bus brings the loss to the status writer. When nothing comes of it for a while, an Event of the group says so.
    async fn warn_if_unrecorded(&mut self, group: &Group, lost: &PrimaryLost, now: Duration) {
        let on_record = group
            .status
            .emergency
            .as_deref()
            .is_some_and(EmergencyFailover::is_live);
        if on_record || matches!(claim::holder(group), Claim::Planned { .. }) {
            self.unheard_since = None;
            return;
        }
        let since = *self.unheard_since.get_or_insert(now);
        let lately = self.reminded_at.is_some_and(|at| now.saturating_sub(at) < REMIND);
        if now.saturating_sub(since) < UNHEARD || lately {
            return;
        }
        self.reminded_at = Some(now);
        let site = lost.source.as_ref().map_or("unknown", |site| site.as_str());
        let message = format!(
            "the primary \"{site}\" is lost ({}), and bloodraven-status-writer does not take that in: it or the bus does not answer",
            lost.cause
        );
        tracing::warn!(group = %group.key, site, "ALERT: the loss is told, and the status writer has not recorded it yet");
        self.ctx
            .store
            .emit(group, EventReason::EmergencyFailoverWaiting, &message)
            .await;
    }

    async fn tell(&self, about: &RunRef, fact: Fact) {
        if let Err(error) = self.bus.tell(about, fact).await {
            tracing::warn!(group = %about.group, %error, "the loss was not told; it is told again");
        }
    }

    /// Each sight is logged when it begins.
    fn log(&mut self, group: &Group, sight: &PrimarySight, now: Duration) {
        let name = name(sight);
        let certain = !matches!(sight, PrimarySight::NoPrimary | PrimarySight::SplitBrain(_));
        let counts = self.debounce.counts(name, certain, now, group.spec.poll_interval.get());
        if self.sight == Some(name) || !counts {
            return;
        }
        let before = self.sight.replace(name);
        let group = &group.key;
        match sight {
            PrimarySight::Present(site) => tracing::info!(%group, %site, "the primary is present"),
            PrimarySight::Undecided => tracing::info!(%group, before, "the primary is being looked for"),
            PrimarySight::Alive { site, detail } => {
                tracing::warn!(%group, %site, detail, "the primary does not answer us, and lives");
            }
            PrimarySight::Lost(lost) => {
                let site = lost.source.as_ref().map_or("unknown", |site| site.as_str());
                tracing::warn!(%group, site, cause = %lost.cause, lease = ?lost.lease, detail = lost.detail, "ALERT: the primary is lost");
            }
            PrimarySight::NoPrimary => {
                tracing::warn!(%group, "ALERT: no site takes writes and none can be promoted by itself")
            }
            PrimarySight::TotalLoss => tracing::warn!(%group, "ALERT: no site answers"),
            PrimarySight::SplitBrain(sites) => tracing::warn!(%group, ?sites, "ALERT: more than one site takes writes"),
            PrimarySight::ForeignWritable(sites) => {
                tracing::warn!(%group, ?sites, "ALERT: a site that is never promoted takes writes");
            }
        }
    }
}

fn name(sight: &PrimarySight) -> &'static str {
    match sight {
        PrimarySight::Present(_) => "Present",
        PrimarySight::Undecided => "Undecided",
        PrimarySight::Alive { .. } => "Alive",
        PrimarySight::Lost(_) => "Lost",
        PrimarySight::NoPrimary => "NoPrimary",
        PrimarySight::TotalLoss => "TotalLoss",
        PrimarySight::SplitBrain(_) => "SplitBrain",
        PrimarySight::ForeignWritable(_) => "ForeignWritable",
    }
}

/// The site that had the role before this process looked: the status' active site, else the one that was promoted last.
fn remembered(group: &Group) -> LastPrimary {
    let active = group.status.active_site.clone();
    let site = active.or_else(|| {
        history::failover_record(group)
            .ok()
            .flatten()
            .map(|record| record.target)
    });
    let known = site
        .as_ref()
        .and_then(|site| group.status.sites.iter().find(|known| known.name == site.as_str()))
        .filter(|known| known.state != SiteState::Unknown);
    LastPrimary {
        server_uuid: known.and_then(|known| known.server_uuid),
        site,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two sites that seem to take writes for the moment in which the role moves alert no administrator, also not when it moves again
    /// later; two that do so for longer than a round of looks do.
    #[test]
    fn a_moving_role_is_no_split_brain() {
        let (mut debounce, interval) = (Debounce::default(), Duration::from_secs(1));
        let mut sees = |sight, at| {
            let now = Duration::from_millis(at);
            debounce.counts(sight, sight == "Present", now, interval)
        };
        assert!(sees("Present", 0));
        assert!(!sees("SplitBrain", 500) && !sees("NoPrimary", 900) && sees("Present", 1000));
        assert!(!sees("SplitBrain", 9000) && !sees("SplitBrain", 10_000));
        assert!(sees("SplitBrain", 10_001) && sees("SplitBrain", 12_000));
    }
}
