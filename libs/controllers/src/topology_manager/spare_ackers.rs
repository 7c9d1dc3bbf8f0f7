//! Attaches spare acknowledgers to a planned failover's target, just before the claim is granted.
//!
//! ```text
//! source ─► target          source ─► target ─► spare
//!    └────► spare
//! ```
//!
//! A spare moves only after the target has applied all that it has received, so it never holds the only copy of a commit
//! while it follows the target. It stays in `status.semiSync.ackers`, so an emergency failover stops and surveys it as
//! usual. If the run does not promote the target, convergence points it at the primary again.

use std::time::Duration;

use bloodraven_failover::checks::gtids::executed_or_received;
use bloodraven_failover::ownership::claim::{self, Claim};
use bloodraven_failover::planned::spare_ackers;
use bloodraven_failover::{durability, fitness};
use bloodraven_ports::{DatabaseError, DatabaseSession, GroupStore, Ports, ServerAddress, ServerObservation};
use bloodraven_types::fact::Granted;
use bloodraven_types::latest::Group;
use bloodraven_types::{Phase, RunId, SiteSpec};
use futures::future::join_all;

use crate::common::partial_transaction::replication_source;
use crate::common::step_context::{CancelFlag, StepContext};
use crate::common::time::timeout;

/// The limit for the whole attempt, which takes about 35 round trips. Writes continue meanwhile.
pub(super) const ATTACH_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a site may take to show that it acknowledges. A slower one is neither moved nor counted on.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the target may take to apply what a spare has received.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One attempt for a run whose checks have passed.
pub(super) struct Attachment<'a, P: Ports> {
    pub(super) ctx: &'a StepContext<P>,
    pub(super) group: &'a Group,
    pub(super) run: RunId,
    pub(super) target: &'a SiteSpec,
    pub(super) granted: &'a Granted,
    pub(super) cancel: &'a CancelFlag,
}

impl<P: Ports> Attachment<'_, P> {
    /// Returns whether the target now has its acknowledgers. Otherwise they connect after the promotion.
    pub(super) async fn run(&self) -> bool {
        let outcome = timeout(&self.ctx.clock, ATTACH_TIMEOUT, self.attach_all()).await;
        if let Some(Err(error)) = &outcome {
            tracing::info!(group = %self.group.key, %error, "could not attach an acknowledger to the target before the fence");
        }
        outcome == Some(Ok(true))
    }

    async fn attach_all(&self) -> Result<bool, DatabaseError> {
        let sites = self.group.spec.sites.iter();
        let ackers = sites.filter(|site| durability::is_acknowledging(self.group, &site.name));
        let answers = ackers.map(|site| async {
            let answer = timeout(&self.ctx.clock, SURVEY_TIMEOUT, self.is_acknowledging(site)).await;
            (answer == Some(Ok(true))).then(|| site.name.clone())
        });
        let acknowledging = join_all(answers).await.into_iter().flatten().collect();
        let spares = spare_ackers::choose(self.group, &self.target.name, &acknowledging);
        if spares.is_empty() {
            return Ok(false);
        }
        for moved in join_all(spares.iter().map(|site| self.attach(site))).await {
            if !moved? {
                return Ok(false);
            }
        }
        // A receiver counts as running early in its handshake. Only the target sees the end.
        let mut target = self.open(self.target).await?;
        while (target.read_semi_sync().await?.source).is_some_and(|source| source.clients < spares.len() as u64) {
            if self
                .ctx
                .sleep_unless_cancelled(POLL_INTERVAL, self.cancel)
                .await
                .is_err()
            {
                return Ok(false);
            }
        }
        self.ctx.sessions.put(target);
        Ok(true)
    }

    async fn is_acknowledging(&self, site: &SiteSpec) -> Result<bool, DatabaseError> {
        let mut session = self.open(site).await?;
        let (observed, semi_sync) = (session.observe().await?, session.read_semi_sync().await?);
        self.ctx.sessions.put(session);
        Ok(self.follows_source(&observed)
            && semi_sync
                .replica
                .is_some_and(|replica| replica.enabled && replica.active))
    }

    fn follows_source(&self, replica: &ServerObservation) -> bool {
        let source = Some(self.granted.source_server_uuid);
        matches!(replica.channels.as_slice(), [channel] if channel.is_running() && channel.delay_seconds == 0 && channel.source_uuid == source)
    }

    /// Changes only the receiver, which keeps the relay log. Returns whether the site was moved.
    async fn attach(&self, site: &SiteSpec) -> Result<bool, DatabaseError> {
        let (mut session, mut target) = futures::try_join!(self.open(site), self.open(self.target))?;
        let (channels, purged) = futures::try_join!(session.channel_settings(), target.read_gtid_purged())?;
        let is_ordinary = channels.iter().all(|channel| channel.auto_position)
            && fitness::settings::reason_to_skip_channels(&channels).is_none();
        if !is_ordinary || !self.may_change(site).await {
            return Ok(false);
        }
        let (_, observed) = session.acquire_role_lock_and_observe().await?;
        if !self.follows_source(&observed) || !self.may_change(site).await {
            return Ok(false);
        }
        session.stop_receiver().await?;
        let can_follow = match executed_or_received(&session.observe().await?).filter(|all| all.contains(&purged)) {
            Some(all) => target.wait_for_executed(&all.to_string(), CATCH_UP_TIMEOUT).await,
            None => Ok(false),
        };
        if can_follow == Ok(true) {
            tracing::info!(group = %self.group.key, run = %self.run, site = %site.name, target = %self.target.name, "attaching an acknowledger to the target before the fence");
            (self.ctx.admissions).with_state(self.run, |seen| seen.moved_spares.push(site.name.clone()));
            session.repoint_receiver(&replication_source(self.target)).await?;
            self.ctx.sessions.put(target);
        } else {
            session.start_receiver().await?;
        }
        self.ctx.release_role_lock(session).await;
        can_follow
    }

    async fn may_change(&self, site: &SiteSpec) -> bool {
        self.ctx.store.get(&self.group.key).await.is_ok_and(|group| {
            let run = claim::live_run(&group).filter(|run| run.run_id == self.run);
            run.is_some_and(|run| run.phase == Phase::Admitting)
                && claim::holder(&group) == Claim::Free
                && group.spec == self.group.spec
                && !fitness::is_paused(&group, &site.name)
        })
    }

    async fn open(&self, site: &SiteSpec) -> Result<P::Session, DatabaseError> {
        let address = ServerAddress::administrative(self.group, site);
        self.ctx.sessions.take_verified(&address).await
    }
}
