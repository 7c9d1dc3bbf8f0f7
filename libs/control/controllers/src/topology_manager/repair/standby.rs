//! Keeps a standby following its source: chooses its head, runs the head's plan, and reports the result. After the cutover
//! the task watches that source. It is idle in any other group.

mod cutover;
mod former_source;

use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::standby::{self, Mark, after_cutover};
use bloodraven_group::{fitness, primary, restore, succession};
use bloodraven_ports::{Clock, GroupStore, Ports, Sidecars, SourceRead, StoreError};
use bloodraven_reconcile::standby::head::{self, Servers};
use bloodraven_reconcile::standby::record::{self, Followed};
use bloodraven_reconcile::standby::{Finding, cutover as cutover_rule};
use bloodraven_types::annotation::{CUTOVER, STANDBY};
use bloodraven_types::source::{SourceState, WritesStopped};
use bloodraven_types::{EventReason, Group, ResourceVersion, SiteName, SiteRole, SiteSpec, SiteState, plugin};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Blocked;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;
use crate::common::{lease, prepared, probe};
use crate::replica::{self, PassError};

/// How often the source's GTID set and the lag are written when nothing else has changed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between passes while the group is becoming a standby or its head is connecting, which a cutover between groups waits for.
const SETTLING_INTERVAL: Duration = Duration::from_millis(100);
/// A site that takes longer is not considered as the head in this pass.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How many times a write is attempted when it conflicts with other writers.
const MAX_WRITE_ATTEMPTS: usize = 8;

/// The task of one group.
pub(crate) struct Standby<P: Ports, K> {
    ctx: StepContext<P>,
    sidecars: K,
    owner: String,
    written_at: Duration,
    /// When the former source is read next.
    watch_at: Duration,
    /// The version of the write lease, and since when it has been that while a sidecar refused promises.
    lease_seen: Option<(ResourceVersion, Duration)>,
    last_logged: Option<String>,
}

impl<P: Ports, K: Sidecars> Standby<P, K> {
    pub(crate) const fn new(ctx: StepContext<P>, sidecars: K, owner: String) -> Self {
        Self {
            ctx,
            sidecars,
            owner,
            written_at: Duration::ZERO,
            watch_at: Duration::ZERO,
            lease_seen: None,
            last_logged: None,
        }
    }

    /// Runs until cancelled, or until the group's sender is dropped.
    pub(crate) async fn run(mut self, mut watched: watch::Receiver<Arc<Group>>, cancel: CancellationToken) {
        let has_work = |group: &Group| {
            let is_open = |status: &bloodraven_types::source::SourceStatus| status.state != SourceState::CutOver;
            standby::is_standby(group)
                || Mark::due(group).is_some()
                || after_cutover::watched(group).is_some()
                || group.status.source.as_deref().is_some_and(is_open)
        };
        loop {
            let next = async { Some(watched.wait_for(|group| has_work(group)).await.ok()?.clone()) };
            let Some(Some(known)) = cancel.run_until_cancelled(next).await else {
                return;
            };
            // Boxed, because the future is large and most groups never need it.
            let passed = Box::pin(self.pass(Group::clone(&known))).await;
            let is_settling = passed.as_ref().is_ok_and(|is_settling| *is_settling);
            let blocked = passed
                .err()
                .filter(|blocked| !matches!(blocked, Blocked::Store(StoreError::Conflict { .. })));
            let blocked = blocked.map(|blocked| blocked.to_string());
            if blocked.is_some() && blocked != self.last_logged {
                tracing::warn!(group = %known.key, detail = blocked, "cannot follow the source yet");
            }
            self.last_logged = blocked;
            let interval = known.spec.poll_interval.get();
            let pause = if is_settling {
                SETTLING_INTERVAL.min(interval)
            } else {
                interval
            };
            let news = async {
                let has_news = |now: &Arc<Group>| {
                    now.annotations != known.annotations || primary::head(now) != primary::head(&known)
                };
                watched.wait_for(has_news).await.is_ok()
            };
            let waited = cancel.run_until_cancelled(timeout(&self.ctx.clock, pause, news)).await;
            if matches!(waited, None | Some(Some(false))) || watched.has_changed().is_err() {
                return;
            }
        }
    }

    /// Returns whether the next pass should follow at once.
    async fn pass(&mut self, mut group: Group) -> Result<bool, Blocked> {
        if let Some(mark) = Mark::due(&group) {
            let changes = [(STANDBY.to_owned(), Some(mark.to_string()))].into();
            group = self.ctx.store.write_annotations(&group, &changes).await?;
        }
        if !standby::is_standby(&group) {
            self.complete_cutover(&group).await?;
            return self.watch_former_source(&group).await.map(|()| false);
        }
        let is_unprobed = |site: &SiteSpec| {
            fitness::status_of(&group, &site.name).is_none_or(|site| site.state == SiteState::Unknown)
        };
        if group.spec.sites.iter().any(is_unprobed) {
            return Ok(false);
        }
        if claim::holder(&group) == Claim::Free && head::is_in_question(&group) {
            group = self.choose_head(group).await?;
        }
        let Some(head) = standby::status(&group)
            .and(primary::head(&group))
            .and_then(|head| group.site(head))
            .cloned()
        else {
            return Ok(false);
        };
        let stopped = self.prove_writes_stopped(&group).await?;
        let followed = self.follow(&group, &head).await?;
        let now = self.ctx.clock.now();
        let observe = |group: &mut Group| {
            if let Some(status) = group.status.source.as_deref_mut().filter(|_| stopped.is_some()) {
                status.writes_stopped.clone_from(&stopped);
            }
            if let Some(followed) = followed.as_ref().filter(|_| primary::is_head(group, &head.name)) {
                record::observe(group, &head.name, followed, now);
            }
        };
        let mut next = group.clone();
        observe(&mut next);
        if !record::is_same_apart_from_progress(&group, &next)
            || self.ctx.clock.monotonic() >= self.written_at + REFRESH_INTERVAL
        {
            next = self.update(&group, observe).await?;
            self.written_at = self.ctx.clock.monotonic();
            self.report_change(&group, &next).await;
        }
        let is_waiting = Box::pin(self.serve_requests(&next, &head)).await?;
        // Under a claim the head is left alone, and each pass would only log in to the source again.
        let is_connecting = standby::status(&next).is_some_and(|status| status.state == SourceState::Connecting);
        Ok(is_waiting || is_connecting && claim::holder(&next) == Claim::Free)
    }

    /// The state of the head. `None` if it is unknown at the moment.
    async fn follow(&self, group: &Group, head: &SiteSpec) -> Result<Option<Followed>, Blocked> {
        let report = |state, message: String| Ok(Some(Finding::new(state, message).into()));
        if standby::is_being_seeded(group) {
            let message = format!(
                "the head is being seeded; if that was interrupted, run again: {}",
                plugin!(group.key, "seed")
            );
            return report(SourceState::NeedsSeed, message);
        }
        if restore::unfinished(group).is_some() {
            return report(
                SourceState::NeedsSeed,
                "a restore is replacing the group's data".to_owned(),
            );
        }
        if fitness::status_of(group, &head.name).is_some_and(|status| status.state == SiteState::Unreachable) {
            return report(SourceState::NoHead, head::explain_absence(group, &head.name));
        }
        match replica::follow_source(&self.ctx, group, head).await {
            Ok(followed) => Ok(Some(followed)),
            Err(PassError::Busy) => Ok(None),
            Err(PassError::Store(error)) => Err(error.into()),
            // The probes decide whether the head is lost.
            Err(PassError::Server(error)) if error.is_unresponsive() => Ok(None),
            Err(PassError::Server(error)) => report(SourceState::ReplicationFailed, error.to_string()),
        }
    }

    async fn probe(&self, group: &Group) -> Servers {
        let answers = probe::probe_sites_within(&self.ctx, group, &[], PROBE_TIMEOUT).await;
        let servers = answers
            .into_iter()
            .filter_map(|(site, answer)| Some((site, answer.ok()?.try_into().ok()?)));
        servers.collect()
    }

    /// Records the first head, or a better one. The write is conditional on the version that it was chosen from.
    async fn choose_head(&self, mut group: Group) -> Result<Group, Blocked> {
        let servers = self.probe(&group).await;
        let is_first = standby::status(&group).is_none();
        let own = self.find_own_history(&mut group).await?;
        let Some(site) = head::choose(&group, &servers, own.as_ref(), self.ctx.clock.now())
            .filter(|site| is_first || !primary::is_head(&group, site))
        else {
            return Ok(group);
        };
        let (mut next, now) = (group.clone(), self.ctx.clock.now());
        if is_first {
            record::begin(&mut next, site, now);
        } else {
            succession::record(&group, &mut next.status, site, None, now);
        }
        let written = self.ctx.store.write_status(&next, &next.status).await?;
        if standby::status(&written).is_none() {
            return Err(Blocked::Other(
                "the API server does not store status.source; apply this release's CRD".to_owned(),
            ));
        }
        tracing::info!(group = %group.key, %site, "chose the head of the standby");
        let message = format!("\"{site}\" is the head of the standby");
        self.ctx
            .store
            .emit_event(&written, EventReason::HeadChanged, &message)
            .await;
        Ok(written)
    }

    /// The history that a new head must have, unless the source has taken over or the administrator accepts its loss.
    async fn find_own_history(&self, group: &mut Group) -> Result<Option<WritesStopped>, Blocked> {
        let status = standby::status(group);
        let request = cutover_rule::pending(group, CUTOVER, status.and_then(|status| status.cutover.as_ref()));
        if request.is_some_and(|request| request.is_ok_and(|request| request.accept_loss)) {
            return Ok(None);
        }
        if status.is_none_or(|status| status.writes_stopped.is_none()) {
            let lease = lease::read_current(&self.ctx.store, group)
                .await
                .map_err(|error| Blocked::Other(error.to_string()))?;
            let own = WritesStopped {
                former_primary: lease.map(|lease| lease.holder.site.clone()),
                ..WritesStopped::default()
            };
            return Ok(Some(own).filter(|own| {
                own.former_primary
                    .as_ref()
                    .is_some_and(|former| group.site(former).is_some())
            }));
        }
        if succession::own_history(group).is_some()
            && let Ok(source) = self.ctx.sessions.read_source(group, SourceRead::State).await
            && record::record_takeover(group, &source)
        {
            *group = self.ctx.store.write_status(group, &group.status).await?;
        }
        Ok(succession::own_history(group).cloned())
    }

    /// The proof that no site accepts writes, unless the status has all of it.
    async fn prove_writes_stopped(&mut self, group: &Group) -> Result<Option<WritesStopped>, Blocked> {
        let recorded = standby::status(group).and_then(|status| status.writes_stopped.as_ref());
        let is_unreachable = |site: &SiteName| {
            fitness::status_of(group, site).is_none_or(|status| status.state == SiteState::Unreachable)
        };
        if recorded.is_some_and(|stopped| {
            stopped.gtid_executed.is_some() || stopped.former_primary.as_ref().is_none_or(is_unreachable)
        }) {
            return Ok(None);
        }
        let lease = lease::read_current(&self.ctx.store, group).await;
        let lease = lease.map_err(|error| Blocked::Other(error.to_string()))?;
        let began = self.ctx.clock.monotonic();
        let is_lease_over = recorded.is_some()
            || lease
                .as_ref()
                .zip(self.lease_seen.as_ref())
                .is_some_and(|(lease, (version, since))| {
                    lease.version == *version && began >= *since + lease.duration.for_waiter()
                });
        // Listed before the probe, so that the GTID set has every one that was committed meanwhile.
        let holder = lease.as_ref().and_then(|lease| group.site(&lease.holder.site));
        let prepared = match holder {
            Some(site) => prepared::list_on_site(&self.ctx, group, site, PROBE_TIMEOUT).await,
            None => Vec::new(),
        };
        let servers = self.probe(group).await;
        if let Some(mut stopped) = head::prove_writes_stopped(lease.as_ref(), &servers, is_lease_over) {
            stopped.gtid_executed.take_if(|_| !prepared.is_empty());
            (stopped.prepared_xa, stopped.superseded) = (
                prepared.first().cloned(),
                recorded.is_some_and(|stopped| stopped.superseded),
            );
            return Ok(Some(stopped));
        }
        if let Some(lease) = lease.filter(|lease| {
            self.lease_seen
                .as_ref()
                .is_none_or(|(version, _)| *version != lease.version)
        }) {
            let peers = group.spec.sites.iter();
            let mut peers =
                peers.filter(|site| site.role == SiteRole::PrimaryCandidate && site.name != lease.holder.site);
            let witness = peers.find(|site| servers.contains_key(&site.name));
            let refuses = match witness {
                Some(site) => self.knows_of_standby(group, site).await == Some(true),
                None => false,
            };
            self.lease_seen = refuses.then(|| (lease.version, self.ctx.clock.monotonic()));
        }
        Ok(None)
    }

    /// Whether the site's sidecar takes the group for a standby. `None` if it does not respond.
    async fn knows_of_standby(&self, group: &Group, site: &SiteSpec) -> Option<bool> {
        let status = self.sidecars.status(&group.into(), site).await.ok()?;
        Some(status.keeps_standby())
    }

    /// Changes the status, as long as the group follows the same generation of the same source as `known`.
    async fn update(&self, known: &Group, change: impl Fn(&mut Group)) -> Result<Group, Blocked> {
        let mut group = known.clone();
        for _ in 0..MAX_WRITE_ATTEMPTS {
            change(&mut group);
            match self.ctx.store.write_status(&group, &group.status).await {
                Err(StoreError::Conflict { .. }) => group = self.ctx.store.get(&known.key).await?,
                written => return Ok(written?),
            }
            if group.uid != known.uid
                || standby::generation(&group) != standby::generation(known)
                || group.spec.source != known.spec.source
            {
                break;
            }
        }
        Err(Blocked::Store(StoreError::Conflict {
            group: known.key.to_string(),
            version: group.resource_version.to_string(),
        }))
    }

    async fn report_change(&self, before: &Group, now: &Group) {
        let Some(status) = standby::status(now)
            .filter(|status| standby::status(before).map(|before| before.state) != Some(status.state))
        else {
            return;
        };
        tracing::info!(group = %now.key, state = %status.state, detail = status.message, "the relation to the source has changed");
        let reason = if status.state == SourceState::Following {
            EventReason::SourceFollowed
        } else if [SourceState::Connecting, SourceState::SourceBehind].contains(&status.state) {
            return;
        } else {
            EventReason::SourceNotFollowed
        };
        let message = format!("{}: {}", status.address, status.message);
        self.ctx.store.emit_event(now, reason, &message).await;
    }
}
